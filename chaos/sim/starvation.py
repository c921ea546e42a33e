"""Injects the fault `Starve`, which withholds one kind of message from a node that looks healthy.

Simulated transfers take milliseconds. This fault makes one last as long as it would with the data of a real cluster.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.checkers.observer import Observer
from chaos.plans.faults import Starve
from cluster.ids import NodeId, ShardId
from cluster.raft.messages import AppendEntries, RequestVoteReply, SnapshotOffer
from cluster.shard.messages.files import PartReply
from cluster.shard.messages.ready import HistoryChunk, InviteItem, MetadataReply, RaftItem, RemovedItem, SnapshotChunk

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

KINDS: Final[dict[type, str]] = {
    RaftItem: "entries",
    HistoryChunk: "history",
    PartReply: "files",
    SnapshotChunk: "snapshots",
    InviteItem: "membership",
    RemovedItem: "membership",
    MetadataReply: "metadata",
}
"""The value of `Starve.messages` that withholds each type of message. Among Raft's, "votes" is a kind of its own."""


class Starvation(Observer):
    """A filter in the inbox of every process, which drops the messages that an active fault withholds."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = any(isinstance(fault, Starve) for fault in world.scenario.faults)
        self._active: dict[Starve, tuple[NodeId, str]] = {}

    def start(self, fault: Starve) -> None:
        """Begin a fault. A leader receives no entries, so that fault passes to a follower of the first data shard."""
        name = fault.node
        if fault.messages == "entries":
            replicas = [node.core.replicas.get(ShardId(1)) for node in self.world.running()]
            followers = [each.node for each in replicas if each is not None and not each.leads] or [name]
            name = followers[self.world.names.index(name) % len(followers)]
        self.world.note("starved", name, f"of {fault.messages}")
        self._active[fault] = name, fault.messages

    def end(self, fault: Starve) -> None:
        """End a fault. A real connection loses messages only if it breaks, so the node's connections break now."""
        name, _ = self._active.pop(fault)
        for link in self.world.network.links.values():
            if link.receiver == name:
                self.world.network.break_off(link)

    def booted(self, node: SimulatedNode) -> None:
        inbox = node.core.network.inbox
        inbox.rows = {
            kind: row._replace(handle=partial(self._deliver, node.name, row.handle)) if kind in KINDS else row
            for kind, row in inbox.rows.items()
        }

    def _deliver(self, name: NodeId, handle: Callable[..., None], sender: NodeId, item: object, now_ms: float) -> None:
        if (name, _kind(item)) in self._active.values():
            self.world.marks["messages_withheld"] += 1
        else:
            handle(sender, item, now_ms)


def _kind(item: object) -> str:
    if type(item) is not RaftItem or _brings_entries(item):
        return KINDS[type(item)]
    return "votes" if type(item.message) is RequestVoteReply else ""


def _brings_entries(item: RaftItem) -> bool:
    return type(item.message) is SnapshotOffer or (type(item.message) is AppendEntries and bool(item.message.runs))
