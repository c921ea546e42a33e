"""Gossip for a simulated node: the real protocol core, with datagrams and streams over the simulated links.

Only runs in which nodes join or leave use gossip. The placement controller then acts on it, as on a real node.
Datagrams are lost on partitioned links, and at the rate that the scenario sets. `chaos.gossip` has a separate simulator for
large clusters and for the guarantees of gossip itself.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.foundation.config import InitialNode
from cluster.gossip.core import Gossip
from cluster.gossip.effects import (
    Datagram,
    DataPath,
    Event,
    Removed,
    StreamFailed,
    StreamReplied,
    StreamRequest,
    StreamRequested,
    Tick,
)
from cluster.gossip.messages import Address, Tags
from cluster.ids import NodeId
from cluster.node.membership.gossip import DATA_PATH_FRESH_MS, GossipLiveness
from cluster.node.transport.gossip import STREAM_TIMEOUT_MS

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.secrets import SimulatedSecrets

Answer = Callable[[bytes], None]


class SimulatedGossip:
    """The driver that connects one process's real gossip core to the simulated network and clock.

    own: the node's address.
    zone, host: the node's labels.
    known: the cluster's nodes as this node knew them before its process last stopped.
    secrets: the cluster secrets; None in a plain cluster.
    """

    def __init__(
        self,
        node: SimulatedNode,
        own: InitialNode,
        zone: str,
        cluster_id: str,
        known: tuple[InitialNode, ...],
        secrets: SimulatedSecrets | None,
        host: str,
    ) -> None:
        self._node = node
        self._world = node.world
        self._life = node.lives
        self._own = (own.host, own.gossip_port)
        self._secrets = secrets
        self._source = node.world.streams.named(f"gossip/{node.name}/way")
        self._numbers = itertools.count(1)
        self._askers: dict[int, Answer] = {}
        self._armed_ms = -1
        self._connected: frozenset[NodeId] = frozenset()
        self.core = Gossip(
            cluster_id=cluster_id,
            node=node.name,
            boot_generation=node.generation,
            address=Address(own.host, own.gossip_port, own.peer_port, own.client_port),
            tags=Tags(host, zone),
            seeds=tuple((peer.host, peer.gossip_port) for peer in known if peer.node_id != node.name),
            config=node.world.gossip_config,
            source=node.world.streams.named(f"gossip/{node.name}"),
            now_ms=self._now_ms,
        )
        self.liveness = GossipLiveness(self.core, lambda: node.clock_ms)
        self.step(Tick())

    @property
    def _now_ms(self) -> int:
        return int(self._world.now_ms)

    def remove(self, nodes: list[NodeId], members_epoch: int) -> None:
        """Like the method in `cluster.node.membership.gossip`."""
        self.step(Removed(tuple(nodes), members_epoch))

    def turned(self) -> None:
        """Called after each turn: report new and lost connections to the core."""
        connected = self._node.core.connected
        if len(connected) != len(self._connected) or connected != self._connected:
            changed, self._connected = self._connected ^ connected, frozenset(connected)
            for node in sorted(changed):
                self._report_path(node)

    def _report_path(self, node: NodeId) -> None:
        generation = self._node.generations_met.get(node)
        if generation is not None:
            heard_ago_ms = self._node.clock_ms - self._node.core.liveness.heard_ms(node)
            works = node in self._node.core.connected and heard_ago_ms < DATA_PATH_FRESH_MS
            self.step(DataPath(node, generation, works))

    def step(self, event: Event) -> None:
        """Give the core an event and carry out its effects."""
        effects = self.core.step(event, self._now_ms)
        for (host, _), data in effects.datagrams:
            if self._source.random() >= self._world.story.loss:
                self._send_to(host, lambda other, data=data: other.step(Datagram(self._own, data)))  # type: ignore[misc]
        for request in effects.requests:
            self._ask(request)
        for reply in effects.replies:
            answer = self._askers.pop(reply.stream, None)
            if answer is not None:
                answer(reply.data)
        if self.core.deadline_ms != self._armed_ms:
            self._armed_ms = self.core.deadline_ms
            self._world.after(max(0.0, self._armed_ms - self._world.now_ms), "call", self._due, self._armed_ms)
        if effects.changes or effects.cut is not None:
            self.liveness.update()
        for node in effects.data_paths:
            self._report_path(node)

    def _due(self, deadline_ms: int) -> None:
        if deadline_ms == self._armed_ms:
            self._run(lambda: self.step(Tick()))

    def _run(self, action: Callable[[], None]) -> None:
        """Run `action` if the process still exists."""
        if self._node.lives == self._life:
            self._node.run(action)

    def _send_to(self, host: str, arrives: Callable[[SimulatedGossip], None]) -> None:
        """Send something to the process that runs on `host` when it arrives."""
        link = self._world.network.links.get((self._node.name, NodeId(host)))
        if link is not None and not link.cuts:
            delay_ms = link.distance_ms + link.delay_ms * self._source.uniform(0.7, 1.3) + link.slow_ms
            self._world.after(delay_ms, "call", self._arrive, NodeId(host), self._key, arrives)

    @property
    def _key(self) -> str:
        """The key that encrypts this node's gossip; empty in a plain cluster."""
        return self._secrets.text if self._secrets is not None else ""

    def _arrive(self, host: NodeId, key: str, arrives: Callable[[SimulatedGossip], None]) -> None:
        membership = self._world.nodes[host].membership
        if membership is not None and membership.gossip._key == key:
            membership.gossip._run(lambda: arrives(membership.gossip))

    def _ask(self, request: StreamRequest) -> None:
        """Send a request over its own connection, which is reliable but may fail to be established."""
        waits = [True]

        def ended(event: Event) -> None:
            if waits.pop() if waits else False:
                self._run(lambda: self.step(event))

        def served(other: SimulatedGossip) -> None:
            number = next(other._numbers)
            other._askers[number] = lambda data: other._send_to(
                self._own[0], lambda _: ended(StreamReplied(request.request, data) if data else StreamFailed(request.request))
            )
            other.step(StreamRequested(number, request.data))

        self._send_to(request.target[0], served)
        self._world.after(STREAM_TIMEOUT_MS, "call", ended, StreamFailed(request.request))
