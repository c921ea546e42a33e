"""Tests for shard time: the leader's clock, held near the median of the voters' clocks.

A leader with a wrong clock transfers leadership.
"""

from __future__ import annotations

from functools import cache
from statistics import median

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.clocks import CLOCK_OFF_MS_MAX, RESIGN_OFF_MS, RESIGN_PAUSE_MS, Clocks
from cluster.shard.replica import ShardReplica
from tests.node.core.alarm_cluster import clocks, leader_of, make, send, view
from tests.node.core.world import SimulatedNode, World, tallies

SHARD = ShardId(1)
TOLERANCE_MS = 100
"""An answer may take a while after its entry was stamped."""


def replica_of(node: SimulatedNode) -> ShardReplica:
    return node.core.replicas[SHARD]


def shard_ahead_ms(world: World) -> float:
    """How far the shard's time is ahead of the true time."""
    return world.leader("a").core.replicas[SHARD].time_ms - world.wall_ms


def sent(world: World) -> None:
    assert world.client(world.leader("a").name).insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def started() -> tuple[World, SimulatedNode]:
    """A cluster with a document, and its leader."""
    world, _ = tallies("a", shards=1)
    return world, world.leader("a")


@cache
def some_replica() -> ShardReplica:
    """A replica of a shard with three voters."""
    return replica_of(World(shards=1).nodes[NodeId("n1")])


def test_clocks_that_agree_change_nothing() -> None:
    world, leader = started()
    leader.clock_ahead_ms = 300
    world.run(400)
    sent(world)
    assert abs(shard_ahead_ms(world) - 300) <= TOLERANCE_MS
    assert not any(node.core.context.clocks.off for node in world.nodes.values())


def test_timestamps_stay_near_the_median_of_the_voters_clocks() -> None:
    world, leader = started()
    leader.clock_ahead_ms = int(RESIGN_OFF_MS) - 100
    world.run(400)
    sent(world)
    assert world.leader("a") is leader, "not so far off that it must not lead"
    assert abs(shard_ahead_ms(world) - CLOCK_OFF_MS_MAX) <= TOLERANCE_MS


@pytest.mark.slow
def test_a_leader_with_a_slow_clock_follows_the_median() -> None:
    world, leader = started()
    leader.clock_ahead_ms = -(int(RESIGN_OFF_MS) - 100)
    world.run(400)
    sent(world)
    world.run(6_000)
    sent(world)
    assert abs(shard_ahead_ms(world) + CLOCK_OFF_MS_MAX) <= TOLERANCE_MS


@pytest.mark.slow
def test_a_leader_whose_clock_is_far_off_hands_over_and_time_keeps_advancing() -> None:
    world, leader = started()
    before = world.leader("a").core.replicas[SHARD].time_ms
    leader.clock_ahead_ms = 3_600_000
    world.run_until(lambda: any(replica_of(node).serves for node in world.nodes.values() if node is not leader))
    sent(world)
    assert world.leader("a") is not leader
    assert before <= world.leader("a").core.replicas[SHARD].time_ms
    assert shard_ahead_ms(world) <= CLOCK_OFF_MS_MAX + TOLERANCE_MS
    term = replica_of(leader).raft.term
    world.run(2 * RESIGN_PAUSE_MS)
    assert replica_of(leader).raft.term == term, "leadership does not wander"


@pytest.mark.slow
def test_leadership_stays_when_no_voters_clock_is_close_to_the_median() -> None:
    """Three clocks are far apart. The one in the middle is the median, and no other voter would be a better leader."""
    world, leader = started()
    others = [node for node in world.nodes.values() if node is not leader]
    leader.clock_ahead_ms, others[0].clock_ahead_ms, others[1].clock_ahead_ms = 0, -60_000, 60_000
    world.run(2 * RESIGN_PAUSE_MS)
    assert world.leader("a") is leader


def test_time_never_decreases_when_a_wrong_clock_is_corrected() -> None:
    world, leader = started()
    world.set_clocks(60_000)
    sent(world)
    before = replica_of(world.leader("a")).time_ms
    world.set_clocks(0)
    sent(world)
    assert replica_of(world.leader("a")).time_ms >= before
    assert world.leader("a") is leader


TRUE_MS, NOW_MS, YEAR_MS = 1_700_000_000_000, 50_000.0, 365 * 86_400_000


def clocks_of(own_ms: int, others_ms: dict[str, int], round_trip_ms: float = 0.0) -> Clocks:
    """Those of n1, which has heard the others. All are ahead by so much."""
    clocks = Clocks()
    clocks.note(NOW_MS, TRUE_MS + own_ms)
    for node, ahead_ms in others_ms.items():
        clocks.record_reading(NodeId(node), TRUE_MS + ahead_ms, NOW_MS - round_trip_ms, NOW_MS)
    return clocks


def stamped_ahead_ms(clocks: Clocks) -> int:
    return clocks.stamp(some_replica(), clocks.read_ms(NOW_MS)) - TRUE_MS


def test_a_leader_without_clock_samples_uses_its_own_clock() -> None:
    assert stamped_ahead_ms(clocks_of(42, {})) == 42


@pytest.mark.parametrize(("own_ms", "other_ms"), [(YEAR_MS, 0), (0, YEAR_MS)])
def test_of_two_clocks_the_earlier_one_counts(own_ms: int, other_ms: int) -> None:
    """The third voter is away. Half way between the two, the alarms of half a year would ring."""
    assert 0 <= stamped_ahead_ms(clocks_of(own_ms, {"n2": other_ms})) <= CLOCK_OFF_MS_MAX


@pytest.mark.parametrize("own_ms", [YEAR_MS, -YEAR_MS])
@pytest.mark.parametrize("gone", [["n2"], ["n2", "n3"]])
def test_a_leader_whose_connections_break_does_not_trust_its_wrong_clock(own_ms: int, gone: list[str]) -> None:
    clocks = clocks_of(own_ms, {"n2": 0, "n3": 0})
    for node in gone:
        clocks.forget(NodeId(node))
    assert abs(stamped_ahead_ms(clocks)) == CLOCK_OFF_MS_MAX


@pytest.mark.parametrize(("own_ms", "stamped_ms"), [(YEAR_MS, 5_000 + CLOCK_OFF_MS_MAX), (0, 0), (3_000, 3_000)])
def test_slow_responses_keep_the_time_approximate_and_flag_no_clock(own_ms: int, stamped_ms: float) -> None:
    clocks = clocks_of(own_ms, {"n2": 0, "n3": 0}, round_trip_ms=5_000.0)
    assert stamped_ahead_ms(clocks) == stamped_ms
    assert not clocks.off


@given(
    own=st.integers(-10_000, 10_000),
    others=st.lists(st.integers(-10_000, 10_000), min_size=2, max_size=2),
    delays=st.lists(st.integers(0, 900), min_size=2, max_size=2),
)
def test_a_timestamp_is_within_the_bound_of_the_true_median(own: int, others: list[int], delays: list[int]) -> None:
    """Holds for all clocks and all answer times. The error of a measured clock is at most half a round trip."""
    replica = some_replica()
    clocks = Clocks()
    now_ms, true_ms = 50_000.0, 1_700_000_000_000
    clocks.note(now_ms, true_ms + own)
    for node, ahead, delay in zip(("n2", "n3"), others, delays, strict=True):
        clocks.record_reading(NodeId(node), round(true_ms + ahead - delay), now_ms - delay, now_ms)
    stamped = clocks.stamp(replica, true_ms + own) - true_ms
    middle = median([own, *others])
    slack = max(delays) / 2 + 5
    assert stamped == own or abs(stamped - middle) <= CLOCK_OFF_MS_MAX + slack
    if abs(own - middle) > CLOCK_OFF_MS_MAX + slack:
        assert abs(stamped - middle) <= CLOCK_OFF_MS_MAX + slack


AHEAD_MS = 7_200_000
"""All clocks are two hours ahead, and then they are set right."""


@pytest.mark.slow
def test_alarms_fire_on_time_after_all_clocks_were_ahead() -> None:
    world, client = clocks(shards=1)
    world.set_clocks(AHEAD_MS)
    make(client, "a")
    send(client, "a", "arm", name="before", after_ms=2_000)
    world.set_clocks(0)
    send(client, "a", "arm", name="after", after_ms=5_000)
    send(client, "a", "repeat", name="beat", every_ms=1_000)
    world.run(2_300)
    assert sorted(view(client, "a")["rung"]) == ["beat", "beat", "before"]
    world.run(3_400)
    assert sorted(view(client, "a")["rung"]) == ["after", *["beat"] * 5, "before"]


@pytest.mark.slow
def test_alarms_fire_under_a_new_leader_after_all_clocks_were_ahead() -> None:
    world, client = clocks(shards=1)
    world.set_clocks(AHEAD_MS)
    make(client, "a")
    send(client, "a", "arm", name="x", after_ms=20_000)
    world.set_clocks(0)
    world.run(15_000)
    leader = leader_of(world, "a")
    leader.crash()
    other = next(node for node in world.nodes.values() if node.up)
    world.run(9_000)
    assert view(world.client(other.name), "a")["rung"] == ["x"], "the time since the last entry counts"
    leader.boot()


@pytest.mark.slow
@pytest.mark.parametrize("away", [0, 1])
def test_a_leader_with_a_wrong_clock_hands_over_to_a_voter_that_responds(away: int) -> None:
    world, _ = tallies("a", nodes=5, shards=1, replication_factor=5)
    world.run(1_000)
    leader = world.leader("a")
    world.cut_off(world.others(leader)[away].name)
    world.run(2_000)
    leader.clock_ahead_ms = 60_000
    world.run_until(lambda: not leader.core.replicas[world.shard_of("a")].leads, 2_000)
