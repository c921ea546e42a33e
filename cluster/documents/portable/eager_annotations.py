"""Eager evaluation of annotations, for interpreters that defer it (PEP 649, Python 3.14).

By the time a deferred annotation is evaluated, a name may have been rebound: `items: list[int]` would subscript the class's own
method `list`. A forward reference would also load on some nodes and fail on others. Annotations are therefore rewritten into
ordinary expressions that run at the point where Python 3.11 to 3.13 evaluate them.

Invariant: the rewrite adds no steps.
"""

from __future__ import annotations

import ast
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final

from cluster.documents.portable.inserted_code import assign, call, load
from cluster.documents.source import Visitor, children, parameters_of

_ANNOTATIONS: Final = "__annotations__"


def evaluate_early(tree: ast.Module) -> None:
    """Rewrite an instrumented module in place, unless its annotations are strings that are never evaluated."""
    if evaluates_annotations(tree):
        _Scopes().visit(tree)


def evaluates_annotations(tree: ast.Module) -> bool:
    """Return whether a module lacks `from __future__ import annotations`, which turns them into strings."""
    futures = (node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__")
    return not any(alias.name == "annotations" for node in futures for alias in node.names)


def annotating(annotations: dict[str, Any]) -> Callable[[FunctionType], FunctionType]:
    """Return the innermost decorator of an annotated function, which attaches its already evaluated annotations."""

    def annotate(function: FunctionType) -> FunctionType:
        function.__annotate__ = lambda _: annotations  # type: ignore[attr-defined]  # `functools.wraps` copies only this
        return function

    return annotate


class _Scopes(Visitor):
    """A pass that rewrites the annotations of each function, class and module."""

    def visit_FunctionDef(self, node: ast.FunctionDef) -> None:
        written = {each.arg: each.annotation for each in parameters_of(node) if each.annotation}
        if node.returns:
            written["return"] = node.returns
        for parameter in parameters_of(node):
            parameter.annotation = None
        node.returns = None
        if written:
            node.decorator_list.append(call("annotating", ast.Dict([*map(ast.Constant, written)], [*written.values()])))
        self.generic_visit(node)

    def visit_ClassDef(self, node: ast.ClassDef | ast.Module) -> None:
        if _store_annotations(node):
            first = 0 if ast.get_docstring(node) is None else 1
            node.body.insert(first, assign(_ANNOTATIONS, ast.Dict([], [])))
        self.generic_visit(node)

    visit_Module = visit_ClassDef


def _store_annotations(node: ast.AST) -> bool:
    """Make the annotated assignments in one scope store their annotations immediately. Returns whether there were any."""
    found = False
    for child in children(node):
        if not isinstance(child, ast.FunctionDef | ast.ClassDef | ast.expr):
            found |= isinstance(child, ast.AnnAssign) or _store_annotations(child)
    for name in ("body", "orelse", "finalbody"):
        if found and isinstance(block := getattr(node, name, None), list):
            block[:] = [rewritten for statement in block for rewritten in _with_evaluation(statement)]
    return found


def _with_evaluation(node: ast.stmt) -> list[ast.stmt]:
    """Return a statement, followed by the evaluation of its annotation if it has one.

    The statement is kept because diagnostics look up its line. It becomes `(name): None = value`, which stores no annotation.
    """
    if not isinstance(node, ast.AnnAssign):
        return [node]
    evaluated: ast.stmt = ast.Expr(node.annotation)
    if node.simple and isinstance(node.target, ast.Name):
        evaluated = ast.Assign([ast.Subscript(load(_ANNOTATIONS), ast.Constant(node.target.id), ast.Store())], node.annotation)
    node.annotation = ast.Constant(None)
    node.simple = 0
    return [node, ast.copy_location(evaluated, node)]
