"""Tests for each step that a node takes in a quorum recovery: fencing, reviving, loading and recovering a replica."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from msgspec import structs

from cluster import errors
from cluster.node.core.replicas.labels import labels_of
from cluster.raft.messages import AppendEntries, RequestVote, Run
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import Shard
from cluster.shard.map.recoveries import IDS_SKIPPED
from cluster.shard.messages.ready import InviteItem
from cluster.shard.recovery.plan import Cession, ShardRecovery
from cluster.shard.recovery.sources import TERMS_SKIPPED
from cluster.shard.recovery.surveys import DocumentEntry, LoggedSplit, SurvivingReplica
from cluster.shard.storage import keys
from tests.node.core.replicas.losses import LOST, rot_entry, rot_vote
from tests.node.core.replicas.single_steps import (
    SHARD,
    confirms,
    elect,
    read_numbers,
    read_stored,
    restart,
    write_tallies,
)

CHILD, TIMELINE = 2, 7
STAYS, LEAVES = sorted("ab", key=lambda key: key_hash("tally", key))
AT = key_hash("tally", LEAVES)


def survive(*documents):
    """Return n1, whose two peers have crashed, and the recovery component of that node."""
    world = write_tallies(*documents, nodes=3)[0] if documents else elect()[0]
    for name in LOST:
        world.nodes[name].crash()
    return world.nodes["n1"], world.nodes["n1"].core.replica_set.recovery


def describe(node, shard=SHARD):
    return next(each for each in node.core.replica_set.recovery.survey(LOST).replicas if each.shard == shard)


def order_for(node, shard=SHARD, **fields):
    """Return an order to continue from a node's best copy."""
    copy = describe(node, shard)
    log = copy.last_term, copy.last_index, copy.commit_index
    order = ShardRecovery(shard, node.name, IDS_SKIPPED, TERMS_SKIPPED + 9, *log, (), (), timeline=TIMELINE, end=copy.end)
    return replace(order, **fields)


def await_replica(node, shard=SHARD):
    node.world.run_until(lambda: shard in node.core.replicas, 1_000)
    return node.core.replicas[shard]


def finish_moves(node):
    """Prepare the source of the shard, and return the number of moves that this took."""
    recovery = node.core.replica_set.recovery
    for moves in range(4):
        recovery.survey(LOST)  # each round of the command begins with a new plan
        recovery.bar(LOST)
        if not recovery.prepare_source(SHARD, (), node.world.now_ms):
            return moves
        assert recovery.prepare_source(SHARD, (), node.world.now_ms)
        node.world.run_until(lambda: not recovery.is_moving(SHARD), 1_000)
    raise AssertionError("the moves do not end")


def test_a_survey_describes_a_running_replica_and_its_faults():
    node, recovery = survive("a")
    replica = node.core.replicas[SHARD]
    last, term = replica.raft.last_index, replica.raft.term
    healthy = SurvivingReplica(SHARD, term, term, last, last, ("n1", "n2", "n3"), (), 3, "", 0, HASH_SPACE)
    healthy = replace(healthy, applied=last, saved=last - 1)
    assert describe(node) == healthy
    assert recovery.survey(LOST).ceilings.replica == node.core.routing.map.state.next_replica - 1
    assert not any(map(recovery.is_erasing, (SHARD, 9)))

    halted = WELL.after(HealthEvent.APPLY_FAILED, "a fault", 0)
    for health, fields in [
        (halted, {"halted_at": last + 1}),
        (halted.after(HealthEvent.DIVERGENCE_FOUND, "outvoted"), {}),
        (WELL.after(HealthEvent.APPLY_FAILED, "a fault"), {"needs_restart": True}),
        (WELL.after(HealthEvent.STATE_UNREADABLE, "a fault"), {}),
    ]:
        replica.health = health
        assert describe(node) == replace(healthy, unwell="a fault", **fields)


def test_a_survey_names_the_documents_on_which_the_node_is_still_outvoted():
    _, node = write_tallies("a")
    report = {"name": ("tally", "a"), "shard": SHARD, "right": ["n2"], "wrong": ["n1"], "epoch": 1, "log_index": 4}
    for changes, is_named in [
        ({}, True),
        ({"shard": CHILD}, True),
        ({"shard": 0}, False),
        ({"right": []}, False),
        ({"wrong": ["n3"]}, False),
        ({"epoch": 0}, False),
    ]:
        node.core.replica_set.divergences.reports.open = {0: SimpleNamespace(**report | changes)}
        assert describe(node).outvoted == ((DocumentEntry("tally/a", 4),) if is_named else ()), changes
        assert bool(describe(node, 0).outvoted) == (changes == {"shard": 0}), changes


def test_a_verification_takes_down_a_replica_whose_first_unapplied_entry_is_corrupt():
    node, _ = survive("a")
    recovery, replica = restart(node).recovery, node.core.replicas[SHARD]
    rot_entry(node, replica.cache.written_through)
    assert recovery.verify(SHARD, b"", node.world.now_ms)

    rot_entry(node, replica.cache.written_through + 1)
    with pytest.raises(errors.StorageDamaged):
        recovery.verify(SHARD, b"", node.world.now_ms)
    node.turn()
    assert describe(node).damaged_through == replica.raft.last_index


def test_a_node_fences_only_unreachable_nodes_and_only_for_a_plan_that_keeps_its_entries():
    world, *_ = elect()
    node = world.nodes["n1"]
    recovery, order = node.core.replica_set.recovery, order_for(node)
    world.nodes["n2"].crash()
    survey = recovery.survey(LOST | {"n9"})
    assert (survey.heard, survey.known, survey.peers) == ({"n3"}, LOST, LOST)

    for nodes, message in ((LOST, "n3 is not lost: n1 can"), ({"n1", "n2"}, "n1 is not lost: it is")):
        with pytest.raises(errors.NodeAlive, match=message):
            recovery.bar(frozenset(nodes))
    shorter = replace(order, last_index=order.last_index - 1)
    for plan in (shorter, replace(shorter, shard=CHILD, start=AT)):
        with pytest.raises(errors.StaleConfiguration, match=f"n1 has entries of shard 1 up to {order.last_index}"):
            recovery.bar(frozenset({"n2"}), [plan.continuation])
    assert not recovery.survey(LOST).barred

    recovery.bar(frozenset({"n2"}), [replace(shorter, forfeited=("n1",)).continuation])
    assert node.core.context.barred == {"n2"}


def test_an_accepted_plan_survives_a_restart_and_its_timelines_stay_ended():
    node, recovery = survive()
    system, shard = (order_for(node, each).continuation for each in (0, SHARD))
    recovery.bar(frozenset({"n2"}), [shard], TIMELINE)
    await_replica(node)
    recovery.bar(frozenset({"n2"}), [system], 3)
    await_replica(node, 0)
    assert recovery.survey(LOST).agreed == (shard, system)
    configuration = node.core.replicas[SHARD].raft.configuration
    assert (recovery.could_outlive_plan(SHARD, configuration), recovery.could_outlive_plan(9, configuration)) == (True, False)

    recovery.bar(LOST, [shard], 2)
    for restarts in (False, True):
        each = restart(node).recovery if restarts else recovery
        survey = each.survey(LOST)
        assert (survey.barred, survey.agreed, survey.ceilings.timeline) == (LOST, (shard,), TIMELINE)
        assert [each.is_ending(*timeline) for timeline in [(0, 2), (0, 3), (SHARD, 6), (SHARD, 7)]] == [1, 0, 1, 0]
        assert not each.could_outlive_plan(SHARD, configuration)
    assert node.core.replica_set.recovery.pending_lost_nodes(lambda shard: False) == LOST
    assert node.core.replica_set.recovery.pending_lost_nodes(lambda shard: True) == set()


@pytest.mark.parametrize("fenced", [1, 2])
def test_a_plan_deposes_a_leader_that_could_regain_a_quorum(fenced):
    _, leader, *followers = elect()
    replica = leader.core.replicas[SHARD]
    for each in followers:
        each.crash()

    leader.core.replica_set.recovery.bar(frozenset(each.name for each in followers[:fenced]), [order_for(leader).continuation])

    assert (await_replica(leader) is replica) == (fenced == 2)


def test_a_plan_silences_the_empty_replicas_of_its_shards_and_removes_those_of_undone_splits():
    node, recovery = survive()
    order = order_for(node)
    invitation = InviteItem(Shard(CHILD, AT, HASH_SPACE, 1, ()), 5, 4)
    node.core.replica_set.lifecycle.create(invitation, node.world.now_ms)
    empty, vote = node.core.replicas[CHILD], RequestVote(9, 9, 9, False)
    assert not recovery.withholds_vote(empty, vote)

    recovery.bar(LOST, [replace(order, end=AT).continuation, replace(order, shard=CHILD, start=AT).continuation])
    assert recovery.withholds_vote(empty, vote)
    assert not recovery.withholds_vote(empty, AppendEntries(9, 0, 0, 0, []))
    assert not recovery.withholds_vote(node.core.replicas[SHARD], vote)
    assert CHILD in node.core.replicas

    recovery.bar(LOST, [order.continuation])
    assert CHILD not in node.core.replicas
    record = restart(node).registry.records[CHILD]
    assert (record.replica, record.highest, record.term) == (0, 5, 4)


def test_an_order_that_does_not_match_the_replica_changes_nothing():
    node, recovery = survive()
    order, replica, now_ms = order_for(node), node.core.replicas[SHARD], node.world.now_ms
    for vacated in ((), LOST):
        with pytest.raises(errors.QuorumStands):
            recovery.recover(replace(order, vacated=vacated), now_ms)
    recovery.bar(frozenset({"n2"}))
    order = replace(order, vacated=("n3",))

    for changes, error in [
        ({"vacated": ()}, errors.QuorumStands),
        ({"shard": 9}, errors.NoReplica),
        ({"last_index": order.last_index + 1}, errors.StaleConfiguration),
        ({"last_term": order.last_term + 1}, errors.StaleConfiguration),
        ({"replica": max({1, 2, 3} - {replica.replica})}, errors.InvalidRequest),
        ({"term": replica.raft.term}, errors.InvalidRequest),
        ({"timeline": 1 << 60}, errors.InvalidRequest),
    ]:
        with pytest.raises(error):
            recovery.recover(replace(order, **changes), now_ms)
    replica.health = replica.health.after(HealthEvent.EXCEPTION_RAISED, "a bug")
    with pytest.raises(errors.NothingSurvives, match="a bug"):
        recovery.recover(order, now_ms)
    assert node.core.replicas[SHARD] is replica
    assert (describe(node).needs_restart, describe(node).silent) == (True, True)

    assert [recovery.restart_failed(shard) for shard in (9, 0, SHARD)] == [False, False, True]
    assert not await_replica(node).health.failed


@pytest.mark.parametrize("creates", [False, True])
def test_a_survivor_is_duplicated_and_then_cedes_a_range_as_the_only_voter(creates):
    node, recovery = survive(STAYS, LEAVES)
    world, order = node.world, order_for(node, cessions=(Cession(AT, CHILD, creates),))
    with pytest.raises(errors.QuorumStands):
        recovery.preserve(order, world.now_ms, is_replaced=False)
    recovery.bar(LOST)
    recovery.preserve(order, world.now_ms, is_replaced=False)
    await_replica(node)
    recovery.preserve(order, world.now_ms, is_replaced=False)
    assert (recovery.reserved, recovery.is_moving(SHARD)) == ([SHARD], False)

    for _ in range(2):
        recovery.recover(order, world.now_ms)
    assert not confirms(node, order.term - 1)
    replica, fork = await_replica(node), order.last_index + 1
    now, found = replica.raft.configuration, describe(node)
    assert (now.voters, now.lineage.timeline, now.lineage.fork) == ((order.replica,), TIMELINE, fork)
    assert now.inherited == order.commit_index
    assert found.splits == (LoggedSplit(AT, fork + 1, TIMELINE) if creates else LoggedSplit(AT, fork - 1, 0),)

    world.run_until(lambda: replica.cache.interval[1] == AT and replica.stored.leaving is None, 2_000)
    assert (CHILD in node.core.replicas) == creates
    assert not describe(node).electing
    assert read_numbers(node, STAYS) == [0, 1]
    recovery.preserve(order, world.now_ms, is_replaced=False)
    assert not recovery.is_moving(SHARD)


def test_a_lost_replica_is_revived_under_an_unused_id_and_its_corrupt_log_is_duplicated_first():
    node, _ = survive("a")
    old, now_ms = node.core.replicas[SHARD], node.world.now_ms
    last = old.raft.last_index
    recovery = restart(node, lambda node: rot_entry(node, last)).recovery
    for step in (recovery.prepare_source, recovery.revive):
        assert not step(0, (), now_ms)
        with pytest.raises(errors.QuorumStands):
            step(SHARD, (), now_ms)
    recovery.bar(LOST)
    for step in (recovery.prepare_source, recovery.revive):
        with pytest.raises(errors.StaleConfiguration, match="has found corruption"):
            step(SHARD, (), now_ms)

    found = describe(node)
    assert (found.last_index, found.damaged_through, found.applied, found.commit_index) == (last - 1, last, last - 1, last - 1)
    assert (found.stopped, found.detached, found.reserve, found.unwell, found.term) == (True, True, False, "", old.raft.term)
    assert finish_moves(node) == 1
    assert read_stored(node, keys.aside(SHARD)) == read_stored(node)

    assert recovery.revive(SHARD, (), now_ms)
    replica = await_replica(node)
    assert found.highest + 1_000 < replica.replica < IDS_SKIPPED
    assert (recovery.is_source(replica), describe(node).detached, describe(node).stopped) == (True, True, False)
    recovery.recover(order_for(node), node.world.now_ms)
    assert read_numbers(node, "a") == [0]
    assert not recovery.is_source(node.core.replicas[SHARD])


def test_a_corrupt_log_is_duplicated_although_an_empty_copy_has_the_id_of_its_replica():
    node, _ = survive("a")
    last = node.core.replicas[SHARD].raft.last_index
    replica_set = restart(node, lambda node: rot_entry(node, last))
    stored = read_stored(node)
    assert replica_set.lifecycle.make_way(SHARD, 0)
    node.world.run_until(lambda: not replica_set.recovery.is_moving(SHARD), 1_000)
    assert SHARD in replica_set.registry.lost

    finish_moves(node)
    assert replica_set.recovery.revive(SHARD, (), node.world.now_ms)
    await_replica(node)

    assert stored in [read_stored(node, storage_id) for storage_id in replica_set.relocator.storage_ids_of(SHARD)]


@pytest.mark.parametrize(
    ("change", "moves"), [({}, 0), ({"history_through": 99}, 0), ({"index": 1}, 1), ({"index": 99}, 1), ({"line": 1}, 1)]
)
def test_only_a_copy_with_the_same_entries_counts_as_the_duplicate_of_a_corrupt_log(change, moves):
    node, _ = survive("a")
    last = node.core.replicas[SHARD].raft.last_index
    relocator = restart(node, lambda node: rot_entry(node, last)).relocator
    assert finish_moves(node) == 1
    ((storage_id, record),) = relocator.retired_copies()

    labels = tuple(structs.replace(each, **change) for each in record.labels)
    relocator.update(storage_id, structs.replace(record, labels=labels))

    assert finish_moves(node) == moves


def test_a_retired_copy_takes_the_place_of_a_corrupt_replica():
    node, recovery = survive("a")
    replica_set, replica = node.core.replica_set, node.core.replicas[SHARD]
    replica_set.relocator.copy_aside(replica, labels_of(replica), "a test")
    await_replica(node).found_unreadable("a bad checksum", node.core.context.turn)
    order = order_for(node)

    assert finish_moves(node) == 2
    assert recovery.revive(SHARD, (), node.world.now_ms)
    await_replica(node)
    recovery.recover(order, node.world.now_ms)

    assert read_numbers(node, "a") == [0, 1]
    assert [each.unwell for each in recovery.survey(LOST).other_copies] == ["a bad checksum"]


def test_a_retired_copy_is_not_moved_back_over_a_replica_that_a_base_replaces():
    node, recovery = survive()
    order, now_ms = order_for(node), node.world.now_ms
    recovery.bar(LOST)
    recovery.preserve(order, now_ms, is_replaced=True)
    await_replica(node).found_unreadable("a bad checksum", node.core.context.turn)

    assert not recovery.prepare_source(SHARD, (), now_ms)
    assert finish_moves(node) == 2, "a new plan may use that copy"


def test_a_range_is_loaded_from_a_stopped_ancestor_with_its_unapplied_entries(monkeypatch):
    monkeypatch.setattr("cluster.node.core.replicas.survivors.READ_BYTES", 1)
    node, _ = survive(STAYS, LEAVES)
    replica_set, now_ms = restart(node, rot_vote), node.world.now_ms
    recovery, loader = replica_set.recovery, replica_set.archived_replicas
    order = replace(order_for(node), shard=CHILD, start=AT, replica=5)
    source, shorter = order.continuation, replace(order, last_index=order.last_index - 1).continuation
    with pytest.raises(errors.InvalidRequest, match="outside a recovery"):
        loader.begin(order, source, now_ms)
    recovery.bar(LOST)
    with pytest.raises(errors.StaleConfiguration, match="would abandon"):
        loader.begin(order, shorter, now_ms)
    with pytest.raises(errors.StaleConfiguration, match="not receiving"):
        loader.stage(CHILD, Run(1, 1, [b""]), 0)

    loader.begin(order, source, now_ms)
    with pytest.raises(errors.StaleConfiguration, match="no longer has a retired copy"):
        loader.copy_reserve(order, shorter, SHARD, b"", now_ms)
    with pytest.raises(errors.StaleConfiguration, match="from this command"):
        loader.copy_reserve(replace(order, timeline=8), source, SHARD, b"", now_ms)
    after = loader.copy_reserve(order, source, SHARD, b"", now_ms)
    after = loader.copy_reserve(order, source, SHARD, after, now_ms)
    with pytest.raises(errors.StaleConfiguration, match="another command"):
        loader.begin(order, source, now_ms)
    assert loader.copy_reserve(order, source, SHARD, after, now_ms) == b""

    child = await_replica(node, CHILD)
    assert (recovery.is_loaded(child), child.cache.interval) == (True, (AT, HASH_SPACE))
    assert (child.raft.snapshot.index, child.raft.last_index) == (order.commit_index, order.last_index)
    assert child.raft.term > order.last_term
    assert replica_set.registry.records[CHILD].first.loaded
    recovery.recover(order_for(node, CHILD), node.world.now_ms)
    child = await_replica(node, CHILD)
    node.world.run_until(lambda: child.applied > order.last_index)
    assert child.cache.get("tally", LEAVES).index == 2

    replica_set.lost_logs.found_unreadable(SHARD, replica_set.lost_logs.salvage(SHARD), "a bad checksum")
    with pytest.raises(errors.StaleConfiguration, match="no usable replica"):
        loader.copy_reserve(order, replace(source, extent=describe(node).extent), SHARD, b"", now_ms)


def test_archived_entries_are_appended_only_after_an_entry_that_is_known_to_match():
    node, recovery = survive()
    loader, raft, now_ms = node.core.replica_set.archived_replicas, node.core.replicas[SHARD].raft, node.world.now_ms
    last, term = raft.last_index, raft.term

    def append(first, count, term=term, fork=0, **options):
        loader.append(SHARD, fork, Run(last + first, term, [b""] * count), now_ms, **options)
        node.turn()
        return raft.last_index - last

    with pytest.raises(errors.QuorumStands):
        append(1, 1)
    recovery.bar(LOST)
    with pytest.raises(errors.NoReplica):
        loader.append(9, 0, Run(1, 1, [b""]), now_ms)
    for first, fork in ((2, 0), (1, 5)):
        with pytest.raises(errors.StaleConfiguration, match=f"follow entry {last},"):
            append(first, 1, fork=fork)

    assert [append(1, 2), append(1, 1), append(3, 1), append(2, 3)] == [2, 2, 3, 4]
    assert raft.commit_index == last

    loader, raft = restart(node).archived_replicas, node.core.replicas[SHARD].raft
    with pytest.raises(errors.StaleConfiguration):
        append(4, 2, term + 1)
    assert [append(4, 2), append(6, 2, TERMS_SKIPPED, timeline=TIMELINE)] == [5, 7]
    assert (raft.configuration.lineage.fork, raft.configuration.lineage.timeline) == (last + 6, TIMELINE)
