"""Builds the syntax nodes that instrument.py and flows.py insert. Inserted names contain `@`, so authors cannot use them.

An inserted node gets the start position of the code that it belongs to, so that debuggers, coverage and tracebacks show the
author's lines. It also ends at that position, because the interpreter attributes an attribute access to the end of its
expression, and coverage would otherwise report lines that did not run.
"""

from __future__ import annotations

import ast
from collections.abc import Callable

from cluster.documents.source import children, walk


def load(name: str) -> ast.Name:
    """Return an expression that reads a variable."""
    return ast.Name(name, ast.Load())


def store(name: str) -> ast.Name:
    """Return a variable as an assignment target."""
    return ast.Name(name, ast.Store())


def assign(name: str, value: ast.expr) -> ast.Assign:
    """Return the statement `name = value`."""
    return ast.Assign([store(name)], value)


def call(name: str, *arguments: ast.expr) -> ast.Call:
    """Return a call of a function that only rewritten code can name."""
    return ast.Call(load(f"@{name}"), list(arguments), [])


def arguments(*names: str) -> ast.arguments:
    """Return the parameter list of a function."""
    return ast.arguments([], [ast.arg(each) for each in names], None, [], [], None, [])


def rewrite_conditions(node: ast.AST, rewrite: Callable[[ast.expr], ast.expr]) -> None:
    """Replace each expression whose truth this node tests, except for the operands of `and` and `or`."""
    match node:
        case ast.If() | ast.While() | ast.IfExp() | ast.Assert():
            node.test = rewrite(node.test)
        case ast.UnaryOp(op=ast.Not()):
            node.operand = rewrite(node.operand)
        case ast.comprehension():
            node.ifs = [rewrite(test) for test in node.ifs]
        case ast.match_case(guard=ast.expr() as guard):
            node.guard = rewrite(guard)


def place_at(node: ast.stmt | ast.ExceptHandler, statements: list[ast.stmt]) -> list[ast.stmt]:
    """Position the statements generated for a node at the node's start. The author's own nodes keep their positions."""
    for statement in statements:
        for inner in walk(statement):
            if "lineno" in inner._attributes and not hasattr(inner, "lineno"):
                _put(inner, node.lineno, node.col_offset)
    return statements


def place_below(node: ast.AST, line: int, column: int) -> None:
    """Give each node without a position in this subtree the position of its nearest ancestor."""
    if "lineno" in node._attributes:
        if not hasattr(node, "lineno"):
            _put(node, line, column)
        line = node.lineno  # type: ignore[attr-defined]
        column = node.col_offset  # type: ignore[attr-defined]
    for child in children(node):
        place_below(child, line, column)


def _put(node: ast.AST, line: int, column: int) -> None:
    node.lineno = node.end_lineno = line  # type: ignore[attr-defined]
    node.col_offset = node.end_col_offset = column  # type: ignore[attr-defined]
