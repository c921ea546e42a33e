"""Tests that replacements of Python's functions have the same parameter names, order and defaults.

New replacements are discovered automatically. The reference signatures are those of the oldest supported Python.
"""

from __future__ import annotations

import builtins
import importlib
import inspect
import sys
from collections.abc import Callable, Iterator
from datetime import datetime
from decimal import Decimal
from inspect import Parameter, Signature
from typing import Any

import pytest

from cluster.documents.deploy.allowed_modules import NAMES
from cluster.documents.sandbox import author_builtins, builtin_methods
from cluster.documents.sandbox.ordered_sets import FrozenSet, PlainSet
from cluster.documents.sandbox.type_expressions import FORMS
from cluster.documents.state import Dict, List

X: Any = None


def nothing() -> None: ...
def extreme(*items, key=None, default=X) -> None: ...
def search(value, start=X, end=X, /) -> None: ...


WITHOUT_SIGNATURE: dict[str, Callable[..., Any]] = {
    "int": lambda x=0, /, base=10: X,
    "str": lambda object="", encoding="utf-8", errors="strict": X,
    "bytes": lambda source=b"", encoding=X, errors=X: X,
    "dict": lambda items=(), /, **named: X,
    "set": lambda iterable=(), /: X,
    "frozenset": lambda iterable=(), /: X,
    "map": lambda function, /, *iterables: X,
    "filter": lambda function, iterable, /: X,
    "zip": lambda *iterables, strict=False: X,
    "min": extreme,
    "max": extreme,
    "next": lambda iterator, default=X, /: X,
    "iter": lambda object, sentinel=X, /: X,
    "type": lambda object, /: X,
    "str.format": lambda *arguments, **named: X,
    "str.maketrans": lambda x, y=X, z=X, /: X,
    "bytes.hex": lambda sep=X, bytes_per_sep=1: X,
    "dict.update": lambda items=(), /, **named: X,
    "dict.copy": nothing,
    "dict.pop": lambda key, default=X, /: X,
    "functools.reduce": lambda function, iterable, initial=X, /: X,
    "itertools.islice": lambda iterable, start, stop=X, step=X, /: X,
    "itertools.product": lambda *iterables, repeat=1: X,
    "itertools.repeat": lambda object, times=X: X,
    "itertools.zip_longest": lambda *iterables, fillvalue=None: X,
    "math.hypot": lambda *coordinates: X,
    "math.log": lambda x, base=X, /: X,
    "operator.attrgetter": lambda attr, /, *attrs: X,
    "operator.itemgetter": lambda item, /, *items: X,
    "operator.methodcaller": lambda name, /, *args, **kwargs: X,
    "datetime.strftime": lambda format: X,
    "datetime.timestamp": nothing,
    "datetime.ctime": nothing,
    "datetime.astimezone": lambda tz=X: X,
    "datetime.fromtimestamp": lambda timestamp, tz=X: X,
    **{f"{kind}.{name}": search for kind in ("str", "bytes") for name in ("startswith", "endswith")},
    **{f"{kind}.{name}": search for kind in ("str", "bytes") for name in ("find", "rfind", "index", "rindex", "count")},
    **{f"bytes.{name}": nothing for name in dir(bytes) if name.startswith("is")},
    **{f"bytes.{name}": nothing for name in ("upper", "lower", "title", "capitalize", "swapcase")},
}
"""Functions of which the interpreter does not know the parameters, from Python's manual."""

WITHOUT_USE = {
    "context": "documents have one decimal context",
    "copy.deepcopy.memo": "documents have no __deepcopy__",
    "copy.deepcopy._nil": "documents have no __deepcopy__",
    "collections.namedtuple.module": "documents cannot pickle",
    "functools.wraps.assigned": "special names belong to the interpreter",
    "functools.wraps.updated": "special names belong to the interpreter",
}
"""Parameters that documents have no value for."""

NAMED_LATER = {"str.replace.count", "bytes.replace.count", "functools.reduce.initial"}
"""Parameters that later versions of Python take by name too."""


def replaced_functions() -> Iterator[tuple[str, Any, Any]]:
    """The name, our function and Python's."""
    found = author_builtins.table(lambda: None, 2)
    for name, native in vars(builtins).items():
        ours = found.get(f"@{name}" if isinstance(native, type) and name != "type" else name)
        if ours is not None and ours is not native and callable(native) and name != "__import__":
            yield name, ours, native
    yield "decimal.Decimal", found["@Decimal"], Decimal
    for module, held in NAMES.items():
        if module not in ("cluster", "__future__"):
            for name, ours in held.items():
                native = getattr(importlib.import_module(module), name)
                if ours is not native and not isinstance(ours, type) and name not in FORMS:
                    yield f"{module}.{name}", ours, native


def replaced_methods() -> Iterator[tuple[str, Any, Any]]:
    for kind, methods in builtin_methods._GUARDS.items():
        for name, ours in methods.items():
            if hasattr(kind, name):
                yield f"{kind.__name__}.{name}", ours.__get__(1), getattr(kind, name).__get__(kind())
    for kind, methods in builtin_methods._CLASS_METHODS.items():
        yield from ((f"{kind.__name__}.{name}", ours, getattr(kind, name)) for name, ours in methods.items())
    for name, ours in builtin_methods._OF_MOMENTS.items():
        yield f"datetime.{name}", ours.__get__(1), getattr(datetime.min, name)
    yield "datetime.fromtimestamp", builtin_methods.datetimes.fromtimestamp, datetime.fromtimestamp


def signature(name: str, native: Any) -> Signature:
    return inspect.signature(WITHOUT_SIGNATURE.get(name, native))


def differences(name: str, ours: Signature, native: Signature) -> Iterator[str]:
    """How our parameters differ from Python's. What hands on all its arguments does not."""
    own = list(ours.parameters.values())
    kinds = {each.kind: each for each in own}
    for place, wanted in enumerate(native.parameters.values()):
        if f"{name}.{wanted.name}" in NAMED_LATER or wanted.name in WITHOUT_USE or f"{name}.{wanted.name}" in WITHOUT_USE:
            continue
        found = ours.parameters.get(wanted.name)
        at_place = own[place] if place < len(own) else None
        if wanted.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
            if wanted.kind not in kinds:
                yield f"{name} takes no {wanted}"
        elif wanted.kind is Parameter.POSITIONAL_ONLY:
            if at_place is None or at_place.kind is not Parameter.POSITIONAL_ONLY:
                if Parameter.VAR_POSITIONAL not in kinds:
                    yield f"{name}: {wanted} is given without a name"
            elif (at_place.default is Parameter.empty) != (wanted.default is Parameter.empty):
                yield f"{name}: whether {wanted} may be left out"
        elif found is None:
            if Parameter.VAR_KEYWORD not in kinds:
                yield f"{name} has no {wanted}"
        elif found.kind is not wanted.kind or (found.kind is Parameter.POSITIONAL_OR_KEYWORD and found is not at_place):
            yield f"{name}: {wanted} has another place"
        elif (found.default is Parameter.empty) != (wanted.default is Parameter.empty):
            yield f"{name}: whether {wanted} may be left out"
        elif type(found.default) in (int, str, bool) and found.default != wanted.default and wanted.default is not X:
            yield f"{name}: {wanted} has another default"
    by_name = {each.name for each in own if each.kind in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)}
    for more in by_name - native.parameters.keys():
        if not any(each.kind is Parameter.VAR_KEYWORD for each in native.parameters.values()):
            yield f"{name}: Python has no {more}"


oldest = pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the signatures of the oldest supported Python count")


@oldest
@pytest.mark.parametrize("replaced", [replaced_functions, replaced_methods])
def test_replacements_have_the_parameters_of_pythons_own(replaced: Callable[[], Iterator[tuple[str, Any, Any]]]) -> None:
    all_of_them = list(replaced())
    assert len(all_of_them) > 80
    found = [
        each
        for name, ours, native in all_of_them
        for each in differences(name, inspect.signature(ours), signature(name, native))
    ]
    assert found == []


CONTAINERS = [(List, list), (Dict, dict), (PlainSet, set), (FrozenSet, frozenset)]
CLASSES = [
    (ours, getattr(importlib.import_module(module), name))
    for module, held in NAMES.items()
    if module not in ("cluster", "moot", "__future__")
    for name, ours in held.items()
    if isinstance(ours, type) and ours.__module__.startswith("cluster.")
]


@oldest
@pytest.mark.parametrize(("ours", "native"), [*CONTAINERS, *CLASSES])
def test_our_classes_have_the_methods_of_pythons_own(ours: type, native: type) -> None:
    missing = [name for name in dir(native) if not name.startswith("_") and name != "fromkeys" and not hasattr(ours, name)]
    assert missing == []


@pytest.mark.parametrize(
    ("wrong", "told"),
    [
        (lambda number, digits=None: X, "round has no ndigits=None"),
        (lambda number, *, ndigits=None: X, "round: ndigits=None has another place"),
        (lambda number, ndigits: X, "round: whether ndigits=None may be left out"),
        (lambda number, ndigits=None, up=False: X, "round: Python has no up"),
    ],
)
def test_a_replacement_that_differs_is_found(wrong: Callable[..., Any], told: str) -> None:
    assert told in list(differences("round", inspect.signature(wrong), inspect.signature(round)))
