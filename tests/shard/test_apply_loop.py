"""Tests for the apply loop: its time slices, and where it stops and resumes after a fault."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.errors import ApplyHalted, CodeMissing, StorageDamaged
from cluster.foundation.session.operations import Kind
from cluster.raft.core import Raft
from cluster.shard import apply_loop
from cluster.shard.apply.applier import Applier
from cluster.shard.apply_loop import apply_committed
from cluster.shard.faults import parking
from cluster.shard.health import WELL
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import EXTENDED_MARK, SPLIT_MARK, Isolation
from cluster.shard.replica import ShardReplica
from tests.node.core.world import tallies
from tests.shard.lone_replica import HIGH, LOW, commit, list_outcomes, make, open_lone_replica, raising
from tests.shard.parts import SHARD


@pytest.fixture
def replica():
    """A leader that has committed one more entry."""
    replica = open_lone_replica()
    commit(replica, make(1, Kind.SEND))
    return replica


def apply(replica, *, is_expired=False):
    apply_committed(replica, 0.0, turn := ReadyBuilder(), lambda: is_expired)
    return turn


def test_an_expired_slice_applies_one_entry_and_accounts_for_it(replica, monkeypatch):
    monkeypatch.setattr(type(replica.proposer), "must_wait", False)
    commit(replica, make(2, Kind.SEND, HIGH))
    replica.archive = Mock()
    for number, index in enumerate((replica.applied + 1, replica.applied + 2), 1):
        size = len(replica.raft.entries(index, index, 1)[0].payloads[0])
        turn = apply(replica, is_expired=True)
        assert (list_outcomes(turn), replica.applied, replica.raft.applied_index) == ([(number, "")], index, index)
        assert (replica.archive.grew.call_args.args, replica.apply_waits) == ((index, size), number == 1)
        assert turn.logged_bytes >= size
        assert turn.complete == len(turn.batch.operations) > 0, "a later exception must not drop the entry's history"


@pytest.mark.parametrize(
    ("error", "condition", "suspect"),
    [
        (CodeMissing("bad"), "stalled", None),
        (StorageDamaged("bad"), "damaged", None),
        (ApplyHalted("bad", suspect="0"), "halted", 0),
    ],
)
def test_a_fault_stops_apply_before_its_entry_and_only_missing_code_keeps_clients_waiting(
    replica, error, condition, suspect, monkeypatch
):
    monkeypatch.setattr(Applier, "apply", raising(error))
    monkeypatch.setattr(Raft, "apply_stalled", stalled := Mock())
    applied, replica.isolation_ready = replica.applied, True
    outcomes = list_outcomes(apply(replica))
    assert (getattr(replica.health, condition), replica.health.suspected_offset) == ("bad", suspect)
    assert (replica.applied, replica.next_index, replica.apply_waits) == (applied, applied + 1, False)
    assert (outcomes, stalled.called) == (([], True) if condition == "stalled" else ([(1, "UNAVAILABLE")], False))
    assert replica.isolation_ready == (condition != "halted")


def test_after_a_fault_within_an_entry_the_log_is_replayed_up_to_that_entry(replica, monkeypatch):
    def fail_midway(applier, *_):
        replica.cache.discard()
        applier.within_entry = True
        raise ApplyHalted("bad")

    applied, time_ms, replica.split_staging = replica.applied, replica.time_ms, Mock()
    with monkeypatch.context() as patch:
        patch.setattr(Applier, "apply", fail_midway)
        apply(replica, is_expired=True)
    assert (replica.applied, replica.digest.index) == (replica.stored.replay_point,) * 2
    assert (replica.request_tracker.led_term, replica.split_staging, replica.applier.within_entry) == (None, None, False)
    assert (replica.applied_ms, replica.time_ms, replica.next_index) == (0, time_ms, applied + 1)

    replica.archive = Mock()
    apply(replica)
    assert (replica.applied, replica.apply_waits, replica.archive.grew.called) == (applied, False, False)
    assert replica.cache.get("tally", LOW).instance.numbers == [0, 1], "its creation and its first message"


def test_an_unreadable_log_silences_the_replica(replica, monkeypatch):
    monkeypatch.setattr(Raft, "entries", raising(StorageDamaged("bad")))
    assert (list_outcomes(apply(replica)), replica.health.may_vote) == ([(1, "UNAVAILABLE")], False)


def test_parked_documents_catch_up_first_and_their_fault_rewinds_the_replica(replica, monkeypatch):
    monkeypatch.setattr(parking, "catch_up", catch_up := Mock())
    monkeypatch.setattr(ShardReplica, "catching_up", [SimpleNamespace(next_index=3)] * 2)
    monkeypatch.setattr(ShardReplica, "apply_waits", False)
    monkeypatch.setattr(type(replica.cache), "discard", discard := Mock())
    replica.cache.unready.parked = {"some": None}
    for is_expired, calls in (True, 1), (False, 3):
        apply(replica, is_expired=is_expired)
        assert (catch_up.call_count, replica.health) == (calls, WELL)

    catch_up.side_effect = ApplyHalted("bad")
    apply(replica)
    assert (catch_up.call_count, replica.health.halted, discard.called) == (4, "bad", True)
    assert (replica.applied, replica.next_index) == (replica.stored.replay_point, 3)


def commit_payload(replica, payload, monkeypatch):
    """Replace the payload of the committed entry."""
    run = SimpleNamespace(first_index=replica.applied + 1, term=replica.raft.term, payloads=[payload])
    monkeypatch.setattr(Raft, "entries", lambda *_: [run])


def test_splits_and_purges_wait_for_parked_documents(replica, monkeypatch):
    monkeypatch.setattr(ShardReplica, "catching_up", [])
    monkeypatch.setattr(apply_loop, "decode_entry", bytes)
    monkeypatch.setattr(apply_loop, "is_purge", lambda entry: True)
    monkeypatch.setattr(apply_loop, "apply_split", lambda *_: True)
    applied, replica.cache.unready.parked = replica.applied, {"some": None}
    for mark, reason in (EXTENDED_MARK, parking.PURGE_WAITS), (SPLIT_MARK, parking.SPLIT_WAITS):
        commit_payload(replica, bytes([mark]), monkeypatch)
        apply(replica)
        assert (replica.applied, replica.health.stalled, replica.retry_apply()) == (applied, reason, True)

    replica.cache.unready.parked = {}
    apply(replica)
    assert replica.applied == applied + 1


def test_an_entry_that_isolates_an_earlier_command_checks_that_it_has_not_run(replica, monkeypatch):
    index = replica.applied + 1
    earlier, own = Isolation(index - 1, 0, "tally", LOW, "bad", (1, 1), 2), Isolation(index, 0, "tally", LOW, "bad", (1, 1), 0)
    commit_payload(replica, bytes([EXTENDED_MARK]), monkeypatch)
    monkeypatch.setattr(apply_loop, "isolations_in", lambda payload: [earlier, own])
    monkeypatch.setattr(apply_loop, "discard_if_overruled", check := Mock())
    monkeypatch.setattr(Applier, "apply", run := Mock(return_value=[]))
    isolations = replica.isolations = Mock(logged=[], promises=[])

    apply(replica)
    assert ([call.args[1] for call in check.call_args_list], isolations.newest, isolations.unsafe_at) == ([earlier], own, index)
    assert run.call_args.args[-2:] == (isolations.of_entry(), isolations.undecided_aborts())


def test_each_entry_of_a_run_is_applied_at_its_own_index_and_reported_to_the_leader_tasks(monkeypatch):
    _, client = tallies("a", "b", nodes=1, shards=1, commands_max=1)
    client.node.skip_slow_start("add")
    replica = client.node.core.replicas[SHARD]
    commit(replica, make(1, Kind.SEND, "a"), make(2, Kind.SEND, "b"))
    changed = []
    monkeypatch.setattr(
        type(replica.leader_tasks), "on_applied", lambda tasks, lives, turn: changed.extend(live.id.key for live in lives)
    )
    last = replica.applied + 2
    assert (list_outcomes(apply(replica)), replica.applied, changed) == ([(1, ""), (2, "")], last, ["a", "b"])
