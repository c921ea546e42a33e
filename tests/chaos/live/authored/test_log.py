"""Tests for the checks that a live chaos run performs on a document's log. The logs come from `simulate()`."""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime, timedelta
from typing import Any

from chaos.authored.code import versions_of
from chaos.live.authored.actors import LiveActorDriver, SharedRunState
from chaos.live.authored.continuation import SimulatedContinuation
from chaos.live.authored.findings import Findings
from chaos.live.authored.log import Log
from cluster.chaos import Actor, Chaos, Run, invariant, rule, shown
from cluster.chaos.declaration import read_declaration
from cluster.errors import HandlerFailed
from cluster.examples.auction import Auction
from cluster.examples.counter import Counter
from cluster.ids import DocumentId
from cluster.simulate import Simulation, simulate
from tests.examples.players import Sale


def checked(test: type[Chaos], simulation: Simulation) -> tuple[Log, SharedRunState]:
    """The log of a simulation after all its commands were checked, and what was found."""
    declaration = read_declaration(test)
    stage = SharedRunState(test(), declaration, {}, Findings(), lambda who: [])
    log = Log(DocumentId("any", "document"), stage.test, declaration, versions_of(declaration), stage.findings)
    for row in simulation.history()["commands"]:
        log.take(row)
    return log, stage


class Adders(Chaos[Counter]):
    seen: list[int]

    def __init__(self) -> None:
        self.seen = []

    @rule
    async def add(self, me: Actor) -> None:
        await me.add(amount=1)

    @invariant
    def stays_small(self, counter: Counter) -> None:
        self.seen.append(counter.total)
        assert counter.total < 3


def test_every_position_is_checked_and_the_first_broken_one_is_shown() -> None:
    simulation = simulate(Counter)
    for _ in range(4):
        simulation.visitor("ann@test").add(amount=1)
    log, stage = checked(Adders, simulation)
    assert stage.test.seen == [0, 1, 2, 3, 4]
    assert log.positions == 5
    (broken,) = stage.findings.violations
    assert (broken.check, broken.position, broken.state["total"]) == ("stays_small", "1.4", 3)
    assert broken.before[-1].endswith('1.4  ann@test  add {"amount":1} -> OK')


def test_a_failed_handler_is_reported_with_the_authors_lines() -> None:
    simulation = simulate(Counter)
    visitor = simulation.visitor("ann@test")
    visitor.add(amount=1)
    with contextlib.suppress(HandlerFailed):
        visitor.add(amount=str(1 << 62))
        visitor.add(amount=str(1 << 62))
    found = {broken.check: broken for broken in checked(Adders, simulation)[1].findings.violations}
    assert "self.total += amount" in found["add"].what
    assert found["add"].position == "1.4"


def test_after_the_run_time_advances_from_the_end_of_the_log() -> None:
    began = datetime(2026, 5, 4, tzinfo=UTC)
    closed = []

    class Punctual(Sale):
        @shown
        def it_is_open_until_its_time_is_up(self, me: Actor, view: Any) -> None:
            closed.append(view["closed"])
            assert view["closed"] == (me.now >= began + timedelta(minutes=10))

    log, stage = checked(Punctual, simulate(Auction, by="ann@acme", now=began, parameters=dict(Sale.create)))
    seats = [LiveActorDriver(stage, number, None, None) for number in range(2)]
    SimulatedContinuation(stage, log, seats).go(timedelta(minutes=15), Run([seat.actor for seat in seats], []))
    assert stage.findings.violations == []
    assert (closed[0], closed[-1]) == (False, True)


def test_alarms_fire_and_workers_answer_after_the_run() -> None:
    simulation = simulate(Auction, by="ann@acme", parameters=dict(Sale.create))
    simulation.visitor("bob@acme").bid(cents=100)
    log, stage = checked(Sale, simulation)
    seats = [LiveActorDriver(stage, number, None, None) for number in range(2)]
    run = Run([seat.actor for seat in seats], [])

    SimulatedContinuation(stage, log, seats).go(timedelta(minutes=5), run)
    assert [broken.check for broken in stage.findings.violations] == ["the_winner_has_paid"], "it lasts ten minutes"

    stage.findings.violations.clear()
    SimulatedContinuation(stage, log, seats).go(timedelta(minutes=15), run)
    assert stage.findings.violations == []
    assert all(seat.view["closed"] for seat in seats)


def test_alarms_and_answers_are_shown_as_calls_of_their_handlers() -> None:
    auction = simulate(Auction, by="seller@acme", parameters={"title": "A vase"})
    auction.visitor("ann@acme").bid(cents=500)
    auction.advance(timedelta(minutes=10))
    auction.visitor("payments@acme").asks()[0].answer("receipt 17")
    log, _ = checked(Sale, auction)
    assert [each.what for each in log.ran] == ["alarm close()", "answer charged('receipt 17')"]
