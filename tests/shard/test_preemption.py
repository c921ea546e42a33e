"""Tests for the turns of one replica with a paused command. tests/node/core/test_preemption.py covers whole clusters."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.paused_work import PAUSED_WORK
from cluster.errors import ApplyHalted
from cluster.foundation.session.operations import Kind
from cluster.shard import preemption
from cluster.shard.apply.applier import Applier
from cluster.shard.apply_loop import apply_committed, finish_runs
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import IsolatedCommand
from cluster.shard.model.entries import SEMANTICS, CommandKind, Entry, ExtendedEntry, Isolation, LogCommand, encode_entry
from cluster.shard.preemption import SLICES_ALONE, concerns_all
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.scheduling.busy import BusyRead
from tests.documents.pauses import pausing
from tests.node.core.replicas.aborting_cluster import A, replica_of
from tests.node.core.replicas.pausing_cluster import PausingCluster
from tests.shard.lone_replica import commit, list_outcomes, make, open_lone_replica, raising


@pytest.fixture
def cluster():
    """One node, on which a command of `a` is paused."""
    with pausing():
        cluster = PausingCluster(nodes=1)
        cluster.pause()
        yield cluster


@pytest.fixture
def replica(cluster):
    return replica_of(cluster.leader)


def apply(replica):
    """Take a turn in which the scheduler grants a slice to `a`, if that is busy."""
    replica.services.scheduler.granted = replica.cache.unready.busy.get(A)
    apply_committed(replica, 0.0, turn := ReadyBuilder(), lambda: False)
    assert replica.services.scheduler.granted is None, "a grant is for one turn"
    return turn


def test_of_the_entries_with_commands_only_purges_and_isolations_concern_all_documents():
    def encode(kind, entry=ExtendedEntry, **more):
        command = LogCommand(kind, "tally", "a", "", b"", "alice@acme", b"", 0, 0, b"")
        return encode_entry(entry(SEMANTICS, 0, bytes(32), [command], **more))

    isolation = Isolation(1, 0, "tally", "a", "bad", (1, 1), 0)
    ordinary = [encode(CommandKind.SEND, Entry), encode(CommandKind.SEND, pins={0: (1, False)})]
    special = [b"", encode(CommandKind.SEND, isolations=[isolation]), encode(CommandKind.PURGE)]
    assert [concerns_all(payload) for payload in ordinary + special] == [False, False, True, True, True]


@pytest.mark.parametrize(("idle_ms", "loads", "slices"), [(1, 0, SLICES_ALONE), (0, 0, 1), (1, 1, 1)])
def test_a_run_gets_more_slices_only_while_no_other_document_is_in_use(cluster, replica, idle_ms, loads, slices, monkeypatch):
    scheduler = replica.services.scheduler
    monkeypatch.setattr(type(scheduler.lane), "active_until_ms", lambda *_: scheduler.clock() - idle_ms)
    monkeypatch.setattr(replica.cache.budget, "loads", dict.fromkeys(range(loads)))
    cluster.end_pause_after(2 * SLICES_ALONE - 1)
    turns = 0
    while replica.cache.unready.busy:
        apply(replica)
        turns += 1
    assert turns * slices == 2 * SLICES_ALONE


def test_a_run_that_pauses_again_goes_behind_the_others(cluster, replica):
    cluster.client().submit(Kind.SEND, "b", "halt")
    scheduler = replica.services.scheduler
    cluster.world.run_until(lambda: len(scheduler.busy) == 2)
    first, second = scheduler.busy
    assert not preemption.advance(replica, first, ReadyBuilder())
    assert list(scheduler.busy) == [second, first]


def test_only_the_largest_run_gets_slices_while_the_others_exceed_half_the_budget(cluster, replica, monkeypatch):
    cluster.client().submit(Kind.SEND, "b", "halt")
    scheduler = replica.services.scheduler
    cluster.world.run_until(lambda: len(scheduler.busy) == 2)
    first, second = scheduler.busy
    first.fiber.memory_bytes = 100
    second.fiber.memory_bytes = 101
    for bytes_max, expected in ((200, first), (199, second)):
        monkeypatch.setattr(PAUSED_WORK, "bytes_max", bytes_max)
        scheduler.grant_slice()
        assert scheduler.granted is expected


@pytest.mark.parametrize("leads", [True, False])
def test_a_finished_command_is_stored_and_answered_once(cluster, replica, leads):
    scheduler = replica.services.scheduler
    assert replica.settled == replica.finished == replica.applied - 1
    assert not replica.at_rest
    outcomes = []
    for _ in range(0 if leads else 2):
        replica.request_tracker.stop_leading(turn := ReadyBuilder())
        outcomes += list_outcomes(turn)

    cluster.holding = set()
    scheduler.notified.clear()
    outcomes += list_outcomes(turn := apply(replica))
    assert outcomes == [(1, "" if leads else "UNAVAILABLE")]
    assert turn.complete == len(turn.batch.operations) > 0, "a later exception must not drop the command's history"
    assert (replica.settled, replica.finished, list(scheduler.notified)) == (replica.applied, replica.applied, [replica.id])


def test_everything_that_has_skipped_a_busy_document_catches_up_when_its_run_ends(cluster, replica, monkeypatch):
    monkeypatch.setattr(LeaderTasks, "on_applied", on_applied := Mock())
    replica.cache.touched = {}
    freshness = replica.access_checks.get_freshness()
    cluster.holding = set()
    apply(replica)
    assert [live.id for call in on_applied.call_args_list for live in call.args[0]] == list(freshness.changed) == [A]
    assert replica.cache.next_touched == [A]


@pytest.mark.parametrize("is_skipped", [False, True])
def test_the_digest_restarts_after_a_run_that_has_skipped_commands(cluster, replica, is_skipped):
    origin = replica.digest.origin
    replica.cache.unready.busy[A].task.skipped = is_skipped
    cluster.holding = set()
    apply(replica)
    assert replica.digest.origin == (replica.applied if is_skipped else origin)


def test_a_run_that_is_finished_at_once_serves_its_viewers(cluster, replica):
    cluster.finish()
    viewer = cluster.client()
    viewer.call(Kind.WATCH, "a")
    cluster.pause()
    cluster.holding = set()
    finish_runs(replica, turn := ReadyBuilder())
    assert [delta.index for deltas in turn.deltas.values() for delta in deltas] == [3]


def test_a_run_that_is_finished_at_once_knows_that_others_stand_still(cluster, replica, monkeypatch):
    seen = []
    resume = FIBERS.resume
    monkeypatch.setattr(FIBERS, "resume", lambda *given: seen.append(PAUSED_WORK.stands_still) or resume(*given))
    apply(replica)
    cluster.holding = set()
    finish_runs(replica, ReadyBuilder())
    assert (seen, PAUSED_WORK.stands_still) == ([False, True], False)


def test_apply_rests_at_an_entry_that_concerns_all_documents_until_the_run_ends(cluster, replica, monkeypatch):
    monkeypatch.setattr(preemption, "concerns_all", lambda payload: True)
    commit(replica, make(7, Kind.SEND, "b"))
    assert replica.apply_waits
    assert (list_outcomes(apply(replica)), replica.apply_waits) == ([], False)
    cluster.holding = set()
    assert [list_outcomes(apply(replica)) for _ in range(2)] == [[(1, "")], [(7, "")]]


def test_a_fault_in_a_paused_command_rewinds_the_replica_to_its_entry(cluster, replica, monkeypatch):
    index = replica.applied
    cluster.add("b", 1)
    monkeypatch.setattr(Applier, "resume", raising(ApplyHalted("bad")))
    apply(replica)
    assert (replica.health.halted, replica.next_index) == ("bad", index)


@pytest.mark.parametrize(("later", "is_wrong"), [(0, False), (1, True)])
def test_an_isolation_invalidates_a_rewound_replica_only_if_it_ran_the_command(cluster, replica, later, is_wrong, monkeypatch):
    index = replica.applied
    cluster.add("b", 1)
    monkeypatch.setattr(Applier, "resume", raising(ApplyHalted("bad", suspect="0")))
    apply(replica)
    assert replica.metadata_changed([IsolatedCommand(replica.id, index + later, 0, "", "")])
    assert (replica.health.halted, bool(replica.health.damaged)) == ("", is_wrong)


def test_a_halted_replica_replays_its_log_without_pauses(cluster, replica):
    cluster.holding = set()
    apply(replica)
    index = replica.applied
    replica.fall_back_to(index + 1)
    replica.halt_at_next_entry(ApplyHalted("bad"), turn := ReadyBuilder())
    replica.rewind(0.0, turn)
    cluster.holding = {cluster.leader.name}
    apply(replica)
    assert (replica.settled, cluster.runs[cluster.leader.name]) == (index, 2)


def test_a_truncation_is_not_overdue_for_a_busy_document_that_has_saved_those_entries(replica):
    replica.compactor.compact(0.0, ReadyBuilder(), replica.applied - 1)
    assert (replica.compactor.overdue, replica.log.snapshot.index) == (0, replica.applied - 1)


@pytest.mark.parametrize(("is_own", "needed", "slices"), [(True, 2, 2), (True, 99, SLICES_ALONE), (False, 2, 0)])
def test_a_load_gets_slices_only_from_its_replica_and_only_until_it_is_done(is_own, needed, slices, monkeypatch):
    replica = open_lone_replica()
    load = SimpleNamespace(id=A, shard=replica.id if is_own else 9)
    given = []
    replica.cache.budget.loads = {A: load}
    monkeypatch.setattr(type(replica.services.scheduler.lane), "active_until_ms", lambda *_: 0.0)
    monkeypatch.setattr(preemption.loads, "next_load", lambda budget: load)
    monkeypatch.setattr(preemption.loads, "advance", lambda cache, load, now_ms: given.append(load) or len(given) == needed)
    preemption.advance_load(replica, 0.0, ReadyBuilder())
    assert given == [load] * slices


def test_a_checkpoint_stays_due_when_the_rest_of_a_read_pauses(replica):
    rest = replica.cache.unready.busy[A]
    replica.fanout.paused_reads = SimpleNamespace(resume=lambda *_: True, finish=lambda *_: None)
    assert preemption.advance(replica, Mock(BusyRead, id=A, must_save=True), ReadyBuilder())
    assert rest.must_save


def test_a_replica_that_stops_cancels_its_runs(replica, monkeypatch):
    monkeypatch.setattr("cluster.shard.replica.retire", Mock())
    replica.stop(ReadyBuilder())
    assert not replica.services.scheduler.busy
