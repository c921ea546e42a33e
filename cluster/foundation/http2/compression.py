"""The decoder for compressed header blocks (HPACK, RFC 7541).

A call with a deadline has a block that was never seen before. Most of it is references to the table. The tables come from
`hpack`, whose decoder is the reference in the tests.
"""

from __future__ import annotations

import functools
from typing import Any, Final

from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE
from hpack.table import HeaderTable

from cluster.foundation.http2.frames import HEADER_TABLE_DEFAULT

Header = tuple[bytes, bytes]

HEADER_SIZE: Final = 32
"""The overhead of one header in the size of the table, and of a header list (RFC 9113, section 6.5.2)."""
STRINGS_REMEMBERED_MAX: Final = 256
STRING_REMEMBERED_BYTES_MAX: Final = 4096
"""Some clients never put a path or a token into the table, so recently decoded strings are cached."""

_INDEXED: Final = 0x80
_INSERTED: Final = 0x40
_RESIZE: Final = 0x20
"""The lowest first byte of each representation (section 6). Below them are the literals that leave the table alone."""
_PREFIX_MASKS: Final = b"\x0f" * 32 + b"\x1f" * 32 + b"\x3f" * 64
"""For each first byte below `_INDEXED`, the bits in which its integer begins."""
_INDEX_MASK: Final = 0x7F
_FIRST_DYNAMIC: Final = 1 + len(HeaderTable.STATIC_TABLE)

_State = list[Any]
"""A state of the Huffman automaton: the next state for each nibble, then the output for each nibble, then that for the end of
the string. An output of None is an error.
"""


class Decompressor:
    """The HPACK state of one direction of a connection. Blocks must be passed to it in the order received.

    is_changed: whether the last block has modified the table, so that earlier blocks may decode differently.
    """

    __slots__ = ("_capacity", "_free", "_table", "is_changed")

    def __init__(self) -> None:
        self._table: list[Header] = [(b"", b""), *HeaderTable.STATIC_TABLE]
        """The static and the dynamic table, by index. Index 0 is unused."""
        self._capacity = HEADER_TABLE_DEFAULT
        self._free = HEADER_TABLE_DEFAULT
        self.is_changed = False

    def decode(self, block: bytes) -> list[Header]:
        """Decode a block. Raises ValueError. References are not copied, so the cost is bounded by the size of the block."""
        table = self._table
        headers: list[Header] = []
        self.is_changed = False
        at = 0
        size = len(block)
        try:
            while at < size:
                first = block[at]
                at += 1
                if first >= _INDEXED:
                    number = first - _INDEXED
                    if number == _INDEX_MASK:
                        number, at = _long_integer(block, at, number)
                    elif not number:
                        raise ValueError("0 is not an index")
                    headers.append(table[number])
                    continue

                mask = _PREFIX_MASKS[first]
                number = first & mask
                if number == mask:
                    number, at = _long_integer(block, at, mask)

                if first >= _INSERTED or first < _RESIZE:
                    if number:
                        name = table[number][0]
                    else:
                        name, at = _string(block, at)
                    value, at = _string(block, at)
                    headers.append(header := (name, value))
                    if first >= _INSERTED:
                        table.insert(_FIRST_DYNAMIC, header)
                        self._occupy(len(name) + len(value) + HEADER_SIZE)
                elif headers or number > HEADER_TABLE_DEFAULT:
                    raise ValueError("a table size update is too large, or follows a header")
                else:
                    shrinkage = self._capacity - number
                    self._capacity = number
                    self._occupy(shrinkage)
        except IndexError:
            raise ValueError("it is truncated, or refers to an entry that the table lacks") from None
        return headers

    def _occupy(self, size: int) -> None:
        """Take space in the table, and evict the oldest entries until the rest fit (section 4.3)."""
        free = self._free - size
        while free < 0:
            name, value = self._table.pop()
            free += len(name) + len(value) + HEADER_SIZE
        self._free = free
        self.is_changed = True


def _long_integer(block: bytes, at: int, number: int) -> tuple[int, int]:
    """Return an integer that has filled its prefix, and the offset after it (section 5.1)."""
    if block[at] < 128:
        return number + block[at], at + 1
    for shift in (0, 7, 14, 21, 28):
        byte = block[at]
        at += 1
        number += (byte & 127) << shift
        if byte < 128:
            return number, at
    raise ValueError("an integer is too long")


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    """Return a string, and the offset after it (section 5.2)."""
    first = block[at]
    size = first & 127
    at += 1
    if size == 127:
        size, at = _long_integer(block, at, size)
    end = at + size
    if end > len(block):
        raise ValueError("a string is truncated")
    if first < 128:
        return block[at:end], end
    if size > STRING_REMEMBERED_BYTES_MAX:
        return _expand(block[at:end]), end
    return _expand_cached(block[at:end]), end


def _expand(coded: bytes) -> bytes:
    """Decode a Huffman-coded string."""
    state = _huffman_start()
    parts = []
    for byte in coded:
        high = byte >> 4
        low = byte & 15
        parts.append(state[16 + high])
        state = state[high]
        parts.append(state[16 + low])
        state = state[low]
    parts.append(state[32])
    try:
        return b"".join(parts)
    except TypeError:
        raise ValueError("a Huffman-coded string has an invalid end") from None


_expand_cached: Final = functools.lru_cache(STRINGS_REMEMBERED_MAX)(_expand)


@functools.cache
def _huffman_start() -> _State:
    """Link the states of the automaton, and return the first."""
    states: list[_State] = [[None] * 33 for _ in range(len(HUFFMAN_TABLE) // 16)]
    for row, (target, flags, symbol) in enumerate(HUFFMAN_TABLE):
        source, nibble = divmod(row, 16)
        states[source][nibble] = states[target]
        if not flags & HUFFMAN_FAIL:
            states[source][16 + nibble] = bytes((symbol,)) if flags & HUFFMAN_EMIT_SYMBOL else b""
        if flags & HUFFMAN_COMPLETE:
            states[target][32] = b""
    return states[0]
