"""Tests for what a node concludes from readings of wall clocks, at the exact bounds."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.foundation.session.identity import AHEAD_MS_MAX
from cluster.node.core.clocks import JUMP_MS, RESIGN_OFF_MS, RESIGN_PAUSE_MS, ROUND_TRIP_MS_MAX, Clocks
from cluster.node.core.cluster_time import AHEAD_MS, ClusterTime
from cluster.raft.events import Transfer
from cluster.raft.messages import Configuration
from cluster.shard.placement.clocks import CLOCK_OFF_MS_MAX as OFF_MS
from cluster.shard.slewed_clock import SlewedClock

WALL_MS = 1_000_000


def read_clocks(*ahead_ms):
    """Return the clocks of n1 at monotonic time 0, with n2, n3 and so on ahead by these amounts."""
    clocks = Clocks()
    clocks.note(0, WALL_MS)
    for number, each_ms in enumerate(ahead_ms, 2):
        clocks.record_reading(f"n{number}", WALL_MS + each_ms, -10, 10)
    return clocks


def lead(**fields):
    """Return the leader, on n1, of three voters and a learner."""
    configuration = Configuration((1, 2, 3), (4,), places=tuple((number, f"n{number}") for number in (1, 2, 3, 4)))
    raft = SimpleNamespace(configuration=configuration, progress={1: 9, 2: 5, 3: 6, 4: 9})
    return Mock(id=1, replica=1, raft=raft, proposer=SimpleNamespace(clock=SlewedClock(0, 0)), **fields)


def test_only_a_jump_of_the_local_clock_changes_how_it_compares_with_peers():
    clocks = read_clocks(-OFF_MS)
    assert not clocks.note(10, WALL_MS + 10 + JUMP_MS)
    assert (clocks.wall_ms(10), clocks.read_ms(10), clocks.at_ms(WALL_MS + 20)) == (WALL_MS + 10, WALL_MS + 15, 15)
    assert (clocks.off, clocks.concern(), clocks.wall_ms(-2 * WALL_MS)) == (False, False, 0)

    assert clocks.note(10, WALL_MS + 11 + JUMP_MS)
    assert (clocks.off, clocks.concern(), clocks.peers_ahead_ms()) == (True, True, {"n2": -OFF_MS - JUMP_MS - 1})

    clocks.forget("n2")
    assert (clocks.off, clocks.known, clocks.concern(), clocks.concern()) == (False, False, True, False)


@pytest.mark.parametrize(("wall_ms", "slower_ms", "known"), [(1, 0, True), (0, 0, False), (1, 1, False)])
def test_a_reading_counts_if_it_has_a_time_and_a_short_round_trip(wall_ms, slower_ms, known):
    clocks = read_clocks()
    clocks.record_reading("n2", wall_ms, 10, 10 + ROUND_TRIP_MS_MAX + slower_ms)
    assert clocks.known == clocks.off == known


@pytest.mark.parametrize(
    ("ahead_ms", "nodes", "own_ms"),
    [((900, 900), 3, -900), ((900, 900), 4, None), ((OFF_MS, 2 * OFF_MS), 5, -OFF_MS), ((2 * OFF_MS + 2,), 2, None)],
)
def test_the_local_clock_is_judged_only_against_a_majority_that_agrees(ahead_ms, nodes, own_ms):
    assert read_clocks(*ahead_ms).own_ahead_ms(nodes) == own_ms


def test_alarms_are_expected_by_the_clamped_clock_and_a_voter_with_a_wrong_clock_is_worse():
    replica = lead()
    assert read_clocks(0, 0).expect(replica, 2 * WALL_MS) == 2 * WALL_MS
    assert read_clocks(900, 900).expect(replica, 2 * WALL_MS) == 2 * WALL_MS - 900 + OFF_MS
    assert (read_clocks(0, OFF_MS).worse(replica), read_clocks(0, OFF_MS + 1, 900).worse(replica)) == (set(), {3})

    replica.proposer.clock = SlewedClock(2 * WALL_MS, 7)
    assert read_clocks().expect(replica, 2 * WALL_MS) == WALL_MS + 8


@pytest.mark.parametrize(
    ("ahead_ms", "silent", "serves", "successor"),
    [
        ((RESIGN_OFF_MS,) * 3, "", True, None),
        ((RESIGN_OFF_MS + 1,) * 3, "", True, 3),
        ((-9_000,) * 3, "n3", True, 2),
        ((9_000,) * 3, "", False, None),
        ((9_000, 9_000 + OFF_MS), "", True, 3),
        ((9_000, 9_001 + OFF_MS), "", True, 2),
        ((9_000, 9_001 + OFF_MS), "n2", True, None),
    ],
)
def test_a_leader_with_a_wrong_clock_offers_its_shard_to_the_best_voter_once_per_pause(ahead_ms, silent, serves, successor):
    clocks, replica = read_clocks(*ahead_ms), lead(serves=serves)
    for now_ms in (0, RESIGN_PAUSE_MS - 1, RESIGN_PAUSE_MS, RESIGN_PAUSE_MS + 1):
        clocks.resign(replica, silent.__ne__, now_ms, None)

    offers = [each.args[:2] for each in replica.handle.call_args_list]
    assert offers == [(Transfer(successor), now_ms) for now_ms in (0, RESIGN_PAUSE_MS) if successor]


def test_the_lead_of_cluster_time_is_restored_once_and_stored_only_when_it_has_grown():
    clocks = read_clocks()
    time = ClusterTime(clocks, 5_000)
    time.restore()
    assert (time.read(1), time.news(1), time.to_store()) == (WALL_MS + 5_001, WALL_MS + 5_001, 0)

    time.raise_to(WALL_MS + 5_001 + AHEAD_MS, 1)
    assert time.to_store() == 0
    time.raise_to(WALL_MS + 5_002 + AHEAD_MS, 1)
    assert (time.to_store(), time.to_store()) == (5_001 + AHEAD_MS, 0)

    clocks.note(0, 2 * WALL_MS)
    time.restore()
    assert time.read(0) == 2 * WALL_MS


@pytest.mark.parametrize("beyond_ms", [0, 1])
def test_a_small_lead_is_neither_announced_nor_adopted_from_a_document(beyond_ms):
    announced, adopted = (ClusterTime(read_clocks(), 0) for _ in range(2))
    announced.raise_to(WALL_MS + AHEAD_MS + beyond_ms, 0)
    adopted.sessions_refused(WALL_MS + 2 * AHEAD_MS_MAX + beyond_ms, 0)
    assert bool(announced.news(0)) == bool(adopted.ahead_ms) == bool(beyond_ms)
