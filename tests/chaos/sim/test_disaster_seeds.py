"""Tests that simulated runs with disasters uphold their guarantees. `make fuzz` runs fresh seeds."""

from __future__ import annotations

import pytest

from chaos.sim.batch import DISASTERS
from chaos.sim.disasters.draw import draw_disasters
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from cluster.node.restore.catalog.catalog import Catalog
from tests.seeds import first_seed, fuzz_seed

pytestmark = pytest.mark.slow

FRESH_SEEDS = 20
"""For each round of `make fuzz`. Other runs have time for only one seed."""


@pytest.mark.parametrize("offset", range(1 if fuzz_seed() is None else FRESH_SEEDS))
@pytest.mark.extended
def test_the_operator_repairs_the_disasters_of_a_seed(offset):
    outcome = run(DISASTERS.draw(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=DISASTERS))


FOUND = {
    7800070: "a recovery made the survivor forget that it had truncated unarchived entries",
    7810041: "entries after a gap hid those that a survivor had shipped from before its fork",
    7810053: "a shard lost its newest base when its earlier state became the best source of its child",
    7810059: "the search for an ancestor that covers a range gave up the bases of the shards in between",
    7820071: "a restore followed a later recovery that had continued a child from before its split",
    7830082: "an episode waited for a gap, but had written fewer entries than the log retains",
    7860042: "a plan dated the end of a child by entries that its parent had logged after the split",
    7850111: "a new node waited for a lost response to its request for code, and then became the only survivor",
    7864675: "a node kept routing to the child of a split that a recovery had lost",
    7866616: "a second recovery hid the entries that only the source of the first had archived",
    7867082: "an episode expected uploads from a node that had yielded its leadership while it waited for code",
    7867091: "a survivor that had joined after one recovery chose shard IDs that were not above those of that recovery",
    7890991: "a cluster with five replicas was destroyed when only four spare machines were left",
    7891171: "an episode did not wait long enough for a timer on a slow clock",
    7892043: "a disaster destroyed the only copy of cold documents, which no operator can repair",
    8410159: "a former learner waited for the second copy of a child, which was waiting to be placed on its node",
    9210008: "the workload's manual moves suspended the automatic repair of a shard until the deadline",
    9210176: "a disaster destroyed all nodes after an episode had deleted part of the archive",
    9210339: "an episode expected a restore to omit a document, although the restore replays its erasure",
}
"""The regression seeds, each with the bug that it found."""
EPISODES = {
    7800070: "padded-log",
    7830082: "stale-range-beside-gap",
    7867082: "archive-lost-with-code",
    7890991: "reserve-ahead-of-archive",
    7891171: "parked-during-base",
    7892043: "packs-deleted",
    9210176: "baseless-log-ahead-of-unapplied-cession",
    9210339: "stale-range-after-erasure",
}
"""The episodes with which those seeds began."""


@pytest.mark.extended
@pytest.mark.parametrize("seed", FOUND)
def test_a_regression_seed_passes(seed):
    outcome = run(draw_disasters(seed, EPISODES.get(seed, "")))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=DISASTERS))


@pytest.mark.extended
def test_the_audit_reports_entries_that_a_parent_restores_and_its_child_lacks(monkeypatch):
    monkeypatch.setattr(Catalog, "_lost_split", lambda *arguments: False)
    outcome = run(DISASTERS.draw(7820071))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=DISASTERS))
