"""An escape analysis that identifies mutations of records that are not yet part of the state.

An example is `stroke.width = 3` followed by `self.strokes.append(stroke)`. Such a mutation cannot be observed through an alias
in the state, so immutable_records.py ignores it.

A record is new if it is a handler parameter that was decoded from a message, or if the function just constructed it. It stays
new until it may have been stored. Each part of it has a path of attribute names, with `[]` for an item. A part that escapes may
be stored, together with everything below it. A value that is assigned to a part may already be in the state, as may the
arguments from which a record was constructed.

Invariant: a mutation that this module identifies never affects the state.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from cluster.documents.deploy.checks.lint_rules import CHANGING
from cluster.documents.deploy.checks.used_names import reachable_names
from cluster.documents.source import children, class_name, walk

_Path = tuple[str, ...]
_Position = tuple[int, int]
_ITEM: Final = ("[]",)
_HANDLERS: Final = frozenset({"on.message", "on.alarm", "on.construct", "on.answer"})
_COPYING: Final = frozenset({"copy", "copy.copy", "deepcopy", "copy.deepcopy", "replace", "dataclasses.replace"})
_LATER: Final = (ast.FunctionDef, ast.Lambda, ast.GeneratorExp)
"""Nodes whose execution may be deferred."""
_LOOKING: Final = (ast.If, ast.While, ast.Compare, ast.UnaryOp)
"""Nodes that only inspect a value."""
_DISPLAYS: Final = (ast.Constant, ast.JoinedStr, ast.List, ast.ListComp, ast.Dict, ast.DictComp)
"""Expressions that create a new value, whose items may already be in the state."""


_VALUES: Final = frozenset(
    {"Enum", "StrEnum", "IntEnum", "Flag", "IntFlag", "NamedTuple", "Struct", "Protocol", "Generic", "ABC", "object"}
    | {"Document", "Aggregate", "Refused", "Exception"}
)
"""Base classes whose instances are not records."""


class BundleFacts(NamedTuple):
    """Bundle-wide facts that the escape analysis of a single function needs.

    functions: the names of all functions.
    telling: the record methods and properties through which `self` may escape.
    mentioned: all attribute names, and all string literals, since those may name an attribute.
    makers: the callables that return a new record.
    enums: the Enum classes.
    """

    functions: frozenset[str]
    telling: frozenset[str]
    mentioned: frozenset[str]
    makers: frozenset[str]
    enums: frozenset[str]


def known_of(nodes: Iterable[ast.AST]) -> BundleFacts:
    """Collect the facts from all nodes of a bundle."""
    functions = set()
    mentioned = set()
    assigned = set()
    classes: dict[str, ast.ClassDef] = {}
    for node in nodes:
        kind = type(node)
        if kind is ast.Attribute:
            mentioned.add(node.attr)  # type: ignore[attr-defined]
        elif kind is ast.Constant:
            mentioned.add(node.value if isinstance(node.value, str) else "")  # type: ignore[attr-defined]
        elif kind is ast.Name and not isinstance(node.ctx, ast.Load):  # type: ignore[attr-defined]
            assigned.add(node.id)  # type: ignore[attr-defined]
        elif isinstance(node, ast.FunctionDef):
            functions.add(node.name)
        elif isinstance(node, ast.ClassDef):
            classes[node.name] = node

    telling = set()
    makers = set(_COPYING)
    enums = set()
    bases = {name: set(map(class_name, node.bases)) for name, node in classes.items()}
    for name in classes:
        lineage = reachable_names(bases, [name])
        methods = [
            part for base in lineage if base in classes for part in classes[base].body if isinstance(part, ast.FunctionDef)
        ]
        if lineage & {"Enum", "StrEnum", "IntEnum"}:
            enums.add(name)
        if lineage - classes.keys() - _VALUES:
            telling |= {each.name for each in methods if not each.decorator_list or _tells_self(each)}
        if not any(each.name in ("__init__", "__new__") for each in methods):
            makers.add(name)

    return BundleFacts(*map(frozenset, (functions, telling, mentioned, makers - assigned - functions, enums - assigned)))


def _tells_self(function: ast.FunctionDef) -> bool:
    nodes = walk(function)
    read = {id(node.value) for node in nodes if isinstance(node, ast.Attribute)}
    return any(isinstance(node, ast.Name) and node.id == "self" and id(node) not in read for node in nodes)


class _Part(NamedTuple):
    """The part of a new record that a variable refers to, within one source range of a function.

    A record is new as long as it cannot have been stored in the document's state.

    record: the variable that refers to the entire record.
    since: the source location at which the record was created or received.
    read: whether the record was decoded from a message.
    """

    record: str
    path: _Path
    since: _Position
    begin: _Position
    end: _Position
    read: bool


def changes_before_storing(function: ast.FunctionDef, known: BundleFacts) -> set[int]:
    """Return the IDs of the attribute nodes that a function assigns or mutates while their record is still new."""
    nodes = walk(function)
    new = [*_read_from_message(function, known), *_find_constructions(nodes, known)]
    if not new:
        return set()
    bound = Counter(name for node in nodes for name in _bound_names(node))
    return _EscapeAnalysis(nodes, {part.record: part for part in new if bound[part.record] == 1}, bound, known).before_storing()


def _read_from_message(function: ast.FunctionDef, known: BundleFacts) -> Iterator[_Part]:
    decorators = {_dotted_name(each.func if isinstance(each, ast.Call) else each) for each in function.decorator_list}
    if decorators and decorators <= _HANDLERS and function.name not in known.mentioned:
        begin = _begin(function)
        arguments = function.args
        for one in arguments.args[2 : len(arguments.args) - len(arguments.defaults)]:
            yield _Part(one.arg, (), begin, begin, _end(function), read=True)


def _find_constructions(nodes: list[ast.AST], known: BundleFacts) -> Iterator[_Part]:
    found = {
        id(node): node.targets[0].id
        for node in nodes
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Call) and isinstance(node.targets[0], ast.Name)
        if len(node.targets) == 1 and _dotted_name(node.value.func) in known.makers
    }

    if not found:
        return

    for node in nodes:
        blocks: list[list[ast.stmt]] = [getattr(node, name) for name in ("body", "orelse") if name in node._fields]
        for block in blocks:
            if not isinstance(block, list):  # a lambda has one expression
                continue
            for statement in block:
                if id(statement) in found:
                    yield _Part(found[id(statement)], (), _end(statement), _end(statement), _end(block[-1]), read=False)


def _dotted_name(node: ast.expr) -> str:
    """Return the text of a name with at most one dot, or an empty string."""
    if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
        return f"{node.value.id}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""


class _EscapeAnalysis:
    """The escape analysis of one function.

    It finds where the function mutates records that are not stored in the state yet, and where those records may escape.
    """

    def __init__(self, nodes: list[ast.AST], parts: dict[str, _Part], bound: Counter[str], known: BundleFacts) -> None:
        self._known = known
        self._above = {id(child): node for node in nodes for child in children(node)}
        self._parts = parts
        self._loops: set[int] = set()
        self._changes: list[tuple[ast.Attribute, _Part, _Path]] = []
        self._held: dict[tuple[str, _Path], _Position] = {}
        """For each part of a record, the first position at which it escapes or is assigned."""
        names = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)]
        for node in nodes:  # outer loops come first
            if isinstance(node, ast.For) and isinstance(node.target, ast.Name) and bound[node.target.id] == 1:
                self._enter(node, node.target.id)
        for name in names:
            if name.id in parts:
                self._follow(name, parts[name.id])

    def _enter(self, loop: ast.For, variable: str) -> None:
        """Record which part the variable of a loop refers to."""
        node: ast.expr = loop.iter
        path: _Path = _ITEM
        while isinstance(node, ast.Attribute) and node.attr not in self._known.telling:
            path = (node.attr, *path)
            node = node.value
        part = self._parts.get(node.id) if isinstance(node, ast.Name) else None
        if part is not None:
            self._loops.add(id(loop))
            body = (_begin(loop.body[0]), _end(loop.body[-1]))
            self._parts[variable] = _Part(part.record, part.path + path, part.since, *body, part.read)

    def _follow(self, name: ast.Name, part: _Part) -> None:
        """Record whether one use of a variable mutates a part or lets it escape."""
        node: ast.AST = name
        path = part.path
        while True:
            above = self._above[id(node)]
            if isinstance(above, ast.Attribute):
                calls = getattr(self._above[id(above)], "func", None) is above
                if above.attr in (self._known.functions if calls else self._known.telling):
                    return self._hold(name, part, path)
                if calls:
                    if above.attr in CHANGING and isinstance(node, ast.Attribute):
                        self._changes.append((node, part, path))
                    return self._hold(name, part, path + _ITEM)
                path += (above.attr,)
            elif isinstance(above, ast.Subscript) and above.value is node:
                if isinstance(node, ast.Attribute) and not isinstance(above.ctx, ast.Load):
                    self._changes.append((node, part, path))
                path += _ITEM
            else:
                break
            node = above

        if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            self._put(node, name, part, path)
        elif isinstance(above, ast.For | ast.comprehension) and above.iter is node:
            if id(above) not in self._loops:
                self._hold(name, part, path + _ITEM)
        elif not (path and isinstance(above, _LOOKING)):
            self._hold(name, part, path)
        return None

    def _put(self, target: ast.Attribute | ast.Subscript, name: ast.Name, part: _Part, path: _Path) -> None:
        """Record an assignment to a part. `+=` mutates a list in place but replaces a number."""
        statement = self._above[id(target)]
        changed = path[:-1]
        if isinstance(statement, ast.AugAssign):
            number = isinstance(statement.value, ast.Constant) and isinstance(statement.value.value, int | float)
            changed = changed if number and isinstance(statement.op, ast.Add | ast.Sub) else path
            path += _ITEM
        elif isinstance(statement, ast.Assign) and isinstance(statement.value, _DISPLAYS):
            path += _ITEM
        self._hold(name, part, path)
        if isinstance(target, ast.Attribute):
            self._changes.append((target, part, changed))

    def _hold(self, name: ast.Name, part: _Part, path: _Path) -> None:
        position = _begin(name)
        self._held[part.record, path] = min(position, self._held.get((part.record, path), position))

    def before_storing(self) -> set[int]:
        """See `changes_before_storing`."""
        return {id(node) for node, part, path in self._changes if self._is_new(node, part, path)}

    def _is_new(self, node: ast.AST, part: _Part, path: _Path) -> bool:
        """Whether the value at `path` cannot have been stored before this mutation."""
        if not part.begin <= _begin(node) < part.end or (path and not part.read):
            return False

        until: _Position | None = None
        above = self._above.get(id(node))
        while above is not None:
            further = self._above.get(id(above))
            if isinstance(above, _LATER) and further is not None:
                return False
            if isinstance(above, ast.stmt) and until is None:
                until = _end(above)
            if isinstance(above, ast.For | ast.While) and _begin(above) >= part.since:
                until = _end(above)  # later lines may have run in an earlier iteration
            above = further
        assert until is not None, "every expression is inside a statement"

        positions = [self._held.get((part.record, path[:length])) for length in range(len(path) + 1)]
        return not any(position is not None and position < until for position in positions)


def _bound_names(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Name):
        if not isinstance(node.ctx, ast.Load):
            yield node.id
    elif isinstance(node, ast.arg):
        yield node.arg
    else:
        yield from (name for field in ("name", "asname", "rest") if isinstance(name := getattr(node, field, None), str))


def _begin(node: ast.AST) -> _Position:
    return node.lineno, node.col_offset  # type: ignore[attr-defined]


def _end(node: ast.AST) -> _Position:
    return node.end_lineno, node.end_col_offset  # type: ignore[attr-defined]
