"""Converts the values of an input file to the JSON form of their declared types.

Invariant: only the declared type and the file's conventions decide, so `007` stays `007` in a string. A value that matches
no known notation is passed on unchanged, for its type to accept or refuse.
"""

from __future__ import annotations

import base64
import enum
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

from cluster.documents.declaration.channels import Parameter
from cluster.documents.state.json_coercion import item_type, read
from cluster.documents.state.types import MembersType, StateType, prefix_error
from cluster.documents.state.values.blob import BlobType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.nested_types import types_within
from cluster.documents.state.values.scalars import (
    JSON_INT_MAX,
    BoolType,
    BytesType,
    DatetimeType,
    DateType,
    DecimalType,
    EnumType,
    FloatType,
    IntType,
    StrType,
    TimedeltaType,
)
from cluster.documents.state.values.tally import TallyType
from cluster.documents.state.values.text import TextType
from cluster.errors import InvalidName
from cluster.tools.transfer.conventions import Conventions
from cluster.tools.transfer.literals import Element, postgresql_array, structure, unwrap_scalar
from cluster.tools.transfer.nulls import NULL_MARKERS, TypedCell
from cluster.tools.transfer.number_formats import PLAIN_NUMBER, currency_of, may_be_rounded, number
from cluster.tools.transfer.rows import Cell, declared_name
from cluster.tools.transfer.time_formats import day, duration, instant

INVALID: Final = (TypeError, ValueError, InvalidName, ArithmeticError, RecursionError)
"""The errors that a conversion raises for a value that does not fit its type."""

_BOOLEANS: Final = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)
_TEXTS: Final = (StrType, TextType)
_INTEGERS: Final = (IntType, TallyType)
_NUMBERS: Final = (*_INTEGERS, FloatType, DecimalType)


class Omitted(enum.Enum):
    """The result for a cell that selects the default."""

    DEFAULT = enum.auto()


class ValueConverter:
    """Converts the values of one file, and thereby collects the evidence for its conventions."""

    def __init__(self, conventions: Conventions) -> None:
        self._conventions = conventions
        self._currencies: dict[str, str] = {}
        self._truncated: dict[str, str] = {}
        """The first time in each column that is more precise than a document can store."""
        self._column = ""
        self._location = ""

    def convert(self, line: int, target: Parameter, value: Any) -> Any:
        """Convert a `Cell` or decoded JSON. Returns `Omitted.DEFAULT` for a cell without a value. Raises INVALID."""
        self._column = target.name
        self._location = f"line {line}: {target.name}"
        return self._cell(target, value) if isinstance(value, Cell) else self._json(target.type, value)

    def note_losses(self, note: Callable[[str], None]) -> None:
        """Name the parts of values that the first pass has found and that are not stored."""
        for column, currency in self._currencies.items():
            note(f"{column}: the amounts are stored without their currency, {currency}")
        for sample in self._truncated.values():
            note(f"{sample}: the times of this column are truncated to milliseconds")

    def _sample(self, value: object) -> str:
        return f"{self._location}: {str(value)[:40]!r}"

    def _cell(self, target: Parameter, cell: Cell) -> Any:
        kind = target.type.without_none
        text = cell.text.strip()
        nulls = self._conventions.nulls
        is_optional = kind is not target.type
        is_text = isinstance(kind, _TEXTS)
        could_be_text = is_text or (text in NULL_MARKERS and accepts(kind, text))

        spelling = cell.text if is_text and text not in NULL_MARKERS else text
        typed = TypedCell(spelling, cell.is_quoted, is_optional, isinstance(kind, EnumType), could_be_text)
        nulls.observe(typed, self._sample(typed.text))
        is_null = nulls.is_marker(typed)

        if is_null and is_optional:
            return None
        if is_text and not (is_null and text):
            if text or not is_optional or nulls.is_blank_text(typed):
                return cell.text
        elif text and not is_null:
            return self._number(target.name, kind, text) if isinstance(kind, _NUMBERS) else self._text(kind, text)

        if not target.required:
            return Omitted.DEFAULT
        if not is_optional:
            raise ValueError(f"the cell is {text or 'empty'}")
        return None

    def _number(self, column: str, kind: StateType, text: str) -> Any:
        value = number(text, self._conventions.decimal, self._sample(text))
        if (symbol := currency_of(text)) and symbol != (first := self._currencies.setdefault(column, symbol)):
            raise ValueError(f"{text!r} is in another currency than the amounts above it, which are in {first}")
        if not isinstance(kind, _INTEGERS):
            return self._json(kind, value)
        if value != int(value) or may_be_rounded(text):
            raise ValueError(f"expected an integer with all its digits, got {text[:40]!r}")
        return self._json(kind, int(value))

    def _text(self, kind: StateType, text: str) -> Any:
        """Convert text that stands for a value of any type."""
        if isinstance(kind, BoolType):
            if text.lower() not in _BOOLEANS:
                raise ValueError(f"expected true or false, got {text[:40]!r}")
            return _BOOLEANS[text.lower()]
        if isinstance(kind, _NUMBERS) and PLAIN_NUMBER.fullmatch(text):
            return self._json(kind, int(text) if text.lstrip("+-").isdecimal() else Decimal(text))
        if isinstance(kind, DatetimeType | DateType):
            return self._json(kind, structure(text) if text == "null" or text.startswith('"') else text)
        if text.startswith("{") and item_type(kind, 0) is not None:
            return self._json(kind, postgresql_array(text))

        try:
            read(kind, value := self._json(kind, text))
        except INVALID as error:
            try:
                parsed = structure(text)
            except ValueError:
                raise error from None
            return self._json(kind, parsed)
        return value

    def _json(self, declared: StateType | None, value: Any) -> Any:
        """Convert decoded JSON, in which numbers with a fraction are Decimals. `declared` is None for an unknown member."""
        kind = None if declared is None else declared.without_none
        if isinstance(value, Element):
            return self._text(kind, str(value)) if kind is not None else str(value)
        if isinstance(value, dict) and not isinstance(kind, MembersType | DictType | BlobType | None):
            value = unwrap_scalar(value)

        match kind, value:
            case (StrType(), str()) | (_, bool() | None):
                return value
            case IntType() | TallyType(), int():
                return str(value) if abs(value) > JSON_INT_MAX else value
            case _, dict():
                return self._members(kind, value)
            case _, list():
                return [self._inside(f"[{index}]", item_type(kind, index), each) for index, each in enumerate(value)]
            case DatetimeType(), str() | int() | Decimal() | datetime():
                moment = instant(value, self._conventions, self._sample(value))
                if moment.microsecond % 1_000 and self._column not in self._truncated:
                    self._truncated[self._column] = self._sample(value)
                return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
            case DateType(), str() | int() | Decimal() | datetime():
                return day(value, self._conventions, self._sample(value)).isoformat()
            case TimedeltaType(), str() if (span := duration(value)) is not None:
                return f"{'-' if span.days < 0 else ''}P{abs(span).days}DT{abs(span).seconds}.{abs(span).microseconds:06}S"
            case BytesType(), str() if value.startswith("\\x"):
                return self._json(kind, bytes.fromhex(value[2:]))
            case BytesType(), bytes():
                return base64.b64encode(value).decode()
            case _, bytes() | datetime():
                raise TypeError(f"the value is {type(value).__name__}, which does not fit the declared type")
            case BoolType(), 0 | 1:
                return bool(value)
            case DecimalType(), int() | Decimal():
                return str(value)
            case IntType() | TallyType(), Decimal() if value != value.to_integral_value():
                raise ValueError(f"expected an integer, got {str(value)[:40]}")
            case _, Decimal():
                return float(value)
        return value

    def _members(self, kind: StateType | None, value: dict[str, Any]) -> dict[str, Any]:
        if not isinstance(kind, MembersType):
            inner = kind.value if isinstance(kind, DictType) else None
            return {name: self._inside(f"[{name!r}]", inner, each) for name, each in value.items()}
        members = {}
        for given, each in value.items():
            name = declared_name(given, kind.fields) or given
            if name in members:
                raise ValueError(f"{kind.name}.{name} is given twice")
            members[name] = self._inside(f"{kind.name}.{name}", kind.fields.get(name), each)
        return members

    def _inside(self, where: str, kind: StateType | None, value: Any) -> Any:
        try:
            return self._json(kind, value)
        except (TypeError, ValueError) as error:
            raise prefix_error(error, where) from None


def follows_conventions(kinds: Iterable[StateType]) -> bool:
    """Whether the conventions of a JSON file can affect values of these types."""
    return any(isinstance(each, DatetimeType | DateType) for each in types_within(kinds))


def accepts(kind: StateType, value: Any) -> bool:
    """Whether decoded JSON is a value of a type as it stands."""
    with suppress(*INVALID):
        read(kind, value)
        return True
    return False
