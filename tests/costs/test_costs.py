"""Runs every operation of the table on a small and a large shard, and compares the rows and bytes that it reads and writes.

Invariants: a total grows only with what its row names, and at most linearly. The busiest turn does not grow at all.
"""

from functools import cache
from itertools import product

import pytest

from tests.costs.budgets import reduced_budgets
from tests.costs.contents import Size, filled
from tests.costs.table import CONSTANT, TABLE
from tests.costs.world import MeteredWorld
from tests.seeds import extended

FEW, MANY = 32, 128
SMALL = Size(*[FEW] * len(Size._fields))
NOISE = {"rows": (MANY - FEW) // 2, "bytes": (MANY - FEW) * 40}
"""The tolerance for differences in timing and in the widths of numbers. One checkpoint per added document exceeds it."""
IN_CI = {
    "restart",
    "failover",
    "catch-up from the log",
    "filling a history gap",
    "split",
    "deploying a version",
    "deploying a comment",
    "first ask",
    "first alarm",
    "first query of a linked export",
    "first use of a link",
    "first message between documents",
    "first connection",
    "first query",
    "first search",
    "first sum",
    "first grouped query",
    "later grouped query",
    "comparing live searches",
    "searching for a word of others",
    "paging a long sort value",
    "later query",
    "first page of a feed",
    "listing",
    "listing large documents",
    "erasure and purge",
    "log retention",
    "backup of a write",
    "GetStatus",
}
"""The rows that CI measures. The others are in the extended tier. Add a row here when you fix its cost."""
assert IN_CI.issubset(row.name for row in TABLE)


def for_rows(rows):
    return pytest.mark.parametrize("row", rows, ids=lambda row: row.name)


@pytest.fixture(scope="module")
def measure():
    origin = cache(filled)

    @cache
    def run(scenario, covers, size):
        with reduced_budgets():
            world = MeteredWorld(size, origin(size))
            try:
                scenario(world)
            finally:
                world.loop.end_now()
        assert set(covers) <= world.tasks_run | world.methods_called, "the scenario exercises what its row claims"
        return world.measurement

    return lambda row, size: run(row.run, row.covers, size)


def excesses(measure, row, grown):
    """Describe the counts that exceed the row's cost when these fields of the size grow."""
    small, large = measure(row, SMALL), measure(row, SMALL._replace(**dict.fromkeys(grown, MANY)))
    factor = 1.25 * MANY / FEW if set(grown) & set(row.cost.grows_with) else 1
    found = []
    for count in product(NOISE, ("read", "written")):
        noise, name = NOISE[count[0]], " ".join(count)
        if large.total[count] > factor * small.total[count] + noise:
            found.append(f"{name} in total: {small.total[count]} -> {large.total[count]}")
        if large.busiest[count] > small.busiest[count] + noise:
            found.append(f"{name} in the busiest turn: {small.busiest[count]} -> {large.busiest[count]}")
    return "; ".join(found)


@for_rows([row if row.name in IN_CI else extended(row) for row in TABLE])
def test_an_operation_has_its_expected_cost(measure, row):
    found = excesses(measure, row, Size._fields)
    assert not found, found

    if row.cost.grows_with:
        as_constant = row._replace(cost=CONSTANT)
        assert excesses(measure, as_constant, Size._fields), "the table overstates the cost, or the meter misses the work"


@pytest.mark.extended
@for_rows([row for row in TABLE if 0 < len(row.cost.grows_with) < len(Size._fields)])
def test_a_cost_grows_only_with_what_its_row_names(measure, row):
    found = excesses(measure, row, set(Size._fields) - set(row.cost.grows_with))
    assert not found, found
