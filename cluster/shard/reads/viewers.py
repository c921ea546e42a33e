"""The recipients of a document's deltas: individual viewers and watch groups.

A watch group is a set of viewers on one node that have the same view. The leader sends each change to
that node once, and the node forwards it to every member (`cluster.node.core.clients.watch_groups`). The leader's cost per
change therefore scales with the number of nodes, not of viewers.

The fanout treats a group as one viewer, with its own position and credit. The node renews the credit once all members have
received what was sent. The leader does not check the members individually, which is safe as long as no gate or policy can
decide differently about them. When one can, the group is dissolved, and its members are served individually and then regroup.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal, ShardId
from cluster.shard.messages.ready import StreamKey, group_stream_of
from cluster.shard.reads.presence import connection_name

ViewKey = tuple[Hashable, bytes]
"""What a view depends on: the viewer's class, and its arguments in canonical form."""


@dataclass(frozen=True, slots=True)
class WatchGroupLimits:
    """The thresholds for forming watch groups, which are sets of viewers that share each delta, and their flow-control limit.

    viewers_min: the number of viewers that must hold the same view before they are grouped.
    joining_bytes: the flow-control credit that a viewer needs to join a group. A viewer with less credit is consuming deltas
    slowly, and would soon fall behind the group.
    credit_bytes: the maximum amount of data in flight to a group.
    """

    viewers_min: int = 64
    joining_bytes: int = 64 * 1024
    credit_bytes: int = 64 * 1024


DEFAULT_GROUP_LIMITS: Final = WatchGroupLimits()


@dataclass(slots=True)
class Viewer:
    """The leader's state for one open watch.

    sight, version: the inputs of the viewer's next view, and the version of its arguments.
    held, held_version: the same for the view that the viewer currently has.
    presence: the revision of the presence values that the viewer has, or -1 if the viewer is not allowed to see presence.
    rights: the document instance's `rights_revision` at the last delta, or -1 if a different instance of the document produced
    that delta.
    late: whether the viewer has been skipped for lack of credit since its last delta, without a check of the gate.
    watch_group: the viewer's watch group, if any. While the viewer is in a group, `epoch` and `index` are stale, and
    `credit_bytes` does not reflect the data sent to the group.
    session: the client's session, if the client can resume this watch at another gateway.
    presented: the last presence value that the client set through this watch.
    withheld: whether that value is not shown, because the field's policy denies the viewer or has yet to run for it.
    """

    stream: StreamKey
    watch: int
    who: Principal
    sight: ViewKey
    held: ViewKey
    epoch: int
    index: int
    credit_bytes: int
    version: int = 0
    held_version: int = 0
    presence: int = -1
    rights: int = -1
    watch_group: WatchGroup | None = None
    late: bool = False
    session: bytes = b""
    presented: bytes = b""
    withheld: bool = False

    @property
    def connection(self) -> str:
        """The name under which the document and the other viewers know this viewer."""
        return connection_name(self.who, self.stream, self.watch, self.session)


@dataclass(slots=True)
class WatchGroup(Viewer):
    """A group of viewers on one node that have the same view and receive each delta as a single message.

    stream: identifies their node.
    watch: the ID of the group.
    document: the name of the watched document.
    size: the number of members.
    sent_bytes: the flow-control credit that the group's deltas have consumed since the group was created, counted for a single
    member.
    """

    document: tuple[str, str] = ("", "")
    size: int = 0
    sent_bytes: int = 0


class WatchGroups:
    """A registry of one shard's watch groups by ID. IDs are never reused."""

    __slots__ = ("_by_number", "_last", "_shard", "limits")

    def __init__(self, shard: ShardId, limits: WatchGroupLimits) -> None:
        self.limits = limits
        self._shard = shard
        self._last = 0
        self._by_number: dict[int, WatchGroup] = NO_ENTRIES

    def begin(self, first: Viewer, document: tuple[str, str]) -> WatchGroup:
        """Create a watch group for the viewers that hold the same view as `first`."""
        if not self._by_number:
            self._by_number = {}
        self._last += 1
        stream = (first.stream[0], group_stream_of(self._shard))
        at = (first.sight, first.held, first.epoch, first.index)
        group = WatchGroup(stream, self._last, first.who, *at, self.limits.credit_bytes, rights=first.rights, document=document)
        self._by_number[self._last] = group
        return group

    def end(self, group: WatchGroup) -> None:
        """Remove an empty watch group. Zeroing its credit makes any round that still references it skip it."""
        assert not group.size, "a group ends when its last member leaves"
        group.credit_bytes = 0
        del self._by_number[group.watch]

    def find(self, stream: StreamKey, number: int) -> WatchGroup | None:
        """Return the watch group with this ID if it belongs to `stream`."""
        group = self._by_number.get(number)
        return group if group is not None and group.stream == stream else None
