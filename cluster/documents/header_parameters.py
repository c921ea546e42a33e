"""A parser for header values with parameters, such as Content-Type and Content-Disposition (RFC 9110, section 5.6.6).

It runs while commands are applied, so its results must never change. That rules out libraries, including Python's `email`
package, whose handling of malformed input differs between versions.

It also accepts two deviations that browsers send: unquoted values that are not tokens (`codecs=vp8,opus`), and unescaped
backslashes in quoted values.
"""

from __future__ import annotations

import re
from typing import Final

WHITESPACE: Final = " \t"

_PARAMETER: Final = re.compile(
    r"""
    ;[ \t]*
    (?:
        (?P<name>[A-Za-z0-9!#$%&'*+.^_`|~-]+)[ \t]*
        (?:=[ \t]*(?:
            "(?P<escaped>(?:[^"\\]|\\.)*)"[ \t]*
            | "(?P<verbatim>[^"]*)"[ \t]*  # ends with a backslash
            | (?P<bare>[^"; \t][^;]*)
        )?)?
    )?
    (?=;|\Z)
    """,
    re.VERBOSE,
)
_ESCAPE: Final = re.compile(r'\\(["\\])')


def without_parameters(header: str) -> str:
    """Return the value that precedes the parameters."""
    return header.partition(";")[0].strip(WHITESPACE)


def parameters_of(header: str) -> dict[str, str] | None:
    """Return the unquoted parameters by lower-case name, or None if they are malformed or contradict each other."""
    parameters: dict[str, str] = {}
    position = len(header.partition(";")[0])
    while position < len(header):
        match = _PARAMETER.match(header, position)
        if match is None:
            return None
        name, escaped, verbatim, bare = match.groups("")
        value = _ESCAPE.sub(r"\1", escaped) if escaped else verbatim or bare.rstrip(WHITESPACE)
        if name and parameters.setdefault(name.lower(), value) != value:
            return None
        position = match.end()
    return parameters
