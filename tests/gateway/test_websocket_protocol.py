"""Tests for WebSocket framing, against a reference library."""

from __future__ import annotations

import pytest
from websockets.frames import Frame, Opcode

from cluster.gateway.websocket_protocol import frame


@pytest.mark.parametrize("size", [0, 1, 125, 126, 127, 65_535, 65_536, 100_000])
def test_a_frame_is_that_of_the_library(size: int) -> None:
    for opcode in (Opcode.TEXT, Opcode.PING, Opcode.CLOSE) if size <= 125 else (Opcode.TEXT,):
        assert frame(opcode, b"x" * size) == Frame(opcode, b"x" * size).serialize(mask=False)
