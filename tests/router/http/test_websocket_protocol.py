"""Tests for WebSocket framing, against a reference library."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.server import ServerProtocol

from cluster.errors import InvalidRequest, TooLarge
from cluster.router.http.websocket_protocol import FrameParser, frame


@pytest.mark.parametrize("size", [0, 1, 125, 126, 127, 65_535, 65_536, 100_000])
def test_frames_match_those_of_the_library(size: int) -> None:
    for opcode in (Opcode.TEXT, Opcode.PING, Opcode.CLOSE) if size <= 125 else (Opcode.TEXT,):
        assert frame(opcode, b"x" * size) == Frame(opcode, b"x" * size).serialize(mask=False)


BYTES_MAX = 300
NESTED_FRAME = b"\xe1\x81\x82" + bytes(4) + b"{}"
"""Valid UTF-8 that is also a masked text frame, from its second byte on."""


def masked(opcode, payload, *, fin=True):
    return Frame(opcode, payload, fin).serialize(mask=True)


_texts = st.sampled_from([b"", b"{}", b"a" * 125, b"b" * 126, b"c" * BYTES_MAX, NESTED_FRAME])
_valid = st.one_of(
    _texts.map(lambda text: masked(Opcode.TEXT, text)),
    _texts.map(
        lambda text: masked(Opcode.TEXT, text[:1], fin=False) + masked(Opcode.PING, b"") + masked(Opcode.CONT, text[1:])
    ),
)
ENDINGS = {
    "valid": b"",
    "closed": masked(Opcode.CLOSE, b""),
    "unmasked": frame(Opcode.TEXT, b"{}"),
    "unfinished message": masked(Opcode.TEXT, b"", fin=False),
    "reserved bit": b"\xc1" + masked(Opcode.TEXT, b"{}")[1:],
    "too long": masked(Opcode.TEXT, b"d" * (BYTES_MAX + 1)),
    "64-bit length": b"\x81\xff" + (2).to_bytes(8) + bytes(4) + b"{}",
}


def parsed_by_library(data):
    protocol = ServerProtocol(state=State.OPEN, max_size=BYTES_MAX)
    protocol.receive_data(data)
    messages, message = [], b""
    for each in protocol.events_received():
        if each.opcode in (Opcode.TEXT, Opcode.CONT):
            message += each.data
            if each.fin:
                messages, message = [*messages, message], b""
    return messages, protocol.parser_exc is not None, b"".join(protocol.data_to_send())


@pytest.mark.parametrize("ending", ENDINGS)
@given(st.lists(_valid, max_size=4), st.sets(st.integers(0, 400), max_size=6) | st.just(range(400)))
def test_input_is_parsed_as_by_the_library_however_it_is_split(ending, frames, cuts):
    data = b"".join([*frames, ENDINGS[ending], masked(Opcode.TEXT, b"last")])
    incoming, messages, failed = FrameParser(BYTES_MAX), [], False
    for start, end in pairwise([0, *sorted(cuts), None]):
        try:
            messages.extend(incoming.receive(data[start:end]))
        except (InvalidRequest, TooLarge):
            failed = True
    assert (messages, failed, incoming.answers()) == parsed_by_library(data)


def test_whole_frames_bypass_the_library_again_after_a_split_frame():
    incoming, data = FrameParser(BYTES_MAX), masked(Opcode.TEXT, b"{}")
    assert [*incoming.receive(data[:3]), *incoming.receive(data[3:])] == [b"{}"]
    incoming.answers()
    assert list(incoming.receive(data + data)) == [b"{}", b"{}"]
    assert not incoming.has_answers
