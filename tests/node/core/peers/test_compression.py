"""Tests that large frames between nodes are compressed if the peer supports it."""

from __future__ import annotations

import os

import pytest
import zstandard

from cluster.node.core.peers.compression import BYTES_MAX, BYTES_MIN, compress, decompress
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import COMPRESSED, FrameDecoder, frame_header

PLAIN = b'{"text":"hello"}' * (BYTES_MIN // 16)


def decoder(*, takes_compressed: bool = True) -> FrameDecoder:
    made = FrameDecoder(BYTES_MAX)
    made.takes_compressed = takes_compressed
    return made


def test_a_large_frame_is_compressed_and_round_trips() -> None:
    packed = compress(PLAIN)
    assert packed is not None
    assert len(packed) < len(PLAIN) / 4
    assert decoder().feed(frame_header(packed, COMPRESSED) + packed + frame_header(b"next") + b"next") == [PLAIN, b"next"]


@pytest.mark.parametrize("frame", [os.urandom(BYTES_MIN), bytes(BYTES_MAX + 1)])
def test_a_frame_that_is_incompressible_or_slow_to_compress_is_sent_uncompressed(frame: bytes) -> None:
    assert compress(frame) is None


@pytest.mark.parametrize(
    "sent",
    [
        b"no compressed frame",
        zstandard.compress(PLAIN)[:-1],
        zstandard.compress(PLAIN) + b"more",
        zstandard.compress(bytes(BYTES_MAX + 1)),
        zstandard.ZstdCompressor(write_content_size=False).compress(PLAIN),
        zstandard.compress(b""),
    ],
    ids=["garbage", "cut", "longer", "too large", "of unknown size", "empty"],
)
def test_an_invalid_compressed_frame_ends_the_connection(sent: bytes) -> None:
    assert decompress(sent) is None
    receiving = decoder()
    assert receiving.feed(frame_header(b"first") + b"first" + frame_header(sent, COMPRESSED) + sent) == [b"first"]
    assert receiving.failure is Refusal.MALFORMED


def test_nothing_is_decompressed_before_the_handshake() -> None:
    packed = zstandard.compress(PLAIN)
    receiving = decoder(takes_compressed=False)
    assert receiving.feed(frame_header(packed, COMPRESSED) + packed) == []
    assert receiving.failure is Refusal.FRAME_TOO_LARGE
