"""How a node finds its cluster when it starts. One of three things decides:

    the data directory knows its cluster   the node goes on; initial_nodes and --join are checked, and help to find the others
    initial_nodes, or --init               a new cluster begins, here and on the other nodes of the list
    --join                                 a node of a running cluster is asked; the new node starts without replicas

Invariant: the identity of a directory is durable before another node is asked, and its cluster is durable before the store is
made. So a start that was interrupted at any point goes on as the same node.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import shutil
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

import cluster
from cluster.config import InitialNode, NodeConfig, is_wildcard, split_address
from cluster.core import node_metadata
from cluster.core.deploy.metadata import read_metadata
from cluster.errors import (
    ClockSkewed,
    ClusterError,
    ConfigurationInvalid,
    IdentityFenced,
    InvitationInvalid,
    NodeRemoved,
    StorageDamaged,
    Unavailable,
    WrongCluster,
)
from cluster.gateway.identity import is_loopback_host
from cluster.ids import NodeId
from cluster.logs import log_event
from cluster.node.disk_space import engine_settings
from cluster.node.membership.cluster_file import CLUSTER_FILE, ClusterFile, load_cluster_file, store_cluster_file
from cluster.node.membership.data_directory import (
    SECRETS,
    STORE,
    DirectoryIdentity,
    claim,
    identity_for_joining,
    load_directory_identity,
    open_directory,
)
from cluster.node.membership.join_server import wall_ms
from cluster.node.open_files import open_files
from cluster.session.failures import error_of
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shardmap import nodes as registry
from cluster.shardmap.map import BOOTSTRAP_NODES_MAX
from cluster.shardmap.nodes import Nodes
from cluster.storage.format import NodeIdentity
from cluster.storage.rocks import RocksEngine, check_unused
from cluster.transport.gossip import bind_udp
from cluster.transport.introduction import Introduced, IsNode, introduce, is_any_node
from cluster.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Introduction

if TYPE_CHECKING:
    from cluster.node.membership.credentials import Credentials

ASK_AGAIN_S_MIN = 0.25
ASK_AGAIN_S_MAX = 5.0
CHECK_S = 2.0
"""How long a start waits for the answers of other nodes, if the directory has a cluster already."""
ASKED_MAX = 5
"""Peers that are asked whether this node may start."""
SLOW_ANSWER_MS = 500.0
"""A difference of clocks counts only if the answer took less: a slow request looks like a clock that is behind."""
_log = logging.getLogger(__name__)

PeerAddresses = list[tuple[str, int]]


@dataclass(frozen=True, slots=True)
class Shown:
    """What a node of a secure cluster shows when it introduces itself. key: the fingerprint of its own key in hexadecimal
    digits. invitation: its secret, likewise; empty for a node that has the secrets of the cluster. secrets: their number.

    is_node: whether a certificate that TLS has checked is that of a node to which it shows this.
    """

    tls: ssl.SSLContext
    key: str
    invitation: str = field(default="", repr=False)
    secrets: int = 0
    is_node: IsNode = is_any_node


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """What a node starts from. config: its configuration, with `advertise` if only its directory knows that. credentials: None
    in a plain cluster.
    """

    config: NodeConfig
    cluster_file: ClusterFile
    engine: RocksEngine
    identity: NodeIdentity
    credentials: Credentials | None = None


async def check_addresses(config: NodeConfig) -> None:
    """Raise OSError if a new node cannot listen where its configuration says. Call this before `bootstrap`.

    The id of a new cluster comes from the addresses of its nodes. If the first start of one node failed after that is stored,
    the node would keep the id when people correct the addresses, and the others would get another one.
    """
    path = Path(config.data_dir)
    if (path / CLUSTER_FILE).exists() or (path / STORE).exists():
        return
    secure = _begins_secure(config) or bool(config.invitation) or (path / SECRETS).exists()
    client_host = config.secure_client_host if secure else config.client_host
    places = [(config.host, config.peer_port), (config.host, config.gossip_port), (client_host, config.client_port)]
    places += [("127.0.0.1", port) for port in (config.http_port, config.metrics_port) if port]
    for host, port in places:
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, host, port, start_serving=False)
        server.close()
    (await bind_udp(config.host, config.gossip_port)).close()


async def bootstrap(config: NodeConfig) -> Bootstrap:
    """Open a node's data directory. A node that joins a cluster first waits until one of its nodes answers.

    Raises OperatorError, with the directory as it was found: ConfigurationInvalid for an empty directory when nothing says
    which cluster it is for, WrongCluster, IdentityFenced, NodeRemoved, ClockSkewed, ReleaseMismatch, InvitationInvalid, and
    what `open_directory` raises.
    """
    os.makedirs(config.data_dir, exist_ok=True)
    path = Path(config.data_dir)
    cluster_file = load_cluster_file(path)
    identity = load_directory_identity(path)
    config = _with_address(config, cluster_file)
    joining = identity is not None and not identity.boot_generation
    if cluster_file is None and identity is not None and not joining:
        cluster_file = _new_cluster(config)  # a release that did not write the file began this directory
    gone = identity is None and not (path / STORE).exists()  # without IDENTITY, the store still says which node this is
    if cluster_file is None or joining or (not cluster_file.first and gone):
        if joining or config.join:
            return await _join(config, path, cluster_file)
        _check_beginning(config, path)
        credentials = _credentials(config, path, new=not (path / STORE).exists())
        cluster_file = _new_cluster(config)
        store_cluster_file(path, cluster_file)
    else:
        credentials = _credentials(config, path)
        credentials = await _ask_to_start(config, path, cluster_file, credentials)
    _check_initial_nodes(config, cluster_file)
    engine, opened = _open(config, cluster_file)
    found = await _with_metadata(config, path, Bootstrap(config, cluster_file, engine, opened, credentials))
    if credentials is None and (config.secrets_file or config.init == "secure"):
        _log.warning(
            "%(path)s began without secrets, so this cluster stays plain; a secure one needs new directories",
            log_event("secrets_ignored", path=path),
        )
    return found


def _credentials(config: NodeConfig, path: Path, *, new: bool = False) -> Credentials | None:
    """What the node proves itself with; None in a plain cluster, whose nodes do not import any of this.

    new: the directory has no cluster yet, so this decides whether its cluster is secure.
    """
    if new and _begins_secure(config):
        from cluster.node.membership.credentials import first_credentials

        return first_credentials(config, path)
    if not (path / SECRETS).exists():
        return None
    from cluster.node.membership.credentials import newest_credentials

    return newest_credentials(config, path)


def _begins_secure(config: NodeConfig) -> bool:
    """Whether a new node has the secrets of its cluster, or makes them."""
    reached = not (is_loopback_host(config.host) and is_loopback_host(config.advertised_host))
    makes = config.init == "secure" or (config.init == "on" and reached and config.insecure == "off")
    return bool(config.secrets_file) or makes


def _new_cluster(config: NodeConfig) -> ClusterFile:
    listed = config.initial_nodes or (configured_node(config),)
    return ClusterFile(cluster_id_of(listed), listed, config.shard_count, config.replication_factor, listed)


def cluster_id_of(nodes: tuple[InitialNode, ...]) -> bytes:
    """The id that all initial nodes compute from their common list."""
    text = "\n".join(sorted(str(node) for node in nodes))
    return blake2b(text.encode(), digest_size=16, person=b"moot cluster").digest()


def configured_node(config: NodeConfig) -> InitialNode:
    """A node with the addresses of its own configuration."""
    ports = config.client_port, config.advertised_peer_port, config.advertised_gossip_port
    return InitialNode(NodeId(config.node_id), config.advertised_host, *ports)


def _with_address(config: NodeConfig, cluster_file: ClusterFile | None) -> NodeConfig:
    """The configuration of a node that others can dial, or that has no others.

    A node that listens on all addresses, and is not told which one others reach, keeps the one that it had last. Raises
    ConfigurationInvalid if it had none.
    """
    if not is_wildcard(config.advertised_host):
        return config
    known = cluster_file.peers if cluster_file is not None else config.initial_nodes
    last = next((each.host for each in known if each.node_id == config.node_id), config.host)
    if not is_wildcard(last):
        return replace(config, advertise=last)
    if config.join or any(each.node_id != config.node_id for each in known):
        raise ConfigurationInvalid(
            f"node {config.node_id} listens on {config.host}, which other nodes cannot dial: set `advertise` to the address or "
            "host name of this machine",
            field="advertise",
        )
    _log.warning(
        "nothing says where other machines reach this node: set `advertise` before other nodes or clients need it",
        log_event("advertise_missing"),
    )
    return config


def _check_beginning(config: NodeConfig, path: Path) -> None:
    """Raises ConfigurationInvalid where nothing says that a cluster begins, or with too many nodes. An empty directory that
    began a cluster of its own, instead of joining the one that it was meant for, would look like lost data.
    """
    listed = len(config.initial_nodes)
    if listed > BOOTSTRAP_NODES_MAX:
        raise ConfigurationInvalid(
            f"initial_nodes has at most {BOOTSTRAP_NODES_MAX} nodes, not {listed}: give all nodes the same shorter list, and "
            "those that are not on it join the cluster",
            field="initial_nodes",
        )
    if not config.initial_nodes and config.init == "off" and not (path / STORE).exists():
        raise ConfigurationInvalid(
            f"{path} is empty, and nothing says which cluster node {config.node_id} belongs to: --join HOST:PEER_PORT of any "
            "node of a cluster that runs, the list initial_nodes on all nodes of a new one, or --init for one of one node",
            field="join",
        )


def _check_initial_nodes(config: NodeConfig, cluster_file: ClusterFile) -> None:
    """Raises WrongCluster for a list with other nodes. Other addresses of the same nodes are allowed."""
    listed = config.initial_nodes
    if not listed or cluster_id_of(listed) == cluster_file.cluster_id or not cluster_file.first:
        return
    if sorted(each.node_id for each in listed) != sorted(each.node_id for each in cluster_file.first):
        raise WrongCluster(
            f"the data directory belongs to cluster {cluster_file.cluster_id.hex()}, which did not begin with these "
            "initial_nodes",
            found=cluster_file.cluster_id.hex(),
        )
    _log.info(
        "initial_nodes has other addresses than when the cluster began; they are tried too", log_event("initial_nodes_moved")
    )


def _with_listed_addresses(config: NodeConfig, cluster_file: ClusterFile) -> ClusterFile:
    """For a cluster without a registry yet: look for its nodes where initial_nodes has them now."""
    listed = {each.node_id: each for each in config.initial_nodes}
    return replace(cluster_file, peers=tuple(listed.get(each.node_id, each) for each in cluster_file.peers))


def _disk_bytes(config: NodeConfig) -> int:
    os.makedirs(config.data_dir, exist_ok=True)
    return shutil.disk_usage(config.data_dir).total


def _open(config: NodeConfig, cluster_file: ClusterFile, joined: bytes = b"") -> tuple[RocksEngine, NodeIdentity]:
    return open_directory(
        Path(config.data_dir),
        engine_settings(config.disk_free_bytes_min, _disk_bytes(config), open_files().tables),
        cluster_file.cluster_id,
        NodeId(config.node_id),
        replaceable=len(cluster_file.peers) > 2,
        joined=joined,
    )


async def _with_metadata(config: NodeConfig, path: Path, opened: Bootstrap) -> Bootstrap:
    """Make sure that the store has decisions to start from. Raises NodeRemoved if they say that this node was removed, and
    StorageDamaged if its cluster is secure and its secrets are missing: as a plain node it would let everybody in.

    A node that joined, and whose store had to start empty, asks another node for them again: nothing else tells it where
    shards are.
    """
    known = node_metadata.directory(opened.engine)
    metadata = read_metadata(known) if known is not None else ClusterMetadata()
    own = registry.find(metadata.nodes, config.node_id)
    if own is not None and not own.belongs:
        opened.engine.close()
        raise NodeRemoved(f"node {own.node} was removed from the cluster for good", node=own.node)
    if metadata.access.secure and opened.credentials is None:
        opened.engine.close()
        raise StorageDamaged(
            f"this node belongs to a secure cluster, and its secrets are missing: put {path / SECRETS} back as it was, or "
            "start with an empty data directory, under a new name",
            path=str(path / SECRETS),
        )
    if known is not None:
        return opened
    if opened.cluster_file.first:
        return replace(opened, cluster_file=_with_listed_addresses(config, opened.cluster_file))
    identity = load_directory_identity(path)
    assert identity is not None, "open_directory wrote it"
    try:
        addresses = named_addresses(config) + peer_addresses(opened.cluster_file, NodeId(config.node_id))
        answer = await _ask(addresses, config, opened.cluster_file.cluster_id, identity, opened.credentials)
        node_metadata.keep_directory(opened.engine, answer.encoded)
    except BaseException:
        opened.engine.close()
        raise
    return opened


# -- joining -------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class JoinAnswer:
    """What a node of the cluster answered. encoded: the decisions as they came. secrets: for a node that lacks them."""

    cluster_id: bytes
    metadata: ClusterMetadata
    encoded: bytes
    secrets: str = field(default="", repr=False)


Introduce = Callable[[str, int], Awaitable[JoinAnswer]]
"""Introduces this node to the one at (host, peer port). Raises as `introduce_to`."""


async def _join(config: NodeConfig, path: Path, cluster_file: ClusterFile | None) -> Bootstrap:
    """Join a cluster, or go on with a join that was interrupted. cluster_file: of the interrupted one."""
    if config.initial_nodes or config.init != "off":
        raise ConfigurationInvalid(
            "join and a new cluster (initial_nodes, --init) exclude each other: in an empty data_dir exactly one decides",
            field="join",
        )
    identity = identity_for_joining(path, NodeId(config.node_id))
    addresses = [split_address(address) for address in config.join]
    if cluster_file is not None:
        addresses += peer_addresses(cluster_file, NodeId(config.node_id))
    if not addresses:
        raise ConfigurationInvalid(
            f"{path} was about to join a cluster, and nothing says which: --join HOST:PEER_PORT", field="join"
        )
    credentials = _credentials(config, path, new=not identity.cluster_id)
    answer = None
    if config.invitation and (credentials is None or not identity.cluster_id):
        from cluster.node.membership.credentials import introduce_with_invitation, load_credentials

        try:
            invited = introduce_with_invitation(config, path, identity.store)
            answer = await ask_until_answered(addresses, invited, random.Random())
            credentials = load_credentials(path)
        except (InvitationInvalid, ConfigurationInvalid) as error:
            if credentials is None or not config.secrets_file:
                raise
            _log.warning(
                "this node joins with its secrets_file, because its invitation does not help: %(why)s",
                log_event("invitation_unused", why=error.message),
            )
    if answer is None:
        answer = await _ask(addresses, config, identity.cluster_id, identity, credentials)
    metadata = answer.metadata
    peers = as_initial_nodes(metadata.nodes)
    shard_count = max(1, len(metadata.shard_map.shards) - 1) if metadata.shard_map is not None else 1
    cluster_file = ClusterFile(answer.cluster_id, (), shard_count, metadata.placement.replication_factor, peers)
    claim(path, identity, answer.cluster_id)
    store_cluster_file(path, cluster_file)
    _log.info(
        "node %(node_id)s joined cluster %(cluster)s of %(nodes)d nodes",
        log_event("cluster_joined", cluster=answer.cluster_id.hex(), node_id=config.node_id, nodes=len(peers)),
    )
    engine, opened = _open(config, cluster_file, answer.encoded)
    return Bootstrap(config, cluster_file, engine, opened, credentials)


async def _ask(
    addresses: PeerAddresses,
    config: NodeConfig,
    cluster_id: bytes,
    identity: DirectoryIdentity,
    credentials: Credentials | None,
) -> JoinAnswer:
    shown = credentials.shown(cluster_id, config.node_id) if credentials is not None else None

    async def introduce_at(host: str, port: int) -> JoinAnswer:
        return await introduce_to(host, port, config, cluster_id, identity.store, shown=shown)

    return await ask_until_answered(addresses, introduce_at, random.Random())


async def ask_until_answered(addresses: PeerAddresses, introduce_at: Introduce, source: random.Random) -> JoinAnswer:
    """Ask one node after the other until one answers, with growing pauses. Raises the error of a node that refuses."""
    wait_s = ASK_AGAIN_S_MIN
    rounds, last = 0, "it knows no address"
    while True:
        for host, port in addresses:
            try:
                return await introduce_at(host, port)
            except Unavailable as error:
                last = error.message
        rounds += 1
        if rounds in (1, 3) or rounds % 10 == 0:
            _log.warning(
                "this node waits for the cluster that it joins: %(why)s; it goes on asking", log_event("join_waits", why=last)
            )
        await asyncio.sleep(wait_s * source.uniform(0.75, 1.25))
        wait_s = min(ASK_AGAIN_S_MAX, wait_s * 1.6)


async def introduce_to(
    host: str,
    port: int,
    config: NodeConfig,
    cluster_id: bytes,
    store: bytes,
    *,
    shown: Shown | None = None,
    starting: bool = False,
) -> JoinAnswer:
    """Introduce this node to another one. Raises Unavailable when it does not answer now, else the error with which it
    refuses. shown: None in a plain cluster. starting: see `Introduction`.
    """
    introduction = introduction_of(config, cluster_id, store, wall_ms())
    introduction = msgspec.structs.replace(introduction, starting=starting)
    if shown is not None:
        introduction = msgspec.structs.replace(introduction, key=shown.key, invitation=shown.invitation, secrets=shown.secrets)
    tls, is_node = (shown.tls, shown.is_node) if shown is not None else (None, is_any_node)
    answer, took_ms = await introduce(host, port, introduction, tls, is_node)
    return check_answer(answer, took_ms, f"{host}:{port}", cluster_id)


def introduction_of(config: NodeConfig, cluster_id: bytes, store: bytes, now_ms: int) -> Introduction:
    """What a node sends about itself. cluster_id: empty for a node that joins. now_ms: its wall clock."""
    return Introduction(
        PROTOCOL_VERSION_MIN,
        PROTOCOL_VERSION_MAX,
        cluster.__version__,
        cluster_id.hex(),
        config.node_id,
        store.hex(),
        config.advertised_host,
        config.advertised_peer_port,
        config.advertised_gossip_port,
        config.client_port,
        config.labels.get("host", ""),
        config.labels.get("zone", ""),
        now_ms,
        client_address=config.advertise_clients,
    )


def check_answer(answer: Introduced, took_ms: float, address: str, cluster_id: bytes) -> JoinAnswer:
    """The answer of the node at `address`. Raises as `introduce_to`."""
    if answer.failure is not None:
        error = error_of(answer.failure)
        if error.retryable or (isinstance(error, ClockSkewed) and took_ms > SLOW_ANSWER_MS):
            raise Unavailable(f"{address}: {error.message}")
        raise error
    try:
        found = bytes.fromhex(answer.cluster_id)
    except ValueError:
        raise Unavailable(f"{address} answers what this release does not understand") from None
    if cluster_id and found != cluster_id:
        raise WrongCluster(f"{address} belongs to cluster {found.hex()}", found=found.hex())
    return JoinAnswer(found, read_metadata(answer.metadata), answer.metadata, answer.secrets)


async def _ask_to_start(
    config: NodeConfig, path: Path, cluster_file: ClusterFile, credentials: Credentials | None
) -> Credentials | None:
    """Ask other nodes whether this one, which belongs to a cluster, may start. Nobody has to answer.

    Returns what the node proves itself with: it gets the newest secrets if they were replaced while it was away. Somebody may
    have stolen those that it has, and answer for another node. So it takes what most of the others say, and not the first.

    Raises DirectoryInUse, IdentityFenced while a copy of the directory runs, NodeRemoved, and WrongCluster if `join` names a
    node of another cluster.
    """
    check_unused(path / STORE)
    identity = load_directory_identity(path)
    if identity is None:
        return credentials
    cluster_id, store = cluster_file.cluster_id, identity.store
    shown = credentials.shown(cluster_id, config.node_id) if credentials is not None else None
    named = [split_address(address) for address in config.join]
    own = config.advertised_host, config.advertised_peer_port  # at another address that is registered for it, a copy may answer
    peers = [(each.host, each.peer_port) for each in cluster_file.peers if (each.host, each.peer_port) != own]

    async def accepts(host: str, port: int) -> JoinAnswer | None:
        try:
            return await introduce_to(host, port, config, cluster_id, store, shown=shown, starting=True)
        except Unavailable as error:
            foreign = isinstance(error.__cause__, ssl.SSLCertVerificationError)
            # Without earlier secrets, this node would know those of every node of its cluster.
            if foreign and (host, port) in named and credentials is not None and not credentials.secrets.former:
                raise WrongCluster(f"{error.message}; the data directory belongs to cluster {cluster_id.hex()}") from None
            _log.info("not asked whether this node may start: %(why)s", log_event("start_not_asked", why=error.message))
        except (IdentityFenced, NodeRemoved):
            raise
        except ClusterError as error:
            if (host, port) in named:
                raise
            _log.info(
                "%(host)s:%(port)d is no node of this cluster any more: %(why)s",
                log_event("stranger_at_address", host=host, port=port, why=error.message),
            )
        return None

    places = {*named, *random.Random().sample(peers, min(len(peers), ASKED_MAX))}
    asked = [asyncio.ensure_future(accepts(*place)) for place in places]
    answers: list[JoinAnswer] = []
    try:
        async with asyncio.timeout(CHECK_S):
            for each in asyncio.as_completed(asked):
                answer = await each
                if answer is not None:
                    answers.append(answer)
                    if credentials is None or 2 * most_agreed(answers)[1] > len(places):
                        break
    except TimeoutError:
        _log.info(
            "%(answers)d of %(asked)d other nodes have said whether this one may start",
            log_event("start_allowed", answers=len(answers), asked=len(places)),
        )
    finally:
        for each in asked:
            each.cancel()
        await asyncio.gather(*asked, return_exceptions=True)
    return credentials.renewed(path, most_agreed(answers)[0]) if credentials is not None and answers else credentials


def most_agreed(answers: Sequence[JoinAnswer]) -> tuple[JoinAnswer, int]:
    """What most nodes say about the secrets that count, and how many. If that is undecided, one that has newer ones to give."""
    counts = Counter(each.metadata.access.secrets for each in answers)
    found = max(answers, key=lambda each: (counts[each.metadata.access.secrets], bool(each.secrets)))
    return found, counts[found.metadata.access.secrets]


# -- addresses of the other nodes ----------------------------------------------------------------------------------------


def as_initial_nodes(nodes: Nodes) -> tuple[InitialNode, ...]:
    """The nodes that belong to the cluster, in the form of the list with which a cluster begins."""
    return tuple(
        InitialNode(each.node, each.host, each.client_port, each.peer_port, each.gossip_port) for each in nodes if each.belongs
    )


def named_addresses(config: NodeConfig) -> PeerAddresses:
    """Where other nodes may be reached, by `join` and `initial_nodes`."""
    listed = [(each.host, each.peer_port) for each in config.initial_nodes if each.node_id != config.node_id]
    return [split_address(address) for address in config.join] + listed


def peer_addresses(cluster_file: ClusterFile, node: NodeId) -> PeerAddresses:
    """Where the other nodes were reached last."""
    return [(each.host, each.peer_port) for each in cluster_file.peers if each.node_id != node]


def save_peers(path: Path, cluster_file: ClusterFile, nodes: Nodes, own: InitialNode) -> ClusterFile:
    """Write the nodes of the cluster to the file if they changed; returns what the file has then.

    own: this node as it is configured. The registry may still have the place where it was before this start. But only the
    registry may know the host of a node that listens on all addresses.
    """
    peers = as_initial_nodes(nodes)
    known = next((each.host for each in peers if each.node_id == own.node_id), own.host)
    present = replace(own, host=known) if is_wildcard(own.host) else own
    peers = tuple(present if each.node_id == own.node_id else each for each in peers)
    if peers == cluster_file.peers or not peers:
        return cluster_file
    changed = replace(cluster_file, peers=peers)
    try:
        store_cluster_file(path, changed)
    except OSError as error:  # a full disk must not end the node; the store has the registry too
        _log.warning(
            "the addresses of the nodes are written with a later decision: %(why)s",
            log_event("peers_not_saved", why=error.strerror),
        )
        return cluster_file
    return changed
