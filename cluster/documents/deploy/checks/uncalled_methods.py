"""Warns of a method that is tested without being called. A method is always true, so `if not self.is_member` admits anyone."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.documents.source import is_of_self, walk


class TruthTest(NamedTuple):
    """A place where a method uses `self.attribute` as a condition."""

    method: str
    attribute: str


def truth_tests(function: ast.FunctionDef) -> Iterator[TruthTest]:
    """Yield the attributes of `self` that a method uses as conditions."""
    is_predicate = isinstance(function.returns, ast.Name) and function.returns.id == "bool"
    for node in walk(function):
        for condition in _conditions_in(node, is_predicate=is_predicate):
            if is_of_self(condition):
                yield TruthTest(function.name, condition.attr)


def uncalled_methods(cls: type, tests: Iterable[TruthTest]) -> Iterator[tuple[str, str]]:
    """Yield a warning for each of the tested attributes that is a method of the class."""
    for method, attribute in dict.fromkeys(tests):
        if inspect.isfunction(inspect.getattr_static(cls, attribute, None)):
            yield method, f"`self.{attribute}` is a method, so it is always true; call it: `self.{attribute}(...)`"


def _conditions_in(node: ast.AST, *, is_predicate: bool) -> list[ast.expr]:
    match node:
        case ast.If(test=test) | ast.IfExp(test=test) | ast.While(test=test) | ast.Assert(test=test):
            return [test]
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            return [operand]
        case ast.BoolOp(values=conditions) | ast.comprehension(ifs=conditions):
            return conditions
        case ast.Return(value=ast.expr() as value) if is_predicate:
            return [value]
    return []
