"""Makes the code that instrument.py and flows.py insert. Its names contain `@`, so no author can write them.

Inserted code is at the beginning of the code that it was inserted for: debuggers, coverage and tracebacks then show the
author's lines. It ends there too, because the interpreter places an attribute where its expression ends, and coverage would
show lines that did not run.
"""

from __future__ import annotations

import ast

from cluster.documents.source import children, walk


def load(name: str) -> ast.Name:
    """An expression that reads a variable."""
    return ast.Name(name, ast.Load())


def store(name: str) -> ast.Name:
    """A variable as a target."""
    return ast.Name(name, ast.Store())


def assign(name: str, value: ast.expr) -> ast.Assign:
    """`name = value`."""
    return ast.Assign([store(name)], value)


def call(name: str, *arguments: ast.expr) -> ast.Call:
    """A call of a function that only rewritten code can name."""
    return ast.Call(load(f"@{name}"), list(arguments), [])


def arguments(*names: str) -> ast.arguments:
    """The parameters of a function."""
    return ast.arguments([], [ast.arg(each) for each in names], None, [], [], None, [])


def place_at(node: ast.stmt | ast.ExceptHandler, statements: list[ast.stmt]) -> list[ast.stmt]:
    """Place statements that were made for a node where it begins. The author's own nodes keep their position."""
    for statement in statements:
        for inner in walk(statement):
            if "lineno" in inner._attributes and not hasattr(inner, "lineno"):
                _put(inner, node.lineno, node.col_offset)
    return statements


def place_below(node: ast.AST, line: int, column: int) -> None:
    """Give a node and all below it that have no position that of the nearest one above."""
    if "lineno" in node._attributes:
        if not hasattr(node, "lineno"):
            _put(node, line, column)
        line, column = node.lineno, node.col_offset  # type: ignore[attr-defined]
    for child in children(node):
        place_below(child, line, column)


def _put(node: ast.AST, line: int, column: int) -> None:
    node.lineno = node.end_lineno = line  # type: ignore[attr-defined]
    node.col_offset = node.end_col_offset = column  # type: ignore[attr-defined]
