"""Generates the privacy scenario of a seed: every action in every circumstance, with random filler steps and faults."""

from __future__ import annotations

import random
from dataclasses import replace

from chaos.plans.privacy import RESUMING, Circumstance, Episode, Interruption, PrivacyPlan, Step
from chaos.sim.disasters.draw import ORDINARY
from chaos.sim.fault_plan import Theme, draw_faults
from chaos.sim.privacy.actions import ACTIONS, CONTROL, PLACES, Action, write
from chaos.sim.privacy.model import admits_after, hidden_steps
from chaos.sim.privacy.visitors import GROUP_CREDIT_BYTES
from chaos.sim.randomness import Streams
from chaos.sim.scenario import PATIENT_MS, Limits, Scenario, draw_limits, node_names, resized
from cluster.documents.runtime import Settings
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.model.entries import COMMANDS_MAX
from cluster.shard.reads.viewers import WatchGroupLimits

INTERRUPTIONS = (None, *Interruption)
"""Consecutive seeds cycle through these."""
FAULTY = 0.4
"""Share of the seeds with random faults and BUGGIFY sites."""
REPEATED = 0.1
"""Share of the seeds whose first world is rerun even if the two worlds agree."""
PIPELINED = 0.3
"""Share of the episodes whose owner pipelines its commands, so that a script may run within one batch."""


def draw_privacy(seed: int) -> Scenario:
    """The scenario of a seed."""
    streams = Streams(seed)
    source = streams.named("privacy")
    limits = _draw_limits(streams, source)
    faulty, repeated = source.random() < FAULTY, source.random() < REPEATED
    drawn = draw_faults(streams, node_names(limits.nodes), 1, Theme.MIXED, steady=False) if faulty else ()
    episodes = tuple(
        _draw_episode(streams.named(f"privacy/{name}/{circumstance}"), name, action, circumstance)
        for name, action in (ACTIONS | {"shown": CONTROL}).items()
        for circumstance in Circumstance
    )
    plan = PrivacyPlan(episodes, INTERRUPTIONS[seed % len(INTERRUPTIONS)], repeated)
    faults = tuple(fault for fault in drawn if isinstance(fault, ORDINARY))
    return Scenario(seed, limits, 0, faults, (), sites=faulty, privacy=plan)


def _draw_limits(streams: Streams, source: random.Random) -> Limits:
    """Generate limits. Those that only slow down Raft are large here, to keep each world cheap."""
    return replace(
        resized(draw_limits(streams, clients=1, leased=0.0), 3),
        shards=1,
        append_bytes_max=1 << 20,
        tail_bytes_max=1 << 20,
        every_entries=64,
        snapshot_chunk_bytes=CHUNK_BYTES,
        commands_max=COMMANDS_MAX,
        cache_bytes_max=source.choice((1 << 17, 1 << 24, 1 << 24)),
        change_ring_bytes=source.choice((1024, 1 << 18, 1 << 18)),
        sessions_max=Settings().sessions_max,
        client_window=16,
        watch_credit_bytes=1,  # visitors set their own credit; this signals to other checkers that viewers may lag
        operation_timeout_ms=PATIENT_MS,
        entry_cost_ms=0.0,
        invariants_checked=False,
        watch_group_limits=WatchGroupLimits(viewers_min=1, joining_bytes=GROUP_CREDIT_BYTES // 2),
    )


def _draw_episode(source: random.Random, name: str, action: Action, circumstance: Circumstance) -> Episode:
    without_arguments = "room" if circumstance is Circumstance.CHANGES_ARGUMENTS else ""
    space = source.choice([space for space in action.spaces if space != without_arguments])
    steps = list(action.steps)
    for _ in range(source.choice((0, 0, 1, 2))):
        steps.insert(source.randint(0, len(steps)), write(source.choice(PLACES[space])))
    hidden = hidden_steps(steps)
    assert action is CONTROL or hidden, "an action without a secret would check nothing"
    pipelined = source.random() < PIPELINED
    for index, step in enumerate(steps):
        values = _draw_values(source, index, step, differ=index in hidden or action is CONTROL)
        follows_owner = index > 0 and not step.by_viewer and not steps[index - 1].by_viewer
        steps[index] = replace(step, values=values, pipelined=pipelined and follows_owner)
    watched = 0 if action is CONTROL else _draw_start(source, steps, min(hidden), circumstance)
    interrupted = source.choice((watched, len(steps))) if pipelined else source.randint(watched, len(steps))
    parts = steps[:watched], steps[watched:interrupted], steps[interrupted:]
    return Episode(name, circumstance, space, *map(tuple, parts))


def _draw_start(source: random.Random, steps: list[Step], first_secret: int, circumstance: Circumstance) -> int:
    """The number of steps that run before any watch opens: none, those through the first secret, or any number but all."""
    start = source.choice((0, first_secret + 1, source.randrange(len(steps))))
    can_watch = circumstance in RESUMING or admits_after(steps[:start])
    return start if start < len(steps) and can_watch else 0


def _draw_values(source: random.Random, index: int, step: Step, *, differ: bool) -> tuple[str | int, ...]:
    """The value of a step in each world. Both have the same length in every encoding, because sizes affect a run's timing."""
    if not step.slot:
        return ()
    numbers = source.sample(range(20_000, 30_000), 2)
    values = [number if step.slot == "by" else f"{index}-{number}" for number in numbers]
    return values[0], values[differ]
