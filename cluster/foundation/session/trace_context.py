"""Trace propagation between processes, using `traceparent` from W3C Trace Context in headers and messages.

A `Context` is the compact binary form that nodes send and write to the log. Only sampled traces have one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

Context = bytes
"""A trace ID (16 bytes), followed by the ID of the parent span (8 bytes)."""

TRACE_BYTES: Final = 16
CONTEXT_BYTES: Final = 24
NO_SPAN: Final = bytes(CONTEXT_BYTES - TRACE_BYTES)
"""The placeholder span ID at the root of a trace."""
HEADER: Final = "traceparent"
Fields = Iterable[tuple[str | bytes, str | bytes]]
"""HTTP headers or gRPC metadata."""
_NAMES: Final = (HEADER, HEADER.encode())
TEXT_MAX: Final = 128
"""Future versions of the header may be longer than the current 55 characters."""

_FORM: Final = re.compile(r"(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?")


class Parent(NamedTuple):
    """A caller's trace context, parsed from its `traceparent` header.

    sampled: whether the caller records the trace.
    """

    context: Context
    sampled: bool


def parent_of(text: str) -> Parent | None:
    """Parse a `traceparent`. Returns None if it is malformed, in which case the standard requires a new trace."""
    found = _FORM.fullmatch(text) if len(text) <= TEXT_MAX else None
    if found is None or (found[1] == "00" and found[5]):
        return None
    return Parent(bytes.fromhex(found[2] + found[3]), bool(int(found[4], 16) & 1))


def traceparent_in(headers: Fields) -> str:
    """Return the value of the `traceparent` header, or an empty string."""
    for name, value in headers:
        if name in _NAMES:
            return value.decode("latin-1") if isinstance(value, bytes) else value
    return ""


def trace_id(context: Context) -> str:
    """The trace ID in hexadecimal, as used to search for a trace. Empty for an empty context."""
    return context[:TRACE_BYTES].hex()


def text_of(context: Context) -> str:
    """Format the `traceparent` of a sampled trace."""
    return f"00-{context[:TRACE_BYTES].hex()}-{context[TRACE_BYTES:].hex()}-01"
