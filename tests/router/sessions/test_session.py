"""Tests for the bidirectional session: one stream, many operations per frame, and limits on both sides."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import grpc
import pytest

from cluster.errors import ClusterError, ConfigurationInvalid, Overloaded
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Delta, Kind, Operation
from cluster.router.auth import identity
from cluster.router.grpc import session as session_grpc
from cluster.router.limits import Limits
from cluster.router.port_state import PortState
from cluster.router.sessions.session import Dependencies, Session
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend, EchoStream
from tests.router.serving import EOF, NOW_MS, OTHER_SESSION, SESSION, Caller, ask, ending_of, eventually, operation, serving

CREATE = wire.Create()
READ = wire.Read()
WATCH = wire.Watch()


def echo(identifier: int, sequence: int, payload: bytes = b"1", **more: Any) -> wire.Operation:
    return operation(identifier, "a", sequence, send=("echo", payload), **more)


async def created(caller: Caller) -> Any:
    """An open session that has created the document `a` by its first write."""
    call = await caller.session()
    await ask(call, [operation(1, "a", 1, create=CREATE)])
    return call


async def test_a_frame_of_operations_is_one_submit_and_its_replies_one_frame(caller: Caller) -> None:
    """Performance rule: pay per batch. A hundred operations are one call of the backend and one frame back."""
    call = await created(caller)
    await call.write(wire.SessionRequest(operations=[echo(n, n) for n in range(2, 102)]))
    frame = await call.read()
    assert [event.reply.id for event in frame.events] == list(range(2, 102))
    assert [event.reply.position.index for event in frame.events] == list(range(2, 102))
    assert list(caller.backend.batches) == [1, 100]


async def test_frames_of_refusals_keep_the_bound_of_all_frames() -> None:
    """Clients accept 4 MiB by default."""
    async with serving(limits=Limits(response_frame_bytes=100_000)) as caller:
        call = await created(caller)
        payload = '"{}"'.format("é" * 15_000).encode()
        writes = [operation(n, "a", n, send=("refuse", payload)) for n in range(2, 22)]
        await call.write(wire.SessionRequest(operations=writes))
        sizes, refused = [], 0
        while refused < len(writes):
            frame = await asyncio.wait_for(call.read(), 10)
            sizes.append(frame.ByteSize())
            refused += len(frame.events)
        assert max(sizes) <= 100_000


async def test_every_kind_of_operation_runs_over_a_session(caller: Caller) -> None:
    call = await caller.session()
    replies = await ask(
        call,
        [
            operation(1, "a", 1, create=CREATE),
            echo(2, 2, b'{"n":1}'),
            operation(3, "a", read=READ),
            operation(4, "a", 3, delete=wire.Delete()),
            operation(5, "a", read=READ),
        ],
    )
    assert replies[2].payload == b'{"n":1}'
    assert replies[3].payload == b'{"count":1,"last":{"n":1}}'
    assert replies[4].position.index == 3
    assert replies[5].error.reason == "UNKNOWN_DOCUMENT"
    assert replies[5].error.code == grpc.StatusCode.NOT_FOUND.value[0]


async def test_the_opening_frame_may_carry_operations(caller: Caller) -> None:
    call = caller.stream()
    frame = wire.SessionRequest(open=wire.Open(session=SESSION), operations=[operation(1, "a", 1, create=CREATE)])
    await call.write(frame)
    assert (await call.read()).HasField("opened")
    assert (await call.read()).events[0].reply.position.epoch == 1


async def test_a_repeated_sequence_gets_its_first_response_even_on_another_stream(caller: Caller) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", 1, create=CREATE), echo(2, 2, b"7")])
    call.cancel()
    again = await caller.session()
    replies = await ask(again, [echo(9, 2, b"7")])
    assert (replies[9].position.index, replies[9].payload) == (2, b"7")
    assert caller.backend.documents["text", "a"].count == 1


async def test_a_gap_names_the_expected_sequence(caller: Caller) -> None:
    call = await caller.session()
    replies = await ask(call, [operation(1, "a", 1, create=CREATE), echo(2, 5)])
    assert replies[2].error.reason == "SEQUENCE_GAP"
    assert replies[2].error.retryable
    assert replies[2].error.applied == wire.APPLIED_NO
    assert dict(replies[2].error.details) == {"expected": "2"}


async def test_a_later_open_switches_subsequent_operations_to_another_session(caller: Caller) -> None:
    call = await created(caller)
    await call.write(wire.SessionRequest(open=wire.Open(session=OTHER_SESSION), operations=[echo(2, 1)]))
    assert (await call.read()).events[0].reply.position.index == 2
    assert len(caller.backend.documents["text", "a"].sessions) == 2


BAD_OPENS = [
    wire.SessionRequest(),
    wire.SessionRequest(operations=[operation(1, "a", 1, create=CREATE)]),
    wire.SessionRequest(open=wire.Open()),
    wire.SessionRequest(open=wire.Open(session=b"short")),
    wire.SessionRequest(open=wire.Open(session=b"\xff" * 16)),
    wire.SessionRequest(open=wire.Open(session=SESSION[:6] + bytes(10))),
    wire.SessionRequest(open=wire.Open(session=new_identity(NOW_MS + 5_001, b"0123456789"))),
    wire.SessionRequest(open=wire.Open(session=SESSION, client_name="x" * 129)),
]


@pytest.mark.parametrize("first", BAD_OPENS, ids=range(len(BAD_OPENS)))
async def test_a_stream_that_does_not_begin_with_a_proper_open_is_refused(caller: Caller, first: wire.SessionRequest) -> None:
    call = caller.stream()
    await call.write(first)
    code, info = await ending_of(call)
    assert code is grpc.StatusCode.INVALID_ARGUMENT
    assert info.metadata["applied"] == "no"
    assert caller.backend.submitted == 0


async def test_a_session_from_the_future_is_rejected_with_the_clock_skew(caller: Caller) -> None:
    """A document that forgets such a session would refuse everybody's younger ones until that time."""
    call = caller.stream()
    await call.write(wire.SessionRequest(open=wire.Open(session=new_identity(NOW_MS + 90_000, b"0123456789"))))
    _, info = await ending_of(call)
    assert info.metadata["ahead_ms"] == "90000"


async def test_a_stream_that_never_opens_is_ended() -> None:
    """Slow-loris: a stream costs something only once it has said who it is."""
    async with serving(limits=Limits(open_timeout_ms=50)) as caller:
        code, _ = await ending_of(caller.stream())
    assert code is grpc.StatusCode.INVALID_ARGUMENT


GARBAGE = [b"\xff\xff", b"\x12\x05abc", b"\x12\x08\x08\x01\x12\x04\x0a\x02\xff\xfe"]


@pytest.mark.parametrize("data", GARBAGE, ids=range(len(GARBAGE)))
async def test_an_undecodable_frame_ends_the_stream_with_a_reason(caller: Caller, data: bytes) -> None:
    call = await caller.session()
    await call.write(data)
    code, info = await ending_of(call)
    assert code is grpc.StatusCode.INVALID_ARGUMENT
    assert info.reason == "INVALID_REQUEST"


async def test_an_undecodable_first_frame_is_rejected_as_such(caller: Caller) -> None:
    call = caller.stream()
    await call.write(GARBAGE[0])
    await ending_of(call)
    assert "2 bytes as cluster.v1.SessionRequest" in await call.details()


async def test_a_stream_ends_with_its_reason_even_while_its_first_frame_is_in_flight(caller: Caller) -> None:
    for _ in range(20):
        call = caller.stream()
        await call.write(wire.SessionRequest(open=wire.Open(session=SESSION)))
        await call.write(GARBAGE[0])
        code, _ = await ending_of(call)
        assert code is grpc.StatusCode.INVALID_ARGUMENT


REFUSED = [
    (wire.Operation(id=5), "INVALID_REQUEST"),
    (operation(5, "a"), "INVALID_REQUEST"),
    (operation(0, "a", read=READ), "INVALID_REQUEST"),
    (operation(2**53, "a", read=READ), "INVALID_REQUEST"),
    (operation(5, "", read=READ), "INVALID_NAME"),
    (operation(5, "a\x7f", read=READ), "INVALID_NAME"),
    (operation(5, "a", space="No", read=READ), "INVALID_NAME"),
    (operation(5, "a", watch=WATCH, space="No"), "INVALID_NAME"),
    (operation(5, "a", 1, send=("", b"")), "INVALID_NAME"),
    (operation(5, "a", 1, send=("echo", b"x" * 1001)), "TOO_LARGE"),
    (operation(5, "a", 0, send=("echo", b"")), "INVALID_REQUEST"),
    (operation(5, "a", 2**53, send=("echo", b"")), "INVALID_REQUEST"),
    (operation(5, "a", 3, send=("echo", b""), acked_through=3), "INVALID_REQUEST"),
    (operation(5, "a", read=wire.Read(consistency=99)), "INVALID_REQUEST"),  # type: ignore[arg-type]
    (operation(5, "a", read=wire.Read(consistency=wire.CONSISTENCY_AT_LEAST)), "INVALID_REQUEST"),
    (operation(5, "a", watch=wire.Watch(resume_after=wire.Position(epoch=2**53))), "INVALID_REQUEST"),
]


@pytest.mark.parametrize(("bad", "reason"), REFUSED, ids=range(len(REFUSED)))
async def test_an_invalid_operation_is_rejected_alone_and_has_no_effect(bad: wire.Operation, reason: str) -> None:
    async with serving(limits=Limits(payload_bytes_max=1000)) as caller:
        call = await caller.session()
        replies = await ask(call, [operation(1, "a", 1, create=CREATE), bad, operation(9, "a", read=READ)])
        error = replies[bad.id].error
        assert (error.reason, error.applied, error.retryable) == (reason, wire.APPLIED_NO, False)
        assert replies[9].position.index == 1
        assert caller.backend.submitted == 2


async def test_an_id_in_use_ends_the_stream(caller: Caller) -> None:
    """A refusal under that id would pass for the other operation's reply."""
    caller.backend.mute = True
    call = await caller.session()
    await call.write(wire.SessionRequest(operations=[operation(1, "a", read=READ), operation(1, "b", read=READ)]))
    code, info = await ending_of(call)
    assert code is grpc.StatusCode.INVALID_ARGUMENT
    assert info.reason == "INVALID_REQUEST"


async def test_the_id_of_a_watch_is_in_use_until_its_end_is_answered(caller: Caller) -> None:
    """So no node gets the end of a watch and another watch with its id in one turn."""
    caller.backend.mute = True
    call = await caller.session()
    watch = operation(1, "a", watch=wire.Watch())
    await call.write(wire.SessionRequest(operations=[watch, operation(1, "a", unwatch=wire.Unwatch()), watch]))
    _, info = await ending_of(call)
    assert info.reason == "INVALID_REQUEST"


async def test_a_frame_with_too_many_operations_is_refused_operation_by_operation() -> None:
    async with serving(limits=Limits(operations_max=3)) as caller:
        call = await caller.session()
        replies = await ask(call, [operation(n, "a", n, create=CREATE) for n in range(1, 5)])
        assert {reply.error.reason for reply in replies.values()} == {"TOO_LARGE"}
        assert caller.backend.submitted == 0
        assert (await ask(call, [operation(9, "a", 1, create=CREATE)]))[9].position.index == 1


async def test_operations_beyond_the_open_limit_are_rejected_until_replies_are_sent() -> None:
    async with serving(limits=Limits(open_operations_max=10)) as caller:
        call = await caller.session()
        caller.backend.mute = True
        await call.write(wire.SessionRequest(operations=[operation(n, "a", read=READ) for n in range(1, 11)]))
        await eventually(lambda: caller.backend.submitted == 10)
        error = (await ask(call, [operation(11, "a", read=READ)]))[11].error
        assert (error.reason, error.retryable, error.details["limit"]) == ("OVERLOADED", True, "open_operations_max")
        assert error.retry_after_ms > 0
        assert caller.backend.submitted == 10


async def test_a_slot_is_free_again_when_its_reply_is_sent() -> None:
    async with serving(limits=Limits(open_operations_max=10)) as caller:
        call = await created(caller)
        for round_ in range(5):
            replies = await ask(call, [operation(100 * round_ + n, "a", read=READ) for n in range(1, 11)])
            assert not any(reply.HasField("error") for reply in replies.values())


async def test_watches_beyond_their_bound_are_refused() -> None:
    async with serving(limits=Limits(watches_max=2)) as caller:
        call = await created(caller)
        replies = await ask(call, [operation(n, "a", watch=WATCH) for n in (2, 3, 4)])
        assert (replies[4].error.details["limit"], replies[4].error.retryable) == ("watches_max", False)
        assert replies[4].error.code == grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]
        await ask(call, [operation(2, unwatch=wire.Unwatch())])
        assert not (await ask(call, [operation(5, "a", watch=WATCH)]))[5].HasField("error")


async def test_ending_a_watch_immediately_frees_one_slot() -> None:
    async with serving(limits=Limits(watches_max=1)) as caller:
        call = await created(caller)
        await ask(call, [operation(2, "a", watch=WATCH)])
        for old in (2, 4, 6):
            others = [operation(old + step, "a", watch=WATCH) for step in (2, 3)]
            replies = await ask(call, [operation(old, unwatch=wire.Unwatch()), *others])
            assert [replies[old + step].HasField("error") for step in (2, 3)] == [False, True]


async def test_the_delta_for_a_position_never_follows_the_reply_at_that_position(caller: Caller) -> None:
    call = await created(caller)
    await call.write(wire.SessionRequest(operations=[operation(2, "a", watch=WATCH), echo(3, 2), echo(4, 3)]))
    seen: list[tuple[str, int]] = []
    while len(seen) < 6:
        for event in (await call.read()).events:
            item = event.delta if event.WhichOneof("event") == "delta" else event.reply
            seen.append((event.WhichOneof("event") or "", item.position.index))
    assert seen == [("reply", 1), ("delta", 1), ("delta", 2), ("reply", 2), ("delta", 3), ("reply", 3)]


async def test_no_delta_follows_the_reply_to_an_unwatch(caller: Caller) -> None:
    call = await created(caller)
    await ask(call, [operation(2, "a", watch=WATCH)])
    await ask(call, [operation(2, unwatch=wire.Unwatch())])
    await call.write(wire.SessionRequest(operations=[echo(3, 2)]))
    frame = await call.read()
    assert [event.WhichOneof("event") for event in frame.events] == ["reply"]
    assert not caller.backend.documents["text", "a"].watchers


async def test_an_unwatch_of_a_watch_that_has_just_ended_is_answered(caller: Caller) -> None:
    call = await caller.session()
    replies = await ask(call, [operation(77, unwatch=wire.Unwatch())])
    assert not replies[77].HasField("error")


async def test_a_watch_without_credit_is_sent_nothing_until_it_is_granted_some(caller: Caller) -> None:
    call = await created(caller)
    await ask(call, [operation(2, "a", watch=wire.Watch(credit_bytes=1))])
    await ask(call, [echo(n, n - 1) for n in range(3, 20)])
    replies = await ask(call, [operation(99, "a", read=READ)])
    assert replies[99].position.index == 18
    await call.write(wire.SessionRequest(operations=[operation(2, grant=wire.Grant(credit_bytes=100_000))]))
    frame = await call.read()
    assert frame.events[-1].delta.position.index == 18


async def test_credit_counts_in_the_frame_that_opens_its_watch(caller: Caller) -> None:
    call = await created(caller)
    await ask(call, [echo(3, 2)])
    opening = [operation(2, "a", watch=wire.Watch(credit_bytes=1)), operation(2, grant=wire.Grant(credit_bytes=100_000))]
    await call.write(wire.SessionRequest(operations=opening))
    await call.read()
    (watcher,) = caller.backend.documents["text", "a"].watchers.values()
    assert watcher.credit > 90_000


async def test_credit_beyond_the_bound_does_not_count() -> None:
    async with serving(limits=Limits(watch_credit_bytes=1000, watch_credit_bytes_max=1000)) as caller:
        granted: list[int] = []
        opened = caller.backend.open

        def open_and_listen(deliver: object) -> EchoStream:
            stream = opened(deliver)  # type: ignore[arg-type]
            stream.grant = lambda watch, credit_bytes: granted.append(credit_bytes)  # type: ignore[method-assign]
            return stream

        caller.backend.open = open_and_listen  # type: ignore[method-assign]
        call = await created(caller)
        await ask(call, [operation(2, "a", watch=wire.Watch(credit_bytes=10**9))])
        for _ in range(3):
            await call.write(wire.SessionRequest(operations=[operation(2, grant=wire.Grant(credit_bytes=10**9))]))
        await ask(call, [operation(3, "a", read=READ)])
        (watcher,) = caller.backend.documents["text", "a"].watchers.values()
        assert watcher.credit < 1000
        assert sum(granted) <= 1000


@pytest.mark.slow
async def test_a_slow_reader_is_ended_with_a_reason_and_its_memory_freed() -> None:
    """Invariant 9: beyond the bound the caller gets a typed, retryable refusal; nothing is dropped silently."""
    limits = Limits(outgoing_bytes_pause=100_000, outgoing_bytes_max=1_000_000)
    async with serving(limits=limits) as caller:
        call = await created(caller)
        (stream,) = filter(_is_session, caller.backend.streams)
        sent = 0
        while caller.backend.streams and not stream.closed and sent < 2000:
            stream.deliver([Delta(2, 1, 1, 1, 1, True, b"x" * 100_000)])
            sent += 1
            await asyncio.sleep(0)
        await eventually(lambda: stream.closed)
        code, info = await ending_of(call)
    assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert (info.reason, info.metadata["limit"], info.metadata["retryable"]) == ("OVERLOADED", "outgoing_bytes_max", "true")
    assert sent < 2000


@pytest.mark.slow
async def test_a_client_that_stops_reading_is_ended_after_a_time() -> None:
    limits = Limits(write_timeout_ms=1_000, outgoing_bytes_pause=50_000_000, outgoing_bytes_max=500_000_000)
    async with serving(limits=limits) as caller:
        call = await caller.session()
        (stream,) = filter(_is_session, caller.backend.streams)
        for _ in range(200):
            stream.deliver([Delta(2, 1, 1, 1, 1, True, b"x" * 500_000)])
        await eventually(lambda: stream.closed)
        code, info = await ending_of(call)
    assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert info.metadata["limit"] == "write_timeout_ms"


def _is_session(stream: EchoStream) -> bool:
    return type(getattr(stream.deliver, "__self__", None)).__name__ == "Session"


@pytest.mark.slow
async def test_a_stream_with_much_to_write_is_not_read() -> None:
    """Backpressure: who does not take replies cannot send more work either."""
    limits = Limits(outgoing_bytes_pause=100_000, outgoing_bytes_max=100_000_000)
    async with serving(limits=limits) as caller:
        call = await caller.session()
        await ask(call, [operation(1, "a", 1, create=CREATE), echo(2, 2, b'"' + b"x" * 500_000 + b'"')])
        reads = [operation(n, "a", read=READ) for n in range(10, 110)]
        await call.write(wire.SessionRequest(operations=reads))
        await eventually(lambda: caller.backend.submitted == 102)
        await call.write(wire.SessionRequest(operations=[operation(999, "a", read=READ)]))
        await caller.session(OTHER_SESSION)  # on the same connection, so the frame has arrived before
        assert caller.backend.submitted == 102
        seen = 0
        while seen < 101:
            seen += len((await asyncio.wait_for(call.read(), 10)).events)
        assert caller.backend.submitted == 103


async def test_a_client_that_half_closes_gets_its_replies_and_a_clean_end(caller: Caller) -> None:
    call = await caller.session()
    await call.write(wire.SessionRequest(operations=[operation(1, "a", 1, create=CREATE), echo(2, 2)]))
    await call.done_writing()
    assert len((await call.read()).events) == 2
    assert await call.read() is EOF
    assert await call.code() is grpc.StatusCode.OK


async def test_a_disconnected_client_leaks_nothing(caller: Caller) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", 1, create=CREATE), operation(2, "a", watch=WATCH)])
    assert caller.backend.documents["text", "a"].watchers
    call.cancel()
    await eventually(lambda: not caller.backend.documents["text", "a"].watchers)
    await eventually(lambda: not any(_is_session(stream) for stream in caller.backend.streams))


async def test_shutdown_redirects_the_clients_of_all_sessions(caller: Caller) -> None:
    call = await created(caller)
    stopping = asyncio.ensure_future(caller.gateway.stop(grace_ms=1000))
    frame = await call.read()
    assert frame.goaway.reason == "STOPPING"
    assert await call.read() is EOF
    await stopping


@pytest.mark.parametrize(
    "frame",
    [
        wire.SessionRequest(operations=[wire.Operation(id=1)] * 100_000),
        wire.SessionRequest(sends=[wire.SendRun(first_id=1, payloads=[b""] * 100_000)]),
        wire.SessionRequest(sends=[wire.SendRun(first_id=1)] * 100_000),
    ],
    ids=["operations", "a long run", "empty runs"],
)
async def test_a_frame_of_very_many_operations_ends_the_stream(caller: Caller, frame: wire.SessionRequest) -> None:
    """A refusal of each would hold up the node."""
    call = await caller.session()
    await call.write(frame)
    _, info = await ending_of(call)
    assert info.metadata["limit"] == "operations_max"


async def test_a_redirected_client_is_served_for_a_grace_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with serving() as caller:
        call = await caller.session()
        (client,) = caller.gateway.clients
        monkeypatch.setattr(session_grpc, "MOVING_S", 60)
        client.send_on("127.0.0.1:7499")
        goaway = (await call.read()).goaway
        assert (goaway.reason, list(goaway.gateways)) == ("BALANCING", ["127.0.0.1:7499"])
        replies = await ask(call, [operation(1, "a", 1, create=CREATE)])
        assert not replies[1].HasField("error")
        monkeypatch.setattr(session_grpc, "MOVING_S", 0)
        client.send_on("127.0.0.1:7499")
        assert (await call.read()).HasField("goaway")
        assert await call.read() is EOF


async def test_a_client_that_does_not_read_the_goaway_is_disconnected_after_a_timeout() -> None:
    async with serving(limits=Limits(write_timeout_ms=50)) as caller:
        call = await caller.session()
        client: Any
        (client,) = caller.gateway.clients
        client._call = SimpleNamespace(write=lambda frame: asyncio.Event().wait(), unsent_bytes=1 << 20)
        client.send_on("127.0.0.1:7499")
        _, info = await asyncio.wait_for(ending_of(call), 30)
        assert info.metadata["limit"] == "write_timeout_ms"


def session_over(call: Any, limits: Limits) -> session_grpc.GrpcSession:
    entrance = PortState(EchoBackend(), identity.InsecureHeader("127.0.0.1"), limits, lambda: NOW_MS)
    return session_grpc.GrpcSession(entrance, identity.Caller("alice@acme"), call, None)


async def test_the_write_timeout_is_extended_while_the_client_keeps_reading() -> None:
    """A slow client may need longer than one timeout for a large view."""
    left = [900, 500, 100, 100]

    class Context:
        unsent_bytes = property(lambda self: left.pop(0))
        headers = property(lambda self: {})

        def peer(self) -> str:
            return "ipv4:127.0.0.1:1"

        async def write(self, frame: object) -> None:
            await asyncio.Event().wait()

    context: Any = Context()
    session = session_over(context, Limits(write_timeout_ms=1))
    writing = asyncio.ensure_future(session._write_frame(wire.SessionResponse(goaway=wire.GoAway(reason="x" * 1000))))
    with pytest.raises(Overloaded, match="stopped reading"):
        await asyncio.wait_for(session._ended, 60)
    writing.cancel()
    assert not left


async def test_a_client_that_does_not_read_the_first_frame_is_disconnected_after_a_timeout() -> None:
    frames = [wire.SessionRequest(open=wire.Open(session=SESSION))]

    async def read() -> object:
        return frames.pop() if frames else await asyncio.Event().wait()

    context: Any = SimpleNamespace(peer=lambda: "ipv4:127.0.0.1:1", read=read, write=lambda frame: asyncio.Event().wait())
    context.headers = {}
    session = session_over(context, Limits(write_timeout_ms=50))
    with pytest.raises(Overloaded, match="stopped reading"):
        await asyncio.wait_for(session.run(), 60)


async def test_a_large_reply_arrives_without_passing_through_protobuf(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", 1, create=wire.Create())])
    monkeypatch.setattr(session_grpc, "LARGE_BYTES", 100_000)
    monkeypatch.setattr(session_grpc, "encode_events", None)
    payload = b'"%s"' % (b"x" * 200_000)
    await call.write(wire.SessionRequest(operations=[echo(2, 2, payload)]))
    assert [event.reply.payload for event in (await call.read()).events] == [payload]


async def test_operations_reach_the_backend_unchanged() -> None:
    async with serving() as caller:
        seen = caller.backend.seen
        call = await caller.session()
        position = wire.Position(epoch=3, index=4)
        await ask(
            call,
            [
                operation(1, "a", 1, create=wire.Create(payload=b'{"x":1}')),
                echo(2, 2, b"9", acked_through=1),
                operation(3, "a", read=wire.Read(consistency=wire.CONSISTENCY_ANY, at_least=position)),
                operation(4, "b", watch=wire.Watch(resume_after=position, credit_bytes=500)),
            ],
        )
    session = seen[0].session
    assert len(session) == 16
    alice = "alice@acme"
    assert list(seen) == [
        Operation(1, Kind.CREATE, "text", "a", alice, "", b'{"x":1}', session, 1, 0),
        Operation(2, Kind.SEND, "text", "a", alice, "echo", b"9", session, 2, 1),
        Operation(3, Kind.READ, "text", "a", alice, consistency=1, epoch=3, index=4),
        Operation(4, Kind.WATCH, "text", "b", alice, epoch=3, index=4, credit=500),
    ]


@pytest.mark.parametrize("change", [{"operations_max": 0}, {"payload_bytes_max": 10_000_000}, {"outgoing_bytes_pause": 10**9}])
def test_limits_that_contradict_each_other_are_refused(change: dict[str, int]) -> None:
    with pytest.raises(ConfigurationInvalid):
        Limits(**change)


def run_of(first_id: int, first_sequence: int, *payloads: bytes, key: str = "a") -> wire.SendRun:
    document = wire.Document(space="text", key=key)
    return wire.SendRun(document=document, channel="echo", first_id=first_id, first_sequence=first_sequence, payloads=payloads)


async def replies_to(call: Any, *runs: wire.SendRun, count: int) -> dict[int, str]:
    """The reason with which each operation of a frame was answered, empty for none."""
    await call.write(wire.SessionRequest(sends=runs))
    found: dict[int, str] = {}
    while len(found) < count:
        frame = await asyncio.wait_for(call.read(), 10)
        found |= {event.reply.id: event.reply.error.reason for event in frame.events}
    return found


async def test_a_run_of_messages_counts_as_one_operation_each() -> None:
    """This client has not said that it takes runs of replies, so it gets none."""
    async with serving(limits=Limits(payload_bytes_max=100, operations_max=20)) as caller:
        call = await created(caller)
        assert await replies_to(call, run_of(2, 2, b"1", b"2", b"3"), count=3) == {2: "", 3: "", 4: ""}
        answered = await replies_to(call, run_of(10, 5, b"1", b"x" * 101), run_of(20, 1, b"1", key=""), count=3)
        assert answered == {10: "", 11: "TOO_LARGE", 20: "INVALID_NAME"}
        assert set((await replies_to(call, run_of(30, 6, *[b"1"] * 21), count=21)).values()) == {"TOO_LARGE"}
        await call.write(wire.SessionRequest(operations=[operation(50, "a", watch=wire.Watch())]))
        await call.write(wire.SessionRequest(sends=[run_of(49, 6, b"1", b"2")]))
        code, info = await ending_of(call)
        assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST")


MEGABYTE = b"x" * 1_000_000


class Reader:
    """The connection of a session that watches a hundred documents. It takes what the test says."""

    def __init__(self) -> None:
        self.now_ms = NOW_MS
        self.refused: list[ClusterError] = []
        self.backend = EchoBackend()
        self.session = Session(
            self.backend, Limits(outgoing_bytes_max=8_000_000), identity.Caller("alice@acme"), lambda: self.now_ms
        )
        first = wire.SessionRequest(open=wire.Open(session=SESSION))
        self.session.open(first, Dependencies(), lambda: None, self.refused.append)
        (self.stream,) = self.backend.streams

    def deliver(self, documents: int) -> None:
        self.stream.deliver([Delta(watch, 1, 1, 1, 1, True, MEGABYTE) for watch in range(documents)])

    def take(self, frames: int) -> int:
        taken = 0
        for _ in range(frames):
            events, size = self.session.take_events()
            self.session.note_written(size)
            taken += len(events)
        return taken


def test_a_burst_in_one_turn_does_not_mark_a_reader_as_slow() -> None:
    reader = Reader()
    reader.deliver(100)
    for _ in range(10):  # it takes 5 MB a second
        reader.now_ms += 2_000
        assert reader.take(10) == 10
        reader.deliver(1)
    assert reader.refused == []
    assert reader.take(20) == 10


def test_a_reader_that_drains_little_of_a_large_backlog_is_slow() -> None:
    reader = Reader()
    reader.deliver(100)
    reader.now_ms += 1_999
    reader.deliver(1)
    assert reader.refused == []
    reader.now_ms += 1
    reader.deliver(1)
    assert [error.details["limit"] for error in reader.refused] == ["outgoing_bytes_max"]


def test_the_backlog_is_bounded_however_fast_the_reader_is() -> None:
    reader = Reader()
    reader.deliver(135)
    assert [error.details["limit"] for error in reader.refused] == ["outgoing_bytes_max"]


async def test_a_file_chunk_that_is_nested_too_deeply_is_rejected(caller: Caller) -> None:
    deep = wire.Operation(id=1, document=wire.Document(space="text", key="a"), read=wire.Read(upload=b'{"x":' + b"[" * 100_000))
    session = caller.stream()
    await session.write(wire.SessionRequest(open=wire.Open(session=SESSION), operations=[deep]))
    await session.read()
    assert (await session.read()).events[0].reply.error.reason == "INVALID_REQUEST"
    session.cancel()
