"""The effect of a command that is interrupted, or that is not executed because the shard's log aborts or isolates it.

An interrupted command is left out of its entry, with the other commands of its document, until the log decides its fate.

An aborted command gets the same response as one that exceeded its budget. A document whose commands are aborted repeatedly is
frozen, because each attempt delays every replica. An isolated command freezes its document immediately.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from cluster.documents import canonical_json
from cluster.documents.runaways import Runaway
from cluster.documents.runtime import Code, Outcome, Settings
from cluster.errors import Applied, BudgetExceeded, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.ids import DocumentId, Name
from cluster.shard.apply.task import Task
from cluster.shard.model.document import FREEZE_AFTER_POISON, ExecutedBatch, LiveDocument
from cluster.shard.model.entries import Abort
from cluster.shard.model.epochs import as_cut
from cluster.shard.model.parked import CommandLocation

ABORTS_TO_FREEZE: Final = 3
ABORTS_KEPT_MS: Final = 10 * 60_000
"""Only aborts within this window count toward freezing."""
TEXT_CHARACTERS_MAX: Final = 200
_document = attrgetter("space", "key")


class InterruptedDocument(NamedTuple):
    """A document whose command was interrupted while running.

    The document's in-memory state is invalid, so the document must be parked.
    """

    document: DocumentId
    command: CommandLocation
    cause: Abort


def abort_of(runaway: Runaway) -> Abort:
    """Return the cause of an interruption in the form that the log stores."""
    return Abort(runaway.limit, runaway.where[:TEXT_CHARACTERS_MAX], runaway.source[:TEXT_CHARACTERS_MAX])


def abort_in(code: int, answer: bytes) -> Abort | None:
    """Return the abort that a stored outcome reports, or None if the command was executed."""
    body = msgspec.json.decode(answer) if code == Code.BUDGET else {}
    return Abort(body["limit"], body.get("where", "")) if body.get("limit") in BudgetExceeded.ABORTS else None


def abort(live: LiveDocument, cause: Abort, epoch: int, now_ms: int) -> Outcome:
    """Abort a command. `epoch` is the document's new epoch if a replica may have run the command, and 0 otherwise."""
    if epoch:  # no acknowledged command is lost, so messages to other documents stay valid
        uncut = live.uncut_epoch
        _enter(live, epoch)
        live.healed = (uncut, live.epoch)
    if live.alive:
        live.aborted_ms = (*[each for each in live.aborted_ms if now_ms - each < ABORTS_KEPT_MS], now_ms)[-ABORTS_TO_FREEZE:]
        if len(live.aborted_ms) == ABORTS_TO_FREEZE:
            live.frozen = live.frozen or FREEZE_AFTER_POISON
            live.aborted_ms = ()
    answer = canonical_json.encode({"limit": cause.limit, "where": cause.where})
    return Outcome(Code.BUDGET, answer, error=Runaway(cause.limit, cause.where, cause.source).diagnostic)


def isolate(live: LiveDocument, epoch: int) -> Outcome:
    """Isolate a command. `epoch` is as for `abort`. A nonexistent document is not frozen, because no repair could thaw it."""
    if live.alive:
        live.frozen = live.frozen or FREEZE_AFTER_POISON
    if epoch:
        _enter(live, epoch)
        live.parting = as_cut(live.parting)
    return Outcome(Code.POISONED, b"{}")


def _enter(live: LiveDocument, epoch: int) -> None:
    live.epoch = max(live.epoch + 1, live.purged_epoch + 1, epoch)  # the floor is not part of the checkpoint
    live.upgraded_index = 0
    live.clear_ring()


def leave_out(live: LiveDocument, offsets: Sequence[int], runaway: Runaway, task: Task) -> InterruptedDocument:
    """Discard an entry's effects on a document whose command was interrupted."""
    assert task.offset is not None, "a command was running"
    interrupted = InterruptedDocument(live.id, CommandLocation(task.index, task.offset), abort_of(runaway))
    task.rows = [row for row in task.rows if row[0] is not live]
    task.skipped = True
    task.overruled = [each for each in task.overruled if each[0] is not live]
    put_off(offsets, task)
    outcome = Outcome(Code.BUDGET, b"", steps=Settings().steps_max)
    executed = ExecutedBatch(live.epoch, live.index, task.entry.now_ms, b"", [task.offset], [task.command], [outcome])
    task.blamed.append((live, executed))
    return interrupted


def skip_parked(parked: Container[Name], task: Task) -> bool:
    """Fail the commands of parked documents with a retryable error. Return whether the entry has any."""
    offsets = [offset for offset, name in enumerate(map(_document, task.entry.commands)) if name in parked]
    put_off(offsets, task)
    return bool(offsets)


def check_decided(offsets: list[int], task: Task) -> None:
    """Raise Runaway if the abort of one of a document's commands is still undecided."""
    for offset in offsets:
        if (cause := task.undecided.get(offset)) is not None:
            task.offset = offset
            raise Runaway(cause.limit, cause.where, cause.source)


def put_off(offsets: Sequence[int], task: Task) -> None:
    """Fail a parked document's commands with a retryable error. A later retry finds the response in its session."""
    if task.origins is not None and offsets:
        message = "the document is parked until an interrupted command is aborted or retried"
        failure = failure_of(Unavailable(message, applied=Applied.UNKNOWN, retry_after_ms=50))
        for offset in offsets:
            task.replies[offset] = Reply(task.origins[offset][1], 0, 0, b"", failure)
