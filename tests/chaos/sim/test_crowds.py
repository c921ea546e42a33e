"""Tests that thousands of viewers of one document are all served despite leader and gateway failures."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.plans.faults import LeaderCrash
from chaos.sim.crowds import CrowdPlan
from chaos.sim.scenario import with_crowd
from tests.chaos.sim.scenarios import matching, reaching, trimmed

pytestmark = pytest.mark.slow


@pytest.mark.extended
def test_every_viewer_of_a_crowd_sees_the_last_change() -> None:
    """Some leave meanwhile, and a third come anew."""
    plan = CrowdPlan(1_000, 300, leaves_ms=(0.0, 900.0, 0.0), returns_ms=(0.0, 0.0, 1_500.0))
    crashing = matching(lambda each: each.story is None and any(isinstance(fault, LeaderCrash) for fault in each.faults))
    reaching(
        (with_crowd(replace(trimmed(each), work=(), rollouts=()), plan) for each in crashing), "crowds_moved", "crowds_served"
    )
