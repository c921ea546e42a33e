"""Determines whether a core module's instances can be reused, and exports its mutable globals to the host.

The host must be able to reset everything that a call can change. It can reset the memory and exported globals, so each mutable
global is given an export. This changes no instructions and therefore no fuel costs. Tables and segments cannot be reset, so
modules with instructions that modify them get a fresh instance for each call.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from cluster.documents.wasm.engine.binary import (
    CODE,
    EXPORTS,
    GLOBALS,
    core_module,
    encode_leb128,
    number,
    prefix_length,
    sections,
)

GLOBALS_MAX: Final = 64
"""The maximum number of mutable globals, because resetting each one takes a call to the engine."""
MARK: Final = "moot:reusable"
"""The export that marks a module as reusable."""
GLOBAL: Final = "moot:global:"
"""The name prefix of the numbered exports of mutable globals."""

# Export kinds.
_IS_MEMORY = b"\x02"
_IS_GLOBAL = b"\x03"

_BRANCH_TABLE: Final = 0x0E

_N: Final = rb"[\x80-\xff]*+[\x00-\x7f]"
"""Matches a LEB128 integer."""
_CONSTANT: Final = rb"[\x41\x42]%b | \x43.{4} | \x44.{8}" % _N
_HARMLESS: Final = re.compile(
    rb"""(?: %(constant)b
    | [\x00\x01\x05\x0b\x0f\x1a\x1b\x45-\xc4\xd1]                      # without operands
    | [\x02-\x04\x0c\x0d\x10\x12\x20-\x25\x3f\x40\xd0\xd2] %(n)b       # with a type, label, function, local, global or table
    | [\x11\x13\x28-\x3e] %(n)b %(n)b                                  # indirect calls, loads, stores
    | \x1c\x01.                                                        # select
    | \xfc (?: [\x00-\x07] | \x0a\x00\x00 | \x0b\x00 | \x10 %(n)b )    # conversions, memory.copy, memory.fill, table.size
    )++"""
    % {b"constant": _CONSTANT, b"n": _N},
    re.DOTALL | re.VERBOSE,
)
"""An allowlist of instructions that modify neither tables nor segments. br_table is handled separately."""
_DECLARED_GLOBAL: Final = re.compile(
    rb"[\x7c-\x7f]([\x00\x01]) (?: %(constant)b | \x23 %(n)b | [\x6a-\x6c\x7c-\x7e] )++ \x0b"
    % {b"constant": _CONSTANT, b"n": _N},
    re.DOTALL | re.VERBOSE,
)
"""Matches a numeric global: its type, mutability and initializer."""


def reusable(module: bytes) -> bytes | None:
    """Return the module with the added exports, or None if its instances cannot be reused.

    Validation is left to the engine: an invalid module yields an invalid result.
    """
    try:
        parts = list(sections(module))
        found = dict(parts)
        exports = found[EXPORTS]
        if b"moot:" in exports or not all(map(_is_harmless, _bodies(found[CODE]))):
            return None
        mutable = _mutable_globals(found.get(GLOBALS, b"\0"))
        count, at = number(exports, 0)
    except (IndexError, KeyError, ValueError):
        return None
    if len(mutable) > GLOBALS_MAX:
        return None

    added = [
        prefix_length(b"%b%d" % (GLOBAL.encode(), ordinal)) + _IS_GLOBAL + encode_leb128(index)
        for ordinal, index in enumerate(mutable)
    ]
    added.append(prefix_length(MARK.encode()) + _IS_MEMORY + b"\0")
    opened = encode_leb128(count + len(added)) + exports[at:] + b"".join(added)
    return core_module((kind, opened if kind == EXPORTS else content) for kind, content in parts)


def _bodies(code: bytes) -> Iterator[bytes]:
    """Yield the instructions of each function."""
    count, at = number(code, 0)
    for _ in range(count):
        size, at = number(code, at)
        end = at + size
        kinds, at = number(code, at)
        for _ in range(kinds):  # skip the local declarations, each a count and a type
            _, at = number(code, at)
            at += 1
        yield code[at:end]
        at = end


def _is_harmless(body: bytes) -> bool:
    at = 0
    while at < len(body):
        if body[at] == _BRANCH_TABLE:
            labels, at = number(body, at + 1)
            for _ in range(labels + 1):
                _, at = number(body, at)
        elif known := _HARMLESS.match(body, at):
            at = known.end()
        else:
            return False
    return True


def _mutable_globals(declared: bytes) -> list[int]:
    """Return the indexes of the mutable globals."""
    count, at = number(declared, 0)
    found = []
    for index in range(count):
        one = _DECLARED_GLOBAL.match(declared, at)
        if one is None:
            raise ValueError("a global holds a reference, which the host cannot reset")
        if one[1] == b"\x01":
            found.append(index)
        at = one.end()
    return found
