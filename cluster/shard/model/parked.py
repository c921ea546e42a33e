"""A document that lags behind its shard's apply, because one of its commands was interrupted (`cluster.shard.parking`)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from cluster.errors import CodeMissing, Unavailable
from cluster.ids import DocumentId, LogIndex

if TYPE_CHECKING:
    from cluster.shard.apply.applier import Applier
    from cluster.shard.model.document import LiveDocument
    from cluster.shard.model.entries import Abort


class CommandPlace(NamedTuple):
    """A command in a shard's log."""

    entry: LogIndex
    offset: int


class DocumentParked(CodeMissing):
    """A parked document cannot be used now. Like missing code, that passes; clients see UNAVAILABLE."""

    reason = Unavailable.reason


@dataclass(slots=True, eq=False)
class Parked:
    """One parked document on one replica.

    command, cause: the command that was interrupted here or on another replica, and why. next_index: the first entry that the
    document lacks. waits: whether it must stop before the command until the log has decided about it.
    retried: whether this replica was allowed to run the command a second time. live, applier: with which it catches up.
    """

    id: DocumentId
    command: CommandPlace
    cause: Abort
    next_index: LogIndex
    waits: bool = True
    retried: bool = False
    live: LiveDocument | None = None
    applier: Applier | None = None

    @property
    def repeats(self) -> bool:
        """Whether the next entry is one that the document had applied before it was parked."""
        return self.next_index < self.command.entry

    @property
    def refusal(self) -> DocumentParked:
        """The error for an operation on the document."""
        return DocumentParked(f"{self.id} waits for the decision about an interrupted command", retry_after_ms=50)
