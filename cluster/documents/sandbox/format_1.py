"""The parameter names of Python's functions in bundle format 1, where they differed from Python's own.

In that format, `round(2.675, digits=2)` works and `round(2.675, ndigits=2)` fails. Both behaviors must be preserved so that
replays give the same results, including in a cluster with nodes of release 0.1.
"""

from __future__ import annotations

from itertools import takewhile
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
