"""Finds the narrowed places that only the source of a Python class shows: asks, events and truth tests."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator

from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.deploy.ineffective.expressions import scopes_of, tested_in
from cluster.documents.deploy.ineffective.inference import Definitions, Exactly, Inferred, Instance, Scope
from cluster.documents.deploy.narrowing.kinds import Change, Place
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.source import walk
from cluster.documents.state import Record, Table
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.record import record_type_of


def places_in_source(program: DocumentProgram) -> Iterator[Place]:
    """Yield the places in every module of a Python bundle."""
    hiding = {cls for cls in program.classes.values() if issubclass(cls, Record) and _hides(program.declaration, cls)}
    for _, path, root, scope in scopes_of(program, Definitions(program.sources)):
        found = [(call, Change.ASK) for call in _calls_of("ask", root) if _may_withhold(call, scope, hiding)]
        found += [(call, Change.EARLY_EVENT) for call in _calls_of("emit", root) if _is_early(call, root, program.declaration)]
        yield from (Place(path, call.lineno, ast.unparse(call.func), change) for call, change in found)
        yield from (Place(path, name.lineno, name.id, Change.OPTIONAL_FUNCTION) for name in _tested_functions(root))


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


def _tested_functions(root: ast.AST) -> Iterator[ast.Name]:
    """Yield the truth tests of variables that are also called, or annotated as callable."""
    functions = set()
    for node in walk(root):
        match node:
            case ast.Call(ast.Name(name)):
                functions.add(name)
            case ast.arg(name, ast.expr() as annotation) if "Callable" in ast.unparse(annotation):
                functions.add(name)

    for node in walk(root):
        for tested in tested_in(node):
            variable = tested.target if isinstance(tested, ast.NamedExpr) else tested
            if isinstance(variable, ast.Name) and variable.id in functions:
                yield variable
