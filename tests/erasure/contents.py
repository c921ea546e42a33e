"""Reads files as a forensic examiner would: decompressed, and with their deleted and overwritten entries."""

from __future__ import annotations

from contextlib import suppress
from io import BytesIO

import zstandard

ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
LOG_BLOCK_BYTES = 32 * 1024
LOG_HEADER_BYTES = 7
FOOTER_BYTES = 53
TABLE_MAGIC = bytes.fromhex("f7cff485b741e288")
RANGE_DELETIONS = b"rocksdb.range_del"


def contents_of(path):
    """Return a file's bytes, followed by whatever can be decoded from them."""
    raw = path.read_bytes()
    if raw.endswith(TABLE_MAGIC):
        return b"".join([raw, *_table_entries(raw)])
    if path.suffix in (".log", ".wal") or path.name.startswith("MANIFEST"):
        return _without_block_headers(raw)
    return b"".join([raw, *_zstd_frames(raw)])


def _without_block_headers(raw):
    """Join the records that RocksDB has divided between the blocks of a log."""
    return b"".join(raw[at + LOG_HEADER_BYTES : at + LOG_BLOCK_BYTES] for at in range(0, len(raw), LOG_BLOCK_BYTES))


def _zstd_frames(raw):
    at = -1
    while (at := raw.find(ZSTD_MAGIC, at + 1)) >= 0:
        with suppress(zstandard.ZstdError):  # the magic number may occur by chance
            yield _from_zstd(raw[at:])


def _table_entries(raw):
    """Yield the keys and values of a table file. RocksDB's own readers would omit the deleted ones."""
    footer = BytesIO(raw[-FOOTER_BYTES + 1 :])
    meta_blocks = _block(raw, footer)
    index = _block(raw, footer)
    yield index.getvalue()

    blocks = [_block(raw, BytesIO(value)) for key, value in _entries(meta_blocks) if key == RANGE_DELETIONS]
    while index.tell() < len(index.getbuffer()):
        assert _varint(index) == 0, "the keys of an index share no prefix"
        index.read(_varint(index))
        blocks.append(_block(raw, index))
    for block in blocks:
        for entry in _entries(block):
            yield from entry


def _block(raw, handle):
    """Return the entries of the block that `handle` locates, still encoded."""
    start = _varint(handle)
    end = start + _varint(handle)
    body = raw[start:end]
    if compression := raw[end]:
        stream = BytesIO(body)
        _varint(stream)  # the decompressed size
        body = {4: _from_lz4, 7: _from_zstd}[compression](stream.read())
    restarts = int.from_bytes(body[-4:], "little")
    return BytesIO(body[: -4 * (restarts + 1)])


def _entries(block):
    key = b""
    while block.tell() < len(block.getbuffer()):
        shared, own, value_bytes = (_varint(block) for _ in range(3))
        key = key[:shared] + block.read(own)
        yield key, block.read(value_bytes)


def _varint(stream):
    [byte] = stream.read(1)
    return byte if byte < 0x80 else byte & 0x7F | _varint(stream) << 7


def _from_zstd(frame):
    return zstandard.ZstdDecompressor().decompressobj().decompress(frame)


def _from_lz4(block):
    stream = BytesIO(block)
    plain = bytearray()
    while True:
        [token] = stream.read(1)
        plain += stream.read(_lz4_length(stream, token >> 4))
        distance = int.from_bytes(stream.read(2), "little")
        if not distance:
            return bytes(plain)
        length = _lz4_length(stream, token & 0xF) + 4
        start = len(plain) - distance
        plain += (plain[start : start + length] * (length // distance + 1))[:length]


def _lz4_length(stream, length):
    goes_on = length == 0xF
    while goes_on:
        [byte] = stream.read(1)
        length += byte
        goes_on = byte == 0xFF
    return length
