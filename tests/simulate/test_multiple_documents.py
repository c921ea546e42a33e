"""Tests for interacting documents in the simulator for authors."""

from __future__ import annotations

from datetime import timedelta

import pytest

from chaos.documents.mirror import Echo, Mirror
from cluster.errors import DocumentFrozen, PermissionDenied, Unavailable
from cluster.simulate import Screen, Simulation, Visitor
from tests.simulate.desk import Org, Ticket
from tests.simulate.mutual import Buyer, Stall
from tests.simulate.scales import Display, Lettered, Scales


def test_nothing_passes_between_partitioned_documents_until_the_partition_heals() -> None:
    echo = Echo.simulate()
    mirror = echo.beside(Mirror)
    screen, writer = echo.visitor("ann@acme").watch(), mirror.visitor("ann@acme")
    echo.visitor("ann@acme").listen(near="document")
    assert screen.view["heard"] == 0
    echo.part(mirror)
    for number in (1, 2, 3):
        writer.put(number=number)
    assert screen.view["heard"] == 0
    echo.restart()
    assert screen.view["heard"] == 0
    echo.join()
    assert screen.view["heard"] == 3
    writer.put(number=4)
    assert screen.view["heard"] == 4


def test_a_link_that_starts_during_a_partition_is_empty() -> None:
    echo = Echo.simulate()
    mirror = echo.beside(Mirror)
    echo.beside(Mirror, key="other")
    echo.part(mirror)
    echo.visitor("ann@acme").listen(near="document")
    assert echo.visitor("ann@acme").view()["heard"] is None
    echo.visitor("ann@acme").listen(near="other")
    assert echo.visitor("ann@acme").view()["heard"] == 0
    echo.visitor("ann@acme").listen(near="document")
    assert echo.visitor("ann@acme").view()["heard"] is None
    echo.join()
    mirror.visitor("ann@acme").put(number=5)
    assert echo.visitor("ann@acme").view()["heard"] == 5


def scales() -> tuple[Simulation, Screen, Visitor]:
    """What a display shows of scales with 7 grams on them, and somebody who puts something else there."""
    display = Display.simulate()
    made = display.beside(Scales)
    hand = made.visitor("ann@acme")
    hand.put(grams=7)
    screen = display.visitor("ann@acme").watch()
    assert (screen.view["grams"], screen.view["at"]) == (7, "1.2")
    return made, screen, hand


@pytest.mark.parametrize("put", [{"grams": -1}, {"grams": 8, "shown": False}])
def test_a_link_is_empty_while_the_export_fails_or_is_denied(put: dict[str, object]) -> None:
    _, screen, hand = scales()
    hand.put(**put)
    assert (screen.view["grams"], screen.view["at"]) == (None, "1.3")
    hand.put(grams=9)
    assert (screen.view["grams"], screen.view["at"]) == (9, "1.4")


def test_a_link_is_empty_while_the_other_document_is_deleted() -> None:
    _, screen, hand = scales()
    hand.delete()
    assert (screen.view["grams"], screen.view["at"]) == (None, "1.3")
    hand.create()
    assert (screen.view["grams"], screen.view["at"]) == (0, "2.1")


def test_a_link_keeps_the_value_of_a_frozen_document_until_it_is_thawed() -> None:
    made, screen, hand = scales()
    made.node.document(made.document).frozen = "poison"
    with pytest.raises(DocumentFrozen):
        hand.put(grams=8)
    assert screen.view["grams"] == 7
    made.repair([{"op": "replace", "path": "/grams", "value": 9}], reason="it was stuck", thaw=True)
    assert screen.view["grams"] == 9


def test_a_link_is_empty_while_the_other_document_runs_code_whose_values_do_not_fit() -> None:
    made, screen, hand = scales()
    made.deploy(Lettered)
    hand.put(grams=8)
    assert screen.view["grams"] is None


def test_links_find_the_document_that_was_simulated_first() -> None:
    mirror = Mirror.simulate()
    mirror.visitor("ann@acme").put(number=3)
    echo = mirror.beside(Echo)
    echo.visitor("ann@acme").listen(near="document")
    assert echo.visitor("ann@acme").view()["heard"] == 3


def test_two_classes_link_to_each_other() -> None:
    stall = Stall.simulate(key="tea")
    buyer = stall.beside(Buyer, key="ann")
    buyer.visitor("ann@acme").visit(stall="tea")
    screen = stall.visitor("bo@acme").watch()
    stall.visitor("bo@acme").ask(price=80, buyer="ann")
    assert screen.view["offered"] == 40


def test_a_gate_that_reads_a_link_fails_closed_during_a_partition() -> None:
    org = Org.simulate(key="acme")
    org.visitor("boss@acme").employ(agents=["al@acme"])
    ticket = org.beside(Ticket, by="cy@customers")
    agent = ticket.visitor("al@acme")
    for agents in (["al@acme"], []):
        ticket.part(org)
        org.visitor("boss@acme").employ(agents=agents)
        org.advance(timedelta(seconds=1))
        with pytest.raises(Unavailable):
            agent.view()
        ticket.join()
        assert not agents or agent.view() == {"subject": "Printer"}
    with pytest.raises(PermissionDenied):
        agent.view()


def test_a_gate_continues_with_an_empty_link_if_its_source_does_not_answer() -> None:
    org = Org.simulate(key="acme")
    ticket = org.beside(Ticket, by=None)
    ticket.part(org)
    ticket.visitor("cy@customers").create()
    assert ticket.visitor("cy@customers").watch().view == {"subject": "Printer"}
