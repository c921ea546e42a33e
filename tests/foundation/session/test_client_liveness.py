"""Tests for how a client tells a slow reply from a dead connection: when it pings its gateway and when it disconnects."""

from __future__ import annotations

import heapq
from collections import deque
from itertools import count

import hypothesis.strategies as st
import pytest
from hypothesis import given

from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    Connected,
    Effects,
    Event,
    Intent,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
)
from cluster.foundation.session.client_liveness import HELD_UP_MS
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Kind, Operation, Reply
from tests.foundation.session.client_bench import Bench, answers, connected, numbers, ok, sent

PATIENT = Settings(operation_timeout_ms=100_000, reply_timeout_ms=400, lost_reply_ms=30_000)


def questions(effects: Effects) -> list[Operation]:
    return [operation for operation in sent(effects) if operation.kind == Kind.UNWATCH]


def doubt(bench: Bench, times: int = 1) -> None:
    """Let the gateway say nothing until the client looks for another one. times: how much longer than the first time."""
    assert questions(bench.after(80 * times - 1)) == []
    asked = bench.after(1)
    assert (len(questions(asked)), asked.doubt) == (1, False)
    assert not bench.after(80 * times - 1).doubt
    doubted = bench.after(1)
    assert (questions(doubted), doubted.doubt, doubted.disconnect) == ([], True, False)


def test_a_silent_gateway_is_pinged_then_suspected_and_then_abandoned() -> None:
    bench = connected(PATIENT)
    bench.send(b"1")
    doubt(bench)
    assert bench.client.wake_at_ms == bench.now_ms + 3 * 400 - 160
    assert not bench.after(3 * 400 - 161).disconnect
    assert bench.after(1).disconnect
    assert numbers(bench.connect()) == [(1, b"1")]


def test_any_frame_clears_the_suspicion_even_one_for_other_users_of_the_connection() -> None:
    for word in (Received([Reply(99)]), TimerFired(heard_ms=1_170.0)):
        bench = connected(PATIENT)
        bench.send(b"1")
        doubt(bench)
        bench.now_ms = 1_171.0
        bench.step(word)
        assert not bench.client.liveness.is_doubted
    before = TimerFired(heard_ms=1_000.0)
    bench = connected(PATIENT)
    bench.send(b"1")
    doubt(bench)
    bench.step(before)
    assert bench.client.liveness.is_doubted, "this was before the question"


def test_a_large_operation_has_time_to_be_sent_over_a_slow_network() -> None:
    bench = connected(PATIENT)
    bench.send(bytes(50_000))
    assert questions(bench.after(500 + 79)) == []
    assert len(questions(bench.after(1))) == 1


def test_a_client_that_has_waited_long_pings_less_often() -> None:
    """In a crowd that is served one after the other, questions must not become the work."""
    bench = connected(PATIENT)
    bench.send(b"1")
    asked = 0
    while bench.now_ms < 29_000:
        assert bench.client.wake_at_ms is not None
        bench.now_ms = bench.client.wake_at_ms
        for question in questions(bench.step(TimerFired())):
            asked += 1
            bench.step(Received([Reply(question.id)]))
    assert asked < 80


def test_a_gateway_that_answers_is_not_left_however_long_a_reply_takes() -> None:
    """Otherwise all clients of a busy gateway would reconnect at once, and none would get a reply."""
    bench = connected(PATIENT)
    (slow,) = sent(bench.send(b"1"))
    for _ in range(70):
        (question,) = questions(bench.after(400))
        assert not bench.step(Received([Reply(question.id)])).disconnect
    assert answers(bench.step(Received([ok(slow)]))) == [(1, "")]


def test_an_idle_client_sends_no_pings() -> None:
    bench = connected(PATIENT)
    (first,) = sent(bench.send(b"1"))
    bench.step(Received([ok(first)]))
    effects = bench.after(100_000)
    assert (sent(effects), effects.disconnect) == ([], False)
    (second,) = sent(bench.send(b"2"))
    assert second.kind == Kind.SEND, "the silence before counts for nothing"


def test_a_reply_that_must_be_lost_ends_the_connection_although_others_arrive() -> None:
    """Its number is still in use, so the writes after it would wait for ever."""
    bench = connected(PATIENT)
    bench.send(b"lost", key="a")
    for number in range(299):
        (other,) = sent(bench.send(b"%d" % number, key="b"))
        bench.now_ms += 100
        assert not bench.step(Received([ok(other)])).disconnect
    assert bench.after(100).disconnect
    assert numbers(bench.connect()) == [(1, b"lost")]


def test_a_stalled_process_first_reads_what_arrived_meanwhile() -> None:
    for looks in (1, 2):
        bench = connected(PATIENT)
        (slow,) = sent(bench.send(b"1"))
        for _ in range(looks):
            bench.after(80)
        late = bench.after(3 * 400 + HELD_UP_MS)
        assert (sent(late), late.doubt, late.disconnect) == ([], False, False)
        assert answers(bench.step(Received([ok(slow)]))) == [(1, "")]


def test_a_process_that_is_always_late_still_suspects_and_leaves_a_dead_gateway() -> None:
    bench = connected(PATIENT)
    bench.send(b"1")
    looks = [bench.after(1_000 + HELD_UP_MS) for _ in range(5)]
    assert [each.doubt for each in looks] == [False, False, True, False, False]
    assert [each.disconnect for each in looks] == [False, False, False, False, True]


def test_an_operation_that_was_too_slow_gets_twice_the_time() -> None:
    """With a fixed timeout, a large message would never arrive over a slow network."""
    bench = Bench(PATIENT)
    bench.send(b"1")
    for times in (1, 2, 4, 8, 16, 32, 32):
        assert numbers(bench.connect()) == [(1, b"1")]
        doubt(bench, times)
        left_ms = 3 * 400 * min(times, 8) - 160 * times
        assert not bench.after(left_ms - 1).disconnect
        assert bench.after(1).disconnect


def test_an_operation_has_its_whole_time_after_the_answer_to_the_one_before() -> None:
    """A small read may wait behind a large message."""
    bench = Bench(Settings(operation_timeout_ms=100_000, reply_timeout_ms=400, lost_reply_ms=1_200))
    bench.send(b"large")
    bench.connect()
    doubt(bench)
    assert bench.after(1_040).disconnect
    (large,) = bench.connect()
    bench.after(100)
    (read,) = sent(bench.read())
    bench.after(700)
    bench.after(800)
    effects = bench.step(Received([ok(large)]))
    assert (answers(effects), effects.disconnect) == ([(1, "")], False)
    bench.after(400)
    bench.after(400)
    assert not bench.after(399).disconnect
    assert bench.after(1).disconnect, "this one has no answer at all"
    assert [again.kind for again in bench.connect()] == [read.kind]


@given(
    steps=st.lists(st.tuples(st.sampled_from(["send", "answer", "wait", "late"]), st.integers(1, 399)), min_size=1, max_size=60)
)
def test_a_client_stays_with_a_responsive_gateway_and_leaves_a_silent_one(steps: list[tuple[str, int]]) -> None:
    """Each question is answered within `reply_timeout_ms`, also when this process was busy; operations when it suits."""
    bench = connected(PATIENT)
    waiting: list[Operation] = []
    asked: list[Operation] = []

    def take(effects: Effects) -> None:
        assert not effects.disconnect, "the gateway is there"
        for operation in sent(effects):
            (asked if operation.kind == Kind.UNWATCH else waiting).append(operation)

    began_ms = bench.now_ms
    for action, size in steps:
        if action == "send":
            take(bench.send(b"%d" % size, key=str(size)))
        elif action == "answer" and waiting:
            take(bench.step(Received([ok(waiting.pop(size % len(waiting)))])))
        else:
            take(bench.after(size if action == "wait" else 3_000 + size))
        if asked:
            take(bench.step(Received([Reply(asked.pop().id)])))
        if bench.now_ms > began_ms + 20_000:
            break  # then replies would count as lost

    take(bench.send(b"last"))
    silent_ms = bench.now_ms
    while not bench.step(TimerFired()).disconnect:
        wake_at_ms = bench.client.wake_at_ms
        assert wake_at_ms is not None
        bench.now_ms = max(bench.now_ms, wake_at_ms)
        assert bench.now_ms <= silent_ms + 3 * 400


class Crowd:
    """Many clients, and a node that does one thing after the other: what arrives on its sockets, and then the messages."""

    OPEN_MS, FRAME_MS, MESSAGE_MS = 100.0, 1.0, 10.0
    """A slow node, so that few clients keep it busy for longer than they wait for a reply."""

    def __init__(self, clients: int) -> None:
        made = count(1)
        self.clients = [
            ClientSession(lambda: new_identity(next(made), b"0123456789"), lambda: 0.5, Settings()) for _ in range(clients)
        ]
        self.streams = [0] * clients
        """Which stream each client has. What was on its way over an earlier one is lost."""
        self.now_ms = 0.0
        self.opened = 0
        self.answered: list[str] = []
        self._arrived: deque[tuple[int, int, Operation | None]] = deque()
        """Frames, each with its client and stream. None opens the stream."""
        self._messages: deque[tuple[int, int, int]] = deque()
        self._timers: list[tuple[float, int]] = []

    def connect(self, client: int) -> None:
        self._arrived.append((client, self.streams[client], None))

    def run(self) -> None:
        """Go on until nothing is left to do."""
        while self._arrived or self._messages or self._timers:
            while self._timers and self._timers[0][0] <= self.now_ms:
                self.step(heapq.heappop(self._timers)[1], TimerFired())
            if self._arrived:
                self._take(*self._arrived.popleft())
            elif self._messages:
                self.now_ms += self.MESSAGE_MS
                self._reply(*self._messages.popleft())
            elif self._timers:
                self.now_ms = self._timers[0][0]

    def _take(self, client: int, stream: int, frame: Operation | None) -> None:
        if frame is None:
            self.now_ms += self.OPEN_MS
            self.opened += 1
            assert self.opened < 2 * len(self.clients), "work is done again instead of waiting"
            self.step(client, Connected(StreamLimits(), self.clients[client].session))
            return
        self.now_ms += self.FRAME_MS
        if frame.kind == Kind.UNWATCH:
            self._reply(client, stream, frame.id)
        else:
            self._messages.append((client, stream, frame.id))

    def _reply(self, client: int, stream: int, operation: int) -> None:
        if stream == self.streams[client]:
            self.step(client, Received([Reply(operation, 1, 1)]))

    def step(self, client: int, event: Event) -> None:
        machine = self.clients[client]
        effects = machine.step(event, self.now_ms)
        self._arrived.extend((client, self.streams[client], operation) for operation in sent(effects))
        for happened in effects.happened:
            assert isinstance(happened, Answered)
            self.answered.append(happened.reply.failure.reason if happened.reply.failure else "")
        if effects.disconnect:
            self.streams[client] += 1
            self.connect(client)
        if machine.wake_at_ms is not None:
            heapq.heappush(self._timers, (machine.wake_at_ms, client))


@pytest.mark.slow
def test_many_waiting_clients_get_their_replies_without_reconnecting() -> None:
    """Reconnecting all clients takes longer than answering them."""
    clients = 800
    crowd = Crowd(clients)
    for client in range(clients):
        crowd.connect(client)
    crowd.run()
    began_ms = crowd.now_ms
    for client in range(clients):
        crowd.step(client, Submitted([Intent(1, Kind.SEND.value, "text", "lobby", "say", b"{}")]))
    crowd.run()
    assert crowd.answered == [""] * clients
    assert crowd.opened == clients, "nobody has connected anew"
    assert crowd.now_ms - began_ms < 2 * clients * Crowd.MESSAGE_MS


def test_a_message_cancels_the_repetition_of_a_late_check() -> None:
    bench = connected(PATIENT)
    bench.send(b"1")
    assert questions(bench.after(80))
    assert not bench.after(80 + HELD_UP_MS).doubt
    bench.step(Received([Reply(99)]))
    assert questions(bench.after(HELD_UP_MS - 1)), "the next silence is measured afresh"
