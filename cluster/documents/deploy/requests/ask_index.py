"""`AskIndex`: the parts of a bundle's source that determine the types of its requests."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.documents.source import COMPREHENSIONS, FUNCTIONS, binding, walk


class Binding(NamedTuple):
    """One place that binds a variable. Nothing is known about it if all members are None.

    part_of: the value that is iterated or unpacked to bind it.
    parameter: the parameter, if it has no annotation.
    """

    annotation: ast.expr | None = None
    value: ast.expr | None = None
    part_of: ast.expr | None = None
    parameter: ast.arg | None = None


@dataclass(slots=True, eq=False)
class Scope:
    """A statement of a module or top-level class, usually a function, together with the scopes that are nested in it.

    owner: the name of the class, if any.
    receiver: the parameter `self` of a method.
    """

    module: str
    owner: str = ""
    receiver: ast.arg | None = None
    has_nested: bool = False
    variables: dict[str, list[Binding]] = field(default_factory=dict)


class Use(NamedTuple):
    """A read of an attribute. `call` is set if the attribute is called at once."""

    scope: Scope
    node: ast.Attribute
    call: ast.Call | None


class AskIndex:
    """An index that is built in one pass over the source.

    uses: the reads of each attribute name, except as the argument of `cancel`.
    annotations: those of fields and of functions' results, by module and qualified name. None if a name is defined twice.
    """

    def __init__(self, sources: Mapping[str, ast.Module], flows: Mapping[str, ast.Module]) -> None:
        """sources: the modules without `async` and `await`. flows: the modules whose flows have been rewritten."""
        self.uses: dict[str, list[Use]] = {}
        self.annotations: dict[tuple[str, str], ast.expr | None] = {}
        self._steps = {_place(module, call): handler for module, tree in flows.items() for call, handler in _steps_in(tree)}
        for module, tree in sources.items():
            for statement in tree.body:
                if isinstance(statement, ast.ClassDef):
                    for member in statement.body:
                        self._add(Scope(module, statement.name), member)
                else:
                    self._add(Scope(module), statement)

    def step_of(self, module: str, call: ast.Call) -> str:
        """Return the generated handler that resumes a flow with the answer to this ask, or an empty string."""
        return self._steps.get(_place(module, call), "")

    def _add(self, scope: Scope, statement: ast.stmt) -> None:
        match statement:
            case ast.FunctionDef(name=name, returns=annotation) | ast.AnnAssign(ast.Name(name), annotation):
                key = (scope.module, f"{scope.owner}.{name}".removeprefix("."))
                self.annotations[key] = None if key in self.annotations else annotation
        if scope.owner and isinstance(statement, ast.FunctionDef):
            scope.receiver = _receiver_of(statement)

        known: dict[ast.AST, Binding] = {}
        calls: dict[ast.AST, ast.Call] = {}
        cancelled: set[ast.AST] = set()
        for node in walk(statement):  # it reaches a parent before its children
            known.update(_bindings_below(node))
            if node is statement:
                continue
            if name := binding(node):
                scope.variables.setdefault(name, []).append(known.get(node, Binding()))
            if isinstance(node, (*FUNCTIONS, *COMPREHENSIONS, ast.ClassDef)):
                scope.has_nested = True
            elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                calls[node.func] = node
                if node.func.attr == "cancel":
                    cancelled.update(node.args)
            elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load) and node not in cancelled:
                self.uses.setdefault(node.attr, []).append(Use(scope, node, calls.get(node)))


def _bindings_below(node: ast.AST) -> Iterator[tuple[ast.AST, Binding]]:
    """Yield the targets and parameters of a node, each with what it receives."""
    match node:
        case ast.arguments():
            for each in (*node.posonlyargs, *node.args, *node.kwonlyargs):
                yield each, Binding(each.annotation) if each.annotation else Binding(parameter=each)
        case ast.AnnAssign(target, annotation, value):
            yield target, Binding(annotation, value)
        case ast.NamedExpr(target, value):
            yield target, Binding(value=value)
        case ast.Assign(targets, value):
            for target in targets:
                yield from ((each, Binding(part_of=value)) for each in _unpacked(target))
                yield target, Binding(value=value)
        case ast.For(target, value) | ast.comprehension(target, value):
            yield from ((each, Binding(part_of=value)) for each in (target, *_unpacked(target)))


def _unpacked(target: ast.expr) -> list[ast.expr]:
    return target.elts if isinstance(target, ast.Tuple | ast.List) else []


def _receiver_of(method: ast.FunctionDef) -> ast.arg | None:
    if any(isinstance(each, ast.Name) and each.id in ("staticmethod", "classmethod") for each in method.decorator_list):
        return None
    return next(iter([*method.args.posonlyargs, *method.args.args]), None)


def _steps_in(tree: ast.Module) -> Iterator[tuple[ast.Call, str]]:
    """Yield the asks for which the compiler of flows has added a handler. Only its names contain a dot."""
    for node in walk(tree):
        match node:
            case ast.Call(ast.Attribute(attr="ask"), _, [*_, ast.keyword("then", ast.Attribute(attr=name))]) if "." in name:
                yield node, name


def _place(module: str, call: ast.Call) -> tuple[object, ...]:
    return module, call.lineno, call.col_offset, call.end_lineno, call.end_col_offset
