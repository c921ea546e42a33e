"""Tests that a server's protocol violations and floods each produce the right error in the client at bounded cost."""

from __future__ import annotations

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.http2 import frames
from cluster.foundation.http2.client.connection import ClientConnection
from cluster.foundation.http2.endpoint import Event, ResponseEnded, StreamReset
from cluster.foundation.http2.frames import ErrorCode, frame
from cluster.foundation.http2.limits import Http2Limits
from tests.foundation.http2.client.responses import ANSWER, HEAD, TRAILERS
from tests.foundation.http2.invalid_frames import ALL, FRAMES, block, ending, resets

BEGIN = frames.settings({})
LIMITS = Http2Limits(
    frame_bytes_max=16_384,
    header_block_bytes_max=8_000,
    continuations_max=4,
    header_list_bytes_max=4_000,
    stream_window_bytes=100_000,
    unread_bytes_max=150_000,
    resets_max=20,
    idle_frames_max=50,
    ping_interval_min_ms=10,
    ping_strikes_max=20,
)


def response(number: int = 1, flags: int = frames.END_HEADERS, headers: list[tuple[str, str]] = ANSWER) -> bytes:
    return frame(frames.HEADERS, flags, number, block(headers=headers))


def called(*sent: bytes, requests: int = 1) -> tuple[ClientConnection, list[Event]]:
    """A client with open requests, after the server has sent something."""
    client = ClientConnection(LIMITS, 0.0)
    for _ in range(requests):
        client.request(HEAD, b"")
    client.take()
    return client, client.receive(b"".join(sent), 0.0)


@pytest.mark.parametrize(
    ("sent", "code", "told"),
    [
        pytest.param([b"HTTP/1.1 400 Bad\r\n\r\n"], ErrorCode.HTTP_1_1_REQUIRED, "responded: HTTP/1.1 400 Bad", id="http1"),
        pytest.param([b"\x15\x03\x03\x00\x02\x02\x28"], ErrorCode.PROTOCOL_ERROR, "does not speak HTTP/2", id="a TLS alert"),
        pytest.param([b"SSH-2.0-OpenSSH_9.2\r\n"], ErrorCode.PROTOCOL_ERROR, "does not speak HTTP/2", id="another protocol"),
        pytest.param([frame(frames.PING, 0, 0, b"12345678")], ErrorCode.PROTOCOL_ERROR, "SETTINGS", id="ping first"),
        pytest.param([BEGIN, response(2)], ErrorCode.PROTOCOL_ERROR, "client stream", id="a stream of its own"),
        pytest.param([BEGIN, response(3)], ErrorCode.PROTOCOL_ERROR, "never opened", id="no such request"),
        pytest.param([BEGIN, frame(frames.PUSH_PROMISE, 4, 1, b"1234")], ErrorCode.PROTOCOL_ERROR, "server push", id="push"),
        pytest.param(
            [BEGIN, response(), frame(0, 0, 1, b"x" * 16_385)], ErrorCode.FRAME_SIZE_ERROR, "MAX_FRAME_SIZE", id="large"
        ),
        pytest.param([BEGIN, response(1, ALL), response(1)], ErrorCode.STREAM_CLOSED, "closed", id="after the end"),
        pytest.param(
            [BEGIN, frame(frames.HEADERS, 4, 1, b"\xff\xff")], ErrorCode.COMPRESSION_ERROR, "cannot decode", id="bad block"
        ),
    ],
)
def test_a_protocol_violation_ends_the_connection_with_its_error(sent: list[bytes], code: ErrorCode, told: str) -> None:
    client, _ = called(*sent)
    assert told in client.reason
    assert ending(client) is code


def test_the_first_bytes_may_come_one_by_one() -> None:
    client, _ = called()
    for byte in b"HTTP":
        client.receive(bytes((byte,)), 0.0)
    assert not client.over
    client.receive(b"/1.1 200 OK\r\n", 0.0)
    assert client.over


@pytest.mark.parametrize(
    "sent",
    [
        pytest.param([frame(frames.DATA, 0, 1, b"x")], id="data before headers"),
        pytest.param([response(headers=TRAILERS)], id="no status"),
        pytest.param([response(headers=[(":status", "20x")])], id="a strange status"),
        pytest.param([response(headers=[*ANSWER, (":path", "/")])], id="a request"),
        pytest.param([response(), response()], id="two responses"),
        pytest.param([response(), response(headers=TRAILERS)], id="trailers without an end"),
        pytest.param([response(flags=ALL, headers=[(":status", "103")])], id="an interim end"),
        pytest.param([response(headers=[*ANSWER, ("content-length", "1")]), frame(frames.DATA, 1, 1, b"ab")], id="too long"),
        pytest.param([response(), *[frame(frames.DATA, 0, 1, b"x" * 16_000)] * 7], id="more than the window"),
    ],
)
def test_a_malformed_response_ends_its_call_alone(sent: list[bytes]) -> None:
    client, events = called(BEGIN, *sent, requests=2)
    assert [(type(event), event.stream.id) for event in events][-1] == (StreamReset, 1)
    assert [number for number, _ in resets(client)] == [1]
    assert isinstance(client.receive(response(3, ALL), 0.0)[-1], ResponseEnded)


@pytest.mark.parametrize(
    ("flood", "count"),
    [
        pytest.param(frames.settings({3: 1}), LIMITS.idle_frames_max, id="settings"),
        pytest.param(frame(200, 0, 1, b""), LIMITS.idle_frames_max, id="unknown frames"),
        pytest.param(frame(frames.DATA, 0, 1), LIMITS.idle_frames_max, id="empty data"),
        pytest.param(frame(frames.PING, 0, 0, b"12345678"), LIMITS.ping_strikes_max + 1, id="pings"),
        pytest.param(frames.goaway(9, 0), LIMITS.idle_frames_max, id="farewells"),
    ],
)
def test_a_flood_ends_the_connection_at_its_limit(flood: bytes, count: int) -> None:
    client, _ = called(BEGIN, response(), flood * count)
    assert not client.over
    client.receive(flood, 0.0)
    assert ending(client) is ErrorCode.ENHANCE_YOUR_CALM


def test_interim_responses_without_end_are_a_flood() -> None:
    client, _ = called(BEGIN, response(headers=[(":status", "103")]) * (LIMITS.idle_frames_max + 1))
    assert ending(client) is ErrorCode.ENHANCE_YOUR_CALM


def test_a_header_block_without_end_ends_the_connection() -> None:
    more = frame(frames.CONTINUATION, 0, 1, b"x")
    client, _ = called(BEGIN, frame(frames.HEADERS, 0, 1), more * (LIMITS.continuations_max + 1))
    assert ending(client) is ErrorCode.ENHANCE_YOUR_CALM


def test_a_header_bomb_is_not_unpacked() -> None:
    """A few bytes that refer to one long entry of the table again and again."""
    bomb = hpack.Encoder().encode([*ANSWER, ("x", "y" * 1_000)]) + b"\xbe" * 5_000
    client, _ = called(BEGIN, frame(frames.HEADERS, ALL, 1, bomb))
    assert ending(client) is ErrorCode.ENHANCE_YOUR_CALM


def test_unread_data_of_all_calls_have_one_bound() -> None:
    client, _ = called(BEGIN, response(1), response(3), requests=2)
    for number in (1, 3):
        for _ in range(5):
            client.receive(frame(frames.DATA, 0, number, b"x" * 16_000), 0.0)
    assert resets(client) == [(3, ErrorCode.ENHANCE_YOUR_CALM)]


def test_a_server_that_accepts_and_stays_silent_times_out() -> None:
    client, _ = called()
    client.tick(LIMITS.handshake_ms - 1.0)
    assert not client.over
    client.tick(float(LIMITS.handshake_ms))
    assert ending(client) is ErrorCode.SETTINGS_TIMEOUT


def test_server_text_is_truncated_and_has_no_control_characters() -> None:
    client, _ = called(BEGIN, frames.goaway(1, 2, b"\x1b[31m" + b"x" * 1_000))
    assert client.farewell == "?[31m" + "x" * 195


@pytest.mark.slow
@given(st.lists(FRAMES, max_size=40), st.integers(1, 50), st.integers(0, 3))
def test_random_frames_cost_a_bounded_amount_however_they_are_split(sent: list[bytes], cut: int, room: int) -> None:
    """Whole, and in pieces. Each call ends once, or is still under way."""
    whole = frames.settings({frames.MAX_CONCURRENT_STREAMS: room}) + b"".join(sent)
    client, events = called(whole, requests=5)
    pieces, _ = called(requests=5)
    told: list[Event] = []
    for at in range(0, len(whole), cut):
        told += pieces.receive(whole[at : at + cut], 0.0)
    assert [(type(event), event.stream.id) for event in told] == [(type(event), event.stream.id) for event in events]
    assert (pieces.over, pieces.reason, pieces.take()) == (client.over, client.reason, client.take())
    ended = [id(event.stream) for event in events if isinstance(event, ResponseEnded | StreamReset)]
    left = [id(stream) for stream in client.on_connection_lost()]
    assert len(set(ended + left)) == len(ended + left) <= 5
    assert (client.unsent_bytes, client.streams) == (0, {})
