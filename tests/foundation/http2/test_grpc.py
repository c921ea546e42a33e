"""Tests for the server against grpcio's client: messages, deadlines, cancellation, metadata, compression, and port sharing."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import socket
import ssl
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import grpc
import h2.config
import h2.connection
import h2.events
import hyperframe.frame
import pytest
from grpc import aio

from cluster.foundation.http2 import frames
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.messages import MessageReader
from cluster.foundation.http2.server.call import Call
from cluster.foundation.http2.server.protocol import Http2Protocol
from tests.foundation.http2.grpc_service import serving, unary
from tests.foundation.http2.invalid_frames import block

EOF: Any = aio.EOF  # type: ignore[attr-defined]


@pytest.mark.parametrize("size", [0, 1, 100_000, 4 * 1024 * 1024])
async def test_messages_of_any_size_go_both_ways(size: int) -> None:
    options = [("grpc.max_receive_message_length", -1)]
    async with serving(options) as (_, channel, _, _):
        message = bytes(size)
        assert await unary(channel, "Echo")(message) == message


async def test_a_message_that_is_too_large_is_refused_by_its_status() -> None:
    async with serving(message_bytes_max=1_000) as (_, channel, _, _):
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Echo")(bytes(1_001))
        assert raised.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert await unary(channel, "Echo")(bytes(1_000)) == bytes(1_000)


async def test_errors_carry_status_text_and_trailers() -> None:
    async with serving() as (_, channel, _, _):
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Fail")(b"abort")
        assert (raised.value.code(), raised.value.details()) == (grpc.StatusCode.NOT_FOUND, "100 % änders\n")
        assert dict(raised.value.trailing_metadata() or ()) == {"reason-bin": b"\0\xff", "plain": "text"}
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Fail")(b"")
        assert (raised.value.code(), raised.value.details()) == (grpc.StatusCode.UNKNOWN, "unexpected ValueError")


async def test_a_call_ends_when_its_handler_is_cancelled() -> None:
    async with serving() as (_, channel, _, _):
        with pytest.raises(aio.AioRpcError) as raised:
            await asyncio.wait_for(unary(channel, "Fail")(b"give up"), 10)
        assert raised.value.code() is grpc.StatusCode.CANCELLED


async def test_metadata_arrive_as_they_were_sent() -> None:
    async with serving() as (service, channel, _, _):
        await unary(channel, "Echo")(b"", metadata=(("plain", "a value"), ("data-bin", b"\0\1\xfe")))
        assert (service.metadata["plain"], service.metadata["data-bin"]) == ("a value", b"\0\1\xfe")


async def test_a_deadline_ends_the_handler() -> None:
    async with serving() as (service, channel, server, _):
        for timeout_s in (0.1, 1, 10):  # on a busy machine the time can be up before a handler has begun
            with pytest.raises(aio.AioRpcError) as raised:
                await unary(channel, "Hang")(b"", timeout=timeout_s)
            assert raised.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            if not service.hanging.locked():
                break
        await asyncio.wait_for(service.cancelled.wait(), 10)
        assert server.calls == 0


async def test_a_cancelled_call_ends_the_handler() -> None:
    async with serving() as (service, channel, _, _):
        call = unary(channel, "Hang")(b"")
        await asyncio.wait_for(service.hanging.acquire(), 10)
        call.cancel()
        assert await asyncio.wait_for(service.cancelled.wait(), 10)


async def test_streams_of_messages_in_both_directions() -> None:
    async with serving() as (_, channel, _, _):
        counted = channel.unary_stream("/test.Service/Count", None, None)(b"500")
        assert [int(message[: len(message) // 1000]) async for message in counted] == list(range(500))
        talk = channel.stream_stream("/test.Service/Talk", None, None)()
        for word in (b"one", b"two"):
            await talk.write(word)
            assert await talk.read() == word.upper()
        await talk.done_writing()
        assert await talk.read() is EOF
        assert await talk.code() is grpc.StatusCode.OK


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_compressed_messages_are_understood(compression: grpc.Compression) -> None:
    async with serving() as (_, channel, _, _):
        assert await unary(channel, "Echo")(bytes(100_000), compression=compression) == bytes(100_000)


async def raw(port: int, *sent: bytes) -> list[hyperframe.frame.Frame]:
    """Frames as they come, until the server has ended a stream."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(frames.PREFACE + frames.settings({}) + b"".join(sent))
    found: list[hyperframe.frame.Frame] = []
    async with asyncio.timeout(10):
        while not found or "END_STREAM" not in found[-1].flags:
            frame, length = hyperframe.frame.Frame.parse_frame_header(memoryview(await reader.readexactly(9)))
            frame.parse_body(memoryview(await reader.readexactly(length)))
            found.append(frame)
    writer.close()
    return found


def call(message: bytes, *headers: tuple[str, str], path: str = "/test.Service/Echo") -> bytes:
    """A unary call, whose message has its prefix already."""
    named = [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc"), *headers]
    head = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, block(headers=named))
    return head + frames.frame(frames.DATA, frames.END_STREAM, 1, message)


@pytest.mark.parametrize(
    ("message", "headers", "status"),
    [
        pytest.param(b"\0\0\0\0\1a", (), grpc.StatusCode.OK, id="right"),
        pytest.param(b"", (), grpc.StatusCode.INTERNAL, id="no message"),
        pytest.param(b"\0\0\0\0\2a", (), grpc.StatusCode.INTERNAL, id="cut off"),
        pytest.param(b"\0\0\0\0\1a" * 2, (), grpc.StatusCode.INTERNAL, id="two messages"),
        pytest.param(b"\1\0\0\0\1a", (), grpc.StatusCode.INTERNAL, id="compressed by nothing"),
        pytest.param(b"\1\0\0\0\1a", (("grpc-encoding", "gzip"),), grpc.StatusCode.INTERNAL, id="not what it says"),
        pytest.param(b"\0\0\0\0\1a", (("grpc-encoding", "snappy"),), grpc.StatusCode.UNIMPLEMENTED, id="unknown encoding"),
        pytest.param(b"\0\0\0\0\1a", (("grpc-timeout", "soon"),), grpc.StatusCode.INTERNAL, id="no time-out"),
        pytest.param(b"\0\0\0\0\1a", (("a-bin", "!"),), grpc.StatusCode.INTERNAL, id="not base64"),
    ],
)
async def test_a_malformed_call_gets_a_status(
    message: bytes, headers: tuple[tuple[str, str], ...], status: grpc.StatusCode
) -> None:
    async with serving() as (_, _, _, port):
        ended = (await raw(port, call(message, *headers)))[-1]
        assert b"grpc-status" + bytes((len(str(status.value[0])),)) + b"%d" % status.value[0] in ended.data


async def test_a_decompression_bomb_is_rejected() -> None:
    bomb = gzip.compress(bytes(100_000))
    async with serving(message_bytes_max=10_000) as (_, _, _, port):
        sent = call(b"\1" + len(bomb).to_bytes(4, "big") + bomb, ("grpc-encoding", "gzip"))
        assert b"grpc-status\x018" in (await raw(port, sent))[-1].data


async def test_messages_are_decompressed_one_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """A frame of 60 KB can decompress to 60 MB."""
    steps: list[str] = []
    plain, write = MessageReader.plain, Call.write
    monkeypatch.setattr(MessageReader, "plain", lambda *given: steps.append("unpacked") or plain(*given))
    monkeypatch.setattr(Call, "write", lambda *given: steps.append("answered") or write(*given))
    packed = [gzip.compress(bytes(size)) for size in (1_000, 1_000, 100_000, 1_000)]
    body = b"".join(b"\1" + len(each).to_bytes(4, "big") + each for each in packed)
    async with serving(message_bytes_max=10_000) as (_, _, _, port):
        ended = (await raw(port, call(body, ("grpc-encoding", "gzip"), path="/test.Service/Talk")))[-1]
    assert steps == ["unpacked", "answered", "unpacked", "answered", "unpacked"]
    assert b"grpc-status\x018" in ended.data


async def test_calls_beyond_the_server_limit_are_rejected() -> None:
    async with serving(calls_max=2) as (service, channel, _, _):
        waiting = [unary(channel, "Hang")(b"") for _ in range(2)]
        for _ in waiting:
            await asyncio.wait_for(service.hanging.acquire(), 10)
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Echo")(b"")
        assert raised.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        for each in waiting:
            each.cancel()


async def test_shutdown_lets_calls_finish_and_accepts_no_new_ones() -> None:
    async with serving() as (_, channel, server, _):
        talk = channel.stream_stream("/test.Service/Talk", None, None)()
        await talk.write(b"a")
        assert await talk.read() == b"A"
        stopping = asyncio.create_task(server.stop(10))
        await talk.write(b"b")
        assert await talk.read() == b"B"
        await talk.done_writing()
        assert await talk.code() is grpc.StatusCode.OK
        await asyncio.wait_for(stopping, 5)
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Echo")(b"")
        assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_non_grpc_requests_go_to_the_application_and_http1_to_its_protocol() -> None:
    async def app(scope: Any, receive: Any, send: Any) -> None:
        body = (await receive())["body"]
        await send({"type": "http.response.start", "status": 200, "headers": [(b"x-path", scope["raw_path"])]})
        await send({"type": "http.response.body", "body": body + b"!"})

    class Old(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(b"HTTP/1.1 200 OK\r\n\r\n" + data[:5])
            self.transport.close()

    async def old() -> asyncio.Protocol:
        return Old()

    async with serving(app=app, http1=old) as (_, _, _, port):
        named = [(":method", "GET"), (":scheme", "http"), (":path", "/a?b=c"), (":authority", "here")]
        answered = await raw(port, frames.frame(frames.HEADERS, 5, 1, block(headers=named)))
        assert next(each.data for each in answered if isinstance(each, hyperframe.frame.DataFrame)) == b"!"
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for piece in (b"P", b"UT / HTTP/1.1\r\n\r\n"):  # the first byte is that of HTTP/2 as well
            writer.write(piece)
            await writer.drain()
        assert await asyncio.wait_for(reader.read(), 10) == b"HTTP/1.1 200 OK\r\n\r\nPUT /"
        writer.close()


async def test_a_plain_response_larger_than_the_window_arrives_whole_and_its_request_ends() -> None:
    body, answered = bytes(range(256)) * 1000, asyncio.Event()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})
        answered.set()

    async with serving(app=app) as (_, _, _, port), asyncio.timeout(10):
        client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
        client.initiate_connection()
        client.send_headers(1, [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "here")], True)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(client.data_to_send())
        await answered.wait()
        received, ended = b"", False
        while not ended:
            for event in client.receive_data(await reader.read(65_536)):
                if isinstance(event, h2.events.DataReceived):
                    received += event.data
                    client.acknowledge_received_data(event.flow_controlled_length, 1)
                ended = ended or isinstance(event, h2.events.StreamEnded | h2.events.StreamReset)
            writer.write(client.data_to_send())
        writer.close()
    assert received == body


@pytest.mark.parametrize(("system", "step"), [("Linux", 256 * 1024), ("gVisor", 3 * 1024 * 1024), ("another", 3 * 1024 * 1024)])
async def test_a_client_that_reads_a_large_response_slowly_is_not_taken_for_dead(
    monkeypatch: pytest.MonkeyPatch, system: str, step: int
) -> None:
    """The limits are 0: at each look, a client that has neither answered nor taken anything is given up. On other systems than
    Linux the kernel shows only that it takes more itself.
    """
    if system == "gVisor":
        monkeypatch.setattr("cluster.foundation.http2.link.TCP_INFO", Mock(size=1, unpack=lambda found: (0, 0)))
    elif system != "Linux":
        monkeypatch.delattr(socket, "TCP_INFO", raising=False)
    elif not hasattr(socket, "TCP_INFO"):
        pytest.skip("only Linux tells what a client has taken")
    answered = asyncio.Event()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": bytes(16 * 1024 * 1024)})
        answered.set()

    monkeypatch.setattr("cluster.foundation.http2.server.server.TICK_S", 3600)
    head = block(headers=[(":method", "GET"), (":scheme", "http"), (":path", "/")])
    window = frames.settings({frames.INITIAL_WINDOW_SIZE: 2**30}) + frames.window_update(0, 2**30)
    limits = Http2Limits(keepalive_ms=0, keepalive_timeout_ms=0)
    async with serving(app=app, limits=limits) as (_, _, server, port), asyncio.timeout(20):
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
            client.connect(("127.0.0.1", port))
            client.setblocking(False)
            await server.loop.sock_sendall(client, frames.PREFACE + window + frames.frame(frames.HEADERS, 5, 1, head))
            await answered.wait()
            (protocol,) = server.connections
            assert isinstance(protocol, Http2Protocol)
            for _ in range(5):
                protocol.tick()
                assert not protocol.connection.over
                received = 0
                while received < step:
                    received += len(await server.loop.sock_recv(client, 16 * 1024))
            while not protocol.connection.over:  # what fits into its socket arrives yet
                protocol.tick()
                await asyncio.sleep(0)
            assert "keepalive ping" in protocol.connection.reason


async def test_a_connection_is_closed_when_http1_cannot_be_loaded() -> None:
    async def old() -> asyncio.Protocol:
        raise OSError("too many open files")

    async with serving(http1=old) as (_, _, server, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        assert await asyncio.wait_for(reader.read(), 10) == b""
        assert not server.connections
        writer.close()


async def test_a_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.foundation.http2.server.server.TICK_S", 0.01)
    async with serving(limits=Http2Limits(handshake_ms=20)) as (_, _, _, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.suppress(ConnectionResetError):  # closed as well
            assert await asyncio.wait_for(reader.read(), 10) == b""
        writer.close()


@pytest.mark.slow
async def test_tls_with_alpn(certificate: tuple[Path, bytes]) -> None:
    trusted = grpc.ssl_channel_credentials(certificate[1])
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate[0])
    tls.set_alpn_protocols(["h2", "http/1.1"])
    async with serving(tls=tls) as (_, _, _, port), aio.secure_channel(f"localhost:{port}", trusted) as channel:
        assert await unary(channel, "Echo")(bytes(100_000)) == bytes(100_000)
