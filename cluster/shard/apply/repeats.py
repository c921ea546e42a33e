"""Records the failed commands that nobody retries, and applies an operator's order to repeat or dismiss one.

`cluster.documents.execution.unattended` defines which failures these are. The leader copies the failed call into the REPEAT
command, so replay needs neither the record nor the log version.

Invariant: a failure is repeated at most once. A repeat runs only while the record has its position, and removes that entry. If
it fails too, it is recorded at its own position, which no earlier order can name. A command that withdraws a failure removes
its entry too, so a repeat that is logged behind that command does not run.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.documents.execution import unattended
from cluster.documents.failed_work import Failed, FailedWork
from cluster.documents.runtime import Call, Code, Outcome, Withdrawals
from cluster.errors import InvalidRequest, UnknownFailure
from cluster.shard.apply.run import Run, check_usable
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import RULES, CommandKind
from cluster.shard.model.failed_commands import Dropped, FailedCommand


class FailureOrder(Struct, frozen=True, omit_defaults=True):
    """An operator's request about the failure at a position, and the payload of the command that dismisses it.

    not_run, result: the outcome of a message for which it was unknown. Either it did not run, or it returned this JSON.
    """

    position: tuple[int, int]
    not_run: bool = False
    result: str = ""


order_of: Final = of_json(FailureOrder, InvalidRequest, "invalid position of a failed command")
repeated_in: Final = of_json(FailedCommand, InvalidRequest, "invalid REPEAT payload")


def find(live: LiveDocument, payload: bytes) -> FailedCommand | Dropped:
    """Return the entry that an order or a command names. Raises UnknownFailure, or like `check_usable`."""
    if live.alive or not live.failed:  # a tombstone may count failures
        check_usable(live)
    epoch, index = order_of(payload).position
    found = live.failed.find((epoch, index))
    if found is None:
        raise UnknownFailure(f"{live.id} has no failed command at {epoch}.{index}; it may have been repeated or dismissed")
    return found


def repeat_payload(live: LiveDocument, order: bytes) -> bytes:
    """Return the payload of the command that carries out an order to repeat. Raises InvalidRequest, or like `find`."""
    found = find(live, order)
    if isinstance(found, Dropped):
        raise InvalidRequest(f"these failed commands of {live.id} were only counted, so they can only be dismissed")
    return msgspec.json.encode(replace(found, call=_call_for(found.call, order_of(order))))


def _call_for(call: Call, order: FailureOrder) -> Call:
    """Return the call that a repeat makes. Raises InvalidRequest, or like `unattended.with_outcome`."""
    has_outcome = order.not_run or bool(order.result)
    if call.kind != unattended.UNKNOWN:
        if has_outcome:
            raise InvalidRequest("only a message with an unknown outcome can be given an outcome")
        return call
    if not has_outcome:
        raise InvalidRequest(f"it is unknown whether the message ran: check {call.peer}, then use --ran or --not-run")
    return unattended.with_outcome(call, order.result or None)


def check_repeat(live: LiveDocument, run: Run) -> None:
    """Raise UnknownFailure unless the document still keeps the command's call. An erasure may have removed it."""
    found = find(live, run.payload)
    repeated = repeated_in(run.payload)
    if isinstance(found, FailedCommand) and found.call.kind == unattended.UNKNOWN:
        repeated = replace(repeated, call=found.call)
    if found != repeated:
        raise UnknownFailure(f"{live.id} no longer keeps the failed command")


def repeat(live: LiveDocument, run: Run) -> Outcome:
    """Make the failed call again."""
    assert live.instance is not None, "the document exists"
    failed = repeated_in(run.payload)
    outcome = live.instance.repeat(failed.call, run.invocation(live))
    outcome.series = failed.series
    if outcome.lost is not None and isinstance(kept := live.failed.find(failed.position), FailedCommand):
        outcome.lost = kept.call  # the outcome that the operator gave a message may be the cause
    live.failed = live.failed.without(failed.position)
    return outcome


def check_dismissal(live: LiveDocument, run: Run) -> None:
    """Raise UnknownFailure unless the document has a failure at the command's position."""
    find(live, run.payload)


def dismiss(live: LiveDocument, run: Run) -> Outcome:
    """Forget a failure."""
    live.failed = live.failed.without(order_of(run.payload).position)
    return Outcome(Code.OK, b"null")


def expose(live: LiveDocument, run: Run) -> None:
    """Let a command see and withdraw its document's failures. A repeat does not see its own, like an alarm that fires."""
    if not RULES[run.semantics].awaits_failures:
        return
    own = order_of(run.payload).position if run.command.kind == CommandKind.REPEAT else None
    run.withdrawals = Withdrawals()
    run.failed_work = FailedWork(
        Failed(each.time_ms, each.call.cause, unattended.needed_handler(each.call))
        for each in live.failed.kept
        if each.position != own and unattended.is_cancellable(each.call)
    )


def record(live: LiveDocument, run: Run, outcome: Outcome) -> None:
    """Update a document's record with the outcome of the command that has just run."""
    if outcome.series and live.failed:
        live.failed = live.failed.without_those(lambda each: each.series == outcome.series)
    withdrawals = run.withdrawals
    if withdrawals is not None and withdrawals != Withdrawals() and outcome.code is Code.OK:
        live.failed = live.failed.without_those(lambda each: unattended.is_withdrawn(each.call, each.position[1], withdrawals))

    rules = RULES[run.semantics]
    # A new leader may log a repeat before it knows that the cluster has been upgraded.
    if outcome.lost is not None and (rules.keeps_failures or run.command.kind == CommandKind.REPEAT):
        failed = FailedCommand((live.epoch, live.index + 1), run.now_ms, outcome.error_id, outcome.lost, outcome.series)
        live.failed = live.failed.add(failed, before_9=not rules.awaits_failures)
