"""Tests for a document that sends to very many others: the limit on messages in flight, and behavior at that limit."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.documents.handlers.outbox import ITEM_BYTES
from cluster.documents.runtime import Settings
from cluster.errors import BudgetExceeded
from cluster.simulate import Simulation
from tests.simulate.crier import Crier, DeafEar, Ear

WORD = "wake up!"
ROOM = Settings(outbox_bytes_max=3 * (ITEM_BYTES + len(f'{{"text":"{WORD}"}}')))
"""For three messages with a word of this length."""


def crier(settings: Settings | None = None) -> tuple[Simulation, Simulation]:
    """With one who hears it."""
    made = Crier.simulate(settings=settings)
    return made, made.beside(Ear, key="0")


def heard(ear: Simulation) -> list[str]:
    found: list[str] = ear.visitor("eve@acme").view()["heard"]
    return found


@pytest.mark.slow
def test_one_command_sends_to_many_documents() -> None:
    made, ear = crier()
    made.visitor("eve@acme").cry(text=WORD, times=600, ears=60)
    made.advance(timedelta(seconds=1))
    assert heard(ear) == [WORD] * 10
    assert made.errors == []


def test_messages_in_flight_are_limited_in_bytes_and_an_overflow_leaves_no_trace() -> None:
    made, ear = crier(ROOM)
    eve = made.visitor("eve@acme")
    made.part(ear)
    for _ in range(2):
        with pytest.raises(BudgetExceeded) as refused:
            eve.cry(text=WORD, times=4)
        assert refused.value.details == {"limit": "outbox"}
    eve.cry(text=WORD, times=3)
    made.join()
    eve.cry(text="again", times=3)
    assert heard(ear) == [WORD] * 3 + ["again"] * 3


def test_an_alarm_waits_until_the_outbox_has_capacity_for_its_messages() -> None:
    made, ear = crier()
    made.part(ear)
    long, longer = "wake up! " * 50_000, "breakfast! " * 50_000
    made.visitor("eve@acme").cry(text=long, times=2)
    made.visitor("eve@acme").cry_later(text=longer)
    made.advance(timedelta(minutes=1))
    made.join()
    assert heard(ear) == [long] * 2
    made.advance(timedelta(seconds=10))
    assert heard(ear) == [long] * 2 + [longer]
    assert made.errors == []
    assert made.replay().equal


def test_an_alarm_with_more_messages_than_the_outbox_can_ever_hold_fails_once() -> None:
    made, ear = crier(ROOM)
    made.visitor("eve@acme").cry_later(text=WORD, times=4)
    made.advance(timedelta(minutes=1))
    assert heard(ear) == []
    [error] = made.errors
    assert error.endswith(f"BudgetExceeded: the outbox limit was reached: {ROOM.outbox_bytes_max}")


def test_documents_of_another_class_in_the_bundle_receive_messages_though_the_test_creates_none() -> None:
    made = Crier.simulate()
    made.visitor("eve@acme").cry(text=WORD)
    ear = made.beside(Ear, key="0", by=None)
    assert heard(ear) == [WORD]
    made.restart()
    made.visitor("eve@acme").cry(text="again")
    assert heard(ear) == [WORD, "again"]


def test_a_test_may_have_other_code_for_a_space_to_which_the_document_sends() -> None:
    made = Crier.simulate()
    deaf = made.beside(DeafEar, key="0")
    made.visitor("eve@acme").cry(text=WORD)
    assert deaf.state == {"cries": 1}
