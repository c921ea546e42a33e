"""Tests for each step of moving, duplicating, keeping and destroying a retired copy on one node."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest, StaleConfiguration, StorageDamaged
from cluster.ids import DocumentId
from cluster.node.core.replicas import custody
from cluster.node.core.replicas.custody import KEPT_MS, REMOVED, ROUND_MS_MAX, SAVE_EVERY_MS
from cluster.node.core.replicas.labels import labels_of
from cluster.shard.storage import keys, shard_copy
from cluster.shard.storage.engine import Family
from cluster.shard.storage.history import HistoryStore
from tests.node.core.replicas.single_steps import (
    SHARD,
    confirms,
    elect,
    lose_log,
    read_numbers,
    read_stored,
    restart,
    write_tallies,
)

ASIDE = keys.aside(SHARD)


@pytest.fixture
def uncovered(monkeypatch):
    """No witness covers a copy, and a move copies one value in each turn."""
    monkeypatch.setattr(custody.Custody, "is_covered", lambda *_, **__: False)
    monkeypatch.setattr(shard_copy, "SLICE_BYTES", 1)


def finish_move(node):
    node.world.run_until(lambda: not node.core.replica_set.relocator.is_moving(SHARD), 1_000)
    node.turn()


def list_places(node):
    return [storage_id for storage_id, _ in node.core.replica_set.relocator.retired_copies()]


def retire(node):
    """Retire a node's replica, and return its data."""
    node.core.replica_set.custody.retire(SHARD, 7, REMOVED)
    node.turn()
    return read_stored(node)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_retired_copy_moves_aside_and_back_unchanged(restarts, uncovered):
    world, node = elect(1)
    data, replica_set = retire(node), node.core.replica_set
    record = replica_set.registry.reserves[SHARD]
    assert (confirms(node, 6), confirms(node, 7)) == (False, True)
    HistoryStore(node.engine, ASIDE).append(node.core.context.turn.batch, DocumentId("tally", "a"), 1, 1, 1, b"a leftover")

    replica_set.relocator.set_aside(record)
    replica_set.relocator.set_aside(record)
    world.run_until(lambda: read_stored(node, ASIDE), 100)
    replica_set = restart(node) if restarts else replica_set
    assert (list_places(node), replica_set.relocator.storage_ids_of(SHARD)) == ([SHARD], [])
    replica_set.custody.keep(SHARD, 2 * KEPT_MS)
    finish_move(node)
    assert (list_places(node), read_stored(node), read_stored(node, ASIDE)) == ([ASIDE], [], data)
    assert replica_set.recovery.reserved == [SHARD]

    replica_set.registry.save(replace(replica_set.registry.records[SHARD], highest=20, term=30))
    replica_set.relocator.put_back(ASIDE)
    assert replica_set.relocator.busy, "the move must not wait for a heartbeat round"
    world.run_until(lambda: read_stored(node), 100)
    replica_set = restart(node) if restarts else replica_set
    replica_set.relocator.cancel(SHARD)
    assert (list_places(node), replica_set.relocator.is_returning(SHARD)) == ([], True)
    finish_move(node)
    assert (list_places(node), read_stored(node), read_stored(node, ASIDE)) == ([SHARD], data, [])
    assert replica_set.recovery.salvages()[SHARD].last_index == record.labels[0].index

    registry = restart(node).registry
    assert (registry.aside, replica_set.registry.storage_ids) == ({}, {})
    assert registry.reserves[SHARD] == replace(record, highest=20, term=30, healthy_ms=-KEPT_MS)


def test_a_full_disk_pauses_a_move_and_giving_the_copy_up_ends_it(uncovered):
    world, node = elect(1)
    retire(node)
    replica_set, scrubbed = node.core.replica_set, []
    replica_set.relocator.scrub = lambda family, start, end: scrubbed.append((family, start))
    replica_set.relocator.set_aside(replica_set.registry.reserves[SHARD])
    world.run_until(lambda: read_stored(node, ASIDE), 100)

    node.core.disk.set_room("the disk is full", world.now_ms)
    part = read_stored(node, ASIDE)
    world.run(20)
    assert (replica_set.relocator.lacks_room, read_stored(node, ASIDE)) == (True, part)

    replica_set.custody.give_up(SHARD)
    node.turn()
    assert (list_places(node), read_stored(node), read_stored(node, ASIDE)) == ([], [], [])
    assert scrubbed == list(keys.shard_prefixes(SHARD))
    with pytest.raises(InvalidRequest, match="no retired copy of shard 1"):
        replica_set.custody.keep(SHARD, 1)


def test_a_lost_replica_is_listed_as_retired_once_it_begins_to_move_and_stays_lost(uncovered):
    _, _, node, _ = elect()
    lose_log(node)
    replica_set = node.core.replica_set
    assert list_places(node) == []

    assert replica_set.lifecycle.make_way(SHARD, 1)
    assert list_places(node) == [SHARD]
    node.world.cut_off(node.name)
    finish_move(node)
    assert (list_places(node), read_stored(node), list(replica_set.registry.lost)) == ([ASIDE], [], [SHARD])

    replica_set.custody.begin_round(node.world.now_ms)
    assert replica_set.custody.copies()[0].record.labels
    replica_set.custody.give_up(SHARD)
    node.turn()
    assert (list_places(node), read_stored(node, ASIDE)) == ([], [])


def test_a_duplicate_has_the_labels_of_its_replica_which_resumes_afterward(uncovered):
    world, node = write_tallies("a")
    replica_set, old = node.core.replica_set, node.core.replicas[SHARD]
    relocator, (label,) = replica_set.relocator, labels_of(old)
    label = replace(label, start=10, end=20, line=2)

    relocator.copy_aside(old, (label,), "a test")
    assert not relocator.has_copy(old, [label])
    with pytest.raises(StaleConfiguration, match="has not opened"):
        replica_set.recovery.survey(frozenset())
    node.turn()
    replica_set.recovery.reopen(world.now_ms)
    assert SHARD not in node.core.replicas
    finish_move(node)
    replica_set.recovery.reopen(world.now_ms)
    replica = node.core.replicas[SHARD]
    assert (replica.replica, replica.raft.commit_index) == (old.replica, old.raft.commit_index)
    assert relocator.salvage(ASIDE).applied == old.applied
    assert read_numbers(node, "a") == [0, 1]

    included = [{}, {"start": 11, "end": 19}, {"index": label.index - 1, "term": 0}, {"line": 1, "index": 99}]
    beyond = [{"start": 9}, {"end": 21}, {"index": label.index + 1}, {"line": 3, "index": 1}, {"term": label.term + 1}]
    assert relocator.has_copy(replica, [replace(label, **changes) for changes in included])
    assert not any(relocator.has_copy(replica, [label, replace(label, **changes)]) for changes in beyond)
    assert not relocator.has_copy(node.core.replicas[0], [label])
    labels = label, replace(label, start=15), replace(label, start=5), replace(label, index=1)
    assert [relocator.storage_id_with(each) for each in labels] == [ASIDE, ASIDE, None, None]


@pytest.mark.parametrize("restarts", [False, True])
def test_an_unfinished_duplicate_is_discarded(restarts, uncovered):
    world, node = elect(1)
    replica = node.core.replicas[SHARD]
    node.core.replica_set.relocator.copy_aside(replica, labels_of(replica), "a test")
    world.run_until(lambda: read_stored(node, ASIDE), 100)

    if restarts:
        restart(node)
    else:
        node.core.replica_set.relocator.cancel(SHARD)
    world.run_until(lambda: SHARD in node.core.replicas and not read_stored(node, ASIDE), 1_000)

    assert not node.core.replica_set.registry.aside


@pytest.mark.parametrize("fault", ["diverged", "unreadable"])
def test_a_faulty_duplicate_is_no_source_for_a_recovery(fault, uncovered):
    world, node = write_tallies("a")
    replica_set, replica = node.core.replica_set, node.core.replicas[SHARD]
    if fault == "diverged":
        replica.found_diverged("it was outvoted", DocumentId("tally", "a"), node.core.context.turn)
    replica_set.relocator.copy_aside(replica, labels_of(replica), "a test")
    finish_move(node)
    replica_set.recovery.reopen(world.now_ms)

    if fault == "unreadable":
        assert list(replica_set.recovery.salvages()) == [SHARD]
        replica_set.relocator.found_unreadable(ASIDE, "a bad checksum")
    survey = replica_set.recovery.survey(frozenset())

    assert [(each.is_corrupt, each.reserve) for each in (survey.replicas[1], *survey.other_copies)] == [(0, 0), (1, 1)]
    assert replica_set.recovery.salvages() == {}


@pytest.mark.parametrize("place", ["running", "retired", "aside"])
def test_a_verification_finds_a_corrupt_checkpoint_and_later_surveys_report_it(place, uncovered, monkeypatch):
    monkeypatch.setattr("cluster.node.core.replicas.survivors.READ_BYTES", 1)
    world, node = write_tallies("a", "b")
    replica_set, recovery = node.core.replica_set, node.core.replica_set.recovery
    if place != "running":
        retire(node)
    if place == "aside":
        replica_set.lifecycle.make_way(SHARD, 7)
        finish_move(node)
    names = [recovery.verify(SHARD, b"", world.now_ms)]
    while names[-1]:
        names.append(recovery.verify(SHARD, names[-1], world.now_ms))
    assert len(names) == 3
    assert not recovery.survey(frozenset()).replicas[1].is_corrupt

    prefix = keys.checkpoints_prefix(ASIDE if place == "aside" else SHARD, 0)
    node.engine.corrupt(Family.RECORDS, prefix + names[1], b"rotten")
    with pytest.raises(StorageDamaged):
        recovery.verify(SHARD, names[0], world.now_ms)
    assert recovery.survey(frozenset()).replicas[1].is_corrupt


def test_a_copy_expires_after_enough_healthy_time_which_is_stored_now_and_then(uncovered):
    world, node = write_tallies("a")
    retire(node)
    replica_set, responding = node.core.replica_set, {"n2"}
    replica_set.witnesses.responding = lambda label: responding

    def pass_round(passed_ms):
        world.now_ms += passed_ms
        replica_set.custody.begin_round(world.now_ms)
        return [(KEPT_MS - each.left_ms, each.record.healthy_ms, each.is_healthy) for each in replica_set.custody.copies()]

    pass_round(0)
    replica_set.custody.keep(SHARD, KEPT_MS)
    assert pass_round(KEPT_MS) == [(ROUND_MS_MAX, 0, True)], "the process was paused"
    for _ in range(SAVE_EVERY_MS // ROUND_MS_MAX - 2):
        pass_round(ROUND_MS_MAX)
    assert pass_round(ROUND_MS_MAX) == [(SAVE_EVERY_MS, SAVE_EVERY_MS, True)]

    replica_set.custody.keep(SHARD, 2)
    assert pass_round(1) == [(KEPT_MS - 1, KEPT_MS - 2, True)]
    responding.clear()
    assert pass_round(1_000) == [(KEPT_MS - 1, KEPT_MS - 2, False)]
    responding.add("n2")
    assert pass_round(1) == []
