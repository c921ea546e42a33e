"""The dependencies of the AdminService handlers on their node, and lookups that several handlers share."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Reversible
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

import msgspec

from cluster.errors import Applied, InvalidRequest, NoReplica, NotLeader, Unavailable, UnknownShard
from cluster.foundation.access import CurrentSecrets
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.node_calls import AskNode
from cluster.node.admin.node_loop import AdminLoop
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.core.node_core import NodeCore
from cluster.node.loop import monotonic_ms
from cluster.node.membership.join_server import wall_ms
from cluster.node.membership.membership import NodeStatus
from cluster.node.membership.shared_secrets import SharedSecrets
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.monitoring.peer_packets import PeerPackets
from cluster.node.safety_copies import SafetyCopies
from cluster.node.system_document import Ask, SystemDocumentClient
from cluster.node.transport.delayed_links import DelayedLinks
from cluster.shard.archive.objects import ObjectReader
from cluster.shard.map.map import Shard, ShardMap
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Engine
from cluster.shard.storage.history import HistoryStore

if TYPE_CHECKING:
    from cluster.foundation.security.tokens import TokenSigner

LIST_LIMIT_MAX = 1000
PIECE: Final = 1_000
"""The number of shards to process before yielding to the event loop."""
POLL_MS = 10
WAIT_MS_MAX = 30_000
"""Long enough for a recovered replica to wait out an election timeout and apply its log."""

Row = dict[str, Any]
"""An admin.proto message in the gateway's representation: fields by name, enums as names, and None for unset fields."""

Item = TypeVar("Item")
ReadArchive = Callable[[Callable[[ObjectReader], Any]], Awaitable[Any]]


class RotatableSecrets(SharedSecrets, Protocol):
    """A node's copy of the cluster secrets, with the ability to rotate them."""

    @property
    def clients_until_s(self) -> int:
        """The time, in Unix seconds, until which client credentials from the previous secrets work; 0 if those were stolen."""
        ...

    def make_next(self, after: CurrentSecrets, now_s: int, *, stolen: bool) -> CurrentSecrets:
        """Generate new secrets, which take effect once the rotation is committed.

        after: the secrets currently in force.
        stolen: see `Secrets.successor`.
        """


@dataclass(slots=True)
class Security:
    """The state that a node of a secure cluster needs to issue tokens and invitations. It changes when secrets are rotated.

    authority_fingerprint: the SHA-256 hash of the cluster's CA certificate.
    client_authority: the cluster's CA certificate (PEM), with which clients verify gateways.
    site_roots: returns the root certificates (PEM) of `client_certificate`, if they are known.
    secrets: None in tests that do not rotate secrets.
    """

    signer: TokenSigner
    authority_fingerprint: bytes
    client_authority: str = ""
    site_roots: Callable[[], str] = lambda: ""
    secrets: RotatableSecrets | None = None


async def no_replies(operations: list[Operation], timeout_ms: float) -> list[Reply]:
    return []


async def no_metrics() -> Mapping[str, float]:
    return {}


class EpochCache:
    """A cache of the epochs in the most recently read document history.

    The cache avoids reading the epochs again for each page. Every page of a history lists all epochs, and a document that was
    often deleted and recreated can have thousands of them.
    """

    def __init__(self) -> None:
        self._epochs: list[int] = []
        self._of: tuple[object, ...] = ()

    def read(self, store: HistoryStore, document: DocumentId, *state: object) -> list[int]:
        """Return `HistoryStore.epochs`, cached. state: a cache key that changes whenever the set of epochs does."""
        if self._of != (document, *state):
            self._epochs = store.epochs(document)
            self._of = (document, *state)
        return self._epochs


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminContext:
    """The dependencies of the AdminService handlers on their node.

    code: runs a function that may first have to wait for a bundle to be compiled.
    nodes: returns the status of every known node.
    explain_node: returns the evidence on which gossip bases its opinion of whether a node is alive.
    ask: sends an operation to the leader of its document's shard.
    ask_node: sends an operation to a node.
    ask_batch: like `ask`, for many operations. It returns the replies that arrive in time.
    leaders: calls the leader of a shard.
    handler_failures: the recent failures on this node, oldest first.
    wal_deleted_ms: returns when a write-ahead log was last found deleted or damaged, or 0.
    is_store_missing: returns whether the open store has disappeared from the data directory.
    rejected_hosts: returns the hosts that keep connecting to the peer port without authenticating.
    map_conflicts: returns this node's evidence that the cluster has more than one shard map.
    peer_refusals: returns the peers for which either side rejects the connection, with the reasons.
    versions, router_versions: return the protocol version of each connected member, and of each connected router.
    node_metrics: see `cluster.node.telemetry.metrics`.
    times: the latency of client calls.
    packets: the TCP packet counts for each peer.
    streams, streams_max: the open streams of each principal on this node, and the limit on their number per principal.
    expiries: returns the expiry time of each credential, in Unix seconds.
    settings: this node's settings as strings, without secrets.
    security: None in a plain cluster.
    chaos: the setting that determines which faults operators may inject.
    delayed_links: delays this node's outgoing peer traffic for fault injection.
    archive_days: the archive's retention period in days, or None without an archive.
    read_archive: runs a function in a thread and passes it the archive; None without an archive.
    monotonic_ms, wall_ms: the node's clocks.
    histories: a cache for paginated reads of histories.
    freezing: a lock that is held while the list of shards excluded from automatic placement is updated.
    """

    cluster_id: str
    loop: AdminLoop
    code: CodeAnalysis
    engine: Engine
    safety_copies: SafetyCopies
    nodes: Callable[[], list[NodeStatus]]
    explain_node: Callable[[NodeId], Row]
    system_document: SystemDocumentClient
    ask: Ask
    ask_node: AskNode
    leaders: LeaderCalls
    handler_failures: Reversible[HandlerFailure]
    ask_batch: Callable[[list[Operation], float], Awaitable[list[Reply]]] = no_replies
    wal_deleted_ms: Callable[[], int] = int
    is_store_missing: Callable[[], bool] = bool
    rejected_hosts: Callable[[], list[str]] = list
    map_conflicts: Callable[[], list[str]] = list
    peer_refusals: Callable[[], Mapping[NodeId, str]] = dict
    versions: Callable[[], Mapping[NodeId, int]] = dict
    router_versions: Callable[[], Mapping[NodeId, int]] = dict
    node_metrics: Callable[[], Awaitable[Mapping[str, float]]] = no_metrics
    times: LatencyHistogram = field(default_factory=LatencyHistogram)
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
    histories: EpochCache = field(default_factory=EpochCache)
    freezing: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def core(self) -> NodeCore:
        return self.loop.core

    def gateway_address(self, node: str) -> str:
        """Return a node's client address, or an empty string if it is unknown."""
        return next((status.client_address for status in self.nodes() if status.node == node), "")


def find_shard(known: ShardMap, number: int) -> Shard:
    """Return the shard with this number. Raises UnknownShard."""
    shard = known.get(ShardId(number))
    if shard is None:
        highest = max(each.shard for each in known.shards)
        raise UnknownShard(
            f"there is no shard {number}; the cluster has {len(known.shards)} shards, and the highest is {highest}"
        )
    return shard


def serving_replica(core: NodeCore, shard: ShardId) -> ShardReplica:
    """Return this node's replica of a shard that it leads. Raises NotLeader."""
    replica = core.replicas.get(shard)
    if replica is None or not replica.serves:
        leader = core.clients.routes.leader(shard) or ""
        raise NotLeader(f"node {core.node} does not lead shard {shard}", leader=leader, shard=shard)
    return replica


def no_replica(core: NodeCore, shard: ShardId) -> NoReplica:
    """Return the error for a request that requires a local replica of the shard."""
    holders = ",".join(placement.node for placement in core.routing.map.shard(shard).replicas)
    return NoReplica(f"node {core.node} has no replica of shard {shard}; its replicas are on {holders}", holders=holders)


def named_document(request: Row) -> DocumentId:
    """Return the document that a request names. Raises InvalidRequest."""
    document = request["document"]
    if document is None:
        raise InvalidRequest("the request must specify a document")
    return DocumentId(document["space"], document["key"])


def list_limit(request: Row) -> int:
    """Return a request's row limit, which defaults to 100. Raises InvalidRequest."""
    limit = request["limit"] or 100
    if not 1 <= limit <= LIST_LIMIT_MAX:
        raise InvalidRequest(f"limit must be 1 to {LIST_LIMIT_MAX}, not {limit}")
    return int(limit)


async def wait_until(holds: Callable[[], bool]) -> None:
    """Poll until a condition holds. Raises Unavailable after WAIT_MS_MAX, without cancelling the underlying operation."""
    for _ in range(int(WAIT_MS_MAX / POLL_MS)):
        if holds():
            return
        await asyncio.sleep(POLL_MS / 1000)
    raise Unavailable(
        "the operation is still in progress, and is taking longer than expected", applied=Applied.UNKNOWN, retry_after_ms=1_000
    )


async def make_durable(context: AdminContext) -> None:
    """Persist all changes that the node core has made so far. Raises Unavailable.

    The write is left to a turn of the loop, because turns handle write stalls of the storage engine.
    """
    turns = context.loop.turns
    context.loop.wake()
    await wait_until(lambda: context.loop.turns > turns)
    context.engine.sync()


async def in_pieces(items: Iterable[Item]) -> AsyncIterator[Item]:
    """Iterate over items, periodically yielding to the event loop, because a cluster can have thousands of shards."""
    for count, item in enumerate(items, 1):
        yield item
        if count % PIECE == 0:
            await asyncio.sleep(0)


def progress_row(done: int, total: int, elapsed_ms: float) -> Row:
    """Return the `Progress` of work that has taken `elapsed_ms` so far."""
    if not done or not elapsed_ms:
        return {"done": done, "total": total}
    return {"done": done, "total": total, "remaining_ms": round((total - done) * elapsed_ms / done)}


def to_row(response: msgspec.Struct) -> Row:
    """Convert a leader's response to the gateway's representation."""
    row: Row = msgspec.to_builtins(response)
    return row
