"""Scenarios for tests that examine one aspect of a simulated run.

Any change to Moot turns a seed into another run. A test therefore builds the state that it needs, or searches for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import islice
from typing import Any

from chaos.determinism.guard import sealed
from chaos.plans.operations import ScheduledOperation
from chaos.sim.bounds import bounded
from chaos.sim.node import SimulatedNode
from chaos.sim.randomness import Streams
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw, draw_limits, resized
from chaos.sim.warm_up import warm_up
from chaos.sim.world import World
from cluster.ids import ShardId

DRAWS_MAX = 1_000
RUNS_MAX = 20
SMALL = replace(
    resized(draw_limits(Streams(0), clients=1, leased=0.0), 3),
    shards=1,
    election_timeout_ms=300.0,
    heartbeat_ms=60.0,
    lease_drift_ms=60.0,
    append_bytes_max=1 << 20,
    every_entries=4,
    kept_entries=2,
    lagging_entries=2,
    cache_bytes_max=1 << 20,
    sessions_max=64,
    client_window=16,
    watch_credit_bytes=1 << 18,
    entry_cost_ms=0.0,
    drift=(1.0,) * 3,
    skew_ms=(0.0,) * 3,
    sync_ms=0.0,
    checkpoints=True,
    restarted=False,
    invariants_checked=False,
    commands_max=1,
    snapshot_chunk_bytes=1 << 19,
)
"""Three fast nodes with correct clocks, and one data shard whose log is truncated every four entries."""


def matching(wanted: Callable[[Scenario], object], generate: Callable[[int], Scenario] = draw) -> Iterator[Scenario]:
    """The generated scenarios that satisfy a predicate."""
    return filter(wanted, map(generate, range(1, DRAWS_MAX)))


def reaching(scenarios: Iterable[Scenario], *marks: str) -> Outcome:
    """The first run that reaches all of these marks. Every run up to it must pass."""
    for outcome in map(run, islice(scenarios, RUNS_MAX)):
        assert not outcome.failed, f"seed {outcome.seed}, {outcome.checker}: {outcome.violation}"
        if all(outcome.marks.get(mark) for mark in marks):
            return outcome
    raise AssertionError(f"no run reaches {', '.join(marks)}")


def failing(scenarios: Iterable[Scenario], violation: str = "", runs_max: int = RUNS_MAX) -> tuple[Scenario, Outcome]:
    """The first scenario that fails with this text in its violation, and its outcome."""
    for scenario in islice(scenarios, runs_max):
        outcome = run(scenario)
        if outcome.failed and violation in outcome.violation:
            return scenario, outcome
    raise AssertionError(f"no run fails with {violation!r}")


@contextmanager
def cluster(*work: ScheduledOperation, shards: int = 1, **more: Any) -> Iterator[World]:
    """A cluster without faults that keeps no document in memory. Its clients are about to do this work."""
    limits = replace(SMALL, shards=shards, cache_bytes_max=1)
    scenario = Scenario(1, limits, 2, (), work, sites=False, **more)
    with sealed(), bounded(scenario.bounds):
        world = World(scenario)
        warm_up(world)
        for each in work:
            world.after(each.at_ms, "work", each)
        yield world


def make_leader(world: World, shard: ShardId, node: SimulatedNode) -> None:
    """Transfer the leadership of a shard to a node, unless it has won the election."""
    leader = next(each for each in world.running() if each.core.replicas[shard].leads)
    if leader is not node:
        leader.ask(lambda core, now_ms: core.replica_set.changes.transfer(shard, node.name, now_ms))
    world.run_until(world.now_ms + 500.0)
    assert node.core.replicas[shard].serves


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
        commits_timed=False,
        broken_lanes=False,
        path_faults=False,
    )
