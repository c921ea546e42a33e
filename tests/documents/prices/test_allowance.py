"""Tests for the allowance that pays for work that was free in an earlier bundle format."""

from contextlib import suppress

import pytest

from cluster.documents.meter import ALLOWANCE_PER_STEP, METER, Exhausted, charge, charge_since, uncounted, with_allowance
from cluster.documents.runtime import Code, Settings
from cluster.documents.state.iterables import is_among
from tests.counting import counted_instructions
from tests.documents.conftest import Stage, handler_source

BUDGET = 100
ALLOWANCE = ALLOWANCE_PER_STEP * BUDGET
WAYS = [lambda steps: charge_since(4, steps), lambda steps: with_allowance(charge, steps)]
RAFFLE = """
from cluster import Command, Document, Record, Table, anyone, field, on

class Entry(Record):
    number: int

class Raffle(Document):
    gate = anyone
    entries: Table[Entry] = field.private(key="number")

    @on.construct
    def fill(self, ctx: Command) -> None:
        for number in range(10_000):
            self.entries.put(Entry(number))

    @on.message
    def draw(self, ctx: Command) -> list[int]:
        return [ctx.random.choice(self.entries.values()).number for _ in range(3_000)]
"""


@pytest.fixture
def metering():
    METER.begin(BUDGET, 8)
    yield
    METER.end()


@pytest.mark.parametrize("spend", WAYS)
def test_the_allowance_pays_first_and_counts_as_used(metering, spend):
    spend(ALLOWANCE - 1)
    assert (METER.steps_left, METER.steps_charged) == (BUDGET, ALLOWANCE - 1)
    spend(11)
    assert (METER.steps_left, METER.end()) == (BUDGET - 10, ALLOWANCE + 10)


@pytest.mark.parametrize("spend", WAYS)
def test_the_allowance_and_the_budget_bound_formerly_free_work(metering, spend):
    spend(ALLOWANCE + BUDGET)
    with pytest.raises(Exhausted):
        spend(1)
    assert METER.end() == ALLOWANCE + BUDGET


@pytest.mark.parametrize("spend", WAYS)
def test_other_work_cannot_use_the_allowance(metering, spend):
    spend(1)
    with pytest.raises(Exhausted):
        charge(BUDGET + 1)
    with pytest.raises(Exhausted):
        spend(1)
    assert METER.end() == BUDGET + 1


@pytest.mark.parametrize("spend", WAYS)
def test_uncounted_work_leaves_the_allowance_alone(metering, spend):
    with uncounted():
        spend(10)
    assert (METER.allowance_left, METER.steps_charged) == (ALLOWANCE, 0)


@pytest.mark.parametrize(("format", "steps"), [(4, 1_000), (5, 3_000)])
def test_a_command_reports_every_step_that_it_used(format, steps):
    stage = Stage(handler_source("-1 in iter(range(10**12))"), Settings(steps_max=1_000), format=format)
    stage.create()
    outcome = stage.run("go")
    assert (outcome.code, outcome.answer, outcome.steps) == (Code.BUDGET, b'{"limit":"steps"}', steps)


@pytest.mark.parametrize("semantics", [4, 5])
@pytest.mark.parametrize("steps", [0, 1, 2, 6])
def test_a_search_counts_like_one_charge_for_each_item_and_each_comparison(semantics, steps):
    def plainly(wanted, items, steps):
        for item in items:
            charge_since(4, 1)
            charge_since(4, steps)
            if item == wanted:
                return

    def counters(search, budget):
        items = iter(range(10))
        METER.begin(budget, 8, semantics)
        with suppress(Exhausted):
            search(7, items, steps)
        return METER.limit, METER.steps_left, METER.allowance_left, METER.end(), next(items)

    for budget in range(60):
        assert counters(is_among, budget) == counters(plainly, budget)


@pytest.mark.slow
def test_an_endless_search_with_its_allowance_does_no_more_work_than_endless_writes():
    def instructions(body):
        stage = Stage(handler_source(body), Settings(steps_max=1_000), format=5)
        stage.create()
        with counted_instructions() as counts:
            assert stage.run("go").code is Code.BUDGET
        return counts.total()

    assert instructions("-1 in iter(range(10**12))") < instructions("while True: self.title = 'a'; self.title = 'b'")


@pytest.mark.slow
def test_a_handler_that_lists_a_table_repeatedly_still_fits():
    stage = Stage(RAFFLE)
    assert stage.create().code is Code.OK
    assert len(stage.answer("draw")) == 3_000
