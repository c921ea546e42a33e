"""Rejects a gate or policy that admits because a link is empty, as in `who not in self.banned.get([])`.

A link is also empty if its source is deleted, fails or denies it, and only the author knows whether that should admit. The
check follows only the conditions that evidently decide the result, and accepts a function that tests the link's `present`.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Final

from cluster.documents.api.document import marks_of
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.ineffective.expressions import DECIDING
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.source import own_body, parameters_of, walk

_FALSE_DEFAULTS: Final = frozenset(("False", "None", "[]", "()", "{}", "list()", "set()", "frozenset()", "dict()"))


def negated_links(program: DocumentProgram) -> Iterator[Finding]:
    """Yield a finding for each condition of a Python class that an empty link turns in the principal's favor."""
    if not program.declaration.links:
        return
    for file, function in _deciding_functions(program):
        document = parameters_of(function)[0].arg
        links = {f"{document}.{link.name}" for link in program.declaration.links}
        attributes = {ast.unparse(node) for node in walk(function) if isinstance(node, ast.Attribute)}
        for test, admits in deciding_tests(function):
            link = false_if_empty(test)
            if not admits and link in links and f"{link}.present" not in attributes:
                reason = f"{function.name} admits if {link} is empty, as it is when its source is deleted or fails"
                instead = f"to deny then, begin with `{link}.present and`; to admit, with `not {link}.present or`"
                yield Finding(file, test.lineno, "empty-link", reason, instead)


def _deciding_functions(program: DocumentProgram) -> Iterator[tuple[str, ast.FunctionDef]]:
    """Yield the functions of the class and its bases whose result is a permission, each with its file."""
    for module, tree in program.sources:
        for definition in tree.body:
            if not isinstance(definition, ast.ClassDef):
                continue
            owner = vars(module).get(definition.name)
            if owner not in program.declaration.cls.__mro__:
                continue
            for function in definition.body:
                if not isinstance(function, ast.FunctionDef):
                    continue
                if any(mark.kind in DECIDING for mark in marks_of(vars(owner).get(function.name))):
                    yield program.files[str(module.__file__)], function


def deciding_tests(function: ast.FunctionDef) -> Iterator[tuple[ast.expr, bool]]:
    """Yield the expressions that evidently decide the result, each with whether its truth counts for the principal."""
    for node in own_body(function):
        match node:
            case ast.Return(ast.expr() as result):
                yield from _deciding_parts(result, admits=True)
            case ast.If(test, [ast.Return(ast.Constant(bool() as result))]):
                yield from _deciding_parts(test, admits=result)


def _deciding_parts(test: ast.expr, *, admits: bool) -> Iterator[tuple[ast.expr, bool]]:
    """Like `deciding_tests`, for one condition. Of `x in values` and `any(... for x in values)`, it yields `values`."""
    match test:
        case ast.UnaryOp(ast.Not(), operand) | ast.Compare(_, [ast.NotIn()], [operand]):
            yield from _deciding_parts(operand, admits=not admits)
        case ast.Compare(_, [ast.In()], [operand]) | ast.Call(ast.Name("bool"), [operand]):
            yield from _deciding_parts(operand, admits=admits)
        case ast.Call(ast.Name("any"), [ast.GeneratorExp(_, [ast.comprehension(iter=operand)])]):
            yield from _deciding_parts(operand, admits=admits)
        case ast.BoolOp(_, operands):
            for operand in operands:
                yield from _deciding_parts(operand, admits=admits)
        case _:
            yield test, admits


def false_if_empty(test: ast.expr) -> str:
    """Return the source of the value whose absence makes a test false, if that value is a `Maybe`."""
    match test:
        case ast.Call(ast.Attribute(maybe, "get"), [default]) if ast.unparse(default) in _FALSE_DEFAULTS:
            return ast.unparse(maybe)
        case ast.Attribute(maybe, "value"):
            return ast.unparse(maybe)
    return ast.unparse(test)
