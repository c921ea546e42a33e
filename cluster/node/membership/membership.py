"""Keeps a node's connections in step with the registry, and the registry in step with the node's address.

The registry in the system document says which nodes belong to the cluster and where each is reached. Gossip says which ones
seem to be alive; that is only shown beside it. Until the system document exists, the initial nodes stand in for the registry.

Invariant: after `follow` this node dials exactly the nodes that belong to the cluster and are trusted, at their registered
addresses.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Protocol

import msgspec

from cluster.access import NodeAccess, SecretsInForce
from cluster.config import InitialNode, NodeConfig, address_text
from cluster.core.node_core import NodeCore
from cluster.errors import ClusterError, IdentityFenced, NodeRemoved, Unavailable
from cluster.gossip.core import Gossip
from cluster.gossip.messages import Address, Load, State, Tags
from cluster.ids import NodeId
from cluster.logs import log_event
from cluster.node.membership.bootstrap import Introduce, configured_node, named_addresses
from cluster.node.membership.join_server import initial_registration, register_message, wall_ms
from cluster.node.membership.relocated import Relocated
from cluster.node.membership.shared_secrets import SharedSecrets, lacks_secrets
from cluster.shardmap import nodes as registry
from cluster.shardmap.nodes import Nodes, RegisteredNode, Standing

INTRODUCE_RETRY_S = 0.5
RECHECK_S = 5.0
ASKED_FOR_SECRETS_MAX = 3
"""Nodes that are asked in turn, beside the one that made the secrets."""
FIND_RETRY_S = 1.0
"""Usually a node is introduced to a known peer within this time, and nothing has to be found."""
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """A node as gossip sees it and as it is registered.

    generation: its boot generation, 0 for a node that gossip has not met. registered: None before the registry has it. load:
    the newest figures that it gossiped about itself. announced: its address for clients, if it announced one.
    """

    node: NodeId
    address: Address
    tags: Tags
    state: State
    generation: int
    registered: RegisteredNode | None = None
    load: Load | None = None
    announced: str = ""

    @property
    def client_address(self) -> str:
        """Where clients reach it."""
        return self.announced or address_text(self.address.host, self.address.client_port)


class Dialer(Protocol):
    """The part of `PeerTransport` that `Membership` uses."""

    def connect(self, node: NodeId, host: str, port: int) -> None: ...

    def bar(self, node: NodeId) -> None: ...


class MembershipGossip(Protocol):
    """The part of `NodeGossip` that `Membership` uses."""

    core: Gossip

    def remove(self, nodes: list[NodeId], members_epoch: int) -> None: ...


class Membership:
    """One node's part in it.

    initial_nodes: stand in for the registry until it exists. store: the id of this node's data directory. introduce: introduces
    this node to another one. save_nodes: called with the registry, to keep for the next start. on_removed: called for each node
    that was removed from the cluster. fail: ends this node. source: picks the node to ask first. clock_ms: Unix milliseconds.
    access: what this node registers beside its addresses; None if there is nothing. secrets: None in a plain cluster.
    """

    def __init__(
        self,
        *,
        config: NodeConfig,
        core: NodeCore,
        initial_nodes: tuple[InitialNode, ...],
        store: bytes,
        introduce: Introduce,
        save_nodes: Callable[[Nodes], None],
        transport: Dialer,
        gossip: MembershipGossip,
        on_removed: Callable[[NodeId], None],
        fail: Callable[[BaseException], None],
        source: random.Random,
        clock_ms: Callable[[], int] = wall_ms,
        access: NodeAccess | None = None,
        secrets: SharedSecrets | None = None,
    ) -> None:
        self._config = config
        self._core = core
        self._store = store
        self._introduce = introduce
        self._save_nodes = save_nodes
        self._initial_nodes = tuple(initial_registration(each) for each in initial_nodes)
        self._transport = transport
        self._gossip = gossip
        self._on_removed = on_removed
        self._fail = fail
        self._dialled: set[NodeId] = set()
        self._source = source
        self._clock_ms = clock_ms
        self._access = access
        self._secrets = secrets
        self._warned = False
        self._introduced = False
        self._relocated = Relocated()
        self._configured = named_addresses(config)
        self._barred_by: set[NodeId] = set()
        self._barred = asyncio.Event()
        """Set when `keep_registered` has something to do: a peer says that this node was removed, its address is wrong, or the
        secrets were replaced.
        """
        self._found = asyncio.Event()
        """Set when another node tells its new address, until `find_others` answers."""

    def follow(self) -> None:
        """Dial the nodes that belong to the cluster and no others. Called at start and after every new decision."""
        nodes, epoch = self.nodes, self._core.metadata.current.members_epoch
        access = self._core.metadata.current.access
        own = registry.find(nodes, self._core.node)
        if own is not None and not own.belongs:
            self._fail(NodeRemoved(f"node {own.node} was removed from the cluster for good", node=own.node))
            return
        try:
            access.check_trusted(self._core.node)
        except NodeRemoved as error:
            self._fail(error)
            return
        own_address = self._config.advertised_host, self._config.advertised_peer_port
        if self._introduced and own is not None and (own.host, own.peer_port) != own_address:
            self._introduced = False  # a copy of this node's directory registered another address: see `copies`
            self._barred.set()
        if self._lacks_secrets:
            self._barred.set()
        others, distrusted = [each for each in nodes if each.node != self._core.node], access.distrusted
        for each in others:
            if each.belongs and each.node not in distrusted:
                self._transport.connect(each.node, *self._relocated.address_of(each))
                self._dialled.add(each.node)
                continue
            self._transport.bar(each.node)
            if each.node in self._dialled:
                self._dialled.discard(each.node)
                self._on_removed(each.node)
        removed = [each.node for each in others if not each.belongs]
        if removed:
            self._gossip.remove(removed, epoch)
        self._save_nodes(self._core.metadata.current.nodes)

    @property
    def drained(self) -> bool:
        """Whether this node should lead nothing."""
        own = registry.find(self.nodes, self._core.node)
        leaves = own is not None and own.standing in (Standing.DRAINING, Standing.DECOMMISSIONING)
        return leaves or self._maintained == self._core.node

    @property
    def nodes_not_to_lead(self) -> frozenset[NodeId]:
        """The nodes that get no leadership."""
        return registry.not_to_lead(self.nodes, self._maintained)

    @property
    def _maintained(self) -> NodeId | None:
        return self._core.metadata.current.placement.maintained(self._clock_ms())

    def on_barred(self, node: NodeId) -> None:
        """A peer refuses connections because it knows that this node was removed. `keep_registered` asks that peer at once,
        even if others still accept connections.
        """
        self._barred_by.add(node)
        self._barred.set()

    async def keep_registered(
        self, wake: Callable[[], None], register: Callable[[dict[str, object]], Awaitable[object]]
    ) -> None:
        """Introduce this node to another one after each start, which registers its current addresses and brings the newest
        decisions. Do it again when no peer is connected, when one says that this node was removed or never answers, and when
        the secrets were replaced. Runs for ever.

        wake: called when the pump has new decisions. register: sends a message to the system document; used by a cluster of
        one.
        """
        while True:
            others = self._others
            if self._secrets is not None and self._lacks_secrets:
                self._secrets.take_own(self._wanted)
            if not others:
                self._introduced = (self._introduced and self._announced) or await self._register_alone(register)
            elif self._barred_by:
                barring = [each for each in others if each.node in self._barred_by]
                self._barred_by.clear()
                await self._introduce_to_any(barring, wake)
            elif self._lacks_secrets:
                await self._get_secrets(others, wake)
            elif not self._introduced or not self._core.connected or not self._announced:
                self._introduced = await self._introduce_to_any(others, wake)
            elif unanswering := [each for each in others if each.node in self._core.unanswering]:
                await self._introduce_to_any(unanswering, wake)  # a recovery may have lost this node's registration
            self._warn_unless_announced()
            settled = self._introduced and not self._lacks_secrets
            await self._pause_for(self._barred, RECHECK_S if settled else INTRODUCE_RETRY_S)

    @property
    def _others(self) -> list[RegisteredNode]:
        """The nodes to which this one introduces itself."""
        left_out = {self._core.node, *self._core.metadata.current.access.distrusted}
        return [each for each in self.nodes if each.belongs and each.node not in left_out]

    @property
    def _wanted(self) -> SecretsInForce:
        return self._core.metadata.current.access.secrets

    @property
    def _lacks_secrets(self) -> bool:
        return lacks_secrets(self._secrets, self._core.metadata.current.access)

    async def _get_secrets(self, others: list[RegisteredNode], wake: Callable[[], None]) -> None:
        """Ask for the newest secrets where they were made. That node may be gone, so ask some others too."""
        makers = [each for each in others if each.node == self._wanted.made_by]
        for each in (*makers, *self._source.sample(others, min(len(others), ASKED_FOR_SECRETS_MAX))):
            if self._lacks_secrets:
                await self._introduce_to_any([each], wake)

    @property
    def _announced(self) -> bool:
        """Whether the cluster knows the key and the address for clients of this node."""
        known = self._core.metadata.current.access.node(self._core.node) or NodeAccess(self._core.node)
        return self._access is None or known == self._access

    def _warn_unless_announced(self) -> None:
        if self._introduced and not self._announced and not self._warned:
            self._warned = True
            _log.warning(
                "clients are told advertise_clients when all nodes run and have release 0.2 or a newer one",
                log_event("advertise_clients_waits"),
            )

    async def _pause_for(self, event: asyncio.Event, seconds: float) -> None:
        """Wait until something happens, for a limited time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await event.wait()
        event.clear()

    async def _register_alone(self, register: Callable[[dict[str, object]], Awaitable[object]]) -> bool:
        config = self._config
        if not self._core.metadata.current.nodes:
            return False
        own = msgspec.structs.replace(
            initial_registration(configured_node(config)),
            directory=self._store,
            host_label=config.labels.get("host", ""),
            zone=config.labels.get("zone", ""),
        )
        nodes = self._core.metadata.current.nodes
        try:
            if registry.registered(nodes, own) is not nodes or not self._announced:
                await register(register_message(own))
        except ClusterError as error:
            _log.warning(
                "where this node is could not be registered: %(why)s", log_event("registration_failed", why=error.message)
            )
            return False
        return True

    async def _introduce_to_any(self, others: list[RegisteredNode], wake: Callable[[], None]) -> bool:
        """Introduce this node to the first one that answers. Returns whether one did."""
        for each in self._source.sample(others, len(others)):
            host, port = self._relocated.address_of(each)
            try:
                await self._introduce_at(host, port, wake)
            except Unavailable as error:
                _log.debug("not introduced: %(why)s", log_event("not_introduced", why=error.message))
            except (NodeRemoved, IdentityFenced) as error:
                self._fail(error)
                return False
            except ClusterError as error:
                _log.warning(
                    "%(peer)s at %(host)s:%(port)d does not know this node: %(why)s",
                    log_event("not_known", peer=each.node, host=host, port=port, why=error.message),
                )
            else:
                return True
        return False

    async def _introduce_at(self, host: str, port: int, wake: Callable[[], None]) -> None:
        """Introduce this node, and take over the decisions of the other one, and its secrets if they are newer. Raises
        ClusterError.
        """
        answer = await self._introduce(host, port)
        if self._core.metadata_sync.take(answer.metadata):
            wake()
        if answer.secrets and self._secrets is not None and self._lacks_secrets:
            self._secrets.take(answer.secrets, self._wanted)

    # -- nodes with new addresses ------------------------------------------------------------------------------------

    def on_new_address(self, node: RegisteredNode) -> None:
        """A registered node has introduced itself from another address. Dial it there; the registry follows when it can."""
        known = registry.find(self.nodes, node.node)
        if known is not None and self._relocated.learn(known, node):
            self._transport.connect(node.node, node.host, node.peer_port)
            self._found.set()

    async def find_others(self, wake: Callable[[], None]) -> None:
        """Find the other nodes when all of them may have new addresses. Runs for ever.

        New addresses cannot be registered without a leader, and nodes that do not find each other have none. So this node also
        introduces itself where its configuration says, and at the nodes that introduce themselves to it. Each address is asked
        by itself, because those without a leader answer late.
        """
        asked: dict[tuple[str, int], asyncio.Task[None]] = {}
        refused: set[tuple[str, int]] = set()

        async def ask(host: str, port: int) -> None:
            try:
                await self._introduce_at(host, port, wake)
            except Unavailable as error:
                _log.debug("not introduced: %(why)s", log_event("not_introduced", why=error.message))
            except (NodeRemoved, IdentityFenced) as error:
                self._fail(error)
            except ClusterError as error:
                refused.add((host, port))
                _log.warning(
                    "%(host)s:%(port)d is in the configuration, and does not know this node: %(why)s",
                    log_event("not_known", host=host, port=port, why=error.message),
                )
            else:
                self._introduced = True

        clock_s, looked_s = asyncio.get_running_loop().time, 0.0
        try:
            while True:
                await self._pause_for(self._found, RECHECK_S if self._introduced else FIND_RETRY_S)
                if clock_s() >= looked_s + RECHECK_S:
                    looked_s = clock_s()
                    self._try_other_addresses()
                if self._introduced and self._core.connected:
                    continue
                for place in sorted({*self._configured, *self._relocated.addresses} - refused):
                    if place not in asked or asked[place].done():
                        asked[place] = asyncio.create_task(ask(*place))
        finally:
            for task in asked.values():
                task.cancel()

    def _try_other_addresses(self) -> None:
        """A node that is not reached at the address that it told may be back at the registered one."""
        for each in self._others:
            self._relocated.look(each.node, reached=each.node in self._core.connected)
            self._transport.connect(each.node, *self._relocated.address_of(each))

    @property
    def nodes(self) -> tuple[RegisteredNode, ...]:
        """Every node that is or was in the cluster, as far as this one knows."""
        return self._core.metadata.current.nodes or self._initial_nodes

    def node_statuses(self) -> list[NodeStatus]:
        """The status of every node of the cluster. A node that gossip has never met is DEAD, and so is a stolen one at once:
        nobody talks to it any more, but gossip notices that later.
        """
        core = self._gossip.core
        registered = {each.node: each for each in self.nodes}
        own = core.own
        rows = [
            NodeStatus(own.node, own.address, own.tags, State.ALIVE, own.generation, registered.get(own.node), core.own_load)
        ]
        met, access = {view.node for view in core.members()}, self._core.metadata.current.access
        distrusted = access.distrusted
        rows += [
            NodeStatus(each.node, _address(each), Tags(each.host_label, each.zone), State.DEAD, 0, each)
            for each in registered.values()
            if each.node not in met and each.node != self._core.node and each.belongs
        ]
        for view in core.members():
            known = registered.get(view.node)
            if known is None or known.belongs:
                state = State.DEAD if view.node in distrusted else view.state
                rows.append(NodeStatus(view.node, view.address, view.tags, state, view.generation, known, view.load))
        announced = {each.node: each.client_address for each in access.nodes}
        rows = [replace(row, announced=announced[row.node]) if row.node in announced else row for row in rows]
        return sorted(rows, key=lambda row: row.node)


def _address(node: RegisteredNode) -> Address:
    return Address(node.host, node.gossip_port, node.peer_port, node.client_port)
