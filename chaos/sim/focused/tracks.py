"""Generates the faults of a focused scenario. A *track* repeats one kind of fault from the start of the run to its end.

No track destroys synced data, so the node that a branch destroys is the only loss.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import permutations
from typing import Final

from chaos.plans import faults
from chaos.plans.faults import CRASH_POINTS, SAFETY_MS, Fault
from chaos.sim.disasters.injector import links_of
from chaos.sim.fault_plan import GENERATORS
from chaos.sim.scenario import Scenario, node_names

_ORDINARY: Final = (
    *("leader_crash", "leader_cut", "power_loss", "pause", "flapping", "slow", "congested", "unruly", "break", "slow_sync"),
    *("disk_stalls", "client_restart", "long_step"),
)


def spans(source: random.Random, mean_ms: float, gap_ms: float = 0.0) -> Iterator[tuple[float, float]]:
    """Yield consecutive periods that fill the safety phase, with up to `gap_ms` between them."""
    start = source.uniform(100.0, 400.0)
    while start < SAFETY_MS - 1.0:
        end = min(start + mean_ms * source.uniform(0.4, 1.6), SAFETY_MS)
        yield round(start), round(end)
        start = end + 1.0 + source.uniform(0.0, gap_ms)


def outages(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Crash or partition one node at a time, so that a majority keeps working and that node falls behind."""
    names = node_names(scenario.nodes)
    for span in spans(source, source.choice((300.0, 900.0, 900.0)), source.choice((30.0, 400.0))):
        name = source.choice(names)
        if source.random() < 0.5:
            yield faults.Crash(*span, name, source.choice(CRASH_POINTS), source.choice((0.0, 1.0)), False)
        else:
            yield faults.Partition(*span, tuple(links_of(name, names)), 50.0)


def severed_leaders(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Partition the leaders of two data shards from each other for seconds, while both go on leading."""
    way = source.choice(("both", "inward", "outward"))
    yield faults.LeadersCut(round(source.uniform(50.0, 800.0)), SAFETY_MS, 1, 2, way, source.choice((50.0, 5_000.0)))


def leader_pauses(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Pause the leader of a data shard for seconds, or block a node for as long while it keeps sending heartbeats."""
    for span in spans(source, 1_500.0, 600.0):
        if source.random() < 0.5:
            yield faults.LeaderPause(*span, source.randint(1, scenario.limits.shards))
        else:
            yield faults.LongStep(*span, source.choice(node_names(scenario.nodes)))


def starvation(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Withhold one kind of message from one node or all."""
    names = node_names(scenario.nodes)
    weights = {
        "entries": 4,
        "history": 4,
        "files": 6 if scenario.uploads else 0,
        "snapshots": 1,
        "membership": 1,
        "metadata": 1,
    }
    (kind,) = source.choices(list(weights), list(weights.values()))
    for span in spans(source, source.choice((800.0, SAFETY_MS)), 200.0):
        # A majority needs entries and files, or nothing would be acknowledged.
        for name in [source.choice(names)] if kind in ("entries", "files") or source.random() < 0.3 else names:
            yield faults.Starve(*span, name, kind)


def depositions(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Partition each leader until it is replaced. With a slow clock, it keeps appending entries that will be overwritten."""
    for span in spans(source, 600.0, source.choice((0.0, 200.0))):
        yield faults.LeaderCut(*span, 1, source.choice((1.0, 0.2, 0.2)))


def double_failovers(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Partition a leader and restart its successor, so that the first leader returns with a long log that is two terms old."""
    for start, end in spans(source, 1_800.0, 200.0):
        yield faults.LeaderCut(start, end, 1, 0.2)
        if (at_ms := start + source.randint(450, 700)) < end:
            yield faults.LeaderCrash(at_ms, min(at_ms + 50.0, end), 1, "anywhere", 1.0)


def failed_elections(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Restart each leader, and withhold all votes for several election timeouts."""
    for start, end in spans(source, 1_200.0, 1_000.0):
        yield faults.LeaderCrash(start, min(start + 50.0, end), 1, "anywhere", 1.0)
        yield from (faults.Starve(start, end, name, "votes") for name in node_names(scenario.nodes))


def unruly_network(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Lose, duplicate and delay frames on all links, so that responses arrive in later terms."""
    links = tuple(permutations(node_names(scenario.nodes), 2))
    yield faults.Unruly(100.0, SAFETY_MS, links, source.choice((0.02, 0.3)), 0.3, 0.3, source.choice((300.0, 900.0)), False)


def client_breaks(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Break the streams of clients."""
    for start, _ in spans(source, source.choice((150.0, 500.0))):
        yield faults.ClientBreak(start, start, source.randrange(scenario.clients))


def ordinary_faults(scenario: Scenario, source: random.Random) -> Iterator[Fault]:
    """Inject one kind of fault twice as often as an ordinary seed does."""
    generate = GENERATORS[source.choice(_ORDINARY)]
    for _ in range(2):
        yield from generate(source, node_names(scenario.nodes), scenario.clients)


TRACKS: Final = {
    outages: 0.55,
    starvation: 0.5,
    client_breaks: 0.5,
    ordinary_faults: 0.3,
    depositions: 0.1,
    double_failovers: 0.05,
    failed_elections: 0.05,
    unruly_network: 0.05,
}
"""The share of seeds that have each track."""
