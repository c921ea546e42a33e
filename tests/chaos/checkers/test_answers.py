"""Tests for the response checker: when a session may report that the cluster is full or that an outcome is unknown."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from chaos.checkers.answers import ResponseChecker
from chaos.checkers.history import NOWHERE, Call, History
from chaos.checkers.violation import Violation
from cluster.errors import BalanceExhausted, ClusterError, DocumentSuspended, OutcomeUnknown
from cluster.foundation.session.client_events import OVERLOADED_MS
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Consistency, Failure, Kind, Reply

ASKED = (Kind.SEND, ("ledger", "a"), "append", b"{}", Consistency.LINEARIZABLE)


def tell(after_ms: float, retry_after_ms: int, reason: str = "OVERLOADED") -> None:
    """A session reports a refusal so long after it was asked."""
    failure = Failure(reason, "", True, "no", retry_after_ms)
    call = Call(1, "c0", *ASKED, False, 100.0, NOWHERE, NOWHERE, ended_ms=100.0 + after_ms, reply=Reply(1, failure=failure))
    ResponseChecker(SimpleNamespace()).answered(call)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("after_ms", "retry_after_ms"), [(OVERLOADED_MS, 50), (OVERLOADED_MS - 2_000, 2_000), (1, OVERLOADED_MS)]
)
def test_a_session_may_give_up_if_its_next_attempt_would_be_too_late(after_ms: float, retry_after_ms: int) -> None:
    tell(after_ms, retry_after_ms)


@pytest.mark.parametrize(("after_ms", "retry_after_ms"), [(OVERLOADED_MS - 500, 50), (OVERLOADED_MS - 2_001, 2_000), (1, 50)])
def test_a_session_that_could_try_again_in_time_may_not_give_up(after_ms: float, retry_after_ms: int) -> None:
    with pytest.raises(Violation, match="could have retried"):
        tell(after_ms, retry_after_ms)


def test_only_a_full_cluster_ends_the_retries_of_a_session() -> None:
    with pytest.raises(Violation, match="could have retried"):
        tell(OVERLOADED_MS, OVERLOADED_MS, "UNAVAILABLE")


def tell_unknown_after_a_refusal(refusal: ClusterError, *, in_doubt: bool) -> None:
    """A write is refused, and the next one of its session has an unknown outcome."""
    calls = [
        Call(number, "c0", *ASKED, False, 100.0, NOWHERE, NOWHERE, ended_ms=200.0, reply=Reply(1, failure=failure))
        for number, failure in enumerate(map(failure_of, (refusal, OutcomeUnknown("forgotten"))))
    ]
    calls[0].in_doubt = in_doubt
    world = SimpleNamespace(history=History(calls), commands=SimpleNamespace(crowded=lambda name: False))
    ResponseChecker(world).answered(calls[1])  # type: ignore[arg-type]


@pytest.mark.parametrize("refusal", [BalanceExhausted("used up"), DocumentSuspended("its upgrade has failed")])
def test_a_temporary_rejection_explains_an_unknown_outcome_only_after_a_lost_attempt(refusal: ClusterError) -> None:
    tell_unknown_after_a_refusal(refusal, in_doubt=True)
    with pytest.raises(Violation, match="evicted a session"):
        tell_unknown_after_a_refusal(refusal, in_doubt=False)
