"""Invalid HTTP/2 frames, and the responses that they require."""

from __future__ import annotations

import hpack
from hypothesis import strategies as st

from cluster.foundation.http2 import frames
from cluster.foundation.http2.frames import ErrorCode, frame
from cluster.foundation.http2.server.connection import Connection

REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "here")]
ALL = frames.END_HEADERS | frames.END_STREAM


def block(*more: tuple[str, str], headers: list[tuple[str, str]] = REQUEST) -> bytes:
    """A header block that any connection can decode, since it uses no table."""
    return hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*each) for each in [*headers, *more]])


def ending(connection: Connection) -> ErrorCode | None:
    """With which error a connection ended, None while it has not."""
    if not connection.over:
        return None
    data, code = connection.take(), None
    while data:
        length = int.from_bytes(data[:3], "big")
        if data[3] == frames.GOAWAY:
            code = ErrorCode(int.from_bytes(data[13:17], "big"))
        data = data[9 + length :]
    return code


def resets(connection: Connection) -> list[tuple[int, ErrorCode]]:
    """Which streams were reset, and why."""
    data, found = connection.take(), []
    while data:
        length = int.from_bytes(data[:3], "big")
        if data[3] == frames.RST_STREAM:
            found.append((int.from_bytes(data[5:9], "big"), ErrorCode(int.from_bytes(data[9:13], "big"))))
        data = data[9 + length :]
    return found


FRAMES = st.builds(
    frame,
    st.integers(0, 10),
    st.integers(0, 255),
    st.integers(0, 9),
    st.binary(max_size=12) | st.builds(block) | st.builds(lambda value: value.to_bytes(4, "big"), st.integers(0, 2**32 - 1)),
)
