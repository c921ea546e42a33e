"""Finds the checks in Python code that have no effect: tests whose outcome is constant, and results that are discarded.

It reports only what is evident (see inference.py). The sandbox raises if a function or generator reaches a test in another way.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from enum import Enum
from itertools import pairwise
from types import CoroutineType, GeneratorType, ModuleType
from typing import Final, NamedTuple

from cluster.documents.api.document import marks_of
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.ineffective.inference import (
    NONE,
    Definition,
    Definitions,
    Exactly,
    Inferred,
    Instance,
    Scope,
    annotated,
    is_function,
)
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.context import Maybe
from cluster.documents.handlers.flow_calls import Wait
from cluster.documents.source import children, flatten, own_body, walk
from cluster.ids import Principal

DECIDING: Final = frozenset({"policy", "gate", "listing", "feed", "delete"})
"""The decorators of functions whose result is a permission."""
_EQUALITIES: Final = (ast.Eq, ast.NotEq, ast.Is, ast.IsNot)
_SHOWN_MAX: Final = 60
_EFFECTS: Final = (
    ast.Assert,
    ast.AugAssign,
    ast.Await,
    ast.Delete,
    ast.Nonlocal,
    ast.Raise,
    ast.With,
    ast.Yield,
    ast.YieldFrom,
)
"""The syntax with which a function does more than compute its result, apart from calls and assignments."""
_PURE_FUNCTIONS: Final = frozenset(
    ("abs", "all", "any", "bool", "int", "isinstance", "len", "list", "max", "min", "set", "sorted", "str", "sum", "super")
)
_PURE_METHODS: Final = frozenset(
    ("casefold", "count", "endswith", "find", "get", "items", "keys", "lower", "startswith", "strip", "values", "where")
)
"""The methods of strings, containers and `Maybe` that change nothing."""


class _Flaw(NamedTuple):
    """What is wrong with an expression. `{}` stands for its source in both texts."""

    reason: str
    instead: str


_UNCOMPARED: Final = _Flaw(
    "`{}` is not compared with anything, so it is always true", "compare it, as in `x == a or x == b`, or write `x in (a, b)`"
)


def ineffective_checks(program: DocumentProgram) -> list[Finding]:
    """Return a finding for each check without effect, in every module of a Python bundle."""
    definitions = Definitions(program.sources)
    findings: list[Finding] = []
    for module, path, root, scope in scopes_of(program, definitions):
        findings += _Checker(definitions, module, path, scope).findings_in(root)
    return list(dict.fromkeys(findings))


def scopes_of(program: DocumentProgram, definitions: Definitions) -> Iterator[tuple[ModuleType, str, ast.AST, Scope]]:
    """Yield each scope of a Python bundle, after its module, its file and its root."""
    for module, tree in definitions.sources:
        for cls, root in _roots(module, tree):
            yield module, program.files[str(module.__file__)], root, Scope(definitions, module, cls, root)


def tested_in(node: ast.AST) -> list[ast.expr]:
    """Return the expressions whose truth a node may test."""
    return [each for condition in _conditions_of(node) for each in alternatives(condition)]


def _roots(module: ModuleType, tree: ast.Module) -> Iterator[tuple[type | None, ast.AST]]:
    """Yield the parts of a module that each have a scope, with their classes."""
    for part in tree.body:
        cls = vars(module).get(part.name) if isinstance(part, ast.ClassDef) else None
        owner = cls if isinstance(cls, type) else None
        members = part.body if isinstance(part, ast.ClassDef) else [part]
        for member in members:
            yield owner, member
            if isinstance(member, Definition):
                yield from ((owner, each) for each in member.decorator_list)


class _Checker:
    """The checks of one scope."""

    def __init__(self, definitions: Definitions, module: ModuleType, path: str, scope: Scope) -> None:
        self._definitions = definitions
        self._module = module
        self._path = path
        self._scope = scope

    def findings_in(self, root: ast.AST) -> Iterator[Finding]:
        """Yield the findings about the scope's root and everything below it."""
        nodes = walk(root)
        tests = {each for node in nodes for each in (*tested_in(node), *self._verdicts_of(node))}
        selected = {each for node in nodes for each in _selected_by(node)} - tests
        for node in nodes:
            for tested, flaw in self._constant_tests(node, selected):
                yield Finding(self._path, tested.lineno, "constant-test", *_texts(flaw, tested))
            for value, flaw in self._discarded_checks(node):
                yield Finding(self._path, value.lineno, "discarded-check", *_texts(flaw, value))

    # Tests

    def _constant_tests(self, node: ast.AST, selected: set[ast.expr]) -> Iterator[tuple[ast.expr, _Flaw]]:
        """Yield the constant tests directly below a node. selected: the operands that are used as values."""
        for tested in tested_in(node):
            if flaw := _literal_truth(tested) or _truth_of(self._scope.infer(tested)):
                yield tested, flaw

        match node:
            case ast.BoolOp(operator, operands):
                for before, operand in pairwise(operands):
                    is_bare = _is_comparison(before, operator) and _is_bare_alternative(self._scope.infer(operand))
                    if is_bare and operand not in selected and not self._is_switch(operand, before, node):
                        yield operand, _UNCOMPARED
            case ast.Compare(left, [operator], [right]) if isinstance(operator, _EQUALITIES):
                for one, other in ((left, right), (right, left)):
                    if flaw := _inequality(self._scope.infer(one), self._scope.infer(other)):
                        yield one, flaw

        for result in self._verdicts_of(node):
            inferred = self._scope.infer(result)
            if inferred != NONE and (flaw := _truth_of(inferred)):
                yield result, flaw

    def _is_switch(self, operand: ast.expr, comparison: ast.expr, chain: ast.BoolOp) -> bool:
        """Whether a named constant enables a condition, as in `x != a and LIMIT and n > LIMIT`, instead of following `a`."""
        constant = self._scope.infer(operand)
        if isinstance(chain.op, ast.Or) or isinstance(operand, ast.Constant) or not isinstance(constant, Exactly):
            return False
        later = chain.values[chain.values.index(operand) + 1 :]
        if any(flatten(node) == flatten(operand) for each in later for node in walk(each)):
            return True
        compared = [self._scope.infer(each) for each in children(comparison) if isinstance(each, ast.expr)]
        return type(constant.value) in (int, float) and any(map(_is_no_number, compared))

    def _verdicts_of(self, node: ast.AST) -> list[ast.expr]:
        """Return the expressions that may become the result of a predicate, if the node defines one."""
        if not isinstance(node, Definition) or not self._is_predicate(node):
            return []
        return [each for value in _results_of(node) for each in alternatives(value)]

    def _is_predicate(self, definition: Definition) -> bool:
        decorators = {ast.unparse(each).partition("(")[0].partition(".")[2] for each in definition.decorator_list}
        return annotated(definition.returns, self._module) == Instance(bool) or not decorators.isdisjoint(DECIDING)

    # Discarded results

    def _discarded_checks(self, node: ast.AST) -> Iterator[tuple[ast.expr, _Flaw]]:
        match node:
            case ast.Expr(statement):
                for value in _outcomes(statement):
                    if flaw := self._unraised(value) or self._unused(value):
                        yield value, flaw
            case ast.FunctionDef() | ast.AsyncFunctionDef() if annotated(node.returns, self._module) in (NONE, Instance(bool)):
                for result in _results_of(node):
                    if flaw := self._unraised(result):
                        yield result, flaw

    def _unraised(self, value: ast.expr) -> _Flaw | None:
        callee = self._scope.infer(value.func) if isinstance(value, ast.Call) else None
        if is_function(callee) and not self._only_computes(callee):
            return None  # it may raise the error itself, or store it
        match self._scope.infer(value):
            case Instance(cls) | Exactly(type() as cls) if issubclass(cls, Exception):
                return _Flaw("`{}` is never raised", "write `raise {}`")
        return None

    def _unused(self, value: ast.expr) -> _Flaw | None:
        inferred = self._scope.infer(value)
        if is_function(inferred):
            return _Flaw("`{}` is never called", "call it: `{}(...)`")
        if inferred == Instance(GeneratorType):
            return _Flaw("`{}` is a generator, which does nothing until it is consumed", "iterate over it")

        is_test = isinstance(value, ast.Compare) or (isinstance(value, ast.UnaryOp) and isinstance(value.op, ast.Not))
        if is_test or (isinstance(value, ast.Call) and self._decides(self._scope.infer(value.func))):
            return _Flaw("the result of `{}` is discarded", "test it with `if`, and raise a refusal")
        return None

    def _decides(self, callee: Inferred) -> bool:
        """Whether a function is called only for the truth of its result."""
        if not isinstance(callee, Exactly):
            return False
        if _is_policy(callee):
            return True
        return self._definitions.result_of(callee.value) == Instance(bool) and self._only_computes(callee)

    def _only_computes(self, function: Inferred) -> bool:
        """Whether an author's function, and each one that it calls, evidently neither raises nor changes anything."""
        pending = [function]
        for each in pending:  # the list grows during iteration
            callees = self._callees_of(each)
            if callees is None:
                return False
            pending += [callee for callee in callees if callee not in pending]
        return True

    def _callees_of(self, function: Inferred) -> list[Inferred] | None:
        """Return the author's functions that one calls, except policies, or None if it may have an effect of its own."""
        if not isinstance(function, Exactly) or (found := self._definitions.of(function.value)) is None:
            return None
        module, definition = found
        nodes = [node for statement in definition.body for node in walk(statement)]
        if any(map(_is_effect, nodes)):
            return None

        owner = vars(module).get(getattr(function.value, "__qualname__", "").partition(".")[0])
        scope = Scope(self._definitions, module, owner if isinstance(owner, type) else None, definition)
        callees = []
        for call in (node for node in nodes if isinstance(node, ast.Call)):
            callee = scope.infer(call.func)
            if _is_policy(callee) or self._is_pure(call.func, module):
                continue
            if not is_function(callee):
                return None
            callees.append(callee)
        return callees

    def _is_pure(self, callee: ast.expr, module: ModuleType) -> bool:
        """Whether a call is one of a built-in function or method that only inspects its arguments, or makes an error."""
        match callee:
            case ast.Name(name) if name in _PURE_FUNCTIONS:
                return name not in vars(module)
            case ast.Attribute(attr=name) if name in _PURE_METHODS:
                return not self._definitions.has_function(name)
        made = annotated(callee, module)
        return isinstance(made, Instance) and issubclass(made.cls, Exception)


def _conditions_of(node: ast.AST) -> list[ast.expr]:
    """Return the expressions directly below a node whose truth it tests."""
    match node:
        case ast.If(test) | ast.IfExp(test) | ast.While(test) | ast.Assert(test) | ast.UnaryOp(ast.Not(), test):
            return [test]
        case ast.match_case(guard=ast.expr() as test) | ast.Call(ast.Name("bool"), [test]):
            return [test]
        case ast.comprehension(ifs=tests) | ast.Call(ast.Name("any" | "all"), [ast.List(tests) | ast.Tuple(tests)]):
            return tests
        case ast.Call(ast.Name("any" | "all"), [ast.GeneratorExp(test) | ast.ListComp(test)]):
            return [test]
        case ast.Call(ast.Name("filter"), [ast.Lambda(body=test), _]):
            return [test]
        case ast.BoolOp(ast.Or(), [ast.Compare(), *operands]):
            return operands
        case ast.BoolOp(values=[*operands, _]):
            return [each for each in operands if not isinstance(each, ast.BoolOp)]  # `a and "b" or "c"` selects a value
    return []


def alternatives(condition: ast.expr) -> list[ast.expr]:
    """Return the expressions that may become the value of a condition."""
    found = [condition]
    for each in found:  # the list grows during iteration
        if isinstance(each, ast.BoolOp):
            found += each.values
        elif isinstance(each, ast.IfExp):
            found += (each.body, each.orelse)
    return [each for each in found if not isinstance(each, ast.BoolOp | ast.IfExp)]


def _selected_by(node: ast.AST) -> list[ast.expr]:
    """Return each `value` of `condition and value or other`."""
    match node:
        case ast.BoolOp(ast.Or(), [*choices, _]):
            return [each.values[-1] for each in choices if isinstance(each, ast.BoolOp) and isinstance(each.op, ast.And)]
    return []


def _outcomes(statement: ast.expr) -> list[ast.expr]:
    """Return the parts of an expression statement whose value nothing tests."""
    found = [statement]
    for each in found:  # the list grows during iteration
        if isinstance(each, ast.BoolOp):
            found.append(each.values[-1])
        elif isinstance(each, ast.IfExp):
            found += (each.body, each.orelse)
    return found


def _results_of(definition: Definition) -> list[ast.expr]:
    """Return the expressions that a function returns."""
    return [node.value for node in own_body(definition) if isinstance(node, ast.Return) and node.value is not None]


def _literal_truth(tested: ast.expr) -> _Flaw | None:
    """Explain why a literal is always true. `True` and `1` are exempt, because they say so."""
    match tested:
        case ast.Tuple(items) | ast.List(items) | ast.Set(items) if not all(isinstance(each, ast.Starred) for each in items):
            return _Flaw("`{}` is never empty, so it is always true", 'test its items, as in `assert a, "why"` or `a and b`')
        case ast.Constant(str(text) | bytes(text)) if text:
            return _UNCOMPARED
        case ast.JoinedStr(parts) if any(isinstance(each, ast.Constant) for each in parts):
            return _UNCOMPARED
    return None


def _truth_of(tested: Inferred) -> _Flaw | None:
    """Explain why the truth of a value is constant."""
    if is_function(tested):
        return _Flaw("`{}` is tested without being called, so it is always true", "call it, as in `{}(...)`, inside a function")
    match tested:
        case Instance(is_optional=True):
            return None
        case Instance(cls) if cls is GeneratorType:
            return _Flaw("`{}` is a generator, so it is always true", "consume it with `any`, `all` or `list`")
        case Instance(cls) if cls in (CoroutineType, Wait):
            return _Flaw("`{}` has no result yet, so it is always true", "test the result of `await {}` in a flow")
        case Instance(cls, (value,)) if cls is Maybe and value == NONE:
            return _Flaw("`{}` is a Maybe[None], so it is false even after a success", "test `{}.present`")
        case Instance() if tested == NONE:
            return _Flaw("`{}` is always None", "return a bool from the function, or test the `.present` of the Maybe")
    return None


def _is_comparison(operand: ast.expr, joined_by: ast.boolop) -> bool:
    """Whether an operand begins a list of alternatives, as in `x == a or b` and `x != a and b`."""
    wanted = (ast.Eq, ast.Is) if isinstance(joined_by, ast.Or) else (ast.NotEq, ast.IsNot)
    match operand:
        case ast.Compare(_, [operator], [other]):
            return isinstance(operator, wanted) and not (isinstance(other, ast.Constant) and other.value is None)
    return False


def _is_bare_alternative(operand: Inferred) -> bool:
    """Whether a value is always true, and of a kind that is compared with others."""
    match operand:
        case Exactly(Enum() | Principal()):
            return True
        case Exactly(value):
            return type(value) in (str, int, float) and bool(value)
    return operand == Instance(Principal)


def _inequality(one: Inferred, other: Inferred) -> _Flaw | None:
    """Explain why a value can never equal another."""
    is_none = isinstance(other, Exactly) and other.value is None
    is_literal = isinstance(other, Exactly) and type(other.value) in (bool, int, str)
    is_plain = is_literal or other in (Instance(Principal), Instance(str), Instance(int), Instance(bool))
    if is_function(one) and is_plain:
        return _Flaw("`{}` is compared without being called, so it is never equal", "call it: `{}(...)`")
    if isinstance(one, Instance) and one.cls is Maybe and (is_plain or (is_none and not one.is_optional)):
        return _Flaw("`{}` is a Maybe, so it never equals a plain value", "test `{}.present`, or compare `{}.value`")
    return None


def _is_no_number(value: Inferred) -> bool:
    match value:
        case Exactly(constant):
            return isinstance(constant, str | Principal)
        case Instance(cls):
            return cls in (str, Principal)
    return False


def _is_policy(function: Inferred) -> bool:
    """Whether a value is a read-only function whose result is a permission."""
    if not isinstance(function, Exactly) or not is_function(function):
        return False
    return any(mark.kind in DECIDING - {"delete"} for mark in marks_of(function.value))


def _is_effect(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute | ast.Subscript):
        return isinstance(node.ctx, ast.Store)
    return isinstance(node, _EFFECTS)


def _texts(flaw: _Flaw, node: ast.expr) -> tuple[str, str]:
    source = ast.unparse(node)
    if len(source) > _SHOWN_MAX:
        source = f"{source[:_SHOWN_MAX]}..."
    return flaw.reason.replace("{}", source), flaw.instead.replace("{}", source)
