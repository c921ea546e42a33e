"""Tests that a leader waits only for its fastest quorum, and that the simulator notices if it does not."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.mutants.runner import MUTANTS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.gateway_partition import NAME
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, resized
from cluster.foundation.session.operations import Kind
from tests.chaos.sim.scenarios import SMALL, failing

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("replicas", [3, 5])]

LEDGER = ScheduledOperation(0.0, 0, Kind.CREATE, *NAME, "", b'{"first":0}')


def scenario(replicas, seed=1):
    limits = replace(resized(SMALL, replicas), replication_factor=replicas, notice_after_ms=50.0, standby_delay_ms=10.0)
    return Scenario(seed, limits, 1, (), (LEDGER,), sites=False, commits_timed=True)


def test_a_leader_waits_only_for_the_fastest_quorum(replicas):
    outcome = run(scenario(replicas))
    assert not outcome.violation
    assert outcome.marks["commits_timed"] == 1


@pytest.mark.extended
def test_a_leader_that_keeps_a_slow_follower_is_detected(replicas):
    with MUTANTS["followers_never_measured_again"].planted():
        _, outcome = failing(scenario(replicas, seed) for seed in range(1, 10))
    assert outcome.checker == "commit latency"
    assert f"its {replicas} voters" in outcome.violation
