"""Tests that a peer's violations of RFC 9113 and its floods each produce the right error at bounded cost."""

from __future__ import annotations

import tracemalloc

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.http2 import frames
from cluster.foundation.http2.endpoint import Event, RequestReceived, StreamReset
from cluster.foundation.http2.frames import ErrorCode, frame
from cluster.foundation.http2.headers import REMEMBERED_BYTES_MAX
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.messages import metadata_of
from cluster.foundation.http2.server.connection import TOO_LARGE, Connection
from tests.foundation.http2.invalid_frames import ALL, FRAMES, REQUEST, block, ending, resets

BEGIN = frames.PREFACE + frames.settings({})
LIMITS = Http2Limits(
    streams_max=8,
    frame_bytes_max=16_384,
    header_block_bytes_max=8_000,
    continuations_max=4,
    header_list_bytes_max=4_000,
    stream_window_bytes=100_000,
    unread_bytes_max=150_000,
    unsent_bytes_max=100_000,
    resets_max=20,
    idle_frames_max=50,
)


def request(number: int = 1, flags: int = ALL, *more: tuple[str, str]) -> bytes:
    return frame(frames.HEADERS, flags, number, block(*more))


def serve(*sent: bytes, limits: Http2Limits = LIMITS) -> tuple[Connection, list[Event]]:
    connection = Connection(limits, 0.0)
    return connection, connection.receive(b"".join(sent), 0.0)


@pytest.mark.parametrize(
    ("sent", "code"),
    [
        pytest.param([b"GET / HTTP/1.1\r\n\r\n"], ErrorCode.PROTOCOL_ERROR, id="no preface"),
        pytest.param([frames.PREFACE, request()], ErrorCode.PROTOCOL_ERROR, id="no settings first"),
        pytest.param([BEGIN, request(2)], ErrorCode.PROTOCOL_ERROR, id="a server's stream"),
        pytest.param([BEGIN, request(0)], ErrorCode.PROTOCOL_ERROR, id="headers of the connection"),
        pytest.param([BEGIN, frame(frames.DATA, 0, 1, b"x")], ErrorCode.PROTOCOL_ERROR, id="data before headers"),
        pytest.param([BEGIN, frame(frames.DATA, 0, 0, b"x")], ErrorCode.PROTOCOL_ERROR, id="data of the connection"),
        pytest.param([BEGIN, request(5), request(3)], ErrorCode.STREAM_CLOSED, id="an earlier stream"),
        pytest.param([BEGIN, frame(frames.HEADERS, 0, 1, b""), request(3)], ErrorCode.PROTOCOL_ERROR, id="interrupted"),
        pytest.param([BEGIN, frame(frames.CONTINUATION, 4, 1, b"")], ErrorCode.PROTOCOL_ERROR, id="continues nothing"),
        pytest.param([BEGIN, frame(frames.HEADERS, ALL, 1, b"\xff\xff")], ErrorCode.COMPRESSION_ERROR, id="bad block"),
        pytest.param([BEGIN, frame(frames.HEADERS, ALL, 1, b"\x80")], ErrorCode.COMPRESSION_ERROR, id="index 0"),
        pytest.param([BEGIN, frame(frames.HEADERS, ALL | frames.PADDED, 1, b"\x09ab")], ErrorCode.PROTOCOL_ERROR, id="pad"),
        pytest.param([BEGIN, frame(frames.HEADERS, ALL | frames.WITH_PRIORITY, 1, b"")], ErrorCode.FRAME_SIZE_ERROR, id="prio"),
        pytest.param([BEGIN, frame(frames.DATA, 0, 1, b"x" * 16_385)], ErrorCode.FRAME_SIZE_ERROR, id="a frame too large"),
        pytest.param([BEGIN, frame(frames.SETTINGS, 0, 1)], ErrorCode.PROTOCOL_ERROR, id="settings of a stream"),
        pytest.param([BEGIN, frame(frames.SETTINGS, 0, 0, b"12345")], ErrorCode.FRAME_SIZE_ERROR, id="odd settings"),
        pytest.param([BEGIN, frame(frames.SETTINGS, 1, 0, b"123456")], ErrorCode.FRAME_SIZE_ERROR, id="ack with settings"),
        pytest.param([BEGIN, frames.settings({4: 2**31})], ErrorCode.FLOW_CONTROL_ERROR, id="initial window"),
        pytest.param([BEGIN, frames.settings({5: 16_383})], ErrorCode.PROTOCOL_ERROR, id="frame size too small"),
        pytest.param([BEGIN, frames.settings({5: 2**24})], ErrorCode.PROTOCOL_ERROR, id="frame size too large"),
        pytest.param([BEGIN, frames.settings({2: 2})], ErrorCode.PROTOCOL_ERROR, id="push neither on nor off"),
        pytest.param([BEGIN, frame(frames.PING, 0, 0, b"1234567")], ErrorCode.FRAME_SIZE_ERROR, id="short ping"),
        pytest.param([BEGIN, frame(frames.PING, 0, 1, b"12345678")], ErrorCode.PROTOCOL_ERROR, id="ping of a stream"),
        pytest.param([BEGIN, frames.window_update(0, 0)], ErrorCode.PROTOCOL_ERROR, id="window by nothing"),
        pytest.param([BEGIN, frames.window_update(0, 2**31 - 1)], ErrorCode.FLOW_CONTROL_ERROR, id="window too wide"),
        pytest.param([BEGIN, frames.window_update(7, 1)], ErrorCode.PROTOCOL_ERROR, id="window of no stream"),
        pytest.param([BEGIN, frame(frames.WINDOW_UPDATE, 0, 0, b"123")], ErrorCode.FRAME_SIZE_ERROR, id="short window"),
        pytest.param([BEGIN, frames.reset(1, 8)], ErrorCode.PROTOCOL_ERROR, id="reset of no stream"),
        pytest.param([BEGIN, request(), frame(frames.RST_STREAM, 0, 1, b"1")], ErrorCode.FRAME_SIZE_ERROR, id="short reset"),
        pytest.param([BEGIN, frame(frames.PUSH_PROMISE, 4, 1, b"1234")], ErrorCode.PROTOCOL_ERROR, id="push"),
        pytest.param([BEGIN, frame(frames.GOAWAY, 0, 0, b"1")], ErrorCode.FRAME_SIZE_ERROR, id="short goaway"),
        pytest.param([BEGIN, frame(frames.PRIORITY, 0, 1, b"1")], ErrorCode.FRAME_SIZE_ERROR, id="short priority"),
    ],
)
def test_a_protocol_violation_ends_the_connection_with_its_error(sent: list[bytes], code: ErrorCode) -> None:
    connection, _ = serve(*sent)
    assert ending(connection) is code


@pytest.mark.parametrize(
    "headers",
    [
        [*REQUEST, (":path", "/b")],
        [*REQUEST, ("x", "1"), (":authority", "late")],
        [*REQUEST, (":status", "200")],
        [*REQUEST, ("Upper", "case")],
        [*REQUEST, ("a b", "space")],
        [*REQUEST, ("connection", "close")],
        [*REQUEST, ("transfer-encoding", "chunked")],
        [*REQUEST, ("te", "gzip")],
        [*REQUEST, ("x", "line\nbreak")],
        [*REQUEST, ("content-length", "1"), ("content-length", "2")],
        [*REQUEST, ("content-length", "-1")],
        [*REQUEST, ("content-length", "5")],  # and the stream ends at once
        [(":scheme", "http"), (":path", "/a")],
        [(":method", "GET"), (":path", "/a")],
        [(":method", "GET"), (":scheme", "http"), (":path", "")],
        [(":method", "GET"), (":scheme", "http"), (":path", "a")],
    ],
    ids=lambda headers: str(headers[-1]),
)
def test_a_malformed_request_resets_its_stream_alone(headers: list[tuple[str, str]]) -> None:
    connection, events = serve(BEGIN, frame(frames.HEADERS, ALL, 1, block(headers=headers)), request(3))
    assert [event.stream.id for event in events] == [3]
    assert resets(connection) == [(1, ErrorCode.PROTOCOL_ERROR)]


@pytest.mark.parametrize(
    ("sent", "code"),
    [
        pytest.param([frames.window_update(1, 0)], ErrorCode.PROTOCOL_ERROR, id="window by nothing"),
        pytest.param([frames.window_update(1, 2**31 - 1)], ErrorCode.FLOW_CONTROL_ERROR, id="window too wide"),
        pytest.param([request(1, frames.END_HEADERS)], ErrorCode.PROTOCOL_ERROR, id="trailers that do not end"),
        pytest.param([frame(frames.DATA, 1, 1, b""), frame(frames.DATA, 0, 1, b"")], ErrorCode.STREAM_CLOSED, id="data behind"),
        pytest.param([frame(frames.DATA, 0, 1, b"x" * 16_000)] * 7, ErrorCode.FLOW_CONTROL_ERROR, id="more than the window"),
    ],
)
def test_a_stream_error_resets_only_that_stream(sent: list[bytes], code: ErrorCode) -> None:
    connection, events = serve(BEGIN, request(1, frames.END_HEADERS), *sent, request(3))
    assert resets(connection) == [(1, code)]
    assert [type(event) for event in events if event.stream.id == 1][-1] is StreamReset
    assert events[-1] == RequestReceived(connection.streams[3], True)


@pytest.mark.parametrize("sizes", [(3, 3), (6,), (2,)])
def test_a_body_has_the_length_that_was_announced(sizes: tuple[int, ...]) -> None:
    body = [frame(frames.DATA, int(at == len(sizes) - 1), 1, b"x" * size) for at, size in enumerate(sizes)]
    connection, _ = serve(BEGIN, request(1, frames.END_HEADERS, ("content-length", "5")), *body)
    assert resets(connection) == [(1, ErrorCode.PROTOCOL_ERROR)]


@pytest.mark.parametrize(
    ("flood", "count"),
    [
        pytest.param(frames.settings({}), LIMITS.idle_frames_max, id="settings"),
        pytest.param(frame(frames.PRIORITY, 0, 1, b"12345"), LIMITS.idle_frames_max, id="priority"),
        pytest.param(frame(200, 0, 1, b""), LIMITS.idle_frames_max, id="unknown frames"),
        pytest.param(frame(frames.DATA, 0, 1), LIMITS.idle_frames_max, id="empty data"),
        pytest.param(frame(frames.GOAWAY, 0, 0, b"12345678"), LIMITS.idle_frames_max, id="farewells"),
        pytest.param(frame(frames.PING, 0, 0, b"12345678"), LIMITS.ping_strikes_max + 1, id="pings"),
    ],
)
def test_a_flood_ends_the_connection_at_its_limit(flood: bytes, count: int) -> None:
    connection, _ = serve(BEGIN, request(1, frames.END_HEADERS), flood * count)
    assert not connection.over
    connection.receive(flood, 0.0)
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_flood_counters_decay_over_time() -> None:
    connection, _ = serve(BEGIN)
    for second in range(0, 1_000, 10):
        connection.receive(frames.settings({}) * 50 + frame(frames.PING, 0, 0, b"12345678"), second * 1_000.0)
    assert not connection.over


def test_pings_are_allowed_while_responses_are_being_sent() -> None:
    """As gRPC's own servers have it: clients measure the line with a ping for what they receive."""
    connection, _ = serve(BEGIN)
    for number in range(1, 201, 2):
        (event,) = connection.receive(request(number), 0.0)
        connection.answer(event.stream, b"\x88", b"", b"\x88")
        connection.receive(frame(frames.PING, 0, 0, b"12345678"), 0.0)
    assert not connection.over


def test_rapid_resets_end_the_connection_and_leave_nothing_behind() -> None:
    """CVE-2023-44487."""
    connection, _ = serve(BEGIN)
    for number in range(1, 2 * LIMITS.resets_max, 2):
        connection.receive(request(number, frames.END_HEADERS) + frames.reset(number, 8), 0.0)
    assert (connection.over, connection.streams) == (False, {})
    connection.receive(request(101) + frames.reset(101, 8), 0.0)
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_resets_that_the_peer_provokes_count_as_well() -> None:
    """CVE-2025-8671: a peer makes the server reset streams instead of doing it itself."""
    connection, _ = serve(BEGIN)
    for number in range(1, 2 * LIMITS.resets_max + 2, 2):
        connection.receive(request(number, frames.END_HEADERS) + frames.window_update(number, 0), 0.0)
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_streams_beyond_the_announced_limit_are_refused_as_retryable() -> None:
    connection, events = serve(BEGIN, *(request(number, frames.END_HEADERS) for number in range(1, 21, 2)))
    assert len(events) == len(connection.streams) == LIMITS.streams_max
    assert resets(connection) == [(17, ErrorCode.REFUSED_STREAM), (19, ErrorCode.REFUSED_STREAM)]


@pytest.mark.parametrize(
    "pieces",
    [
        pytest.param([b"x"] * (LIMITS.continuations_max + 1), id="many small frames"),
        pytest.param([b"x" * 5_000] * 2, id="few large frames"),
    ],
)
def test_a_header_block_without_end_ends_the_connection(pieces: list[bytes]) -> None:
    """CVE-2024-27316 and its relatives."""
    connection, _ = serve(BEGIN, frame(frames.HEADERS, 0, 1, b""), *(frame(frames.CONTINUATION, 0, 1, each) for each in pieces))
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_a_header_bomb_is_not_unpacked() -> None:
    """A few bytes that refer to one long entry of the table again and again."""
    bomb = hpack.Encoder().encode([*REQUEST, ("x", "y" * 1_000)]) + b"\xbe" * 5_000
    connection, _ = serve(BEGIN, frame(frames.HEADERS, ALL, 1, bomb))
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


@pytest.mark.parametrize("flags", [ALL, frames.END_HEADERS])
def test_a_request_with_too_many_headers_is_refused_alone(flags: int) -> None:
    """Its block still counts for the table: later requests refer to that."""
    encoder = hpack.Encoder()
    large = encoder.encode([*REQUEST, ("x", "y" * 1_000)]) + b"\xbe" * 5
    connection, events = serve(
        BEGIN,
        frame(frames.HEADERS, flags, 1, large),
        frame(frames.HEADERS, ALL, 3, encoder.encode([*REQUEST, ("x", "y" * 1_000)])),
    )
    assert [(event.stream.id, event.stream.head.headers) for event in events] == [(3, ((b"x", b"y" * 1_000),))]
    client = hpack.Decoder()
    output = connection.take()
    answer = output[output.index(frame(frames.HEADERS, ALL, 1, TOO_LARGE)) + frames.HEAD_BYTES :]
    assert dict(client.decode(answer[: len(TOO_LARGE)]))[":status"] == "431"
    assert not connection.over


@pytest.mark.slow
def test_header_blocks_are_remembered_within_a_bound_of_memory() -> None:
    """Each refers to a long entry of the table, so a few bytes mean kilobytes."""
    connection, _ = serve(BEGIN, limits=Http2Limits())
    connection.receive(frame(frames.HEADERS, ALL, 1, hpack.Encoder().encode([*REQUEST, ("x", "y" * 3_000)])), 0.0)
    tracemalloc.start()
    try:
        for number in range(3, 1_003, 2):
            (event,) = connection.receive(frame(frames.HEADERS, ALL, number, block(("n", str(number))) + b"\xbe" * 4), 0.0)
            event.stream.head.context = metadata_of(event.stream.head.headers)
            connection.answer(event.stream, b"\x88", b"", b"\x88")
            connection.take()
        assert tracemalloc.get_traced_memory()[1] < 2 * REMEMBERED_BYTES_MAX
    finally:
        tracemalloc.stop()


def test_unread_data_of_all_streams_have_one_bound() -> None:
    connection, _ = serve(BEGIN, *(request(number, frames.END_HEADERS) for number in (1, 3)))
    for number in (1, 3):
        for _ in range(5):
            connection.receive(frame(frames.DATA, 0, number, b"x" * 16_000), 0.0)
    assert resets(connection) == [(3, ErrorCode.ENHANCE_YOUR_CALM)]
    assert list(connection.streams) == [1]


def test_unread_responses_are_bounded() -> None:
    connection, _ = serve(BEGIN, frames.settings({4: 0}), *(request(number) for number in (1, 3, 5)))
    for stream in list(connection.streams.values()):
        connection.answer(stream, b"\x88", b"x" * 40_000, b"\x88")
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_a_setting_that_is_repeated_in_a_frame_counts_once() -> None:
    """Each value may cost a look at every stream, and a frame has room for ten thousand."""
    connection, _ = serve(BEGIN, frames.settings({4: 0}), request())
    connection.answer(connection.streams[1], b"\x88", b"x" * 100, b"\x88")
    connection.take()
    pairs = b"".join(frames.SETTING.pack(frames.INITIAL_WINDOW_SIZE, value) for value in (10, 0) * 1_000)
    connection.receive(frame(frames.SETTINGS, 0, 0, pairs), 0.0)
    assert connection.take() == frame(frames.SETTINGS, frames.ACK, 0)
    connection.receive(frames.settings({4: 100}), 0.0)
    assert not connection.streams


def test_a_reader_of_single_bytes_is_ended() -> None:
    """CVE-2019-9511."""
    connection, _ = serve(BEGIN, frames.settings({4: 0}), request())
    connection.answer(connection.streams[1], b"\x88", b"x" * 40_000, b"\x88")
    connection.receive(frames.window_update(1, 1) * (LIMITS.idle_frames_max - 1), 0.0)
    assert not connection.over
    connection.receive(frames.window_update(1, 1), 0.0)
    assert ending(connection) is ErrorCode.ENHANCE_YOUR_CALM


def test_a_silent_connection_is_closed() -> None:
    connection, _ = serve(frames.PREFACE)
    connection.tick(LIMITS.handshake_ms - 1.0)
    assert not connection.over
    connection.tick(float(LIMITS.handshake_ms))
    assert ending(connection) is ErrorCode.SETTINGS_TIMEOUT


@pytest.mark.slow
@given(st.lists(FRAMES, max_size=40), st.integers(1, 50), st.randoms(use_true_random=False))
def test_random_frames_cost_a_bounded_amount_however_they_are_split(sent: list[bytes], cut: int, random) -> None:  # type: ignore[no-untyped-def]
    """Whole, and in pieces with answers between them. What is counted is what is there."""
    whole = BEGIN + b"".join(sent)
    connection, events = serve(whole)
    pieces = Connection(LIMITS, 0.0)
    told: list[Event] = []
    for at in range(0, len(whole), cut):
        told += pieces.receive(whole[at : at + cut], 0.0)
    assert [(type(event), event.stream.id) for event in told] == [(type(event), event.stream.id) for event in events]
    assert (pieces.over, pieces.reason, pieces.take()) == (connection.over, connection.reason, connection.take())
    for event in events:
        match random.randrange(4):
            case 0:
                connection.answer(event.stream, b"\x88", b"x" * random.randrange(90_000), b"\x88")
            case 1:
                connection.note_consumed(event.stream, event.stream.unread)
            case 2:
                connection.reset(event.stream, ErrorCode.CANCEL)
            case _:
                connection.receive(frames.window_update(0, random.randrange(1, 100_000)), 0.0)
    assert connection.unsent_bytes == sum(stream.unsent_bytes for stream in connection.streams.values())
    assert len(connection.streams) <= LIMITS.streams_max
    connection.on_connection_lost()
    assert (connection.unsent_bytes, connection.streams) == (0, {})
