"""Tests for the client side of an HTTP/2 connection, against an independent server implementation."""

from __future__ import annotations

from typing import Any

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.settings
import pytest

from cluster.foundation.http2 import frames
from cluster.foundation.http2.client.connection import STREAMS_AT_FIRST, ClientConnection
from cluster.foundation.http2.endpoint import DataReceived, Event, ResponseEnded, Stream, StreamDrained, StreamReset
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.limits import Http2Limits
from tests.foundation.http2.client.responses import ANSWER, HEAD, TRAILERS


class Pair:
    """A client and a server of `h2` that hear each other at once. events: what the client's application was told."""

    def __init__(self, limits: Http2Limits | None = None, **settings: int) -> None:
        self.now_ms = 0.0
        self.client = ClientConnection(limits or Http2Limits(), 0.0)
        self.server = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        values = {h2.settings.SettingCodes[name]: value for name, value in settings.items()}
        self.server.local_settings = h2.settings.Settings(client=False, initial_values=values)
        self.server.initiate_connection()
        self.events: list[Event] = []
        self.told: list[h2.events.Event] = []
        self.exchange()

    def exchange(self) -> None:
        """Carry bytes both ways until nobody has any."""
        while True:
            self.events += self.client.take_events()
            sent = self.client.take() if self.client.has_output else b""
            if sent:
                self.told += self.server.receive_data(sent)
            answered = self.server.data_to_send()
            if answered:
                self.events += self.client.receive(answered, self.now_ms)
            if not sent and not answered:
                return

    def answer(self, number: int, data: bytes = b"", trailers: Any = TRAILERS) -> None:
        """A whole response."""
        self.server.send_headers(number, ANSWER)
        self.server.send_data(number, data)
        self.server.send_headers(number, trailers, end_stream=True)
        self.exchange()

    def received(self, number: int) -> bytes:
        """The body that the server got."""
        found = [each for each in self.told if isinstance(each, h2.events.DataReceived) and each.stream_id == number]
        return b"".join(each.data for each in found)

    def of(self, stream: Stream[Any], kind: type[Any]) -> list[Any]:
        return [each for each in self.events if isinstance(each, kind) and each.stream is stream]

    def requests(self) -> list[int]:
        """The streams that the server knows of, in their order."""
        return [each.stream_id for each in self.told if isinstance(each, h2.events.RequestReceived)]


def test_a_request_goes_out_and_its_response_comes_back() -> None:
    pair = Pair()
    stream = pair.client.request(HEAD, b"question")
    pair.exchange()
    assert pair.received(1) == b"question"
    assert any(isinstance(each, h2.events.StreamEnded) for each in pair.told)
    pair.answer(1, b"answer")
    (data,), (ended,) = pair.of(stream, DataReceived), pair.of(stream, ResponseEnded)
    assert (data.data, stream.head.status, ended.trailers.headers) == (b"answer", 200, ((b"grpc-status", b"0"),))
    assert pair.client.streams == {}


def test_equal_trailers_are_decoded_once() -> None:
    pair = Pair()
    ended = []
    for number in (1, 3, 5):
        stream = pair.client.request(HEAD, b"")
        pair.exchange()
        pair.answer(number)
        ended += pair.of(stream, ResponseEnded)
    assert ended[1].trailers is ended[2].trailers


@pytest.mark.parametrize("whole", [True, False])
def test_a_large_body_waits_for_the_windows_of_the_server(whole: bool) -> None:
    pair = Pair()
    body = bytes(range(256)) * 2000
    stream = pair.client.request(HEAD, body if whole else None)
    if not whole:
        pair.client.send_data(stream, body)
    pair.exchange()
    assert len(pair.received(1)) == 65_535
    while pair.client.unsent_bytes:
        pair.server.acknowledge_received_data(65_535, 1)
        pair.exchange()
    assert pair.received(1) == body
    assert any(isinstance(each, h2.events.StreamEnded) for each in pair.told) is whole
    assert len(pair.of(stream, StreamDrained)) == (not whole)


def test_messages_go_both_ways_on_an_open_stream() -> None:
    pair = Pair()
    stream = pair.client.request(HEAD)
    pair.exchange()
    pair.server.send_headers(1, ANSWER)
    for word in (b"one", b"two"):
        pair.client.send_data(stream, word)
        pair.exchange()
        pair.server.send_data(1, word)
        pair.exchange()
    assert (pair.received(1), [each.data for each in pair.of(stream, DataReceived)]) == (b"onetwo", [b"one", b"two"])
    pair.client.finish(stream)
    pair.exchange()
    assert 1 in pair.client.streams, "the server may go on"
    pair.server.end_stream(1)
    pair.exchange()
    assert pair.client.streams == {}


def test_a_response_before_the_end_of_the_request_ends_the_stream() -> None:
    pair = Pair()
    stream = pair.client.request(HEAD)
    pair.client.send_data(stream, b"x" * 100_000)
    pair.exchange()
    pair.answer(1)
    (reset,) = [each for each in pair.told if isinstance(each, h2.events.StreamReset)]
    assert reset.error_code == h2.errors.ErrorCodes.CANCEL
    assert (pair.client.streams, pair.client.unsent_bytes) == ({}, 0)


def test_no_more_streams_are_open_than_the_server_allows() -> None:
    pair = Pair(MAX_CONCURRENT_STREAMS=2)
    streams = [pair.client.request(HEAD, b"%d" % number) for number in range(6)]
    pair.client.reset(streams[3], ErrorCode.CANCEL)  # it has not left, so the server never hears of it
    pair.exchange()
    assert pair.requests() == [1, 3]
    for number in (1, 3, 5, 7, 9):
        pair.answer(number)
    assert pair.requests() == [1, 3, 5, 7, 9]
    assert [pair.received(number) for number in (1, 3, 5, 7, 9)] == [b"0", b"1", b"2", b"4", b"5"]
    assert [len(pair.of(stream, ResponseEnded)) for stream in streams] == [1, 1, 1, 0, 1, 1]


def test_data_written_to_a_queued_stream_is_sent_when_it_opens() -> None:
    pair = Pair(MAX_CONCURRENT_STREAMS=1)
    first, second = pair.client.request(HEAD, b""), pair.client.request(HEAD)
    pair.client.send_data(second, b"x" * 100_000)
    pair.client.reset(first, ErrorCode.CANCEL)
    pair.exchange()
    pair.server.increment_flow_control_window(100_000)
    pair.server.increment_flow_control_window(100_000, 3)
    pair.exchange()
    assert pair.received(3) == b"x" * 100_000
    assert pair.of(second, StreamDrained), "whoever waits for it is told"


def test_a_limited_number_of_requests_is_sent_before_the_server_settings_arrive() -> None:
    client = ClientConnection(Http2Limits(), 0.0)
    for _ in range(STREAMS_AT_FIRST + 50):
        client.request(HEAD, b"")
    assert len(client.streams) == STREAMS_AT_FIRST
    client.receive(frames.settings({}), 0.0)
    assert len(client.streams) == STREAMS_AT_FIRST + 50


def test_a_draining_server_finishes_accepted_streams_and_the_rest_are_retryable() -> None:
    pair = Pair()
    streams = [pair.client.request(HEAD, b"") for _ in range(3)]
    pair.exchange()
    pair.events += pair.client.receive(frames.goaway(3, 0), 0.0)
    assert (pair.client.takes_requests, pair.client.over) == (False, False)
    assert pair.of(streams[2], StreamReset) == [StreamReset(streams[2], ErrorCode.REFUSED_STREAM)]
    pair.answer(1)
    pair.answer(3)
    assert all(pair.of(stream, ResponseEnded) for stream in streams[:2])
    assert (pair.client.over, pair.client.reason) == (True, "")


def test_a_connection_with_exhausted_stream_ids_accepts_no_more_requests() -> None:
    client = ClientConnection(Http2Limits(), 0.0)
    client._next_id = frames.STREAM_ID_MAX - 2
    client.request(HEAD, b"")
    assert client.takes_requests
    assert client.request(HEAD, b"").id == frames.STREAM_ID_MAX
    assert not client.takes_requests


def test_a_reset_reports_its_reason() -> None:
    pair = Pair()
    stream = pair.client.request(HEAD, b"")
    pair.exchange()
    pair.server.reset_stream(1, ErrorCode.ENHANCE_YOUR_CALM)
    pair.exchange()
    assert pair.of(stream, StreamReset) == [StreamReset(stream, ErrorCode.ENHANCE_YOUR_CALM)]


def test_interim_responses_are_skipped() -> None:
    pair = Pair()
    stream = pair.client.request(HEAD, b"")
    pair.exchange()
    pair.server.send_headers(1, [(":status", "103"), ("link", "x")])
    pair.answer(1, b"answer")
    assert (stream.head.status, len(pair.of(stream, ResponseEnded))) == (200, 1)


def test_a_silent_server_is_pinged_while_a_call_waits() -> None:
    pair = Pair(Http2Limits(keepalive_ms=1_000, keepalive_timeout_ms=500))
    client = pair.client
    for now_ms in (5_000.0, 10_000.0):  # nobody waits
        client.tick(now_ms)
        assert not client.has_output
    client.request(HEAD)
    client.take()
    client.tick(10_900.0)
    assert not client.has_output
    client.tick(11_000.0)
    assert client.has_output
    assert client.next_tick_ms(11_000.0) <= 11_100.0, "the answer is looked for several times"
    pair.now_ms = 11_200.0
    pair.exchange()  # it answers
    assert client.next_tick_ms(11_200.0) == 12_200.0
    client.tick(12_200.0)
    client.take()
    client.tick(12_699.0)
    assert not client.over
    client.tick(12_700.0)
    assert (client.over, "keepalive ping" in client.reason) == (True, True)


@pytest.mark.parametrize("body", [b"whole", None])
def test_a_server_may_ping_after_each_request(body: bytes | None) -> None:
    pair = Pair(Http2Limits(ping_strikes_max=0))
    for _ in range(3):
        pair.client.request(HEAD, body)
        pair.exchange()
        pair.server.ping(b"12345678")
        pair.exchange()
    assert sum(isinstance(each, h2.events.PingAckReceived) for each in pair.told) == 3
