"""The client end of an HTTP/2 connection, which sends requests and receives responses. It is sans-I/O; see `endpoint.py`.

Invariants
- The number of open streams never exceeds the server's limit. Further requests wait in FIFO order.
- `StreamReset` with REFUSED_STREAM is reported only for requests that the server has not processed, so they are safe to retry.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from cluster.foundation.http2 import frames
from cluster.foundation.http2.endpoint import Endpoint, Failed, ResponseEnded, Stream, StreamReset
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.headers import HeaderDecoder, Malformed, ResponseHead, response_head
from cluster.foundation.http2.limits import Http2Limits

STREAMS_AT_FIRST: Final = 100
"""The stream limit assumed until the server's SETTINGS arrive. RFC 9113 section 6.5.2 recommends at least this value."""
LOOKS: Final = 5
"""How many times to check for a PING acknowledgement within the keepalive timeout."""
FAREWELL_BYTES_MAX: Final = 200

_AWAITED: Final = ResponseHead((), None, None, 0)
"""A placeholder for response headers that have not arrived yet."""
_HEAD = frames.HEAD
_HTTP1: Final = b"HTTP/"


class ClientConnection(Endpoint[ResponseHead]):
    """The sans-I/O state machine for the client end of one HTTP/2 connection.

    leaving: whether the connection accepts no new requests, after a GOAWAY or because the stream IDs are exhausted.
    farewell: the debug data of a GOAWAY that reported an error.
    """

    def __init__(self, limits: Http2Limits, now_ms: float) -> None:
        headers = HeaderDecoder(limits, response_head)
        super().__init__(limits, headers, {frames.ENABLE_PUSH: 0}, now_ms)
        self._output.insert(0, frames.PREFACE)
        self.leaving = False
        self.farewell = ""
        self._next_id = 1
        self._streams_max = STREAMS_AT_FIRST
        self._waiting: OrderedDict[Stream[ResponseHead], bytes] = OrderedDict()
        """Queued requests and their header blocks. A queued stream has no ID and a send window of zero."""

    @property
    def takes_requests(self) -> bool:
        """Whether `request` may be called."""
        return not (self.leaving or self.over)

    @property
    def is_established(self) -> bool:
        """Whether the server's first SETTINGS frame has arrived."""
        return self._settled

    # -- output ------------------------------------------------------------------------------------------------------

    def request(self, block: bytes, data: bytes | None = None) -> Stream[ResponseHead]:
        """Send a request. `data` is the complete body, or None to leave the stream open for `send_data` and `finish`."""
        if self._waiting or len(self.streams) >= self._streams_max:
            stream = Stream(0, _AWAITED, self._limits.stream_window_bytes, 0)
            self._waiting[stream] = block
        else:
            stream = Stream(0, _AWAITED, self._limits.stream_window_bytes, self._stream_window_out)
            size = -1 if data is None else len(data)
            if (
                0 <= size <= self._window_out
                and size <= stream.window_out
                and size <= self._frame_out
                and len(block) <= self._frame_out
                and not (self._table_update or self._paused)
            ):
                assert data is not None
                self._number(stream)
                self._sent_bytes += size
                self._window_out -= size
                pack = _HEAD.pack
                self._output += (
                    pack(len(block) << 8 | frames.HEADERS, frames.END_HEADERS, stream.id),
                    block,
                    pack(size << 8 | frames.DATA, frames.END_STREAM, stream.id),
                    data,
                )
                stream.last = b""
                self._has_sent = True
                return stream
            self._begin(stream, block)

        if data is not None:
            self.send_data(stream, data)
            self.finish(stream)
        return stream

    def finish(self, stream: Stream[ResponseHead]) -> None:
        """Half-close the stream after its queued data. The response may continue."""
        if not stream.closed and stream.last is None:
            stream.last = b""
            if stream.id and not stream.unsent:
                self._send_last(stream)

    def nudge(self) -> None:
        """Send a frame that has no effect, except that the peer attends to the connection."""
        self._output.append(frames.frame(frames.SETTINGS, 0, 0))

    def on_connection_lost(self) -> list[Stream[ResponseHead]]:
        """Handle the loss of the socket, and return the open streams and the queued requests."""
        waiting = list(self._waiting)
        self._waiting.clear()
        for stream in waiting:
            self._forget(stream)
        return super().on_connection_lost() + waiting

    def _number(self, stream: Stream[ResponseHead]) -> None:
        number = stream.id = self._last_id = self._next_id
        self._next_id = number + 2
        if number > frames.STREAM_ID_MAX - 2:
            self.leaving = self._ending = True  # the stream IDs are exhausted (section 5.1.1)
        self.streams[number] = stream

    def _begin(self, stream: Stream[ResponseHead], block: bytes) -> None:
        self._number(stream)
        self._output.append(self._header_frames(stream, block, end_stream=False))
        self._has_sent = True

    @property
    def _last_of_peer(self) -> int:
        return 0  # server push is disabled

    def _begin_waiting(self) -> None:
        """Send queued requests, up to the server's stream limit."""
        while self._waiting and len(self.streams) < self._streams_max and self.takes_requests:
            stream, block = self._waiting.popitem(last=False)
            stream.window_out = self._stream_window_out
            self._begin(stream, block)
            if stream.unsent:
                self._resume_sending(stream)
            elif stream.last is not None:
                self._send_last(stream)

    def _send_last(self, stream: Stream[ResponseHead]) -> None:
        self._output.append(frames.frame(frames.DATA, frames.END_STREAM, stream.id))

    def _reset(self, stream: Stream[ResponseHead], code: ErrorCode) -> None:
        if stream.id:
            super()._reset(stream, code)
        elif self._waiting.pop(stream, None) is not None:
            self._forget(stream)

    def _forget(self, stream: Stream[ResponseHead]) -> None:
        super()._forget(stream)
        if self._waiting:
            self._begin_waiting()

    # -- time --------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: float, *, is_taking: bool = False) -> None:
        """Run the keepalive checks. A connection without open streams sends no pings."""
        if self._settled and not (self.streams or self.over):
            self.heard_ms = now_ms
            self._pinged_ms = None
        else:
            super().tick(now_ms, is_taking=is_taking)

    def next_tick_ms(self, now_ms: float) -> float:
        """When to call `tick` again."""
        if self.over or self.awaits_peer or not self._settled:
            return now_ms + self._limits.keepalive_timeout_ms / LOOKS
        return self.heard_ms + self._limits.keepalive_ms

    def _is_stuck(self, now_ms: float, is_taking: bool) -> bool:
        """Always False: a server may apply backpressure to a stream, and calls have their own deadlines."""
        return False

    # -- input -------------------------------------------------------------------------------------------------------

    def _greet(self, data: bytes) -> int:
        if _HTTP1.startswith(data[: len(_HTTP1)]):
            if len(data) < len(_HTTP1):
                self._needed_bytes = len(_HTTP1)
                return -1
            raise Failed(
                ErrorCode.HTTP_1_1_REQUIRED,
                f"the server speaks HTTP/1.1, not gRPC, and responded: {_readable(data.splitlines()[0])}",
            )
        if data[0]:  # the high byte of the frame length, which is 0 for any SETTINGS frame
            raise Failed(ErrorCode.PROTOCOL_ERROR, "the server does not speak HTTP/2")
        return 0

    def _on_settings(self, flags: int, number: int, payload: bytes) -> None:
        if not (self._settled or flags & frames.ACK):
            self._streams_max = frames.STREAM_ID_MAX  # unlimited unless the settings specify a limit
        super()._on_settings(flags, number, payload)
        self._begin_waiting()

    def _set(self, name: int, value: int) -> None:
        if name == frames.MAX_CONCURRENT_STREAMS:
            self._streams_max = value
        else:
            super()._set(name, value)

    def _on_block(self, number: int, block: bytes, ends: bool) -> None:
        """Handle a complete header block: the headers or trailers of a response."""
        stream = self.streams.get(number)
        if stream is None:
            self._headers.decode(block)  # keeps the HPACK table in sync
            self._on_late_frame(number, None, "HEADERS")
            return

        try:
            head = self._headers.known.get(block) or self._headers.head(block)
        except Malformed:
            self._reset_by_rule(stream, ErrorCode.PROTOCOL_ERROR)
            return

        is_first = stream.head is _AWAITED
        is_interim = head.status // 100 == 1  # the final response follows (section 8.1)
        if bool(head.status) is not is_first or not (is_first or ends) or (is_interim and ends):
            self._reset_by_rule(stream, ErrorCode.PROTOCOL_ERROR)
        elif is_interim:
            self._count_idle_frame()
        else:
            if is_first:
                stream.head = head
            if ends:
                self._events.append(ResponseEnded(stream, head))
                self._conclude(stream)

    def _on_data(self, stream: Stream[ResponseHead], data: bytes, flow_bytes: int, ended: bool) -> None:
        if stream.head is _AWAITED:
            self._reset_by_rule(stream, ErrorCode.PROTOCOL_ERROR)
            return
        super()._on_data(stream, data, flow_bytes, ended)
        if ended and not stream.closed:
            self._conclude(stream)

    def _conclude(self, stream: Stream[ResponseHead]) -> None:
        """Close a stream whose response is complete, and discard any unsent part of the request."""
        if stream.last is None or stream.unsent:
            self._reset(stream, ErrorCode.CANCEL)
        else:
            self._forget(stream)

    def _on_goaway(self, payload: bytes) -> None:
        """Handle GOAWAY. The server still processes the streams up to the last stream ID in the frame."""
        self._count_idle_frame()
        last = int.from_bytes(payload[:4], "big") & frames.STREAM_ID_MAX
        if int.from_bytes(payload[4:8], "big") != ErrorCode.NO_ERROR:
            self.farewell = _readable(payload[8:]) or "an error"
        self.leaving = self._ending = True
        unseen = [stream for number, stream in self.streams.items() if number > last] + list(self._waiting)
        self._waiting.clear()
        for stream in unseen:
            self._events.append(StreamReset(stream, ErrorCode.REFUSED_STREAM))
            self._forget(stream)
        if not self.streams:
            self._end("")


def _readable(text: bytes) -> str:
    """Truncate and sanitize text from the peer for use in an error message."""
    return "".join(each if each.isprintable() else "?" for each in text[:FAREWELL_BYTES_MAX].decode("latin-1"))
