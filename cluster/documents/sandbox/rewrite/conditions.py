"""Makes instrumented code check each value whose truth it tests (see documents/truth.py).

    if not rule and size > 3:        if not @tested(rule) and size > 3:
        return bool(other)               return @checking(bool)(other)

`bool` remains the real class, because authors also use it as a type. It is replaced only where it may be called.

Invariant: the rewrite adds no steps, and leaves annotations unchanged.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Final

from cluster.documents.meter import STORED_CONTAINERS
from cluster.documents.portable.inserted_code import call, rewrite_conditions
from cluster.documents.source import children, own_body

_NEVER_CHECKED: Final = frozenset(
    {"@at", "@begin", "@contains", "@is_same", "@pass_fault", "@step", STORED_CONTAINERS, "@tested", "@unset"}
)
"""The inserted variables, attributes and functions whose values need no check."""
_PREDICATES: Final = frozenset({"__contains__", "__eq__", "__ne__", "__lt__", "__le__", "__gt__", "__ge__"})
"""The special methods that decide a comparison. Their results are checked, so comparisons need no check."""
_CALLERS: Final = frozenset({"@map", "@filter", "dropwhile", "partial", "starmap", "takewhile"})
"""The functions that call their first argument."""


def check_conditions(tree: ast.Module) -> None:
    """Rewrite an instrumented module in place."""
    nodes = list(outside_annotations(tree))
    variables = {"bool"}
    variables.update(node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store))
    variables.update(node.arg for node in nodes if isinstance(node, ast.arg))

    for node in nodes:
        rewrite_conditions(node, _tested)
        match node:
            case ast.BoolOp():  # it returns its last operand untested
                node.values[:-1] = map(_tested, node.values[:-1])
            case ast.Call():
                _replace_bool(node, variables)
            case ast.FunctionDef() if node.name in _PREDICATES:
                _test_results(node)


def outside_annotations(tree: ast.Module) -> Iterator[ast.AST]:
    """Yield the nodes of a module that are not part of an annotation."""
    pending: list[ast.AST] = [tree]
    while pending:
        node = pending.pop()
        yield node
        annotation = node.returns if isinstance(node, ast.FunctionDef) else getattr(node, "annotation", None)
        pending += [child for child in children(node) if child is not annotation]


def _tested(node: ast.expr) -> ast.expr:
    match node:
        case ast.Compare() | ast.Constant() | ast.UnaryOp(op=ast.Not()):
            return node
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Call(func=ast.Name(id=name)) if name in _NEVER_CHECKED:
            return node
        case ast.BoolOp():
            node.values[-1] = _tested(node.values[-1])
            return node
    return ast.copy_location(call("tested", node), node)


def _test_results(function: ast.FunctionDef) -> None:
    for node in own_body(function):
        if isinstance(node, ast.Return) and node.value is not None:
            node.value = _tested(node.value)


def _replace_bool(node: ast.Call, variables: set[str]) -> None:
    """Check the function of a call, and the functions that it passes on, if they may be `bool`."""
    name = node.func.id if isinstance(node.func, ast.Name) else getattr(node.func, "attr", "")
    if name in _CALLERS and node.args:
        node.args[0] = _checking(node.args[0], variables)
    for option in node.keywords:
        if option.arg == "key" and isinstance(option.value, ast.Name) and option.value.id == "bool":
            option.value = call("checking", option.value)
    node.func = _checking(node.func, variables)


def _checking(function: ast.expr, variables: set[str]) -> ast.expr:
    is_variable = isinstance(function, ast.Name) and function.id in variables
    return call("checking", function) if is_variable or isinstance(function, ast.Subscript) else function
