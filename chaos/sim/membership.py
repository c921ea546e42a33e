"""Runs a node's membership tasks between its turns, on simulated time.

The tasks follow the node registry and connect to its nodes, announce the node's address after a start, serve joining nodes,
transfer leadership away while the node is drained, and remove decommissioned nodes that are empty. All of this is the unchanged
code of `cluster.node`. Only the connections between nodes are simulated.
"""

from __future__ import annotations

import asyncio
import contextlib
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import msgspec

from chaos.sim.gossip import SimulatedGossip
from chaos.sim.secrets import SimulatedSecrets, key_of
from cluster.errors import ClusterError, Unavailable
from cluster.foundation.access import NodeAccess
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.gossip.messages import State
from cluster.ids import NodeId, ShardId
from cluster.node.admin.context import AdminContext
from cluster.node.admin.drain import change_standing, remove_empty_nodes
from cluster.node.admin.secrets import replace_secrets
from cluster.node.core import node_metadata
from cluster.node.leader_transfer import keep_drained, transfer_all
from cluster.node.membership.bootstrap import as_initial_nodes, ask_until_answered
from cluster.node.membership.join_client import JoinResponse, check_accepted, check_answer, introduction_of, make_probe
from cluster.node.membership.join_server import JoinServer
from cluster.node.membership.membership import Membership
from cluster.node.membership.new_cluster import configured_node
from cluster.node.membership.split_brain import SplitBrainDetector
from cluster.node.system_document import SystemDocumentClient
from cluster.node.transport.introduction import IntroductionResponse
from cluster.node.transport.peer_wire import Introduction, NameClaim
from cluster.shard.map.nodes import Nodes
from cluster.shard.messages.ready import ReadyBuilder

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.node import SimulatedNode

CLUSTER = bytes(range(16))
POLL_S = 0.02
"""How often a caller checks whether the node that it called is still reachable."""
ANSWER_TIMEOUT_S = 2.0
"""The timeout after which a joining node tries another member."""


def config_of(name: NodeId, zone: str, host: str = "", region: str = "") -> NodeConfig:
    """A node's configuration file. Its address is its name; the other arguments are its labels."""
    labels = {label: value for label, value in (("region", region), ("zone", zone), ("host", host)) if value}
    return NodeConfig(node_id=name, data_dir=name, host=name, labels=labels)


def listed(name: NodeId) -> InitialNode:
    """The node's entry in the list of initial nodes."""
    return configured_node(config_of(name, "a"))


class SimulatedMembership:
    """The real membership tasks of one simulated node process: registration, joins, draining and gossip.

    known: the cluster's nodes as this node knew them before its process last stopped.
    keep: saves the cluster's nodes, which the node's next process receives as `known`.
    secrets: the cluster secrets; None in a plain cluster.
    """

    def __init__(
        self,
        node: SimulatedNode,
        zone: str,
        known: tuple[InitialNode, ...],
        keep: Callable[[Nodes], None],
        secrets: SimulatedSecrets | None = None,
        host: str = "",
        region: str = "",
    ) -> None:
        self._node = node
        self._world = node.world
        self._config = config_of(node.name, zone, host, region)
        self.core = core = node.core
        self.loop = node.world.new_loop(node.run)
        self.secrets = secrets
        self.gossip = SimulatedGossip(node, listed(node.name), zone, CLUSTER.hex(), known, secrets, host)
        core.replica_set.placement.controller.gossip_liveness = self.gossip.liveness
        keys = node.world.streams.named(f"node/{node.name}/keys")
        self.system_document = system_document = SystemDocumentClient(core, self.ask, keys.randbytes)
        self.members = members = Membership(
            config=self._config,
            core=core,
            initial_nodes=known,
            store=core.liveness.store_id,
            introduce=self._introduce,
            save_nodes=keep,
            transport=self,
            gossip=self.gossip,
            on_removed=lambda other: node.on_disconnected(other, True),
            fail=node.die,
            source=node.world.streams.named(f"node/{node.name}/present"),
            clock_ms=lambda: node.wall_ms,
            access=NodeAccess(node.name, key_of(node.name)) if secrets is not None else None,
            secrets=secrets,
        )
        self._split_brain = SplitBrainDetector(CLUSTER, core, [], self._probe, node.die)
        self.join_server = JoinServer(
            CLUSTER, core, system_document, lambda: node.wall_ms, secrets=secrets, check_claim=self._split_brain.check_claim
        )
        self._followed_version = -1
        self.loop.begin(members.keep_registered(node.wake, lambda own: system_document.send("node", own)))
        self.loop.begin(self._split_brain.probe_silent_members())
        self.loop.begin(remove_empty_nodes(core, system_document, members.node_statuses, self._has_copies))
        self.loop.begin(keep_drained(node, lambda: members.drained, lambda: members.nodes_not_to_lead, lambda: node.clock_ms))

    def turned(self) -> None:
        """Called after each turn, as by the loop of a real node."""
        version = self.core.metadata.current.version
        if version != self._followed_version:
            self._followed_version = version
            self.members.follow()
        self.gossip.turned()

    def holds_dead(self, node: NodeId) -> bool:
        """Whether this node's gossip publishes another node as dead."""
        return self.gossip.core.published_state(node) is State.DEAD

    # -- operator commands -------------------------------------------------------------------------------------------

    async def decommission(self, name: NodeId) -> str:
        """Ask this node to decommission another one. Returns why that is not possible, or an empty string."""
        try:
            request = {"node_id": name, "host": "", "standing": "NODE_STANDING_DECOMMISSIONING", "dry_run": False}
            row = await change_standing(self.core, self.members.node_statuses(), self.system_document, request)
        except ClusterError as error:
            return error.message
        return "; ".join(blocker["why"] for blocker in row["blockers"])

    async def replace_secrets(self, distrusted: str = "") -> str:
        """Ask this node to rotate the secrets. distrusted: a node that was stolen. Returns the error, or an empty string."""
        context = SimpleNamespace(
            core=self.core, system_document=self.system_document, security=SimpleNamespace(secrets=self.secrets)
        )
        request = {"stolen": bool(distrusted), "distrusted": distrusted, "reason": ""}
        try:
            await replace_secrets(cast(AdminContext, context), 0, request)
        except ClusterError as error:
            return error.message
        return ""

    async def stop(self) -> None:
        """Do what `moot node stop` does before the process ends: transfer leadership away and write everything."""
        node, turn = self._node, ReadyBuilder()
        await transfer_all(node, self.members.nodes_not_to_lead, lambda: node.clock_ms)
        for replica in self.core.replicas.values():
            if not replica.health.damaged:
                replica.save_all(turn)
        with contextlib.suppress(ClusterError):  # the process ends anyway if the disk fails
            node.disk.write(turn.batch)
            node.disk.sync()

    # -- the part of the transport that membership uses --------------------------------------------------------------

    def connect(self, node: NodeId, host: str, port: int) -> None:
        self._world.network.connect((self._node.name, node))

    def bar(self, node: NodeId) -> None:
        self._world.network.bar(self._node.name, node)

    # -- requests ----------------------------------------------------------------------------------------------------

    async def _has_copies(self, name: NodeId) -> bool:
        """Like `cluster.node.admin.drain.ask_for_copies`, which needs an AdminService that most worlds do not run."""
        other = self._world.nodes.get(name)
        if other is None or not other.up or name not in self.core.connected:
            raise Unavailable(f"there is no connection to {name}")
        return other.core.replica_set.lifecycle.has_copies

    async def ask(
        self, operation: Operation, timeout_ms: float, shard: ShardId | None = None, node: NodeId | None = None
    ) -> Reply:
        """Like `cluster.node.backend.run_operation`."""
        answer: asyncio.Future[Reply] = self.loop.create_future()

        def deliver(events: list[Reply | Delta]) -> None:
            for event in events:
                if isinstance(event, Reply) and not answer.done():
                    answer.set_result(event)

        stream = self._node.open_stream(deliver)
        try:
            own = msgspec.structs.replace(operation)
            if node is not None:
                self._node.ask(lambda core, now_ms: core.clients.streams.submit_to_node(stream, node, own, now_ms))
            elif shard is not None:
                self._node.submit_to(stream, shard, own)
            else:
                self._node.submit(stream, [own], [])
            return await asyncio.wait_for(answer, timeout_ms / 1000)
        finally:
            self._node.close_stream(stream)

    async def _introduce(self, host: str, port: int) -> JoinResponse:
        store, claim = self.core.liveness.store_id, self._split_brain.find_claim(host, port)
        return await introduce(self._node, NodeId(host), self._config, CLUSTER, store, self.secrets, claim)

    async def _probe(self, host: str, port: int) -> None:
        introduction = introduction_of(self._config, CLUSTER, self.core.liveness.store_id, self._node.wall_ms)
        probe = make_probe(introduction, self._split_brain.find_claim(host, port))
        check_accepted(*await _send(self._node, NodeId(host), probe, self.secrets), host)


async def introduce(
    node: SimulatedNode,
    member: NodeId,
    config: NodeConfig,
    cluster_id: bytes,
    store: bytes,
    secrets: SimulatedSecrets | None = None,
    claim: NameClaim | None = None,
) -> JoinResponse:
    """Send a node's join request to a member over the simulated network. secrets: the secrets that the node has.

    Raises like `cluster.node.membership.join_client.introduce_to`.
    """
    introduction = msgspec.structs.replace(introduction_of(config, cluster_id, store, node.wall_ms), claim=claim)
    return check_answer(*await _send(node, member, introduction, secrets), member, cluster_id)


async def _send(
    node: SimulatedNode, member: NodeId, introduction: Introduction, secrets: SimulatedSecrets | None
) -> tuple[IntroductionResponse, float]:
    """Deliver an introduction, and return the response with its latency in milliseconds. Raises Unavailable."""
    world, other, began_ms = node.world, node.world.nodes[member], node.world.now_ms
    if not world.network.reaches(node.name, member) or other.membership is None or not other.answers:
        await asyncio.sleep(POLL_S)
        raise Unavailable(f"{member} does not answer")
    life, proof = other.lives, None
    if secrets is not None and other.membership.secrets is not None:
        introduction = msgspec.structs.replace(introduction, key=key_of(secrets.node).hex(), secrets=secrets.number)
        proof = secrets.proof(CLUSTER.hex(), other.membership.secrets)
    answering = other.membership.loop.begin(other.membership.join_server.answer(introduction, proof))
    while not answering.done():
        await asyncio.sleep(POLL_S)
        if (
            other.lives != life
            or world.now_ms - began_ms > ANSWER_TIMEOUT_S * 1000
            or not world.network.reaches(node.name, member)
        ):
            raise Unavailable(f"{member} did not answer")
    return answering.result(), world.now_ms - began_ms


async def join(
    node: SimulatedNode, zone: str, store: bytes, members: list[NodeId], secrets: SimulatedSecrets | None = None, host: str = ""
) -> tuple[InitialNode, ...]:
    """Contact the members in turn until the node has joined, then initialize its data directory. Returns the cluster's nodes.

    If a member rejects the node, raises that error and leaves the disk unchanged.

    store: the identity of the data directory, which stays the same across retries.
    secrets: the secrets that an operator has provided in `secrets_file`.
    """
    source, config = node.world.streams.named(f"node/{node.name}/joins"), config_of(node.name, zone, host)

    async def asked(host: str, port: int) -> JoinResponse:
        return await introduce(node, NodeId(host), config, b"", store, secrets)

    answer = await ask_until_answered([(name, config.peer_port) for name in members], asked, source)
    node_metadata.begin_joined(node.disk, store, answer.encoded)
    return as_initial_nodes(answer.metadata.nodes)
