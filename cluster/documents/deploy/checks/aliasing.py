"""Statically detects handlers that leave one object in two places of the state: `self.best = self.players[name]`.

Such a command would fail when it ends (see state/places.py). This check reports the error at deployment instead.

Invariant: a handler is rejected only if nothing in it can remove the object from either place. Any other change to these
fields, even in a method that the handler calls, suppresses the finding.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Literal, NamedTuple

from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.immutable_records import READING
from cluster.documents.deploy.checks.lint_rules import CHANGING
from cluster.documents.source import children, is_of_self, walk
from cluster.documents.state import FieldSpec, Record, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.table import TableType

_STORING: Final = {"append": 0, "put": 0, "insert": 1}
"""Methods that store an argument, with that argument's index."""
_NAMING: Final = (ast.NamedExpr, ast.AnnAssign, ast.IfExp, ast.Tuple, ast.List, ast.Dict)
"""Nodes that may alias a field, through which it could then be mutated."""
_Part = Literal["whole", "item", "looped"]
"""The part of a field that an expression refers to: its whole value, one item, or everything that iterating over it yields."""


class AliasingStore(NamedTuple):
    """A source line that stores the value of one field, or a part of that value, in another field.

    made: if the line passes the value to a callable and stores the result, the name of that callable.
    """

    line: int
    source: str
    part: _Part
    target: str
    made: str = ""


def stored_again(handler: ast.FunctionDef, methods: Mapping[str, ast.FunctionDef]) -> Iterator[AliasingStore]:
    """Yield the candidate lines of a handler that store a value twice. Yields nothing for other functions.

    The caller must still rule out immutable values and attributes that are not fields.
    methods: the methods that a call such as `self.tidy()` can resolve to, which are those with a unique name in the bundle.
    """
    if not any(ast.unparse(one).startswith("on.") for one in handler.decorator_list):
        return
    nodes = [inner for statement in handler.body for inner in walk(statement)]
    found = list(_stored_from(nodes))
    everything = _with_called(nodes, methods) if found else None
    if everything is None:
        return
    above = {id(child): node for node in everything for child in children(node)}
    uses = [(node.attr, _reads(node, above)) for node in everything if is_of_self(node)]
    changed = Counter(name for name, reads in uses if not reads)
    yield from (each for each in found if not changed[each.source] and changed[each.target] == 1)


def _stored_from(nodes: list[ast.AST]) -> Iterator[AliasingStore]:
    """Yield the lines that store one field's value in another, regardless of other changes to either field."""
    held = _state_aliases(nodes)
    for node in nodes:
        for target, value in stores(node):
            made = value.func.id if isinstance(value, ast.Call) and isinstance(value.func, ast.Name) else ""
            given = [*value.args, *(each.value for each in value.keywords)] if isinstance(value, ast.Call) and made else []
            sources = [(held.get(value.id) if isinstance(value, ast.Name) else _origin(value) or _items_of(value), "")]
            for source, maker in [*sources, *((_items_of(each), made) for each in given)]:
                if source is not None and source[0] != target:
                    yield AliasingStore(node.lineno, *source, target, maker)  # type: ignore[attr-defined]


def stored_twice(
    path: str, found: Iterable[AliasingStore], fields: Mapping[str, FieldSpec], records: Iterable[type[Record]]
) -> Iterator[Finding]:
    """Yield findings for the candidate lines of a file that store a mutable object.

    `records` has the bundle's record classes.
    """
    keeping = {
        record.__name__ for record in records if record.__init__ is Record.__init__ and not hasattr(record, "__post_init__")
    }
    for each in found:
        if each.source in fields and each.target in fields and each.made in {"", *keeping}:
            whole = fields[each.source].type
            gives_keys = each.part == "looped" and isinstance(whole, DictType)
            kind = whole if each.part == "whole" else None if gives_keys else item_of(whole)
            if kind is not None and _may_change(kind):
                reason = f"one object is stored in both {each.source} and {each.target}, but the state cannot contain aliases"
                instead = "keep its key or position in one of them, or store a copy: copy.deepcopy(...)"
                yield Finding(path, each.line, "stored-twice", reason, instead)


def _with_called(nodes: list[ast.AST], methods: Mapping[str, ast.FunctionDef]) -> list[ast.AST] | None:
    """Return these nodes and those of all methods that they call, or None if `self` may escape to other code."""
    found = list(nodes)
    called = set[str]()
    read = {id(node.value) for node in found if isinstance(node, ast.Attribute)}
    for node in found:  # the list grows during iteration
        if isinstance(node, ast.FunctionDef | ast.Lambda):
            return None
        if isinstance(node, ast.Name) and node.id in ("self", "super") and id(node) not in read:
            return None
        if isinstance(node, ast.Call) and is_of_self(node.func) and node.func.attr not in methods:
            return None

        if is_of_self(node) and node.attr in methods and node.attr not in called:
            called.add(node.attr)
            more = [inner for statement in methods[node.attr].body for inner in walk(statement)]
            if any(isinstance(inner, ast.Return) and inner.value is not None and is_of_self(inner.value) for inner in more):
                return None  # the caller may mutate the returned field
            read |= {id(inner.value) for inner in more if isinstance(inner, ast.Attribute)}
            found += more
    return found


def _reads(node: ast.Attribute, above: dict[int, ast.AST]) -> bool:
    """Whether this use of a field neither adds nor removes anything."""
    parent = above.get(id(node))
    if isinstance(parent, _NAMING) or (isinstance(parent, ast.Assign) and isinstance(parent.targets[0], ast.Name)):
        return False  # it may be mutated through an alias
    if isinstance(parent, ast.Attribute):
        return parent.attr not in CHANGING and parent.attr not in _STORING
    if isinstance(parent, ast.Call):
        called = parent.func
        return called.attr in _STORING if isinstance(called, ast.Attribute) else ast.unparse(called) in READING
    return isinstance(node.ctx, ast.Load) and not (isinstance(parent, ast.Subscript) and not isinstance(parent.ctx, ast.Load))


def stores(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    """Yield the field that a statement stores into, and the stored expression."""
    if isinstance(node, ast.Assign) and len(node.targets) == 1:
        target = node.targets[0]
        owner = target.value if isinstance(target, ast.Subscript) else target
        if is_of_self(owner):
            yield owner.attr, node.value
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call) and isinstance(node.value.func, ast.Attribute):
        called = node.value.func
        given = node.value.args
        index = _STORING.get(called.attr, len(given))
        if index < len(given) and is_of_self(called.value):
            yield called.value.attr, given[index]


def _state_aliases(nodes: list[ast.AST]) -> dict[str, tuple[str, _Part]]:
    """Return the variables that refer to exactly one object in the state, each with its field."""
    bound = Counter(node.id for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load))
    found: dict[str, tuple[str, _Part]] = {}
    for node in nodes:
        if isinstance(node, ast.Assign) and len(node.targets) == 1 and isinstance(node.targets[0], ast.Name):
            name = node.targets[0].id
            source = _origin(node.value)
            if source is not None and source[1] == "item" and bound[name] == 1:
                found[name] = source
    return found


def _origin(value: ast.expr) -> tuple[str, _Part] | None:
    """Return the field that an expression refers to, and which part of it."""
    if isinstance(value, ast.Subscript) and not isinstance(value.slice, ast.Slice) and is_of_self(value.value):
        return value.value.attr, "item"
    return (value.attr, "whole") if is_of_self(value) else None


def _items_of(value: ast.expr) -> tuple[str, _Part] | None:
    """Return the field that an expression shallowly copies: `list(self.moves)`, `self.moves[:]`, `[*self.moves]`."""
    part: _Part = "looped"
    match value:
        case ast.Call(ast.Name("list" | "sorted"), [field, *_]) | ast.List([ast.Starred(field)]):
            pass
        case ast.Call(ast.Attribute(field, "copy"), []) | ast.Subscript(field, ast.Slice()):
            part = "item"
        case _:
            return None
    return (field.attr, part) if is_of_self(field) else None


def item_of(kind: StateType) -> StateType | None:
    """Return the item type of a container, or None for other types."""
    if isinstance(kind, ListType):
        return kind.item
    return kind.value if isinstance(kind, DictType) else kind.row if isinstance(kind, TableType) else None


def _may_change(kind: StateType) -> bool:
    kind = kind.without_none
    return not kind.leaf and not (isinstance(kind, RecordType) and kind.record._moot_unchanging)
