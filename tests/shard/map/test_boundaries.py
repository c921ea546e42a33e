"""Tests of the shard map at the edges of its ranges, against sets of hashes, and of the versions that its updates assign."""

from __future__ import annotations

from collections import Counter
from itertools import combinations, combinations_with_replacement, product

import pytest

from cluster.errors import InvalidRequest, InvalidSplit
from cluster.shard.map import split as splits
from cluster.shard.map.hashing import HASH_SPACE, covers_all, key_hash
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX, Placement, Shard, ShardMap, Split, bootstrap, with_replicas
from cluster.shard.map.recoveries import (
    IDS_SKIPPED,
    RecoveredShard,
    Recovery,
    recorded_system_fork,
    recorded_system_replica,
)
from cluster.shard.map.split import SplitPoint, apply_split, find_split_point, plan_split

VOTERS = (Placement(5, "n1"),)


def split_at(*hashes: int) -> ShardMap:
    """A map in which the shards from 2 on start at these hashes."""
    state = bootstrap(["n1"], 1, 1).state
    for shard, at in enumerate(hashes, 1):
        state = apply_split(*plan_split(state, shard, at), 7, VOTERS)
    return ShardMap(state)


def test_a_range_includes_its_start_and_excludes_its_end() -> None:
    at = key_hash("space", "key")
    assert split_at(at, at + 1).shard_of("space", "key") == 2


def test_range_lookups_agree_with_sets_of_hashes() -> None:
    known = split_at(2, 3, 6)
    for start, end in product(range(9), repeat=2):
        hashes, ranged = range(start, end), known.shards[1:]
        assert list(known.starting_in(start, end)) == [each for each in ranged if each.start in hashes]
        assert list(known.overlapping(start, end)) == [
            each for each in ranged if any(each.start <= at < each.end for at in hashes)
        ]


def test_intervals_cover_everything_unless_a_hash_is_missing() -> None:
    edges = [0, 1, 2, HASH_SPACE - 1, HASH_SPACE]
    for intervals in product(combinations(edges, 2), repeat=3):
        assert covers_all(intervals) == all(any(start <= at < end for start, end in intervals) for at in edges[:-1])


def test_a_split_raises_the_versions_of_the_map_and_of_the_parent() -> None:
    state = split_at(10).state
    assert (state.version, state.next_replica, state.splits) == (3, 6, ())
    first = (Placement(1, "n1"),)
    assert state.shards == (Shard(0, 0, 0, 1, first, 0), Shard(1, 0, 10, 2, first, 0), Shard(2, 10, HASH_SPACE, 1, VOTERS, 7))


@pytest.mark.parametrize("at", [9, 10, 20, 21])
def test_a_split_must_be_strictly_inside_the_range(at: int) -> None:
    state = split_at(10, 20).state
    with pytest.raises(InvalidSplit, match="0000000a to 00000013"):
        plan_split(state, 2, at)
    with pytest.raises(InvalidRequest):
        apply_split(state, Split(2, at, 9), 8, VOTERS)


def test_planned_splits_count_toward_the_limit_of_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(splits, "SHARDS_MAX", 3)
    state, _ = plan_split(split_at(10).state, 1, 5)
    with pytest.raises(InvalidSplit, match="at most 3"):
        plan_split(state, 2, 15)


def test_a_split_keeps_the_plans_of_other_shards_and_optionally_of_its_lower_half() -> None:
    state = split_at(10, 20).state
    for shard, at in enumerate([5, 15, 25], 1):
        state, _ = plan_split(state, shard, at)
    for at, options in product([14, 15, 16], [{}, {"keeps_plan": True}]):
        plans = apply_split(state, Split(2, at, 9), 8, VOTERS, **options).splits
        assert [each.at for each in plans] == ([5, 15, 25] if options and at == 16 else [5, 25])


def test_a_split_point_reports_the_weight_below_it() -> None:
    assert find_split_point([], 3, 5) == SplitPoint(4, 0.5)
    for hashes in combinations_with_replacement(range(3, 8), 4):
        shares = {at: sum(each < at for each in hashes) / 4 for at in range(4, 8)}
        point = find_split_point([(each, 1) for each in hashes], 3, 8)
        assert point.below == shares[point.at]
        assert point.smaller == max(min(share, 1 - share) for share in shares.values())


def test_only_a_later_configuration_or_recovery_replaces_the_voters() -> None:
    replicas = [5, IDS_SKIPPED, IDS_SKIPPED + 1, 2 * IDS_SKIPPED]
    for old, new, index, options in product(replicas, replicas, [7, 8, 9], [{}, {"follows_recoveries": False}]):
        before, voters = with_replicas(split_at(10, 20).state, 2, 8, (Placement(old, "n1"),)), (Placement(new, "n2"),)
        after = with_replicas(before, 2, index, voters, **options)
        if index > 8 or (not options and new // IDS_SKIPPED > old // IDS_SKIPPED):
            assert (after.version, after.next_replica) == (before.version + 1, max(old, new) + 1)
            assert ShardMap(after).other_than(ShardMap(before)) == [Shard(2, 10, 20, before.shards[2].epoch + 1, voters, index)]
        else:
            assert after == before


@pytest.mark.parametrize("count", range(1, BOOTSTRAP_NODES_MAX + 1))
def test_initial_voters_are_spread_over_hosts(count: int) -> None:
    for labels in combinations_with_replacement("abc", count):
        hosts = {f"n{number}": label for number, label in enumerate(labels)}
        known = bootstrap(list(hosts), count, 3, hosts)
        system, *others = ([place.node for place in shard.replicas] for shard in known.shards)
        choices = [each for size in range(3, count + 1) for each in combinations(labels, size)]
        assert len(system) == max((len(each) for each in choices if max(Counter(each).values()) < len(each) / 2), default=count)
        assert [voters[0] for voters in others] == list(hosts)
        assert all(len(set(voters)) == min(3, count) and set(map(hosts.get, voters)) == set(labels) for voters in others)
        assert known.state.next_replica == count + 1


def test_the_last_recovery_of_the_system_shard_counts() -> None:
    rows = [RecoveredShard(shard, "n1", 10 + at, 21 + at, 0) for at, shard in enumerate([0, 0, 0, 1])]
    log = [Recovery(0, "root@acme", "", (), (row,)) for row in rows]
    assert (recorded_system_fork(log), recorded_system_replica(log)) == (24, 12)
    assert (recorded_system_fork(log[3:]), recorded_system_replica(log[3:])) == (0, 0)
