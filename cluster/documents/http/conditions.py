"""Conditional requests (RFC 9110, section 13), which check whether the client's cached copy is current."""

from __future__ import annotations

import re
from typing import Final

_TAGS: Final = re.compile(r'"[^"]*"')
_TAGS_WITH_PREFIX: Final = re.compile(r'(?:W/)?"[^"]*"')


def has_content(if_none_match: str, tag: str) -> bool:
    """Whether an If-None-Match header matches an ETag. The comparison is weak, because caches and proxies weaken tags."""
    return if_none_match.strip() == "*" or tag.removeprefix("W/") in _TAGS.findall(if_none_match)


def satisfies_if_match(if_match: str | None, tag: str) -> bool:
    """Whether an If-Match header is absent or matches an ETag. The comparison is strong: a weak tag never matches."""
    if if_match is None or if_match.strip() == "*":
        return True
    return not tag.startswith("W/") and tag in _TAGS_WITH_PREFIX.findall(if_match)
