"""Tests that events for viewers are bounded and come only from the document's current instance."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.documents.runtime import Emission, Invocation, Outcome
from cluster.foundation.session.operations import EMITTED_OVERHEAD_BYTES, Delta
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.events import EVENTS_BYTES_MAX, EVENTS_MAX, note_events
from tests.node.core.tally import TallyInstance
from tests.shard.parts import STREAM, Parts, with_tally

ALICE, BOB = Principal("alice", "acme"), Principal("bob", "acme")


def emitting(monkeypatch: pytest.MonkeyPatch, *emitted: Emission) -> Parts:
    """A document whose every message emits these."""
    parts = with_tally()
    run = TallyInstance.run

    def and_emit(self: TallyInstance, invocation: Invocation) -> Outcome:
        outcome = run(self, invocation)
        outcome.emitted = list(emitted)
        return outcome

    monkeypatch.setattr(TallyInstance, "run", and_emit)
    return parts


def watch(parts: Parts, number: int, who: Principal = ALICE, credit: int = 1 << 20, seen: tuple[int, int] | None = None) -> Any:
    turn = ReadyBuilder()
    parts.fanout.open(parts.live("a"), STREAM, number, who, seen, credit, turn)
    return turn.deltas.get(STREAM, [])


def test_a_delta_carries_the_events_since_the_last_one_and_costs_credit_for_them(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = emitting(monkeypatch, Emission("Rolled", b'{"face":4}', None))
    watch(parts, 1)
    parts.apply(parts.add("a", 5), parts.add("a", 6))
    (delta,) = parts.deltas
    assert [(one.name, one.payload, one.epoch, one.index) for one in delta.emitted or ()] == [
        ("Rolled", b'{"face":4}', 1, 2),
        ("Rolled", b'{"face":4}', 1, 3),
    ]
    bare = Delta(1, 1, 1, 1, 3, body=delta.body)
    assert delta.credit_bytes == bare.credit_bytes + 2 * (len("Rolled") + len(b'{"face":4}') + EMITTED_OVERHEAD_BYTES)


def test_a_viewer_without_credit_misses_events_and_gets_the_state(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = emitting(monkeypatch, Emission("Rolled", b"{}", None))
    watch(parts, 1, credit=1)
    parts.apply(parts.add("a", 5))
    assert parts.deltas == []
    turn = ReadyBuilder()
    parts.fanout.grant(STREAM, 1, 1_000, turn)
    (delta,) = turn.deltas[STREAM]
    assert (delta.index, delta.emitted) == (2, None)


def test_the_policy_of_an_event_is_evaluated_once_per_principal(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[Principal] = []

    def admits(who: Principal) -> bool:
        asked.append(who)
        return who == ALICE

    parts = emitting(monkeypatch, Emission("Rolled", b"{}", admits))
    for number, who in enumerate([ALICE, ALICE, BOB, BOB]):
        watch(parts, number, who)
    parts.apply(parts.add("a", 5))
    assert {delta.watch: bool(delta.emitted) for delta in parts.deltas} == {0: True, 1: True, 2: False, 3: False}
    assert asked == [ALICE, BOB]


def test_a_watch_that_is_opened_or_resumed_gets_no_earlier_events(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = emitting(monkeypatch, Emission("Rolled", b"{}", None))
    parts.apply(parts.add("a", 5))
    for number, seen in enumerate([None, (1, 1)]):
        (delta,) = watch(parts, number, seen=seen)
        assert (delta.index, delta.emitted) == (2, None)


def test_a_document_without_viewers_keeps_no_events(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = emitting(monkeypatch, Emission("Rolled", b"{}", None))
    parts.apply(parts.add("a", 5))
    assert parts.live("a").events is None
    watch(parts, 1)
    parts.apply(parts.add("a", 5))
    assert parts.live("a").events is None


def test_events_are_bounded_in_number_and_bytes() -> None:
    parts = with_tally()
    live = parts.live("a")
    assert live.instance is not None
    for body, kept in ((b"{}", EVENTS_MAX), (b"x" * 1000, EVENTS_BYTES_MAX // 1000)):
        live.events = None
        for _ in range(2 * EVENTS_MAX):
            note_events(live, [Emission("Rolled", body, None)])
        assert live.events is not None
        assert len(live.events.after(0, 0, ALICE, live.instance) or ()) == kept


def test_events_of_an_earlier_instance_reach_no_viewer() -> None:
    """The policies of the event would be asked about a document that has other code, or was created again."""
    parts = Parts()
    parts.apply(parts.create("a"), parts.create("b"))
    live, other = parts.live("a"), parts.live("b")
    assert live.instance is not None
    assert other.instance is not None
    note_events(live, [Emission("Rolled", b"{}", None)])
    assert live.events is not None
    assert live.events.after(0, 0, ALICE, other.instance) is None
