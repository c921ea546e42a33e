"""The Content Security Policy of a space's pages, and the syntax in which the space's setting `page_policy` extends it.

By default, a page runs only code that comes from its own bundle, so unescaped input can neither run scripts nor contact another
site. The `data:` and `blob:` URLs that bundlers and libraries create contact nothing, and only a running script can start a
worker or compile WebAssembly.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

DEFAULT_POLICY: Final = (
    "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'; worker-src 'self' blob:; connect-src 'self' blob: data:; "
    "img-src 'self' blob: data:; media-src 'self' blob: data:; font-src 'self' blob: data:; object-src 'none'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
EXTENSION_BYTES_MAX: Final = 768
EXTENSIBLE: Final = (
    "connect-src",
    "font-src",
    "form-action",
    "frame-src",
    "img-src",
    "manifest-src",
    "media-src",
    "script-src",
    "style-src",
    "worker-src",
)

_SOURCE: Final = re.compile(
    r"""
    '(?:self|unsafe-inline|unsafe-eval|unsafe-hashes|wasm-unsafe-eval|sha(?:256|384|512)-[A-Za-z0-9+/_-]+={0,2})'
    | (?:https?|wss?|data|blob):
    | (?:https?|wss?)://(?:\*\.)?[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*(?::(?:[0-9]{1,5}|\*))?(?:/[A-Za-z0-9._~%@+/-]*)?
    """,
    re.VERBOSE,
)


def checked_extension(text: str) -> str:
    """Validate directives such as `img-src https://cdn.example`, and return them in canonical form. Raises ValueError."""
    directives = _directives(text)
    for name, sources in directives.items():
        if name not in EXTENSIBLE:
            raise ValueError(f"{name[:64]!r} is not one of {', '.join(EXTENSIBLE)}")
        if not sources:
            raise ValueError(f"{name} has no source")
        for source in sources:
            if not _SOURCE.fullmatch(source):
                raise ValueError(f"{source[:64]!r} is not a source such as https://cdn.example, data: or 'unsafe-inline'")
    canonical = _text(directives)
    if len(canonical) > EXTENSION_BYTES_MAX:
        raise ValueError(f"it has more than {EXTENSION_BYTES_MAX} bytes")
    return canonical


def extended_policy(extension: str) -> str:
    """Return the default policy with the sources of more directives. A directive that the default lacks starts from 'self'."""
    directives = _directives(DEFAULT_POLICY)
    for name, sources in _directives(extension).items():
        if sources:
            directives.setdefault(name, ["'self'"]).extend(sources)
    return _text(directives)


def sources_of(extension: str | None) -> list[tuple[str, str]]:
    """Return each source of an extension with its directive."""
    return [(name, source) for name, sources in _directives(extension or "").items() for source in sources]


def extension_of(sources: Iterable[tuple[str, str]]) -> str:
    """The inverse of `sources_of`."""
    return _text(_directives(";".join(map(" ".join, sources))))


def _directives(text: str) -> dict[str, list[str]]:
    """Split a policy into the sources of each directive. No white space remains, and so no line break."""
    directives: dict[str, list[str]] = {}
    for name, *sources in filter(None, map(str.split, text.split(";"))):
        directives.setdefault(name, []).extend(sources)
    return directives


def _text(directives: dict[str, list[str]]) -> str:
    return "; ".join(" ".join([name, *dict.fromkeys(sources)]) for name, sources in directives.items())
