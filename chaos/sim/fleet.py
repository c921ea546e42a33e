"""Grows a large cluster through the real join protocol, and runs the membership tasks and gossip of its nodes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from chaos.checkers.observer import Observer
from chaos.plans.large import Member
from chaos.sim.membership import SimulatedMembership, join, listed
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership.bootstrap import as_initial_nodes
from cluster.shard.map.nodes import Nodes

if TYPE_CHECKING:
    from chaos.sim.clients import SessionClient
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

DIAL_TICK_MS: Final = 500.0
"""Connections are opened in batches, because a turn for each connection and frequent retries would dominate the run."""


class Fleet(Observer):
    """A simulated operator that starts the nodes of a large cluster with their labels, if the run has one."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        plan = world.scenario.large
        self.needed = plan is not None
        if plan is None:
            return
        self._members = {each.node: each for each in plan.members}
        self._known = dict.fromkeys(world.first_names, tuple(map(listed, world.first_names)))
        """The cluster's nodes, as saved on the disk of each node that has joined."""
        self._source = world.streams.named("large/gateways")
        self._loop = world.new_loop()
        world.network.dials_on_request = True
        world.network.dial_tick_ms = DIAL_TICK_MS
        for name in self._members.keys() - self._known.keys():
            world.nodes[name].lost = "it has not joined yet"

    @property
    def joined(self) -> list[NodeId]:
        """The nodes that have joined a large cluster so far. Empty in other runs."""
        return list(self._known) if self.needed else []

    def booted(self, node: SimulatedNode) -> None:
        def keep(nodes: Nodes) -> None:
            self._known[node.name] = as_initial_nodes(nodes) or self._known[node.name]

        if (member := self._members.get(node.name)) is not None:
            node.membership = SimulatedMembership(node, member.zone, self._known[node.name], keep, host=member.host)

    def begin(self) -> None:
        for member in self._members.values():
            if member.joins_ms is not None:
                self._loop.begin(self._join(member, member.joins_ms))
        for client in self.world.clients:
            self.world.after(self._source.uniform(0.0, self.world.scenario.lasts_ms / 2), "call", self._move, client)

    def unfinished(self) -> list[str]:
        return [f"{name} has not joined" for name in self._members if name not in self._known]

    def _move(self, client: SessionClient) -> None:
        """Move a client from an initial node to any node, which may hold no replica."""
        if client.stream is not None and client.stream.node.name in self.world.first_names:
            client.move_to(self._source.choice(self.joined))

    async def _join(self, member: Member, at_ms: float) -> None:
        await asyncio.sleep(at_ms / 1000)
        world, node = self.world, self.world.nodes[member.node]
        store = world.streams.named(f"node/{node.name}/store").randbytes(node_metadata.STORE_BYTES)
        self._known[node.name] = await join(node, member.zone, store, self.joined, host=member.host)
        node.lost = ""
        node.first_nodes = []
        node.restart()
        world.marks["nodes_joined"] += 1
