"""What the methods of AdminService use of their node, and look-ups that several of them share."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

import msgspec

from cluster.access import SecretsInForce
from cluster.archive.objects import Objects
from cluster.core.node_core import NodeCore
from cluster.errors import Applied, InvalidRequest, NoReplica, NotLeader, Unavailable, UnknownShard
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.node_calls import AskNode
from cluster.node.admin.node_loop import AdminLoop
from cluster.node.call_times import CallTimes
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.loop import monotonic_ms
from cluster.node.membership.join_server import wall_ms
from cluster.node.membership.membership import NodeStatus
from cluster.node.membership.shared_secrets import SharedSecrets
from cluster.node.peer_packets import PeerPackets
from cluster.node.system_document import Ask, SystemDocumentClient
from cluster.shard.apply.applier import HandlerFailure
from cluster.shard.replica import ShardReplica
from cluster.shardmap.map import Shard, ShardMap
from cluster.storage.engine import Engine
from cluster.storage.history import HistoryStore
from cluster.transport.delayed_links import DelayedLinks

if TYPE_CHECKING:
    from cluster.security.tokens import TokenSigner

LIST_LIMIT_MAX = 1000
PIECE: Final = 1_000
"""Shards that are looked at in one step of the event loop."""
POLL_MS = 10
WAIT_MS_MAX = 30_000
"""A replica that goes on alone needs an election timeout, and time to apply what its log holds."""

Row = dict[str, Any]
"""A message of admin.proto as the gateway has it: fields by name, enums as names, None for what is not set."""

Item = TypeVar("Item")
ReadArchive = Callable[[Callable[[Objects], Any]], Awaitable[Any]]


class OwnSecrets(SharedSecrets, Protocol):
    """The secrets of a node that can replace them."""

    @property
    def clients_until_s(self) -> int:
        """Until when clients go on that know only the secrets before these, Unix seconds; 0 if those were stolen."""
        ...

    def make_next(self, after: SecretsInForce, now_s: int, *, stolen: bool) -> SecretsInForce:
        """Make secrets that count from the moment when the cluster has decided so. after: those that count now. stolen: see
        `Secrets.successor`.
        """


@dataclass(slots=True)
class Security:
    """What a node of a secure cluster needs to let users and nodes in. It changes when the secrets are replaced.

    authority_fingerprint: SHA-256 of the certificate of the cluster's authority. client_authority: the certificate (PEM) by
    which clients check the gateways; empty if those have certificates of a public authority. secrets: None in tests that
    replace none.
    """

    signer: TokenSigner
    authority_fingerprint: bytes
    client_authority: str = ""
    secrets: OwnSecrets | None = None


async def no_metrics() -> Mapping[str, float]:
    return {}


class EpochsRead:
    """The epochs in the history of the document that somebody reads. Each page has them all, and a document that was often
    deleted and created again has thousands.
    """

    def __init__(self) -> None:
        self._epochs: list[int] = []
        self._of: tuple[object, ...] = ()

    def read(self, store: HistoryStore, document: DocumentId, *state: object) -> list[int]:
        """See HistoryStore.epochs. state: while it is the same, the history has no others."""
        if self._of != (document, *state):
            self._epochs, self._of = store.epochs(document), (document, *state)
        return self._epochs


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminContext:
    """One node, as the methods of AdminService use it.

    code: runs what may have to compile code first. nodes: the status of every known node. explain_node: why gossip holds its
    opinion of a node. ask: sends an operation to the leader of its document. ask_node: sends one to a node. leaders: calls the
    leader of a shard. handler_failures: recent ones on this node, oldest first. peer_refusals: peers without a connection
    because one side refuses the other, and why.
    versions: the protocol version of each connected peer. figures: see `cluster.node.node_metrics`. times: how long clients
    wait.
    packets: what went to other nodes. streams: those that each principal has open here, of streams_max.
    expiries: what expires, with the time in Unix seconds. settings: those of this node, as text without secrets.
    security: None in a plain cluster. chaos: which faults operators may cause here, see the setting. delayed_links: what this
    node sends to its peers, to hold it back. archive_days: see the setting; None without an archive. read_archive: calls a
    function with the archive, in a thread; None without one. histories: for those who read one page by page. freezing: held
    while the list of frozen shards is replaced. monotonic_ms, wall_ms: the clocks of the node.
    """

    cluster_id: str
    loop: AdminLoop
    code: CodeAnalysis
    engine: Engine
    nodes: Callable[[], list[NodeStatus]]
    explain_node: Callable[[NodeId], Row]
    system_document: SystemDocumentClient
    ask: Ask
    ask_node: AskNode
    leaders: LeaderCalls
    handler_failures: Sequence[HandlerFailure]
    peer_refusals: Callable[[], Mapping[NodeId, str]] = dict
    versions: Callable[[], Mapping[NodeId, int]] = dict
    node_metrics: Callable[[], Awaitable[Mapping[str, float]]] = no_metrics
    times: CallTimes = field(default_factory=CallTimes)
    packets: PeerPackets = field(default_factory=lambda: PeerPackets(dict))
    streams: Callable[[], Mapping[str, int]] = dict
    streams_max: int = 0
    expiries: Callable[[], Mapping[str, float]] = dict
    settings: Mapping[str, str] = field(default_factory=dict)
    security: Security | None = None
    chaos: str = "off"
    archive_days: int | None = None
    read_archive: ReadArchive | None = None
    delayed_links: DelayedLinks = field(default_factory=DelayedLinks)
    monotonic_ms: Callable[[], float] = monotonic_ms
    wall_ms: Callable[[], int] = wall_ms
    started_ms: float = field(default_factory=monotonic_ms)
    histories: EpochsRead = field(default_factory=EpochsRead)
    freezing: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def core(self) -> NodeCore:
        return self.loop.core

    def gateway_address(self, node: str) -> str:
        """Where clients reach a node; empty when that is not known."""
        return next((status.client_address for status in self.nodes() if status.node == node), "")


def find_shard(known: ShardMap, number: int) -> Shard:
    """The shard of that number. Raises UnknownShard."""
    shard = known.get(ShardId(number))
    if shard is None:
        highest = max(each.shard for each in known.shards)
        raise UnknownShard(f"there is no shard {number}; there are {len(known.shards)}, the highest is {highest}")
    return shard


def serving_replica(core: NodeCore, shard: ShardId) -> ShardReplica:
    """This node's replica of a shard that it leads. Raises NotLeader."""
    replica = core.replicas.get(shard)
    if replica is None or not replica.serves:
        leader = core.routes.leader(shard) or ""
        raise NotLeader(f"node {core.node} does not lead shard {shard}", leader=leader, shard=shard)
    return replica


def no_replica(core: NodeCore, shard: ShardId) -> NoReplica:
    """The error for a question that only a node with a replica of the shard can answer."""
    holders = ",".join(place.node for place in core.router.map.shard(shard).replicas)
    return NoReplica(f"node {core.node} has no replica of shard {shard}; {holders} have", holders=holders)


def named_document(request: Row) -> DocumentId:
    """The document that a request is about. Raises InvalidRequest."""
    document = request["document"]
    if document is None:
        raise InvalidRequest("a document must be named")
    return DocumentId(document["space"], document["key"])


def list_limit(request: Row) -> int:
    """How many rows a request asks for. Raises InvalidRequest."""
    limit = request["limit"] or 100
    if not 1 <= limit <= LIST_LIMIT_MAX:
        raise InvalidRequest(f"limit must be 1 to {LIST_LIMIT_MAX}, not {limit}")
    return int(limit)


async def wait_until(holds: Callable[[], bool]) -> None:
    """Raises Unavailable after WAIT_MS_MAX; what was begun goes on all the same."""
    for _ in range(int(WAIT_MS_MAX / POLL_MS)):
        if holds():
            return
        await asyncio.sleep(POLL_MS / 1000)
    raise Unavailable("it is under way, and takes longer than expected", applied=Applied.UNKNOWN, retry_after_ms=1_000)


async def make_durable(context: AdminContext) -> None:
    """Have everything on disk that the pump has changed until now. Raises Unavailable.

    A turn of the loop writes it, because a turn waits while the storage engine stalls.
    """
    turns = context.loop.turns
    context.loop.wake()
    await wait_until(lambda: context.loop.turns > turns)
    context.engine.sync()


async def in_pieces(items: Iterable[Item]) -> AsyncIterator[Item]:
    """The same items, with time for others in between: a cluster can have thousands of shards."""
    for place, item in enumerate(items, 1):
        yield item
        if place % PIECE == 0:
            await asyncio.sleep(0)


def to_row(response: msgspec.Struct) -> Row:
    """The response of a leader in the form that the gateway takes."""
    row: Row = msgspec.to_builtins(response)
    return row
