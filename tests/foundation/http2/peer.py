"""A test peer for the HTTP/2 server: an `h2` client that is connected to the server core without sockets."""

from __future__ import annotations

import h2.config
import h2.connection
import h2.events

from cluster.foundation.http2.endpoint import DataReceived, Event, RequestReceived, Stream
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.server.connection import Connection

REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "here"), ("te", "trailers")]
HEAD = b"\x88" + literal(b"content-type", b"text/plain")


class Pair:
    """A client and a server that are connected in memory, without delay.

    events: the events that the server's application received.
    """

    def __init__(self, limits: Http2Limits | None = None, *, now_ms: float = 0.0) -> None:
        self.now_ms = now_ms
        self.server = Connection(limits or Http2Limits(), now_ms)
        config = h2.config.H2Configuration(client_side=True, header_encoding=None, validate_outbound_headers=False)
        self.client = h2.connection.H2Connection(config)
        self.client.initiate_connection()
        self.events: list[Event] = []
        self.client_events: list[h2.events.Event] = []
        self.exchange()

    def exchange(self) -> None:
        """Carry bytes both ways until nobody has any."""
        while True:
            sent = self.client.data_to_send()
            if sent:
                self.events += self.server.receive(sent, self.now_ms)
            answered = self.server.take() if self.server.has_output else b""
            if answered:
                self.client_events += self.client.receive_data(answered)
            if not sent and not answered:
                return

    def request(self, headers: list[tuple[str, str]] | None = None, body: bytes | None = None) -> Stream:
        """Send a request; returns the server's side of it. body: None leaves the stream open."""
        number = self.client.get_next_available_stream_id()
        self.client.send_headers(number, headers or REQUEST, end_stream=body == b"")
        if body:
            self.client.send_data(number, body, end_stream=True)
        self.exchange()
        (stream,) = [each.stream for each in self.events if isinstance(each, RequestReceived) and each.stream.id == number]
        return stream

    def body_of(self, stream: Stream) -> bytes:
        """What the server's application was given of a request's body."""
        return b"".join(each.data for each in self.events if isinstance(each, DataReceived) and each.stream is stream)

    def answered(self, stream: Stream) -> bytes:
        """The body that the client received."""
        found = [
            each for each in self.client_events if isinstance(each, h2.events.DataReceived) and each.stream_id == stream.id
        ]
        return b"".join(each.data for each in found)

    def ended(self, stream: Stream) -> bool:
        """Whether the client saw the end of the response."""
        return any(isinstance(each, h2.events.StreamEnded) and each.stream_id == stream.id for each in self.client_events)
