"""Tests for how a leader reconciles the connections in its documents with the open watches."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest

from cluster.documents.handlers.connections import connection_of
from cluster.documents.runtime import CONNECT_CHANNEL, DISCONNECT_CHANNEL
from cluster.errors import (
    ApplyHalted,
    CodeMissing,
    ConnectionUnchanged,
    Overloaded,
    PermissionDenied,
    StorageDamaged,
    Unavailable,
)
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.persistence import slice_budget
from cluster.shard.proposals import connections
from cluster.shard.proposals.connections import GRACE_MS, LATER_MS, SWEEP_PAUSE_MS, Connections
from cluster.shard.reads.presence import connection_name
from cluster.shard.waiting.watches import WaitingWatches
from tests.shard.proposals.documents import ONE, TWO, Documents, make_operation

ANN, SESSION = Principal.parse("ann@acme"), bytes(16)
NAMES = {number: connection_name(ANN, ONE, number, SESSION) for number in range(1, 6)}
NUMBERS = {name: number for number, name in NAMES.items()}
MESSAGE = LogCommand(CommandKind.SEND, "shop", "a", "say", b"{}", "ann@acme", b"", 0, 0, b"")


class Room:
    """The leader of one document, and its fanout. `+1` stands for the connect of watch 1, and `-1` for its disconnect."""

    def __init__(self, *connected, saved=True):
        self.documents, self.watches, self.turn = Documents(), WaitingWatches(), ReadyBuilder()
        self.live = self.documents.add("a", saved=saved, connections={NAMES[number]: ANN for number in connected})
        self.live.waiting = SimpleNamespace(connected=bool(connected))
        self.open, self.resumed, self.flying, self.ended, self.now_ms = {}, [], [], {}, 1_000.0
        self.task = Connections(
            self.documents,
            self.documents.damage,
            self,
            self.watches,
            GRACE_MS,
            lambda _, watch, turn: self.resumed.append(watch.id),
        )
        assert self.propose() == []

    def viewers(self, name):
        return list(self.open.values())

    def end_unheard(self, name, turn):
        """All viewers have a connection."""

    def end_connection(self, name, viewer, failure, turn):
        self.ended[viewer.watch] = failure.reason
        self.close(viewer.watch)

    def watch(self, number, stream=ONE):
        """Open a watch if the task lets it in."""
        operation = make_watch(number)
        if is_in := self.task.lets_in(self.live, stream, operation, ANN):
            self.show(number)
            self.task.on_watch_opened(self.live, stream, operation)
        return is_in

    def show(self, number):
        self.open[number] = SimpleNamespace(connection=NAMES[number], stream=ONE, watch=number, who=ANN)

    def join(self, *numbers):
        assert not any(self.watch(number) for number in numbers)
        assert self.settle() == list(numbers)
        assert all(self.watch(number) for number in numbers)
        self.resumed.clear()

    def close(self, number, *, lost=False):
        del self.open[number]
        self.departed = [*self.departed, (self.live.id, NAMES[number], lost)]

    def propose(self, passed_ms=0):
        self.now_ms += passed_ms
        jobs = self.task.take_jobs(self.now_ms, 0) if self.task.deadline_ms <= self.now_ms else []
        self.flying += jobs
        signs = {(CommandKind.CONNECT, CONNECT_CHANNEL): 1, (CommandKind.DISCONNECT, DISCONNECT_CHANNEL): -1}
        return [signs[job.command.kind, job.command.channel] * NUMBERS[connection_of(job.command.payload)] for job in jobs]

    def apply(self, error=None):
        jobs, self.flying = self.flying, []
        for command in [job.command for job in jobs if error is None]:
            assert (command.space, command.key, command.principal, command.code_hash) == ("shop", "a", "ann@acme", b"code")
            assert (command.session, command.sequence, command.acked_through) == (b"", 0, 0)
            if command.kind == CommandKind.CONNECT:
                self.live.instance.connections[connection_of(command.payload)] = ANN
            else:
                del self.live.instance.connections[connection_of(command.payload)]
        self.task.on_change(self.live, self.turn)
        replies = [Reply(job.number, failure=error and failure_of(error)) for job in jobs]
        self.task.on_concluded([MESSAGE, *[job.command for job in jobs]], replies, self.turn)

    def reject(self):
        jobs, self.flying = self.flying, []
        self.task.on_rejected([MESSAGE, *[job.command for job in jobs]], self.now_ms, self.turn)

    def settle(self, passed_ms=0):
        proposed = self.propose(passed_ms)
        self.apply()
        return proposed

    def assert_idle(self):
        assert (self.propose(), self.task.awaited, list(self.watches.streams)) == ([], False, [])
        assert (self.task.urgent, self.task.deadline_ms) == (False, math.inf)


def make_watch(number):
    return make_operation(number, kind=Kind.WATCH, session=SESSION)


def test_a_watch_waits_for_its_connect_and_is_disconnected_when_it_closes():
    room = Room()
    assert not room.watch(1)
    assert (room.task.awaited, room.task.urgent, room.propose(), room.resumed) == (True, True, [+1], [])

    room.apply()
    assert (room.resumed, room.watch(1)) == ([1], True)
    room.assert_idle()

    room.close(1)
    assert (room.settle(), room.documents.used) == ([-1], ["a"])
    room.assert_idle()


@pytest.mark.parametrize("passed_ms", [0, 1])
def test_a_lost_watch_can_return_without_a_command_during_its_grace_period(passed_ms):
    room = Room()
    room.join(1, 2, 3)
    room.close(1, lost=True)
    room.close(2, lost=True)
    assert room.propose() == []
    room.close(3, lost=True)
    assert (room.propose(passed_ms), room.watch(2, TWO)) == ([], True)

    assert room.settle(GRACE_MS - 1 - passed_ms) == []
    assert (room.settle(1), room.settle(1)) == (([-1], [-3]) if passed_ms else ([-1, -3], []))
    room.assert_idle()


@pytest.mark.parametrize("in_flight", [False, True])
def test_a_watch_that_is_reopened_waits_for_its_disconnect_and_connects_again(in_flight):
    room = Room()
    room.join(1)
    room.close(1)
    proposed = room.propose() if in_flight else []
    assert not room.watch(1)
    assert (proposed + room.settle(), room.resumed) == ([-1], [1])
    room.join(1)
    room.assert_idle()


def test_a_reopened_watch_connects_at_once_if_its_old_connection_has_vanished():
    room = Room()
    room.join(1)
    room.close(1)
    assert not room.watch(1)
    room.live.instance.connections.clear()
    assert (room.settle(), room.resumed) == ([+1], [1])


def test_a_resent_watch_is_connected_once_and_only_through_its_gateway():
    room = Room()
    assert (room.watch(1), room.propose(), room.watch(1), room.propose()) == (False, [+1], False, [])
    with pytest.raises(Unavailable) as raised:
        room.watch(1, TWO)
    assert raised.value.retry_after_ms == 20

    room.task.cancel(TWO, make_watch(1))
    room.task.not_opened(room.live, ONE, make_watch(1))
    room.apply()
    assert room.resumed == [1]


@pytest.mark.parametrize("lost", [False, True])
def test_a_step_loads_only_one_slice_of_documents(lost, monkeypatch):
    monkeypatch.setattr(slice_budget, "ROWS_MAX", 1)
    room = Room()
    room.join(1, 2)
    for number in (1, 2):
        room.close(number, lost=lost)
    if lost:
        room.propose()
    assert (room.propose(GRACE_MS), room.propose()) == ([-1], [-2])


def test_a_retry_waits_behind_earlier_grace_periods_and_is_void_if_the_watch_has_returned():
    room = Room()
    room.join(1, 2, 3)
    room.close(1, lost=True)
    room.close(2)
    room.close(3)
    assert room.propose() == [-2, -3]
    room.reject()
    assert (room.watch(3), room.propose(GRACE_MS - 1), room.propose(1)) == (True, [], [-1, -2])


def test_waiting_watches_and_the_commands_of_a_step_are_bounded(monkeypatch):
    monkeypatch.setattr(connections, "CONNECTING_MAX", 3)
    monkeypatch.setattr(connections, "PREPARED_AT_ONCE", 2)
    room = Room()
    assert not any(room.watch(number) for number in (1, 2, 3))
    with pytest.raises(Overloaded) as raised:
        room.watch(4)
    assert (raised.value.retry_after_ms, room.settle(), room.settle()) == (50, [+1, +2], [+3])

    for number in (1, 2, 3):
        room.watch(number)
        room.close(number)
    room.watch(4)
    assert (room.settle(), room.settle()) == ([-1, -2], [-3, +4])

    room.watch(4)
    room.join(1, 2)
    for number in (4, 1, 2):
        room.close(number, lost=True)
    assert (room.settle(), room.settle(GRACE_MS), room.settle()) == ([], [-4, -1], [-2])


@pytest.mark.parametrize("stage", ["unsent", "sent", "applied", "behind"])
def test_a_cancelled_watch_leaves_no_connection(stage):
    room = Room()
    if stage == "behind":
        room.join(1)
        room.close(1)
    room.watch(1)
    if stage in ("sent", "applied"):
        room.propose()
    if stage == "applied":
        room.apply()

    room.task.cancel(ONE, room.watches.cancel(ONE, 1) or make_watch(1))
    assert room.task.urgent == (stage != "unsent")
    assert room.settle() + room.settle() == ([] if stage == "unsent" else [-1])
    room.settle(GRACE_MS)
    room.assert_idle()


@pytest.mark.parametrize("reported", [False, True])
def test_a_watch_that_is_connected_but_not_opened_is_disconnected(reported):
    room = Room()
    room.watch(1)
    room.settle()
    if reported:
        room.task.not_opened(room.live, ONE, make_watch(1))
        assert not room.task.awaited
    assert (room.propose(), room.propose(GRACE_MS)) == (([-1], []) if reported else ([], [-1]))
    assert not room.task.awaited
    room.apply()
    room.assert_idle()


def test_a_failed_duplicate_of_an_open_watch_and_an_unconnected_watch_need_no_disconnect():
    room = Room()
    room.join(1)
    for number in (1, 2):
        room.task.not_opened(room.live, ONE, make_watch(number))
    assert not room.task.urgent


@pytest.mark.parametrize("error", [PermissionDenied("no"), None])
def test_a_watch_fails_if_its_connect_is_refused_or_not_logged(error):
    room = Room()
    room.watch(1)
    room.propose()
    if error:
        room.apply(error)
    else:
        room.reject()

    (reply,) = room.turn.take().replies[ONE]
    assert reply == Reply(1, failure=(failure := reply.failure))
    assert (failure.reason, failure.retry_after_ms) == (("PERMISSION_DENIED", 0) if error else ("UNAVAILABLE", 20))
    room.assert_idle()
    room.join(1)


def test_a_connect_that_an_earlier_leader_has_logged_counts_as_a_success():
    room = Room()
    room.watch(1)
    room.propose()
    room.apply(ConnectionUnchanged("it is connected"))
    assert (room.resumed, room.turn.replies) == ([1], {})


@pytest.mark.parametrize("obstacle", ["rejected", "held", "code", "halted"])
def test_a_disconnect_that_is_impossible_now_is_retried(obstacle):
    room = Room()
    room.join(1)
    room.close(1)
    errors = {"code": CodeMissing("it is being fetched"), "halted": ApplyHalted("too old")}
    if obstacle in errors:
        room.documents.errors[room.live.id] = errors[obstacle]
    elif obstacle == "held":
        room.documents.held.add(room.live.id)
    assert room.propose() == ([-1] if obstacle == "rejected" else [])
    room.reject()
    assert room.documents.damage.unfit == ("too old" if obstacle == "halted" else "")

    room.documents.errors, room.documents.held = {}, set()
    assert (room.propose(LATER_MS - 1), room.propose(1)) == ([], [-1])


def test_a_damaged_document_is_reported_and_not_retried():
    room = Room()
    room.join(1)
    room.close(1)
    room.documents.errors[room.live.id] = StorageDamaged("bad checksum")
    room.assert_idle()
    assert room.documents.damage.unreadable == "bad checksum"


def test_a_frozen_document_is_disconnected_when_it_is_thawed():
    room = Room()
    room.join(1, 2)
    room.live.frozen = "diverged"
    room.close(1)
    assert (room.settle(), room.task.urgent) == ([], False)

    room.live.frozen = ""
    assert (room.settle(), room.settle()) == ([], [-1])
    room.assert_idle()


@pytest.mark.parametrize("saved", [False, True])
def test_a_new_leader_disconnects_those_who_have_not_returned_in_the_grace_period(saved):
    room = Room(1, 2, 3, saved=saved)
    assert (room.watch(2), room.watch(3), room.settle(GRACE_MS - 1)) == (True, True, [])
    room.close(3, lost=True)
    assert (room.settle(1), room.task.deadline_ms) == ([-1], room.now_ms + SWEEP_PAUSE_MS)

    assert [room.settle(SWEEP_PAUSE_MS) for _ in range(3)] == [[], [], []]
    assert room.settle(GRACE_MS) == [-3]
    room.assert_idle()


def test_a_change_before_the_sweep_disconnects_nobody():
    room = Room(1)
    assert (room.settle(), room.settle()) == ([], [])


@pytest.mark.parametrize("changed", ["epoch", "upgraded_index"])
def test_a_replaced_state_is_reconciled_with_the_open_watches(changed):
    room = Room()
    room.join(1, 2)
    room.live.instance.connections = {NAMES[2]: ANN, NAMES[3]: ANN}
    setattr(room.live, changed, 7)
    assert (room.settle(), room.settle(), room.resumed, room.ended) == ([], [-3, +1], [], {})
    room.assert_idle()


@pytest.mark.parametrize("outcome", ["refused", "unchanged", "rejected", "closed before", "closed after"])
def test_new_code_that_tracks_connections_is_told_of_the_open_watches(outcome):
    room = Room()
    room.show(1)
    room.apply()
    room.live.upgraded_index += 1
    room.apply()
    if outcome == "closed before":
        room.close(1)
    assert room.propose() == ([] if outcome == "closed before" else [+1])

    if outcome == "rejected":
        room.reject()
        assert (room.documents.touched, room.settle(), room.settle()) == ([room.live.id], [], [+1])
    elif outcome == "closed after":
        room.close(1)
        assert (room.settle(), room.settle()) == ([], [-1])
    else:
        room.apply(PermissionDenied("no") if outcome == "refused" else ConnectionUnchanged("it is connected"))
    assert (room.ended, room.turn.replies) == ({1: "PERMISSION_DENIED"} if outcome == "refused" else {}, {})
    room.assert_idle()


def test_only_the_waiting_watches_are_redirected_when_leadership_ends():
    room = Room()
    room.show(1)
    room.apply()
    room.watch(2)
    assert room.task.end(Unavailable("deposed"), "n2", room.turn) == [(ONE, make_watch(2))]
    room.assert_idle()
