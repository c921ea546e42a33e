"""Tests for the checks that a live chaos run performs on the documents' histories, which come from `simulate()`."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from chaos.authored.subject import subject_of
from chaos.live.authored.actors import LiveActorDriver, SharedRunState
from chaos.live.authored.continuation import SimulatedContinuation
from chaos.live.authored.findings import Findings
from chaos.live.authored.histories import Histories
from cluster.chaos import Actor, Chaos, Run, World, eventually, invariant, rule, shown
from cluster.chaos.declaration import read_declaration
from cluster.errors import HandlerFailed
from cluster.examples.auction import Auction
from cluster.examples.counter import Counter
from cluster.ids import DocumentId, Position
from cluster.simulate import Simulation, simulate
from tests.chaos.authored.deliveries import Deliveries
from tests.chaos.authored.lockers import Bank, Parcel, Status, Use
from tests.chaos.live.authored.shop import Till, Voucher
from tests.chaos.live.authored.shoppers import Vouchers
from tests.examples.players import Sale


async def checked(
    test: type[Chaos], simulation: Simulation, *others: DocumentId, skews_ms: Mapping[str, int] = {}
) -> tuple[Histories, SharedRunState]:
    """The histories of a simulation after all commands were checked, and what was found. Each space may have its own clock."""
    declaration = read_declaration(test)
    findings = Findings()
    document = simulation.document if declaration.is_world else DocumentId("any", "document")
    histories = Histories(subject_of(test(), declaration, document, findings.coverage), findings)
    for source, name in {simulation.document: document, **{other: other for other in others}}.items():
        histories.follow(name)
        for row in simulation.node.history(source)["commands"]:
            if name.space in skews_ms:
                row["time_ms"] += skews_ms[name.space]
                row.pop("chain", None)  # it covers the original time
            histories.add(name, row)
    await histories.check(math.inf)
    return histories, SharedRunState(histories.subject.test, declaration, findings, histories)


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


async def test_every_position_is_checked_and_the_first_broken_one_is_shown() -> None:
    simulation = simulate(Counter)
    for _ in range(4):
        simulation.visitor("ann@test").add(amount=1)
    histories, stage = await checked(Adders, simulation)
    assert stage.test.seen == [0, 1, 2, 3, 4]
    assert histories.positions == 5
    (broken,) = stage.findings.violations
    assert (broken.check, broken.position, broken.state["total"]) == ("stays_small", "1.4", 3)
    assert broken.before[-1].endswith('1.4  ann@test  add {"amount":1} -> OK')


async def test_a_failed_handler_is_reported_with_the_authors_lines() -> None:
    simulation = simulate(Counter)
    visitor = simulation.visitor("ann@test")
    visitor.add(amount=1)
    with contextlib.suppress(HandlerFailed):
        visitor.add(amount=str(1 << 62))
        visitor.add(amount=str(1 << 62))
    found = {broken.check: broken for broken in (await checked(Adders, simulation))[1].findings.violations}
    assert "self.total += amount" in found["add"].what
    assert found["add"].position == "1.4"


async def test_after_the_run_time_advances_from_the_end_of_the_log() -> None:
    began = datetime(2026, 5, 4, tzinfo=UTC)
    closed = []

    class Punctual(Sale):
        @shown
        def it_is_open_until_its_time_is_up(self, me: Actor, view: Any) -> None:
            closed.append(view["closed"])
            assert view["closed"] == (me.now >= began + timedelta(minutes=10))

    _, stage = await checked(Punctual, simulate(Auction, by="ann@acme", now=began, parameters=dict(Sale.create)))
    seats = [LiveActorDriver(stage, number, None, None) for number in range(2)]
    SimulatedContinuation(stage, seats).go(timedelta(minutes=15), Run([seat.actor for seat in seats], []))
    assert stage.findings.violations == []
    assert (closed[0], closed[-1]) == (False, True)


async def test_alarms_fire_and_workers_answer_after_the_run() -> None:
    simulation = simulate(Auction, by="ann@acme", parameters=dict(Sale.create))
    simulation.visitor("bob@acme").bid(cents=100)
    _, stage = await checked(Sale, simulation)
    seats = [LiveActorDriver(stage, number, None, None) for number in range(2)]
    run = Run([seat.actor for seat in seats], [])

    SimulatedContinuation(stage, seats).go(timedelta(minutes=5), run)
    assert [broken.check for broken in stage.findings.violations] == ["the_winner_has_paid"], "it lasts ten minutes"

    stage.findings.violations.clear()
    SimulatedContinuation(stage, seats).go(timedelta(minutes=15), run)
    assert stage.findings.violations == []
    assert all(seat.view["closed"] for seat in seats)


async def test_alarms_and_answers_are_shown_as_calls_of_their_handlers() -> None:
    auction = simulate(Auction, by="seller@acme", parameters={"title": "A vase"})
    auction.visitor("ann@acme").bid(cents=500)
    auction.advance(timedelta(minutes=10))
    auction.visitor("payments@acme").asks()[0].answer("receipt 17")
    histories, _ = await checked(Sale, auction)
    assert [each.what for each in histories.ran] == ["alarm close()", "answer charged('receipt 17')"]


async def test_checks_see_the_enums_that_the_test_imported() -> None:
    class Unused(Chaos[Bank]):
        @rule
        async def wait(self, me: Actor) -> None: ...

        @invariant
        def nothing_is_reserved(self, bank: Bank) -> None:
            assert all(each.use != Use.RESERVED for each in bank.compartments)

    bank = simulate(Bank)
    bank.visitor("ann@test").reserve(parcel="p1", inside=False)
    _, stage = await checked(Unused, bank)
    assert [broken.check for broken in stage.findings.violations] == ["nothing_is_reserved"]


def stored_parcels(*keys: str, guarded: bool = True) -> tuple[Simulation, list[DocumentId]]:
    """A bank into which these parcels were dropped."""
    bank = simulate(Bank, key="b1")
    parcels = [bank.beside(Parcel, key=key, bank="b1", overdue=False, guarded=guarded) for key in keys]
    for key in keys:
        bank.visitor("carrier@test").drop_off(parcel=key)
    return bank, [parcel.document for parcel in parcels]


@pytest.mark.parametrize("space", ["banks", "parcels"])
async def test_checks_of_a_world_see_causes_before_effects_whichever_clock_is_ahead(space: str) -> None:
    bank, parcels = stored_parcels("p1", "p2")
    histories, stage = await checked(Deliveries, bank, *parcels, skews_ms={space: 60_000})
    assert stage.findings.violations == []
    assert histories.stuck == []
    assert histories.positions == sum(bank.node.document(each).index for each in (bank.document, *parcels))
    assert 0 < stage.findings.coverage.marks["checked parcels_and_banks_agree"] < histories.positions


async def test_a_command_whose_cause_is_missing_is_not_checked() -> None:
    bank, _ = stored_parcels("p1")
    histories, _ = await checked(Deliveries, bank)
    assert [command.place for command in histories.stuck] == [(bank.document, Position(1, 2))]
    assert (histories.positions, sorted(map(str, histories.logs))) == (1, ["banks/b1", "parcels/p1"])


async def test_a_failure_shows_the_steps_of_both_documents() -> None:
    class NothingArrives(Deliveries):
        @invariant
        def nothing_is_stored(self, world: World) -> None:
            assert all(parcel.status != Status.STORED for parcel in world.all(Parcel))

    bank, parcels = stored_parcels("p1")
    _, stage = await checked(NothingArrives, bank, *parcels)
    (broken,) = stage.findings.violations
    assert broken.position.startswith("parcels/p1 1.")
    assert broken.before[-1].endswith("parcels/p1 receives hear(news='stored') from banks/b1 -> OK")
    assert any(line.endswith('banks/b1 drop_off {"parcel":"p1"} by carrier@test -> OK') for line in broken.before)


async def test_all_documents_of_a_world_continue_after_the_run() -> None:
    class Recalled(Deliveries):
        def each_creation_made_one_parcel(self) -> None: ...

        @eventually
        def all_are_recalled(self, world: World, run: Run) -> None:
            assert [each.use for each in world.all(Bank)["b1"].compartments] == [Use.RECALLED] * 2
            assert all(parcel.notified for parcel in world.all(Parcel))

    bank, parcels = stored_parcels("p1", "p2")
    _, stage = await checked(Recalled, bank, *parcels)
    SimulatedContinuation(stage, []).go(timedelta(days=6), Run([], []))
    assert [broken.check for broken in stage.findings.violations] == ["all_are_recalled"], "a parcel is kept for a week"

    stage.findings.violations.clear()
    days = []
    SimulatedContinuation(stage, [], lambda progress: days.append(progress.day)).go(timedelta(days=8), Run([], []))
    assert stage.findings.violations == []
    assert days[-1] == 8


async def test_a_message_that_outlives_its_sender_keeps_the_world_from_settling() -> None:
    till = simulate(Till, key="t1")
    voucher = till.beside(Voucher, key="v1")
    voucher.part()
    voucher.visitor("ann@test").redeem()
    histories, _ = await checked(Vouchers, till, voucher.document)
    assert not histories.subject.is_settled

    voucher.join()
    histories, stage = await checked(Vouchers, till, voucher.document, DocumentId("receipts", "v1"), skews_ms={"vouchers": 9})
    assert (histories.subject.is_settled, histories.stuck, stage.findings.violations) == (True, [], [])
