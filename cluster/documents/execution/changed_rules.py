"""Finds what deployed Python code has changed of the rules that a document with older code would still apply.

The comparison is by name. A definition is affected if the deployed code alters, removes or overrides it, or if it mentions an
affected name. Additions do not count, and neither do constructors, upgrade hooks, private fields and aggregates.

Invariant: a message handler is reported if it or anything that it names has changed. `EVERYTHING` is reported if the same holds
for any other declaration, such as the gate, a policy, a marker, a view or an export. The reverse need not hold.
"""

from __future__ import annotations

import ast
from collections.abc import Container, Iterator, Mapping
from typing import Final, NamedTuple

from cluster.documents.runtime import EVERYTHING
from cluster.documents.source import REFLECTION, flatten, names_in

_UNNAMED: Final = ""
"""Stands for the code that takes effect although nothing names it, so that even an addition counts."""
_IMPLICIT: Final = ("read.gate", "read.http", "on.http", "on.connect", "on.identify")
_NEVER_CALLED: Final = frozenset({"on.construct", "on.upgrade"})
"""The decorators of the functions that do not run on a document that keeps its code."""
_PLAIN_TYPES: Final = frozenset({"bool", "bytes", "dict", "float", "int", "list", "str", "tuple", "Decimal", "Tally", "Text"})


class Code(NamedTuple):
    """The code of one program.

    trees: the syntax tree of each module.
    private: the private fields of its document class, as pairs of a class's name and a field's.
    """

    trees: Mapping[str, ast.Module]
    private: Container[tuple[str, str]]


class _Definition(NamedTuple):
    """One binding of a name.

    outlet: the message that it handles, `EVERYTHING` for any other declaration, or empty if it matters only where it is named.
    """

    name: str
    scope: str
    tokens: list[str]
    mentions: frozenset[str]
    outlet: str


def changed_outlets(own: Code, deployed: Code) -> frozenset[str]:
    """Return the names of the affected message handlers, and `EVERYTHING` if more is affected."""
    classes = {each.name for tree in own.trees.values() for each in tree.body if isinstance(each, ast.ClassDef)}
    before = _by_name(own, classes)
    after = _by_name(deployed, classes)
    queue = [name for name in before if before[name] != after.get(name)]
    if before.get(_UNNAMED) != after.get(_UNNAMED):
        return frozenset([EVERYTHING])

    users: dict[str, list[str]] = {}
    for name, definitions in before.items():
        for mentioned in frozenset[str]().union(*(each.mentions for each in definitions)):
            users.setdefault(mentioned, []).append(name)
    if queue:
        queue += REFLECTION  # such code may use any name

    outlets: set[str] = set()
    while queue:
        name = queue.pop()
        outlets.update(each.outlet for each in before.get(name, ()) if each.outlet)
        queue += users.pop(name, ())
    return frozenset(outlets)


def _by_name(code: Code, classes: Container[str]) -> dict[str, list[_Definition]]:
    """Return the definitions of each name. Of a class that is not among `classes`, only the header is included."""
    found: dict[str, list[_Definition]] = {}
    for module, tree in sorted(code.trees.items()):
        for statement in tree.body:
            for each in _in_module(module, statement, classes, code):
                found.setdefault(each.name, []).append(each)
    return found


def _in_module(module: str, statement: ast.stmt, classes: Container[str], code: Code) -> Iterator[_Definition]:
    if not isinstance(statement, ast.ClassDef):
        yield from _definitions(module, statement, "")
    elif "Aggregate" not in map(ast.unparse, statement.bases):
        options = [each for each in statement.keywords if each.arg not in ("version", "delete_after")]
        yield _define(statement.name, module, [*statement.bases, *options, *statement.decorator_list], EVERYTHING)
        if statement.name not in classes:
            return
        for member in statement.body:
            if not _is_private(statement.name, member, code):
                yield from _definitions(f"{module}.{statement.name}", member, EVERYTHING)


def _is_private(cls: str, member: ast.stmt, code: Code) -> bool:
    """Whether a statement declares a private field that takes over no other field's value."""
    if not isinstance(member, ast.AnnAssign) or _former_name(member.value):
        return False
    return _has_marker(member.value, "private") or (cls, ast.unparse(member.target)) in code.private


def _definitions(scope: str, statement: ast.stmt, outlet: str) -> Iterator[_Definition]:
    """Yield what a statement defines. outlet: that of an assignment in this scope."""
    match statement:
        case ast.Pass() | ast.Expr(ast.Constant()):
            pass
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            yield _function(scope, statement)
        case ast.Import(aliases) | ast.ImportFrom(names=aliases) if all(each.name != "*" for each in aliases):
            origin = ast.Constant(getattr(statement, "module", None))
            for each in aliases:
                yield _define(each.asname or each.name, scope, [origin, each], "")
        case ast.Assign([ast.Name(name)], value):
            yield _define(name, scope, [value], outlet)
        case ast.AnnAssign(ast.Name(name), annotation, value):
            yield _define(_former_name(value) or name, scope, _field_parts(annotation, value), outlet)
        case _:
            yield _define(_UNNAMED, scope, [statement], EVERYTHING)


def _field_parts(annotation: ast.expr, value: ast.expr | None) -> list[ast.AST]:
    """Return what decides who sees which parts of a field. A plain type and the default of a public field do not."""
    types = [name for node in ast.walk(annotation) for name in names_in(node) if name not in _PLAIN_TYPES]
    parts: list[ast.AST] = [ast.Constant(name) for name in types]
    if isinstance(value, ast.Call) and _has_marker(value, "public"):
        return [*parts, value.func, *(each for each in value.keywords if each.arg not in ("default", "was"))]
    return [*parts, *filter(None, [value])]


def _has_marker(value: ast.expr | None, marker: str) -> bool:
    return isinstance(value, ast.Call) and ast.unparse(value.func) == f"field.{marker}"


def _former_name(value: ast.expr | None) -> str:
    """Return a field's `was` option. Such a field decides who sees the value that older code has under that name."""
    if not isinstance(value, ast.Call):
        return ""
    for each in value.keywords:
        if each.arg == "was" and isinstance(each.value, ast.Constant):
            return str(each.value.value)
    return ""


def _function(scope: str, function: ast.FunctionDef | ast.AsyncFunctionDef) -> _Definition:
    decorators = {ast.unparse(each.func if isinstance(each, ast.Call) else each) for each in function.decorator_list}
    body = function.body[ast.get_docstring(function) is not None :]
    parts: list[ast.AST] = [function.args, *function.decorator_list, *filter(None, [function.returns]), *body]
    if function.name.startswith("__"):
        return _define(_UNNAMED, f"{scope}.{function.name}", parts, EVERYTHING)
    if any(each.endswith(_IMPLICIT) for each in decorators):
        return _define(_UNNAMED, f"{scope}.{function.name}", parts, EVERYTHING)
    if decorators <= _NEVER_CALLED:
        return _define(function.name, scope, parts, "")
    if decorators - _NEVER_CALLED == {"on.message"}:
        return _define(function.name, scope, parts, function.name)
    return _define(function.name, scope, parts, EVERYTHING)


def _define(name: str, scope: str, parts: list[ast.AST], outlet: str) -> _Definition:
    mentions = frozenset(each for part in parts for node in ast.walk(part) for each in names_in(node))
    return _Definition(name, scope, flatten(parts), mentions, outlet)
