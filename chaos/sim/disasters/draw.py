"""Generates the scenario for a seed with random or composed disasters, or for a single episode."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from dataclasses import replace

from chaos.plans import faults
from chaos.plans.disasters import (
    Action,
    ArchiveExchanged,
    Blow,
    Change,
    CommandHalts,
    CommandRunsAway,
    Disaster,
    DisasterPlan,
    EverythingLost,
    MajorityLost,
    OnlyVoterLost,
    Scripted,
    SourceLost,
    Step,
)
from chaos.sim.bounds import Bound
from chaos.sim.disasters.episodes import EPISODES, OLD_CODE, OLD_COMMANDS, SMALL_BACKLOG, SMALL_LOGS
from chaos.sim.fault_plan import Theme, draw_faults
from chaos.sim.old_code import SHORT_TIMELINES
from chaos.sim.randomness import Streams
from chaos.sim.scenario import Limits, Scenario, draw_limits, node_names, resized
from chaos.sim.store import ArchivePlan
from cluster.documents.runtime import Settings
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.model.entries import COMMANDS_MAX
from cluster.shard.placement.rules import PlacementRules

ARCHIVED = 0.8
"""The fraction of seeds that have an archive."""
SCRIPTED = 0.2
"""The fraction of seeds that begin with an episode."""
RUNAWAYS = 0.3
"""The fraction of seeds without an episode that have a runaway command."""
SOURCES_LOST = 0.3
"""In runs with an archive, the probability that a lost majority is followed by the loss of a recovery's source."""
ONLY_VOTERS_LOST = 0.25
"""For seeds that begin with a lost majority, the probability that the survivor misses a split and a source is lost next."""
ENTRY_BY_ENTRY = Bound("node.core.archiving.logs", "READ_BYTES", 1)
"""Without this bound, the short log of a run would fit into one archive object, regardless of the configured object size."""
ROW_BY_ROW = Bound("node.core.archiving.history", "OBJECT_BYTES", 1)
BRIEF_HISTORY_SEARCH = Bound("node.core.snapshot.history", "IN_VAIN_PATIENCES", 1)
"""A shard that was loaded from the archive cannot split until it has stopped searching for its command history."""
FAULTY = 0.4
"""The fraction of seeds without an episode that also have ordinary faults."""
ORDINARY = (faults.Crash, faults.LeaderCrash, faults.PowerLoss, faults.Pause, faults.Partition, faults.Slow, faults.Break)
"""Transient faults that destroy no synced data."""
RULES = PlacementRules(dead_after_ms=1_500.0, warm_up_ms=1_000.0, balance_after_ms=60_000.0, away_share_max=0.4)
EPISODE_DEAD_AFTER_MS = 8_000.0
"""The placement controller must not replace a replica while an episode keeps it partitioned."""
EPISODE_REPAIR_MS = 15_000.0
COMPOSED_DEAD_AFTER_MS = 4_000.0
PREPARATIONS = {
    Action.SPLIT: 12,
    Action.HOLD: 3,
    Action.CUT_OFF: 1,
    Action.BURST: 2,
    Action.WAIT: 2,
    Action.RELEASE: 2,
    Action.MOVE: 1,
    Action.ELECT: 1,
    Action.DEPLOY: 1,
    Action.RETAIN: 2,
}
"""The weights of the actions between the losses of a composed run."""
STOPS = (Action.HALT, Action.HALT, Action.CORRUPT_LOG, Action.CORRUPT_DOCUMENT)
STOPPING = 0.5
"""The fraction of composed seeds that stop replicas."""
SYSTEM_STOPPING = 0.25
"""The fraction of those seeds that also stop replicas of the system shard."""
RETIREMENTS = {Action.MOVE: 5, Action.SPLIT: 3, Action.CUT_OFF: 2, Action.STALL_HISTORY: 2, Action.RECONNECT: 1}
"""The weights of the actions that precede a loss in the custody suite."""
LOSSES = (
    (Action.LOSE_NODE,),
    (Action.CUT_OFF, Action.WRITE, Action.CORRUPT_LOG, Action.RECONNECT),
    (Action.CUT_OFF, Action.WRITE, Action.CORRUPT_DOCUMENT, Action.DESTROY, Action.RECOVER),
    (Action.DESTROY, Action.RECOVER),
)
LAGGING = 0.3
"""The fraction of custody seeds in which a healthy follower misses entries or a large file from the start."""
BRIEF_CUSTODY = Bound("node.core.replicas.custody", "KEPT_MS", 3_000)


def draw_disasters(seed: int) -> Scenario:
    """Generate the scenario for a seed."""
    streams = Streams(seed)
    source = streams.named("disasters")
    limits = _draw_limits(streams, source)
    archive = _draw_archive(source) if source.random() < ARCHIVED else None
    disasters = [_draw_disaster(source, archived=archive is not None) for _ in range(source.choice((1, 2, 2, 3)))]
    disasters[0] = replace(disasters[0], interrupts=False, after_ms=round(source.uniform(300, 2_000)))
    if source.random() < RUNAWAYS:
        disasters.insert(source.randrange(len(disasters) + 1), _draw_runaway(source))
        disasters[0] = replace(disasters[0], interrupts=False)
    bounds: tuple[Bound, ...] = ()
    for place, disaster in reversed(list(enumerate(disasters))):
        if archive is not None and isinstance(disaster, MajorityLost) and source.random() < SOURCES_LOST:
            lost = SourceLost(after_ms=0.0, interrupts=True, objects=source.choice((1, 2, 4)), alone=source.random() < 0.5)
            disasters.insert(place + 1, lost)
            config = replace(archive.config, object_bytes=source.choice((500, 2_000)))
            archive, bounds = replace(archive, config=config, request_ms=min(archive.request_ms, 20.0)), (ENTRY_BY_ENTRY,)
    if isinstance(first := disasters[0], MajorityLost) and source.random() < ONLY_VOTERS_LOST:
        first = replace(first, behind_ms=700.0, missed=(Change.SPLIT, Change.CHILD_MOVED), more=0)
        disasters[:1] = first, OnlyVoterLost(after_ms=0.0, interrupts=True, patience_ms=source.choice((0.0, 100.0, 300.0)))
        limits = resized(limits, 4)  # only one replica of the child is outside the parent's voters, so it also loses its quorum
    plan = DisasterPlan(tuple(disasters), RULES, source.random() < 0.7, source.choice((0.0, 0.0, 0.15)))
    drawn = draw_faults(streams, node_names(limits.nodes), 1, Theme.MIXED, steady=False) if source.random() < FAULTY else ()
    ordinary = tuple(fault for fault in drawn if isinstance(fault, ORDINARY))
    scenario = Scenario(seed, limits, 0, ordinary, (), archive=archive, bounds=bounds, disasters=plan)
    if source.random() >= SCRIPTED:
        return scenario
    episode = source.choice(sorted(EPISODES))
    later = [_draw_disaster(source, archived=EPISODES[episode].archive is not None) for _ in range(source.choice((0, 1)))]
    return _with_episode(scenario, episode, replace(plan, disasters=tuple(later)))


def draw_episode(episode: str, seed: int) -> Scenario:
    """Generate a scenario that runs only one episode. The seed varies only the timing."""
    plan = DisasterPlan((), RULES, uses_archive=True, impatience=0.0, busy=False, repair_ms=EPISODE_REPAIR_MS)
    return _with_episode(Scenario(seed, _plain_limits(), 0, (), (), sites=False), episode, plan)


def draw_composed(seed: int) -> Scenario:
    """Generate a scenario that composes disasters from small actions."""
    scenario, source = draw_without_stops(seed), Streams(seed).named("composed/stops")
    if source.random() >= STOPPING:
        return scenario
    assert scenario.disasters is not None
    steps = tuple(_with_stops(scenario.disasters.steps, source))
    if source.random() < SYSTEM_STOPPING:
        steps = tuple(_with_system_stops(steps, source))
    # Only the reads after the repair show what a recovery has lost.
    return replace(scenario, disasters=replace(scenario.disasters, steps=steps, repaired=True))


def _with_stops(steps: tuple[Step, ...], source: random.Random) -> Iterator[Step]:
    """Yield the steps up to the last recovery, adding stops before splits and losses, and faults during recoveries."""

    def sometimes(chance: float, *actions: Action) -> list[Step]:
        return [Step(action, source.getrandbits(32)) for action in actions] if source.random() < chance else []

    last = max(place for place, step in enumerate(steps) if step.action is Action.RECOVER)
    has_split = False
    for step in steps[: last + 1]:
        if step.action is Action.SPLIT:
            yield from sometimes(0.15 if has_split else 0.8, source.choice(STOPS))
            has_split = True
        if step.action is Action.DESTROY:
            yield from sometimes(0.2 if has_split else 1.0, source.choice(STOPS), Action.WRITE)
            yield from sometimes(0.25, Action.STRAND, Action.LOSE_SOURCE) or [step, *sometimes(0.2, Action.LOSE_SOURCE)]
            yield from sometimes(0.35, Action.INTERRUPT)
            yield from sometimes(0.4, source.choice((Action.RESTART, Action.CORRUPT_LOG, Action.CORRUPT_DOCUMENT)))
            has_split = False
        elif step.action is not Action.CUT_OFF or source.random() < 0.5:  # a partition and a stop often leave no quorum
            yield step
    yield from [*sometimes(0.5, Action.WRITE), *sometimes(0.2, Action.CORRUPT_LOG), *sometimes(0.5, Action.RESTART)]


def _with_system_stops(steps: tuple[Step, ...], source: random.Random) -> Iterator[Step]:
    """Yield the steps, and corrupt a replica of the system shard after one or two of them."""
    places = source.sample(range(len(steps)), source.choice((1, 2)))
    for place, step in enumerate(steps):
        yield step
        if place in places:
            yield Step(Action.CORRUPT_SYSTEM, source.getrandbits(32))


def draw_without_stops(seed: int) -> Scenario:
    """Generate a composed scenario in which no replica is stopped."""
    source = Streams(seed).named("composed")
    steps = tuple([Step(action, source.getrandbits(32)) for action in _draw_actions(source)])
    rules = replace(RULES, dead_after_ms=COMPOSED_DEAD_AFTER_MS)
    plan = DisasterPlan((), rules, uses_archive=source.random() < 0.6, impatience=0.0, busy=False, steps=steps)
    plan = replace(plan, repaired=steps[-1].action is Action.RESTORE or source.random() < 0.15)
    kept = source.choice((2, 8, 64))
    limits = resized(_plain_limits(), source.choice((3, 4, 4, 5)))
    limits = replace(limits, shards=1, every_entries=2 * kept, kept_entries=kept, lagging_entries=kept)
    config = ArchiveConfig(
        every_ms=100.0, backlog_bytes=source.choice((1_000, 1 << 30)), base_commands=source.choice((4, 8, 1_000_000))
    )
    bounds: tuple[Bound, ...] = (BRIEF_HISTORY_SEARCH,)
    if source.random() < 0.25:
        config, bounds = replace(config, object_bytes=1_000), (*bounds, ENTRY_BY_ENTRY)
    archive = ArchivePlan(config, source.choice((1.0, 20.0)), 0.0, (), restored=False, outlived=False)
    return Scenario(seed, limits, 0, (), (), sites=False, archive=archive, bounds=bounds, disasters=plan)


def _draw_actions(source: random.Random) -> Iterator[Action]:
    """Yield rounds of preparations, a loss and its repair. In a uniform order, most steps would wait for a quorum."""

    def sometimes(action: Action, chance: float) -> list[Action]:
        return [action] if source.random() < chance else []

    def preparations() -> Iterator[Action]:
        for action in source.choices(list(PREPARATIONS), list(PREPARATIONS.values()), k=source.randint(1, 5)):
            yield action
            yield from sometimes(source.choice((Action.WRITE, Action.WRITE, Action.PAY)), 0.8)

    for number in range(source.choice((1, 1, 1, 2, 2))):
        if number:
            yield Action.JOIN
        yield from [*sometimes(Action.CUT_OFF, 0.4), *sometimes(Action.HOLD, 0.4), Action.WRITE]
        yield from preparations()
        yield from sometimes(Action.WAIT, 0.4)
        yield from [Action.DESTROY, *sometimes(Action.HOLD, 0.3), Action.RECOVER, *sometimes(Action.RECOVER, 0.7)]
        yield from sometimes(Action.WRITE, 0.6)
    yield from preparations()
    yield from [*sometimes(Action.RELEASE, 0.7), Action.WAIT]
    yield from sometimes(Action.RESTORE, 0.15)


def draw_custody(seed: int) -> Scenario:
    """Generate a composed scenario that retires replicas while their successors are incomplete, and then loses nodes."""
    source = Streams(seed).named("custody")
    actions: list[Action] = []
    for action in source.choices(list(RETIREMENTS), list(RETIREMENTS.values()), k=source.randint(1, 5)):
        actions += [Action.WRITE, action]
    actions += source.choice(LOSSES)
    actions += source.choices((Action.WAIT, Action.WRITE, Action.KEEP, Action.GIVE_UP), (3, 2, 2, 1), k=source.randint(0, 5))
    steps = tuple([Step(action, source.getrandbits(32)) for action in actions])
    if source.random() < LAGGING:
        steps = (Step(source.choice((Action.STALL_LOG, Action.STALL_FILE)), source.getrandbits(32)), *steps)
    rules = replace(RULES, dead_after_ms=COMPOSED_DEAD_AFTER_MS)
    plan = DisasterPlan((), rules, uses_archive=False, impatience=0.0, busy=False, steps=steps, checks_custody=True)
    limits = resized(_plain_limits(), source.choice((4, 4, 5)))
    limits = replace(limits, shards=1, every_entries=4, kept_entries=2, lagging_entries=2)
    archive = ArchivePlan(ArchiveConfig(every_ms=100.0), 1.0, 0.0, (), restored=False, outlived=False)
    bounds = (BRIEF_HISTORY_SEARCH, BRIEF_CUSTODY) if source.random() < 0.5 else (BRIEF_HISTORY_SEARCH,)
    return Scenario(seed, limits, 0, (), (), sites=False, archive=archive, bounds=bounds, disasters=plan)


def _plain_limits() -> Limits:
    return replace(
        _draw_limits(Streams(0), random.Random(0)),
        append_bytes_max=1 << 20,
        window_appends=4,
        tail_bytes_max=1 << 20,
        every_entries=16,
        kept_entries=8,
        lagging_entries=8,
        cache_bytes_max=1 << 20,
        drift=(1.0,),
        skew_ms=(0.0,),
        sync_ms=0.0,
        checkpoints=True,
        commands_max=COMMANDS_MAX,
        snapshot_chunk_bytes=CHUNK_BYTES,
    )


def _with_episode(scenario: Scenario, name: str, plan: DisasterPlan) -> Scenario:
    """Adapt a scenario to the cluster that an episode needs, and schedule the episode before the disasters of `plan`."""
    episode = EPISODES[name]
    archive = None if episode.archive is None else ArchivePlan(episode.archive, 1.0, 0.0, (), restored=False, outlived=False)
    plan = replace(
        plan,
        disasters=(Scripted(after_ms=0.0, episode=name), *plan.disasters),
        rules=replace(plan.rules, dead_after_ms=EPISODE_DEAD_AFTER_MS),
        uses_archive=episode.uses_archive,
        busy=plan.busy and not episode.quiet,
        repair_ms=plan.repair_ms + episode.extra_ms,
    )
    limits = replace(
        resized(scenario.limits, episode.nodes), shards=episode.shards, replication_factor=episode.replication_factor
    )
    # Scripts wait for the timers of nodes in simulated time, so no clock may be slower than that.
    limits = replace(limits, drift=tuple(max(1.0, rate) for rate in limits.drift))
    if episode.truncates or episode.archive is SMALL_BACKLOG:
        limits = replace(limits, checkpoints=True)  # the script waits for the log to be truncated
    if episode.archive is OLD_COMMANDS:
        scenario, limits = replace(scenario, history_ms=1_000.0), replace(limits, checkpoints=True)
    return replace(scenario, limits=limits, faults=(), archive=archive, bounds=_bounds_for(episode.archive), disasters=plan)


def _bounds_for(config: ArchiveConfig | None) -> tuple[Bound, ...]:
    if config is OLD_CODE:
        return (SHORT_TIMELINES,)
    if config is OLD_COMMANDS:
        return (ROW_BY_ROW,)
    return (ENTRY_BY_ENTRY,) if config is not None and config.object_bytes <= SMALL_LOGS.object_bytes else ()


def _draw_limits(streams: Streams, source: random.Random) -> Limits:
    limits = draw_limits(streams, clients=1, leased=0.0)
    return replace(
        limits,
        skew_ms=tuple(skew_ms / 10 for skew_ms in limits.skew_ms),  # a node whose clock is off by seconds cannot join
        shards=source.choice((1, 2, 2)),
        replication_factor=3,
        election_timeout_ms=500.0,
        heartbeat_ms=125.0,
        append_bytes_max=source.choice((4096, 1 << 20)),
        snapshot_chunk_bytes=source.choice((1024, CHUNK_BYTES)),
        sessions_max=Settings().sessions_max,
        entry_cost_ms=0.0,
        invariants_checked=False,
        leader_fault=None,
    )


def _draw_archive(source: random.Random) -> ArchivePlan:
    config = ArchiveConfig(
        every_ms=source.choice((100.0, 500.0, 1_500.0)),
        backlog_bytes=source.choice((3_000, 1 << 30, 1 << 30)),
        base_commands=source.choice((30, 1_000_000)),
    )
    return ArchivePlan(config, source.choice((1.0, 20.0, 200.0)), 0.0, (), restored=False, outlived=False)


def _draw_runaway(source: random.Random) -> CommandRunsAway:
    finishes = source.choice((0.0, 0.0, 0.4))
    blows = [
        (source.choice((2, 20, 60, 600)) * source.random(), source.choice(tuple(Blow)), source.random() < 0.6) for _ in range(3)
    ]
    return CommandRunsAway(
        after_ms=round(source.uniform(300, 1_500)),
        interrupts=source.random() < 0.3,
        needs=tuple(source.choice((0.1, 0.8, 3.0)) if source.random() < finishes else math.inf for _ in range(3)),
        times=source.choice((1, 1, 2, 4)),
        blows=tuple(blows[: source.randrange(4)]),
    )


def _draw_disaster(source: random.Random, *, archived: bool) -> Disaster:
    after_ms, interrupts = round(source.choice((30, 300, 1_500)) * source.random()), source.random() < 0.5
    away_ms = source.choice((0.0, 0.0, 1_000.0, 5_000.0))
    kind = source.choices(("majority", "halt", "exchange", "everything"), (4, 2, 1 * archived, 3 * archived))[0]
    if kind == "majority":
        behind_ms = source.choice((0.0, 700.0, 2_000.0))
        return MajorityLost(
            after_ms=after_ms,
            interrupts=interrupts,
            behind_ms=behind_ms,
            missed=tuple(change for change in Change if behind_ms and source.random() < 0.45),
            more=source.choice((0, 0, 1, 3)),
            store_away_ms=away_ms,
            bases_slow_ms=source.choice((0.0, 6_000.0)),
            silences=source.random() < 0.1,
            returns=source.random() < 0.2,
        )
    if kind == "halt":
        replicas, crashes = source.choice((1, 2, None)), source.random() < 0.5
        restarts, passes = source.random() < 0.5, source.random() < 0.3
        return CommandHalts(
            after_ms=after_ms, interrupts=interrupts, replicas=replicas, crashes=crashes, restarts=restarts, passes=passes
        )
    if kind == "exchange":
        return ArchiveExchanged(after_ms=after_ms, interrupts=interrupts, emptied=source.random() < 0.5)
    return EverythingLost(after_ms=after_ms, interrupts=interrupts, store_away_ms=away_ms)
