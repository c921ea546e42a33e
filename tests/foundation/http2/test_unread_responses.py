"""Tests that a server buffers few responses for an unauthenticated client that does not read, and serves one that does."""

from __future__ import annotations

import asyncio
import struct
from typing import Any

import pytest

from cluster.foundation.http2 import frames
from cluster.foundation.http2.frames import ErrorCode, frame
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.messages import CallFailed
from cluster.foundation.http2.server.protocol import Http2Protocol
from cluster.foundation.http2.server.response_budget import BYTES_MAX, STALLED_LOOKS
from cluster.foundation.http2.server.server import Http2Server
from cluster.foundation.http2.status import StatusCode

ANSWER = bytes(200_000)
LARGE = bytes(1024 * 1024)
AT_A_TIME = 8
LARGE_AT_A_TIME = 4
"""For a connection that has the room of a server for itself."""
TOKEN = literal(b"authorization", b"good")
WIDE = frames.settings({frames.INITIAL_WINDOW_SIZE: 1 << 30}) + frames.window_update(0, 1 << 30)
SHUT = frames.settings({frames.INITIAL_WINDOW_SIZE: 0})


class Socket:
    """One connection to a server, whose client reads only in `read`. begun: requests that the application has seen. beside: a
    connection to the same server.
    """

    def __init__(self, windows: bytes, beside: Socket | None = None) -> None:
        self.begun = 0
        self.answered = 0
        self.later: list[Any] = []
        """Exchanges whose answers are being made."""
        self.is_aborted = False
        self.unread = bytearray()
        self.is_read = True
        """Whether the server reads."""
        self._high = 0
        self._paused = False
        self._number = -1
        stranger = CallFailed(StatusCode.UNAUTHENTICATED, "who?")
        server = Http2Server(
            app=self._app, find_auth_error=lambda _, given: None if ("authorization", "good") in given else stranger
        )
        server.direct = self._direct
        if beside is not None:
            server.unfinished = beside.protocol.server.unfinished
        self.untaken = server.unfinished.untaken
        server.loop = asyncio.get_running_loop()
        self.protocol = Http2Protocol(server)
        self.protocol.connection_made(self)  # type: ignore[arg-type]
        self.protocol.data_received(frames.PREFACE + windows)

    def _direct(self, scope: Any, body: bytes, exchange: Any) -> bool:
        if scope["path"] == "/later":
            self.later.append(exchange)
        return scope["path"] == "/later"

    async def _app(self, scope: Any, receive: Any, send: Any) -> None:
        self.begun += 1
        while (await receive())["more_body"]:
            pass
        self.answered += 1
        await send({"type": "http.response.start", "status": 200})
        body = LARGE if scope["path"] == "/large" else ANSWER[:50_000] if scope["path"] == "/events" else ANSWER
        await send({"type": "http.response.body", "body": body, "more_body": scope["path"] == "/events"})
        if scope["path"] == "/events":
            await asyncio.Event().wait()

    async def ask(self, count: int, path: bytes = b"/", more: bytes = b"", *, whole: bool = True) -> list[int]:
        """Send requests. Returns their streams."""
        named = {b":method": b"GET" if whole else b"POST", b":scheme": b"https", b":path": path, b":authority": b"here"}
        block = b"".join(literal(*each) for each in named.items()) + more
        numbers = list(range(self._number + 2, self._number + 2 + 2 * count, 2))
        self._number = numbers[-1]
        flags = frames.END_HEADERS | (frames.END_STREAM if whole else 0)
        await self.send(b"".join(frame(frames.HEADERS, flags, number, block) for number in numbers))
        return numbers

    async def send(self, data: bytes) -> None:
        """Returns when the server has done all that it can: it waits for no time and no other socket."""
        self.protocol.data_received(data)
        for _ in range(500):
            await asyncio.sleep(0)

    def sip(self) -> None:
        """Read what the socket has, and no more."""
        self.unread.clear()
        self._paused = False
        self.protocol.resume_writing()

    async def read(self) -> list[tuple[int, int, bytes]]:
        """Type, flags and payload of all frames, until no more come."""
        data = bytearray()
        while self.unread:
            data += self.unread
            self.unread.clear()
            if self._paused:
                self._paused = False
                self.protocol.resume_writing()
            if not self._paused:
                await self.send(b"")
        found, at = [], 0
        while at < len(data):
            end = at + frames.HEAD_BYTES + int.from_bytes(data[at : at + 3])
            found.append((data[at + 3], data[at + 4], bytes(data[at + frames.HEAD_BYTES : end][:4])))
            at = end
        return found

    def write(self, data: bytes) -> None:
        self.unread += data
        if len(self.unread) > self._high and not self._paused:
            self._paused = True
            self.protocol.pause_writing()

    def set_write_buffer_limits(self, high: int) -> None:
        self._high = high

    def pause_reading(self) -> None:
        self.is_read = False

    def resume_reading(self) -> None:
        self.is_read = True

    def is_closing(self) -> bool:
        return self.is_aborted

    def abort(self) -> None:
        self.is_aborted = True

    def get_extra_info(self, name: str, default: None = None) -> None:
        return None


def answers(found: list[tuple[int, int, bytes]]) -> int:
    return sum(kind == frames.DATA and flags & frames.END_STREAM for kind, flags, _ in found)


@pytest.mark.parametrize(
    ("windows", "made"), [(WIDE, LARGE_AT_A_TIME), (SHUT, AT_A_TIME)], ids=["the socket is not read", "the windows are shut"]
)
async def test_few_responses_are_built_for_an_unauthenticated_client_that_reads_none(windows: bytes, made: int) -> None:
    socket = Socket(windows)
    await socket.ask(100)
    assert socket.begun == made
    await socket.send(frames.settings({frames.INITIAL_WINDOW_SIZE: 1 << 30}) + frames.window_update(0, 1 << 29))
    assert answers(await socket.read()) == 100


@pytest.mark.parametrize("windows", [WIDE, SHUT], ids=["the socket is not read", "the windows are shut"])
async def test_unauthenticated_clients_share_the_large_response_budget_and_do_not_block_a_visitor(windows: bytes) -> None:
    first = Socket(windows)
    strangers = [first, *(Socket(windows, first) for _ in range(9))]
    for stranger in strangers:
        await stranger.ask(20, b"/large")
    assert [stranger.begun for stranger in strangers] == [LARGE_AT_A_TIME] + 9 * [1]
    assert all(len(stranger.unread) < 200_000 for stranger in strangers), "the socket gets little at a time"
    visitor = Socket(WIDE, first)
    await visitor.ask(5, b"/large")
    assert answers(await visitor.read()) == 5
    for stranger in strangers:
        stranger.protocol.connection_lost(None)
    assert first.untaken.bytes == 0


async def test_over_budget_the_longest_stalled_readers_are_disconnected() -> None:
    slow = Socket(WIDE)
    await slow.ask(20, b"/large")
    strangers = []
    for _ in range(6):
        strangers.append(Socket(SHUT, slow))
        await strangers[-1].ask(2, b"/large")
        slow.sip()
        slow.untaken.look()
    for _ in range(STALLED_LOOKS):
        slow.sip()
        slow.untaken.look()
    assert [each.is_aborted for each in (slow, *strangers)] == [False, True, True, False, False, False, False]
    assert slow.untaken.bytes <= BYTES_MAX
    await slow.send(b"")
    assert [each.begun for each in strangers] == 6 * [1], "who is ended has no room"


async def test_resetting_requests_frees_no_slots_while_their_responses_are_being_built() -> None:
    socket = Socket(WIDE)
    for _ in range(3):
        numbers = await socket.ask(LARGE_AT_A_TIME, b"/later")
        await socket.send(b"".join(frames.reset(number, ErrorCode.CANCEL) for number in numbers))
    assert len(socket.later) == LARGE_AT_A_TIME
    for exchange in socket.later:
        exchange.answer(200, [], LARGE)
    assert socket.untaken.bytes == 0


async def test_slow_responses_do_not_block_others() -> None:
    socket = Socket(WIDE)
    await socket.ask(LARGE_AT_A_TIME, b"/later")
    await socket.ask(1)
    assert not socket.begun
    for _ in range(2):
        socket.untaken.look()
    await socket.send(b"")
    assert socket.begun == 1


async def test_requests_whose_bodies_end_together_are_not_answered_together() -> None:
    socket = Socket(SHUT)
    late = await socket.ask(2 * AT_A_TIME, whole=False)
    parts = [frame(frames.DATA, flags, number, b"x") for number in late for flags in (0, frames.END_STREAM)]
    await socket.send(b"".join(parts))
    assert socket.answered == AT_A_TIME
    await socket.send(WIDE)
    assert answers(await socket.read()) == 2 * AT_A_TIME


async def test_an_unverified_token_is_checked_again() -> None:
    socket, late = Socket(SHUT), literal(b"authorization", b"of a new key")
    await socket.ask(AT_A_TIME, more=late)
    socket.protocol.server.find_auth_error = lambda peer, given: None
    await socket.ask(20, more=late)
    assert socket.begun == AT_A_TIME + 20


async def test_users_do_not_wait_for_unauthenticated_requests_on_their_connection() -> None:
    socket = Socket(SHUT)
    await socket.ask(100)
    await socket.ask(100, more=TOKEN)
    assert socket.begun == AT_A_TIME + 100


@pytest.mark.parametrize(("path", "whole"), [(b"/events", True), (b"/", False)], ids=["event streams", "bodies"])
async def test_a_request_of_unbounded_duration_blocks_no_other(path: bytes, whole: bool) -> None:
    socket = Socket(SHUT)
    await socket.ask(2 * AT_A_TIME, path, whole=whole)
    await socket.ask(1)
    assert socket.begun == 2 * AT_A_TIME + 1
    socket.protocol.connection_lost(None)


async def test_the_answer_to_a_body_that_came_late_counts_too() -> None:
    socket = Socket(SHUT)
    late = await socket.ask(AT_A_TIME, whole=False)
    await socket.send(b"".join(frame(frames.DATA, frames.END_STREAM, number, b"x") for number in late))
    await socket.ask(1)
    assert socket.begun == AT_A_TIME


@pytest.mark.parametrize("large", ["headers", "bodies"])
async def test_queued_requests_use_little_memory_and_excess_ones_are_asked_to_retry(large: str) -> None:
    socket = Socket(SHUT)
    await socket.ask(AT_A_TIME)
    if large == "headers":
        await socket.ask(100, more=literal(b"cookie", b"x" * 10_000))
    else:
        numbers = await socket.ask(100, whole=False)
        await socket.send(b"".join(frame(frames.DATA, 0, number, bytes(10_000)) for number in numbers))
    waiting = len(socket.protocol.connection.streams) - AT_A_TIME
    assert 40 < waiting < 52
    refusal = (frames.RST_STREAM, 0, struct.pack(">L", ErrorCode.REFUSED_STREAM))
    assert (await socket.read()).count(refusal) == 100 - waiting


async def test_a_connection_that_does_not_read_its_rejections_is_paused_until_it_does() -> None:
    """A refusal is headers alone, and no window holds those back."""
    socket = Socket(WIDE)
    await socket.ask(AT_A_TIME)
    before = len(socket.unread)
    for _ in range(20):
        if socket.is_read:
            await socket.ask(500, b"/no/method", literal(b"content-type", b"application/grpc"))
    assert not socket.is_read
    assert len(socket.unread) - before < 400_000
    await socket.read()
    assert socket.is_read


@pytest.mark.parametrize("path", [b"/", b"/later"])
async def test_a_body_that_the_application_has_taken_no_longer_counts_as_unread(path: bytes) -> None:
    socket = Socket(SHUT)
    block = b"".join(literal(*each) for each in {b":method": b"POST", b":scheme": b"https", b":path": path}.items())
    head = frame(frames.HEADERS, frames.END_HEADERS, 1, block + literal(b":authority", b"here") + TOKEN)
    await socket.send(head + frame(frames.DATA, frames.END_STREAM, 1, bytes(1000)))
    assert (socket.answered + len(socket.later), socket.protocol.connection.unread_bytes) == (1, 0)


async def test_a_request_that_is_reset_before_its_response_returns_its_reservation() -> None:
    socket = Socket(WIDE)
    (number,) = await socket.ask(1, b"/later")
    (exchange,) = socket.later
    exchange.go_on(asyncio.Event().wait())
    await socket.send(b"")
    assert socket.untaken.bytes > 0

    await socket.send(frame(frames.RST_STREAM, 0, number, bytes(4)))
    assert socket.untaken.bytes == 0
