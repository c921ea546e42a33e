"""Tests for a leader's read path: which reads need a confirmation, leases, and reads that wait again."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.documents.fibers import FIBERS
from cluster.errors import CodeMissing, StorageDamaged, Unavailable
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.operations import Consistency, Kind, Reply
from cluster.raft.core import Raft
from cluster.raft.effects import Effects
from cluster.shard import read_server
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.batching.builder import CommandBuilder
from cluster.shard.proposals.connections import Connections
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.proposals.proposer import Proposer
from cluster.shard.reads.reader import Reader
from cluster.shard.replica import ShardReplica
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS
from cluster.shard.scheduling.read_scheduler import VIEWS
from cluster.shard.waiting import reads as waiting_reads
from tests.node.core.tally import TallyProgram
from tests.shard.lone_replica import FAR, HIGH, LOW, NEAR, commit, list_outcomes, make, open_lone_replica, raising, take_turn
from tests.shard.reads.leader import Leader


@pytest.fixture
def replica():
    return open_lone_replica()


def confirm_by_lease(replica, *operations):
    server = replica.read_server
    for operation in operations:
        server.take(NEAR, operation, ReadyBuilder(), 0.0)
    context = server.waiting.begin(by_lease=True)
    server.confirm_reads(Effects(reads_leased=[(context, replica.applied)]), ReadyBuilder())


def answer(replica, *, is_expired=False, clock_ms=0.0):
    replica.read_server.answer_reads(replica.applied, 0.0, turn := ReadyBuilder(), lambda: is_expired, lambda: clock_ms)
    return [number for number, _ in list_outcomes(turn)]


def test_only_reads_that_could_be_stale_wait_for_a_confirmation(replica, monkeypatch):
    def follow(kind, key=LOW, **fields):
        operation, server = make(1, kind, key), replica.read_server
        for field, value in fields.items():
            setattr(operation, field, value)
        run.reset_mock()
        server.take(NEAR, operation, turn := ReadyBuilder(), 0.0)
        found = {
            "runs": run.called,
            "waits": server.waiting.arrived,
            "queued": server.waiting.answerable(0),
            "fails": turn.replies,
        }
        server.take_all()
        return " ".join(outcome for outcome, holds in found.items() if holds)

    monkeypatch.setattr(Reader, "run", run := Mock())
    term, at_least = replica.raft.term, {"consistency": Consistency.AT_LEAST}
    assert [follow(Kind.PRESENT), follow(Kind.UPLOAD, offset=0)] == ["runs", "waits"]
    monkeypatch.setattr(Reader, "files", Mock(knows=lambda operation: True))
    assert [follow(Kind.UPLOAD, offset=0), follow(Kind.UPLOAD, offset=-1)] == ["runs", "waits"]
    queries = [(True, term), (True, term + 1), (True, 0), (False, term)]
    assert [follow(Kind.QUERY, waits=waits, known_term=known) for waits, known in queries] == ["queued", *["waits"] * 3]
    assert [follow(Kind.READ, **at_least), follow(Kind.READ, "x", **at_least)] == ["runs", "waits"]
    assert [follow(kind, "x", consistency=Consistency.ANY) for kind in (Kind.READ, Kind.WATCH)] == ["runs", "waits"]

    monkeypatch.setattr(type(replica.cache), "has_living", raising(StorageDamaged("bad")))
    assert follow(Kind.READ, **at_least) == "runs", "the read reports the corruption"
    monkeypatch.setattr(ShardReplica, "is_member", False)
    assert follow(Kind.READ, **at_least) == "waits"
    monkeypatch.setattr(ShardReplica, "leads", False)
    assert follow(Kind.READ, **at_least) == "fails"


def test_responses_are_discarded_if_the_lease_ends_while_they_are_computed(replica, monkeypatch):
    monkeypatch.setattr(Raft, "lease_holds", lambda raft, now_ms: now_ms < 100)
    confirm_by_lease(replica, make(1, Kind.READ))
    assert (answer(replica, clock_ms=100), replica.needs_step) == ([], True)
    assert list_outcomes(take_turn(replica)) == [(1, "")]


def test_reads_under_a_lease_are_answered_in_slices(replica, monkeypatch):
    monkeypatch.setattr(Raft, "lease_holds", lambda *_: True)
    for module in waiting_reads, read_server:
        monkeypatch.setattr(module, "READS_AT_ONCE", 2)
    confirm_by_lease(replica, *[make(number, Kind.READ) for number in range(5)])
    assert [answer(replica, is_expired=True), answer(replica)] == [[0, 1], [2, 3, 4]]

    def run_large(self, stream, operation, turn, now_ms, unanswered):
        run(self, stream, operation, turn, now_ms, unanswered)
        unanswered.met_large = True

    run = Reader.run
    monkeypatch.setattr(Reader, "run", run_large)
    confirm_by_lease(replica, make(5, Kind.READ), make(6, Kind.READ))
    assert (answer(replica, is_expired=True), list_outcomes(take_turn(replica))) == ([5], [(6, "")])


def test_reads_whose_confirmation_fails_are_redirected(replica):
    server = replica.read_server
    server.take(NEAR, make(1, Kind.READ), turn := ReadyBuilder(), 0.0)
    server.confirm_reads(Effects(reads_refused=[server.waiting.begin()]), turn)
    assert (list_outcomes(turn), server.watched) == ([(1, "NOT_LEADER")], False)


def test_a_command_that_has_become_valid_is_proposed_instead_of_rejected(replica):
    replica.read_server.await_confirmation(NEAR, make(1, Kind.SEND), turn := ReadyBuilder())
    assert list_outcomes(take_turn(replica, turn)) == []
    commit(replica, make(2, Kind.SEND))
    assert list_outcomes(take_turn(replica)) == [(1, ""), (2, "")]


@pytest.mark.parametrize(
    ("ending", "reason"),
    [("created", ""), ("refused", "UNAVAILABLE"), ("halted", "NOT_LEADER"), ("code missing", CodeMissing.reason)],
)
def test_reads_of_a_missing_document_wait_for_its_creation(replica, ending, reason, monkeypatch):
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    monkeypatch.setattr(TallyProgram, "check", lambda program, channel, payload: payload)
    if ending == "code missing":
        monkeypatch.setattr(CommandBuilder, "creates_missing", raising(CodeMissing("fetching")))
    replica.submit(NEAR, [make(1, Kind.READ, "x"), make(2, Kind.READ, "x")])
    turn = take_turn(replica)
    if ending == "created":
        commit(replica)
        assert (replica.read_server.watched, replica.at_rest) == (True, False)
        take_turn(replica, take_turn(replica, turn))
    elif ending == "refused":
        monkeypatch.setattr(Proposer, "refusal", lambda proposer: Unavailable("cannot propose"))
        take_turn(replica, turn)
    elif ending == "halted":
        replica.health = WELL.after(HealthEvent.APPLY_FAILED, "bad")
        replica.read_server.refuse_reads(turn)
    assert list_outcomes(turn) == [(1, reason), (2, reason)]


def test_held_reads_are_rerun_once_their_document_needs_no_upgrade(replica, monkeypatch):
    server = replica.read_server
    server.take(NEAR, make(0, Kind.READ), turn := ReadyBuilder(), 0.0)
    server.waiting.hold([(NEAR, make(number, Kind.READ, key)) for number, key in enumerate((LOW, HIGH), 1)])
    monkeypatch.setattr(Batcher, "upgrades_pending", True)
    monkeypatch.setattr(Batcher, "is_upgrading", lambda batcher, name: name[1] == HIGH)
    server.on_applied(SimpleNamespace(commands=[make(0, Kind.SEND, key) for key in (LOW, HIGH)]), [], turn)
    assert list_outcomes(take_turn(replica)) == [(0, ""), (1, "")]

    monkeypatch.setattr(Batcher, "upgrades_pending", False)
    server.release([])
    assert list_outcomes(take_turn(replica)) == [], "its upgrade is in flight"

    monkeypatch.setattr(Batcher, "is_upgrading", lambda batcher, name: False)
    server.release([])
    assert list_outcomes(take_turn(replica)) == [(2, "")]


def test_a_document_hears_of_each_watch_that_ends_before_it_opens(replica, monkeypatch):
    server, connections, turn = replica.read_server, Mock(), ReadyBuilder()
    monkeypatch.setattr(LeaderTasks, "find", lambda tasks, kind: connections if kind is Connections else None)
    for number, stream in enumerate((NEAR, NEAR, FAR)):
        server.take(stream, make(number, Kind.WATCH), turn, 0.0)
    server.take(NEAR, make(1, Kind.UNWATCH), turn, 0.0)
    server.node_silent(FAR[0], turn)
    server.close_stream(NEAR, lost=False)
    assert [call.args[1].id for call in connections.cancel.call_args_list] == [1, 2, 0]


def test_retried_operations_go_first_and_commands_return_to_admission_control(replica, monkeypatch):
    tracker, taken = replica.request_tracker, []
    command, read, later = make(1, Kind.SEND), make(2, Kind.READ), make(3, Kind.READ)
    monkeypatch.setattr(read_server.ReadServer, "take", lambda server, stream, operation, *_: taken.append(operation))
    admission = replica.proposer.proposals.admission = Mock(at_rest=True)
    tracker.submit(NEAR, [later])
    tracker.retry([(NEAR, command), (NEAR, read)])
    tracker.take(0.0, 0, ReadyBuilder())
    assert (admission.put_back.call_args.args[0], taken) == ([(NEAR, [command])], [read, later])

    tracker.end_backoffs()
    assert admission.end_backoffs.called


def test_workers_are_rejected_in_a_deleted_space_and_by_a_leader_that_cannot_propose(replica):
    replica.set_room("full")
    replica.submit(NEAR, [make(1, Kind.WORK)])
    ((_, reason),) = list_outcomes(take_turn(replica))
    assert reason == replica.proposer.refusal().reason

    replica.services.metadata.deleted = {"tally": None}
    replica.submit(NEAR, [make(1, Kind.WORK)])
    assert list_outcomes(take_turn(replica)) == [(1, "UNKNOWN_SPACE")]


@pytest.mark.parametrize(("early_ms", "must_ask"), [(1, False), (0, True)])
def test_a_second_confirmation_is_requested_as_soon_as_pacing_allows_it(replica, early_ms, must_ask, monkeypatch):
    server = replica.read_server
    server.take(NEAR, make(1, Kind.READ), ReadyBuilder(), 0.0)
    server.waiting.begin()
    server.take(NEAR, make(2, Kind.READ), ReadyBuilder(), 0.0)
    monkeypatch.setattr(Raft, "next_read_ms", replica.stepped_ms + early_ms)
    assert server.must_ask == must_ask


def test_a_document_hears_of_a_watch_that_is_rejected_because_its_queue_is_full(replica, monkeypatch):
    connections = Mock()
    server = replica.read_server
    server.take(NEAR, make(1, Kind.WATCH), ReadyBuilder(), 0.0)
    server.waiting.confirm(server.waiting.begin(), replica.applied)
    monkeypatch.setattr(LeaderTasks, "find", lambda tasks, kind: connections if kind is Connections else None)
    monkeypatch.setattr(
        Reader,
        "run",
        lambda reader, stream, operation, turn, now_ms, unanswered: unanswered.set_aside.add(Obstacle.TURN, stream, operation),
    )
    monkeypatch.setattr(read_server, "READS_WAITING_MAX", 0)
    assert (answer(replica), [call.args[1].id for call in connections.cancel.call_args_list]) == ([1], [1])


def test_a_closed_stream_loses_its_live_queries(replica):
    leader = Leader()
    for stream in NEAR, FAR:
        leader.stand(stream)
    replica.reader.totals = leader.totals
    replica.read_server.close_stream(NEAR, lost=False)
    assert leader.totals.standing == [FAR]


def test_a_read_that_awaits_commands_resumes_when_an_entry_is_applied(replica, monkeypatch):
    reads = replica.fanout.reads
    document = ("tally", LOW)
    reads.scheduler.record_read(document, VIEWS, -1e6, 2 * EXPENSIVE_MS)
    reads.defer(document, lambda name, turn: False)
    with monkeypatch.context() as patch:
        patch.setattr(FIBERS, "enabled", True)
        reads.run(ReadyBuilder(), caught_up=True, has_commands=lambda name: True)
    assert (document in reads.awaiting_commands, reads.runnable) == (True, False)

    replica.read_server.on_applied(SimpleNamespace(commands=[]), [], ReadyBuilder())
    assert reads.runnable


def test_a_deferred_response_to_the_leader_itself_goes_to_its_outbox_relay(replica, monkeypatch):
    relay = Mock()
    monkeypatch.setattr(LeaderTasks, "find", lambda tasks, kind: relay if kind is OutboxRelay else None)
    replica.fanout.reads.defer(("tally", LOW), lambda name, turn: turn.reply(read_server.ITSELF, Reply(7)))
    replica.read_server.run_deferred(turn := ReadyBuilder())
    assert (relay.on_responses.call_args.args[0], turn.replies) == ([Reply(7)], {})
