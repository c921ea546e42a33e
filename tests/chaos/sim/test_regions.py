"""Tests for topologies, and for how the suites draw them."""

from dataclasses import replace

import pytest

from chaos.plans.topology import Topology
from chaos.sim.batch import CUSTODY, FOCUSED, ORDINARY, SUITES
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from cluster.errors import ConfigurationInvalid
from tests.seeds import first_seed


def test_nodes_take_turns_in_three_regions():
    topology = Topology.parse("30,70,140")
    pairs = (("n1", "n2"), ("n3", "n2"), ("n1", "n3"), ("n1", "n4"), ("r2+17", "n12"))
    assert [topology.round_trip_ms(*pair) for pair in pairs] == [30, 70, 140, 0, 70]


def test_one_round_trip_separates_all_nodes():
    assert [Topology.parse("70").round_trip_ms("n1", other) for other in ("n1", "n2", "n4")] == [0, 70, 70]


@pytest.mark.parametrize(("text", "bytes_per_s"), [("300KB", 300_000), ("1.5MiB/s", 3 << 19), ("900", 900)])
def test_bandwidth_has_a_unit(text, bytes_per_s):
    assert Topology.parse("70", text).bytes_per_s == bytes_per_s


@pytest.mark.parametrize("regions", ["", "30,70", "30,,140", "0", "-5", "nan", "inf", "70ms", "1e9"])
def test_invalid_round_trips_are_rejected(regions):
    with pytest.raises(ConfigurationInvalid, match="--regions"):
        Topology.parse(regions)


@pytest.mark.parametrize("bandwidth", ["", "0", "-1KB", "300Kb", "fast", "9" * 400])
def test_invalid_bandwidths_are_rejected(bandwidth):
    with pytest.raises(ConfigurationInvalid, match="--bandwidth"):
        Topology.parse("70", bandwidth)


def test_some_seeds_have_a_topology():
    scenario = CUSTODY.draw(1)
    spread = [CUSTODY.layout(replace(scenario, seed=seed)).topology is not None for seed in range(200)]
    assert 20 < sum(spread) < 60


@pytest.mark.parametrize("suite", [ORDINARY, *SUITES.values()], ids=lambda suite: suite.option)
def test_a_drawn_topology_fits_the_timeouts_and_shifts_no_other_draw(suite):
    plain, spread = suite.draw(1), suite.in_regions("drawn").scenario(1)
    assert (spread.faults, spread.work, spread.errands, spread.story) == (plain.faults, plain.work, plain.errands, plain.story)
    assert all(0.029 < ms / plain.limits.election_timeout_ms < 0.141 for ms in spread.topology.round_trips_ms)


@pytest.mark.parametrize(("regions", "election_timeout_ms"), [("30,70,140", 1_000), ("280", 2_000), ("1", 500)])
def test_timeouts_grow_with_a_given_topology(regions, election_timeout_ms):
    limits = CUSTODY.in_regions(regions).scenario(1).limits
    assert (limits.election_timeout_ms, limits.heartbeat_ms) == (election_timeout_ms, election_timeout_ms / 4)


@pytest.mark.slow
@pytest.mark.parametrize("suite", [pytest.param(ORDINARY, marks=pytest.mark.extended), CUSTODY, FOCUSED])
def test_a_seed_passes_across_regions(suite):
    suite = suite.in_regions("drawn")
    outcome = run(suite.scenario(first_seed()))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=suite))
