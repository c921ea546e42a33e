"""Converts the text of a CSV cell to the JSON form of its declared type.

Invariant: only the declared type decides, so `007` stays `007` in a string. Ambiguous text is refused, never guessed.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

from cluster.documents.state.scalars import BoolType, DateType, DecimalType, FloatType, IntType, StrType
from cluster.documents.state.spellings import read
from cluster.documents.state.tally import TallyType
from cluster.documents.state.text import TextType
from cluster.documents.state.types import StateType
from cluster.errors import InvalidName
from cluster.transfer.rows import json_value

_BOOLEANS: Final = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)
_NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,3})?", re.ASCII)
_AMBIGUOUS: Final = re.compile(r"[+-]?[1-9]\d{0,2}[.,]\d{3}")
_NEGATIVE: Final = re.compile(r"\A(?:\((.+)\)|(.+)-)\Z")
"""Negative numbers as accounting software writes them."""
_TO_ASCII: Final = {code + 0xFEE0: code for code in b"0123456789+-.,"} | {ord("\N{MINUS SIGN}"): ord("-")}
"""Replaces the full-width forms of East Asian keyboards, and the typographic minus."""
_DATES: Final = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y")


def is_text(kind: StateType) -> bool:
    """Whether a type takes a cell as it is, even an empty one."""
    return isinstance(kind, StrType | TextType)


@dataclass(frozen=True, slots=True)
class CellFormat:
    """The conventions of a CSV file. `decimal` is its decimal separator, or empty if the user did not specify one."""

    delimiter: str
    decimal: str

    def value(self, kind: StateType, cell: str) -> Any:
        """Convert a cell. Raises ValueError, TypeError or InvalidName."""
        if is_text(kind):
            return cell
        inner, text = kind.without_none, cell.strip()
        if not text:
            if inner is kind:
                raise ValueError("the cell is empty")
            return None
        if is_text(inner):
            return cell
        if isinstance(inner, BoolType):
            if text.lower() not in _BOOLEANS:
                raise ValueError(f"expected true or false, got {text[:40]!r}")
            return _BOOLEANS[text.lower()]
        if isinstance(inner, IntType | TallyType):
            number = self._number(text)
            if number != int(number) or "e" in text.lower():  # spreadsheets round long integers to this notation
                raise ValueError(f"expected an integer with all its digits, got {text[:40]!r}")
            return inner.plain_to_json(int(number))
        if isinstance(inner, FloatType):
            return float(self._number(text))
        if isinstance(inner, DecimalType):
            return str(self._number(text))
        if isinstance(inner, DateType):
            return _date(text)
        try:
            read(inner, text)
        except (TypeError, ValueError, InvalidName):
            with suppress(ValueError):
                return json_value(text)
            raise
        return text

    def _number(self, text: str) -> Decimal:
        plain = _NEGATIVE.sub(r"-\1\2", text.translate(_TO_ASCII))
        if self.decimal:
            grouping = r"[.'\s]" if self.decimal == "," else r"[,'\s]"
            if re.fullmatch(rf"[+-]?[1-9]\d{{0,2}}({grouping}\d{{3}})+([{self.decimal}]\d*)?", plain):
                plain = re.sub(grouping, "", plain)
        elif _AMBIGUOUS.fullmatch(plain) and ("," in plain or self.delimiter != ","):
            raise ValueError(f"{text!r} is ambiguous; specify the decimal separator with --decimal")
        plain = plain.replace(self.decimal or ",", ".")
        if not _NUMBER.fullmatch(plain):
            grouped = not self.decimal and re.search(r"\d[.,'\s]\d{3}", text)
            hint = "; thousands separators require --decimal" if grouped else ""
            raise ValueError(f"expected a number, got {text[:40]!r}{hint}")
        return Decimal(plain)


def _date(text: str) -> str:
    for pattern in _DATES:
        with suppress(ValueError):
            return datetime.strptime(text, pattern).date().isoformat()
    hint = "; with slashes, the order of day and month is ambiguous" if re.match(r"\d\d?/", text) else ""
    raise ValueError(f"expected a date such as 2030-01-31, got {text[:40]!r}{hint}")
