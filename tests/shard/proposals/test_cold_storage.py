"""Tests for the leader's queue of operations on cold documents, and of the commands that move those documents."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.errors import Unavailable
from cluster.foundation.session.operations import Kind
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.proposals import cold_storage
from cluster.shard.proposals.cold_storage import ColdStorageQueue, await_reloads, is_used
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.waiting import table
from cluster.shard.waiting.table import WaitingTable
from tests.shard.proposals.documents import ONE, Documents, make_operation, take_failures

A, B = ("shop", "a"), ("shop", "b")


class Replica:
    id, node, leader_node, serves, archive = 1, "n1", "n2", True, object()
    health = SimpleNamespace(halted="", failed="")

    def __init__(self):
        self.cache, self.waiting, self.turn, self.retried = Documents(), WaitingTable(), ReadyBuilder(), []
        self.damage, self.access_checks = self.cache.damage, self.cache.checks
        self.reader = SimpleNamespace(waiting=self.waiting, totals=None)
        self.read_server = SimpleNamespace(reader=self.reader)
        self.request_tracker = SimpleNamespace(retry=lambda waiting: self.retried.extend(each.id for _, each in waiting))
        self.leader_tasks = LeaderTasks(self)
        self.queue = self.leader_tasks.get(ColdStorageQueue)

    def send(self, *operations):
        """Return the failures of the operations that may not wait."""
        await_reloads(self, [(ONE, operation) for operation in operations], self.turn)
        return take_failures(self.turn)


def make_command(kind, key, size=0):
    return LogCommand(kind, "shop", key, "", bytes(size), "cluster@moot", b"", 0, 0, b"")


@pytest.mark.parametrize("kind", [CommandKind.SHELVE, CommandKind.UNSHELVE])
def test_operations_are_retried_in_order_once_the_move_of_their_document_is_concluded(kind):
    replica = Replica()
    queue, tasks, commands = replica.queue, replica.leader_tasks, [make_command(kind, key) for key in "ab"]
    assert (tasks.urgent, tasks.awaited, tasks.take_barrier()) == (False, False, [])
    watches = [make_operation(number, kind=Kind.WATCH) for number in (3, 4)]
    assert replica.send(make_operation(1), make_operation(2, "b"), *watches) == {}
    replica.waiting.watches.cancel(ONE, 3)
    for command in commands:
        queue.propose([command])
    assert (tasks.urgent, tasks.awaited, list(replica.cache.wanted)) == (True, True, [A, B])
    assert (list(replica.cache.offloading), queue.brings(A)) == (([A, B], False) if kind == CommandKind.SHELVE else ([], True))

    assert (tasks.take_barrier(), tasks.urgent) == (commands, False)
    for applied in ([], [make_command(CommandKind.SEND, "b")], commands[:1]):
        queue.on_concluded(applied, [], replica.turn)
    assert (replica.retried, queue.brings(A), A in replica.cache.offloading) == ([1, 4], False, False)

    queue.on_rejected(commands[1:], 0.0, replica.turn)
    assert (replica.retried, tasks.awaited) == ([1, 4, 2], False)


@pytest.mark.parametrize(("sizes", "counts"), [([0] * 4, [3, 1]), ([5, 5, 1], [2, 1]), ([11, 0], [1, 1])])
def test_an_entry_is_bounded_but_has_at_least_one_command(sizes, counts, monkeypatch):
    monkeypatch.setattr(cold_storage, "COMMANDS_MAX", 3)
    monkeypatch.setattr(cold_storage, "ENTRY_BYTES_MAX", 10)
    queue = Replica().queue
    queue.propose([make_command(CommandKind.UNSHELVE, "a", size) for size in sizes])
    assert [len(queue.take_barrier()) for _ in counts] == counts


@pytest.mark.parametrize(("size", "room"), [(0, 3), (5, 2)])
def test_the_queue_is_bounded_and_a_failed_reload_makes_room(size, room, monkeypatch):
    monkeypatch.setattr(cold_storage, "WAITING_MAX", 3)
    monkeypatch.setattr(table, "WAITING_BYTES_MAX", 10)
    replica = Replica()
    for _ in range(2):
        refused = replica.send(*[make_operation(number, payload=bytes(size)) for number in range(room + 1)])
        assert {number: (each.reason, each.retry_after_ms) for number, each in refused.items()} == {room: ("OVERLOADED", 100)}

        replica.queue.fail([A, B], Unavailable("the archive does not respond"), replica.turn)
        assert list(take_failures(replica.turn)) == list(range(room))


@pytest.mark.parametrize(("lacks", "reason"), [("serves", "NOT_LEADER"), ("archive", "UNAVAILABLE")])
def test_only_a_leader_with_an_archive_lets_operations_wait(lacks, reason):
    replica = Replica()
    setattr(replica, lacks, None)
    failure = replica.send(make_operation(1))[1]
    assert (failure.reason, replica.queue.awaited) == (reason, False)
    assert lacks == "serves" or failure.retry_after_ms == 1_000


def test_withdrawn_commands_and_the_end_of_leadership_leave_no_marks():
    replica = Replica()
    replica.queue.propose([make_command(CommandKind.SHELVE, "a")])
    assert (replica.queue.withdraw(), replica.cache.offloading, replica.queue.urgent) == ([A], {}, False)

    replica.queue.propose([make_command(CommandKind.SHELVE, "a")])
    replica.send(make_operation(1))
    assert replica.leader_tasks.end(Unavailable("deposed"), "", replica.turn, still_leads=False) == [(ONE, make_operation(1))]
    assert (replica.cache.offloading, replica.cache.wanted, replica.leader_tasks.running) == ({}, {}, ())


@pytest.mark.parametrize("use", ["none", "evicted", "touched", "unsaved", "held", "shown", "jobs", "outdated"])
def test_any_use_keeps_a_document_from_being_offloaded(use):
    replica = Replica()
    replica.cache.add("a", touched_ms=10 + (use == "touched"), first_unsaved=int(use == "unsaved"))
    replica.cache.held, replica.cache.evicted = {A if use == "held" else B}, {A if use == "evicted" else B}
    if use != "evicted":
        replica.reader.totals = SimpleNamespace(awaits_upgrade=lambda *name: name == (A if use == "outdated" else B))
    replica.fanout = SimpleNamespace(shows=lambda name: use == "shown")
    clearances = None if use == "evicted" else SimpleNamespace(jobs={A if use == "jobs" else B})
    replica.proposer = SimpleNamespace(proposals=SimpleNamespace(clearances=clearances))
    assert is_used(replica, A, 10) == (use not in ("none", "evicted"))
