"""Formats decimals with the same grammar and layout on every Python version.

The options that the interpreter accepts depend on its version and on the libmpdec that it was built with. The interpreter
therefore only rounds the number and produces its digits; this module adds the sign, the grouping and the padding.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

_SPEC: Final = re.compile(
    r"""(?: (?P<fill>[^\ud800-\udfff])? (?P<align>[<>=^]) )?
    (?P<sign>[-+ ])? (?P<no_negative_zero>z)? (?P<point>\#)? (?(align) | (?P<zeros>0)? )
    (?P<width>[1-9][0-9]*)? (?P<separator>[_,])? (?P<digits> (?: \. (?: 0 | [1-9][0-9]* ) )? [eEfFgG%]? )""",
    re.VERBOSE,
)
_PARTS: Final = re.compile(r"(-?)([0-9]*)(\.[0-9]*)?(.*)")
"""Matches the sign, the integer part, the fraction, and the exponent or the name of a special value."""


def format_decimal(number: Decimal, spec: str) -> str:
    """format(number, spec). Raises ValueError."""
    options = _SPEC.fullmatch(spec)
    if options is None:
        raise ValueError("invalid format string")
    parts = _PARTS.fullmatch(format(number, options["digits"]))
    assert parts is not None, "every text matches"
    minus, whole, fraction, rest = parts.groups("")
    if options["no_negative_zero"] and whole and not (whole + fraction).strip("0."):
        minus = ""
    sign = minus or (options["sign"] or "").strip("-")
    width = int(options["width"] or 0)
    if whole:
        rest = (fraction or ("." if options["point"] else "")) + rest
        whole = _group_digits(whole, options["separator"], width - len(sign + rest) if options["zeros"] else 0)
    return _align(sign, whole + rest, width, options["fill"] or " ", options["align"] or ">")


def _group_digits(digits: str, separator: str | None, width: int) -> str:
    """Group the digits in threes, padding with leading zeros to `width`."""
    if separator is None:
        return digits.zfill(width)
    digits = digits.zfill(width - (width - 1) // 4)
    return separator.join(digits[max(end - 3, 0) : end] for end in range(len(digits) % 3 or 3, len(digits) + 1, 3))


def _align(sign: str, body: str, width: int, fill: str, align: str) -> str:
    padding = fill * (width - len(sign + body))
    if align == "=":
        return sign + padding + body
    before = {"<": 0, "^": len(padding) // 2, ">": len(padding)}[align]
    return padding[:before] + sign + body + padding[before:]
