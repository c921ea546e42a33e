"""The effect of a command that does not run, because the shard's log aborts or isolates it.

An aborted command is answered like one that has exceeded its budget. A document whose commands are aborted repeatedly is
frozen, because each attempt holds up every replica. An isolated command freezes its document at once.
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
"""Only aborts within this time count towards freezing."""
TEXT_CHARACTERS_MAX: Final = 200


def abort_of(runaway: Runaway) -> Abort:
    """The cause of an interruption, as the log keeps it."""
    return Abort(runaway.limit, runaway.where[:TEXT_CHARACTERS_MAX], runaway.source[:TEXT_CHARACTERS_MAX])


def abort_in(code: int, answer: bytes) -> Abort | None:
    """The abort that a stored outcome reports; None for a command that has run."""
    body = msgspec.json.decode(answer) if code == Code.BUDGET else {}
    return Abort(body["limit"], body.get("where", "")) if body.get("limit") in BudgetExceeded.ABORTS else None


def abort(live: LiveDocument, cause: Abort, epoch: int, now_ms: int) -> Outcome:
    """Abort a command. epoch: the document's new one, if a replica may have run the command; otherwise 0."""
    if epoch:  # nothing that was acknowledged is lost, so messages to other documents stay valid
        uncut = live.uncut_epoch
        _enter(live, epoch)
        live.healed = (uncut, live.epoch)
    if live.alive:
        live.aborted_ms = (*[each for each in live.aborted_ms if now_ms - each < ABORTS_KEPT_MS], now_ms)[-ABORTS_TO_FREEZE:]
        if len(live.aborted_ms) == ABORTS_TO_FREEZE:
            live.frozen, live.aborted_ms = live.frozen or FREEZE_AFTER_POISON, ()
    answer = canonical_json.encode({"limit": cause.limit, "where": cause.where})
    return Outcome(Code.BUDGET, answer, error=Runaway(cause.limit, cause.where, cause.source).told)


def isolate(live: LiveDocument, epoch: int) -> Outcome:
    """Isolate a command. A key without a document is not frozen, because no repair could thaw it. epoch: see `abort`."""
    if live.alive:
        live.frozen = live.frozen or FREEZE_AFTER_POISON
    if epoch:
        _enter(live, epoch)
        live.parting = as_cut(live.parting)
    return Outcome(Code.POISONED, b"{}")


def _enter(live: LiveDocument, epoch: int) -> None:
    live.epoch = max(live.epoch + 1, epoch)
    live.upgraded_index = 0
    live.clear_ring()
