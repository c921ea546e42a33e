"""The progress of serving one document's viewers after a change."""

from __future__ import annotations

from dataclasses import dataclass, field

import msgspec

from cluster.foundation.payloads import Payload
from cluster.foundation.session.operations import Failure, Reply
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.reads.viewers import Viewer, ViewKey
from cluster.shard.reads.watched import WatchedDocument

Encoded = tuple[bool, Payload] | Failure
"""(reset, body) of a delta, or the failure that ends the watch because its view is too large."""


class DeltaKey(msgspec.Struct, frozen=True, gc=False):
    """The cache key for the body of a viewer's next delta. Viewers with equal keys share that body.

    The encoder receives this key instead of the viewer, so the body cannot depend on anything that the key omits.

    held, sight: the view that the viewer has, and the view that it may see now.
    epoch, index: the viewer's position.
    afresh: whether the viewer needs a full view, because the gate may have denied the viewer access at or after the viewer's
    position.
    """

    held: ViewKey
    sight: ViewKey
    epoch: int
    index: int
    afresh: bool = False


class Round:
    """One pass over a document's viewers, which is valid while the document stays at `position`.

    unclassified: the viewers whose policies must run first, because their class determines the order of `viewers`.
    viewers: the viewers and watch groups that remain to be served, in reverse order.
    shared: the delta bodies that have been encoded.
    """

    __slots__ = ("position", "shared", "unclassified", "viewers")

    def __init__(self, watched: WatchedDocument) -> None:
        watched.begin_round()
        live = watched.live
        if live.events is not None and (live.events.selective or watched.holds_back):
            watched.disperse()
        self.position = (live.epoch, live.index)
        self.unclassified = watched.unclassified_viewers()
        self.viewers = [] if self.unclassified else watched.in_order()[::-1]
        self.shared: dict[DeltaKey, Encoded] = {}

    @property
    def next(self) -> Viewer | None:
        """The viewer for whom code runs next, or None if the round is complete."""
        remaining = self.unclassified or self.viewers
        return remaining[-1] if remaining else None

    def advance(self, watched: WatchedDocument) -> None:
        """Move past `next`."""
        if not self.unclassified:
            self.viewers.pop()
            return
        self.unclassified.pop()
        if not self.unclassified:
            self.viewers = watched.in_order()[::-1]


@dataclass(slots=True)
class DeferredRound:
    """A document whose viewers are served by a scheduled task, while the shard continues to apply entries.

    round: None until it has begun. It starts over if the document changes.
    again: whether another round must follow.
    withheld: the replies that must not overtake a delta, by stream, each with the watches that have yet to receive theirs.
    """

    round: Round | None = None
    again: bool = False
    withheld: dict[StreamKey, tuple[list[int], list[Reply]]] = field(default_factory=dict)

    def current_round(self, watched: WatchedDocument) -> Round:
        """Return the round at the document's position, starting it if necessary."""
        if self.round is None or self.round.position != (watched.live.epoch, watched.live.index):
            self.round = Round(watched)
        return self.round

    def release(self, stream: StreamKey, turn: ReadyBuilder) -> None:
        """Send the withheld replies of a stream."""
        for reply in self.withheld.pop(stream)[1]:
            turn.reply(stream, reply)
