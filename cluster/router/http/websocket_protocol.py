"""The sans-I/O server side of WebSockets (RFC 6455): the handshake and message framing, built on the `websockets` library.

Only text messages are accepted, and no extensions. Compression would double the CPU time for small frames and triple a
connection's memory.

Invariant: a connection never buffers more than one message of the maximum size, however the message is fragmented.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from typing import Final

from websockets.datastructures import Headers
from websockets.exceptions import PayloadTooBig
from websockets.frames import CloseCode, Frame, Opcode, apply_mask  # type: ignore[attr-defined]
from websockets.http11 import Request
from websockets.protocol import State
from websockets.server import ServerProtocol
from websockets.typing import Subprotocol

from cluster.errors import InvalidRequest, TooLarge

FRAMES_MAX: Final = 4096
"""The limit per socket read.

Real operations are too long to reach it, but empty frames could block the node for half a second.
"""

_FIN: Final = 0x80
"""The bit that marks the last frame of a message."""
_WHOLE_TEXT: Final = int(_FIN | Opcode.TEXT)
"""The first byte of a frame that holds a whole text message."""
_MASKED: Final = 0x80
_MASK_BYTES: Final = 4

_log: Final = logging.getLogger(__name__)
_log.setLevel(logging.WARNING)  # at lower levels it logs frames, and a session's first frame contains a token


def accept(headers: Sequence[tuple[bytes, bytes]], subprotocol: str) -> bytes:
    """Build the handshake response that upgrades an HTTP/1.1 request to a WebSocket. Raises InvalidRequest."""
    protocol = ServerProtocol(subprotocols=[Subprotocol(subprotocol)], logger=_log)
    extra_headers = Headers([(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers])
    response = protocol.accept(Request("/", extra_headers))
    if protocol.handshake_exc is not None:
        raise InvalidRequest(f"invalid WebSocket handshake for {subprotocol}: {protocol.handshake_exc}")
    return response.serialize()


def frame(opcode: Opcode, payload: bytes) -> bytes:
    """Encode an unfragmented server message. It is hand-written because the library is three times slower."""
    size = len(payload)
    first = _FIN | opcode
    if size < 126:
        return b"%c%c%b" % (first, size, payload)
    if size < 1 << 16:
        return b"%c\x7e%b%b" % (first, size.to_bytes(2, "big"), payload)
    return b"%c\x7f%b%b" % (first, size.to_bytes(8, "big"), payload)


class FrameParser:
    """A parser for the WebSocket frames that a client sends on one connection after the handshake.

    Nearly every frame is a whole text message that arrives in one read. The parser unmasks such a frame itself, and passes all
    others to the library, which validates them.

    message_bytes_max: the size limit of one message.
    has_answers: whether the library has had input since the last call of `answers`. Only such input changes `held_bytes` or
    `is_closed`.
    violation: the close code for a malformed frame (RFC 6455, section 7.4.1), or None if there has been none.
    """

    __slots__ = (
        "_fragmented",
        "_header",
        "_message",
        "_message_bytes_max",
        "_missing",
        "_protocol",
        "_stopped",
        "has_answers",
        "violation",
    )

    def __init__(self, message_bytes_max: int) -> None:
        self._message_bytes_max = message_bytes_max
        self._message = bytearray()
        self._header = b""
        """The start of a frame whose length has not arrived yet."""
        self._missing = 0
        """The bytes that the library still needs to complete its current frame."""
        self._fragmented = False
        self._stopped = False
        """Whether the client has closed the connection or violated the protocol."""
        self.has_answers = False
        self.violation: CloseCode | None = None
        self._protocol = ServerProtocol(state=State.OPEN, max_size=message_bytes_max, logger=_log)

    def __del__(self) -> None:
        """Break the library's reference cycles, however the connection ends."""
        self._protocol.parser.close()
        self._protocol.parser_exc = None

    @property
    def held_bytes(self) -> int:
        """The buffered bytes of an incomplete message."""
        return len(self._message) + len(self._protocol.reader.buffer)

    @property
    def is_closed(self) -> bool:
        """Whether the client has sent a Close frame."""
        return self._protocol.close_rcvd is not None

    @property
    def close_code(self) -> int:
        """The status code of the client's Close frame, or 0 if it has not sent one."""
        return self._protocol.close_rcvd.code if self._protocol.close_rcvd is not None else 0

    def receive(self, data: bytes) -> Iterator[bytes]:
        """Yield the messages that `data` completes. Raises InvalidRequest or TooLarge, after which input is ignored."""
        if self._header:
            data = self._header + data
            self._header = b""

        at = 0
        size = len(data)
        frames = 0
        while at < size and not self._stopped:
            if not self._missing:
                if (frames := frames + 1) > FRAMES_MAX:
                    self._stopped = True
                    raise InvalidRequest(f"more than {FRAMES_MAX} frames arrived in one read")
                if (bounds := _payload_bounds(data, at)) is None:
                    self._header = data[at:]
                    return
                start, end = bounds
                is_whole = data[at] == _WHOLE_TEXT and data[at + 1] & _MASKED and end <= size
                if is_whole and end - start <= self._message_bytes_max and not self._fragmented:
                    message = apply_mask(data[start:end], data[start - _MASK_BYTES : start])
                    yield message if message.isascii() else self._validate_utf8(message)
                    at = end
                    continue
                self._missing = end - at

            part = data[at : at + self._missing]
            at += len(part)
            self._missing -= len(part)
            yield from self._parse(part)

    def _parse(self, part: bytes) -> Iterator[bytes]:
        """Pass all or part of one frame to the library, and yield the message if the frame completes one."""
        protocol = self._protocol
        protocol.receive_data(part)
        self.has_answers = True
        self._stopped = protocol.parser_exc is not None or self.is_closed
        for each in protocol.events_received():
            assert isinstance(each, Frame), "the handshake is over"
            if (message := self._assemble_message(each)) is not None:
                yield self._validate_utf8(message)
        if isinstance(protocol.parser_exc, PayloadTooBig):
            raise TooLarge(f"a frame must be at most {self._message_bytes_max} bytes", limit="frame_bytes_max")
        if protocol.parser_exc is not None:
            is_bad_text = isinstance(protocol.parser_exc, UnicodeDecodeError)
            self.violation = CloseCode.INVALID_DATA if is_bad_text else CloseCode.PROTOCOL_ERROR
            raise InvalidRequest(f"invalid WebSocket frame: {protocol.parser_exc}")

    def _validate_utf8(self, message: bytes) -> bytes:
        """Return a message if it is valid UTF-8. The JSON decoder does not check the parts that it skips."""
        try:
            message.decode()
        except UnicodeDecodeError as error:
            self.violation = CloseCode.INVALID_DATA
            raise InvalidRequest(f"cannot decode the frame: {error}") from None
        return message

    def _assemble_message(self, part: Frame) -> bytes | None:
        """Add a frame to the current message, and return the message if it is complete."""
        if part.opcode is Opcode.BINARY:
            raise InvalidRequest("binary frames are not supported: send text frames")
        if part.opcode not in (Opcode.TEXT, Opcode.CONT):
            return None
        self._message += part.data
        self._fragmented = not part.fin
        if self._fragmented:
            return None
        message = bytes(self._message)
        self._message.clear()
        return message

    def answers(self) -> bytes:
        """The protocol's automatic replies: Pong frames, and the echo of the client's Close frame."""
        self.has_answers = False
        return b"".join(self._protocol.data_to_send())


def _payload_bounds(data: bytes, at: int) -> tuple[int, int] | None:
    """Return the start and end of the payload of the frame at `at`, or None if its length has not arrived yet."""
    start = at + 2
    if start > len(data):
        return None
    second = data[at + 1]
    length = second & 0x7F
    if length >= 126:
        start += 2 if length == 126 else 8
        if start > len(data):
            return None
        length = int.from_bytes(data[at + 2 : start], "big")
    if second & _MASKED:
        start += _MASK_BYTES
    return start, start + length
