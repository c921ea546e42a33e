"""Tests for each step by which a node reports a lost log, and by which a leader responds."""

from types import SimpleNamespace as Stub

import pytest
from msgspec.structs import replace

from cluster.ids import SYSTEM_SHARD
from cluster.node.core.placement.confchange import REPLACING_MS
from cluster.node.core.replicas.registry import retired_record
from cluster.shard.messages.ready import LogShortItem, LossItem, LostItem
from tests.node.core.replicas.losses import SHARD, lose_store, rot_entry, rot_vote
from tests.node.core.replicas.single_steps import (
    confirms,
    elect,
    lose_log,
    read_numbers,
    restart,
    take_sent,
    write_tallies,
)


def test_a_short_log_is_taken_down_at_its_leaders_word_and_then_replaced():
    world, leader, node, other = elect()
    old, replica_set = node.core.replicas[SHARD], node.core.replica_set
    term = old.raft.term
    notice = LogShortItem(SHARD, old.raft.leader, old.replica, term, old.raft.last_index + 1)
    for changes in ({"shard": 9}, {"receiver": 9}, {"sender": 9}, {"acknowledged": old.raft.last_index}):
        replica_set.lost_logs.on_log_short(leader.name, replace(notice, **changes), world.now_ms)
    replica_set.lost_logs.on_log_short(other.name, notice, world.now_ms)
    assert not old.health.log_lost

    replica_set.lost_logs.on_log_short(leader.name, notice, world.now_ms)
    node.turn()
    record = replica_set.registry.lost[SHARD]
    assert (record.replica, record.lost, record.term, "lost synced writes" in record.why) == (0, old.replica, term, True)
    assert SHARD not in node.core.replicas
    assert not (confirms(node, term))
    assert not (replica_set.recovery.is_needed(SHARD))
    assert not replica_set.lost_logs.unexamined
    replica_set.lost_logs.announce([other.name])
    assert take_sent(node, LossItem) == [(other.name, LossItem([(SHARD, old.replica)], False, []))]

    world.run_until(lambda: SHARD in node.core.replicas)
    replica_set.lost_logs.announce([])
    assert not (confirms(node, term))
    assert not (replica_set.recovery.is_needed(SHARD))
    assert [each.record.lost for each in replica_set.custody.copies()] == [old.replica]

    world.run_until(lambda: not replica_set.registry.lost)
    new = node.core.replicas[SHARD]
    assert new.replica > old.replica
    assert new.replica in new.raft.committed_configuration.voters
    assert confirms(node, term)
    replica_set.lost_logs.announce([other.name])
    assert take_sent(node, LossItem) == []


def test_a_leader_remembers_a_report_briefly_and_tells_a_blank_node_what_it_had():
    world, leader, node, _ = elect()
    lost_logs, now_ms, replica = leader.core.replica_set.lost_logs, world.now_ms, leader.core.replicas[SHARD]
    member = node.core.replicas[SHARD].replica

    def report(*fields):
        lost_logs.on_loss(node.name, LossItem(*fields), now_ms)
        told = [(peer, item.replica, item.over) for peer, item in take_sent(leader, LostItem) if item.shard.shard == SHARD]
        return told, lost_logs.has_lost(node.name, SHARD, member, now_ms + REPLACING_MS)

    assert not lost_logs.has_lost(node.name, SHARD, member, now_ms)
    assert report([(9, member)], False, []) == ([], False)
    assert report([], True, [(SHARD, member)]) == ([], False)
    assert report([], True, []) == ([(node.name, member, False)], True)
    assert not lost_logs.has_lost(node.name, SHARD, member, now_ms + REPLACING_MS + 1)
    assert member in replica.raft.configuration.voters

    assert report([(SHARD, member)], True, []) == ([], True)
    assert member not in replica.raft.configuration.voters
    assert report([(SHARD, member)], False, []) == ([], True)

    node.core.replica_set.lost_logs.on_loss(leader.name, LossItem([(SHARD, 9)], True, []), now_ms)
    assert [item for _, item in take_sent(node, LostItem) if item.shard.shard == SHARD] == []


def test_a_replica_that_the_shard_does_not_need_is_released_by_a_leader_with_a_quorum():
    world, leader, *followers = elect()
    lost_logs, replica = leader.core.replica_set.lost_logs, leader.core.replicas[SHARD]

    lost_logs.on_loss("n9", LossItem([(SHARD, 7)], False, []), world.now_ms)
    assert take_sent(leader, LostItem) == [("n9", LostItem(replace(replica.shard, replicas=()), 7, replica.raft.term, True))]
    lost_logs.on_loss(followers[0].name, LossItem([(SHARD, 7)], False, []), world.now_ms)
    assert take_sent(leader, LostItem) == []

    system = world.leader_of(SYSTEM_SHARD)
    system.core.replica_set.lost_logs.on_loss("n9", LossItem([(SYSTEM_SHARD, 7)], False, []), world.now_ms)
    assert take_sent(system, LostItem) == [], "every node has a replica of the system shard"

    followers[0].crash()
    assert lost_logs.has_quorum(replica)
    followers[1].crash()
    lost_logs.on_loss("n9", LossItem([(SHARD, 7)], False, []), world.now_ms)
    assert take_sent(leader, LostItem) == []


def test_a_blank_node_records_the_replicas_that_leaders_report_until_they_are_released():
    world, leader, node, other = elect()
    shard = replace(leader.core.replicas[SHARD].shard, replicas=())
    other.core.replica_set.lost_logs.on_lost(leader.name, LostItem(shard, 7, 4, False), world.now_ms)
    assert not other.core.replica_set.registry.lost
    lose_store(node)
    node.boot()
    lost_logs, registry = node.core.replica_set.lost_logs, node.core.replica_set.registry

    def notify(replica, term, *, over=False):
        lost_logs.on_lost(leader.name, LostItem(shard, replica, term, over), world.now_ms)
        return [(each.lost, each.reported, each.term) for each in registry.lost.values()]

    lost_logs.announce([leader.name])
    assert take_sent(node, LossItem) == [(leader.name, LossItem([], True, []))]
    assert notify(5, 4, over=True) == []
    assert not (lost_logs.may_create(SHARD))
    assert not (confirms(node, 9))

    assert notify(5, 4) == notify(4, 6) == notify(4, 6, over=True) == [(5, 5, 4)]
    node.core.liveness.floor_term(SHARD, 4)  # as after a restart
    assert notify(6, 6) == [(6, 6, 4)]
    assert lost_logs.may_create(SHARD)
    assert not (confirms(node, 9))
    assert not (lost_logs.has_data(SHARD))

    assert notify(6, 8, over=True) == notify(7, 8) == notify(6, 9, over=True) == []
    assert (confirms(node, 7), confirms(node, 8)) == (False, True)


def test_a_corrupt_leader_gives_up_its_log_only_if_no_reachable_voter_can_catch_up_from_it():
    world, leader, first, second = elect()
    world.run(300)
    lost_logs, replica = leader.core.replica_set.lost_logs, leader.core.replicas[SHARD]
    one, two = (each.core.replicas[SHARD].replica for each in (first, second))

    def gives_up(*needing_snapshots, voters=replica.raft.configuration.voters):
        configuration = replace(replica.raft.configuration, voters=voters)
        raft = Stub(configuration=configuration, only_snapshot_helps=needing_snapshots.__contains__)
        lost_logs.give_up_if_blocking(Stub(id=SHARD, replica=replica.replica, raft=raft, health=replica.health), world.now_ms)
        return lost_logs.found.pop(SHARD, None) is not None

    assert (gives_up(), gives_up(one), gives_up(one, two)) == (False, False, True)
    assert not gives_up(one, two, voters=(replica.replica,))
    assert not gives_up(one, voters=(replica.replica, one, 8, 9))

    lost_logs.on_loss(second.name, LossItem([], True, []), world.now_ms)
    assert gives_up(one)


def test_the_only_voter_runs_again_if_it_needs_none_of_its_corrupt_entries():
    world, node = write_tallies("a")
    old, replica_set = node.core.replicas[SHARD], node.core.replica_set
    rot_entry(node, old.applied)
    lose_log(node)
    assert not replica_set.recovery.is_settled

    world.run_until(lambda: SHARD in node.core.replicas, 1_000)
    assert (node.core.replicas[SHARD].replica, replica_set.registry.lost) == (old.replica, {})
    assert confirms(node, old.raft.term + 1)
    assert read_numbers(node, "a") == [0, 1]

    rot_entry(node, node.core.replicas[SHARD].applied)
    lose_log(node)
    replica_set.lost_logs.mend(lambda shard, timeline: True)
    assert SHARD in replica_set.registry.lost, "a recovery may have continued the shard elsewhere"


@pytest.mark.parametrize("nodes", [1, 3])
def test_only_a_sole_voter_that_has_lost_its_vote_needs_a_recovery(nodes):
    _, node, *_ = elect(nodes)
    old = node.core.replicas[SHARD]

    replica_set = restart(node, rot_vote)
    assert not replica_set.recovery.is_settled
    replica_set.lost_logs.mend(replica_set.recovery.is_ending)

    assert replica_set.recovery.is_settled
    assert replica_set.registry.lost[SHARD].lost == old.replica
    assert replica_set.recovery.is_needed(SHARD) == (nodes == 1)
    assert not confirms(node, old.raft.term)


def test_an_unsalvageable_voter_needs_a_recovery_only_if_a_retired_copy_can_replace_it():
    _, node = elect(1)
    replica_set, replica = node.core.replica_set, node.core.replicas[SHARD]
    lose_log(node)
    lost_logs = replica_set.lost_logs
    lost_logs.found_unreadable(SHARD, lost_logs.salvage(SHARD), "a bad checkpoint")
    assert not replica_set.recovery.is_needed(SHARD)

    replica_set.relocator.set_aside(retired_record(replica_set.registry.lost[SHARD], replica, 0, "a test"), keeps_original=True)
    assert replica_set.recovery.is_needed(SHARD)


def test_a_replica_that_cannot_be_reopened_counts_as_lost():
    world, node = elect(1)
    registry = node.core.replica_set.registry
    registry.stop(SHARD)
    registry.save(registry.records[SHARD])
    registry.open_again(SHARD)
    rot_vote(node)

    world.run_until(lambda: SHARD in registry.lost, 1_000)

    assert node.core.replica_set.recovery.is_needed(SHARD)
