"""Keeps `NotImplemented` truthy on every version. Testing it warns before Python 3.14, and raises TypeError from 3.14 on.

The rewrite slows down every condition, so it is applied only to bundles that can obtain the value.

Invariant: the rewrite adds no steps.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable
from typing import Any, Final

from cluster.documents.portable.inserted_code import call, rewrite_conditions
from cluster.documents.source import is_special, walk

_STAND_IN: Final = object()
_NEVER_RETURN_IT: Final = frozenset({"__init__", "__post_init__", "__name__", "__class__", "__members__"})


def testable(value: Any) -> Any:
    """Return the value, or a truthy stand-in for NotImplemented."""
    return _STAND_IN if value is NotImplemented else value


def original(value: Any) -> Any:
    """The inverse of `testable`."""
    return NotImplemented if value is _STAND_IN else value


def reaches_not_implemented(trees: Iterable[ast.Module]) -> bool:
    """Return whether the code names NotImplemented, or calls a special method of a base class, which may return it."""
    return any(
        (isinstance(node, ast.Name) and node.id == "NotImplemented")
        or (isinstance(node, ast.Attribute) and is_special(node.attr) and node.attr not in _NEVER_RETURN_IT)
        for tree in trees
        for node in walk(tree)
    )


def allow_testing(tree: ast.Module) -> None:
    """Rewrite the conditions of an instrumented module in place."""
    for node in walk(tree):
        rewrite_conditions(node, _testable)
        match node:
            case ast.Call(ast.Name("bool"), [value]) if not isinstance(value, ast.Starred):
                node.args = [_testable(value)]
    _Operands().visit(tree)


def _testable(node: ast.expr) -> ast.expr:
    return node if isinstance(node, ast.Compare | ast.Constant) else ast.copy_location(call("testable", node), node)


class _Operands(ast.NodeTransformer):
    """A transformer for `and` and `or` expressions, which both test their operands and return one of them."""

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        self.generic_visit(node)
        node.values = [_testable(value) for value in node.values]
        return ast.copy_location(call("original", node), node)
