"""Tests for the simulator's lease trials: clock drift stays within the lease bound, and each fault has its intended effect."""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from itertools import count, islice

import pytest

from chaos.plans.faults import ClockSlew, LeaderCut, LeaderPause, LeaderSlow
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, deafens, draw
from tests.seeds import first_seed

pytestmark = pytest.mark.slow

FIRST = first_seed()


@cache
def about_leases(seeds: int) -> list[Scenario]:
    """The next seeds about leases."""
    tried = (scenario for scenario in map(draw, count(FIRST)) if _tries(scenario))
    return list(islice(tried, seeds))


def _tries(scenario: Scenario) -> bool:
    faults = scenario.faults
    return any(isinstance(fault, LeaderPause | LeaderSlow) or deafens(fault) for fault in faults)


def test_clocks_differ_by_no_more_than_a_lease_allows_for() -> None:
    """Otherwise a stale read would not be a bug (trap 37)."""
    for scenario in about_leases(10):
        limits = scenario.limits
        assert limits.lease_reads
        assert (max(limits.drift) - min(limits.drift)) * limits.election_timeout_ms <= limits.lease_drift_ms
        assert not any(isinstance(fault, ClockSlew) for fault in scenario.faults)
        assert all(fault.rate == 1.0 for fault in scenario.faults if isinstance(fault, LeaderCut))


def test_a_leader_that_stops_receiving_has_just_transferred_leadership() -> None:
    """An election that the leader itself asks for is the only one that no promise delays (trap 38)."""
    for scenario in about_leases(10):
        handed_ms = [errand.at_ms for errand in scenario.errands if errand.handover]
        for fault in filter(deafens, scenario.faults):
            assert any(0 < fault.start_ms - at_ms <= 25 for at_ms in handed_ms)


@pytest.mark.extended
def test_a_new_lease_seed_passes() -> None:
    for scenario in about_leases(1):
        outcome = run(scenario)
        assert not outcome.failed, f"seed {scenario.seed}: {outcome.violation}"


@pytest.mark.extended
def test_lease_seeds_cover_every_kind_of_leader_fault() -> None:
    """A few seeds together have each kind of fault. They need hardly any clients for that."""
    unmet = {"leader_cut", "leader_pause", "leader_slow"}
    for scenario in about_leases(20):
        outcome = run(replace(scenario, work=scenario.work[:10]))
        assert not outcome.failed, f"seed {scenario.seed}: {outcome.violation}"
        unmet -= outcome.faults.keys()
        if not unmet:
            break
    assert not unmet
