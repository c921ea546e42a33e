"""Spreads the cluster of a scenario over regions.

The topology has a random stream of its own, so a seed has the same workload and faults with any topology or none. Simulated
timeouts are shorter than real ones. Round trips and timeouts therefore keep the proportion that they have in a real cluster.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from chaos.plans.topology import Topology
from chaos.sim.randomness import Streams
from chaos.sim.scenario import Limits, Scenario
from cluster.errors import ConfigurationInvalid
from cluster.shard.model.entries import COMMANDS_MAX

Layout = Callable[[Scenario], Scenario]
"""Decides where the nodes of a scenario are."""
SPREAD: Final = 0.2
"""The share of seeds with a topology, unless `--regions` decides."""
ROUND_TRIPS: Final = (0.03, 0.14)
"""The range of round trips, as shares of the election timeout: 30 to 140 ms at the default of one second."""
EQUIDISTANT: Final = 0.25
"""The share of drawn topologies in which all nodes are equally far apart."""
BYTES_PER_S: Final = (None, None, None, 5_000_000)
REPAIR_ROUND_TRIPS: Final = 100
"""What regions add to the time for a repair or an episode, which is a sequence of elections, restarts and admin calls."""
STEADY_WINDOW: Final = 16
STEADY_APPEND_BYTES: Final = 4096


def unchanged(scenario: Scenario) -> Scenario:
    return scenario


def in_drawn_regions(scenario: Scenario) -> Scenario:
    """Draw a topology, unless the scenario is about one of its own."""
    if scenario.topology is not None:
        return scenario
    source = Streams(scenario.seed).named("topology")
    count = 1 if source.random() < EQUIDISTANT else 3
    round_trips_ms = [round(source.uniform(*ROUND_TRIPS) * scenario.limits.election_timeout_ms, 1) for _ in range(count)]
    return _spread(scenario, Topology(tuple(round_trips_ms), source.choice(BYTES_PER_S)))


def sometimes_in_regions(scenario: Scenario) -> Scenario:
    is_spread = Streams(scenario.seed).named("topology/whether").random() < SPREAD
    return in_drawn_regions(scenario) if is_spread else scenario


def in_regions(topology: Topology, scenario: Scenario) -> Scenario:
    """Use this topology, and lengthen the timeouts if they are too short for it."""
    limits = scenario.limits
    factor = max(1.0, topology.farthest_ms / ROUND_TRIPS[1] / limits.election_timeout_ms)
    limits = replace(
        limits,
        election_timeout_ms=round(limits.election_timeout_ms * factor, 1),
        heartbeat_ms=round(limits.heartbeat_ms * factor, 1),
        lease_drift_ms=round(limits.lease_drift_ms * factor, 1),
    )
    return _spread(replace(scenario, limits=limits), topology)


def _spread(scenario: Scenario, topology: Topology) -> Scenario:
    if scenario.story is not None:
        scenario = replace(scenario, limits=_for_steady_load(scenario.limits))
    if (plan := scenario.disasters) is not None:
        plan = replace(plan, repair_ms=plan.repair_ms + REPAIR_ROUND_TRIPS * topology.farthest_ms)
        scenario = replace(scenario, disasters=plan)
    # The phase that times commits sets the delay of every link itself.
    return replace(scenario, topology=topology, commits_timed=False)


def _for_steady_load(limits: Limits) -> Limits:
    """Lift the tiny limits that admit only a few writes per round trip, under which a steady load would pile up."""
    return replace(
        limits,
        client_window=STEADY_WINDOW,
        append_bytes_max=max(limits.append_bytes_max, STEADY_APPEND_BYTES),
        commands_max=COMMANDS_MAX,
        entry_cost_ms=0.0,
    )


def parse_layout(regions: str, bandwidth: str | None) -> tuple[Layout, str]:
    """Return the layout that `--regions` and `--bandwidth` select, and the options that repeat it.

    Raises ConfigurationInvalid.
    """
    named: dict[str, Layout] = {"": sometimes_in_regions, "drawn": in_drawn_regions, "none": unchanged}
    if regions not in named:
        topology = Topology.parse(regions, bandwidth)
        return partial(in_regions, topology), topology.options
    if bandwidth is not None:
        raise ConfigurationInvalid("--bandwidth limits the links between regions, so it needs their round trips")
    return named[regions], f"--regions {regions}" if regions else ""
