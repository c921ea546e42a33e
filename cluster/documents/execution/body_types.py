"""`BodyTypes`: the types as which HTTP handlers read their bodies, so that the leader can measure a body before logging it.

A manifest declares the type. Python code passes it to `Request.json`, so it is looked up in the source.

Invariant: the lookup runs no author code and resolves no annotation. A type that the code computes is therefore not found.
"""

from __future__ import annotations

import ast
from collections.abc import Collection
from types import ModuleType
from typing import Any

from cluster.documents.declaration.routes import Route
from cluster.documents.state import StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.scalars import SCALARS, StrType
from cluster.documents.state.values.tuples import FixedTupleType


class BodyTypes:
    """The body types of one class.

    all: the types of all routes.
    """

    __slots__ = ("_by_route", "all")

    def __init__(self, routes: Collection[Route], sources: list[tuple[ModuleType, ast.Module]]) -> None:
        by_handler: dict[str, list[StateType]] = {route.function.__name__: [] for route in routes}
        of_helpers: list[StateType] = []  # any handler may call the other functions
        for module, tree in sources:
            for function in ast.walk(tree):
                if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                    by_handler.get(function.name, of_helpers).extend(_read_by(function, module))

        self._by_route: dict[Route, list[StateType]] = {}
        for route in routes:
            declared = getattr(route.function, "_moot_body_type", None)
            if declared is None:
                self._by_route[route] = by_handler[route.function.__name__] + of_helpers
            else:
                self._by_route[route] = [declared]
        self.all = list(dict.fromkeys(kind for kinds in self._by_route.values() for kind in kinds))

    def of(self, route: Route) -> list[StateType]:
        """Return the types as which a route may read its body."""
        return self._by_route[route]


def _read_by(function: ast.AST, module: ModuleType) -> list[StateType]:
    """Return the types that a function passes to a method named `json`."""
    found = []
    for node in ast.walk(function):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "json":
            found += [_type_of(each, module) for each in (*node.args, *(keyword.value for keyword in node.keywords))]
    return found


def _type_of(node: ast.expr, module: ModuleType) -> StateType:
    """Return a type with the same records in the same places as an annotation. Every other part becomes `str`."""
    match node:
        case ast.BinOp(left=ast.Constant(), right=inner) | ast.BinOp(left=inner):
            return _type_of(inner, module)
        case ast.Subscript(value=ast.Name(id="Optional"), slice=inner):
            return _type_of(inner, module)
        case ast.Subscript(slice=ast.Tuple(elts=[item, ast.Constant()])):
            return ListType(_type_of(item, module))
        case ast.Subscript(value=ast.Name(id="tuple"), slice=ast.Tuple(elts=items)):
            return FixedTupleType("tuple", {str(at): _type_of(item, module) for at, item in enumerate(items)})
        case ast.Subscript(slice=ast.Tuple(elts=[_, value])):
            return DictType(StrType("str"), _type_of(value, module))
        case ast.Subscript(slice=item):
            return ListType(_type_of(item, module))

    named = _named(node, module)
    if isinstance(named, type):
        kind = vars(named).get("_record_type") or vars(named).get("_moot_type")
        if isinstance(kind, StateType):
            return kind
    return SCALARS[str]


def _named(node: ast.expr, module: ModuleType) -> Any:
    """Return the global that a name or dotted name refers to, or None."""
    if isinstance(node, ast.Name):
        return vars(module).get(node.id)
    if isinstance(node, ast.Attribute):
        holder = _named(node.value, module)
        if isinstance(holder, ModuleType | type):
            return vars(holder).get(node.attr)
    return None
