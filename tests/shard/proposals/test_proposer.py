"""Tests for the way of a leader's commands from their arrival to Raft, and back if Raft rejects them."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest

from cluster.errors import Unavailable
from cluster.errors.not_ready import DocumentCold
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD
from cluster.raft.effects import Ticket
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind
from cluster.shard.model.link_freshness import Unconfirmed, Undecided
from cluster.shard.proposals import in_flight
from cluster.shard.proposals.cold_storage import await_reloads
from cluster.shard.proposals.handover import RECEIVERS
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.proposals.link_guard import await_links
from cluster.shard.proposals.proposer import FEW, QUICK_MS, UNAPPLIED_MAX, Proposer
from cluster.shard.proposals.remote_policies.task import await_verdicts
from cluster.shard.scheduling.handler_costs import IDLE_MS
from cluster.shard.scheduling.scheduler import Scheduler
from tests.shard.lone_replica import raising
from tests.shard.parts import SHARD, STREAM, with_tally
from tests.shard.proposals.documents import take_failures


class Task(LeaderTask):
    """Proposes the commands that a test gives it."""

    due_ms, deadline_ms = 77, math.inf

    def __init__(self):
        super().__init__(None, None)
        self.barrier, self.rejected, self.concluded, self.stale = [], [], [], False
        self.due = []

    @property
    def urgent(self):
        return bool(self.due)

    def take(self, now_ms, time_ms):
        due, self.due = self.due, []
        return due

    def take_barrier(self):
        barrier, self.barrier = self.barrier, []
        return barrier

    def is_stale(self, command):
        return self.stale

    def on_rejected(self, commands, now_ms, turn):
        self.rejected += commands

    def on_concluded(self, commands, replies, turn):
        self.concluded += commands


class Replica:
    """A leader with a real batcher, whose Raft commits when the test says so."""

    id, node, leader_node = SHARD, "n1", "n2"
    serves = leads = apply_waits = accepts = True
    applied = time_ms = now_ms = stepped_ms = 0

    def __init__(self):
        self.parts, self.turn, self.task, self.released = with_tally(), ReadyBuilder(), Task(), []
        self.damage, self.access_checks = self.parts.damage, self.parts.checks
        self.cache, self.leader_tasks = self.parts.cache, LeaderTasks(self)
        self.leader_tasks.running, self.leader_tasks.alarms = (self.task,), SimpleNamespace(unread=False, at_rest=False)
        self.health = SimpleNamespace(halted="", failed="", stalled="", no_room="", may_vote=True)
        self.raft = SimpleNamespace(commit_index=0, last_index=0, transfer_refusal=None, next_proposal_ms=math.inf)
        self.request_tracker = SimpleNamespace(led_term=1)
        self.fanout = SimpleNamespace(documents=set(), lags=lambda name: False, is_slow=lambda name: False)
        self.fanout.reads = self.cache.reads
        waiting = SimpleNamespace(release_all=lambda: self.released.append("all"))
        self.read_server = SimpleNamespace(waiting=waiting, release=self.released.extend, on_applied=lambda *_: None)
        self.services = SimpleNamespace(
            scheduler=Scheduler(clock=lambda: self.now_ms),
            traces=self.parts.traces,
            metadata=self.parts.metadata,
            programs=self.parts.programs,
        )
        self.window = self.services.scheduler.cost_of(("tally", CommandKind.SEND, "add"))
        factory = SimpleNamespace(new_batcher=lambda replica: self.parts.batcher)
        self.proposer = Proposer(self, factory, SimpleNamespace(keep=lambda now_ms, wall_ms: 1_000))

    def handle(self, event, now_ms, turn):
        if not self.accepts:
            return SimpleNamespace(ticket=None, refusal=Unavailable("the log is full"))
        first = self.raft.last_index + 1
        self.raft.last_index += len(event.payloads)
        return SimpleNamespace(ticket=Ticket(1, first, self.raft.last_index))

    def make_alarms(self, count):
        return [self.parts.command(CommandKind.ALARM, "b", payload=b"%d" % n, principal=TIME_PRINCIPAL) for n in range(count)]

    def propose(self, messages=0, alarms=0):
        operations = [self.parts.operation(Kind.SEND, "a", "add") for _ in range(messages)]
        for number, operation in enumerate(operations):
            operation.id = number
        self.task.due = self.make_alarms(alarms)
        self.proposer.propose([(STREAM, operations)] if messages else [], self.now_ms, 0, self.turn)

    def apply(self, took_ms=0):
        """Apply all entries, and return the number of commands in each."""
        sizes, self.raft.commit_index = [], self.raft.last_index
        while self.applied < self.raft.last_index:
            self.applied += 1
            proposed = self.proposer.proposed_at(self.applied, 1)
            self.now_ms += took_ms
            self.proposer.finish_proposal(proposed, self.turn)
            sizes.append(len(proposed.commands))
        return sizes


@pytest.mark.parametrize(
    ("obstruct", "reason", "retry_after_ms"),
    [
        (lambda replica: setattr(replica, "serves", False), "NOT_LEADER", None),
        (lambda replica: setattr(replica.request_tracker, "led_term", None), "UNAVAILABLE", 20),
        (lambda replica: setattr(replica.health, "stalled", "no code"), "CODE_MISSING", 100),
        (lambda replica: setattr(replica.health, "no_room", "disk full"), "STORAGE_FULL", 1_000),
        (lambda replica: setattr(replica.raft, "transfer_refusal", Unavailable("handing over")), "UNAVAILABLE", None),
        (lambda replica: replica.proposer.propose_now(replica.make_alarms(1), 0, replica.turn), "OVERLOADED", 50),
    ],
)
def test_a_leader_that_cannot_propose_rejects_new_and_queued_commands(obstruct, reason, retry_after_ms, monkeypatch):
    monkeypatch.setattr(in_flight, "COMMANDS_WAITING_MAX", 3)
    replica = Replica()
    proposer = replica.proposer
    replica.propose(messages=3, alarms=2)
    assert (proposer.may_propose, proposer.backlog("tally"), replica.task.rejected) == (True, 1, [])

    obstruct(replica)
    replica.raft.commit_index = last_index = replica.raft.last_index
    replica.released.clear()
    replica.propose(messages=1)
    failures = take_failures(replica.turn)
    assert {number: failure.reason for number, failure in failures.items()} == dict.fromkeys((0, 1, 2), reason)
    assert retry_after_ms in (None, failures[0].retry_after_ms)
    assert (replica.task.rejected, proposer.backlog("tally")) == (replica.make_alarms(2)[1:], 0)
    assert (replica.released, replica.window.waiting) == ([("tally", "b"), "all"], {})

    proposer.propose_time(0, 0, replica.turn)
    assert proposer.propose_now([], 0, replica.turn) is None
    assert (proposer.due_ms, replica.raft.last_index) == (math.inf, last_index)


def test_entries_that_raft_rejects_return_their_clearances_and_fail_with_the_queue():
    replica = Replica()
    replica.accepts = False
    replica.propose(messages=2, alarms=2)
    failures = [reply.failure for reply in replica.turn.replies[STREAM]]
    assert [(failure.message, failure.applied) for failure in failures] == [("the log is full", "no")] * 2
    assert [each for each in replica.task.rejected if each.kind == CommandKind.ALARM] == replica.make_alarms(2)
    assert (replica.window.in_flight, replica.window.window) == (0, 1)
    assert not replica.proposer.propose_split(b"", 0, replica.turn)


def test_commands_in_flight_have_an_unknown_outcome_when_leadership_ends(monkeypatch):
    monkeypatch.setattr(in_flight, "COMMANDS_WAITING_MAX", 1)
    replica = Replica()
    replica.propose(messages=1)
    replica.proposer.propose_split(b"", 0, replica.turn)
    for expected in ([("unknown", 20)], []):
        replica.proposer.fail_in_flight(replica.turn)
        assert [(each.applied, each.retry_after_ms) for each in take_failures(replica.turn).values()] == expected

    replica.raft.commit_index = 2
    assert (replica.window.in_flight, replica.window.window) == (0, 1)
    assert (replica.proposer.may_propose, replica.proposer.must_wait, replica.proposer.proposed_at(1, 1)) == (True, False, None)


def test_a_new_handler_starts_slowly_and_its_queue_wakes_the_leader():
    replica, sizes = Replica(), []
    replica.propose(messages=7)
    assert (replica.proposer.urgent, replica.proposer.deadline_ms, replica.proposer.due_ms) == (False, math.inf, math.inf)
    replica.raft.commit_index = 1
    assert (replica.proposer.deadline_ms, replica.proposer.due_ms) == (IDLE_MS, Task.due_ms)

    for _ in range(3):
        sizes += replica.apply()
        assert replica.proposer.urgent == (sum(sizes) < 7)
        replica.propose()
    assert (sizes, len(replica.task.concluded)) == ([1, 2, 4], 7)


@pytest.mark.parametrize(
    ("shard", "messages", "alarms", "took_ms", "is_controlled"),
    [
        (SHARD, FEW - 1, 1, QUICK_MS - 1, False),
        (SHARD, FEW, 1, 0, True),
        (SHARD, 1, 0, QUICK_MS, True),
        (SYSTEM_SHARD, FEW + 1, 0, QUICK_MS, False),
    ],
)
def test_admission_control_starts_with_many_or_slow_commands(shard, messages, alarms, took_ms, is_controlled):
    replica = Replica()
    replica.id, replica.now_ms = shard, 100
    replica.window.finish(100, 50, applied=True)
    replica.propose(messages, alarms)
    assert (replica.proposer.proposals.admission is not None) == (is_controlled and not took_ms)

    replica.apply(took_ms)
    assert (replica.proposer.proposals.admission is not None) == is_controlled


@pytest.mark.parametrize("why", ["held", "stale"])
def test_a_queued_background_command_is_withdrawn_if_it_would_no_longer_be_made(why):
    replica = Replica()
    replica.propose(alarms=2)
    replica.apply()
    replica.cache.unready.held, replica.task.stale = {("tally", "b" if why == "held" else "c"): None}, why == "stale"
    replica.propose()
    assert (replica.apply(), replica.task.rejected, replica.proposer.backlog("tally")) == ([], replica.make_alarms(2)[1:], 0)


def test_a_barrier_ends_its_batch_and_no_other_batch_starts_until_it_is_applied():
    replica = Replica()
    replica.task.barrier = replica.make_alarms(2)
    replica.propose(messages=1)
    replica.raft.commit_index = 2
    for replica.applied, must_wait in ((2, False), (1, True)):
        assert replica.proposer.must_wait == must_wait

    replica.raft.last_index = 1  # another leader has truncated the log
    replica.proposer.lead()
    assert not replica.proposer.must_wait

    replica.applied, replica.raft.last_index = 0, 2
    assert (replica.apply(), replica.window.in_flight) == ([1, 2], 0)


@pytest.mark.parametrize(
    ("committed", "last", "change", "must_wait"),
    [
        (UNAPPLIED_MAX - 1, UNAPPLIED_MAX - 1, "", False),
        (UNAPPLIED_MAX, UNAPPLIED_MAX, "", True),
        (UNAPPLIED_MAX, UNAPPLIED_MAX, "apply_waits", False),
        (UNAPPLIED_MAX, UNAPPLIED_MAX, "serves", False),
        (0, 1, "", True),
        (0, 1, "leads", False),
        (0, 1, "may_vote", False),
    ],
)
def test_commands_wait_for_commits_and_for_apply_unless_those_cannot_come(committed, last, change, must_wait):
    replica = Replica()
    replica.raft.commit_index, replica.raft.last_index = committed, last
    setattr(replica.health if change == "may_vote" else replica, change, False)
    replica.proposer.propose_time(0, 0, replica.turn)
    assert (replica.raft.last_index > last) == (not must_wait and change != "serves")


@pytest.mark.parametrize("limit", ["COMMANDS_WAITING_MAX", "BYTES_WAITING_MAX"])
def test_an_applied_entry_makes_room_for_the_next(limit, monkeypatch):
    monkeypatch.setattr(in_flight, limit, 1)
    replica = Replica()
    for _ in range(2):
        replica.propose(messages=1)
        assert (replica.proposer.may_propose, replica.apply(), replica.proposer.may_propose) == (False, [1], True)


def test_a_used_document_wakes_the_leader_and_its_reads_continue_once_it_is_checked():
    replica = Replica()
    replica.cache.touch(("tally", "a"))
    assert replica.proposer.urgent
    replica.propose()
    assert (replica.released, replica.proposer.urgent) == ([("tally", "a")], False)

    replica.task.due = replica.make_alarms(1)
    assert replica.proposer.urgent


def test_nothing_is_proposed_between_a_split_and_its_apply():
    replica = Replica()
    assert replica.proposer.propose_now(replica.make_alarms(1), 0, replica.turn) == 1
    assert replica.proposer.propose_split(b"", 0, replica.turn)
    replica.raft.commit_index = 2
    for index in (1, 2):
        assert (replica.proposer.must_wait, replica.proposer.propose_now([], 0, replica.turn)) == (True, None)
        replica.proposer.finish_proposal(replica.proposer.proposed_at(index, 1), replica.turn)
    assert not replica.proposer.must_wait


@pytest.mark.parametrize(("views", "sizes"), [("quick", [1, 1, 1]), ("is_slow", [1, 2]), ("lags", [])])
def test_commands_wait_for_the_viewers_of_their_document(views, sizes):
    replica = Replica()
    replica.window.finish(0, 50, applied=True)
    replica.fanout.documents = {("tally", "a")}
    setattr(replica.fanout, views, lambda name: True)
    for _ in range(3):
        replica.propose(messages=1)
    applied = replica.apply()
    replica.propose()
    assert applied + replica.apply() == sizes

    replica.fanout.documents = set()
    if views == "lags":
        replica.proposer.proposals.admission.resume(("tally", "a"))
    replica.propose()
    assert sum(sizes + replica.apply()) == 3


def test_a_batch_follows_an_uncommitted_one_at_the_time_that_raft_allows():
    replica = Replica()
    proposer = replica.proposer
    replica.propose(messages=1)
    replica.raft.next_proposal_ms = 10.0
    for replica.stepped_ms, must_wait, deadline_ms in (9.0, True, 10.0), (10.0, False, math.inf):
        assert (proposer.must_wait, proposer.deadline_ms) == (must_wait, deadline_ms)

    proposer.fail_in_flight(replica.turn)
    assert proposer.must_wait, "entries that this leader no longer tracks must commit first"


@pytest.mark.parametrize(
    ("error", "receiver"),
    [(DocumentCold("cold"), await_reloads), (Unconfirmed(), await_links), (Undecided(), await_verdicts)],
)
def test_an_operation_that_is_set_aside_waits_for_what_it_lacks(error, receiver, monkeypatch):
    replica = Replica()
    waiting = []
    monkeypatch.setattr(type(replica.cache), "find", raising(error))
    assert RECEIVERS[error.obstacle] is receiver
    monkeypatch.setitem(RECEIVERS, error.obstacle, lambda replica, each, turn: waiting.extend(each))
    replica.propose(messages=1)
    assert ([(stream, operation.key) for stream, operation in waiting], replica.raft.last_index) == ([(STREAM, "a")], 0)
