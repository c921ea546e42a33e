"""The JSON bodies of HTTP requests in formats 1 to 4, which are decoded as strictly as the log's own JSON."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cluster.documents.stored_formats.rules import LARGE_JSON_FLOATS, TRAILING_JSON_MEMBERS
from cluster.errors import InvalidPayload


def strict_value(body: bytes, parse: Callable[..., dict[str, Any]], semantics: int, *, depth_max: int, typed: bool) -> Any:
    """Decode a body. Raises InvalidPayload or TooLarge.

    parse: `canonical_json.parse`.
    """
    large_floats = typed and semantics >= LARGE_JSON_FLOATS
    given = parse(b'{"value":%b}' % body, bytes_max=len(body) + 16, depth_max=depth_max, large_floats=large_floats)
    if len(given) > 1 and semantics >= TRAILING_JSON_MEMBERS:  # earlier formats treat this body as null
        raise InvalidPayload("the body has a member after its value")
    return given["value"] if given.keys() == {"value"} else None
