"""Ends documents that delete themselves or expire, and maintains their `Lifetime`.

An ended document leaves a tombstone, which delivers its remaining messages and is then purged with its history. Only the leader
knows a document's viewers and readers, so it reports them with RENEW (`cluster.shard.proposals.expiry`).

Invariant: EXPIRE has no effect unless the log itself shows a whole period without use. A stale proposal is therefore harmless.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import ADDED_CHANNEL, Code, Outcome
from cluster.errors import InvalidRequest, NotArmed
from cluster.shard.apply.run import Run, check_usable
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import RULES, TIME_PRINCIPAL, CommandKind, LogCommand, Rules
from cluster.shard.model.lifetime import Lifetime

_BACKGROUND: Final = frozenset(
    (CommandKind.LINK, CommandKind.SENT, CommandKind.FORGET, CommandKind.UPGRADE, CommandKind.HEAL, CommandKind.DISMISS)
)
"""The kinds that, like timers, reach a document even if it was abandoned."""


class RenewOrder(Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a command that restarts a document's period. See `Lifetime`."""

    used_ms: int
    watched: bool


_order_of: Final = of_json(RenewOrder, InvalidRequest, "invalid RENEW payload")


# -- the leader ------------------------------------------------------------------------------------------------------------


def renewal(live: LiveDocument, used_ms: int, *, watched: bool = False) -> LogCommand:
    """Build the command that restarts a document's period no earlier than `used_ms`."""
    return _command(CommandKind.RENEW, live, msgspec.json.encode(RenewOrder(used_ms, watched)))


def expiry(live: LiveDocument) -> LogCommand:
    """Build the command that deletes an idle document."""
    return _command(CommandKind.EXPIRE, live, b"{}")


def _command(kind: CommandKind, live: LiveDocument, payload: bytes) -> LogCommand:
    return LogCommand(int(kind), *live.id, "", payload, TIME_PRINCIPAL, b"", 0, 0, live.code_hash)


# -- apply -----------------------------------------------------------------------------------------------------------------


def check_renewal(live: LiveDocument, run: Run) -> None:
    """Raise NotArmed if the document does not expire."""
    check_usable(live)
    if live.lifetime is None:
        raise NotArmed(f"{live.id} does not expire")


def renew(live: LiveDocument, run: Run) -> Outcome:
    """Restart the period."""
    assert live.lifetime is not None, "the document expires"
    order = _order_of(run.payload)
    live.lifetime = Lifetime(live.lifetime.period_ms, max(live.lifetime.used_ms, order.used_ms), order.watched)
    return Outcome(Code.OK, b"null")


def check_expiry(live: LiveDocument, run: Run) -> None:
    """Raise NotArmed unless the document has been idle for its whole period, and owes nothing."""
    check_usable(live)
    if live.lifetime is None or live.lifetime.watched or run.now_ms < live.lifetime.ends_ms:
        raise NotArmed(f"{live.id} has not expired")
    # The leader checks this too, but a command that was logged in the meantime may have added a debt.
    if RULES[run.semantics].awaits_debts and has_debts(live):
        raise NotArmed(f"{live.id} still owes an answer, an undo or a message")
    if RULES[run.semantics].awaits_failures and live.failed.kept:  # the tombstone takes over a mere count
        raise NotArmed(f"{live.id} has failed commands")


def has_debts(live: LiveDocument) -> bool:
    """Return whether a document owes something that its expiry must wait for."""
    return live.instance is not None and live.instance.has_debts


def expire(live: LiveDocument, run: Run) -> Outcome:
    """Return the outcome that deletes the document."""
    assert live.instance is not None, "the document exists"
    return live.instance.expire(run.invocation(live))


def settle(live: LiveDocument, command: LogCommand, outcome: Outcome, now_ms: int, rules: Rules) -> None:
    """Update the document's lifetime after any command, or the time from which its tombstone is retained."""
    before = live.lifetime
    if live.instance is None:
        has_ended = outcome.deletes or before is not None or live.ended_ms
        live.lifetime = None
        live.ended_ms = now_ms if has_ended and not live.erased_ms else 0
    elif not (period_ms := live.instance.delete_after_ms):
        live.lifetime = None
    elif before is None:
        live.lifetime = Lifetime(period_ms, now_ms)
    elif not _is_use(command, outcome) or (rules.keeps_renewals and now_ms < before.used_ms):
        live.lifetime = Lifetime(period_ms, before.used_ms, before.watched)
    else:
        live.lifetime = Lifetime(period_ms, now_ms, before.watched)


def _is_use(command: LogCommand, outcome: Outcome) -> bool:
    """Whether a command restarts the period. Nobody whom the gate denies may keep a document from expiring."""
    if command.principal == TIME_PRINCIPAL or command.kind in _BACKGROUND:
        return False
    if command.channel == ADDED_CHANNEL:  # a batch succeeds even if all its increments are denied
        return bool(outcome.writes)
    return outcome.code not in (Code.DENIED, Code.REJECTED)  # a delivery is rejected before the gate runs
