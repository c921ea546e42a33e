"""The behavior of bundle format 1 that needs more than a guard.

Most of it is the parameter names of Python's functions, which differed from Python's own: `round(2.675, digits=2)` works, and
`round(2.675, ndigits=2)` fails.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from itertools import takewhile
from types import FunctionType, MethodType
from typing import Any, Final

_PARAMETERS: Final = {
    **dict.fromkeys(("any", "all", "list", "tuple", "set", "frozenset", "reversed"), "items"),
    **dict.fromkeys(("repr", "float", "Decimal", ".fromhex"), "value"),
    **dict.fromkeys((".ljust", ".rjust", ".center", ".zfill"), "self width *"),
    **dict.fromkeys((".find", ".rfind", ".index", ".rindex", ".count", ".remove", ".get", ".setdefault"), "self item *"),
    **dict.fromkeys(("math.ceil", "math.factorial", "math.floor", "math.trunc"), "number"),
    **dict.fromkeys(("itertools.dropwhile", "itertools.takewhile"), "predicate items"),
    "bytes": "value encoding",
    "divmod": "left right",
    "enumerate": "items start",
    "filter": "function items",
    "format": "value spec",
    "int": "value base",
    "isinstance": "value kinds",
    "issubclass": "kind kinds",
    "iter": "items",
    "map": "function *",
    "next": "iterator *",
    "pow": "base exponent modulus",
    "print": "* | sep end",
    "round": "number digits",
    "str": "value encoding",
    ".extend": "self items",
    ".fma": "self *",
    ".from_bytes": "value byteorder | signed",
    ".fromkeys": "keys value",
    ".hex": "self *",
    ".insert": "self place item",
    ".join": "self items",
    ".replace": "self old new count",
    "functools.reduce": "function items initial",
    "html.escape": "text quote",
    "itertools.accumulate": "items function | initial",
    "itertools.combinations": "items length",
    "itertools.groupby": "items key",
    "itertools.islice": "items *",
    "itertools.pairwise": "items",
    "itertools.permutations": "items length",
    "itertools.repeat": "item times",
    "itertools.starmap": "function items",
    "math.comb": "number count",
    "math.perm": "number count",
    "math.prod": "items | start",
}
"""The parameters of each function. A method's name starts with a dot.

`*` means that more positional arguments may follow, and the parameters after `|` are keyword-only.
"""


def named_as_in_format_1(name: str, function: Any) -> Any:
    """Return the version of `function` that bundle format 1 has under this name."""
    if name not in _PARAMETERS or isinstance(function, type):
        return function
    by_position, _, by_name = _PARAMETERS[name].partition("|")
    # tuples, because modules hold the function and must be immutable
    positional = tuple(by_position.split())
    others = tuple(by_name.split())

    def named_otherwise(*arguments: Any, **named: Any) -> Any:
        if len(arguments) > len(positional) and positional[-1] != "*":
            raise TypeError(f"{name} takes at most {len(positional)} arguments")
        if not named:
            return function(*arguments)
        given = [named.pop(each) for each in takewhile(named.__contains__, positional[len(arguments) :])]
        if unknown := [each for each in named if each not in others]:
            raise TypeError(f"{name} has no parameter {', '.join(unknown)}")
        return function(*arguments, *given, **named)

    return named_otherwise


def renamed_builtins(functions: Mapping[str, Any], guards: Mapping[type, Any], method: Any) -> dict[str, Any]:
    """Return the builtins of a program that have other parameter names.

    functions: the current functions, by name.
    guards: the result of `renamed_constructors`.
    method: the result of `renamed_methods`.
    """
    found = {name: named_as_in_format_1(name, function) for name, function in functions.items()}
    found |= {f"@{kind.__name__}": guard for kind, guard in guards.items()}
    return found | {"@method": method}


def renamed_constructors(guards: Mapping[type, Any]) -> dict[type, Any]:
    """Return the metered constructors of the built-in types, given the current ones."""
    return {kind: named_as_in_format_1(kind.__name__, guard) for kind, guard in guards.items()}


def renamed_methods(look_up: Callable[[Any, str], Any], tables: Iterable[Mapping[str, Any]]) -> Callable[[Any, str], Any]:
    """Return the function that looks up a metered method, given the current one and its tables of guards."""
    renamed = {guard: named_as_in_format_1(f".{name}", guard) for table in tables for name, guard in table.items()}

    def guarded_method(value: Any, name: str) -> Any:
        found = look_up(value, name)
        if found.__class__ is MethodType and found.__func__ in renamed:
            return MethodType(renamed[found.__func__], value)
        return renamed.get(found, found) if found.__class__ is FunctionType else found

    return guarded_method


def power(base: Any, exponent: Any, charge: Callable[[int], None]) -> float:
    """base ** exponent, for integer exponents and 0.5."""
    if exponent == 0.5 and base >= 0:
        return math.sqrt(base)
    if exponent != int(exponent) or abs(exponent) > 2048:
        raise ValueError("the exponent of a float must be 0.5, or an integer from -2048 to 2048")
    charge(8)
    result = 1.0
    square = float(base)
    left = abs(int(exponent))
    while left:
        if left & 1:
            result *= square
        square *= square
        left >>= 1
    return 1.0 / result if exponent < 0 else result


def transcode(value: Any, method: str, encoding: str, errors: str, charge_items: Callable[[int], None]) -> Any:
    """Call `encode` or `decode`. Only UTF-8 and ASCII exist."""
    charge_items(len(value))
    if encoding.lower() not in ("utf-8", "utf8", "ascii") or errors != "strict":
        raise ValueError("code deployed by release 0.1 can use only utf-8 and ascii, with errors='strict'")
    return getattr(value, method)(encoding)


def without_hidden_fields(value: Any, records: Mapping[frozenset[str], frozenset[str]]) -> Any:
    """Remove the hidden fields of the records in a stored refusal. It has no types, so their field names identify them.

    records: maps all field names of a record type to the hidden ones.
    """
    if isinstance(value, list):
        return [without_hidden_fields(item, records) for item in value]
    if isinstance(value, dict):
        hidden = records.get(frozenset(value), ())
        return {name: without_hidden_fields(member, records) for name, member in value.items() if name not in hidden}
    return value
