"""Tests for which node the router selects for an operation."""

from __future__ import annotations

from cluster.ids import LogIndex, NodeId, ShardId
from cluster.router.routing import RoutingTable
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import Split, bootstrap

A, B, C, D, E = (NodeId(name) for name in "abcde")


def routing(node: NodeId = E) -> RoutingTable:
    """Five nodes, three replicas: shard 1 is on a, b and c, and not on e."""
    return RoutingTable(node, bootstrap([A, B, C, D, E], 5, 3))


def test_the_leader_that_the_local_replica_knows_comes_first() -> None:
    assert routing(A).node_for(ShardId(1), B, {B, C}) == B


def test_no_other_node_is_tried_when_the_known_leader_cannot_be_reached() -> None:
    assert routing(A).node_for(ShardId(1), B, {C}) is None


def test_a_hint_is_followed_until_its_node_is_lost() -> None:
    here = routing()
    here.hint(ShardId(1), C)
    assert here.node_for(ShardId(1), None, {A, B, C}) == C
    here.forget_node(C)
    assert here.hint_for(ShardId(1)) is None


def test_a_hint_that_names_this_node_is_dropped() -> None:
    """This node led once. Its replica knows that it leads no more, and an operation sent there would wait for ever."""
    here = routing(A)
    here.hint(ShardId(1), A)
    assert here.node_for(ShardId(1), None, {B, C}) is None


def test_without_a_hint_the_connected_replicas_are_tried_in_turn() -> None:
    here = routing()
    tried = [here.any_replica_for(ShardId(1), {A, C, D}) for _ in range(4)]
    assert tried == [A, C, A, C]


def test_there_is_no_node_for_a_shard_whose_leader_is_unknown() -> None:
    assert routing().node_for(ShardId(1), None, {D}) is None


def test_a_refusal_names_a_split_that_no_map_shows_yet() -> None:
    """The leader of the split shard may be cut off from the system shard for a long time."""
    there, here = routing(A), routing()
    shard = there.map.shard(there.shard_of("text", "a"))
    split = Split(shard.shard, key_hash("text", "a"), ShardId(6))
    there.apply_split(split, shard.end, LogIndex(9))
    assert there.shard_of("text", "a") == 6
    assert there.early_split_of(ShardId(5 if shard.shard != 5 else 4)) == ""
    for told in (there.early_split_of(shard.shard), "", "1:2", "1:x:3:4", f"{shard.shard}:0:7:1"):
        here.learn_split(told)
        assert [(each.shard, each.start) for each in here.map.shards] == [(each.shard, each.start) for each in there.map.shards]
    here.adopt(bootstrap([A, B, C, D, E], 5, 3))
    assert here.shard_of("text", "a") == 6, "an older map does not undo the split"


def test_a_hint_counts_only_while_its_node_is_connected_and_still_leads() -> None:
    here, shard = routing(), ShardId(1)
    here.hint(shard, C)
    here.forget_node(B)
    assert [here.any_replica_for(shard, connected) for connected in ({A, C}, {A}, {D})] == [C, A, None]
    assert [here.node_for(shard, leader, {B, C}) for leader in (E, B, A)] == [E, B, C]
    assert here.any_replica_for(ShardId(99), {A}) is None

    for unknown in (None, NodeId(""), E):
        here.hint(shard, C)
        here.hint(shard, unknown)
        assert here.hint_for(shard) is None


def test_a_local_split_lasts_until_a_map_reflects_it_or_a_recovery_drops_it() -> None:
    here = routing()
    original = here.map
    shard = original.shard(here.shard_of("text", "a"))
    split = Split(shard.shard, key_hash("text", "a"), ShardId(6))
    here.apply_split(split, shard.end - 1, LogIndex(9))
    here.apply_split(Split(shard.shard, shard.end + 1, ShardId(6)), shard.end, LogIndex(9))
    here.apply_split(Split(ShardId(99), split.at, ShardId(6)), shard.end, LogIndex(9))
    assert here.map is original

    here.apply_split(split, shard.end, LogIndex(9), shard.replicas[:1])
    here.adopt(original)
    assert (here.map.version, here.map.shard(ShardId(6)).replicas) == (original.version, shard.replicas[:1])
    here.adopt(here.map)
    assert here.early_split_of(shard.shard) == ""

    here.reset(original)
    here.apply_split(split, shard.end, LogIndex(9))
    here.reset(original)
    here.adopt(original)
    assert here.shard_of("text", "a") == shard.shard
