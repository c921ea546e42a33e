"""Finds the fields whose values upgrade hooks may convert in place, such as from euros to cents, without running the hooks.

The code before and after such a hook gives the same field different meanings, although its type may be the same.

Invariant: the result errs towards more fields. A hook that lets other code reach the document may convert all of them.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from cluster.documents.declaration.renames import continued_fields
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.source import class_name, classes_in, is_of_self, own_body, parameters_of, root_of, walk
from cluster.documents.state import Record
from cluster.documents.state.values.record import record_type_of

_READERS: Final = frozenset([*dir(str), "get", "items", "keys", "latest", "order_by", "values", "where"])
"""Methods that change no container."""

_Method = ast.FunctionDef | ast.AsyncFunctionDef
_Hook = tuple[int, Callable[..., Any], type[Record] | None]
"""The version that a hook is for, its function, and the class that it returns, if any."""


class Conversion(NamedTuple):
    """A field that the hooks for one version may convert.

    field: its name before the upgrade. A field of a record is written as `Bid.cents`.
    """

    since: int
    field: str


class Write(NamedTuple):
    """A field that a hook for one version may write, by its name after the upgrade."""

    since: int
    field: str
    by_record_hook: bool


class _Opaque(Exception):
    """Raised if a hook lets code that is not examined reach the document."""


def find_conversions(before: Program, after: Program) -> set[Conversion]:
    """Return the conversions that an upgrade may apply to the fields that both programs have."""
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return set()
    if not _hooks_between(before, after):
        return set()
    old_names = continued_fields(before.declaration, after.declaration)
    return {Conversion(each.since, old_names[each.field]) for each in find_writes(before, after, set(old_names))}


def find_writes(before: DocumentProgram, after: DocumentProgram, fields: set[str]) -> set[Write]:
    """Return the writes to these fields of the new code that the hooks of an upgrade may make."""
    hooks = _hooks_between(before, after)
    if not hooks:
        return set()
    reader = _HookReader(after, fields)
    return {Write(since, name, record is not None) for since, hook, record in hooks for name in reader.written_by(hook, record)}


def _hooks_between(before: DocumentProgram, after: DocumentProgram) -> list[_Hook]:
    version = before.declaration.version
    new = after.declaration
    hooks: list[_Hook] = [(since, hook.function, None) for since, hook in new.upgrades.items() if since >= version]
    return hooks + [(since, hook, record) for (since, record), hook in new.record_upgrades.items() if since == version]


class _HookReader:
    """Reads the source of a program's hooks.

    fields: the fields of the document and of its records that are of interest.
    """

    def __init__(self, program: DocumentProgram, fields: set[str]) -> None:
        self._program = program
        self._declaration = program.declaration
        self._fields = fields
        self._harmless = _READERS | {name.rpartition(".")[2] for name in fields}
        self._methods: dict[str, list[_Method]] = {}
        self._functions: set[str] = set()
        """The global names of functions, which may change their arguments."""
        sources = [] if program.engine else program.sources
        for module, _ in sources:
            self._functions.update(
                name for name, value in vars(module).items() if callable(value) and not isinstance(value, type)
            )
        for member in [member for cls in classes_in(tree for _, tree in sources) for member in cls.body]:
            if isinstance(member, _Method):
                self._methods.setdefault(member.name, []).append(member)

    def written_by(self, hook: Callable[..., Any], record: type[Record] | None) -> set[str]:
        """Return the fields that a hook may write. record: the class that it returns, if any."""
        try:
            if self._program.engine:
                return self._fields & self._declared_by(hook, record)
            written = set(self._written_by(self._reached_from(hook.__name__)))
        except _Opaque:
            return self._fields
        if record is not None:
            written |= {name for method in self._methods[hook.__name__] for name in _not_copied(method, record)}
        return self._fields & written

    def _declared_by(self, hook: Callable[..., Any], record: type[Record] | None) -> set[str]:
        """Return the fields that a module's hook may write, according to its manifest."""
        uses = getattr(hook, "_moot_uses", None)
        if uses is None:
            raise _Opaque
        return {*uses, *([] if record is None else _members(record))}

    def _reached_from(self, hook: str) -> list[_Method]:
        """Return a hook, and the methods that may run as part of it. A handler that it only schedules runs later."""
        later = self._declaration.alarms.keys() | self._declaration.answers.keys()
        names = [hook]
        methods: list[_Method] = []
        for name in names:  # the list grows during iteration
            if name not in self._methods:
                raise _Opaque
            for method in self._methods[name]:
                nodes = walk(method)
                if _is_opaque(method, nodes):
                    raise _Opaque
                methods.append(method)
                called = {node.func.attr for node in nodes if isinstance(node, ast.Call) and is_of_self(node.func)}
                named = {node.attr for node in nodes if is_of_self(node)} & (self._methods.keys() - later)
                names += sorted((called | named).difference(names, self._declaration.fields))
        return methods

    def _written_by(self, methods: list[_Method]) -> Iterator[str]:
        """Yield the fields that methods assign, and the containers and records that they may change."""
        nodes = [node for method in methods for statement in method.body for node in walk(statement)]
        mutable = {name for name, spec in self._declaration.fields.items() if not spec.type.leaf}
        reached = mutable & {node.attr for node in nodes if is_of_self(node)}
        arguments = {each.arg for each in parameters_of(methods[0])[1:]}

        for node in nodes:
            if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
                yield from [node.attr] if is_of_self(node) else [one for one in self._fields if one.endswith(f".{node.attr}")]
            elif (changed := self._changed_by(node)) is not None and root_of(changed) not in arguments:
                field = _field_at_root(changed)
                yield from mutable & {field} if field in self._declaration.fields else reached

    def _changed_by(self, node: ast.AST) -> ast.expr | None:
        """Return the expression through which a node may change a container in place."""
        match node:
            case ast.Subscript(ctx=ast.Store() | ast.Del()):
                return node
            case ast.AugAssign(target=ast.Name()):
                return node.target
            case ast.Attribute() if not is_of_self(node) and node.attr not in self._harmless:
                return node
            case ast.Name(id=name, ctx=ast.Load()) if name in self._functions:
                return node
        return None


def _is_opaque(method: _Method, nodes: list[ast.AST]) -> bool:
    """Whether a method may use the document in any other way than as `self.name`, or has imports of its own."""
    is_wrapped = not all(root_of(getattr(each, "func", each)) in ("on", "property") for each in method.decorator_list)
    names = [node.id for node in nodes if isinstance(node, ast.Name)]
    has_self = [each.arg for each in parameters_of(method)[:1]] == ["self"]
    imports = any(isinstance(node, ast.Import | ast.ImportFrom) for node in nodes)
    return is_wrapped or imports or not has_self or "super" in names or names.count("self") > sum(map(is_of_self, nodes))


def _field_at_root(node: ast.expr) -> str:
    """Return `rows` for an expression such as `self.rows[0].tags`, or an empty string if it does not begin with `self`."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        if is_of_self(node):
            return node.attr
        node = node.value
    return ""


def _members(record: type[Record]) -> list[str]:
    kind = record_type_of(record)
    return [f"{kind.name}.{name}" for name in kind.fields]


def _not_copied(hook: _Method, record: type[Record]) -> Iterator[str]:
    """Yield the fields of a record that its hook may not return as they were."""
    kind = record_type_of(record)
    before = parameters_of(hook)[-1].arg
    for statement in own_body(hook):
        if isinstance(statement, ast.Return):
            given = _fields_given(statement.value, record, before)
            for name in kind.fields:
                if given.get(name) not in (f"{before}.{name}", f"{before}.{kind.options[name].was}"):
                    yield f"{kind.name}.{name}"


def _fields_given(returned: ast.expr | None, record: type[Record], before: str) -> dict[str | None, str]:
    """Return the source of the value that an expression gives each field of a new record, as far as it shows."""
    if not isinstance(returned, ast.Call):
        return {}
    fields = record_type_of(record).fields
    positional = [ast.unparse(each) for each in returned.args]
    named = {each.arg: ast.unparse(each.value) for each in returned.keywords}
    if class_name(returned.func) == record.__name__:
        return {**dict(zip(fields, positional, strict=False)), **named}
    if class_name(returned.func) == "replace" and positional == [before] and None not in named:
        return {**{name: f"{before}.{name}" for name in fields}, **named}
    return {}
