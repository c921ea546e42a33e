"""A generator of unary gRPC calls that costs a few microseconds per call, so that it loads Moot and etcd alike.

Unlike h2load, it sends a different request each time, and notices a failed call. It speaks only as much HTTP/2 as that takes:
a request must fit into one frame, and the headers of responses are not decoded.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from functools import cache
from itertools import chain, cycle, repeat
from typing import Final, cast

import hpack

from chaos.bench.measuring import RunFailed
from cluster.client.credentials import Credentials, Metadata
from cluster.foundation.http2 import frames
from cluster.foundation.http2.addresses import split_address
from cluster.foundation.http2.frames import ACK, DATA, END_HEADERS, END_STREAM, HEAD, HEAD_BYTES, HEADERS, frame

STREAMS_PER_CONNECTION: Final = 64
"""Servers perform best with few connections, and may allow as few as 100 streams on each."""
TIMEOUT_US: Final = 30_000_000
TIMEOUTS: Final = 2_000
"""The number of different timeouts. They are encoded in advance, because that would cost more than a call."""


async def call(
    address: str, credentials: Credentials, path: str, requests: Iterator[bytes], in_flight: int, *, deadlines: bool = False
) -> list[float]:
    """Call a method with each of the requests, and return the latencies in seconds. Raises RunFailed if a call fails.

    deadlines: give each call its own `grpc-timeout`, like a client that sends the remaining microseconds.
    """
    host, port = split_address(address)
    scheme = "https" if credentials.secure else "http"
    start = ((":method", "POST"), (":scheme", scheme), (":path", path), (":authority", host))
    start_of_grpc = (*start, ("content-type", "application/grpc"), ("te", "trailers"))
    header_blocks = _blocks_with_timeouts if deadlines else _blocks
    metadata = await credentials.metadata()

    callers = []
    for taken in range(0, in_flight, STREAMS_PER_CONNECTION):
        streams = min(STREAMS_PER_CONNECTION, in_flight - taken)
        callers.append(_Caller(header_blocks(start_of_grpc, metadata), requests, streams))
    for caller in callers:
        await caller.connect(host, port, credentials)
    return list(chain.from_iterable(await asyncio.gather(*(caller.done for caller in callers))))


def _blocks(start: Metadata, end: Metadata) -> Iterator[bytes]:
    first, later = _encode_twice((*start, *end))
    return chain([first], repeat(later))


@cache
def _encode_twice(headers: Metadata) -> tuple[bytes, bytes]:
    """Encode the first header block of a connection, which fills the HPACK table, and one that refers to it."""
    encoder = hpack.Encoder()
    return encoder.encode(headers), encoder.encode(headers)


def _blocks_with_timeouts(start: Metadata, end: Metadata) -> Iterator[bytes]:
    return cycle(_encode_timeouts(start, end))


@cache
def _encode_timeouts(start: Metadata, end: Metadata) -> list[bytes]:
    """Encode a sequence of header blocks that can be repeated, because its first block empties the HPACK table."""
    encoder = hpack.Encoder()
    encoder.header_table_size = 0
    encoder.header_table_size = frames.HEADER_TABLE_DEFAULT
    return [encoder.encode([*start, ("grpc-timeout", f"{TIMEOUT_US - number}u"), *end]) for number in range(TIMEOUTS)]


class _Caller(asyncio.Protocol):
    """One connection that keeps `streams` calls in flight until the requests end. `done` then has the latencies."""

    def __init__(self, blocks: Iterator[bytes], requests: Iterator[bytes], streams: int) -> None:
        self._blocks = blocks
        self._requests = requests
        self._streams = streams
        self._open = 0
        self._next_stream = 1
        self._window = frames.WINDOW_DEFAULT
        self._unparsed = b""
        self._began_s: dict[int, float] = {}
        """When each call without a response message began, by stream."""
        self._latencies_s: list[float] = []
        self.done: asyncio.Future[list[float]] = asyncio.get_running_loop().create_future()

    async def connect(self, host: str, port: int, credentials: Credentials) -> None:
        """Open the connection. The calls begin with the server's first frame."""
        await asyncio.get_running_loop().create_connection(lambda: self, host, port, ssl=credentials.tls())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(frames.PREFACE + frames.settings({}) + frames.window_update(0, frames.WINDOW_MAX - self._window))

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(error or RunFailed("the server closed a connection"))

    def data_received(self, data: bytes) -> None:
        now_s = time.perf_counter()
        try:
            self._receive(self._unparsed + data, now_s)
        except RunFailed as error:
            self.done.set_exception(error)
        else:
            self._send(now_s)
        if self.done.done():
            self._transport.close()

    def _receive(self, data: bytes, now_s: float) -> None:
        at = 0
        while len(data) - at >= HEAD_BYTES:
            word, flags, stream = HEAD.unpack_from(data, at)
            length, kind = divmod(word, 256)
            end = at + HEAD_BYTES + length
            if end > len(data):
                break
            if kind == DATA:
                if stream in self._began_s:
                    self._latencies_s.append(now_s - self._began_s.pop(stream))
            elif kind != HEADERS:
                self._receive_control(kind, flags, stream, data[at + HEAD_BYTES : end])
            elif flags & END_STREAM:
                if stream in self._began_s:
                    raise RunFailed(f"a call failed, with the trailers {data[at + HEAD_BYTES : end]!r}")
                self._open -= 1
            at = end
        self._unparsed = data[at:]

    def _receive_control(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == frames.WINDOW_UPDATE and not stream:
            self._window += int.from_bytes(payload)
        elif kind == frames.SETTINGS and not flags & ACK:
            self._transport.write(frame(kind, ACK, 0))
        elif kind == frames.PING and not flags & ACK:
            self._transport.write(frame(kind, ACK, 0, payload))
        elif kind in (frames.RST_STREAM, frames.GOAWAY):
            raise RunFailed(f"the server ended stream {stream} with {payload!r}")

    def _send(self, now_s: float) -> None:
        parts: list[bytes] = []
        while self._open < self._streams and self._window >= frames.FRAME_SIZE_DEFAULT:
            request = next(self._requests, None)
            if request is None:
                self._streams = 0
                break
            body = b"\0" + len(request).to_bytes(4) + request
            stream = self._next_stream
            parts += frame(HEADERS, END_HEADERS, stream, next(self._blocks)), frame(DATA, END_STREAM, stream, body)
            self._began_s[stream] = now_s
            self._next_stream += 2
            self._open += 1
            self._window -= len(body)
        self._transport.write(b"".join(parts))
        if not self._streams and not self._open:
            self.done.set_result(self._latencies_s)
