"""Tests that thousands of viewers of one document are all served despite leader and gateway failures."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.sim.crowds import CrowdPlan
from chaos.sim.run import run
from chaos.sim.scenario import draw, with_crowd

pytestmark = pytest.mark.slow

SEED = 142
"""Nodes die, and the leader changes."""


@pytest.mark.extended
def test_every_viewer_of_a_crowd_sees_the_last_change() -> None:
    """Some leave meanwhile, and a third come anew."""
    plan = CrowdPlan(1_000, 300, leaves_ms=(0.0, 900.0, 0.0), returns_ms=(0.0, 0.0, 1_500.0))
    found = run(with_crowd(replace(draw(SEED), work=(), crowd=None), plan))
    assert not found.failed, found.violation
    assert found.marks["crowds_moved"]
    assert found.marks["crowds_served"]
