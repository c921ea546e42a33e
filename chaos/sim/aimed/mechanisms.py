"""The mechanisms that an aimed seed can enable. Each function adds one to a scenario, with the workload of ordinary seeds."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Final, TypeVar

from chaos.plans import faults
from chaos.plans.faults import COSTLY, SAFETY_MS, Fault
from chaos.sim import uploading
from chaos.sim.days import MembershipScenario, compatible, draw_story
from chaos.sim.old_code import SHORT_TIMELINES
from chaos.sim.operator import OperatorTask
from chaos.sim.operator_edits import CLOCK
from chaos.sim.placement import draw_placement
from chaos.sim.randomness import Streams
from chaos.sim.rollouts import draw_rollouts
from chaos.sim.scenario import Scenario, node_names, resized
from chaos.sim.store import draw_archive
from chaos.sim.workload import IdleWorkload
from cluster.ids import NodeId
from cluster.shard.map.nodes import MembershipState
from cluster.shard.storage.engine import Family

T = TypeVar("T")
FILE_BYTES_PER_SECOND_MIN: Final = 2_000_000
"""Files share the rate limit of snapshots, and must arrive in the time that a run has to converge."""


def always(source: random.Random, draw: Callable[[Streams], T | None]) -> T:
    """Repeat a draw that is empty in most ordinary seeds, until it is not."""
    while not (drawn := draw(Streams(source.getrandbits(64)))):
        pass
    return drawn


def _times(source: random.Random, least: int, most: int) -> tuple[float, ...]:
    return tuple(sorted(round(source.uniform(300, SAFETY_MS * 0.9)) for _ in range(source.randint(least, most))))


def _with_faults(scenario: Scenario, *added: Fault) -> Scenario:
    return replace(scenario, faults=(*scenario.faults, *added))


def _victim(scenario: Scenario, source: random.Random) -> NodeId:
    """The one node that may lose synced data."""
    return next((fault.node for fault in scenario.faults if isinstance(fault, COSTLY)), source.choice(node_names(3)))


def split(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, splits_ms=_times(source, 1, 3))


def move(scenario: Scenario, source: random.Random) -> Scenario:
    errands = [OperatorTask(at_ms, 1, source.randrange(12), source.randrange(12), False) for at_ms in _times(source, 2, 4)]
    return replace(scenario, limits=resized(scenario.limits, source.choice((4, 4, 5))), errands=tuple(errands))


def snapshot(scenario: Scenario, source: random.Random) -> Scenario:
    """Keep logs so short that a restarted node needs snapshots and history."""
    limits = replace(scenario.limits, every_entries=4, kept_entries=2, lagging_entries=2, checkpoints=True)
    crashes = [
        faults.Crash(at_ms, at_ms + source.randint(400, 1_500), source.choice(node_names(3)), "anywhere", 1.0, False)
        for at_ms in _times(source, 1, 3)
    ]
    return _with_faults(replace(scenario, limits=limits), *crashes)


def upload(scenario: Scenario, source: random.Random) -> Scenario:
    rate = max(scenario.limits.snapshot_bytes_per_second, FILE_BYTES_PER_SECOND_MIN)
    return replace(scenario, uploads=True, limits=replace(scenario.limits, snapshot_bytes_per_second=rate))


def archive(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, archive=replace(always(source, draw_archive), outlived=False))


def offloading(scenario: Scenario, source: random.Random) -> Scenario:
    plan, cold_ms = always(source, draw_archive), source.choice((100.0, 400.0))
    config = replace(plan.config, cold_after_ms=cold_ms, cold_bytes_min=0, base_every_ms=cold_ms)
    return replace(scenario, archive=replace(plan, config=config, request_ms=20.0, troubled=0.0, outlived=False))


def retention(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, history_ms=source.choice((100.0, 1_000.0)))


def erasure(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, erasures=True)


def export(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, transfers=True)


def edit(scenario: Scenario, source: random.Random) -> Scenario:
    return replace(scenario, operator_edits=True)


def deployment(scenario: Scenario, source: random.Random) -> Scenario:
    """Upgrade the ledgers, and roll out code to the other spaces. `AimedWorld` also deploys a new space."""
    upgrades_ms = _times(source, 1, 2)
    used = {(work.space, work.key) for work in scenario.work} | set(uploading.ALBUMS if scenario.uploads else ())
    if scenario.operator_edits:  # the operator expects an exact position, which an upgrade would advance
        used = {name for name in used if name[0] != CLOCK}
    rollouts = always(source, lambda streams: draw_rollouts(streams, {("text", "t"), *used}))
    work = (*scenario.work, *IdleWorkload(source, scenario.clients).draw_idle(upgrades_ms))
    return replace(scenario, upgrades_ms=upgrades_ms, rollouts=rollouts[:2], work=work)


def divergence(scenario: Scenario, source: random.Random) -> Scenario:
    victim = _victim(scenario, source)
    added = [faults.Divergence(at_ms, at_ms + 400, victim, source.random() < 0.3) for at_ms in _times(source, 1, 2)]
    return _with_faults(replace(scenario, thaws=True), *added)


def repair(scenario: Scenario, source: random.Random) -> Scenario:
    """Corrupt a node's data, and restart the node so that it notices."""
    victim, (at_ms,) = _victim(scenario, source), _times(source, 1, 1)
    families = source.choices((Family.RECORDS, Family.BUNDLES, Family.LOG, Family.HISTORY), (10, 4, 1, 1), k=4)
    flips = [faults.BitFlip(at_ms + place, at_ms + place, victim, family) for place, family in enumerate(families)]
    return _with_faults(scenario, *flips, faults.Crash(at_ms + len(flips), at_ms + 100, victim, "anywhere", 1.0, False))


def drain(scenario: Scenario, source: random.Random) -> Scenario:
    """Let the placement controller empty one node, and replace the replicas of a dead one."""
    limits = resized(scenario.limits, source.choice((4, 5)))
    placement = always(source, lambda streams: draw_placement(streams, limits.nodes, limits.replication_factor))
    dies_ms = round(source.uniform(300, scenario.lasts_ms))
    placement = replace(placement, dies_ms=dies_ms, standing=placement.standing or MembershipState.DECOMMISSIONING)
    return replace(scenario, limits=limits, placement=placement)


def membership(scenario: Scenario, source: random.Random) -> Scenario:
    """Add and remove nodes, instead of any other replica moves."""
    chosen = source.choice((MembershipScenario.GROW, MembershipScenario.REPLACE, MembershipScenario.RENEW))
    story = always(source, lambda streams: draw_story(streams, chosen))
    scenario = replace(scenario, limits=resized(scenario.limits, 3), errands=(), placement=None, bounds=())
    if chosen is MembershipScenario.RENEW:  # this scenario makes its own deployments
        scenario = replace(scenario, upgrades_ms=(), rollouts=(), bounds=(SHORT_TIMELINES,))
    return replace(scenario, story=story, faults=compatible(scenario.faults, story))


MECHANISMS: Final[dict[Callable[[Scenario, random.Random], Scenario], int]] = {
    split: 8,
    move: 6,
    snapshot: 5,
    upload: 4,
    archive: 2,
    offloading: 4,
    retention: 2,
    erasure: 3,
    export: 2,
    edit: 1,
    deployment: 4,
    divergence: 2,
    repair: 2,
    drain: 2,
    membership: 1,
}
"""The weight of each mechanism. They are added in this order, because later ones adapt to earlier ones."""
