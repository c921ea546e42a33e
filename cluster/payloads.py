"""The types of the bytes that replies, deltas and events carry. Each type says why its bytes may leave a node.

Plain `bytes` do not fit these fields, so mypy rejects a payload whose origin nobody has declared. Only the modules that
tests/project/test_exits.py lists may construct each type. At run time all of them are `bytes`. See docs/internals/exits.md.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NewType, TypeAlias

Redacted = NewType("Redacted", bytes)
"""State as one viewer may see it. Only `cluster.documents.views` makes it."""

Unredacted = NewType("Unredacted", bytes)
"""State with its hidden parts, on purpose: for an operator, a worker, another document or another node."""

Relayed = NewType("Relayed", bytes)
"""What was redacted elsewhere and is now decoded, merged or wrapped, or the file that it names."""

Stateless = NewType("Stateless", bytes)
"""Nothing from the fields of a document: static files, keys of documents, receipts."""

if TYPE_CHECKING:
    Payload: TypeAlias = Redacted | Unredacted | Relayed | Stateless | Literal[b"", b"[]"]
else:
    Payload = bytes  # msgspec cannot decode a union of several kinds of bytes
