"""Deterministic, metered versions of str, repr, f-strings and format for author code.

Python shows an object without `__str__` by its memory address, but here it is shown by its type name. messages.py handles
exception messages.

Invariant: the text of a value depends only on the value, and is charged by its length. Nesting deeper than `costs.NESTING_MAX`
exhausts the budget.
"""

from __future__ import annotations

import dataclasses
import re
import urllib.parse
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, ItemsView, KeysView, Mapping, Set, ValuesView
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, EnumType, IntEnum, IntFlag, StrEnum
from string import Formatter
from types import EllipsisType, FunctionType, MethodType, NotImplementedType
from typing import Any, Final

from cluster.documents.local_time.zones import ZoneInfo
from cluster.documents.meter import METER, charge, charge_items, charge_since, enter_call, leave_call, with_allowance
from cluster.documents.portable import PORTABLE_SINCE
from cluster.documents.portable.decimal_format import format_decimal
from cluster.documents.portable.not_implemented import NOT_IMPLEMENTED
from cluster.documents.portable.unicode_versions import without_newer
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD, as_named, is_special_form, name_of, portable_name
from cluster.documents.sandbox.costs import NESTING_MAX, size_of
from cluster.documents.sandbox.datetimes import strftime
from cluster.documents.sandbox.exception_messages import arguments_of, is_known, portable
from cluster.documents.sandbox.ordered_sets import FrozenSet
from cluster.documents.state import Dict, List, OrderedSet, Record, Refused, Table, Tally, Text
from cluster.documents.state.errors import text_of_refusal
from cluster.documents.state.values.record import repr_of_record
from cluster.documents.state.values.scalars import ENCODED_SCALARS
from cluster.documents.stored_formats.rules import (
    BOUNDED_ERRORS,
    CHECKED_PARTS,
    EMPTY_DATACLASS_TEXT,
    EXCEPTION_TEXT,
    FULL_METERING,
    LIBRARY_STEPS,
    OBJECTS_IN_ERRORS,
    PORTABILITY,
    TEXT_NESTING,
    VALUE_FORMATTING,
)
from cluster.documents.truth import tested
from cluster.errors import InvalidName
from cluster.foundation.import_alias import PACKAGE
from cluster.ids import Position, Principal

SPEC = re.compile(r"(?:.?[<>=^])?[-+ ]?z?#?0?(\d*)[_,]?(?:\.(\d+))?([bcdeEfFgGosxX%]?)\Z", re.DOTALL)
"""The supported format specifications for strings and numbers."""
_OURS: Final = f"{PACKAGE}."
_PERCENT = re.compile(r"%(?:\((\w*)\))?([-#0 +]*)(\d*)(?:\.(\d+))?([diouxXeEfFgGcrsa%])")
_DIGITS_MAX: Final = 4300
_FIELD = re.compile(r"\w*\Z")
_PLAIN: Final = frozenset({str, int, float, bool})
_SHOWN_BY_PYTHON: Final = frozenset(
    {range, date, datetime, time, timedelta, timezone, ZoneInfo, EllipsisType, NotImplementedType}
    | {type(date.min.isocalendar()), type(date.min.timetuple()), type(NOT_IMPLEMENTED)}
)
"""The types whose `repr` is short and identical in every Python version."""
_formatter = Formatter()


def text_of(value: object) -> str:
    """str(value)."""
    kind = value.__class__
    if kind is str:
        return value  # type: ignore[return-value]
    if kind is int:
        charge(4)
        return str(value)
    return _charge_result(str(value) if type(value) is Principal else _text_of(value))


def _text_in_error(value: object) -> str:
    """Return the message that `InvalidName(value)` stores. This is free before bundle format 4."""
    return with_allowance(text_of, value) if METER.runs and METER.semantics >= BOUNDED_ERRORS else str(value)


InvalidName._moot_text_of = _text_in_error


def repr_of(value: object, /) -> str:
    """repr(value)."""
    return _charge_result(_repr_of(value, NESTING_MAX))


def escape_html(s: str, quote: bool = True) -> str:
    """html.escape(s)."""
    charge_items(6 * len(s))
    text = _plain_text(s).replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    return text.replace('"', "&quot;").replace("'", "&#x27;") if tested(quote) else text


def quote(string: str, safe: str = "/", encoding: None = None, errors: None = None) -> str:
    """urllib.parse.quote(string, safe). URLs are always encoded as UTF-8."""
    if encoding is not None or errors is not None:
        raise ValueError("URLs are always encoded as UTF-8: omit encoding and errors")
    charge_items(12 * len(string))  # up to four bytes per character, each as %XX
    return urllib.parse.quote(_plain_text(string), _plain_text(safe))


def _plain_text(value: object) -> str:
    """Convert an argument that should be a string. Python's own `str` of other values may contain a memory address."""
    return str(value) if isinstance(value, str | Text) or METER.semantics < BOUNDED_ERRORS else with_allowance(text_of, value)


def _as_read(template: str) -> str:
    """Return a template for parsing, with the characters masked that only some Python versions recognize."""
    return without_newer(template) if METER.semantics >= PORTABILITY else template


def format_value(value: object, conversion: str = "", spec: str = "") -> str:
    """Format one field of an f-string: format(value, spec), after an optional conversion r, s or a."""
    if conversion:
        value = text_of(value) if conversion == "s" else repr_of(value)
        if conversion == "a":
            if METER.semantics < VALUE_FORMATTING:
                value = ascii(value)
            else:
                value = str(value).encode("ascii", "backslashreplace").decode()

    if METER.semantics >= VALUE_FORMATTING and value.__class__ not in _PLAIN:
        own = own_method(value, "__format__")
        if own is not None:
            return _own_text(own(spec), "__format__")

    if not spec:
        if value.__class__ is int:
            charge(1)
            return str(value)
        shown = text_of(value)
        charge_items(len(shown))
        return shown

    if isinstance(value, Enum):
        shown_by_value = isinstance(value, IntEnum | StrEnum) and (
            METER.semantics < VALUE_FORMATTING or own_method(value, "__str__") is None
        )
        value = value.value if shown_by_value else text_of(value)
    if METER.semantics >= VALUE_FORMATTING:
        if isinstance(value, date | time):
            return _charge_result(strftime(value, spec))
        if isinstance(value, Tally):
            value = value.value
        elif isinstance(value, Principal | Text):
            value = _text_of(value)

    if not isinstance(value, str | int | float | Decimal):
        own = own_method(value, "__format__")
        if own is None:
            raise TypeError(f"unsupported format string passed to {name_of(type(value))}.__format__")
        return text_of(own(spec))

    _charge_for_spec(value, spec)
    if isinstance(value, Decimal) and METER.semantics >= PORTABLE_SINCE:
        return format_decimal(value, spec)
    return format(value, spec)


def format_percent(template: Any, arguments: Any) -> str:
    """template % arguments, for str."""
    charge_items(len(template))
    values = list(arguments) if isinstance(arguments, tuple) else [arguments]
    done: list[str] = []
    offset = used = 0
    named = False
    syntax = _as_read(template)

    while (start := template.find("%", offset)) >= 0:
        done.append(template[offset:start])
        match = _PERCENT.match(syntax, start)
        if match is None:
            raise ValueError("the template has a % conversion that documents do not support")
        name, flags, width, precision, kind = match.groups()
        offset = match.end()
        if kind == "%":
            done.append("%")
            continue

        if name is not None:
            named = True
            value = arguments[name]
        elif used == len(values):
            raise TypeError("not enough arguments for format string")
        else:
            value = values[used]
            used += 1

        _charge_for_width(width, precision)
        if kind in "sra":
            value = format_value(value, "" if kind == "s" and METER.semantics < VALUE_FORMATTING else kind)
            kind = "s"
        elif kind in "diu" and isinstance(value, Decimal) and METER.semantics >= FULL_METERING:
            _check_digits(value)
        piece = f"%{flags}{width}{'.' + precision if precision else ''}{kind}" % (value,)
        done.append(_charge_result(piece))

    done.append(template[offset:])
    if not named and used < len(values) and not isinstance(arguments, dict):
        raise TypeError("not all arguments converted during string formatting")
    return "".join(done)


def _check_digits(number: Decimal) -> None:
    """Reject a decimal that is too long to print as an integer. Python would do so only after computing all its digits."""
    if number and number.adjusted() >= _DIGITS_MAX:
        raise ValueError(f"cannot format an integer with more than {_DIGITS_MAX} digits")


def format_template(template: str, /, *arguments: object, **named: object) -> str:
    """template.format(...). A field can only name an argument, so a template cannot access attributes or items."""
    return _expand(template, arguments, named, [0], 2)


def _expand(template: str, arguments: tuple[object, ...], named: dict[str, object], auto: list[int], levels: int) -> str:
    if levels == 0:
        raise ValueError("format fields are nested too deeply")
    charge_items(len(template) * 4)

    done: list[str] = []
    for literal, field, spec, conversion in _formatter.parse(template):
        done.append(literal)
        if field is None:
            continue

        charge(4)
        if not _FIELD.match(_as_read(field)):
            raise ValueError("a format field can only name an argument, not its attributes or items")
        if not field:
            field = str(auto[0])
            auto[0] = auto[0] + 1

        value = arguments[int(field)] if field.isascii() and field.isdigit() else named[field]
        inner = _expand(spec, arguments, named, auto, levels - 1) if spec else ""
        done.append(format_value(value, conversion or "", inner))
    return "".join(done)


def _charge_result(result: str) -> str:
    charge_items(len(result))
    return result


def _charge_for_spec(value: str | int | float | Decimal, spec: str) -> None:
    match = SPEC.match(_as_read(spec))
    if match is None:
        raise ValueError("documents do not support this format specification")
    width, precision, _ = match.groups()
    _charge_for_width(width, precision)
    if isinstance(value, Decimal):
        charge_items(abs(value.adjusted()) + size_of(value))
    else:
        charge_items(len(value) if isinstance(value, str) else 64)


def _charge_for_width(width: str | None, precision: str | None) -> None:
    for digits in (width, precision):
        if digits:
            if len(digits) > 7:
                METER.exhaust("steps")
            charge_items(int(digits))


def own_method(value: object, name: str) -> Callable[..., object] | None:
    """Return the bound special method if the author defined it, or None if it is missing or built in."""
    for kind in type(value).__mro__:
        method = kind.__dict__.get(name)
        if method is not None:
            return MethodType(method, value) if is_authored(method) else None
    return None


def is_authored(function: object) -> bool:
    """Return whether a function was compiled from a bundle. Only such functions have the builtins of author_builtins.py."""
    table = function.__globals__.get("__builtins__") if isinstance(function, FunctionType) else None
    return isinstance(table, dict) and "@meter" in table


def _own_text(shown: object, method: str) -> str:
    """Check that an author's special method returned a string, and return it."""
    if not isinstance(shown, str):
        raise TypeError(f"{method} must return a string")
    return shown


def _text_of(value: object) -> str:
    if METER.semantics >= VALUE_FORMATTING:
        own = own_method(value, "__str__")
        if own is not None:
            return _own_text(own(), "__str__")

    if isinstance(value, str) and (
        METER.semantics < VALUE_FORMATTING or not isinstance(value, Enum) or isinstance(value, StrEnum)
    ):
        return str.__str__(value)
    if isinstance(value, Text):
        charge_items(len(value))
        return str(value)
    if isinstance(value, Tally) and METER.semantics >= VALUE_FORMATTING:
        return str(value.value)

    if isinstance(value, Enum):
        if isinstance(value, IntEnum | IntFlag):
            return int.__repr__(value)
        if value.name is None:  # a Flag value without a name
            return f"{type(value).__name__}({value.value})"
        return str(value.value) if isinstance(value, StrEnum) else f"{type(value).__name__}.{value.name}"

    if isinstance(value, BaseException):
        if METER.semantics < TEXT_NESTING:
            return _message_of(value)
        enter_call()  # its argument may be another exception
        message = _message_of(value)
        leave_call()
        return message

    own = own_method(value, "__str__")
    if own is not None:
        return _own_text(own(), "__str__")
    if isinstance(value, Position) and METER.semantics >= CHECKED_PARTS:
        return f"{value.epoch:d}.{value.index:d}"  # `replace` accepts any object, whose text may have an address
    if isinstance(value, (ENCODED_SCALARS, time, timezone, ZoneInfo, Position)):
        return str(value)
    return _repr_of(value, NESTING_MAX)


def _message_of(error: BaseException) -> str:
    if METER.semantics >= EXCEPTION_TEXT and isinstance(error, Refused) and type(error).__str__ is Refused.__str__:
        return text_of_refusal(error, _text_of)
    if not is_known(error):
        return type(error).__name__
    if METER.semantics >= EXCEPTION_TEXT and isinstance(error, OSError | UnicodeError) and _has_plain_parts(error):
        return str(error)
    arguments = arguments_of(error)
    if len(arguments) == 1:
        by_value = isinstance(error, KeyError) and METER.semantics >= EXCEPTION_TEXT
        return _repr_of(arguments[0], NESTING_MAX) if by_value else _text_of(arguments[0])
    return _repr_of(arguments, NESTING_MAX) if arguments else ""


def _has_plain_parts(error: BaseException) -> bool:
    """Whether Python may format this error. Its text for other values is unmetered, and may contain a memory address."""
    attributes = (getattr(error, name, None) for name in ("errno", "strerror", "filename", "filename2", "encoding", "reason"))
    return METER.semantics < OBJECTS_IN_ERRORS or all(
        each is None or isinstance(each, str | bytes | int | float) for each in (*error.args, *attributes)
    )


def _repr_of(value: object, levels: int) -> str:
    if levels == 0:
        METER.exhaust("depth")
    charge(1)
    kind = value.__class__
    if kind is str or kind is bytes:
        charge_items(len(value))  # type: ignore[arg-type]
        return _quote(value) if kind is str else repr(value)  # type: ignore[arg-type]
    if kind is bool or kind is int or kind is float or value is None:
        return repr(value)
    if kind is list or kind is List:
        return f"[{_join(value, levels)}]"
    if kind is tuple:
        return f"({_join(value, levels)}{',' if len(value) == 1 else ''})"  # type: ignore[arg-type]
    if kind is dict or kind is Dict:
        return _repr_of_items(value, levels)  # type: ignore[arg-type]
    own = own_method(value, "__repr__")
    if own is not None:
        # The author's `__repr__` restarts the level count, so count the enclosing levels as calls: two levels use as much of
        # the interpreter's stack as one call.
        calls = (NESTING_MAX - levels) // 2 if METER.semantics >= TEXT_NESTING else 0
        METER.calls_left -= calls
        made = own()
        METER.calls_left += calls
        return text_of(made)
    if METER.semantics >= VALUE_FORMATTING and (shown := _repr_of_other(value, levels)):
        return shown
    if isinstance(value, Set | OrderedSet):
        inside = f"{{{_join(value, levels)}}}" if len(value) else ""
        return f"frozenset({inside})" if isinstance(value, FrozenSet) else inside or "set()"
    if isinstance(value, Enum):
        name = "" if value.name is None else f".{value.name}"
        return f"<{type(value).__name__}{name}: {_repr_of(value.value, levels - 1)}>"
    if isinstance(value, (ENCODED_SCALARS, time)):
        return f"{kind.__name__}({_quote(str(value))})"
    if isinstance(value, type):
        return f"<class {value.__name__!r}>"
    if isinstance(value, BaseException):
        return f"{kind.__name__}({_join(arguments_of(value), levels)})"
    return _repr_of_fields(value, levels)


def _quote(text: str) -> str:
    if METER.semantics < VALUE_FORMATTING or text.isascii():
        return repr(text)
    charge_since(LIBRARY_STEPS, len(text))
    return portable(repr(text))


def _repr_of_other(value: Any, levels: int) -> str:
    """Return the repr of a value that bundle format 1 shows differently or not at all, or "" for any other value."""
    kind = value.__class__
    if is_special_form(value):
        return "<_SpecialForm>"
    if kind in _SHOWN_BY_PYTHON:
        return portable(repr(value))

    if isinstance(value, KeysView | ValuesView | ItemsView):
        name = "keys" if isinstance(value, KeysView) else "values" if isinstance(value, ValuesView) else "items"
        return f"dict_{name}([{_join(value, levels)}])"
    if isinstance(value, Counter):
        return f"{kind.__name__}({_repr_of(dict(value.most_common()), levels - 1) if value else ''})"
    if isinstance(value, defaultdict):
        return f"defaultdict({_repr_of(value.default_factory, levels - 1)}, {_repr_of(dict(value), levels - 1)})"
    if isinstance(value, OrderedDict):
        return f"OrderedDict({_repr_of(dict(value), levels - 1) if value else ''})"
    if isinstance(value, Table):
        return f"Table([{_join(value, levels)}])"
    if isinstance(value, deque):
        return f"deque([{_join(value, levels)}]{'' if value.maxlen is None else f', maxlen={value.maxlen}'})"
    if isinstance(value, list):
        return f"[{_join(value, levels)}]"
    if isinstance(value, dict):
        return _repr_of_items(value, levels)
    if isinstance(value, tuple) and kind is not tuple:
        return f"{kind.__name__}({', '.join(f'{name}={_repr_of(getattr(value, name), levels - 1)}' for name in kind._fields)})"

    if isinstance(value, FunctionType | type):
        value = TYPES_BY_GUARD.get(value, value)
    if isinstance(value, EnumType):
        return f"<enum {value.__name__!r}>"
    if isinstance(value, type):
        module = as_named(value.__module__)
        own = module == "builtins" or module.startswith(_OURS)
        return f"<class '{'' if own else f'{module}.'}{name_of(value)}'>"
    return ""


def _repr_of_items(value: Mapping[Any, Any], levels: int) -> str:
    pairs = [f"{_repr_of(key, levels - 1)}: {_repr_of(item, levels - 1)}" for key, item in value.items()]
    return f"{{{', '.join(pairs)}}}"


def _repr_of_fields(value: object, levels: int) -> str:
    if isinstance(value, Record):
        return repr_of_record(value, lambda name: _repr_of(getattr(value, name, None), levels - 1))

    kind = type(value)
    fields = getattr(kind, "__dataclass_fields__", {})
    if METER.semantics >= VALUE_FORMATTING:
        fields = {name: one for name, one in fields.items() if one.repr and one._field_type is dataclasses._FIELD}  # type: ignore[attr-defined]
    names = list(fields or getattr(kind, "__struct_fields__", ()))
    is_structured = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__struct_fields__")

    if not names and not (is_structured and METER.semantics >= EMPTY_DATACLASS_TEXT):
        if isinstance(value, Tally):
            return f"Tally({value.value})"
        if isinstance(value, Text) and METER.semantics >= VALUE_FORMATTING:
            return f"Text({repr_of(str(value))})"
        shown = f"<{portable_name(type(value))}>"
        return getattr(value, "_moot_shown", shown) if METER.semantics < VALUE_FORMATTING else shown

    parts = [f"{name}={_repr_of(getattr(value, name, None), levels - 1)}" for name in names]
    return f"{type(value).__name__}({', '.join(parts)})"


def _join(items: Any, levels: int) -> str:
    return ", ".join([_repr_of(item, levels - 1) for item in items])
