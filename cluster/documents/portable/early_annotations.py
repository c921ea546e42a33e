"""Eager evaluation of annotations, for interpreters that defer it (PEP 649, Python 3.14).

A deferred annotation is evaluated when a name may mean something else: `items: list[int]` would subscript the class's own
method `list`. A forward reference would load on some nodes and fail on others. So annotations are rewritten into ordinary
expressions that run where Python 3.11 to 3.13 evaluate them.

Invariant: the rewrite adds no step.
"""

from __future__ import annotations

import ast
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final

from cluster.documents.sandbox.inserted_code import assign, call, load
from cluster.documents.source import Visitor, children, parameters_of

_ANNOTATIONS: Final = "__annotations__"


def evaluate_early(tree: ast.Module) -> None:
    """Rewrite an instrumented module in place, unless its annotations are strings that are never evaluated."""
    futures = (node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__")
    if not any(alias.name == "annotations" for node in futures for alias in node.names):
        _Scopes().visit(tree)


def annotating(annotations: dict[str, Any]) -> Callable[[FunctionType], FunctionType]:
    """The innermost decorator of an annotated function. It attaches the annotations, which are already evaluated."""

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
    """Make the annotated assignments of one scope store their annotations at once. Returns whether there were any."""
    found = False
    for child in children(node):
        if not isinstance(child, ast.FunctionDef | ast.ClassDef | ast.expr):
            found |= isinstance(child, ast.AnnAssign) or _store_annotations(child)
    for name in ("body", "orelse", "finalbody"):
        if found and isinstance(block := getattr(node, name, None), list):
            block[:] = [rewritten for statement in block for rewritten in _evaluated(statement)]
    return found


def _evaluated(node: ast.stmt) -> list[ast.stmt]:
    """A statement, followed by the evaluation of its annotation if it has one.

    The statement stays, as `(name): None = value`, which stores no annotation, because findings look for its line.
    """
    if not isinstance(node, ast.AnnAssign):
        return [node]
    evaluated: ast.stmt = ast.Expr(node.annotation)
    if node.simple and isinstance(node.target, ast.Name):
        evaluated = ast.Assign([ast.Subscript(load(_ANNOTATIONS), ast.Constant(node.target.id), ast.Store())], node.annotation)
    node.annotation, node.simple = ast.Constant(None), 0
    return [node, ast.copy_location(evaluated, node)]
