"""The client's state of one watch: its position, its credit, and what to ask for after a gap.

Invariant: the application gets a whole view first, then patches that each start where the last one ended. After a gap or a lost
connection the watch resumes from its last position, or starts over with a whole view. It never shows an earlier position.
"""

from __future__ import annotations

import enum

from cluster.errors import HistoryTrimmed, OutcomeUnknown, PositionRewound
from cluster.session.client_events import Asked, Presented, Watched
from cluster.session.client_writes import DocumentWrites
from cluster.session.operations import CREDIT_BYTES_MAX, Delta, Failure, Kind, Operation

_START_OVER = frozenset((PositionRewound.reason, HistoryTrimmed.reason))


class Fit(enum.Enum):
    """How a delta fits to what was shown."""

    SHOW = "show"
    DUPLICATE = "duplicate"
    STALE = "stale"
    GAP = "gap"


class After(enum.Enum):
    """The next step after the server has ended a subscription."""

    RESUME = "resume"
    START_OVER = "start over"
    END = "end"


class WatchState:
    """One watch. It has one subscription after the other.

    wire_id: the id of the open subscription, 0 if there is none. outstanding: bytes shown and not consumed yet.
    lost_id: the id of the subscription that a lost connection had. The next one gets it too, so that the gateway knows it, and
        the document does not notice.
    epoch, index: where the next patch must start; index -1 if a whole view is needed. shown: the last position that was shown;
        a whole view before it is outdated.
    arguments: of views and windows, by their version: the last ones that the server has accepted, and newer ones that it may
        still refuse. version: the newest. shown_version: of those that the shown view was made with.
        opened_version: of those that the last subscription began with.
    presence: what other viewers see of this one, as JSON. query: the aggregate that is watched, if it is no document.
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
        "watch",
        "wire_id",
    )

    def __init__(self, wanted: Watched, document: DocumentWrites, credit_max: int) -> None:
        self.arguments = {0: wanted.arguments}
        self.version = self.shown_version = self.opened_version = 0
        self.presence = b""
        self.query = wanted.query
        self.watch = wanted.watch
        self.document = document
        self.epoch = wanted.epoch
        self.index = wanted.index
        self.shown = (0, -1)
        self.credit_max = min(credit_max, CREDIT_BYTES_MAX)  # or `grant` would wait for more than can come
        self.wire_id = self.lost_id = 0
        self.outstanding = 0
        self.granted_late = 0
        self.failures = 0

    def lose(self) -> None:
        """The connection is lost."""
        self.wire_id, self.lost_id = 0, self.wire_id or self.lost_id

    def open(self, wire_id: int) -> Operation:
        """Open a subscription. Bytes that are not consumed yet reduce its credit."""
        self.wire_id, self.lost_id = wire_id, 0
        self.opened_version = self.version
        self.granted_late = 0
        if self.shown_version != self.version:  # the shown view was made with other arguments
            self.start_over()
        operation = self._operation(wire_id, Kind.WATCH)
        operation.arguments, operation.version = self.arguments[self.version], self.version
        if self.query:
            operation.aggregate = self.query
        else:
            operation.presence = self.presence.decode()
        operation.epoch, operation.index = self.epoch, self.index
        operation.credit = max(1, self.credit_max - self.outstanding)
        return operation

    def ask(self, wanted: Asked | Presented, wire_id: int) -> Operation | None:
        """Change the arguments or the presence. Returns the operation for the open subscription; None if there is none, because
        the next one is opened with them."""
        if isinstance(wanted, Presented):
            self.presence = wanted.value
            operation = self._operation(wire_id, Kind.PRESENT)
            operation.shown = wanted.value
        else:
            if not self.wire_id and self.version:
                self.refuse(self.version)  # nobody has asked for them, or nobody will answer
            self.arguments[wanted.version], self.version = wanted.arguments, wanted.version
            operation = self._operation(wire_id, Kind.ARGUMENTS)
            operation.arguments, operation.version = wanted.arguments, wanted.version
        operation.watch = self.wire_id
        return operation if self.wire_id else None

    def wants(self, asked: Asked | Presented) -> bool:
        """Whether these are still the newest arguments, or the newest presence."""
        return asked.version == self.version if isinstance(asked, Asked) else asked.value == self.presence

    def refuse(self, version: int) -> None:
        """The server has not taken the arguments of this version, so the newest others hold. 0 is the presence."""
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

    def fit(self, delta: Delta) -> Fit:
        """How a delta fits to what was shown. If it can be shown, the position moves on."""
        here = (self.epoch, self.index, self.shown_version)
        there = (delta.epoch, delta.index, delta.arguments)
        if delta.reset:
            if there[:2] < self.shown or (self.index >= 0 and there[:2] < here[:2]):
                return Fit.STALE
        elif (delta.from_epoch, delta.from_index, delta.from_arguments) != here:
            return Fit.DUPLICATE if self.index >= 0 and there <= here else Fit.GAP
        self.epoch, self.index, self.shown_version = there
        self.shown = there[:2]
        if len(self.arguments) > 1 and delta.arguments in self.arguments:
            self.arguments = {number: given for number, given in self.arguments.items() if number >= delta.arguments}
        self.failures = 0
        self.outstanding += delta.credit_bytes
        return Fit.SHOW

    def consumed(self, size: int) -> int:
        """The application has consumed this many bytes. Returns the credit to grant now."""
        size = min(size, self.outstanding)
        self.outstanding -= size
        return self.grant(size)

    def grant(self, size: int) -> int:
        """Collect credit, and return it once it is half of the limit. This saves frames."""
        self.granted_late += size
        if not self.wire_id or 2 * self.granted_late < self.credit_max:
            return 0
        due, self.granted_late = self.granted_late, 0
        return due

    def after(self, failure: Failure) -> After:
        """The next step after the server has ended the subscription with this failure."""
        if failure.reason in _START_OVER:
            return After.START_OVER
        return After.RESUME if failure.retryable or failure.reason == OutcomeUnknown.reason else After.END

    def start_over(self) -> None:
        """Ask for a whole view with the next subscription."""
        self.epoch, self.index = 0, -1
