"""Tests the focused suite: its rotation, its branches, and the fault that withholds messages."""

from __future__ import annotations

from itertools import combinations
from math import gcd

import pytest

from chaos.checkers.survivors import check_survivors
from chaos.checkers.violation import Violation
from chaos.plans.faults import COSTLY, Starve
from chaos.plans.focus import Focus
from chaos.sim.batch import FOCUSED, sweep
from chaos.sim.buggify import SITES
from chaos.sim.convergence import converge
from chaos.sim.days import steady_work
from chaos.sim.focused import branches
from chaos.sim.focused.draw import FEATURES, MECHANISMS, RECOVERIES_EVERY, ROLES, ROLES_EVERY, draw_focused
from chaos.sim.focused.world import FocusedWorld
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from chaos.sim.safety_phase import cut_short, heal, schedule
from chaos.sim.scenario import Scenario, resized
from chaos.sim.warm_up import warm_up
from tests.seeds import first_seed

pytestmark = pytest.mark.slow


def writing(*faults):
    """A short run with only writes."""
    return Scenario(1, resized(draw_focused(1).limits, 3), 1, faults, steady_work(1, 400.0), focus=Focus(()))


@pytest.fixture
def starved():
    """A world in which one follower has received none of the writes, and that follower."""
    world = FocusedWorld(writing(Starve(0, 4_000, "n1", "entries")))
    warm_up(world)
    schedule(world)
    world.run_until(world.safety_ms(1_000.0))
    return world, min(world.running(), key=lambda node: node.core.replicas[1].applied)


def test_consecutive_seeds_reach_every_combination_and_destroy_no_data():
    periods = (len(FEATURES), len(MECHANISMS), len(SITES), RECOVERIES_EVERY, ROLES_EVERY)
    assert all(gcd(*pair) == 1 for pair in combinations(periods, 2))
    scenarios = [draw_focused(first_seed() + number) for number in range(2 * max(periods))]
    subjects = {subject for each in scenarios for subject in each.focus.subjects}
    assert subjects >= {*FEATURES, *SITES, *[each.__name__ for each in MECHANISMS], "recoveries", ROLES}
    assert not any(isinstance(fault, COSTLY) for each in scenarios for fault in each.faults)


def test_a_starved_follower_looks_healthy_and_catches_up_afterwards(starved):
    world, follower = starved
    replica = follower.core.replicas[1]
    leader = world.nodes[replica.leader_node].core.replicas[1]
    assert replica.raft.last_index < leader.applied
    assert not world.marks["elections"]
    cut_short(world)
    heal(world)
    converge(world)
    assert replica.applied == leader.applied


def test_the_audit_fails_when_the_last_copy_of_a_command_is_lost(starved):
    world, follower = starved
    first, second = (node for node in world.running() if node is not follower)
    first.lost = "destroyed"
    check_survivors(world)
    second.lost = "destroyed"
    with pytest.raises(Violation, match="destroyed the history"):
        check_survivors(world)


@pytest.mark.extended
def test_a_branch_that_passes_leaves_its_trunk_unchanged(monkeypatch):
    branched = run(writing())
    monkeypatch.setattr(branches, "_take_in_child", lambda world, moment: 0)
    plain = run(writing())
    assert not branched.failed
    assert branched.marks["nodes_destroyed"]
    assert branched.trace == plain.trace
    assert branched.events > plain.events


def test_a_branch_that_fails_becomes_the_outcome_of_its_seed(monkeypatch):
    def fail(world):
        raise Violation("copies", "planted")

    monkeypatch.setattr(branches, "check_survivors", fail)
    outcome = run(writing())
    assert (outcome.checker, outcome.violation) == ("copies", "planted")
    assert any("destroyed" in line for line in outcome.log)


@pytest.mark.parametrize("seeds", [1, pytest.param(60, marks=pytest.mark.extended)])
def test_one_fault_loses_nothing(seeds):
    totals = sweep(range(first_seed(), first_seed() + seeds), 1, drawn=FOCUSED.scenario)
    assert not totals.failures, "\n".join(failure_lines(totals.failures[0], suite=FOCUSED))
    assert totals.marks["nodes_destroyed"]
