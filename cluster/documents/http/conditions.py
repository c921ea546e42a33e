"""Conditional requests (RFC 9110, section 13), which check whether the client's cached copy is current."""

from __future__ import annotations

import re
from typing import Final

_TAGS: Final = re.compile(r'"[^"]*"')


def has_content(if_none_match: str, tag: str) -> bool:
    """Whether an If-None-Match header matches an ETag. The comparison is weak, because caches and proxies weaken tags."""
    return if_none_match.strip() == "*" or tag.removeprefix("W/") in _TAGS.findall(if_none_match)
