"""Finds the definitions that a function of a Python document class can reach when it runs.

The analysis follows names: a function can reach every author-defined function, property and link whose name it uses as a
variable or an attribute. It may therefore report a definition that is never used, but misses none.
"""

from __future__ import annotations

import dis
import gc
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from types import CodeType, FunctionType, ModuleType
from typing import Final, TypeGuard

from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.links import Linked
from cluster.documents.sandbox.rewrite.flows import MACHINE
from cluster.documents.sandbox.rewrite.instrument import replaced_methods
from cluster.foundation.import_alias import PACKAGE

_LIBRARIES: Final = sys.stdlib_module_names | {"cluster", "moot", "msgspec"}
_BY_STRING: Final = frozenset({"attrgetter", "methodcaller"})
"""The functions that access an attribute whose name may be computed."""
_RESUMING: Final = frozenset({"cancel", "@resume"})
"""The names of the functions that can resume any suspended flow."""


class Reachability:
    """The reachability of the author's definitions from one another."""

    def __init__(self, declaration: Declaration) -> None:
        self._declaration = declaration
        self._named: dict[str, list[object]] = {}
        """The members of the author's modules and classes."""
        self._names: dict[CodeType, frozenset[str]] = {}
        self._implicit = _special_methods(declaration.cls)
        """The special methods that can receive the document from code that names neither them nor their class."""
        _closure([declaration.cls], self._index)
        for flow in declaration.flows.values():
            for caller in _RESUMING:
                self._named.setdefault(caller, []).append(flow.function)

    def of(self, roots: Iterable[object]) -> list[object]:
        """Return everything that these functions can reach, including themselves."""
        return _closure(roots, self._successors)

    def _index(self, value: object) -> list[object]:
        """Record the members of one of the author's modules or classes. Return what else must be searched for those."""
        if _is_authored_function(value):
            return [sys.modules.get(value.__globals__["__name__"]), *_parts_of(value)]
        if isinstance(value, ModuleType) and _is_authored(value.__name__):
            bases: tuple[type, ...] = ()
        elif isinstance(value, type) and _is_authored(value.__module__):
            bases = value.__bases__
            self._implicit += filter(_takes_operand, _special_methods(value))
        else:
            return _parts_of(value)
        members = {name: member for name, member in vars(value).items() if name != "__builtins__"}
        for name, member in members.items():
            self._named.setdefault(name, []).append(member)
        return [*bases, *members.values()]

    def _successors(self, value: object) -> list[object]:
        names: frozenset[str] = frozenset()
        found = _parts_of(value)
        if _is_authored_function(value):
            names = self._names_of(value.__code__)
            found += self._implicit
            found += self._named.get(value.__name__ + MACHINE, ())  # the body of a flow
        elif isinstance(value, FunctionType):
            names = _BY_STRING & {value.__code__.co_qualname.partition(".")[0]}

        reached = self._named if names & _BY_STRING else names
        for name in reached:
            found += self._named.get(name, ())
        return found

    def _names_of(self, code: CodeType) -> frozenset[str]:
        if code not in self._names:
            self._names[code] = frozenset(_names_in(code, replaced_methods(self._declaration.semantics)))
        return self._names[code]


def _closure(roots: Iterable[object], successors: Callable[[object], list[object]]) -> list[object]:
    visited: dict[int, object] = {}
    queue = list(roots)
    while queue:
        value = queue.pop()
        if id(value) not in visited:
            visited[id(value)] = value
            queue += successors(value)
    return list(visited.values())


def _names_in(code: CodeType, replaced: frozenset[str]) -> Iterator[str]:
    """Yield the variables and attributes that a function uses, including the functions nested in it.

    Two kinds of attribute are compiled to strings: those of a class pattern, and the `replaced` ones, which the sandbox passes
    as the last argument of a call.
    """
    yield from code.co_names
    for load, use in pairwise(dis.get_instructions(code)):
        if load.opname != "LOAD_CONST":
            continue
        if isinstance(load.argval, CodeType):
            yield from _names_in(load.argval, replaced)
        elif use.opname == "MATCH_CLASS":
            yield from load.argval
        elif use.opname in ("PRECALL", "CALL") and load.argval in replaced:
            yield load.argval


def _parts_of(value: object) -> list[object]:
    """Return what a value can call or return without naming it."""
    match value:
        case Linked():
            return [value.keys]
        case FunctionType():
            declared = [vars(value).get(name) for name in ("__wrapped__", "_moot_calls")]
            return [value.__closure__, value.__defaults__, value.__kwdefaults__, *declared]
        case type():
            return _special_methods(value)
        case ModuleType():
            return []
    module = type(value).__module__
    if module.startswith(f"{PACKAGE}.") and not (callable(value) or module.startswith("cluster.documents.sandbox.")):
        return []  # the descriptor of a field refers to its policy, but does not call it
    return gc.get_referents(value)


def _special_methods(cls: type) -> list[object]:
    members = (each for owner in cls.__mro__ if _is_authored(owner.__module__) for each in vars(owner).items())
    return [member for name, member in members if name.startswith("__") and isinstance(member, FunctionType)]


def _takes_operand(method: object) -> bool:
    """Return whether a special method of an existing object takes another value."""
    assert isinstance(method, FunctionType)
    code = method.__code__
    has_more = code.co_argcount + code.co_kwonlyargcount > 1 or code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS)
    return bool(has_more) and method.__name__ != "__init__"


def _is_authored(module: str | None) -> bool:
    return (module or "").partition(".")[0] not in _LIBRARIES


def _is_authored_function(value: object) -> TypeGuard[FunctionType]:
    """Return whether the author wrote a function. A library's wrapper or generated method only claims the author's module."""
    if not isinstance(value, FunctionType) or "__name__" not in value.__globals__:
        return False
    return value.__code__.co_filename != "<string>" and _is_authored(value.__globals__["__name__"])
