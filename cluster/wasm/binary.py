"""The binary format of WebAssembly, as far as we read and write it: sections, and numbers in LEB128.

Whatever reads raises IndexError or ValueError for what is broken.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

CORE_MODULE: Final = b"\0asm\x01\0\0\0"
COMPONENT: Final = b"\0asm\x0d\0\x01\0"
"""How files begin."""
CUSTOM, TYPES, IMPORTS, GLOBALS, EXPORTS, CODE = 0, 1, 2, 6, 7, 10
"""Kinds of sections in a core module."""
MODULE_IN_COMPONENT, COMPONENT_IN_COMPONENT = 1, 4
"""Kinds of sections in a component."""


def sections(module: bytes) -> Iterator[tuple[int, bytes]]:
    """The kind and content of each section, of either kind of file."""
    at = len(CORE_MODULE)
    while at < len(module):
        size, begin = number(module, at + 1)
        yield module[at], module[begin : begin + size]
        at = begin + size
    if at != len(module):
        raise ValueError("its last section is cut off")


def core_module(parts: Iterable[tuple[int, bytes]]) -> bytes:
    """A core module of these sections."""
    return CORE_MODULE + b"".join(bytes((kind,)) + sized(content) for kind, content in parts)


def number(data: bytes, at: int) -> tuple[int, int]:
    """A number, and where it ends."""
    value = 0
    for shift in range(0, 35, 7):
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80 and value < 2**32:
            return value, at
    raise ValueError("it has more than 32 bits")


def text(data: bytes, at: int) -> tuple[str, int]:
    """A name, and where it ends."""
    size, at = number(data, at)
    return data[at : at + size].decode(), at + size


def written(number: int) -> bytes:
    """A number."""
    found = bytearray()
    while number >= 0x80:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*found, number))


def sized(content: bytes) -> bytes:
    """A text, or something else that begins with its size."""
    return written(len(content)) + content
