"""Tests that the HPACK decoder agrees with `hpack`, on valid and on damaged header blocks."""

from __future__ import annotations

import random

import hpack
import pytest

from cluster.foundation.http2.compression import Decompressor

NAMES = (b":path", b"authorization", b"grpc-timeout", b"traceparent", b"x" * 130)


def random_block(source: random.Random, encoder: hpack.Encoder) -> bytes:
    """Values recur, so that references reach the oldest entries of the table."""
    if source.random() < 0.02:
        encoder.header_table_size = source.choice((0, 100, 4_095, 4_096, 4_096))
    headers = []
    for _ in range(source.randrange(6)):
        value = b"%d" % source.randrange(40)
        if source.random() < 0.05:
            value = source.randbytes(source.choice((0, 1, 2, 3, 50, 126, 127, 128, 300)))
        headers.append((source.choice(NAMES[: source.choice((4, 4, 5))]), value, source.random() < 0.1))
    return bytes(encoder.encode(headers, huffman=source.random() < 0.5))


def damaged(source: random.Random, block: bytes) -> bytes:
    at = source.randrange(len(block) + 1)
    return block[:at] + source.randbytes(source.randrange(3)) + block[at + source.choice((0, 1, len(block))) :]


def assert_same(decoder: Decompressor, reference: hpack.Decoder, block: bytes) -> bool:
    """Decode a block with both decoders, and return whether it is valid."""
    table = list(reference.header_table.dynamic_entries)
    try:
        expected = [(bytes(name), bytes(value)) for name, value in reference.decode(block, raw=True)]
    except hpack.HPACKError:
        with pytest.raises(ValueError):  # noqa: PT011
            decoder.decode(block)
        return False
    assert decoder.decode(block) == expected
    assert decoder.is_changed or table == list(reference.header_table.dynamic_entries)
    return True


@pytest.mark.parametrize("seed", range(3))
def test_a_long_connection_has_the_headers_and_the_table_of_the_reference(seed: int) -> None:
    source, encoder, decoder, reference = random.Random(seed), hpack.Encoder(), Decompressor(), hpack.Decoder()
    for _ in range(300):
        assert assert_same(decoder, reference, random_block(source, encoder))
        for beyond in (0, 1):
            index = hpack.hpack.encode_integer(61 + len(reference.header_table.dynamic_entries) + beyond, 7)
            index[0] |= 0x80
            assert assert_same(decoder, reference, bytes(index)) != beyond
        assert not decoder.is_changed


def test_a_damaged_block_is_rejected_exactly_if_the_reference_rejects_it() -> None:
    source, valid = random.Random(1), 0
    for _ in range(1_500):
        encoder, decoder, reference = hpack.Encoder(), Decompressor(), hpack.Decoder()
        assert_same(decoder, reference, random_block(source, encoder))
        valid += assert_same(decoder, reference, damaged(source, random_block(source, encoder)))
    assert 300 < valid < 1_200


@pytest.mark.parametrize(
    ("block", "is_valid"),
    [
        pytest.param(hpack.Encoder().encode([(b"x", bytes(range(256)) * 8)]), True, id="every symbol, too large for the table"),
        pytest.param(b"\x01\x80", True, id="an empty string"),
        pytest.param(b"\x01\x81\xff", False, id="a byte of padding"),
        pytest.param(b"\x01\x81\x00", False, id="padding with zeros"),
        pytest.param(b"\x01\x84\xff\xff\xff\xff", False, id="EOS"),
        pytest.param(b"\x3f\xe1\x1f", True, id="the largest table"),
        pytest.param(b"\x3f\xe2\x1f", False, id="a larger table"),
        pytest.param(b"\x82\x20", False, id="a late size update"),
        pytest.param(b"\xff" * 20_000, False, id="an endless integer"),
    ],
)
def test_the_edges_of_the_format(block: bytes, is_valid: bool) -> None:
    assert assert_same(Decompressor(), hpack.Decoder(), block) is is_valid
