"""Tests for the checker, exports, verdict and arguments of `moot chaos history`, without a cluster."""

import json
from collections import Counter
from dataclasses import replace
from itertools import combinations, permutations
from random import Random

import pytest

from chaos.checkers.linearizability import Verdict
from chaos.live.history.check import check
from chaos.live.history.exports import elle_lines, porcupine_lines
from chaos.live.history.nemesis import KINDS, Injection
from chaos.live.history.operations import Operation, Outcome
from chaos.live.history.porcupine_check import ExternalVerdict, ask_porcupine
from chaos.live.history.report import page
from chaos.live.history.result import Recording, Result
from tests.cli.terminal import called

OK, FAILED, UNKNOWN = Outcome


def append(at, element, outcome=OK):
    return Operation(0, 7, at, at + 1, outcome, element)


def read(at, *seen):
    return Operation(0, 7, at, at + 1, OK, None, seen)


ANOMALIES = {
    "stale read": [append(0, 1), read(2), read(4, 1)],
    "lost append": [append(0, 1), append(2, 2), read(4, 2)],
    "repeated append": [append(0, 1, UNKNOWN), read(2, 1, 1)],
    "reordered appends": [append(0, 1), append(2, 2), read(4, 2, 1)],
    "split brain": [append(0, 1), append(0, 2), read(2, 1, 2), read(2, 2, 1)],
    "failed append is visible": [append(0, 1, FAILED), read(2, 1)],
    "unknown append is undone": [append(0, 1, UNKNOWN), read(2, 1), read(4)],
    "read from the future": [read(0, 1), append(2, 1, UNKNOWN)],
}


@pytest.mark.parametrize("name", ANOMALIES)
def test_an_anomaly_is_found(name):
    assert check(ANOMALIES[name]).verdict is Verdict.NOT_LINEARIZABLE


def test_unknown_appends_take_effect_late_or_never_however_many_there_are():
    unknown = [append(0, element, UNKNOWN) for element in range(200)]
    assert check([*unknown, read(2), read(4, *range(100, 0, -1))]).verdict is Verdict.LINEARIZABLE


def random_history(source):
    """Return a valid execution with blurred times, random outcomes and some corrupted reads."""
    history, state = [], ()
    for number in range(5):
        began = 10 + number - source.randrange(4)
        span = began, began + source.randrange(1, 5)
        if source.random() < 0.5:
            history.append(Operation(number, 0, *span, source.choice([OK, OK, UNKNOWN, UNKNOWN, FAILED]), number))
            state += (number,) * source.choice([0, 1, 1, 1, 1, 2])
        else:
            history.append(Operation(number, 0, *span, OK, None, source.choice([state, state, state[:-1], state[::-1]])))
    return history


def is_valid(order):
    state = ()
    for each in order:
        if each.element is not None:
            state += (each.element,)
        elif each.seen != state:
            return False
    return not any(later.outcome is OK and later.ended_ns < first.began_ns for first, later in combinations(order, 2))


def test_the_checker_agrees_with_brute_force():
    source, verdicts = Random(1), Counter()
    for _ in range(2000):
        history = random_history(source)
        expected = any(map(is_valid, permutations(each for each in history if each.outcome is not FAILED)))
        assert check(history).verdict is (Verdict.LINEARIZABLE if expected else Verdict.NOT_LINEARIZABLE), history
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 500


def test_the_exports_leave_an_unknown_append_pending():
    history = [append(0, 1, UNKNOWN), read(2, 1), replace(read(4), outcome=FAILED)]
    assert "".join(elle_lines(history)).splitlines() == [
        "{:index 0, :time 0, :type :invoke, :process 0, :f :txn, :value [[:append 7 1]]}",
        "{:index 1, :time 1, :type :info, :process 0, :f :txn, :value [[:append 7 1]]}",
        "{:index 2, :time 2, :type :invoke, :process 1, :f :txn, :value [[:r 7 nil]]}",
        "{:index 3, :time 3, :type :ok, :process 1, :f :txn, :value [[:r 7 [1]]]}",
        "{:index 4, :time 4, :type :invoke, :process 1, :f :txn, :value [[:r 7 nil]]}",
        "{:index 5, :time 5, :type :fail, :process 1, :f :txn, :value [[:r 7 nil]]}",
    ]
    unknown, seen, _ = map(json.loads, porcupine_lines(history))
    assert (unknown["Input"], unknown["Call"], unknown["Return"]) == ({"Op": "append", "Key": 7, "Element": 1}, 0, 6)
    assert (seen["Output"], seen["ClientId"], seen["Return"]) == ({"Outcome": "ok", "List": [1]}, 1, 3)


def result_of(porcupine=None, missed="", **changes):
    injections = [Injection(kind, "n1", 0, 10, kind != missed) for kind in KINDS]
    recording = replace(Recording(False, ["n1"], [append(0, 1), read(2, 1)], injections), **changes)
    return Result(recording, check(recording.history), porcupine)


@pytest.mark.parametrize(
    ("changes", "verdict", "words"),
    [
        ({}, "passed", "is linearizable"),
        ({"history": ANOMALIES["stale read"], "missed": "kill"}, "failed", "7 is not linearizable"),
        ({"porcupine": ExternalVerdict(Verdict.NOT_LINEARIZABLE)}, "failed", "Porcupine rejects"),
        ({"breakdown": "n1 exited", "history": [], "injections": [], "clients": []}, "failed", "n1 exited"),
        ({"porcupine": ExternalVerdict(Verdict.UNDECIDED)}, "inconclusive", "Porcupine is undecided"),
        ({"history": [append(0, 1), read(20, 1)]}, "inconclusive", "read succeeded"),
        ({"planted": True}, "inconclusive", "not detected"),
        *(({"missed": kind}, "inconclusive", f"{kind} fault took effect") for kind in KINDS),
    ],
)
def test_the_verdict_and_its_reason_are_reported(changes, verdict, words):
    result = result_of(**changes)
    assert result.verdict == verdict
    assert words in result.reason
    assert words in page(result)


def test_an_abandoned_search_does_not_pass(monkeypatch):
    monkeypatch.setattr("chaos.live.history.check.STEPS_MAX", 1)
    assert result_of().verdict == "inconclusive"


async def test_a_fault_without_evidence_is_unconfirmed(monkeypatch):
    async def nothing():
        return False

    monkeypatch.setattr("chaos.live.history.nemesis.CONFIRM_S", 0)
    injection = Injection("pause", "n1", 0)
    await injection.confirm(nothing, "a peer lost contact")
    assert str(injection) == "pause n1 (unconfirmed)"


@pytest.mark.parametrize(
    ("script", "verdict"),
    [
        ("echo Ok", "linearizable"),
        ("echo Illegal; exit 1", "not linearizable"),
        ("exit 0", "undecided"),
        ("exit 1", "undecided"),
    ],
)
def test_only_an_explicit_outside_verdict_counts(tmp_path, script, verdict):
    (tmp_path / "script").write_text(script)
    assert ask_porcupine("sh", tmp_path / "script").verdict.value == verdict


@pytest.mark.parametrize("arguments", [("--output", "."), ("--output", "kept"), ("--porcupine", "./kept"), ("--seconds", "0")])
def test_bad_arguments_change_nothing(tmp_path, arguments):
    (tmp_path / "kept").touch()
    assert called("chaos", "history", *arguments, cwd=tmp_path).code == 2
    assert [path.name for path in tmp_path.iterdir()] == ["kept"]
