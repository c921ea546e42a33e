"""Tests of the error that a client receives for each outcome of a command and each decision of its session."""

from __future__ import annotations

from itertools import product

import pytest

from cluster import errors
from cluster.documents.execution.answers import AnswerRedactor
from cluster.documents.runtime import Code
from cluster.foundation.session.table import Answer, SessionDecision
from cluster.shard.apply.answers import DENIED_BY, failure_of_outcome, reply_to_decision
from cluster.shard.model.entries import CommandKind
from tests.shard.apply.operations import SESSION
from tests.shard.parts import with_tally


def test_each_outcome_has_its_own_error() -> None:
    expected = {
        Code.FAILED: errors.HandlerFailed,
        Code.BUDGET: errors.BudgetExceeded,
        Code.DENIED: errors.PermissionDenied,
        Code.POISONED: errors.Poisoned,
        Code.REJECTED: errors.AnsweredError,
    }
    for kind, code, answer in product(CommandKind, expected, [b"", b'{"kept":true}']):
        failure, is_raw = failure_of_outcome(int(kind), int(code), answer), kind is CommandKind.DELIVER
        assert failure.reason == (errors.AnsweredError if is_raw else expected[code]).reason
        assert ("kept" in failure.details) == (bool(answer) and code in (Code.FAILED, Code.BUDGET) and not is_raw)


def test_a_denial_names_the_policy_and_its_failure() -> None:
    for kind in set(CommandKind) - {CommandKind.DELIVER}:
        by = {CommandKind.DELETE: "delete", CommandKind.ANSWER: "ask"}.get(kind, "allow")
        denied, failed = (failure_of_outcome(int(kind), Code.DENIED, body) for body in (b'{"by":"allow"}', b'{"error_id":"e"}'))
        assert (denied.message, denied.details["by"]) == (DENIED_BY[by], by)
        assert (failed.message, failed.details["error_id"]) == ("the document's gate raised an error", "e")


def test_each_verdict_has_its_own_error() -> None:
    parts = with_tally()
    for decision, error, details in [
        (SessionDecision.INVALID, errors.InvalidRequest, {}),
        (SessionDecision.REUSED, errors.KeyReused, {"expected": "4"}),
        (SessionDecision.GAP, errors.SequenceGap, {"expected": "4"}),
        (SessionDecision.FORGOTTEN, errors.OutcomeUnknown, {"key": "forgotten"}),
        (SessionDecision.FULL, errors.Overloaded, {"bound": "keys_max"}),
        (SessionDecision.UNKNOWN, errors.OutcomeUnknown, {"expected": "4"}),
    ]:
        failure = reply_to_decision(1, CommandKind.SEND, parts.add("a", 1), parts.live("a"), decision, None, 4).failure
        assert (failure.reason, failure.details) == (error.reason, details)


def test_a_denied_principal_sees_only_the_denial_of_the_gate() -> None:
    for kind, sequence, frozen in product([CommandKind.SEND, CommandKind.DELETE], [-1, 1, 5], ["", "poison"]):
        parts = with_tally()
        parts.live("a").frozen = frozen
        command = parts.command(kind, "a", "add", principal="eve@outside", session=SESSION, sequence=sequence)
        replies = parts.apply(command, command)
        assert [(reply.id, reply.failure.message) for reply in replies] == [(0, DENIED_BY[""]), (1, DENIED_BY[""])]


@pytest.mark.parametrize("who", ["ann@acme", "eve@outside"])
def test_a_retry_shows_text_only_behind_the_gate_and_never_a_hidden_total(who: str) -> None:
    parts = with_tally()
    live, stale = parts.live("a"), b'{"name":"StaleEdit","message":"","arguments":["secret",1]}'
    live.program.answers = AnswerRedactor(tallies=frozenset(["add"]))
    for code, body, is_shown in [(Code.REFUSED, stale, who == "ann@acme"), (Code.OK, b"7", False)]:
        stored = Answer(1, b"", int(code), body, 1, 1)
        reply = reply_to_decision(
            1, CommandKind.SEND, parts.add("a", 1, principal=who), live, SessionDecision.REPEAT, stored, 2
        )
        assert (reply.payload == body) == is_shown
