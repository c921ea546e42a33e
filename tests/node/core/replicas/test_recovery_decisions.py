"""Tests for what a node reports to a recovery and accepts from it, in states that take several faults to reach."""

from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import call

import pytest

from cluster import errors
from cluster.ids import DocumentId
from cluster.node.core.replicas import survivors
from cluster.node.core.replicas.archived_replicas import ArchivedReplicas, BasePoint
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.raft.configuration import decode
from cluster.raft.messages import Run
from cluster.shard.faults.isolations import LoggedIsolation
from cluster.shard.faults.salvage import Unsalvageable
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import Placement, Shard, Split
from cluster.shard.map.recoveries import IDS_SKIPPED, RecoveredShard, Recovery
from cluster.shard.model.entries import Isolation, decode_split
from cluster.shard.model.purge_summary import PurgeRecord
from cluster.shard.recovery.plan import Cession, ShardRecovery
from cluster.shard.recovery.surveys import NO_GAP, Ceilings, DocumentEntry
from cluster.shard.storage.refused_heals import RefusedHeal
from tests.node.core.replicas.stand_ins import (
    THREE,
    WHOLE,
    Spy,
    build_node,
    build_record,
    build_replica,
    build_salvage,
    configure,
)

DOCUMENT = DocumentId("tally", "a")
AT, ASIDE, LOST = key_hash(*DOCUMENT), 77, frozenset({"n2", "n3"})
ORDER = ShardRecovery(1, "n1", IDS_SKIPPED, 50, 3, 20, 20, (), (), timeline=7, end=HASH_SPACE)
DAMAGE = errors.StorageDamaged("a bad checksum")


@pytest.fixture
def node(monkeypatch):
    """Node n1, with a running replica of shard 1."""
    monkeypatch.setattr(survivors, "unapplied_splits", lambda replica: [])
    monkeypatch.setattr(survivors, "decode_head", lambda record: record)
    node = build_node()
    node.replicas[1], node.heals.return_value = build_replica(), []
    node.held.save(build_record())
    node.survivors = survivors.Survivors(node, node.held, node.lost_logs, node.aside, Stub(open={}), node.heals)
    node.recovery = QuorumRecovery(node, node.held, node.lost_logs, node.custody, node.aside, node.survivors, [], {}, 0)
    node.loader = ArchivedReplicas(node, node.held, node.lifecycle, node.recovery, node.survivors)
    return node


def stop(node, salvage, **fields):
    node.replicas.clear()
    node.held.save(build_record(replica=0, lost=1, **fields))
    node.lost_logs.salvage.return_value = salvage


def put_aside(node, salvage, **fields):
    node.held.storage_ids[1] = [ASIDE]
    node.held.aside[ASIDE] = Stub(reserve=build_record(**{"replica": 0, "lost": 1, "reserve": True, **fields}))
    node.aside.salvage.return_value = salvage


def describe(node):
    return node.survivors.survey()[0]


def test_a_survey_waits_for_replicas_that_are_about_to_open_or_to_be_examined(node):
    def observe():
        return node.recovery.opens_shards, node.recovery.is_settled

    assert observe() == (False, True)
    node.replicas.clear()
    assert observe() == (True, False)
    with pytest.raises(errors.StaleConfiguration, match="has not opened"):
        node.recovery.survey(LOST)
    node.held.reopening[1] = 0
    assert observe() == (False, False)

    node.held.reopening.clear()
    stop(node, None)
    assert (observe(), node.survivors.survey()) == ((False, True), ())
    node.lost_logs.unexamined[1] = None
    assert observe() == (False, False)


def test_a_survey_combines_what_all_parts_of_the_node_know(node):
    decided, shards = node.metadata.current, {each: Shard(each, each * 10, 99, 1, ()) for each in range(2, 6)}
    decided.nodes = Stub(node="member", belongs=True), Stub(node="removed", belongs=False)
    decided.recoveries = (Recovery(0, "", "", ("recorded",), (RecoveredShard(0, "n1", 8, 6, 6),)),)
    decided.shard_map = Stub(shards=[Shard(2, 21, 99, 1, ())], splits=[Split(2, 60, 6), Split(2, 31, 3)])
    node.routing.map.shards = [shards[2], Shard(3, 30, 99, 1, (Placement(1, "placed"),))]
    node.held.reserved, node.held.lost[5] = [shards[4]], build_record(shard=shards[5])
    node.barred.add("fenced")
    node.connected.update(["member", "placed"])
    node.liveness.silent = {"placed"}
    known = frozenset({"n1", "member", "removed", "placed", "fenced"})

    survey = node.recovery.survey(known | {"unknown"})

    assert (survey.known, survey.heard, survey.removed) == (known, {"member"}, {"removed", "recorded"})
    assert (survey.recorded, survey.recorded_replica, survey.holders) == (7, 8, {2: (), 3: ("placed",)})
    assert [(each.start, each.reported) for each in survey.starts] == [(at, at == 21) for at in (0, 21, 30, 40, 50, 60)]


@pytest.mark.parametrize(("highest", "term", "expected"), [(1, 2, Ceilings(3, 3, 5)), (8, 9, Ceilings(8, 9, 5))])
def test_the_ceilings_cover_both_records_and_running_replicas(node, highest, term, expected):
    node.held.save(build_record(highest=highest, term=term))

    assert node.recovery.survey(LOST).ceilings == expected


@pytest.mark.parametrize(
    ("configuration", "lost", "detached", "electing"),
    [
        (THREE, 1, False, False),
        (configure(), 0, True, False),
        (configure(2), 0, False, False),
        (configure(2), 2, True, False),
        (configure(1), 0, False, True),
        (configure(1, outgoing=(2,)), 0, False, False),
    ],
)
def test_a_survey_tells_whether_a_replica_counts_toward_a_quorum(node, configuration, lost, detached, electing):
    node.replicas[1] = build_replica(configuration)
    node.held.save(build_record(lost=lost))

    assert (describe(node).detached, describe(node).electing) == (detached, electing)


@pytest.mark.parametrize("fault", ["", "follower", "corrupt", "corrupt history", "three voters", "older gap"])
def test_a_child_lacks_no_history_that_an_only_voter_on_its_node_is_handing_over(node, fault):
    child = node.replicas[1] = build_replica(shard=Shard(1, 0, HASH_SPACE, 1, (), 8))
    child.stored.lacking = Stub(first=0, last=7 if fault == "older gap" else 8)
    parent = build_replica(THREE if fault == "three voters" else configure(1), serves=fault != "follower")
    parent.health, parent.stored.leaving.damaged = Stub(damaged=fault == "corrupt"), fault == "corrupt history"
    node.held.parents_of.return_value = [parent]

    assert describe(node).history_gap == ((0, child.stored.lacking.last) if fault else NO_GAP)


@pytest.mark.parametrize(
    ("start", "end", "stored", "is_named"),
    [(AT, AT + 1, 1, True), (0, AT, 1, False), (AT + 1, HASH_SPACE, 1, False), (0, AT + 1, 2, False), (0, AT + 1, 0, True)],
)
def test_a_refused_heal_is_reported_until_the_document_is_known_to_be_in_its_epoch(node, start, end, stored, is_named):
    shard, read = Shard(1, start, end, 1, ()), Spy(side_effect=[Stub(epoch=stored) if stored else DAMAGE])
    node.replicas[1].shard, node.replicas[1].cache.read_checkpoint = shard, read
    if start:  # a stopped copy is examined in the same way
        stop(node, build_salvage(records=Spy(get=read)), shard=shard)
    node.heals.side_effect = [[RefusedHeal(DOCUMENT, 6, 2)], DAMAGE]

    assert describe(node).outvoted == (DocumentEntry("tally/a", 6),) * is_named
    assert describe(node).outvoted == (), "a corrupt note must not hide the copy"


@pytest.mark.parametrize(
    ("index", "logged_at", "epoch", "parked", "is_named"),
    [
        (20, 21, 9, {}, True),
        (21, 22, 9, {}, False),
        (19, 20, 9, {}, False),
        (20, 21, 0, {}, False),
        (20, 21, 9, [DOCUMENT], False),
    ],
)
def test_a_command_that_ran_despite_an_uncommitted_isolation_is_reported(node, index, logged_at, epoch, parked, is_named):
    node.replicas[1].isolations.logged = [LoggedIsolation(logged_at, 3, Isolation(index, 0, *DOCUMENT, "", (1, 1), epoch))]
    node.replicas[1].cache.unready.parked = parked

    assert describe(node).outvoted == (DocumentEntry("tally/a", 20),) * is_named


def test_a_stopped_copy_is_described_by_its_record_and_its_remaining_data(node):
    stop(node, build_salvage(history_gap=(2, 5), saved=12), term=8, halted_at=15, reserve=True)
    found = describe(node)
    assert (found.term, found.halted_at, found.history_gap, found.saved, found.is_corrupt) == (8, 15, (2, 5), 12, False)
    assert "halted at entry 15" in found.unwell

    stop(node, Unsalvageable("rot", 4, 12, True))
    found = describe(node)
    assert (found.unwell, found.timeline, found.extent.index, found.last_index, found.log_unreadable) == ("rot", 4, 12, 0, True)
    assert node.recovery.salvages() == {}

    stop(node, build_salvage(last_index=0, saved=0))
    assert (node.survivors.survey(), node.recovery.revive(1, (), 0)) == ((), False)


@pytest.mark.parametrize(("last", "preferred", "others"), [(21, ASIDE, [20]), (20, None, [20]), (0, None, [])])
def test_a_copy_that_is_aside_is_preferred_only_if_it_is_newer(node, last, preferred, others):
    node.lost_logs.salvage.return_value = None
    put_aside(node, salvage := build_salvage(last_index=last, saved=0))
    salvage.records.scan_all.return_value = [(b"a", b""), (b"b", b"")]
    node.replicas[1].cache.records.scan_all.return_value = []

    assert node.survivors.preferred_storage_id(1) == preferred
    assert [each.last_index for each in node.survivors.other_copies()] == others
    assert node.recovery.salvages() == ({1: salvage} if last else {})
    assert node.recovery.verify(1, b"", 0) == (b"b" if preferred else b"")


def test_a_plan_must_cover_a_retired_copy_that_is_wider_than_the_replica(node):
    node.held.save(build_record(shard=Shard(1, 0, AT, 1, ())))
    node.replicas[1].cache.interval = 0, AT
    child = replace(ORDER, shard=2, start=AT, last_index=19).continuation
    node.survivors.check_covered([child])

    put_aside(node, build_salvage())

    with pytest.raises(errors.StaleConfiguration, match="entries of shard 1 up to 20"):
        node.survivors.check_covered([child])


@pytest.mark.parametrize(
    ("configuration", "own", "reported", "vacated", "gone"),
    [
        (THREE, 1, LOST, (), [2, 3]),
        (THREE, 1, ["n2"], ["n3"], [2, 3]),
        (THREE, 1, ["n2"], (), None),
        (THREE, 9, (), ["n3"], [3, 1]),
        (configure(1), 9, (), (), [1]),
        (configure(1, outgoing=(2,)), 1, (), ["n2"], None),
        (configure(1, outgoing=(2,)), 1, ["n2"], (), [2]),
        (configure(), 1, (), (), None),
    ],
)
def test_without_a_fenced_node_only_a_known_loss_of_a_log_ends_a_quorum(node, configuration, own, reported, vacated, gone):
    replica = build_replica(configuration, replica=own)
    node.lost_logs.has_lost = lambda name, *_: name in reported

    if gone is None:
        with pytest.raises(errors.QuorumStands):
            node.recovery.lost_members(replica, vacated, 0)
    else:
        assert node.recovery.lost_members(replica, vacated, 0) == gone


@pytest.mark.parametrize(
    ("shard", "source", "replica", "is_last", "is_pending"),
    [
        (1, "n1", 2, False, True),
        (1, "n1", 1, True, False),
        (1, "n2", 2, True, False),
        (7, "n1", 1, False, True),
        (8, "n1", 1, True, True),
        (8, "n1", 1, False, False),
    ],
)
def test_a_recorded_recovery_is_pending_until_its_source_has_the_new_replica(node, shard, source, replica, is_last, is_pending):
    recorded = Recovery(0, "", "", ("n9",), (RecoveredShard(shard, source, replica, 0, 0),))
    node.metadata.current.recoveries = [recorded, Recovery(1, "", "", ("n8",), ())][: 2 - is_last]
    node.routing.map.get = {7: WHOLE}.get
    node.barred.add("n3")

    assert node.recovery.pending_lost_nodes(lambda each: False) == ({"n9"} if is_pending else set())
    assert node.recovery.pending_lost_nodes(lambda each: each == shard) == set()


@pytest.mark.parametrize(
    ("configuration", "own", "lost", "expected"),
    [
        (THREE, 3 + IDS_SKIPPED // 2, 1, True),
        (THREE, 2 + IDS_SKIPPED // 2, 1, False),
        (THREE, IDS_SKIPPED, 0, False),
        (configure(), IDS_SKIPPED, 1, False),
        (configure(2, learners=(1,), loaded=True), 1, 0, True),
        (configure(2, learners=(1,), loaded=True), 3, 0, False),
        (configure(2, learners=(1,)), 1, 0, False),
    ],
)
def test_only_a_revived_or_loaded_replica_is_the_source_of_an_unfinished_recovery(node, configuration, own, lost, expected):
    node.held.save(build_record(lost=lost))

    assert node.recovery.is_source(build_replica(configuration, replica=own)) == expected


@pytest.mark.parametrize(("saved", "fork", "inherited"), [(20, 4, 18), (20, 5, 2), (23, 4, 0)])
def test_the_new_timeline_begins_after_all_checkpoints_and_cedes_adjacent_ranges(node, saved, fork, inherited):
    replica = node.replicas[1] = build_replica(configure(1, 2, 3, recovered=(fork,), inherited=2))
    replica.raft.commit_index, replica.raft.snapshot.index, replica.log.hard_state.configured = 18, 4, (fork, saved + 1)
    replica.stored.newest_entry, replica.stored.ahead_of_log = saved, saved > 20
    node.barred.update(LOST)
    replica.stored.has_stale_history = True
    assert node.recovery.is_erasing(1)
    with pytest.raises(errors.StaleConfiguration, match="still deleting"):
        node.recovery.recover(ORDER, 0)
    replica.stored.has_stale_history = False

    node.recovery.recover(replace(ORDER, cessions=(Cession(60, 3, True), Cession(30, 2, False))), 0)

    written = replica.log.persist.call_args.args[1]
    *padding, first, upper, lower = written.runs[0].payloads
    assert (written.runs[0].first_index, padding, written.hard_state.configured) == (
        21,
        [b""] * (saved - 20),
        (fork, saved + 1),
    )
    assert (decode(first).lineage.fork, decode(first).inherited) == (saved + 1, inherited)
    assert [decode_split(each).end for each in (upper, lower)] == [HASH_SPACE, 60]
    assert (replica.checkpoint.called, replica.stored.give_up.called) == (True, True)
    assert node.held.records[1] == build_record(replica=IDS_SKIPPED, highest=IDS_SKIPPED, term=50)


def test_a_reopened_replica_learns_what_it_had_committed(node):
    node.held.take_reopening.return_value, node.held.committed[1] = [1], "the last commit"

    node.recovery.reopen(7)

    assert (node.replicas[1].handle.mock_calls, node.held.committed) == ([call("the last commit", 7, node.turn)], {})
    node.replica_changed.assert_called_once_with(node.held.open.return_value, 7)


def test_a_base_needs_fenced_nodes_and_replaces_the_copies_that_a_parent_has_staged(node):
    order = replace(ORDER, shard=2, start=AT)
    node.loader.make_way(order)
    assert not node.lifecycle.make_way.called
    node.barred.update(LOST)
    node.loader.make_way(order)
    node.lifecycle.make_way.assert_called_once_with(2, order.term)

    parent = node.replicas[1]
    for child, is_reopening, restarts in ((3, False, False), (2, True, False), (2, False, True)):
        parent.split_staging = staging = Stub(split=Split(1, AT, child))
        node.held.reopening = {2: 0} if is_reopening else {}
        with pytest.raises(errors.StaleConfiguration, match="cannot create"):
            node.loader.begin(order, order.continuation, 0)
        assert (parent.split_staging is not staging) == restarts


def receive_base(node, *runs):
    node.barred.update(LOST)
    node.replicas[1].stored.partial.after = b""
    node.loader.begin(ORDER, ORDER.continuation, 0)
    for run in runs:
        node.loader.stage(1, run, 0)
    return node.replicas[1]


@pytest.mark.parametrize(("base_term", "run_term", "term"), [(2, 2, 4), (5, 6, 7)])
def test_a_base_replaces_all_state_of_the_replica_in_a_new_term(node, base_term, run_term, term):
    node.held.save(build_record(shard=Shard(1, 0, AT, 1, ())))
    replica = receive_base(node, run := Run(31, run_term, [b""]))

    node.loader.install(ORDER, ORDER.continuation, BasePoint(30, base_term, 32, 99, staged=1), 0)

    stored, batch, record = replica.stored, node.turn.batch, node.held.records[1]
    assert (record.shard, record.first.places) == (WHOLE, ((1, "n1"), (IDS_SKIPPED + 1, "n2")))
    assert replica.log.persist.call_args.args[1].hard_state.term == term
    assert stored.switch.call_args.kwargs == {"applied": 0, "resets_log": True, "turn": node.turn}
    stored.write.assert_called_once_with([], 32, node.turn)
    stored.erase_own_history.assert_called_once_with(1, HASH_SPACE, batch)
    stored.note_damage.assert_called_once_with("", batch)
    assert replica.isolations.mock_calls == [call.forget(batch), call.log_changed([run], batch)]


@pytest.mark.parametrize("change", ["a lower term", "more entries", "a restart", "an abandoned base"])
def test_a_base_is_not_installed_if_the_replica_or_the_entries_no_longer_match(node, change):
    replica = receive_base(node, Run(31, 3 - (change == "a lower term"), [b""]))
    replica.raft.last_index += change == "more entries"
    if change == "an abandoned base":
        replica.stored.partial = None
    if change == "a restart":
        node.replicas[1] = build_replica()
        with pytest.raises(errors.StaleConfiguration, match="not receiving"):
            node.loader.stage(1, Run(32, 3, [b""]), 0)

    with pytest.raises(errors.StaleConfiguration):
        node.loader.install(ORDER, ORDER.continuation, BasePoint(30, 3, 30, staged=1), 0)

    assert not node.held.stop.called


@pytest.mark.parametrize(("at", "last"), [(AT, 15), (AT + 1, 20)])
def test_a_range_takes_the_entries_of_its_ancestor_only_up_to_its_split(node, at, last):
    salvage = build_salvage(splits=[(Stub(split=Split(1, at, 2)), 15)], configuration=configure(1, recovered=(4, 12)))
    salvage.purged = PurgeRecord(erased={"tally": b"a marker"})
    salvage.read_unapplied = Spy(side_effect=[DAMAGE, (3, runs := [Run(11, 3, [b""]), Run(12, 4, [b""])])])
    node.survivors.read_stopped = lambda *_: (salvage, [])
    order, loader = replace(ORDER, shard=2, start=AT), node.loader
    loader.stage, loader.install = Spy(), Spy()
    with pytest.raises(errors.StaleConfiguration, match="a bad checksum"):
        loader.copy_reserve(order, order.continuation, 1, b"", 0)

    loader.copy_reserve(order, order.continuation, 1, b"", 0)

    salvage.read_unapplied.assert_called_with(last)
    assert loader.stage.mock_calls == [call(2, runs[0], 0), call(2, runs[1], 2)]
    assert loader.install.call_args.args[2] == BasePoint(
        10, 3, last, 0, configure(1, recovered=(4,)).lineage, 2, salvage.purged
    )
