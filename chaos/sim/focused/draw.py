"""Generates a focused scenario. An ordinary seed has a little of everything, and a focused one has a lot of a few things.

Features, mechanisms and sites rotate with the seed, so a short sweep visits them all, wherever it starts.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import count
from typing import Final

from chaos.plans.disasters import Action, Step
from chaos.plans.faults import SAFETY_MS
from chaos.plans.focus import Focus
from chaos.plans.operations import ScheduledOperation
from chaos.sim import workload
from chaos.sim.aimed.mechanisms import always, erasure, retention, split, upload
from chaos.sim.aimed.world import RARE_SCANS
from chaos.sim.buggify import SITES, deep_pipeline, early_housekeeping
from chaos.sim.disasters.draw import draw_custody
from chaos.sim.fault_plan import with_index_rot
from chaos.sim.focused.tracks import TRACKS, depositions, leader_pauses, ordinary_faults, outages, severed_leaders, spans
from chaos.sim.operator import OperatorTask
from chaos.sim.randomness import Streams
from chaos.sim.scenario import Limits, Scenario, draw_limits, node_names, resized, with_help_desk
from chaos.sim.store import draw_archive
from cluster.foundation.session.operations import Kind

FOCUSED_MARKS: Final = (
    *("branches", "nodes_destroyed", "messages_withheld", "deletions_judged", "shards_divided", "moves_done", "archive_gaps"),
    *("files_hung", "erasures", "recoveries"),
)
CLIENTS: Final = 2
WRITE_EVERY_MS: Final = 80.0
BURST_WRITES: Final = 16
BURST_GAP_MS: Final = 0.5
FEATURES: Final[dict[str, Callable[[random.Random], tuple[ScheduledOperation, ...]]]] = {
    "sessions": lambda source: workload.Workload(source, CLIENTS).draw(),
    "alarms": lambda source: workload.AlarmWorkload(source, CLIENTS).draw_clocks(),
    "presence": lambda source: workload.PresenceWorkload(source, CLIENTS).draw_notes(),
    "connections": lambda source: workload.ConnectionWorkload(source, CLIENTS).draw_lobby(),
    "links": lambda source: workload.LinkWorkload(source, CLIENTS).draw_mirrors(),
    "sends": lambda source: workload.PurseWorkload(source, CLIENTS).draw_purses(),
    "tallies": lambda source: workload.TallyWorkload(source, CLIENTS).draw_tallies(),
    "aggregates": lambda source: workload.AggregateWorkload(source, CLIENTS).draw_scores(),
    "balances": lambda source: workload.BalanceWorkload(source, CLIENTS).draw_tills(),
    "workers": lambda source: workload.WorkerWorkload(source, CLIENTS).draw_kiosks(),
    "flows": lambda source: workload.FlowWorkload(source, CLIENTS).draw_errands(),
}


def move(scenario: Scenario, source: random.Random) -> Scenario:
    """Move replicas to a spare node, one after another."""
    times = [start for start, _ in spans(source, source.choice((700.0, 2_500.0)))]
    errands = [OperatorTask(at_ms, 1, source.randrange(12), source.randrange(12), False) for at_ms in times]
    return replace(scenario, limits=resized(scenario.limits, 4), errands=tuple(errands))


def archive(scenario: Scenario, source: random.Random) -> Scenario:
    """Archive to a store that is often unavailable, with a backlog limit that such an outage can exceed."""
    plan = always(source, draw_archive)
    config = replace(plan.config, backlog_bytes=source.choice((500, 2_000, plan.config.backlog_bytes)))
    away_ms = tuple(spans(source, source.choice((300.0, 1_200.0)), 1_000.0))[source.randrange(2) :]
    plan = replace(plan, config=config, away_ms=away_ms, request_ms=min(plan.request_ms, 20.0), restored=False)
    return replace(scenario, archive=plan, bounds=(RARE_SCANS,))


def replication(scenario: Scenario, source: random.Random) -> Scenario:
    """Add nothing to the appends, snapshots and history transfers of every seed."""
    return scenario


MECHANISMS: Final = (split, move, archive, upload, erasure, replication)
SECOND_MECHANISMS: Final = (split, move, move, archive, retention)
SECOND_MECHANISM_SHARE: Final = 0.4
ROLES: Final = "roles"
"""The subject of the seeds that have a help desk instead of a feature."""
ROLES_EVERY: Final = 7
RECOVERIES_EVERY: Final = 13
"""These periods and the numbers of features, mechanisms and sites are coprime, so all their combinations occur."""


def draw_focused(seed: int) -> Scenario:
    """Draw the scenario of a seed."""
    streams = Streams(seed)
    source = streams.named("focus")
    if seed % RECOVERIES_EVERY == 0:
        return _recoveries(seed, source)
    feature = ROLES if seed % ROLES_EVERY == 0 else list(FEATURES)[seed % len(FEATURES)]
    work = (*_work_of(feature, source), *_steady_writes(source))
    scenario = Scenario(seed, _limits(streams), CLIENTS, (), tuple(sorted(work, key=lambda each: each.at_ms)))
    if feature == ROLES:
        scenario = with_help_desk(scenario)
    mechanisms = [MECHANISMS[seed % len(MECHANISMS)]]
    if source.random() < SECOND_MECHANISM_SHARE:
        mechanisms.append(source.choice(SECOND_MECHANISMS))
    for add in mechanisms:
        scenario = add(scenario, streams.named(f"focus/{add.__name__}"))
    tracks = [track for track, share in TRACKS.items() if source.random() < share] or [outages]
    if feature == ROLES and source.random() < 0.5:
        tracks.append(severed_leaders)
    drawn = [fault for track in tracks for fault in track(scenario, streams.named(f"focus/{track.__name__}"))]
    if feature == "aggregates":
        drawn += with_index_rot((), streams, node_names(scenario.nodes))
    sites = [list(SITES)[seed % len(SITES)], source.choice(list(SITES))]
    if move in mechanisms:  # a node examines its retired copies only once a second
        sites.append(early_housekeeping.__name__)
    if deep_pipeline.__name__ in sites:
        scenario = _with_bursts(scenario, streams.named("focus/bursts"))
    subjects = dict.fromkeys((feature, *[each.__name__ for each in (*mechanisms, *tracks)], *sites))
    return replace(scenario, faults=tuple(sorted(drawn, key=lambda fault: fault.start_ms)), focus=Focus(tuple(subjects)))


def _work_of(feature: str, source: random.Random) -> tuple[ScheduledOperation, ...]:
    """Draw a light workload for a feature, because a busy one costs as much as several further seeds."""
    if feature == ROLES:
        return ()  # the help desk has its own clients
    return min([always(source, lambda each: FEATURES[feature](each.named("feature"))) for _ in range(3)], key=len)


def draw_revocations(seed: int) -> Scenario:
    """Draw a help desk alone, under faults that outlast the bound on revocation. It has no branches."""
    streams = Streams(seed)
    source = streams.named("focus")
    scenario = with_help_desk(Scenario(seed, _limits(streams), 1, (), (), focus=Focus((ROLES,), branches=False)))
    for add in (split, move):
        if source.random() < 0.3:
            scenario = add(scenario, streams.named(f"focus/{add.__name__}"))
    shares = {severed_leaders: 0.5, outages: 0.25, leader_pauses: 0.25, depositions: 0.15, ordinary_faults: 0.25}
    tracks = [track for track, share in shares.items() if source.random() < share] or [severed_leaders]
    drawn = [fault for track in tracks for fault in track(scenario, streams.named(f"focus/{track.__name__}"))]
    return replace(scenario, faults=tuple(sorted(drawn, key=lambda fault: fault.start_ms)))


def draw_slow_revocations(seed: int) -> Scenario:
    """Draw a help desk whose organizations have slow views. Half of the seeds have no fault, and half have pauses."""
    source = Streams(seed).named("slow views/whether")
    scenario = replace(draw_revocations(seed), slow_views=True, pauses=source.random() < 0.5)
    return scenario if source.random() < 0.5 else replace(scenario, faults=())


def draw_steady(seed: int) -> Scenario:
    """Draw only what all focused scenarios have in common: a small cluster under steady writes. It has no branches."""
    streams = Streams(seed)
    return Scenario(seed, _limits(streams), CLIENTS, (), tuple(_steady_writes(streams.named("focus"))), sites=False)


def _limits(streams: Streams) -> Limits:
    """Three nodes with one data shard, whose log is so short that a brief outage requires a snapshot."""
    pick = streams.named("focus/limits").choice
    return replace(
        resized(draw_limits(streams, clients=CLIENTS, leased=0.0), 3),
        shards=1,
        election_timeout_ms=300.0,
        heartbeat_ms=60.0,
        every_entries=4,
        kept_entries=2,
        lagging_entries=pick((2, 8)),
        checkpoints=True,
        sessions_max=64,  # operators expect the original response to a late retry
        entry_cost_ms=pick((0.0, 0.0, 6.0)),
        drift=(1.0,) * 3,
        invariants_checked=False,
    )


def _steady_writes(source: random.Random) -> Iterator[ScheduledOperation]:
    """Keep the log growing, with a few documents that a split can separate."""
    keys, at_ms, numbers = ("s0", "s1", "s2"), 60.0, count(1_000_000)
    for key in keys:
        yield ScheduledOperation(20.0, 0, Kind.CREATE, "ledger", key, "", b'{"first":0}')
    while at_ms < SAFETY_MS:
        client, payload = source.randrange(CLIENTS), b'{"number":%d}' % next(numbers)
        yield ScheduledOperation(round(at_ms, 1), client, Kind.SEND, "ledger", source.choice(keys), "append", payload)
        at_ms += source.expovariate(1 / WRITE_EVERY_MS)


def _with_bursts(scenario: Scenario, source: random.Random) -> Scenario:
    """Add writes that follow each other faster than they can commit. Steady writes would overlap only during faults."""
    work, numbers = list(scenario.work), count(2_000_000)
    for start_ms, _ in spans(source, 300.0):
        client = source.randrange(CLIENTS)
        for offset in range(BURST_WRITES):
            at_ms = round(start_ms + offset * BURST_GAP_MS, 1)
            work.append(
                ScheduledOperation(at_ms, client, Kind.SEND, "ledger", "s0", "append", b'{"number":%d}' % next(numbers))
            )
    limits = replace(scenario.limits, client_window=BURST_WRITES, sync_ms=3.0)
    return replace(scenario, limits=limits, work=tuple(sorted(work, key=lambda each: each.at_ms)))


def _recoveries(seed: int, source: random.Random) -> Scenario:
    """Lose a majority and recover three times in a row. A composed seed does that at most twice."""
    actions: list[Action] = []
    for _ in range(3):
        actions += [Action.JOIN, Action.JOIN, Action.WAIT] if actions else []
        actions += source.sample((Action.WRITE, Action.SPLIT, Action.CUT_OFF, Action.ELECT), source.randint(0, 2))
        actions += [Action.DESTROY, Action.RECOVER]
    scenario = draw_custody(seed)
    assert scenario.disasters is not None
    plan = replace(scenario.disasters, steps=tuple(Step(action, source.getrandbits(32)) for action in actions), repaired=False)
    return replace(scenario, limits=resized(scenario.limits, 3), disasters=plan, focus=Focus(("recoveries",)))
