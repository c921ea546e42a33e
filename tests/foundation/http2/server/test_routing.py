"""Tests that calls share a route only if they may, and that each keeps its own headers, deadline and message."""

from __future__ import annotations

import asyncio
import gc
import inspect
import random
from collections.abc import Iterable
from unittest.mock import Mock

import hpack
import pytest

from cluster.foundation.http2 import frames
from cluster.foundation.http2.frames import frame
from cluster.foundation.http2.headers import CREDENTIALS, Malformed, RequestParser
from cluster.foundation.http2.messages import CallFailed, frame_message
from cluster.foundation.http2.server.call import Requests, UnaryRequestMethod
from cluster.foundation.http2.server.protocol import Http2Protocol
from cluster.foundation.http2.server.server import Http2Server
from cluster.router.auth.identity import PRINCIPAL_METADATA
from cluster.router.auth.token_identity import TOKEN_METADATA
from tests.leaks.cycles import dead_cycles

START = [(":method", "POST"), (":scheme", "http"), (":path", "/a/One"), ("content-type", "application/grpc")]


class Client:
    """A connection to a server whose method only records its batches. Its clock stands still."""

    def __init__(self) -> None:
        self.batches: list[Requests] = []
        self.authenticate = Mock(return_value=None)
        server = Http2Server(
            {"/a/One": UnaryRequestMethod(Mock(), direct=self.batches.append)}, find_auth_error=self.authenticate
        )
        server.loop = Mock(asyncio.AbstractEventLoop, time=lambda: 100.0)
        self.protocol = Http2Protocol(server)
        self.protocol.data_received(frames.PREFACE + frames.settings({}))
        self._encoder = hpack.Encoder()
        self._number = -1

    def request(self, headers: Iterable[tuple[str, str]], *chunks: bytes) -> bytes:
        self._number += 2
        data = frame(frames.HEADERS, frames.END_HEADERS, self._number, self._encoder.encode([*START, *headers]))
        for at, chunk in enumerate(chunks, 1):
            data += frame(frames.DATA, at == len(chunks), self._number, chunk)
        return data


def test_identities_read_only_the_credentials_of_a_route() -> None:
    assert set(CREDENTIALS) == {TOKEN_METADATA.encode(), PRINCIPAL_METADATA.encode()}


def test_calls_with_their_own_timeouts_and_traces_are_authenticated_once_and_started_together() -> None:
    client = Client()
    sent = [[("authorization", "ann"), ("grpc-timeout", f"{number}S"), ("traceparent", str(number))] for number in range(200)]
    client.protocol.data_received(b"".join(client.request(headers, frame_message(b"")) for headers in sent))

    (batch,) = client.batches
    assert [(call.deadline, call.headers[b"traceparent"]) for _, call in batch] == [(100 + n, b"%d" % n) for n in range(200)]
    client.authenticate.assert_called_once_with("", (("authorization", "ann"),))


@pytest.mark.parametrize("seed", range(3))
def test_calls_arrive_in_order_and_a_batch_has_the_credentials_of_each_of_its_calls(seed: int) -> None:
    source, client, sent, data = random.Random(seed), Client(), [], b""
    for number in range(300):
        names = source.choices(("authorization", "moot-principal", "x-id"), k=source.randrange(4))
        headers = [(name, source.choice("ab")) for name in names]
        body = frame_message(b"%d" % number)
        cut = source.choice((0, 3, len(body)))
        data += client.request(headers, *source.choice(([body], [body[:cut], body[cut:]])))
        sent.append((b"%d" % number, headers, [each for each in headers if each[0] != "x-id"]))
    for at in range(0, len(data), 1_000):
        client.protocol.data_received(data[at : at + 1_000])

    found = [(each, list(call.metadata[1:]), list(batch[0][1].credentials)) for batch in client.batches for each, call in batch]
    assert found == sent


@pytest.mark.parametrize(
    ("name", "good", "bad", "chunks", "error"),
    [
        ("grpc-timeout", "1S", "1x", 1, b"grpc-timeout must be"),
        ("trace-bin", "AAAA", "!", 1, b"trace-bin is not valid base64"),
        ("grpc-encoding", "gzip", "other", 1, b"is not supported"),
        ("x-id", "1", "2", 2, b"exactly one request message"),
    ],
)
def test_an_invalid_call_between_valid_ones_fails_alone(name: str, good: str, bad: str, chunks: int, error: bytes) -> None:
    client = Client()
    calls = [(good, [frame_message(b"1")]), (bad, [frame_message(b"2")] * chunks), (good, [frame_message(b"3")])]
    client.protocol.data_received(b"".join(client.request([(name, value)], *body) for value, body in calls))
    assert [message for batch in client.batches for message, _ in batch] == [b"1", b"3"]
    assert error in client.protocol.connection.take()


def test_a_request_is_parsed_alike_whatever_came_before_it() -> None:
    def parse(parser: RequestParser, headers: list[tuple[bytes, bytes]]) -> object:
        try:
            head = parser.parse(headers)
        except Malformed:
            return None
        return head.headers, head.content_length, head.method, head.path

    source, parser, valid = random.Random(1), RequestParser(), 0
    names = (b":authority", b":path", b"te", b"content-length", b"x", b"x", b"X")
    values = (b"1", b"2", b"trailers", b"/", b"\n", b"\r", b"\0")
    for _ in range(5_000):
        headers = [(name.encode(), value.encode()) for name, value in START]
        for _ in range(source.randrange(3)):
            headers.insert(source.choice((2, 3, 4, 4)), (source.choice(names), source.choice(values)))
        expected = parse(RequestParser(), headers)
        assert parse(parser, headers) == expected, headers
        valid += expected is not None
    assert 1_000 < valid < 4_000


def test_a_call_with_invalid_metadata_leaves_no_cycle() -> None:
    client = Client()
    request = client.request([("trace-bin", "!")], frame_message(b""))
    gc.collect()
    client.protocol.data_received(request)
    assert not any(isinstance(member, CallFailed) for cycle in dead_cycles() for member in cycle)


async def test_a_call_that_is_reset_before_its_handler_starts_leaves_no_coroutine_or_timer() -> None:
    client = Client()
    loop = client.protocol.loop
    loop.create_task = asyncio.create_task
    client.protocol.data_received(client.request([("grpc-timeout", "60S")], frame_message(b"")))
    ((_, call),) = client.batches[0]
    handler = asyncio.sleep(0)
    call.go_on(handler)

    client.protocol.data_received(frame(frames.RST_STREAM, 0, 1, bytes(4)))
    await asyncio.wait([call._task])

    assert inspect.getcoroutinestate(handler) == inspect.CORO_CLOSED
    loop.call_at.return_value.cancel.assert_called_once()
