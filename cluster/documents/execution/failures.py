"""Builds the outcome of a command that did not succeed.

`Outcome.answer` goes to the caller and is replayed. Tracebacks belong in `Outcome.error`, which only operators see.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from cluster.documents import canonical_json
from cluster.documents.execution.triggers import Trigger
from cluster.documents.guards.origins import Passes
from cluster.documents.handlers.author_errors import budget_error, check_no_fault, error_id_of, refusal_body, traceback_of
from cluster.documents.meter import METER, Exhausted
from cluster.documents.runtime import Code, Invocation, Outcome
from cluster.documents.state import StaleEdit
from cluster.documents.stored_formats.rules import REDACTED_OUTCOMES, REFUSAL_PAYLOADS
from cluster.documents.verdicts import Abstention, NoVerdict

if TYPE_CHECKING:
    from cluster.documents.execution.program import DocumentProgram

_DENIED_BY_VERDICT: Final = b'{"by":"verdict"}'


def caught_outcome(program: DocumentProgram, invocation: Invocation, trigger: Trigger | None) -> Outcome:
    """Return the outcome for a limit, a fault, the lack of a verdict or (in format 1) a refusal. These take effect even if the
    handler catches them.
    """
    check_no_fault()
    if isinstance(METER.refusal, Abstention) and (trigger is None or trigger.returns_refusal):
        return Outcome(Code.DENIED, _DENIED_BY_VERDICT)
    if isinstance(METER.refusal, NoVerdict):  # a denial would leave an alarm due forever
        return failed_outcome(program, METER.refusal, invocation)
    if METER.limit:
        return exhausted_outcome(program, Exhausted(METER.limit), invocation)
    assert METER.refusal is not None
    return refused_outcome(program, METER.refusal, invocation, trigger)


def exhausted_outcome(program: DocumentProgram, error: Exhausted, invocation: Invocation) -> Outcome:
    diagnostic = budget_error(error, program.files, program.settings_for(invocation))
    return Outcome(
        Code.BUDGET, canonical_json.encode({"limit": error.limit}), error=diagnostic, error_id=error_id_of(invocation)
    )


def refused_outcome(
    program: DocumentProgram, refusal: Exception, invocation: Invocation, trigger: Trigger | None, passes: Passes | None = None
) -> Outcome:
    """Return the outcome for a declared refusal, whose arguments must be encodable as JSON.

    If no caller receives the refusal, it is reported to operators.

    passes: see `refusal_body`.
    """
    if isinstance(refusal, StaleEdit) and METER.semantics >= REDACTED_OUTCOMES:
        ungated = trigger is not None and not trigger.gated
        if ungated or program.answers.withholds_text(invocation.channel):
            refusal = StaleEdit("", refusal.index)  # first, so that the size of the hidden text cannot affect the outcome

    try:
        answer = canonical_json.encode(refusal_body(refusal, passes))
    except Exhausted as error:
        return exhausted_outcome(program, error, invocation)
    except (MemoryError, RecursionError, SystemError):
        raise
    except Exception as error:  # the refusal is not encodable as JSON, or the author's __str__ failed
        return failed_outcome(program, error, invocation)
    if len(answer) > program.settings.answer_bytes_max:
        return exhausted_outcome(program, Exhausted("answer"), invocation)

    if trigger is None or trigger.returns_refusal:
        return Outcome(Code.REFUSED, answer)
    diagnostic = traceback_of(refusal, program.files)
    return Outcome(Code.REFUSED, answer, error=diagnostic, error_id=error_id_of(invocation))


def failed_outcome(
    program: DocumentProgram, error: Exception, invocation: Invocation, handler: Callable[..., Any] | None = None
) -> Outcome:
    """Return the outcome for an unexpected exception in the author's code."""
    error_id = error_id_of(invocation)
    answer = canonical_json.encode({"error_id": error_id})
    return Outcome(Code.FAILED, answer, error=traceback_of(error, program.files, handler), error_id=error_id)


def denied_outcome(program: DocumentProgram, answer: bytes, invocation: Invocation, error: BaseException | None) -> Outcome:
    """Build a DENIED outcome. `error` is the exception that the gate or policy raised, if any."""
    if error is None:
        return Outcome(Code.DENIED, answer)
    files = program.files
    error_id = error_id_of(invocation)
    settings = program.settings_for(invocation)
    diagnostic = budget_error(error, files, settings) if isinstance(error, Exhausted) else traceback_of(error, files)
    if METER.semantics >= REFUSAL_PAYLOADS:
        answer = canonical_json.encode({**canonical_json.decode(answer), "error_id": error_id})
    return Outcome(Code.DENIED, answer, error=diagnostic, error_id=error_id)
