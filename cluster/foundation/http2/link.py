"""The adapter between a sans-I/O HTTP/2 connection and an asyncio transport.

All data from one read is handled together, and all output from one event-loop iteration is sent in one write.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from abc import abstractmethod
from typing import Any, Final

from cluster.foundation.http2.endpoint import Endpoint, Event, Stream
from cluster.foundation.http2.messages import MessageReader

WRITE_BUFFER_BYTES: Final = 1024 * 1024
"""The high-water mark of the transport's write buffer. Above it, DATA frames are held back."""
TCP_INFO: Final = struct.Struct("=120xQ16xI")
"""Extracts `tcpi_bytes_acked` and `tcpi_notsent_bytes` from Linux's `struct tcp_info`."""


class Link(asyncio.Protocol):
    """An asyncio protocol that drives one sans-I/O HTTP/2 connection. It is the base class for the client and the server."""

    def __init__(self, connection: Endpoint[Any], loop: asyncio.AbstractEventLoop) -> None:
        self.connection = connection
        self.loop = loop
        self._transport: asyncio.Transport
        self._encrypted = False
        self._writing = False
        self._taken_bytes = 0
        self._written_bytes = 0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Configure the transport and schedule the initial output."""
        self._transport = transport
        self._encrypted = transport.get_extra_info("ssl_object") is not None
        transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)
        self.wants_to_write()

    def data_received(self, data: bytes) -> None:
        """Feed received bytes to the connection and dispatch its events."""
        self._handle(self.connection.receive(data, self.loop.time() * 1000))

    def pause_writing(self) -> None:
        """Hold back DATA frames while the write buffer is full."""
        self.connection.pause()

    def resume_writing(self) -> None:
        """Resume sending DATA frames."""
        self._handle(self.connection.resume())

    def wants_to_write(self) -> None:
        """Schedule a write for the end of this event-loop iteration."""
        if not self._writing:
            self._writing = True
            self.loop.call_soon(self._write)

    def let_come(self, stream: Stream[Any], reader: MessageReader | None) -> None:
        """Replenish a stream's window after its complete messages have been read, by at least the rest of a partial message."""
        held = reader.size if reader is not None else 0
        if stream.unread > held:
            self.connection.note_consumed(stream, stream.unread - held)
        if reader is not None and reader.lacks:
            self.connection.expect(stream, reader.lacks)
        self.wants_to_write()

    def tick(self) -> None:
        """Run the connection's keepalive and stall checks."""
        is_taking = self.connection.awaits_peer and self._is_taking()
        self.connection.tick(self.loop.time() * 1000, is_taking=is_taking)
        if self.connection.has_output or self.connection.abandoned:
            self.wants_to_write()

    def abort(self) -> None:
        """Close the connection immediately."""
        self._write()
        if self._encrypted:
            self._transport.abort()  # `close` would wait for the peer's TLS close_notify
        else:
            self._transport.close()

    def _is_taking(self) -> bool:
        """Whether the peer is reading buffered output. If the kernel counts nothing, the transport's buffer shows it."""
        before = self._taken_bytes
        self._taken_bytes, is_taking = taken_since(self._transport, before)
        if self._taken_bytes:  # other systems lack TCP_INFO, and gVisor fills it with zeros
            return is_taking
        waiting = self._transport.get_write_buffer_size()
        self._taken_bytes = self._written_bytes - waiting
        return waiting > 0 and self._taken_bytes > before

    def _write(self) -> None:
        self._writing = False
        closing = self._transport.is_closing()
        if self.connection.has_output and not closing:
            data = self.connection.take()
            self._written_bytes += len(data)
            self._transport.write(data)
        if self.connection.abandoned:
            self._transport.abort()  # `close` would wait for the peer to read everything
        elif self.connection.over and not closing:
            self._transport.close()

    @abstractmethod
    def _handle(self, events: list[Event]) -> None:
        """Dispatch events to the owners of their streams."""


def taken_since(transport: asyncio.Transport, before: int) -> tuple[int, bool]:
    """Return the bytes that the peer has acknowledged, and whether that exceeds `before` while more data is pending.

    The kernel can buffer megabytes that asyncio does not count. Its buffer can also be briefly empty if the peer is fast.
    """
    try:
        found = transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
        taken, waiting = TCP_INFO.unpack(found)
    except (AttributeError, OSError, ValueError, struct.error):  # not Linux, or closed, for which uvloop raises ValueError
        return 0, False
    return taken, taken > before and (waiting > 0 or transport.get_write_buffer_size() > 0)
