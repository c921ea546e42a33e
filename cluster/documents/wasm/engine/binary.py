"""A minimal reader and writer for the WebAssembly binary format: sections and LEB128 integers.

The readers raise IndexError or ValueError for malformed input.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

CORE_MODULE: Final = b"\0asm\x01\0\0\0"
COMPONENT: Final = b"\0asm\x0d\0\x01\0"
"""The magic number and version at the start of each kind of binary."""

# Section ids in a core module.
CUSTOM = 0
TYPES = 1
IMPORTS = 2
GLOBALS = 6
EXPORTS = 7
CODE = 10


# Section ids in a component.
MODULE_IN_COMPONENT = 1
COMPONENT_IN_COMPONENT = 4


def sections(module: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the id and content of each section of a core module or component."""
    at = len(CORE_MODULE)
    while at < len(module):
        size, begin = number(module, at + 1)
        yield module[at], module[begin : begin + size]
        at = begin + size
    if at != len(module):
        raise ValueError("the last section is truncated")


def core_module(parts: Iterable[tuple[int, bytes]]) -> bytes:
    """Assemble a core module from sections."""
    return CORE_MODULE + b"".join(bytes((kind,)) + prefix_length(content) for kind, content in parts)


def number(data: bytes, at: int) -> tuple[int, int]:
    """Read an unsigned 32-bit LEB128 integer. Returns it and the offset after it."""
    value = 0
    for shift in range(0, 35, 7):
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80 and value < 2**32:
            return value, at
    raise ValueError("a LEB128 integer exceeds 32 bits")


def text(data: bytes, at: int) -> tuple[str, int]:
    """Read a length-prefixed name. Returns it and the offset after it."""
    size, at = number(data, at)
    return data[at : at + size].decode(), at + size


def encode_leb128(number: int) -> bytes:
    """Encode an unsigned integer as LEB128."""
    found = bytearray()
    while number >= 0x80:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*found, number))


def prefix_length(content: bytes) -> bytes:
    return encode_leb128(len(content)) + content
