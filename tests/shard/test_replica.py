"""Tests for one replica that is driven directly: its queues, its reactions to faults, its log and its readiness to split."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.errors import ApplyHalted, CodeMissing, InvalidRequest, StorageDamaged
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.raft.core import Raft
from cluster.raft.effects import Effects
from cluster.raft.events import Deadline, Receive, Transfer
from cluster.raft.messages import RequestVote, RequestVoteReply, TimeoutNow
from cluster.shard import read_server, split
from cluster.shard.archive_progress import ArchiveProgress, Backlog, LogHold
from cluster.shard.compaction import CompactionConfig
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import IsolatedCommand
from cluster.shard.model.purge_summary import PurgeRecord
from cluster.shard.persistence import cache
from cluster.shard.persistence.snapshot import MissingHistory
from cluster.shard.proposals.proposer import Proposer
from cluster.shard.reads.reader import Reader
from cluster.shard.replica import LEADERS_KEPT, ShardReplica
from cluster.shard.waiting import reads as waiting_reads
from tests.shard.lone_replica import (
    FAR,
    HIGH,
    LATER,
    LOW,
    NEAR,
    commit,
    list_outcomes,
    make,
    open_lone_replica,
    raising,
    take_turn,
)
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import HASHES, name
from tests.shard.reads.authored import ManualScheduler


@pytest.fixture
def replica():
    return open_lone_replica()


@pytest.mark.parametrize("is_taken", [False, True], ids=["queued", "waiting for confirmation"])
@pytest.mark.parametrize("event", ["silent", "restarted", "closed"])
def test_the_pending_watches_of_a_departed_gateway_never_open(replica, event, is_taken):
    tracker, turn = replica.request_tracker, ReadyBuilder()
    for number, stream in enumerate((NEAR, FAR, LATER)):
        replica.submit(stream, [make(number, Kind.WATCH), make(10 + number, Kind.READ)])
    if is_taken:
        tracker.take(0.0, 0, turn)
    assert (tracker.watched, tracker.needs_step, replica.at_rest) == (True, True, False)

    if event == "silent":
        tracker.node_silent("n9", turn)
    elif event == "restarted":
        tracker.close_node("n9", before=2)
    else:
        tracker.close_stream(FAR)
    others = [(1, "UNAVAILABLE"), (2, "UNAVAILABLE")] if event == "silent" else [(2, "")]
    assert list_outcomes(take_turn(replica, turn)) == [(0, ""), *others, (10, ""), (11, ""), (12, "")]
    assert set(replica.fanout.streams) == ({NEAR} if event == "silent" else {NEAR, LATER})


@pytest.mark.parametrize(
    ("event", "outcomes"),
    [
        (HealthEvent.ROOM_GONE, ["", "", "UNKNOWN_DOCUMENT"]),
        (HealthEvent.APPLY_FAILED, ["UNAVAILABLE", "", "UNAVAILABLE"]),
        (HealthEvent.DIVERGENCE_FOUND, ["NOT_LEADER", "UNAVAILABLE", "UNAVAILABLE"]),
    ],
)
def test_health_decides_which_reads_are_served(replica, event, outcomes):
    replica.health = WELL.after(event, "a fault")
    stale, missing = make(1, Kind.READ, consistency=Consistency.ANY), make(2, Kind.READ, "x", consistency=Consistency.AT_LEAST)
    missing.epoch = missing.index = 1
    replica.submit(NEAR, [make(0, Kind.READ), stale, missing, make(3, 99), make(4, Kind.READ, consistency=9)])
    assert list_outcomes(take_turn(replica)) == [*enumerate([*outcomes, "INVALID_REQUEST", "INVALID_REQUEST"])]


@pytest.mark.parametrize(("ahead", "outcome"), [(0, ""), (1, "NOT_LEADER")])
def test_a_follower_serves_no_read_until_it_has_replayed_through_its_snapshot(replica, monkeypatch, ahead, outcome):
    monkeypatch.setattr(type(replica), "serves", False)
    replica.stored.fuzzy_through = replica.applied + ahead
    replica.read_server.take(NEAR, make(1, Kind.READ, consistency=Consistency.ANY), turn := ReadyBuilder(), 0.0)
    assert list_outcomes(turn) == [(1, outcome)]


def test_reads_are_bounded_answered_in_slices_and_never_reach_the_proposer(replica, monkeypatch):
    monkeypatch.setattr(Proposer, "propose", raising(AssertionError("there is no command")))
    monkeypatch.setattr(waiting_reads, "READS_WAITING_MAX", 5)
    for module in waiting_reads, read_server:
        monkeypatch.setattr(module, "READS_AT_ONCE", 2)
    kinds = [Kind.WATCH, Kind.WATCH, Kind.EXPORT, Kind.WATCH, Kind.WATCH, Kind.WATCH]
    replica.submit(NEAR, [make(number, kind) for number, kind in enumerate(kinds)])
    monkeypatch.setattr(Raft, "lease_holds", lambda *_: False)
    replica.step(0.0, 0, turn := ReadyBuilder())
    assert list_outcomes(turn) == [(5, "OVERLOADED")]

    for answered in [0, 1], [2], [3, 4]:
        assert replica.answers_wait
        replica.apply(0.0, turn := ReadyBuilder(), lambda: True, lambda: 0.0)
        assert list_outcomes(turn) == [(number, "") for number in answered]
    assert (replica.answers_wait, len(replica.read_server.waiting)) == (False, 0)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_rejections_that_wait_for_the_scheduler_are_bounded_per_document(replica, is_damaged, monkeypatch):
    monkeypatch.setattr(read_server, "READS_WAITING_MAX", 4)
    reads = replica.fanout.reads = ManualScheduler()
    reads.saturated = True
    replica.submit(NEAR, [Operation(number, Kind.SEND, "tally", LOW, "alice@acme", "no", b"{}") for number in range(3)])
    replica.step(0.0, 0, turn := ReadyBuilder())
    replica.read_server.answer_reads(replica.applied, 0.0, turn, lambda: False, lambda: 0.0)
    assert (list_outcomes(turn), replica.answers_wait) == ([(2, "OVERLOADED")], True)

    replica.health = WELL.after(HealthEvent.STATE_WRONG, "wrong") if is_damaged else WELL
    replica.read_server.run_deferred(turn := ReadyBuilder())
    assert list_outcomes(turn) == [(number, "NOT_LEADER" if is_damaged else "UNKNOWN_CHANNEL") for number in range(2)]


def test_after_a_split_only_operations_on_remaining_documents_stay_queued(replica):
    term, turn = replica.request_tracker.led_term, ReadyBuilder()
    replica.submit(NEAR, [make(1, Kind.READ)])
    replica.request_tracker.take(0.0, 0, turn)
    replica.submit(NEAR, [make(2, Kind.READ), make(3, Kind.SEND, HIGH), Operation(4, Kind.LIST, "tally", "", "alice@acme")])
    replica.cache.narrow((0, HASHES[1]))

    replica.request_tracker.split_applied(99, turn, moved=False)
    assert not turn.replies
    replica.request_tracker.split_applied(99, turn, moved=True)
    assert list_outcomes(take_turn(replica, turn)) == [(1, "NOT_LEADER"), (2, ""), (3, "STALE_ROUTE"), (4, "")]
    assert replica.request_tracker.led_term == term


@pytest.mark.parametrize("consistency", [Consistency.ANY, Consistency.LINEARIZABLE])
def test_operations_that_an_exception_interrupts_get_exactly_one_reply(replica, consistency, monkeypatch):
    monkeypatch.setattr(Reader, "run", raising(KeyError()))
    replica.submit(NEAR, [make(1, 99), make(2, Kind.READ, consistency=consistency), make(3, Kind.READ), make(4, Kind.UNWATCH)])
    with pytest.raises(KeyError):
        take_turn(replica, turn := ReadyBuilder())

    replica.request_tracker.abandon(turn)
    assert list_outcomes(turn) == [(1, "INVALID_REQUEST"), (2, "NOT_LEADER"), (3, "NOT_LEADER")]
    assert (replica.request_tracker.led_term, replica.read_server.reader.term) == (None, 0)


def test_a_malformed_message_is_counted_and_a_contradicted_log_silences_the_replica(replica, monkeypatch):
    monkeypatch.setattr(Raft, "step", raising(InvalidRequest("malformed")))
    replica.handle(Receive(2, None), 0.0, turn := ReadyBuilder())
    assert (replica.malformed_messages, replica.health) == (1, WELL)
    with pytest.raises(InvalidRequest):
        replica.handle(Deadline(), 0.0, turn)

    for details in {}, {"shard": 1}:
        replica.health = WELL
        replica.submit(NEAR, [make(1, Kind.SEND)])
        monkeypatch.setattr(Raft, "step", raising(StorageDamaged("bad", **details)))
        replica.handle(Deadline(), 0.0, turn := ReadyBuilder())
        assert (replica.health.may_vote, bool(replica.health.log_lost), replica.deadline_ms) == (False, bool(details), math.inf)
        assert list_outcomes(turn) == [(1, "UNAVAILABLE")]


@pytest.mark.parametrize("in_housekeeping", [False, True])
def test_faults_of_background_work_stop_the_replica_unless_they_are_transient(replica, in_housekeeping):
    for error, faults in (CodeMissing, ("", "")), (StorageDamaged, ("bad", "")), (ApplyHalted, ("", "bad")):
        replica.health, fail = WELL, raising(error("bad"))
        replica.reader.totals = SimpleNamespace(busy=True, due=[], advance=fail, housekeep=fail, end=list)
        if in_housekeeping:
            assert replica.housekeep(0.0, ReadyBuilder(), lambda: False)
        else:
            replica.step(0.0, 0, ReadyBuilder())
        assert (replica.health.damaged, replica.health.halted) == faults


def test_only_an_applied_isolation_of_this_shard_invalidates_the_state(replica):
    def isolate(shard, index):
        return replica.metadata_changed([IsolatedCommand(shard, index, 0, "", "")])

    assert (isolate(SHARD + 1, 1), isolate(SHARD, replica.applied + 1), replica.health) == (False, False, WELL)
    replica.health = WELL.after(HealthEvent.APPLY_FAILED, "bad", 0)
    assert (replica.wants_snapshot, replica.snapshot_index_min, replica.may_campaign) == (True, replica.applied + 1, False)
    assert (replica.metadata_changed([]), replica.health) == (True, WELL)

    assert isolate(SHARD, replica.applied)
    assert (replica.wants_snapshot, replica.snapshot_index_min) == (True, replica.applied)
    replica.checkpoint(turn := ReadyBuilder())
    replica.save_all(turn)
    assert (replica.save_some(replica.applied, turn), turn.empty) == (True, True), "a wrong state is never written"


def test_any_unfinished_work_keeps_a_replica_from_resting(replica, monkeypatch):
    replica.checkpoint(ReadyBuilder())
    documents, stored, some = replica.cache, replica.stored, {name("x"): None}
    for owner, field, value, rests, needs_housekeeping in [
        (replica, "resting", True, True, False),
        (replica, "health", WELL.after(HealthEvent.CODE_MISSING, "code"), False, True),
        (replica, "split_staging", some, False, False),
        (replica, "snapshots_wanted", [2], False, False),
        (replica, "interval_changed", True, False, False),
        (replica.reader, "totals", SimpleNamespace(outdated=True), False, True),
        (replica.reader, "totals", SimpleNamespace(outdated=False), False, False),
        (documents, "purged", PurgeRecord(unswept=("tally",)), True, True),
        (documents.indexer, "is_busy", True, False, True),
        *[(documents, field, some, True, True) for field in ("unsaved", "ended", "moved")],
        (documents.unready, "busy", some, False, True),
        (documents.unready, "loads", some, False, False),
        (documents.unready, "parked", some, False, True),
        *[(documents, field, some, False, False) for field in ("slicing", "touched")],
        *[(stored, field, some, False, field != "leaving") for field in ("partial", "lacking", "leaving")],
    ]:
        with monkeypatch.context() as patch:
            patch.setattr(owner, field, value)
            assert (replica.at_rest, replica.needs_housekeeping) == (rests, needs_housekeeping), field


def test_the_log_shrinks_only_as_far_as_checkpoints_archive_and_doubts_allow(replica, monkeypatch):
    monkeypatch.setattr(cache, "SAVED_AT_ONCE", 1)

    def shrink():
        is_done = replica.compactor.shrink_log(999, 0.0, ReadyBuilder())
        return is_done, replica.log.snapshot.index

    replica.cache.unready.hold(name(LOW), doubted=True)
    assert shrink() == (True, 0)
    replica.cache.unready.release_all()
    replica.health = WELL.after(HealthEvent.CODE_MISSING, "code")
    assert (shrink(), replica.retry_apply(), replica.retry_apply()) == ((True, 0), True, False)

    replica.archive = LogHold(ArchiveProgress(through=2), Backlog())
    assert shrink() == (True, 2)
    replica.archive = None
    assert [shrink(), shrink(), replica.log_size.bytes] == [(False, 2), (True, replica.applied), 0]


def test_a_leader_splits_only_when_nothing_is_in_the_way(replica, monkeypatch):
    assert "copied" in split.obstacle(replica)
    replica.split_staging = SimpleNamespace(ready=True)
    for owner, field, value, word in [
        (replica, "health", WELL.after(HealthEvent.ROOM_GONE, "full"), "catching up"),
        (replica.request_tracker, "led_term", None, "catching up"),
        (replica.split_staging, "ready", False, "copied"),
        (Raft, "configured_index", 99, "changing"),
        (Raft, "transferring_to", 2, "transfer"),
        (replica.stored, "lacking", MissingHistory(0, 1, b""), "history"),
        (replica.cache.unready, "held", {name(LOW): None}, "parked"),
    ]:
        with monkeypatch.context() as patch:
            patch.setattr(owner, field, value)
            assert word in split.obstacle(replica)
    assert split.obstacle(replica) == ""


def test_a_replica_that_may_not_lead_campaigns_only_against_a_shorter_log(replica, monkeypatch):
    term, last = replica.raft.term, replica.raft.last_index
    monkeypatch.setattr(Raft, "step", lambda *_: Effects())
    monkeypatch.setattr(Raft, "deadline_ms", 5.0)
    monkeypatch.setattr(ShardReplica, "leads", False)
    assert replica.deadline_ms == 5.0
    replica.health = WELL.after(HealthEvent.APPLY_FAILED, "bad", 0)
    assert replica.deadline_ms == math.inf

    for last_term, last_index, deadline_ms in (term, last - 1, 5.0), (term, last, math.inf), (term - 1, last + 1, 5.0):
        replica.receive(2, "n2", Mock(RequestVote, last_term=last_term, last_index=last_index))
        replica.step(0.0, 0, ReadyBuilder())
        assert replica.deadline_ms == deadline_ms


def test_a_halted_replica_may_campaign_only_to_commit_an_isolation(replica):
    halted, commit_index = WELL.after(HealthEvent.APPLY_FAILED, "bad", 0), replica.raft.commit_index
    for health, is_ready, logged, may_campaign in [
        (halted, True, [], True),
        (halted, False, [commit_index, commit_index + 1], True),
        (halted, False, [commit_index], False),
        (halted.after(HealthEvent.STATE_WRONG, "wrong"), True, [], False),
        (WELL.after(HealthEvent.APPLY_FAILED, "no suspect"), True, [], False),
    ]:
        replica.health, replica.isolation_ready = health, is_ready
        replica.isolations = SimpleNamespace(logged=[SimpleNamespace(index=index) for index in logged])
        assert replica.may_campaign == may_campaign


def test_only_a_new_leader_gives_way_and_only_to_a_peer_that_has_applied_more(replica, monkeypatch):
    events = []
    monkeypatch.setattr(Raft, "step", lambda raft, event, now_ms: events.append(event) or Effects())
    turn = ReadyBuilder()
    assert not replica.give_way(2, replica.applied + 1, 0.0, turn)
    replica.request_tracker.stop_leading(turn)
    assert [replica.give_way(2, replica.applied + lead, 0.0, turn) for lead in (0, 1)] == [False, True]
    for node in replica.node, "unknown":
        replica.peer_unreachable(node, 0.0, turn)
    assert events == [Transfer(2)]


def test_only_the_latest_leaders_are_remembered(replica, monkeypatch):
    for term in range(10, 20):
        monkeypatch.setattr(Raft, "term", term)
        replica.note_leader(replica.node)
    assert replica.recent_leaders == tuple(each for term in range(20 - LEADERS_KEPT, 20) for each in (term, replica.replica))


@pytest.mark.parametrize("event", ["stopped", "unreadable", "unfit", "diverged"])
def test_a_replica_that_stops_serving_fails_its_waiting_reads(replica, event, monkeypatch):
    replica.submit(NEAR, [make(1, Kind.WATCH)])
    take_turn(replica)
    replica.submit(NEAR, [make(2, Kind.READ)])
    replica.request_tracker.take(0.0, 0, turn := ReadyBuilder())

    if event == "stopped":
        monkeypatch.setattr("cluster.shard.replica.retire", Mock())
        archive, files = Mock(), replica.services.files
        replica.archive, files.replica_left, files.has_news = archive, False, False
        replica.stop(turn)
        assert (archive.release.called, files.replica_left, files.has_news) == (True, True, True)
    elif event == "diverged":
        replica.found_diverged("bad", name(LOW), turn)
        assert not replica.fanout.documents, "its viewers may have seen a wrong state"
    else:
        setattr(replica.damage, event, "bad")
        replica.step(0.0, 0, turn)
        assert (getattr(replica.damage, event), replica.health.cause) == ("", "bad")
    assert (replica.serves, replica.due_ms, (2, "NOT_LEADER") in list_outcomes(turn)) == (False, math.inf, True)


@pytest.mark.parametrize(
    ("event", "builds"),
    [(None, True), (HealthEvent.ROOM_GONE, False), (HealthEvent.STATE_WRONG, False), (HealthEvent.STOPPED, False)],
)
def test_indexes_are_built_only_by_a_replica_that_may_write(replica, event, builds):
    replica.health = WELL.after(event, "a fault") if event else WELL
    indexer = replica.cache.indexer = Mock(is_busy=True, build=raising(StorageDamaged("bad index")))
    assert replica.needs_step == builds
    replica.step(0.0, 0, ReadyBuilder())
    assert (indexer.retry_code.called, replica.health.damaged == "bad index") == (builds, builds)


def test_a_full_node_finishes_large_checkpoints_in_housekeeping_unless_they_are_wrong(replica, monkeypatch):
    monkeypatch.setattr("cluster.shard.replica.slicing.advance", advance := Mock())
    monkeypatch.setattr("cluster.shard.replica.housekeep", housekeep := Mock(return_value=True))
    replica.cache.slicing = {name(LOW): None}
    for no_room, is_done, slices in ("", True, 0), ("full", False, 1):
        replica.set_room(no_room)
        assert (replica.housekeep(0.0, ReadyBuilder(), lambda: True), advance.call_count) == (is_done, slices)

    replica.health = replica.health.after(HealthEvent.STATE_WRONG, "wrong")
    assert (replica.housekeep(0.0, ReadyBuilder(), lambda: False), advance.call_count) == (True, 1)
    assert [call.kwargs["has_room"] for call in housekeep.call_args_list] == [True, False]


@pytest.mark.parametrize(("is_well", "declines"), [(True, False), (True, True), (False, False)])
def test_a_replica_takes_over_only_if_it_can_serve_and_says_when_it_declines(replica, is_well, declines, monkeypatch):
    events = []
    monkeypatch.setattr(Raft, "step", lambda raft, event, now_ms: events.append(event) or Effects())
    replica.health = WELL if is_well else WELL.after(HealthEvent.APPLY_FAILED, "bad")
    replica.services.declines_transfer = lambda *_: declines
    replica.receive(2, "n2", message := TimeoutNow(7, 1))
    sent = []
    monkeypatch.setattr(ReadyBuilder, "send_now", lambda turn, node, item: sent.append((node, item.message)))
    replica.step(0.0, 0, ReadyBuilder())
    assert events == ([Receive(2, message)] if is_well and not declines else [])
    assert sent == ([("n2", RequestVoteReply(7, granted=False, pre=False))] if declines else [])


@pytest.mark.parametrize(("field", "attribute"), [("busy", "blocks_apply"), ("loads", "entry")])
def test_apply_waits_for_a_busy_or_loading_document_only_if_the_next_entry_needs_it(replica, field, attribute):
    commit(replica, make(1, Kind.SEND))
    for blocks in False, True:
        documents = {name(LOW): SimpleNamespace(**{attribute: blocks}), name(HIGH): SimpleNamespace(**{attribute: False})}
        setattr(replica.cache.unready, field, documents)
        assert replica.apply_waits != blocks


def test_a_follower_is_in_use_while_it_has_a_viewer_or_unfinished_work(replica, monkeypatch):
    assert replica.is_used
    monkeypatch.setattr(ShardReplica, "leads", False)
    assert not replica.is_used
    for field in "busy", "loads":
        with monkeypatch.context() as patch:
            patch.setattr(replica.cache.unready, field, {name(LOW): None})
            assert replica.is_used
    monkeypatch.undo()
    replica.submit(NEAR, [make(1, Kind.WATCH)])
    take_turn(replica)
    monkeypatch.setattr(ShardReplica, "leads", False)
    assert replica.is_used


def test_aggregates_wake_the_replica_and_advance_at_their_deadline_until_leadership_ends(replica):
    totals = replica.reader.totals = Mock(busy=False, deadline_ms=5.0, due=[], end=list)
    assert (replica.wakes_ms, replica.needs_step) == (5.0, False)
    for now_ms, advances in (4.0, False), (5.0, True):
        replica.step(now_ms, 0, ReadyBuilder())
        assert (totals.advance.called, replica.stepped_ms) == (advances, now_ms)
    totals.busy = True
    assert replica.needs_step
    replica.request_tracker.stop_leading(ReadyBuilder())
    assert replica.reader.totals is None


def test_the_replay_point_advances_after_exactly_so_many_entries(replica):
    replica.compactor.looked_at = 1
    for every_entries, advances in (replica.applied, False), (replica.applied - 1, True):
        replica.compactor.config = CompactionConfig(every_entries=every_entries)
        take_turn(replica)
        assert (replica.stored.replay_point > 0) == advances


def test_housekeeping_finishes_an_overdue_truncation(replica):
    replica.compactor.overdue = replica.applied
    replica.housekeep(0.0, ReadyBuilder(), lambda: False)
    assert (replica.compactor.overdue, replica.log.snapshot.index) == (0, replica.applied)


def test_the_node_core_takes_each_split_once(replica):
    replica.note_child(child := Mock())
    replica.narrow((0, HASHES[1]), SHARD + 1, ReadyBuilder())
    assert (replica.take_split(), replica.child, replica.interval_changed) == (child, None, False)


def test_a_failed_replica_returns_to_the_range_that_the_node_has_recorded(replica):
    recorded = replica.shard
    replica.narrow((0, HASHES[1]), SHARD + 1, ReadyBuilder())
    replica.health = SimpleNamespace(failed="a bug")
    replica.roll_back_shard(recorded)
    assert replica.shard == recorded


def test_a_halted_replica_stops_campaigning_when_its_isolation_is_revoked(replica):
    replica.health = WELL.after(HealthEvent.APPLY_FAILED, "bad", 0)
    replica.permit_isolation()
    assert replica.may_campaign
    replica.revoke_isolation()
    assert not replica.may_campaign


def test_a_leader_reads_in_its_term_and_forgets_the_proposal_of_an_applied_split(replica):
    assert replica.reader.term == replica.raft.term
    assert replica.proposer.propose_split(b"split", 0.0, ReadyBuilder())
    replica.request_tracker.split_applied(replica.raft.last_index, ReadyBuilder(), moved=False)
    assert not replica.proposer.proposals.has_split


def test_an_unwatch_gets_no_reply_when_leadership_ends(replica):
    replica.submit(NEAR, [make(1, Kind.UNWATCH), make(2, Kind.READ)])
    replica.request_tracker.stop_leading(turn := ReadyBuilder())
    assert list_outcomes(turn) == [(2, "NOT_LEADER")]
