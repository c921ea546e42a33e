"""Watch groups: local watches that a leader serves with one shared stream of deltas (`cluster.shard.reads.viewers`).

The leader sends each change of a document to this node once. The node fans it out to the group's members, a bounded number per
turn so that other clients are not delayed. A watch whose client is about to receive a response is served first, because the
client must see the change before the response.

Invariant: the leader gets back the credit for every delta that it sends to a group, even if the group has become empty.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.operations import Delta
from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.watches import Watch

Key = tuple[int, int]
"""A stream number and a watch ID."""


class WatchGroupName(NamedTuple):
    """The identifier of a watch group: the leader's node, the shard, and the number that the leader assigned to the group."""

    node: NodeId
    shard: ShardId
    number: int


@dataclass(slots=True, eq=False)
class WatchGroup:
    """A set of local watches that receive the same deltas, which the leader sends to this node only once.

    deltas: the deltas that some members have not received yet.
    late: the members that have not received those deltas, longest waiting first. A plain dict would be too slow here, because
    it has to skip all removed entries to find its first entry.
    """

    name: WatchGroupName
    members: dict[Key, Watch] = field(default_factory=dict)
    deltas: list[Delta] = field(default_factory=list)
    late: OrderedDict[Key, None] = field(default_factory=OrderedDict)


class WatchMultiplexer:
    """Fans out each delta that a leader sends for a watch group to the group's local watches.

    passed_on: the flow-control credit that this node owes to leaders for their deltas, and that `Streams` has not sent yet.
    """

    def __init__(self) -> None:
        self._watch_groups: dict[WatchGroupName, WatchGroup] = {}
        self.late_groups: dict[WatchGroupName, WatchGroup] = {}
        """The groups with members that are behind."""
        self._by_stream: dict[int, dict[Key, Watch]] = {}
        """For each stream, the watches that are in a group. A stream may have thousands that are not."""
        self.passed_on: list[tuple[WatchGroupName, int]] = []

    @property
    def busy(self) -> bool:
        """Whether there are deltas to fan out or credit to return."""
        return bool(self.late_groups or self.passed_on)

    @property
    def first_late(self) -> Key | None:
        """The watch to serve next."""
        return next(iter(next(iter(self.late_groups.values())).late)) if self.late_groups else None

    def late_of(self, stream: int) -> list[Watch]:
        """Return the watches of a stream that are behind their group."""
        members = self._by_stream.get(stream, NO_ENTRIES).items()
        return [watch for key, watch in members if watch.watch_group is not None and key in watch.watch_group.late]

    def place(self, key: Key, watch: Watch, number: int) -> None:
        """Move a watch to the group that its latest delta names. A `number` of 0 means no group."""
        if watch.watch_group is not None and watch.watch_group.name.number == number:
            return
        self.leave(key, watch)
        if number and watch.node is not None:
            name = WatchGroupName(watch.node, watch.shard, number)
            watch.watch_group = self._watch_groups.get(name)
            if watch.watch_group is None:
                watch.watch_group = self._watch_groups[name] = WatchGroup(name)
            watch.watch_group.members[key] = watch
            self._by_stream.setdefault(key[0], {})[key] = watch

    def leave(self, key: Key, watch: Watch) -> None:
        """Remove a watch from its group, if it has one."""
        group = watch.watch_group
        watch.watch_group = None
        if group is None:
            return
        del group.members[key]
        if not group.members:
            del self._watch_groups[group.name]
        of_stream = self._by_stream[key[0]]
        del of_stream[key]
        if not of_stream:
            del self._by_stream[key[0]]
        self._mark_caught_up(key, group)

    def queue_deltas(self, node: NodeId, shard: ShardId, deltas: list[Delta]) -> None:
        """Queue deltas that a leader has sent for its watch groups."""
        for delta in deltas:
            name = WatchGroupName(node, shard, delta.watch)
            group = self._watch_groups.get(name)
            if group is None:
                self.passed_on.append((name, delta.credit_bytes))
                continue
            group.deltas.append(delta)
            group.late.update(dict.fromkeys(group.members))
            self.late_groups[name] = group

    def take(self, key: Key, watch: Watch) -> list[Delta]:
        """Return the group's deltas that a watch is missing, addressed to that watch, and mark it as caught up."""
        group = watch.watch_group
        if group is None or key not in group.late:
            return []

        held = (watch.epoch, watch.index)
        version = watch.version
        number = group.name.number
        lacking = [
            Delta(
                key[1],
                delta.from_epoch,
                delta.from_index,
                delta.epoch,
                delta.index,
                delta.reset,
                delta.body,
                delta.failure,
                version,
                version,
                delta.emitted,
                number,
                delta.code,
            )
            for delta in group.deltas
            if (delta.epoch, delta.index) > held  # the watch may have joined after this delta
        ]

        self._mark_caught_up(key, group)
        return lacking

    def _mark_caught_up(self, key: Key, group: WatchGroup) -> None:
        """Mark a member as caught up. Once all members are, return the credit so that the leader can send more."""
        if group.late.pop(key, group) is None and not group.late:
            self.passed_on.append((group.name, sum([delta.credit_bytes for delta in group.deltas])))
            group.deltas = []
            del self.late_groups[group.name]
