"""Tests for crash recovery: one short scenario is repeated, each time with a crash at a later write, frame or sync."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.plans.faults import Crash, Fault, Pause
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, draw
from cluster.ids import NodeId
from tests.chaos.sim.scenarios import trimmed
from tests.seeds import at_both_sizes, sample, share

pytestmark = pytest.mark.slow

VICTIM = NodeId("n1")
WRITES = 20
"""The process dies at one of the first writes, frames or syncs."""
WRITES_TRIED = 6
"""How many writes each crash point is tried at. `make fuzz` varies them."""
WRITES_SPREAD = sorted(range(WRITES), key=lambda write: write % 3)
"""Ordered so that the first few, which a gating run tries, span the whole story."""
CRASHES = [("written", 0.0), ("synced", 1.0), ("sending", 0.0), ("written", 1.0), ("synced", 0.0), ("sending", 1.0)]
"""Each crash point, with the share of unsynced writes that survive."""


def _story() -> Scenario:
    """The only fault makes a follower need a snapshot. Logs are cut all the time, and records are written often."""
    scenario = draw(7)
    limits = replace(
        scenario.limits,
        nodes=3,
        shards=1,
        every_entries=4,
        kept_entries=2,
        lagging_entries=2,
        cache_bytes_max=1,
        sync_ms=0.3,
        drift=(1.0,) * 3,
        skew_ms=(0.0,) * 3,
        restarted=True,
        invariants_checked=True,
        lease_reads=False,
    )
    work = tuple(replace(work, at_ms=work.at_ms / 4) for work in scenario.work[:60])
    return replace(trimmed(scenario), limits=limits, work=work, faults=(Pause(150.0, 1_200.0, NodeId("n3")),))


@pytest.mark.parametrize(("point", "keep"), share(CRASHES, 1))
@at_both_sizes
def test_a_node_recovers_from_a_crash_at_any_write(in_full: bool, point: str, keep: float) -> None:
    """Traps 4, 14, 24 and 25: votes, entries, records and snapshots are written in batches. The process may die
    between any two of them, with or without its unsynced writes."""
    story = _story()
    died = 0
    for passes in sample(WRITES_SPREAD, WRITES_TRIED, in_full):
        crash: Fault = Crash(40.0, 1_400.0, VICTIM, point, keep, False, passes)
        outcome = run(replace(story, faults=(crash, *story.faults)), detailed=True)
        assert not outcome.failed, f"write {passes}\n" + "\n".join(failure_lines(outcome))
        died += any(f"crash      {VICTIM} {point}" in line for line in outcome.log)
    assert died > WRITES_TRIED / 3, "the process died where it should"
