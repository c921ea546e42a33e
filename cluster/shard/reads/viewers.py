"""Who is shown a document: single viewers, and crowds of them.

A crowd are viewers at one node who see the same. The leader sends their node each change once, and the node passes it on to all
of them (`cluster.core.clients.watch_groups`). So what a change costs the leader depends on the number of nodes, not of viewers.

To the fanout a crowd is a viewer too, with a position and a credit. The node renews that credit when everybody in the crowd has
got what was sent. The leader does not look at the members. That is right while no gate or policy can say something new about
them. When one can, all members leave, are served one by one, and gather again.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from cluster.empty import NO_ENTRIES
from cluster.ids import Principal, ShardId
from cluster.shard.messages.ready import StreamKey, crowds_of

Sight = tuple[Hashable, bytes]
"""What a view depends on: the viewer's class, and its arguments in canonical form."""


@dataclass(frozen=True, slots=True)
class WatchGroupLimits:
    """viewers_min: so many must hold the same view before there are crowds of them. joining_bytes: the credit that a viewer
    needs to join, because who is slow would soon fall behind. credit_bytes: how much may be on its way to a crowd.
    """

    viewers_min: int = 64
    joining_bytes: int = 64 * 1024
    credit_bytes: int = 64 * 1024


USUAL_CROWDS: Final = WatchGroupLimits()


@dataclass(slots=True)
class Viewer:
    """One open watch.

    sight, version: what the next view depends on, and the number of its arguments. held, held_version: the same for the view
    that the viewer has. presence: the revision that the viewer has of what connections show; -1 if it may not see that.
    rights: the instance's `rights_revision` when the viewer was last sent something; -1 if another instance sent that.
    takes_crowds: whether its node does. crowd: the one that it is in. Then `epoch` and `index` are not kept up to date, and
    `credit_bytes` still includes what the crowd was sent.
    """

    stream: StreamKey
    watch: int
    who: Principal
    sight: Sight
    held: Sight
    epoch: int
    index: int
    credit_bytes: int
    version: int = 0
    held_version: int = 0
    presence: int = -1
    rights: int = -1
    takes_crowds: bool = False
    crowd: WatchGroup | None = None


@dataclass(slots=True)
class WatchGroup(Viewer):
    """Viewers who are served together. `stream` names their node, `watch` is the number of the crowd.

    document: the name of what they watch. size: how many they are. sent_bytes: what each of them was charged since it began.
    """

    document: tuple[str, str] = ("", "")
    size: int = 0
    sent_bytes: int = 0


class WatchGroups:
    """The crowds of one shard, by their numbers. None is used twice."""

    __slots__ = ("_by_number", "_last", "_shard", "limits")

    def __init__(self, shard: ShardId, limits: WatchGroupLimits) -> None:
        self.limits = limits
        self._shard = shard
        self._last = 0
        self._by_number: dict[int, WatchGroup] = NO_ENTRIES

    def begin(self, first: Viewer, document: tuple[str, str]) -> WatchGroup:
        """Make a crowd of those who hold what this viewer holds."""
        if not self._by_number:
            self._by_number = {}
        self._last += 1
        stream = (first.stream[0], crowds_of(self._shard))
        at = (first.sight, first.held, first.epoch, first.index)
        crowd = WatchGroup(stream, self._last, first.who, *at, self.limits.credit_bytes, rights=first.rights, document=document)
        self._by_number[self._last] = crowd
        return crowd

    def end(self, crowd: WatchGroup) -> None:
        """Forget a crowd that everybody has left. Without credit it is skipped by whatever still has it."""
        crowd.credit_bytes = 0
        del self._by_number[crowd.watch]

    def find(self, stream: StreamKey, number: int) -> WatchGroup | None:
        """The crowd that a node means."""
        crowd = self._by_number.get(number)
        return crowd if crowd is not None and crowd.stream == stream else None
