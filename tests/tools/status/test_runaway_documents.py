"""Tests the findings of `moot status` about documents whose code keeps causing work."""

from __future__ import annotations

from typing import Any

from tests.tools.status.findings import found, texts, work_row


def looping(*keys: str, hops: int = 1_000) -> list[dict[str, Any]]:
    return [{"space": "echo", "document": key and f"echo/{key}", "hops": hops} for key in keys]


def test_a_loop_across_nodes_is_one_warning() -> None:
    (loop,) = found(work_row("n1", looping=looping("b", hops=4_200)), work_row("n2", looping=looping("a")))
    assert (loop["severity"], loop["about"]) == ("warning", "message_loop")
    assert loop["text"] == "messages from echo/a, echo/b keep causing further messages: a chain of 4,200 has not ended"
    assert "moot doc log echo/a;" in loop["next"]


def test_a_long_ring_is_abbreviated_and_an_observer_sees_only_the_space() -> None:
    assert "from echo/a, echo/b, echo/c and others keep" in texts(work_row("n1", looping=looping(*"abcd")))[0]
    assert "from documents of echo keep" in texts(work_row("n1", looping=looping("", "")))[0]


def test_stalled_asks_are_named_with_their_cause() -> None:
    absent = {"space": "notes", "document": "notes/a", "principal": "compactor@service", "waiting_ms": 120_000}
    failing = absent | {"document": "notes/b", "attempts": 4}
    assert texts(work_row("n1", stalled_asks=[absent, failing])) == [
        "the workers of compactor@service have been absent for 2 min, so the asks of notes/a get no answer",
        "the workers of compactor@service keep failing on the asks of notes/b: 4 attempts in 2 min",
    ]


def test_documents_that_back_off_are_named_with_the_cause_and_the_remedy() -> None:
    hot = {"space": "burn", "document": "burn/hot", "cause": "ring", "failures": 9, "delay_ms": 60_000}
    warm = hot | {"document": "burn/warm", "cause": "tick", "failures": 3, "delay_ms": 200}
    (one,) = found(work_row("n1", backing_off=[warm]))
    assert (one["severity"], one["about"]) == ("warning", "backoff")
    assert one["text"] == "burn/warm is backing off for up to 200 ms: the step budget was exhausted 3 times, last in tick"
    assert "moot space errors burn;" in one["next"]
    (both,) = texts(work_row("n1", backing_off=[warm]), work_row("n2", backing_off=[hot]))
    assert both.startswith("burn/hot, burn/warm are backing off")
    assert both.endswith("9 times, last in ring")
    (unnamed,) = texts(work_row("n1", backing_off=[warm | {"document": "", "cause": ""}]))
    assert unnamed == "documents of burn are backing off for up to 200 ms: the step budget was exhausted 3 times"
