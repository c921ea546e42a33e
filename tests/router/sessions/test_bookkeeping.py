"""Tests for a session's records of operations, watches, credit and output, and for the throttle of anonymous sessions."""

from __future__ import annotations

import weakref

import pytest

from cluster.foundation.http2.server.response_budget import READ_BYTES, SHARED_BYTES, WRITE_BYTES, Backlog, ResponseBudget
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.router.auth.identity import Caller
from cluster.router.limits import NUMBER_MAX, Limits
from cluster.router.sessions import frames
from cluster.router.sessions.anonymous_throttle import WAITING_BYTES_MAX, WAITING_MAX, AnonymousSessionThrottle
from cluster.router.sessions.resumption import ResumableSessions
from cluster.router.sessions.session import EVENT_OVERHEAD_BYTES, Dependencies, Session
from cluster.v1 import documents_pb2 as wire
from tests.router.scripted import Backend, Transport, advance, attempt, expect_after
from tests.router.serving import NOW_MS, SESSION
from tests.seeds import chance

ANN = Caller("ann@acme", frozenset({"text"}))
DOCUMENT, GONE = {"space": "text", "key": "a"}, Failure("DOCUMENT_DELETED", "", False, "no")
OPEN = wire.Open(session=SESSION, resumes=True)
SEND = b'{"operations":[{"id":%d,"document":{"space":"text","key":"a"},"sequence":1,"send":{"channel":"say","payload":1}}]}'


class Client:
    def __init__(self, **limits):
        self.backend = Backend()
        self.session = Session(self.backend, Limits(**limits), ANN, lambda: NOW_MS)
        self.connect()

    def connect(self):
        self.session.open(wire.SessionRequest(open=OPEN), Dependencies(), lambda: None, pytest.fail)

    def send(self, identifier, document=DOCUMENT, **request):
        self.session.take(wire.SessionRequest(operations=[{"id": identifier, "document": document, **request}]))

    def read(self):
        events, size = self.session.take_events()
        self.session.note_written(size)
        return events

    def read_failures(self):
        return {each.id: each.failure.reason for each in self.read() if each.failure}


def build_run(first_id=1, count=2, **fields):
    run = {"document": DOCUMENT, "channel": "say", "first_id": first_id, "first_sequence": 5, "payloads": [b"1"] * count}
    return wire.SessionRequest(sends=[run | fields])


def test_a_session_agrees_with_its_node_through_any_number_of_reconnects():
    """The client only hears about what it asked on its current connection, and in the end no slot is left taken."""
    random, client = chance(), Client(watches_max=3)
    session, backend = client.session, client.backend
    at_node, awaited, watching, lost = set(), set(), set(), set()

    def settle():
        for each in backend.seen:
            fails = each.kind == Kind.READ and random.random() < 0.2
            (at_node.add if each.kind == Kind.WATCH else at_node.discard)(each.id)
            backend.deliver(Reply(each.id, failure=GONE if fails else None))
        backend.seen.clear()
        backend.deliver(*[Delta(each, 1, 1, 1, 2) for each in sorted(at_node)])
        events = client.read()
        assert sorted(each.id for each in events if isinstance(each, Reply)) == sorted(awaited)
        assert {each.watch for each in events if isinstance(each, Delta)} == watching
        assert at_node == watching | lost
        assert session.left == lost
        assert session.idle == (not at_node)
        awaited.clear()

    for identifier in range(1, 1000):
        action = random.choice(["read", "watch", "watch", "unwatch", "reopen", "fail", "reconnect", "expire", "settle"])
        if action == "read" or action == "watch":
            client.send(identifier, **{action: {}})
            awaited.add(identifier)
            if action == "watch" and len(watching | lost) < 3:
                watching.add(identifier)
        elif action == "unwatch" and (settled := sorted((watching | lost) - awaited)):
            settle()
            client.send(chosen := random.choice(settled), unwatch={})
            awaited.add(chosen)
            watching.discard(chosen)
            lost.discard(chosen)
        elif action == "reopen" and lost:
            settle()
            client.send(chosen := lost.pop(), watch={})
            awaited.add(chosen)
            watching.add(chosen)
        elif action == "fail" and lost:
            settle()
            at_node.remove(chosen := lost.pop())
            backend.deliver(Delta(chosen, 1, 1, 1, 1, failure=GONE))
        elif action == "reconnect":
            client.connect()
            lost, watching, awaited = lost | watching, set(), set()
        elif action == "expire":
            settle()
            session.end_left(session.left)
            lost.clear()
        elif action == "settle":
            settle()


def test_a_lost_watch_that_opens_just_as_it_is_ended_sends_no_reply():
    client = Client()
    client.send(1, watch={})
    client.connect()
    client.session.end_left(client.session.left)

    client.backend.deliver(Reply(1), Delta(1, 1, 1, 1, 2), Reply(1))
    assert (client.read(), client.session.idle) == ([], True)


def test_arguments_and_presence_go_to_the_document_of_an_open_watch():
    client = Client()
    client.send(1, watch={})
    client.send(2, None, arguments={"watch": 1, "arguments": b"{}", "version": 4})
    client.send(3, None, present={"watch": 1, "value": b"5"})
    assert client.backend.seen[1:] == [
        Operation(2, Kind.ARGUMENTS, "text", "a", "ann@acme", payload=b"{}", sequence=4, credit=1),
        Operation(3, Kind.PRESENT, "text", "a", "ann@acme", payload=b"5", credit=1),
    ]

    client.send(1, unwatch={})
    client.send(4, arguments={"watch": 1})
    client.send(5, present={"watch": 9})
    assert client.read_failures() == {4: "INVALID_REQUEST", 5: "INVALID_REQUEST"}
    assert attempt(client.send, 1, unwatch={}) == attempt(client.send, 2, unwatch={}) == "INVALID_REQUEST"


def test_credit_is_capped_and_returns_as_deltas_are_written():
    client = Client(watch_credit_bytes=90, watch_credit_bytes_max=100)
    client.send(1, watch={})
    for credit in (1, 50, 50):
        client.send(1, grant={"credit_bytes": credit})
    client.backend.deliver(Reply(1), delta := Delta(1, 1, 1, 1, 2))
    assert client.read()[0].payload == b'"ann@acme#1"'

    client.send(1, grant={"credit_bytes": 50})
    client.backend.deliver(delta)
    client.read()
    client.send(1, unwatch={})
    client.send(1, grant={"credit_bytes": 50})
    client.send(2, grant={"credit_bytes": 50})
    assert client.backend.grants == [(1, 1), (1, 9), (1, delta.credit_bytes)]


def test_the_messages_of_a_run_are_rejected_individually():
    client = Client(payload_bytes_max=2, open_operations_max=4, operations_max=4)
    client.session.take(build_run(payloads=[b"12", b"123", b"1", b"1"]))
    client.session.take(build_run(5))
    client.session.take(build_run(7, document={"space": "other", "key": "a"}))

    assert [each.id for each in client.backend.seen] == [1, 3, 4, 5]
    assert client.read_failures() == {2: "TOO_LARGE", 6: "OVERLOADED", 7: "PERMISSION_DENIED", 8: "PERMISSION_DENIED"}
    assert attempt(client.session.take, build_run(9, 5)) == "TOO_LARGE"


def test_operation_ids_are_positive_unique_and_exact_in_javascript():
    client = Client()
    client.send(5, watch={})
    client.backend.deliver(Reply(5))
    for identifier in (0, NUMBER_MAX + 1):
        client.send(identifier, read={})
    assert list(client.read_failures()) == [0, NUMBER_MAX + 1]

    client.send(9, read={})
    for first_id in (0, 4, 8, NUMBER_MAX):
        assert attempt(client.session.take, build_run(first_id)) == "INVALID_REQUEST"
    taken = [client.session.take_send(frames.decode_send(SEND % n)) for n in (0, 5, 9, NUMBER_MAX + 1, NUMBER_MAX, 1, 1)]
    assert taken == [False, False, False, False, True, True, False]


def test_a_frame_takes_the_events_that_fit_and_at_least_one():
    size = EVENT_OVERHEAD_BYTES
    client = Client(response_frame_bytes=2 * size, outgoing_bytes_pause=4 * size)
    session = client.session
    client.backend.deliver(*map(Reply, range(4)))
    assert not session.crowded
    client.backend.deliver(large := Reply(4, payload=bytes(3 * size)))
    assert session.crowded

    assert session.take_events(size + 1) == ([], 0)
    assert session.take_events(size) == ([Reply(0)], size)
    assert [client.read() for _ in range(4)] == [[Reply(1), Reply(2)], [Reply(3)], [large], []]

    session.note_written(size)
    session.write_through = (written := []).append
    for batch in ([large], [Reply(1), Reply(2)], [Reply(1), large], [Reply(3)]):
        client.backend.deliver(*batch)
    assert written == [[large], [Reply(1), Reply(2)]]


async def test_a_resumed_session_is_detached_once_and_ends_the_watches_that_are_not_reopened():
    client, sessions, detached = Client(), ResumableSessions(500), []
    client.send(1, watch={})
    sessions.keep(ANN, OPEN, client.session, lambda: detached.append("first"))
    sessions.keep(ANN, OPEN, Client().session, lambda: detached.append("impostor"))
    assert sessions.resume(ANN, wire.Open(session=SESSION)) is None
    assert sessions.resume(ANN, OPEN) is client.session

    sessions.keep(ANN, OPEN, client.session, lambda: detached.append("second"))
    sessions.release(client.session, is_lost=True)
    assert client.session.left == {1}
    await advance(100)
    assert sessions.resume(ANN, OPEN) is client.session
    assert (detached, sessions.resume(ANN, OPEN)) == (["first"], None)

    sessions.keep(ANN, OPEN, client.session, list)
    await expect_after(500, lambda: client.backend.seen[-1].kind == Kind.UNWATCH)
    assert not client.backend.streams[0].closed

    sessions.release(client.session, is_lost=True)
    sessions.close()
    assert client.backend.streams[0].closed


def throttle_of(client):
    """A throttle whose connection has only its own allowance, because others have used up the shared budget."""
    budget = ResponseBudget()
    Backlog(budget, Transport()).hold("others", SHARED_BYTES)
    backlog = Backlog(budget, Transport())
    return AnonymousSessionThrottle(client.session, backlog), backlog


async def test_a_throttled_session_submits_the_same_operations_as_their_responses_find_room():
    direct, client = Client(), Client()
    throttle, backlog = throttle_of(client)
    reads = wire.SessionRequest(operations=[{"id": n, "document": DOCUMENT, "read": {}} for n in (1, 2)])
    for frame in (reads, build_run(3, 6, acked_through=2)):
        direct.session.take(frame)
        throttle.put(frame)
    assert not throttle.take_send(frames.decode_send(SEND % 9)), "it would overtake the queue"

    for batch, reserved in (([1], READ_BYTES), ([2], READ_BYTES), ([3, 4, 5, 6], 4 * WRITE_BYTES), ([7, 8], 2 * WRITE_BYTES)):
        assert throttle.count()
        throttle.go_on()
        assert (throttle.count(), backlog.bytes, client.backend.seen[-1].id) == (False, reserved, batch[-1])
        client.backend.deliver(*map(Reply, batch))
        client.read()
    assert (client.backend.seen, throttle.is_empty) == (direct.backend.seen, True)

    throttle.count()
    assert [throttle.take_send(frames.decode_send(SEND % n)) for n in (0, 9, 10, 11, 12, 13)] == [False, *[True] * 4, False]
    client.backend.deliver(Reply(9))
    throttle.count()
    assert backlog.bytes == 4 * WRITE_BYTES + EVENT_OVERHEAD_BYTES
    throttle.close()
    assert backlog.bytes == 4 * WRITE_BYTES


@pytest.mark.parametrize("field", ["first_id", "first_sequence"])
async def test_a_throttled_run_cannot_overflow_its_numbers(field):
    throttle, _ = throttle_of(Client())
    throttle.put(build_run(count=0, **{field: NUMBER_MAX}))
    throttle.go_on()

    throttle.put(build_run(count=0, **{field: NUMBER_MAX + 1}))
    assert attempt(throttle.go_on) == "INVALID_REQUEST"


@pytest.mark.parametrize(("count", "size"), [(WAITING_MAX, 0), (1, WAITING_BYTES_MAX - 4)])
async def test_the_queue_of_a_throttle_is_bounded_in_frames_and_in_bytes(count, size):
    throttle, _ = throttle_of(Client())
    for _ in range(2):
        for _ in range(count):
            throttle.put(wire.SessionRequest(token="x" * size))
        assert not throttle.is_full

        throttle.put(wire.SessionRequest(token="x"))
        assert throttle.is_full
        throttle.go_on()


def test_output_that_was_lost_with_a_connection_does_not_count_against_the_next():
    client = Client(outgoing_bytes_pause=1000)
    client.send(1, read={})
    client.backend.deliver(Reply(1, payload=bytes(1000)))
    assert client.session.crowded

    client.session.handle_disconnect()
    client.connect()
    assert not client.session.crowded


def test_a_closed_session_no_longer_refers_to_its_connection():
    class Connection:
        def wake(self, *error):
            pass

    connection = Connection()
    session = Session(Backend(), Limits(), ANN, lambda: NOW_MS)
    session.open(wire.SessionRequest(open=OPEN), Dependencies(), connection.wake, connection.wake)
    session.close()
    alive = weakref.ref(connection)
    del connection
    assert alive() is None
