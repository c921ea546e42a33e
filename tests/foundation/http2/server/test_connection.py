"""Tests for the core of the HTTP/2 server, against an independent client implementation."""

from __future__ import annotations

import h2.errors
import h2.events
import h2.settings
import hyperframe.frame
import pytest

from cluster.foundation.http2 import frames
from cluster.foundation.http2.endpoint import GROWS_AFTER_BYTES, STREAM_GROWTH_BYTES, StreamDrained, StreamReset
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.server.connection import DRAIN_PING
from tests.foundation.http2.peer import HEAD, REQUEST, Pair

TRAILERS = literal(b"grpc-status", b"0")


def test_a_request_arrives_and_its_answer_goes_back() -> None:
    pair = Pair()
    stream = pair.request(body=b"question")
    assert (stream.head.method, stream.head.path, stream.head.authority) == (b"POST", b"/a", b"here")
    assert pair.body_of(stream) == b"question"
    pair.server.answer(stream, HEAD, b"answer", TRAILERS)
    pair.exchange()
    assert pair.answered(stream) == b"answer"
    assert pair.ended(stream)
    (trailers,) = [each for each in pair.client_events if isinstance(each, h2.events.TrailersReceived)]
    assert trailers.headers == [(b"grpc-status", b"0")]
    assert pair.server.streams == {}


def test_requests_from_one_read_are_delivered_in_order() -> None:
    pair = Pair()
    for number in range(1, 41, 2):
        pair.client.send_headers(number, REQUEST)
        pair.client.send_data(number, b"%d" % number, end_stream=True)
    pair.exchange()
    streams = list(pair.server.streams.values())
    assert [pair.body_of(stream) for stream in streams] == [b"%d" % number for number in range(1, 41, 2)]


def test_repeated_headers_share_one_request_head_until_the_table_changes() -> None:
    pair = Pair()
    first, second, third = pair.request(body=b""), pair.request(body=b""), pair.request(body=b"")
    assert second.head is third.head
    other = pair.request([*REQUEST, ("x-new", "entry")], b"")
    assert dict(other.head.headers)[b"x-new"] == b"entry"
    again = pair.request(body=b"")
    assert again.head.headers == first.head.headers == third.head.headers


def test_a_request_after_trailers_has_its_own_headers() -> None:
    """Trailers move the entries of the table, so that the block of one user gets the bytes that another user's had."""
    pair = Pair()
    ann, bob = ([(":method", "POST"), (":scheme", "http"), (":path", "/"), ("x-user", name)] for name in ("ann", "bob"))
    for headers in (ann, bob, ann, bob):
        pair.request(headers, b"")
    stream = pair.request(bob)
    pair.client.send_headers(stream.id, [("x-checksum", "1")], end_stream=True)
    assert dict(pair.request(bob, b"").head.headers) == {b"x-user": b"bob"}


def test_a_large_answer_waits_for_the_windows_of_the_client() -> None:
    pair = Pair()
    body = bytes(range(256)) * 2000
    stream = pair.request(body=b"")
    pair.server.send_headers(stream, HEAD)
    pair.server.send_data(stream, body)
    pair.exchange()
    assert len(pair.answered(stream)) == 65_535
    while not any(isinstance(event, StreamDrained) for event in pair.events):
        pair.client.acknowledge_received_data(65_535, stream.id)
        pair.exchange()
    assert pair.answered(stream) == body
    assert not pair.ended(stream)
    pair.server.finish(stream, None)
    pair.exchange()
    assert pair.ended(stream)


def test_streams_that_wait_for_the_connection_take_turns() -> None:
    pair = Pair()
    streams = [pair.request(body=b"") for _ in range(3)]
    for stream in streams:
        pair.server.answer(stream, HEAD, b"x" * 60_000, TRAILERS)
    pair.exchange()
    assert sum(len(pair.answered(stream)) for stream in streams) == 65_535
    for _ in range(3):
        pair.client.increment_flow_control_window(60_000)
        pair.exchange()
    assert [len(pair.answered(stream)) for stream in streams] == [60_000] * 3
    assert all(pair.ended(stream) for stream in streams)
    assert pair.server.unsent_bytes == 0


def test_a_stream_that_is_not_read_does_not_hold_up_another() -> None:
    pair = Pair(Http2Limits(stream_window_bytes=100_000))
    unread, other = pair.request(), pair.request()
    pair.client.send_data(unread.id, b"x" * 16_000)
    for _ in range(5):
        pair.client.send_data(unread.id, b"x" * 16_000)
    pair.exchange()
    assert pair.client.local_flow_control_window(unread.id) == 4_000
    for _ in range(50):
        pair.client.send_data(other.id, b"y" * 16_000)
        pair.exchange()
        pair.server.note_consumed(other, 16_000)
        pair.exchange()
    assert len(pair.body_of(other)) == 800_000
    pair.server.note_consumed(unread, 96_000)
    pair.exchange()
    assert pair.client.local_flow_control_window(unread.id) == 100_000


def test_the_windows_of_streams_that_are_read_quickly_grow_within_the_limit_of_their_connection() -> None:
    pair, initial = Pair(), Http2Limits().stream_window_bytes

    def grown(stream):
        for _ in range(10):
            for _ in range(32):
                pair.client.send_data(stream.id, bytes(16_384))
            pair.exchange()
            pair.server.note_consumed(stream, 32 * 16_384)
            pair.exchange()
        return pair.client.streams[stream.id].outbound_flow_control_window - initial

    streams = [pair.request() for _ in range(3)]
    assert [grown(stream) for stream in streams] == [STREAM_GROWTH_BYTES, STREAM_GROWTH_BYTES, 0]
    pair.client.reset_stream(streams[0].id)
    assert grown(streams[2]) == STREAM_GROWTH_BYTES


@pytest.mark.parametrize(
    ("received", "consumed", "window"),
    [
        (GROWS_AFTER_BYTES, GROWS_AFTER_BYTES // 2 - 1, 0),
        (GROWS_AFTER_BYTES, GROWS_AFTER_BYTES // 2, GROWS_AFTER_BYTES // 2),
        (GROWS_AFTER_BYTES - 1, GROWS_AFTER_BYTES - 1, GROWS_AFTER_BYTES),
        (GROWS_AFTER_BYTES, GROWS_AFTER_BYTES, 3 * GROWS_AFTER_BYTES),
    ],
)
def test_a_window_reopens_once_half_is_free_and_grows_only_if_much_was_read(received: int, consumed: int, window: int) -> None:
    pair = Pair(Http2Limits(stream_window_bytes=GROWS_AFTER_BYTES))
    stream = pair.request()
    for start in range(0, received, 16_384):
        pair.client.send_data(stream.id, bytes(min(16_384, received - start)))
    pair.exchange()
    pair.server.note_consumed(stream, consumed)
    pair.exchange()
    assert pair.client.streams[stream.id].outbound_flow_control_window == window


def test_the_window_opens_for_a_message_that_is_larger_than_it() -> None:
    pair = Pair(Http2Limits(stream_window_bytes=20_000))
    stream = pair.request()
    pair.client.send_data(stream.id, b"x" * 16_000)
    pair.exchange()
    pair.server.expect(stream, 50_000)
    pair.exchange()
    assert pair.client.local_flow_control_window(stream.id) == 50_000
    pair.client.send_data(stream.id, b"x" * 16_000)
    pair.exchange()
    pair.server.note_consumed(stream, 32_000)
    pair.exchange()
    assert pair.client.local_flow_control_window(stream.id) == 34_000  # no more than had been promised


def test_an_answer_before_the_end_of_the_request_ends_the_stream() -> None:
    pair = Pair()
    stream = pair.request()
    pair.server.finish(stream, HEAD + TRAILERS)
    pair.client.send_data(stream.id, b"too late")
    pair.exchange()
    (reset,) = [each for each in pair.client_events if isinstance(each, h2.events.StreamReset)]
    assert reset.error_code == h2.errors.ErrorCodes.NO_ERROR
    assert not pair.server.over


def test_a_client_reset_is_reported_once_and_frees_queued_data() -> None:
    pair = Pair()
    stream = pair.request(body=b"")
    pair.server.answer(stream, HEAD, b"x" * 200_000, TRAILERS)
    pair.exchange()
    assert pair.server.unsent_bytes > 0
    pair.client.reset_stream(stream.id)
    pair.exchange()
    assert pair.events.count(StreamReset(stream)) == 1
    assert (pair.server.unsent_bytes, pair.server.streams) == (0, {})


@pytest.mark.parametrize("window", [1, 0])
def test_a_client_may_change_the_initial_window_in_the_middle(window: int) -> None:
    pair = Pair()
    pair.client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window})
    pair.exchange()
    stream = pair.request(body=b"")
    pair.server.answer(stream, HEAD, b"abc", TRAILERS)
    pair.exchange()
    assert pair.answered(stream) == b"abc"[:window]
    pair.client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 10})
    pair.exchange()
    assert pair.answered(stream) == b"abc"
    assert pair.ended(stream)


def test_a_client_with_a_smaller_table_is_told_that_it_is_not_used() -> None:
    pair = Pair()
    pair.client.update_settings({h2.settings.SettingCodes.HEADER_TABLE_SIZE: 0})
    pair.exchange()
    first, second = pair.request(body=b""), pair.request(body=b"")
    for stream in (first, second):
        pair.server.answer(stream, HEAD, b"", TRAILERS)
        pair.exchange()
        assert pair.ended(stream)


def test_draining_serves_requests_in_flight_and_then_closes() -> None:
    """RFC 9113, section 6.8: the last stream is named when nothing can be on its way any more. (`h2` takes the first GOAWAY for
    the end, so its bytes are looked at instead.)
    """
    pair = Pair()
    before = pair.request()
    late = pair.client.get_next_available_stream_id()
    pair.client.send_headers(late, REQUEST, end_stream=True)  # on its way while the server decides to leave
    pair.server.drain()
    assert goaways(pair.server.take()) == [2**31 - 1]
    pair.server.receive(pair.client.data_to_send(), 0.0)
    pair.server.receive(frames.frame(frames.PING, frames.ACK, 0, DRAIN_PING), 0.0)
    assert goaways(pair.server.take()) == [late]
    assert sorted(pair.server.streams) == [before.id, late]
    pair.client.send_headers(pair.client.get_next_available_stream_id(), REQUEST, end_stream=True)
    pair.server.receive(pair.client.data_to_send(), 0.0)
    assert sorted(pair.server.streams) == [before.id, late]  # what comes later is refused
    for stream in list(pair.server.streams.values()):
        assert not pair.server.over
        pair.server.finish(stream, HEAD)
    assert (pair.server.over, pair.server.reason) == (True, "")


def goaways(data: bytes) -> list[int]:
    """The last streams that the GOAWAY frames among these bytes name."""
    found = []
    while data:
        frame, length = hyperframe.frame.Frame.parse_frame_header(memoryview(data[:9]))
        frame.parse_body(memoryview(data[9 : 9 + length]))
        if isinstance(frame, hyperframe.frame.GoAwayFrame):
            found.append(frame.last_stream_id)
        data = data[9 + length :]
    return found


def test_a_paused_socket_lets_data_wait_and_control_frames_pass() -> None:
    pair = Pair()
    stream = pair.request(body=b"")
    pair.server.pause()
    pair.server.answer(stream, HEAD, b"data", TRAILERS)
    pair.client.ping(b"12345678")
    pair.exchange()
    assert pair.answered(stream) == b""
    assert any(isinstance(each, h2.events.PingAckReceived) for each in pair.client_events)
    pair.events += pair.server.resume()
    pair.exchange()
    assert pair.answered(stream) == b"data"
    assert pair.ended(stream)


def test_a_silent_peer_is_pinged_and_then_disconnected() -> None:
    limits = Http2Limits(keepalive_ms=1_000, keepalive_timeout_ms=500)
    pair = Pair(limits)
    pair.server.tick(1_000.0)
    assert pair.server.has_output
    pair.now_ms = 1_200.0
    pair.exchange()  # it answers
    pair.server.tick(2_100.0)
    assert not pair.server.over
    pair.server.tick(2_200.0)
    pair.server.take()
    pair.server.tick(2_700.0)
    assert pair.server.over


def test_a_peer_still_receiving_earlier_data_gets_more_time_to_ack_and_read() -> None:
    """A large response is on its way for minutes, and a ping behind it."""
    pair = Pair(Http2Limits(stall_ms=500, keepalive_ms=1_000, keepalive_timeout_ms=500))
    pair.server.answer(pair.request(body=b""), HEAD, b"x" * 200_000, TRAILERS)
    for now_ms in range(1_000, 10_000, 600):
        pair.server.tick(float(now_ms), is_taking=True)
    assert pair.server.awaits_peer
    assert not pair.server.over
    pair.server.tick(10_300.0)
    assert pair.server.over


def test_a_stalled_reader_is_disconnected_and_a_slow_one_is_not() -> None:
    pair = Pair(Http2Limits(stall_ms=1_000, keepalive_ms=10**9))
    stream = pair.request(body=b"")
    pair.server.answer(stream, HEAD, b"x" * 200_000, TRAILERS)
    pair.exchange()
    for now_ms in range(5_000, 10_000, 900):  # long after the beginning: only time without progress counts
        pair.server.tick(float(now_ms))
        pair.client.acknowledge_received_data(1_000, stream.id)
        pair.exchange()
    assert not pair.server.over
    pair.server.tick(11_000.0)
    pair.server.tick(12_100.0)
    assert "stopped reading" in pair.server.reason


def test_a_stream_that_is_not_read_does_not_end_a_connection_whose_calls_are_answered() -> None:
    pair = Pair(Http2Limits(stall_ms=1_000, keepalive_ms=10**9))
    pair.client.increment_flow_control_window(10**6)
    pair.server.answer(pair.request(body=b""), HEAD, b"x" * 100_000, TRAILERS)
    for now_ms in range(0, 5_000, 900):
        pair.server.tick(float(now_ms))
        stream = pair.request(body=b"")
        pair.server.answer(stream, HEAD, b"answer", TRAILERS)
        pair.exchange()
        assert pair.answered(stream) == b"answer"
    assert pair.server.unsent_bytes > 0
    assert not pair.server.over


def test_an_error_ends_the_connection_once() -> None:
    pair = Pair()
    pair.server.receive(b"\0\0\0\5\0\0\0\0\1", 0.0)
    assert pair.server.over
    goaway = pair.server.take()
    assert goaway[17:].startswith(b"server push")
    assert int.from_bytes(goaway[13:17], "big") == ErrorCode.PROTOCOL_ERROR
    assert pair.server.receive(b"\0\0\0\5\0\0\0\0\1", 0.0) == []
    assert not pair.server.has_output


@pytest.mark.parametrize("sent", ["headers", "data"])
def test_a_ping_earns_no_strike_if_the_server_has_sent_something_since_the_last(sent: str) -> None:
    pair = Pair(Http2Limits(ping_strikes_max=0))
    stream = pair.request()
    if sent == "data":
        pair.server.send_headers(stream, HEAD)
    pair.client.ping(b"12345678")
    pair.exchange()

    if sent == "data":
        pair.server.send_data(stream, b"part")
    else:
        pair.server.send_headers(stream, HEAD)
    pair.client.ping(b"12345678")
    pair.exchange()
    assert sum(isinstance(each, h2.events.PingAckReceived) for each in pair.client_events) == 2
