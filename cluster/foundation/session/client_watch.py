"""The client-side state of one watch: its position, its flow-control credit, and how to resume after a gap.

Invariant: the application first gets a full view, then patches that each start where the previous one ended. After a gap or a
lost connection, the watch resumes from its last position or restarts with a full view. Its position never decreases.
"""

from __future__ import annotations

import enum
from typing import Final

from cluster.errors import HistoryTrimmed, OutcomeUnknown, PositionRewound, UnknownDocument
from cluster.foundation.session.client_events import ArgumentsChanged, PresenceChanged, WatchOpened
from cluster.foundation.session.client_writes import DocumentWrites
from cluster.foundation.session.operations import CREDIT_BYTES_MAX, Delta, Failure, Kind, Operation

_START_OVER = frozenset((PositionRewound.reason, HistoryTrimmed.reason))
WAIT_STEP_MS: Final = 100
WAIT_MAX_MS: Final = 2_000
"""A watch that waits for its document pauses one step longer after each attempt, up to this limit."""


class DeltaFit(enum.Enum):
    """How a received delta relates to the view that the application already has."""

    SHOW = "show"
    DUPLICATE = "duplicate"
    STALE = "stale"
    GAP = "gap"


class WatchEndAction(enum.Enum):
    """The action to take after the server has ended a watch's subscription."""

    RESUME = "resume"
    START_OVER = "start over"
    WAIT = "wait"
    END = "end"


class WatchState:
    """The client-side state of one watch, which spans a series of subscriptions at the server.

    wire_id: the ID of the open subscription, or 0.
    outstanding: bytes delivered to the application and not yet consumed.
    lost_id: the ID of the subscription on a lost connection. The next subscription reuses this ID, so that the gateway
        recognizes the watch and the document sees no disconnect.
    epoch, index: where the next patch must start. The index is -1 if a full view is needed.
    shown: the last delivered position. A full view from an earlier position is stale.
    arguments: the watch's arguments, by version. This includes the last accepted version, and newer versions that the server
        may still reject.
    version: the newest version of the arguments.
    shown_version: the version of the arguments from which the delivered view was computed.
    opened_version: the version of the arguments with which the last subscription was opened.
    presence: this viewer's presence value, as JSON.
    query: the aggregate that is watched instead of a document, if any.
    waits: whether a missing document is expected to appear. That ends with the first view, so that a deletion ends the watch.
    """

    __slots__ = (
        "arguments",
        "credit_max",
        "document",
        "epoch",
        "failures",
        "granted_late",
        "index",
        "lost_id",
        "opened_version",
        "outstanding",
        "presence",
        "query",
        "shown",
        "shown_version",
        "version",
        "waits",
        "watch",
        "wire_id",
    )

    def __init__(self, wanted: WatchOpened, document: DocumentWrites, credit_max: int) -> None:
        self.arguments = {0: wanted.arguments}
        self.version = self.shown_version = self.opened_version = 0
        self.presence = b""
        self.query = wanted.query
        self.waits = wanted.wait and wanted.index < 0
        self.watch = wanted.watch
        self.document = document
        self.epoch = wanted.epoch
        self.index = wanted.index
        self.shown = (0, -1)
        self.credit_max = min(credit_max, CREDIT_BYTES_MAX)  # otherwise `grant` waits for more than can arrive
        self.wire_id = self.lost_id = 0
        self.outstanding = 0
        self.granted_late = 0
        self.failures = 0

    def lose(self) -> None:
        """Handle the loss of the connection."""
        self.wire_id, self.lost_id = 0, self.wire_id or self.lost_id

    def open(self, wire_id: int) -> Operation:
        """Open a subscription. Unconsumed bytes reduce its initial credit."""
        self.wire_id = wire_id
        self.lost_id = 0
        self.opened_version = self.version
        self.granted_late = 0
        if self.shown_version != self.version:  # the delivered view was computed from other arguments
            self.start_over()
        operation = self._operation(wire_id, Kind.WATCH)
        operation.arguments = self.arguments[self.version]
        operation.version = self.version
        if self.query:
            operation.aggregate = self.query
        else:
            operation.presence = self.presence.decode()
        operation.epoch = self.epoch
        operation.index = self.index
        operation.credit = max(1, self.credit_max - self.outstanding)
        return operation

    def ask(self, wanted: ArgumentsChanged | PresenceChanged, wire_id: int) -> Operation | None:
        """Change the arguments or the presence, and return the operation to send.

        Returns None if no subscription is open, because the next one will carry the new values.
        """
        if isinstance(wanted, PresenceChanged):
            self.presence = wanted.value
            operation = self._operation(wire_id, Kind.PRESENT)
            operation.shown = wanted.value
        else:
            if not self.wire_id and self.version:
                self.refuse(self.version)  # they were never sent, or their reply will never arrive
            self.arguments[wanted.version] = wanted.arguments
            self.version = wanted.version
            operation = self._operation(wire_id, Kind.ARGUMENTS)
            operation.arguments = wanted.arguments
            operation.version = wanted.version
        operation.watch = self.wire_id
        return operation if self.wire_id else None

    def wants(self, asked: ArgumentsChanged | PresenceChanged) -> bool:
        """Whether `asked` holds the newest arguments or presence."""
        return asked.version == self.version if isinstance(asked, ArgumentsChanged) else asked.value == self.presence

    def refuse(self, version: int) -> None:
        """Discard rejected arguments and fall back to the newest remaining version. Version 0 clears the presence."""
        if not version:
            self.presence = b""
        elif len(self.arguments) > 1:
            self.arguments.pop(version, None)
            self.version = next(reversed(self.arguments))

    def close(self) -> Operation:
        """End the subscription."""
        operation = self._operation(self.wire_id, Kind.UNWATCH)
        self.wire_id = 0
        return operation

    def _operation(self, wire_id: int, kind: Kind) -> Operation:
        return Operation(wire_id, kind.value, self.document.space, self.document.key, "")

    def fit(self, delta: Delta) -> DeltaFit:
        """Classify a delta, and advance the position if the delta can be delivered."""
        here = (self.epoch, self.index, self.shown_version)
        there = (delta.epoch, delta.index, delta.arguments)
        if delta.reset:
            if there[:2] < self.shown or (self.index >= 0 and there[:2] < here[:2]):
                if self.query:
                    # Its positions are cluster time, which a power failure or a restore can set back by hours. The first result
                    # of a new subscription includes every acknowledged write, whatever its position.
                    self.start_over()
                    self.shown = (0, -1)
                return DeltaFit.STALE
        elif (delta.from_epoch, delta.from_index, delta.from_arguments) != here:
            return DeltaFit.DUPLICATE if self.index >= 0 and there <= here else DeltaFit.GAP
        self.epoch, self.index, self.shown_version = there
        self.shown = there[:2]
        self.waits = False
        if len(self.arguments) > 1 and delta.arguments in self.arguments:
            self.arguments = {number: given for number, given in self.arguments.items() if number >= delta.arguments}
        self.failures = 0
        self.outstanding += delta.credit_bytes
        return DeltaFit.SHOW

    def note_consumed(self, size: int) -> int:
        """Record that the application has consumed `size` bytes, and return the credit to grant now."""
        size = min(size, self.outstanding)
        self.outstanding -= size
        return self.grant(size)

    def grant(self, size: int) -> int:
        """Accumulate credit, and return it once it reaches half of the limit. Batching grants saves frames."""
        self.granted_late += size
        if not self.wire_id or 2 * self.granted_late < self.credit_max:
            return 0
        due = self.granted_late
        self.granted_late = 0
        return due

    def after(self, failure: Failure) -> WatchEndAction:
        """Decide what to do after the server has ended the subscription with this failure."""
        if failure.reason in _START_OVER:
            return WatchEndAction.START_OVER
        if self.waits and failure.reason == UnknownDocument.reason:
            return WatchEndAction.WAIT
        return WatchEndAction.RESUME if failure.retryable or failure.reason == OutcomeUnknown.reason else WatchEndAction.END

    def wait_longer(self) -> int:
        """Count an attempt that found no document, and return the pause before the next, in milliseconds."""
        self.failures += 1
        return min(self.failures * WAIT_STEP_MS, WAIT_MAX_MS)

    def start_over(self) -> None:
        """Request a full view in the next subscription."""
        self.epoch = 0
        self.index = -1
