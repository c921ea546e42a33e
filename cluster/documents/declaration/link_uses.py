"""Finds the links that a class's gate, policies and exports can read, so that a leader confirms only those before a use.

The analysis follows names: a function can reach every author-defined function, property and link whose name appears in its
code. It may therefore report a link that is never read, but misses none. A WebAssembly program is opaque, so each of its
functions is assumed to read all links.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from functools import cached_property, partial
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Final

from cluster.documents.api.document import anyone, marks_of
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.links import Linked
from cluster.documents.runtime import NO_LINK_USES, LinkUses

_DECIDING: Final = frozenset({"gate", "policy", "delete", "read-http"})
"""The marks of the functions that decide what a principal may see or do."""
_BY_STRING: Final = frozenset({"getattr", "attrgetter", "methodcaller"})
"""The functions that access an attribute whose name may be computed."""
_LIBRARIES: Final = sys.stdlib_module_names | {"cluster", "moot", "msgspec"}


def link_uses(declaration: Declaration) -> LinkUses:
    """Return what the links of a class are used for."""
    if not declaration.links:
        return NO_LINK_USES
    reach = _Reachability(declaration)
    export_policies = reach.links(export.to for export in declaration.exports)
    return LinkUses(
        access=reach.links(_deciders(declaration)),
        exported=reach.links(export.function for export in declaration.exports) | export_policies,
        export_policies=export_policies,
        counted=reach.links(export.function for export in declaration.counted),
    )


def _deciders(declaration: Declaration) -> Iterator[object]:
    """Yield the functions that decide on access."""
    yield from (declaration.gate, declaration.command_gate, *declaration.class_policies)
    yield from (guarded.policy for guarded in declaration.guarded)
    yield from (channel.allow for channel in (*declaration.channels.values(), *declaration.routes.all))
    yield from (view.function for view in declaration.views if view.per_viewer)
    yield declaration.presence and declaration.presence.policy
    for owner in (*declaration.cls.__mro__, *declaration.events):
        yield from (member for member in vars(owner).values() if any(mark.kind in _DECIDING for mark in marks_of(member)))


class _Reachability:
    """The reachability of the author's definitions from one another."""

    def __init__(self, declaration: Declaration) -> None:
        self._declaration = declaration
        self._named: dict[str, list[object]] = {}
        """The members of the author's modules and classes."""
        self._indexed: set[int] = set()
        if not declaration.engine:
            self._index(declaration.cls)

    def links(self, roots: Iterable[object]) -> frozenset[str]:
        """Return the prefixes of the links that any of these functions can read."""
        everything = frozenset(link.prefix for link in self._declaration.links)
        queue = [root for root in roots if root is not None and root is not anyone]
        if self._declaration.engine:
            return everything if queue else frozenset()
        found: set[str] = set()
        visited: dict[int, object] = {}
        while queue:
            value = queue.pop()
            if id(value) in visited:
                continue
            visited[id(value)] = value
            if isinstance(value, Linked):
                found.add(value.prefix)
            elif isinstance(value, FunctionType) and _is_authored(value.__module__):
                self._index_namespace(value.__globals__)
                names = set(_names_in(value.__code__))
                if names & _BY_STRING:
                    return everything
                queue += [member for name in names for member in self._named.get(name, ())]
            queue += _parts_of(value)
        return frozenset(found)

    def _index(self, value: object) -> None:
        if isinstance(value, type):
            for owner in value.__mro__:
                if _is_authored(owner.__module__):
                    self._index_members(id(owner), vars(owner).items())
        elif isinstance(value, ModuleType) and _is_authored(value.__name__):
            self._index_namespace(vars(value))

    def _index_namespace(self, namespace: dict[str, object]) -> None:
        self._index_members(id(namespace), namespace.items())

    def _index_members(self, identity: int, members: Iterable[tuple[str, object]]) -> None:
        if identity not in self._indexed:
            self._indexed.add(identity)
            for name, member in list(members):
                if name != "__builtins__":
                    self._named.setdefault(name, []).append(member)
                    self._index(member)


def _is_authored(module: str | None) -> bool:
    return (module or "").partition(".")[0] not in _LIBRARIES


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the names and string constants of a function, including those of the functions nested in it."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
        elif isinstance(constant, str):
            yield constant


def _parts_of(value: object) -> list[object]:
    """Return what a value can call without naming it."""
    match value:
        case Linked():
            return [value.keys]
        case FunctionType():
            cells = [cell.cell_contents for cell in value.__closure__ or ()]
            return [*cells, value.__defaults__, value.__kwdefaults__, vars(value).get("__wrapped__")]
        case property():
            return [value.fget]
        case cached_property():
            return [value.func]
        case partial():
            return [value.func, value.args, value.keywords]
        case staticmethod() | classmethod() | MethodType():
            return [value.__func__]
        case dict():
            return list(value.values())
        case list() | tuple() | set() | frozenset():
            return list(value)
        case type():  # special methods are called implicitly
            owners = [owner for owner in value.__mro__ if _is_authored(owner.__module__)]
            return [member for owner in owners for name, member in vars(owner).items() if _is_special(name, member)]
    return [type(value)] if _is_authored(type(value).__module__) else []


def _is_special(name: str, member: object) -> bool:
    return name.startswith("__") and isinstance(member, FunctionType)
