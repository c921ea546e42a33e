"""Tests for the HTTP/2 client over sockets, against Moot's server, grpcio's server, and non-HTTP/2 servers."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
import pytest
import uvloop
from grpc import aio

from cluster.foundation.http2 import frames
from cluster.foundation.http2.client import link as client_link
from cluster.foundation.http2.client.call import Call, StreamCall
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.client.connection import ClientConnection
from cluster.foundation.http2.client.dialling import Dialer
from cluster.foundation.http2.limits import OF_CLIENTS, Http2Limits
from cluster.foundation.http2.messages import RESPONSE_HEAD, TRAILERS_OK, frame_message
from cluster.foundation.http2.server.server import Http2Server
from cluster.foundation.http2.status import RpcError, StatusCode
from tests.foundation.http2.grpc_service import ABORTED, Service
from tests.router.serving import eventually

HOST = "127.0.0.1"
BEGIN = frames.settings({})
MESSAGE_BYTES_MAX = 8 * 1024 * 1024


def channel(port: int, limits: Http2Limits = OF_CLIENTS) -> Http2Channel:
    address = f"{HOST}:{port}"
    return Http2Channel(
        address, Dialer(address), scheme="http", authority=address, limits=limits, message_bytes_max=MESSAGE_BYTES_MAX
    )


def unary(to: Http2Channel, method: str, request: bytes, **options: Any) -> Awaitable[Any]:
    return to.call(f"/test.Service/{method}", request, bytes, **options)


def stream(to: Http2Channel) -> StreamCall:
    return to.stream("/test.Service/Talk", bytes, bytes)


def for_grpcio(service: Service) -> grpc.GenericRpcHandler[Any, Any]:
    async def echo(request: bytes, context: Any) -> bytes:
        service.metadata = dict(context.invocation_metadata())
        return request

    async def fail(request: bytes, context: Any) -> None:
        await context.abort(grpc.StatusCode.NOT_FOUND, *ABORTED)

    async def talk(requests: Any, context: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request.upper()

    single: dict[str, Any] = {"Echo": echo, "Fail": fail, "Hang": service.hang}
    methods = {name: grpc.unary_unary_rpc_method_handler(each) for name, each in single.items()}
    return grpc.method_handlers_generic_handler(
        "test.Service", {**methods, "Talk": grpc.stream_stream_rpc_method_handler(talk)}
    )


@asynccontextmanager
async def served(by: str = "http2", **options: Any) -> AsyncIterator[tuple[Service, Http2Channel, Any]]:
    service = Service()
    if by == "http2":
        server: Any = Http2Server(service.methods(), **options)
        port = await server.listen(HOST, 0)
    else:
        server = aio.server(options=[("grpc.max_receive_message_length", -1)])
        server.add_generic_rpc_handlers((for_grpcio(service),))
        port = server.add_insecure_port(f"{HOST}:0")
        await server.start()
    try:
        async with channel(port) as opened:
            yield service, opened, server
    finally:
        await server.stop(0.05)


@asynccontextmanager
async def raw(answer: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]) -> AsyncIterator[Http2Channel]:
    """A channel to a server that does what the test says with its first connection."""
    tasks = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tasks.append(asyncio.current_task())
        await answer(reader, writer)

    async with await asyncio.start_server(serve, HOST, 0) as server, channel(server.sockets[0].getsockname()[1]) as opened:
        yield opened
        await opened.close()
        await asyncio.gather(*tasks, return_exceptions=True)


async def failure(waiting: Awaitable[Any]) -> RpcError:
    with pytest.raises(RpcError) as raised:
        await asyncio.wait_for(waiting, 10)
    return raised.value


BOTH = pytest.mark.parametrize("by", ["http2", "grpcio"])


@BOTH
async def test_messages_of_any_size_go_both_ways(by: str) -> None:
    async with served(by) as (_, to, _):
        for size in (0, 1, 100_000, 4 * 1024 * 1024):
            assert await unary(to, "Echo", bytes(size)) == bytes(size)


@pytest.mark.slow
@BOTH
async def test_many_calls_share_a_connection(by: str) -> None:
    async with served(by) as (_, to, _):
        words = [b"%d" % number * 100 for number in range(500)]
        assert await asyncio.gather(*(unary(to, "Echo", word, timeout_s=20) for word in words)) == words
        assert len(to._links) == 1


@pytest.mark.slow
@BOTH
async def test_streams_of_messages_in_both_directions(by: str) -> None:
    async with served(by) as (_, to, _):
        talks = [stream(to) for _ in range(20)]
        for word in (b"one", b"two" * 500_000):
            for talk in talks:
                await talk.write(word)
            assert [await talk.read() for talk in talks] == [word.upper()] * 20
        for talk in talks:
            talk.cancel()
        assert (await failure(talks[0].read())).code is StatusCode.CANCELLED


@BOTH
async def test_errors_carry_status_text_and_trailers(by: str) -> None:
    async with served(by) as (_, to, _):
        error = await failure(unary(to, "Fail", b"abort"))
        assert (error.code, error.details) == (StatusCode.NOT_FOUND, "100 % änders\n")
        assert dict(error.trailers) == {"reason-bin": b"\0\xff", "plain": "text"}
        assert (await failure(unary(to, "Nothing", b""))).code is StatusCode.UNIMPLEMENTED


@BOTH
async def test_metadata_arrive_as_they_were_sent(by: str) -> None:
    async with served(by) as (service, to, _):
        await unary(to, "Echo", b"", metadata=(("plain", "a value"), ("data-bin", b"\0\1\xfe")))
        assert (service.metadata["plain"], service.metadata["data-bin"]) == ("a value", b"\0\1\xfe")
        error = await failure(unary(to, "Echo", b"", metadata=(("plain", "two\nlines"),)))
        assert "control character" in error.details


@BOTH
async def test_a_deadline_ends_the_call_on_both_sides(by: str) -> None:
    async with served(by) as (service, to, _):
        slow = asyncio.ensure_future(unary(to, "Hang", b"", timeout_s=30))
        await asyncio.wait_for(service.hanging.acquire(), 10)
        for timeout_s in (0.05, 0.5, 5):  # on a busy machine the time can be up before a handler has begun
            assert (await failure(unary(to, "Hang", b"", timeout_s=timeout_s))).code is StatusCode.DEADLINE_EXCEEDED
            if not service.hanging.locked():
                break
        assert await asyncio.wait_for(service.cancelled.wait(), 10)
        assert not slow.done()
        slow.cancel()


@BOTH
async def test_a_caller_that_stops_waiting_cancels_the_handler(by: str) -> None:
    async with served(by) as (service, to, _):
        waiting = asyncio.ensure_future(unary(to, "Hang", b""))
        await asyncio.wait_for(service.hanging.acquire(), 10)
        waiting.cancel()
        assert await asyncio.wait_for(service.cancelled.wait(), 10)


async def test_calls_wait_while_the_server_is_at_its_stream_limit() -> None:
    async with served(limits=Http2Limits(streams_max=4)) as (service, to, server):
        assert await asyncio.gather(*(unary(to, "Echo", b"%d" % each) for each in range(50))) == [b"%d" % n for n in range(50)]
        waiting = [asyncio.ensure_future(unary(to, "Hang", b"")) for _ in range(4)]
        for _ in waiting:
            await asyncio.wait_for(service.hanging.acquire(), 10)
        assert (await failure(unary(to, "Echo", b"", timeout_s=0.05))).code is StatusCode.DEADLINE_EXCEEDED
        waiting[0].cancel()
        assert await asyncio.wait_for(unary(to, "Echo", b"now"), 10) == b"now"
        for each in waiting:
            each.cancel()
        assert server.calls <= 4


async def test_an_answer_that_is_too_large_is_refused() -> None:
    async with served() as (_, to, _):
        to._message_bytes_max = 1_000
        assert await unary(to, "Echo", bytes(1_000)) == bytes(1_000)
        for size in (1_001, 1_000_000):
            assert (await failure(unary(to, "Echo", bytes(size)))).code is StatusCode.RESOURCE_EXHAUSTED
        assert await unary(to, "Echo", b"goes on") == b"goes on"


async def test_a_message_that_cannot_be_decoded_is_an_error_of_its_call() -> None:
    async with served() as (_, to, _):
        assert (await failure(to.call("/test.Service/Echo", b"no number", int))).code is StatusCode.INTERNAL


async def test_a_channel_connects_again_after_its_connection_has_ended() -> None:
    async with served() as (_, to, server):
        assert await unary(to, "Echo", b"one") == b"one"
        for connection in list(server.connections):
            connection.abort()
        await eventually(lambda: to._link is None)
        assert await unary(to, "Echo", b"two") == b"two"


async def test_a_server_that_leaves_finishes_calls_and_new_ones_go_over_another_connection() -> None:
    async with served() as (_, to, server):
        talk = stream(to)
        await talk.write(b"a")
        assert await talk.read() == b"A"
        for connection in list(server.connections):
            connection.drain()
        assert await unary(to, "Echo", b"elsewhere") == b"elsewhere"
        await talk.write(b"b")
        assert await talk.read() == b"B"
        talk.cancel()
        await eventually(lambda: len(server.connections) == 1)


async def test_closing_a_channel_ends_its_calls() -> None:
    async with served() as (service, to, _):
        waiting, talk = asyncio.ensure_future(unary(to, "Hang", b"")), stream(to)
        reading = asyncio.ensure_future(talk.read())
        await asyncio.wait_for(service.hanging.acquire(), 10)
        await to.close()
        for ended in (waiting, reading, unary(to, "Echo", b""), stream(to).write(b"")):
            assert (await failure(ended)).code is StatusCode.CANCELLED


async def test_closing_a_channel_ends_a_call_that_has_just_begun_to_connect() -> None:
    async with served() as (_, to, _):
        waiting = asyncio.ensure_future(unary(to, "Echo", b""))
        await asyncio.sleep(0)
        await to.close()
        await asyncio.wait([waiting])
        assert not waiting.cancelled()
        assert (await failure(waiting)).code is StatusCode.CANCELLED


async def test_nothing_is_left_for_the_garbage_collector() -> None:
    """A crowd of clients that come and go would otherwise fill the memory, and keep connections open, until it runs."""
    gc.collect()
    gc.disable()
    try:
        async with served() as (_, to, _):
            await unary(to, "Echo", b"")
            with suppress(RpcError):
                await unary(to, "Fail", b"")
            talk = stream(to)
            await talk.write(b"")
            await talk.read()
            talk.cancel()
            del talk
        kinds = (Call, StreamCall, client_link.ClientLink, ClientConnection)
        assert [each for each in gc.get_objects() if type(each) in kinds] == []
    finally:
        gc.enable()


@pytest.mark.parametrize(
    ("said", "code", "told"),
    [
        pytest.param(b"HTTP/1.1 400 Bad Request\r\n\r\n", StatusCode.UNAVAILABLE, "speaks HTTP/1.1, not gRPC", id="http1"),
        pytest.param(b"\x15\x03\x03\x00\x02\x02\x28", StatusCode.UNAVAILABLE, "does not speak HTTP/2", id="tls"),
        pytest.param(b"", StatusCode.UNAVAILABLE, "the server closed it", id="nothing"),
        pytest.param(BEGIN + frames.goaway(0, 11, b"too_many_pings"), StatusCode.UNAVAILABLE, "too_many_pings", id="farewell"),
        pytest.param(BEGIN + frames.reset(1, 0x99), StatusCode.INTERNAL, "the call was reset: 0x99", id="strange reset"),
        pytest.param(
            BEGIN + frames.frame(frames.HEADERS, 5, 1, b"\x8d"),
            StatusCode.UNIMPLEMENTED,
            "not gRPC: status 404",
            id="a web server",
        ),
        pytest.param(
            BEGIN + frames.frame(1, 4, 1, RESPONSE_HEAD) + frames.frame(0, 1, 1, frame_message(b"")),
            StatusCode.INTERNAL,
            "without a status",
            id="no trailers",
        ),
        pytest.param(
            BEGIN + frames.frame(1, 4, 1, RESPONSE_HEAD) + frames.frame(0, 0, 1, b"\1\0\0\0\1a"),
            StatusCode.INTERNAL,
            "no compression was negotiated",
            id="compressed",
        ),
        pytest.param(
            BEGIN
            + frames.frame(1, 4, 1, RESPONSE_HEAD)
            + frames.frame(0, 0, 1, frame_message(b"") * 2)
            + frames.frame(1, 5, 1, TRAILERS_OK),
            StatusCode.INTERNAL,
            "one response message, got 2",
            id="two answers",
        ),
    ],
)
async def test_a_peer_that_is_not_an_http2_server_gives_a_clear_error(said: bytes, code: StatusCode, told: str) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"hello")
        writer.write(said)
        if said:
            await reader.read()  # until the client leaves
        writer.close()

    async with raw(answer) as to:
        error = await failure(unary(to, "Echo", b"hello"))
        assert (error.code, told in error.details) == (code, True), error


async def test_a_call_that_the_server_did_not_process_is_retried_once() -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(frames.settings({}))
        await reader.readuntil(b"hello")
        writer.write(frames.reset(1, 7))
        await reader.readuntil(b"hello")
        writer.write(frames.reset(3, 7))
        await reader.read()
        writer.close()

    async with raw(answer) as to:
        error = await failure(unary(to, "Echo", b"hello"))
        assert (error.code, "refused the call" in error.details) == (StatusCode.UNAVAILABLE, True)


@pytest.mark.slow
def test_a_response_that_arrived_while_the_process_was_busy_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """uvloop calls timers before it reads."""
    monkeypatch.setattr(client_link, "STOOD_STILL_S", 0.01)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"hello")
        writer.write(BEGIN + frames.frame(1, 4, 1, RESPONSE_HEAD))
        writer.write(frames.frame(0, 0, 1, frame_message(b"answer")) + frames.frame(1, 5, 1, TRAILERS_OK))
        until = time.monotonic() + 0.3
        while time.monotonic() < until:  # nothing else runs in this process
            pass
        await reader.read()
        writer.close()

    async def run() -> None:
        async with raw(answer) as to:
            assert await unary(to, "Echo", b"hello", timeout_s=0.2) == b"answer"

    uvloop.run(run())


async def test_a_connection_abandoned_while_opening_writes_nothing() -> None:
    """uvloop closes its socket, and says of it that it is not closing."""
    written: list[bytes] = []

    class Closed(asyncio.Transport):
        def is_closing(self) -> bool:
            return False

        def get_extra_info(self, name: str, default: Any = None) -> Any:
            return default

        def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
            pass

        def write(self, data: bytes | bytearray | memoryview) -> None:
            written.append(bytes(data))

    loop = asyncio.get_running_loop()
    link = client_link.ClientLink(HOST, OF_CLIENTS, MESSAGE_BYTES_MAX, loop, lambda left: None)
    link.connection_made(Closed())
    link.given_up()
    await asyncio.sleep(0)
    assert written == []


@pytest.mark.parametrize(
    ("resolving", "why"),
    [("", "timed out connecting to moot.example:1"), ("moot.example", "the DNS lookup of moot.example timed out")],
)
async def test_a_deadline_that_passes_while_connecting_names_the_slow_step(resolving: str, why: str) -> None:
    async def dial(protocol: Any) -> None:
        await asyncio.Event().wait()

    to = Http2Channel("moot.example:1", dial, scheme="http", authority="moot", limits=OF_CLIENTS, message_bytes_max=1)
    to.progress.resolving = resolving
    with pytest.raises(RpcError, match=why):
        await to.ensure_connected(asyncio.get_running_loop().time())
    await to.close()


async def test_a_stream_carries_more_than_its_windows_in_both_directions() -> None:
    async with served(limits=Http2Limits(stream_window_bytes=65_535)) as (_, to, _), asyncio.timeout(10):
        call = stream(to)
        for size in (200_000, *[10_000] * 40):
            await call.write(b"x" * size)
            assert await call.read() == b"X" * size


async def test_a_write_that_waits_for_room_ends_with_its_call() -> None:
    async def read_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(BEGIN)
        await reader.readuntil(b"x" * 100)
        writer.write(frames.frame(frames.RST_STREAM, 0, 1, bytes(4)))
        await reader.read()
        writer.close()

    async with raw(read_nothing) as to, asyncio.timeout(10):
        call = stream(to)
        with suppress(RpcError):
            await call.write(b"x" * 200_000)
        with pytest.raises(RpcError):
            await call.read()
