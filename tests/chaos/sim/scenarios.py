"""Reduced scenarios for tests that examine one aspect of a simulated run."""

from __future__ import annotations

from dataclasses import replace

from chaos.sim.scenario import Scenario


def trimmed(scenario: Scenario, *, every: int = 1) -> Scenario:
    """A scenario with the same faults, but without crowds and the optional phases after convergence.

    every: keep only every n-th client operation.
    """
    return replace(
        scenario,
        work=scenario.work[::every],
        crowd=None,
        gateway_partition=False,
        gathering=False,
        overload=False,
        power_cut=False,
        flooded=False,
        work_counted=False,
        broken_lanes=False,
    )
