"""The effect of a command that is not executed because the shard's log aborts or isolates it.

An aborted command gets the same response as one that exceeded its budget. A document whose commands are aborted repeatedly is
frozen, because each attempt delays every replica. An isolated command freezes its document immediately.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.documents import canonical_json
from cluster.documents.runaways import Runaway
from cluster.documents.runtime import Code, Outcome
from cluster.errors import BudgetExceeded
from cluster.shard.model.document import FREEZE_AFTER_POISON, LiveDocument
from cluster.shard.model.entries import Abort
from cluster.shard.model.epochs import as_cut

ABORTS_TO_FREEZE: Final = 3
ABORTS_KEPT_MS: Final = 10 * 60_000
"""Only aborts within this window count toward freezing."""
TEXT_CHARACTERS_MAX: Final = 200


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
            live.frozen, live.aborted_ms = live.frozen or FREEZE_AFTER_POISON, ()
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
