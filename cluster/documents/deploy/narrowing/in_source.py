"""Finds the narrowed places that only the source of a Python class shows: asks, events and truth tests."""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final

from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.deploy.ineffective.expressions import alternatives, scopes_of, tested_in
from cluster.documents.deploy.ineffective.inference import Definitions, Exactly, Inferred, Instance, Scope, is_function
from cluster.documents.deploy.narrowing.kinds import Change, Place
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.context import Command
from cluster.documents.source import walk
from cluster.documents.state import Record, Table
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.record import record_type_of

_WITHOUT_TRUTH: Final[tuple[Any, ...]] = (Awaitable, Callable, Iterator)
_NAMED_WITHOUT_TRUTH: Final = re.compile(r"\b(Awaitable|Callable|Coroutine|Generator|Iterator)\b")
_WAITS: Final = frozenset({"all", "ask", "first", "send", "sleep", "until"})
"""The methods of `ctx` whose result a flow awaits."""


def places_in_source(program: DocumentProgram) -> Iterator[Place]:
    """Yield the places in every module of a Python bundle."""
    hiding = {cls for cls in program.classes.values() if issubclass(cls, Record) and _hides(program.declaration, cls)}
    for _, path, root, scope in scopes_of(program, Definitions(program.sources)):
        found = [(call, Change.ASK) for call in _calls_of("ask", root) if _may_withhold(call, scope, hiding)]
        found += [(call, Change.EARLY_EVENT) for call in _calls_of("emit", root) if _is_early(call, root, program.declaration)]
        yield from (Place(path, call.lineno, ast.unparse(call.func), change) for call, change in found)
        yield from (Place(path, each.lineno, ast.unparse(each), Change.TRUTH_TEST) for each in _failing_tests(root, scope))


def _hides(declaration: Declaration, record: type[Record]) -> bool:
    """Whether a record has hidden fields, or can be or hold a stored value that a policy guards."""
    kind = record_type_of(record)
    return redactor_of(kind) is not None or bool(declaration.guards and declaration.guards.screen_of(kind))


def _calls_of(method: str, root: ast.AST) -> Iterator[ast.Call]:
    for node in walk(root):
        match node:
            case ast.Call(ast.Attribute(attr=name)) if name == method:
                yield node


def _argument(call: ast.Call, position: int, name: str) -> ast.expr | None:
    if position < len(call.args):
        return call.args[position]
    return next((each.value for each in call.keywords if each.arg == name), None)


def _may_withhold(ask: ast.Call, scope: Scope, hiding: set[type[Record]]) -> bool:
    request = _argument(ask, 1, "request")
    if request is None or isinstance(request, ast.JoinedStr) or any(each.arg == "disclose" for each in ask.keywords):
        return False
    return _may_hold(scope.infer(request), hiding)


def _may_hold(value: Inferred, records: set[type[Record]]) -> bool:
    """Whether a value can be or contain one of these records."""
    match value:
        case Exactly():
            return False
        case Instance(cls, arguments) if cls in (list, dict, Table):
            return any(_may_hold(each, records) for each in arguments or (None,))
        case Instance(cls):
            return cls in records
    return bool(records)


def _is_early(emit: ast.Call, root: ast.AST, declaration: Declaration) -> bool:
    """Whether the code after an `emit` uses a field that the event's policy reads."""
    to = _argument(emit, 1, "to")
    if not isinstance(to, ast.Attribute):
        return False
    later = {node.attr for node in walk(root) if isinstance(node, ast.Attribute) and node.lineno > (emit.end_lineno or 0)}
    return not _fields_through({to.attr}, declaration).isdisjoint(_fields_through(later, declaration))


def _fields_through(names: set[str], declaration: Declaration) -> set[str]:
    """Return the fields among these members of the document, and those that the methods among them use."""
    members = [inspect.getattr_static(declaration.cls, name, None) for name in names]
    return (names | names_in(filter(inspect.isfunction, members), declaration.cls)) & declaration.fields.keys()


def _failing_tests(root: ast.AST, scope: Scope) -> Iterator[ast.expr]:
    """Yield the tested expressions that may be a function, an iterator, or something that a flow awaits."""
    is_flow = isinstance(root, ast.AsyncFunctionDef)

    def lacks_truth(value: ast.expr) -> bool:
        match value:
            case ast.Call(ast.Attribute(owner, method)) if scope.infer(owner) == Instance(Command):
                return is_flow and method in _WAITS
        inferred = scope.infer(value)
        if isinstance(inferred, Instance) and issubclass(inferred.cls, _WITHOUT_TRUTH):
            return not any(hasattr(inferred.cls, name) for name in ("__bool__", "__len__"))
        return is_function(inferred)

    variables = set()
    for node in walk(root):
        match node:
            case ast.Call(ast.Name("next"), [ast.Name(name), *_]) | ast.Call(ast.Name(name)) | ast.Await(ast.Name(name)):
                variables.add(name)
            case ast.arg(name, ast.expr() as hint) | ast.AnnAssign(ast.Name(name), hint) if _NAMED_WITHOUT_TRUTH.search(
                ast.unparse(hint)
            ):
                variables.add(name)
            case (
                ast.Assign([ast.Name(name)], value)
                | ast.AnnAssign(ast.Name(name), value=ast.expr() as value)
                | ast.NamedExpr(ast.Name(name), value)
            ):
                if any(map(lacks_truth, alternatives(value))):
                    variables.add(name)

    for node in walk(root):
        for tested in tested_in(node):
            value = tested.target if isinstance(tested, ast.NamedExpr) else tested
            if lacks_truth(value) or (isinstance(value, ast.Name) and value.id in variables):
                yield value
