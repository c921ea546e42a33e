"""Watches that their leader serves together, as crowds (`cluster.shard.reads.viewers`).

The leader sends this node each change of a document once. Here it is passed on to all watches in the crowd, to some in each
turn, so that nobody else waits. A watch whose client is answered comes first: it must not see the answer before the change.

Invariant: a leader gets back the credit for everything that it has sent to a crowd, also if nobody is in the crowd any more.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.core.clients.watches import Watch
from cluster.empty import NO_ENTRIES
from cluster.ids import NodeId, ShardId
from cluster.session.operations import Delta

Key = tuple[int, int]
"""A stream, and the id of its watch."""


class WatchGroupName(NamedTuple):
    """node: of the leader. number: as the leader of this shard counts its crowds."""

    node: NodeId
    shard: ShardId
    number: int


@dataclass(slots=True, eq=False)
class WatchGroup:
    """deltas: what some members lack. late: those members, who waited longest first. (To find its first entry, a dict
    would pass all that were taken before.)
    """

    name: WatchGroupName
    members: dict[Key, Watch] = field(default_factory=dict)
    deltas: list[Delta] = field(default_factory=list)
    late: OrderedDict[Key, None] = field(default_factory=OrderedDict)


class WatchMultiplexer:
    """All crowds with watches of this node. passed_on: what leaders get back, until `Streams` has told them."""

    def __init__(self) -> None:
        self._crowds: dict[WatchGroupName, WatchGroup] = {}
        self._late: dict[WatchGroupName, WatchGroup] = {}
        """Those with members that lack something."""
        self._by_stream: dict[int, dict[Key, Watch]] = {}
        """The watches of each stream that are in crowds. A stream may have thousands of others."""
        self.passed_on: list[tuple[WatchGroupName, int]] = []

    @property
    def busy(self) -> bool:
        """Whether there is something to pass on, or to tell leaders."""
        return bool(self._late or self.passed_on)

    @property
    def first_late(self) -> Key | None:
        """The watch to serve next."""
        return next(iter(next(iter(self._late.values())).late)) if self._late else None

    def late_of(self, stream: int) -> list[Watch]:
        """The watches of a stream that lack something."""
        members = self._by_stream.get(stream, NO_ENTRIES).items()
        return [watch for key, watch in members if watch.crowd is not None and key in watch.crowd.late]

    def place(self, key: Key, watch: Watch, number: int) -> None:
        """A delta for this watch has said in which crowd it is from now on; 0: in none."""
        if watch.crowd is not None and watch.crowd.name.number == number:
            return
        self.leave(key, watch)
        if number and watch.node is not None:
            name = WatchGroupName(watch.node, watch.shard, number)
            watch.crowd = self._crowds.get(name)
            if watch.crowd is None:
                watch.crowd = self._crowds[name] = WatchGroup(name)
            watch.crowd.members[key] = watch
            self._by_stream.setdefault(key[0], {})[key] = watch

    def leave(self, key: Key, watch: Watch) -> None:
        """A watch is not in its crowd any more, if it was in one."""
        crowd, watch.crowd = watch.crowd, None
        if crowd is None:
            return
        del crowd.members[key]
        if not crowd.members:
            del self._crowds[crowd.name]
        of_stream = self._by_stream[key[0]]
        del of_stream[key]
        if not of_stream:
            del self._by_stream[key[0]]
        self._served(key, crowd)

    def arrived(self, node: NodeId, shard: ShardId, deltas: list[Delta]) -> None:
        """A leader has something for crowds."""
        for delta in deltas:
            name = WatchGroupName(node, shard, delta.watch)
            crowd = self._crowds.get(name)
            if crowd is None:
                self.passed_on.append((name, delta.credit_bytes))
                continue
            crowd.deltas.append(delta)
            crowd.late.update(dict.fromkeys(crowd.members))
            self._late[name] = crowd

    def take(self, key: Key, watch: Watch) -> list[Delta]:
        """What this watch lacks of what its crowd was sent, as deltas of its own."""
        crowd = watch.crowd
        if crowd is None or key not in crowd.late:
            return []
        held, version, number = (watch.epoch, watch.index), watch.version, crowd.name.number
        lacking = [
            Delta(
                key[1],
                delta.from_epoch,
                delta.from_index,
                delta.epoch,
                delta.index,
                delta.reset,
                delta.body,
                None,
                version,
                version,
                delta.emitted,
                number,
                delta.code,
            )
            for delta in crowd.deltas
            if (delta.epoch, delta.index) > held  # it may have joined later
        ]
        self._served(key, crowd)
        return lacking

    def _served(self, key: Key, crowd: WatchGroup) -> None:
        """This watch lacks nothing. If none does, the leader may send more."""
        if crowd.late.pop(key, crowd) is None and not crowd.late:
            self.passed_on.append((crowd.name, sum([delta.credit_bytes for delta in crowd.deltas])))
            crowd.deltas = []
            del self._late[crowd.name]
