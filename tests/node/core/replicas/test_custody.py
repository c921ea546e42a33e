"""Tests for the life of retired copies in a cluster: what they serve, and when they are destroyed or expire."""

import json

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.core import node_metadata
from cluster.node.core.replicas import custody
from cluster.node.core.replicas.custody import KEPT_MS, REMOVED
from cluster.node.core.replicas.labels import labels_of
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.copies import CopyReply, RetiredHistoryPull
from cluster.shard.messages.ready import HistoryChunk, HistoryPull, InviteItem
from cluster.shard.storage import keys, shard_copy
from cluster.shard.storage.history import HistoryStore
from tests.node.core.moving import KEY, SHARD, followers, leader_of, move, replica_at, started
from tests.node.core.recoveries import recover
from tests.node.core.world import SHORT_LOGS, tallies
from tests.shard.storage.rows import all_rows

pytestmark = pytest.mark.slow


def add(world, count, key=KEY):
    client = world.client(leader_of(world).name)
    for _ in range(count):
        client.result(Kind.SEND, key, "add", {"amount": 1})


def copies(node):
    return [each for each in node.core.replica_set.custody.copies() if each.record.shard.shard == SHARD]


def has_keys(node, place=SHARD):
    return any(shard_copy.copy_shard(node.engine, place, place))


def restart(node):
    node.crash(lose_unsynced=False)
    node.boot()


def duplicate(world, node):
    replica = node.core.replicas[SHARD]
    node.core.replica_set.custody._aside.copy_aside(replica, labels_of(replica), "a test")
    world.run_until(lambda: SHARD in node.core.replicas)


def test_a_moved_replica_stays_until_three_other_nodes_have_its_data():
    world = started()
    add(world, 3)
    old, other = (world.nodes[name] for name in followers(world))
    other.crash()
    move(world, old.name, "n4")
    world.run(4_000)
    assert [each.record.why for each in copies(old)] == [REMOVED]
    other.boot()
    world.run_until(lambda: not copies(old), 5_000)
    world.run(10)
    assert not has_keys(old)


def test_the_local_replica_alone_can_cover_a_copy():
    world = started(3)
    node = world.nodes[followers(world)[0]]
    node.ignore(CopyReply)
    duplicate(world, node)
    assert copies(node)
    world.run_until(lambda: not copies(node), 3_000)


@pytest.mark.parametrize("leaves_by", ["dropping a range", "retiring"])
def test_a_replica_that_leaves_service_no_longer_covers_its_duplicate(leaves_by):
    """Each of the two would otherwise be destroyed because the other has its data."""
    world = started(3)
    node = world.nodes[followers(world)[0]]
    node.ignore(CopyReply)
    world.run(500)
    duplicate(world, node)
    core = node.core
    world.run_until(lambda: core.replica_set.custody.is_covered(copies(node)[0].record.labels, is_blocking=False))
    if leaves_by == "retiring":
        core.replica_set.custody.retire(SHARD, 0, REMOVED)
    else:
        assert core.replica_set.splits._narrowing.may_drop(core.replicas[SHARD], 1)
    before = len(copies(node))
    core.replica_set.custody.begin_round(world.now_ms)
    assert len(copies(node)) == before


def test_a_node_keeps_any_number_of_copies_of_a_shard_across_restarts(monkeypatch):
    monkeypatch.setattr(custody.Custody, "is_covered", lambda *_, **__: False)
    world = started(3)
    node = world.nodes[followers(world)[0]]
    for _ in range(4):
        add(world, 1)
        world.run(500)
        move(world, node.name, None)
        move(world, None, node.name)
        restart(node)
    places = list(node_metadata.aside(node.engine))
    assert sorted(commands(node, place) for place in places) == [2, 3, 4, 5]
    monkeypatch.undo()
    world.run_until(lambda: not copies(node), 5_000)
    world.run(10)
    assert not node_metadata.aside(node.engine)
    assert not any(has_keys(node, place) for place in places)


# -- expiry --------------------------------------------------------------------------------------------------------------


def with_uncovered_copy():
    """Return a healthy cluster, and a node whose copy is from a timeline that no replica knows."""
    world = started()
    node = world.nodes[followers(world)[0]]
    node.ignore(CopyReply)
    move(world, node.name, "n4")
    world.run_until(lambda: copies(node))
    record = copies(node)[0].record
    node.core.replica_set.registry.save(replace(record, labels=tuple(replace(each, line=7) for each in record.labels)))
    world.run(10)
    restart(node)
    world.run_until(lambda: copies(node)[0].is_healthy)
    return world, node


def test_an_uncovered_copy_expires_only_while_its_range_is_healthy(monkeypatch):
    monkeypatch.setattr(custody, "SAVE_EVERY_MS", 2_000)
    world, node = with_uncovered_copy()
    world.run(5_000)
    restart(node)
    assert 2_000 <= 7 * 24 * 3_600_000 - copies(node)[0].left_ms <= 7_000, "the healthy time is stored"
    world.nodes["n4"].crash()
    node.core.replica_set.custody.keep(SHARD, 3_000)
    world.run(6_000)
    assert copies(node)[0][1:] == (3_000, False)
    world.nodes["n4"].boot()
    world.run(2_500)
    assert copies(node)
    world.run_until(lambda: not copies(node), 5_000)


def test_a_pause_of_the_process_does_not_count_as_healthy_time():
    world, node = with_uncovered_copy()
    world.run(500)
    node.core.replica_set.custody.begin_round(world.now_ms + KEPT_MS)
    assert copies(node)[0].is_healthy


def test_an_operator_can_keep_a_copy_longer_or_forfeit_it():
    world, node = with_uncovered_copy()
    node.core.replica_set.custody.keep(SHARD, 2 * KEPT_MS)
    world.run(1_500)
    restart(node)
    assert copies(node)[0].left_ms == 2 * KEPT_MS
    with pytest.raises(InvalidRequest, match="no retired copy of shard 2"):
        node.core.replica_set.custody.give_up(SHARD + 1)
    node.core.replica_set.custody.give_up(SHARD)
    world.run(1_500)
    assert not has_keys(node)
    with pytest.raises(InvalidRequest, match="no retired copy of shard 1"):
        node.core.replica_set.custody.give_up(SHARD)


# -- the fault model -----------------------------------------------------------------------------------------------------


def commands(node, place=SHARD, key=KEY):
    """Count the commands in a stored history."""
    rows = HistoryStore(node.engine, place).between(DocumentId("tally", key), (0, 0), (keys.EPOCH_MAX, keys.INDEX_MAX), 1 << 30)
    return sum(row.count for row in rows)


def stopped_before_applying(world):
    """Stop a follower that has acknowledged two commands without applying them. Return it and the length of the history."""
    add(world, 3)
    node = world.nodes[followers(world)[0]]
    world.run(500)
    replica = node.core.replicas[SHARD]
    replica.health = replica.health.after(HealthEvent.APPLY_FAILED, "a test")
    add(world, 2)
    world.run(20)
    node.crash(lose_unsynced=False)
    assert commands(node) == commands(leader_of(world)) - 2
    return node, commands(leader_of(world))


@pytest.mark.parametrize("elections", [0, 2])
def test_a_follower_applies_its_acknowledged_entries_before_a_snapshot_deletes_them(elections, monkeypatch):
    world = started(3, compaction=SHORT_LOGS)
    node, written = stopped_before_applying(world)
    for _ in range(elections):
        restart(leader_of(world))
        world.run(3_000)
    add(world, 40)
    for other in world.others(node):
        other.ignore(HistoryPull)
    node.boot()
    with monkeypatch.context() as slow:  # the snapshot arrives first
        slow.setattr("cluster.shard.replica.apply_committed", lambda *_: None)
        slow.setattr("cluster.shard.replica.ShardReplica.apply_waits", False)
        world.run(1_500)
    world.run_until(lambda: node.core.replicas[SHARD].stored.lacking)
    assert commands(node) >= written
    assert node.core.replicas[SHARD].stored.lacking.first >= written


def test_a_follower_that_is_too_many_terms_behind_records_its_entries_as_missing_and_fetches_them(monkeypatch):
    monkeypatch.setattr("cluster.raft.log.TERM_ENDS_MAX", 0)
    world = started(3, compaction=SHORT_LOGS)
    node, written = stopped_before_applying(world)
    restart(leader_of(world))
    world.run(3_000)
    add(world, 40)
    node.boot()
    node.ignore(HistoryChunk)
    world.run_until(lambda: node.core.replicas[SHARD].stored.lacking)
    assert commands(node) < written

    restart(node)
    world.run_until(lambda: not node.core.replicas[SHARD].stored.lacking)
    world.run_until(lambda: commands(node) == written + 40)


@pytest.mark.parametrize("is_aside", [False, True])
def test_a_retired_copy_applies_the_entries_whose_history_no_replica_has(is_aside):
    world = started(5, compaction=SHORT_LOGS)
    node, written = stopped_before_applying(world)
    leader = leader_of(world)
    other = next(name for name in followers(world) if name != node.name)
    add(world, 40)
    for each in world.others(node):
        each.ignore(HistoryPull)
    world.nodes[other].ignore(RetiredHistoryPull)
    move(world, node.name, "n4")
    move(world, other, "n5")
    world.run(1_000)
    world.nodes[other].crash()
    node.boot()
    world.run_until(lambda: copies(node), 30_000)
    leader.crash()
    assert commands(node) < written
    if is_aside:
        node.core.replica_set.relocator.set_aside(copies(node)[0].record)
    world.run_until(lambda: all(replica_at(world, name).stored.lacking.first >= written for name in ("n4", "n5")), 30_000)
    whole = all_rows(HistoryStore(leader.engine, SHARD))
    assert all_rows(HistoryStore(world.nodes["n4"].engine, SHARD))[:written] == whole[:written]


def moved_twice_without_history():
    """Return a cluster whose leader is the only voter with the history. The two former followers have retired copies."""
    world = started(5, compaction=SHORT_LOGS)
    add(world, 40)
    leader, former = leader_of(world), followers(world)
    for node in world.nodes.values():
        node.ignore(HistoryPull)
    for old, new in zip(former, ("n4", "n5"), strict=True):
        world.nodes[old].ignore(RetiredHistoryPull)
        move(world, old, new)
    world.run(3_000)
    assert all(replica_at(world, name).stored.lacking for name in ("n4", "n5"))
    return world, leader


def test_retired_copies_serve_the_history_after_the_last_complete_replica_is_lost():
    world, leader = moved_twice_without_history()
    written = commands(leader)
    leader.crash()
    for node in world.others(leader):
        restart(node)
    world.run_until(lambda: not any(replica_at(world, name).stored.lacking for name in ("n4", "n5")))
    assert [commands(node) for node in world.holders(SHARD)] == [written, written]


def test_a_retired_copy_serves_the_start_of_a_gap_that_has_grown_since():
    world, leader = moved_twice_without_history()
    for node in (world.nodes["n4"], world.nodes["n5"]):  # each misses entries, and needs a second snapshot
        node.crash(lose_unsynced=False)
        add(world, 30)
        node.boot()
        node.ignore(HistoryPull)
        world.run_until(lambda node=node: node.core.replicas[SHARD].applied == leader.core.replicas[SHARD].applied)
    total = commands(leader)
    leader.crash()
    for node in world.others(leader):
        restart(node)
    world.run_until(lambda: [commands(node) for node in world.holders(SHARD)] == [total, total], 60_000)


def test_a_node_that_missed_a_split_keeps_the_range_until_it_has_the_child():
    stays, leaves = sorted(("a", "b"), key=lambda key: key_hash("tally", key))
    world, _ = tallies(stays, leaves, nodes=3, shards=1, compaction=SHORT_LOGS, registry=True)
    add(world, 3, leaves)
    world.run(500)
    late, at = world.nodes[followers(world)[0]], key_hash("tally", leaves)
    late.crash(lose_unsynced=False)
    world.tell_system("split", {"shard": SHARD, "at": at})
    world.run_until(lambda: len(world.holders(SHARD + 1)) == 2)
    add(world, 40, stays)
    late.boot()
    late.ignore(InviteItem)
    world.run_until(lambda: SHARD in late.core.replicas and late.core.replicas[SHARD].cache.interval[1] == at)
    world.run(3_000)
    lost = world.others(late)
    for node in lost:
        node.crash()
    world.run(2_000)
    assert recover(world, *[node.name for node in lost]).dead == ()
    assert json.loads(world.client(late.name).insist(Kind.READ, leaves).payload)["numbers"] == [0, 1, 1, 1]
