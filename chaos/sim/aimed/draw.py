"""Generates the scenario of an aimed seed: a light workload, a few mechanisms, and triggers on a random subset of all steps.

A step's chance of a trigger does not depend on how short it is. Most triggers never fire, because their mechanism does not
run in that seed.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

from chaos.plans.aimed import Action, AimedPlan, Target, Trigger
from chaos.plans.operations import ScheduledOperation
from chaos.sim import workload
from chaos.sim.aimed.mechanisms import MECHANISMS, always
from chaos.sim.aimed.steps import STEPS
from chaos.sim.bounds import draw_bounds
from chaos.sim.randomness import Streams
from chaos.sim.scenario import LEASES, Limits, Scenario, draw_limits, resized

AIMED_MARKS: Final = (*[f"at_{step}" for step in STEPS], *[action.mark for action in Action])
CLIENTS: Final = 2
MECHANISMS_PER_SEED: Final = 3
ARCHIVED: Final = frozenset(("upload", "retention", "erasure"))
"""The mechanisms that have additional steps if there is an archive."""
ARCHIVED_SHARE: Final = 0.2
SAFETY_PHASES_MS: Final = (6_000.0, 6_000.0, 8_000.0, 16_000.0)
"""Longer than in ordinary seeds, so that triggers also hit retries, and faults outlast timeouts."""
TRIGGERED: Final = (0.08, 0.16, 0.3)
"""The shares of the steps that have triggers in one seed."""
FREQUENT: Final = re.compile(r"_(request_vote|reach|forward|reset|create|send|list|read|watch|written|saved|amnesia)")
"""Steps that occur without any mechanism. They would otherwise fire half of all triggers."""
FREQUENT_WEIGHT: Final = 0.2
TINY_BOUNDS: Final = 0.5
"""The share of seeds with tiny bounds, which divide mechanisms into more steps."""
_WEIGHTS: Final = {
    Action.CRASH: 4,
    Action.HOLD: 4,
    Action.FILL_DISK: 3,
    Action.CHANGE_LEADER: 3,
    Action.SPLIT: 2,
    Action.MOVE: 2,
}
"""The weights of actions, where they are not 1."""
_FEATURES: Final[tuple[Callable[[random.Random], tuple[ScheduledOperation, ...]], ...]] = (
    lambda source: workload.AlarmWorkload(source, CLIENTS).draw_clocks(),
    lambda source: workload.AlarmWorkload(source, CLIENTS).draw_lone_alarms(),
    lambda source: workload.PresenceWorkload(source, CLIENTS).draw_notes(),
    lambda source: workload.ConnectionWorkload(source, CLIENTS).draw_lobby(),
    lambda source: workload.LinkWorkload(source, CLIENTS).draw_mirrors(),
    lambda source: workload.PurseWorkload(source, CLIENTS).draw_purses(),
    lambda source: workload.TallyWorkload(source, CLIENTS).draw_tallies(),
    lambda source: workload.AggregateWorkload(source, CLIENTS).draw_scores(),
    lambda source: workload.WorkerWorkload(source, CLIENTS).draw_kiosks(),
    lambda source: workload.FlowWorkload(source, CLIENTS).draw_errands(),
)
"""The workloads of document features, whose state each mechanism must preserve. A seed has one."""


def draw_aimed(seed: int) -> Scenario:
    """Draw the scenario of a seed."""
    streams = Streams(seed)
    source = streams.named("aimed")
    chosen: set[str] = set()
    while len(chosen) < MECHANISMS_PER_SEED:
        chosen.add(source.choices(list(MECHANISMS), list(MECHANISMS.values()))[0].__name__)
    if chosen & ARCHIVED and source.random() < ARCHIVED_SHARE:
        chosen.add("archive")
    lasts_ms = source.choice(SAFETY_PHASES_MS)
    plan = AimedPlan(tuple(sorted(chosen)), tuple(_triggers(streams, lasts_ms)), lasts_ms)
    bounds = always(source, draw_bounds) if source.random() < TINY_BOUNDS else ()
    scenario = Scenario(seed, _limits(streams), CLIENTS, (), _work(streams), sites=False, bounds=bounds, aimed=plan)
    for add in MECHANISMS:
        if add.__name__ in chosen:
            scenario = add(scenario, streams.named(f"aimed/{add.__name__}"))
    return replace(scenario, work=tuple(sorted(scenario.work, key=lambda each: each.at_ms)))


def _limits(streams: Streams) -> Limits:
    limits, pick = draw_limits(streams, clients=CLIENTS, leased=LEASES), streams.named("aimed/limits").choice
    return replace(
        resized(limits, pick((3, 3, 4))),
        shards=pick((1, 1, 1, 2)),
        sessions_max=64,  # operators expect the original response to a late retry
        invariants_checked=False,
        snapshot_bytes_per_second=pick((60_000, limits.snapshot_bytes_per_second)),
    )


def _work(streams: Streams) -> tuple[ScheduledOperation, ...]:
    source = streams.named("aimed/work")
    feature = source.choice(_FEATURES)
    main = min((workload.Workload(source, CLIENTS).draw() for _ in range(3)), key=len)
    return (*main, *always(source, lambda each: feature(each.named("feature"))))


def _triggers(streams: Streams, phase_ms: float) -> Iterator[Trigger]:
    source = streams.named("aimed/triggers")
    share, actions = source.choice(TRIGGERED), source.sample(list(Action), len(Action) // 2)
    weights = [_WEIGHTS.get(action, 1) for action in actions]
    for step in STEPS:
        if source.random() >= share * (FREQUENT_WEIGHT if FREQUENT.search(step) else 1.0):
            continue
        pick = source.choice
        skips, times = source.randrange(pick((1, 2, 4, 12))), pick((1, 1, 1, 3))
        # Further actions at the same step take effect while the first one has stalled the mechanism.
        for place, action in enumerate(source.choices(actions, weights, k=pick((1, 2, 2, 3)))):
            delay_ms = pick((0.0, 0.0, 3.0, 30.0, 300.0)) if place else 0.0
            lasts_ms = round(source.uniform(0.3, 1.0) * pick((60.0, 400.0, 400.0, 1_200.0, 1_200.0, 3_000.0, phase_ms)))
            yield Trigger(step, action, pick((Target.NODE, Target.NODE, *Target)), skips, times, delay_ms, lasts_ms)
