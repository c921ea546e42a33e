"""Marker types for the bytes in replies, deltas and events. Each type records why its bytes are allowed to leave a node.

These fields do not accept plain `bytes`, so mypy rejects a payload of undeclared origin. Only the modules listed in
tests/project/test_exits.py may construct each type. At run time, all of them are `bytes`. See docs/internals/exits.md.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NewType, TypeAlias

Redacted = NewType("Redacted", bytes)
"""State that is filtered for one viewer. Only `cluster.documents.views` constructs it."""

Unredacted = NewType("Unredacted", bytes)
"""State that deliberately includes hidden fields, for an operator, a worker, another document or another node."""

Relayed = NewType("Relayed", bytes)
"""Data that was redacted elsewhere and has only been decoded, merged or wrapped since, or a file that such data references."""

Stateless = NewType("Stateless", bytes)
"""Data that contains nothing from a document's fields: static files, document keys and receipts."""

if TYPE_CHECKING:
    Payload: TypeAlias = Redacted | Unredacted | Relayed | Stateless | Literal[b"", b"[]"]
else:
    Payload = bytes  # msgspec cannot decode a union of several bytes types
