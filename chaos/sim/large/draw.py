"""Generates the scenario of a large cluster, which grows from a few nodes under load and then loses hosts and zones.

The cost of a run is proportional to its nodes and its heartbeats, so heartbeats are slow and all other delays are short.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from chaos.plans.faults import SAFETY_MS, Crash, Fault, LeaderCrash, Partition
from chaos.plans.large import LargePlan, Member
from chaos.plans.topology import Topology
from chaos.sim.bounds import Bound
from chaos.sim.network import SILENCE_MS
from chaos.sim.randomness import Streams
from chaos.sim.scenario import LEASE_DRIFT, LEASES, PATIENT_MS, Limits, Scenario, draw_limits, node_names, resized
from chaos.sim.workload import Workload
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.config import HEARTBEATS_MIN_PATIENT
from cluster.node.core.files import reconciler
from cluster.node.core.retention import history
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.placement.rules import PlacementRules

LARGE_MARKS: Final = ("nodes_joined", "placement_evens_out", "placement_inherited", "placement_rebuilds")
"""The rare events that these seeds should reach."""
NODES: Final = (25, 25, 25, 25, 26, 26, 27, 28, 30, 32, 38, 50)
"""Most seeds have few nodes, because the number of connections is quadratic."""
ROUTERS: Final = (0, 0, 1, 2)
HEARTBEAT_MS: Final = 500.0
LASTS_MS: Final = 9_000.0
SMALL_LASTS_MS: Final = 2_500.0
GROWTH_MS: Final = 300.0
"""Most nodes ask to join within this time."""
FAULTS_MS: Final = (1_000.0, 3_000.0)
"""The range of times at which faults begin. Early ones interrupt rebalancing."""
BOUNDS: Final = (
    Bound("node.core.placement.agent", "INTERVAL_MS", 200.0),
    Bound("node.core.files.reconciler", "LOOK_MS", reconciler.LOOK_MS),  # these runs have no files to scan for
    Bound("node.core.retention.history", "EVERY_MS", history.EVERY_MS),  # and their history does not expire
)


def draw_large(seed: int) -> Scenario:
    """Draw the large scenario of a seed."""
    streams = Streams(seed)
    source = streams.named("large")
    clients, initial = source.randint(3, 5), source.choice((3, 4, 4, 5, 6, 7))
    members = _members(streams.named("large/members"), initial)
    moves_max = source.choice((4, 8))
    rules = PlacementRules(
        dead_after_ms=source.choice((200.0, 900.0)),
        warm_up_ms=1_000.0,
        moves_in_max=moves_max,
        moves_out_max=moves_max,
        balance_after_ms=300.0,
        away_share_max=0.4,
    )
    work = Workload(streams.named("workload"), clients).draw()
    return Scenario(
        seed,
        _limits(streams, clients, initial, shards=source.randint(6, 10)),
        clients,
        tuple(sorted(_faults(streams.named("large/faults"), members), key=lambda fault: fault.start_ms)),
        tuple(replace(each, at_ms=each.at_ms * LASTS_MS / SAFETY_MS) for each in work),
        routers=streams.named("large/routers").choice(ROUTERS),
        sites=False,
        bounds=BOUNDS,
        large=LargePlan(members, rules, LASTS_MS),
    )


def draw_growth(seed: int) -> Scenario:
    """Draw a small cluster whose shards are split as nodes join, while the controller crashes."""
    scenario, plan = _small(seed)
    start_ms = round(Streams(seed).named("large/growth").uniform(0.0, SMALL_LASTS_MS - 100.0))
    crash = LeaderCrash(start_ms, SMALL_LASTS_MS, SYSTEM_SHARD, "anywhere", 1.0)
    return replace(scenario, faults=(crash,), large=replace(plan, rules=replace(plan.rules, shard_per_node=True)))


def draw_maintenance(seed: int) -> Scenario:
    """Draw a small cluster in which one host goes through maintenance."""
    scenario, plan = _small(seed)
    host = Streams(seed).named("large/maintenance").choice(plan.members).host
    return replace(scenario, large=replace(plan, maintained=host))


def draw_travel(seed: int) -> Scenario:
    """Draw three nodes in three regions, whose clients move between the regions. Half of the seeds have a router in each."""
    scenario, plan = _small(seed)
    members = tuple(each for each in plan.members if each.joins_ms is None)
    routers = Streams(seed).named("large/travel").choice((0, len(members)))
    large = replace(plan, members=members, travels=True)
    return replace(scenario, topology=Topology((30.0, 70.0, 140.0)), routers=routers, large=large)


def _small(seed: int) -> tuple[Scenario, LargePlan]:
    """A short run without faults that grows from three nodes to six, on four hosts."""
    drawn = draw_large(seed)
    assert drawn.large is not None
    members = tuple(Member(name, "z", f"h{at % 4}", 0.0 if at >= 3 else None) for at, name in enumerate(node_names(6)))
    limits = replace(resized(drawn.limits, 3), shards=3, operation_timeout_ms=PATIENT_MS)
    work = tuple(each for each in drawn.work if each.at_ms < SMALL_LASTS_MS)
    return replace(drawn, limits=limits, faults=(), work=work), LargePlan(members, drawn.large.rules, SMALL_LASTS_MS)


def _limits(streams: Streams, clients: int, nodes: int, shards: int) -> Limits:
    """The limits of an ordinary seed, without those that make a run long."""
    election_ms = HEARTBEATS_MIN_PATIENT * HEARTBEAT_MS
    return replace(
        resized(draw_limits(streams, clients=clients, leased=LEASES), nodes),
        shards=shards,
        heartbeat_ms=HEARTBEAT_MS,
        election_timeout_ms=election_ms,
        lease_drift_ms=election_ms * LEASE_DRIFT,
        drift=(1.0,) * nodes,
        skew_ms=(0.0,) * nodes,  # a node with a wrong clock may not join
        entry_cost_ms=0.0,
        append_bytes_max=1 << 20,
        cache_bytes_max=1 << 20,
        snapshot_chunk_bytes=CHUNK_BYTES,
        operation_timeout_ms=streams.named("large/patience").choice((PATIENT_MS, election_ms)),
        restarted=False,
        invariants_checked=False,
    )


def _members(source: random.Random, initial: int) -> tuple[Member, ...]:
    """Draw the nodes. Hosts differ in size, and the initial nodes may share hosts."""
    names = node_names(source.choice(NODES))
    hosts, zones = source.choice((3, 4, 6, 9, 15)), source.choice((1, 2, 3, 3, 4))
    late = names[-source.randint(1, 3) :]
    members = []
    for number, name in enumerate(names):
        host = number % hosts if source.random() < 0.8 else source.randrange(hosts)
        joins_ms = round(source.uniform(0.0, LASTS_MS * 0.8 if name in late else GROWTH_MS))
        members.append(Member(name, f"z{host % zones}", f"h{host}", joins_ms if number >= initial else None))
    return tuple(members)


def _faults(source: random.Random, members: tuple[Member, ...]) -> Iterator[Fault]:
    """Draw the outage of a host or zone, and in some seeds a partition and a crash of the controller."""
    period, power_cut = _period(source), source.random() < 0.5
    for node in _domain(source, members):
        yield Crash(*period, node, "anywhere", source.random() if power_cut else 1.0, power_cut)
    if source.random() < 0.5:
        inside = _domain(source, members)
        outward = [(node, other.node) for node in inside for other in members if other.node not in inside]
        inward = [(other, node) for node, other in outward]
        yield Partition(*_period(source), tuple(source.choice((outward + inward, outward, inward))), SILENCE_MS)
    if source.random() < 0.3:
        yield LeaderCrash(*_period(source), SYSTEM_SHARD, "anywhere", 1.0)


def _period(source: random.Random) -> tuple[float, float]:
    """Draw when a fault begins and ends. Half of them last long enough for replicas to be rebuilt."""
    start_ms = round(source.uniform(*FAULTS_MS))
    return start_ms, source.choice((LASTS_MS, start_ms + round(source.uniform(100.0, 4_000.0))))


def _domain(source: random.Random, members: tuple[Member, ...]) -> list[NodeId]:
    """Draw the nodes of one host, or of one of several zones."""
    chosen = source.choice(members)
    zone = [each.node for each in members if each.zone == chosen.zone]
    host = [each.node for each in members if each.host == chosen.host]
    return zone if source.random() < 0.4 and len(zone) < len(members) else host
