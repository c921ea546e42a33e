"""Rejects a gate or policy that admits because a link is empty, as in `who not in self.banned.get([])`.

A link is also empty if its source is deleted, fails or denies it, and only the author knows whether that should admit. The
check follows the conditions that evidently decide the result, also through variables and the functions that receive the
document. It accepts a policy if one of those functions tests the link's `present`.
"""

from __future__ import annotations

import ast
import inspect
from collections import Counter, deque
from collections.abc import Iterator
from types import ModuleType
from typing import Final

from cluster.documents.api.document import marks_of
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.ineffective.expressions import DECIDING
from cluster.documents.deploy.ineffective.inference import Definitions
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.source import binding, own_body, parameters_of, walk

_FALSE_DEFAULTS: Final = frozenset(("False", "None", "[]", "()", "{}", "list()", "set()", "frozenset()", "dict()"))


def negated_links(program: DocumentProgram) -> Iterator[Finding]:
    """Yield a finding for each condition of a Python class that an empty link turns in the principal's favor."""
    if not program.declaration.links:
        return
    definitions = Definitions(program.sources)
    links = {link.name for link in program.declaration.links}
    for module, function in _deciding_functions(program):
        for name, line in _Conditions(program.declaration.cls, definitions).opened_by(module, function):
            if name in links:
                link = f"{parameters_of(function)[0].arg}.{name}"
                reason = f"{function.name} admits if {link} is empty, as it is when its source is deleted or fails"
                instead = f"to deny then, begin with `{link}.present and`; to admit, with `not {link}.present or`"
                yield Finding(program.files[str(module.__file__)], line, "empty-link", reason, instead)


class _Scope:
    """The names of a function that receives the document.

    document: the parameter that holds it.
    """

    def __init__(self, module: ModuleType, function: ast.FunctionDef, document: str) -> None:
        self.module = module
        self.function = function
        self.document = document
        nodes = walk(function)
        times = Counter(map(binding, nodes))
        self._values: dict[str, ast.expr] = {}
        for node in nodes:
            match node:
                case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                    if times[name] == 1:
                        self._values[name] = value

    def value_of(self, node: ast.expr) -> ast.expr:
        """Return the value of a variable that is assigned once. Any other expression stands for itself."""
        return self._values.get(node.id, node) if isinstance(node, ast.Name) else node

    def attribute(self, node: ast.expr) -> str:
        """Return the name of the document's attribute that an expression reads, or an empty string."""
        match self.value_of(node):
            case ast.Attribute(ast.Name(owner), name) if owner == self.document:
                return name
        return ""

    def tested(self) -> set[str]:
        """Return the attributes of the document whose `present` the function reads."""
        tests = [node for node in walk(self.function) if isinstance(node, ast.Attribute) and node.attr == "present"]
        return {self.attribute(test.value) for test in tests}


class _Conditions:
    """Follows the conditions of one gate or policy."""

    def __init__(self, cls: type, definitions: Definitions) -> None:
        self._cls = cls
        self._definitions = definitions

    def opened_by(self, module: ModuleType, policy: ast.FunctionDef) -> list[tuple[str, int]]:
        """Return the attributes whose emptiness counts for the principal, each with the line of the policy's condition."""
        own = _Scope(module, policy, parameters_of(policy)[0].arg)
        pending = deque((own, test, admits, test.lineno) for test, admits in deciding_tests(policy))
        seen = set()
        tested = own.tested()
        found = []
        while pending:
            scope, test, admits, line = pending.popleft()
            if (test, admits) in seen:
                continue
            seen.add((test, admits))

            if (value := scope.value_of(test)) is not test:
                pending += [(scope, part, counts, line) for part, counts in _deciding_parts(value, admits=admits)]
            elif (called := self._called(scope, test)) is not None:
                tested |= called.tested()
                pending += [(called, part, counts == admits, line) for part, counts in deciding_tests(called.function)]
            elif not admits:
                found.append((scope.attribute(false_if_empty(test)), line))
        return [(name, line) for name, line in found if name not in tested]

    def _called(self, scope: _Scope, test: ast.expr) -> _Scope | None:
        """Return the scope of the method, property or function that computes an expression from the document."""
        match test:
            case ast.Call(ast.Name(name), arguments) if scope.document in map(ast.unparse, arguments):
                function = vars(scope.module).get(name)
                at = list(map(ast.unparse, arguments)).index(scope.document)
            case ast.Call(member) | member:
                function = inspect.getattr_static(self._cls, scope.attribute(member), None)
                function = function.fget if isinstance(function, property) else function
                at = 0
        match self._definitions.of(function):
            case (module, ast.FunctionDef() as definition) if at < len(parameters_of(definition)):
                return _Scope(module, definition, parameters_of(definition)[at].arg)
        return None


def _deciding_functions(program: DocumentProgram) -> Iterator[tuple[ModuleType, ast.FunctionDef]]:
    """Yield the functions of the class and its bases whose result is a permission, each with its module."""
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
                    yield module, function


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
        case ast.Compare(_, [ast.In()], [operand]) | ast.Call(ast.Name("bool" | "set" | "frozenset" | "list"), [operand]):
            yield from _deciding_parts(operand, admits=admits)
        case ast.Call(ast.Name("any"), [ast.GeneratorExp(_, [ast.comprehension(iter=operand)])]):
            yield from _deciding_parts(operand, admits=admits)
        case ast.Call(ast.Name("all"), [ast.GeneratorExp(_, [ast.comprehension(iter=operand)])]):
            yield from _deciding_parts(operand, admits=not admits)
        case ast.BoolOp(_, operands):
            for operand in operands:
                yield from _deciding_parts(operand, admits=admits)
        case _:
            yield test, admits


def false_if_empty(test: ast.expr) -> ast.expr:
    """Return the value whose absence makes a test false, if that value is a `Maybe`."""
    match test:
        case ast.Call(ast.Attribute(maybe, "get"), [default]) if ast.unparse(default) in _FALSE_DEFAULTS:
            return maybe
        case ast.Attribute(maybe, "value"):
            return maybe
    return test
