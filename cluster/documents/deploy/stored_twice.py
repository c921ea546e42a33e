"""Finds handlers that leave one object of the state in two places, where the source says so: `self.best = self.players[name]`.

A command that does this fails when it ends (see state/places.py). Here the author learns it when the code is deployed.

Invariant: a handler is refused only if nothing in it can take the object out of one of the places again. So fields that it
changes in another way, also in methods that it calls, keep it from being refused.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Literal, NamedTuple

from cluster.documents.deploy.findings import Finding
from cluster.documents.deploy.immutable_records import READING
from cluster.documents.deploy.lint_rules import CHANGING
from cluster.documents.source import children, is_of_self, walk
from cluster.documents.state import FieldSpec, Record, StateType
from cluster.documents.state.dicts import DictType
from cluster.documents.state.lists import ListType
from cluster.documents.state.record import RecordType
from cluster.documents.state.table import TableType

_STORING: Final = {"append": 0, "put": 0, "insert": 1}
"""Methods that store an argument, and which."""
_NAMING: Final = (ast.NamedExpr, ast.AnnAssign, ast.IfExp, ast.Tuple, ast.List, ast.Dict)
"""What gives a field, or one of several, to something that may change it."""
_Part = Literal["whole", "item", "looped"]
"""What of a field is meant: its whole value, something in it, or all that a loop over it gives."""


class StoredAgain(NamedTuple):
    """A line that stores in one field what another has, or a part of that.

    made: the name of what is called with it, if its result is what is stored.
    """

    line: int
    source: str
    part: _Part
    target: str
    made: str = ""


def stored_again(handler: ast.FunctionDef, methods: Mapping[str, ast.FunctionDef]) -> Iterator[StoredAgain]:
    """The lines of a handler that store something again. What they store may be a value, and the names may be of no fields.
    Nothing for a function that is no handler.

    methods: what `self.tidy()` may call, by names that the bundle has once.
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


def _stored_from(nodes: list[ast.AST]) -> Iterator[StoredAgain]:
    """The lines that store in one field what another has, whatever else happens to the two."""
    held = _held(nodes)
    for node in nodes:
        for target, value in stores(node):
            made = value.func.id if isinstance(value, ast.Call) and isinstance(value.func, ast.Name) else ""
            given = [*value.args, *(each.value for each in value.keywords)] if isinstance(value, ast.Call) and made else []
            sources = [(held.get(value.id) if isinstance(value, ast.Name) else _origin(value) or _items_of(value), "")]
            for source, maker in [*sources, *((_items_of(each), made) for each in given)]:
                if source is not None and source[0] != target:
                    yield StoredAgain(node.lineno, *source, target, maker)  # type: ignore[attr-defined]


def stored_twice(
    path: str, found: Iterable[StoredAgain], fields: Mapping[str, FieldSpec], records: Iterable[type[Record]]
) -> Iterator[Finding]:
    """Findings about those lines of a file that store an object which may change. records: those of the bundle."""
    keeping = {
        record.__name__ for record in records if record.__init__ is Record.__init__ and not hasattr(record, "__post_init__")
    }
    for each in found:
        if each.source in fields and each.target in fields and each.made in {"", *keeping}:
            whole = fields[each.source].type
            gives_keys = each.part == "looped" and isinstance(whole, DictType)
            kind = whole if each.part == "whole" else None if gives_keys else item_of(whole)
            if kind is not None and _may_change(kind):
                reason = f"this leaves one object in {each.source} and in {each.target}, which would be two after the handler"
                instead = "keep its key or position in one of them, or store a copy: copy.deepcopy(...)"
                yield Finding(path, each.line, "stored-twice", reason, instead)


def _with_called(nodes: list[ast.AST], methods: Mapping[str, ast.FunctionDef]) -> list[ast.AST] | None:
    """These nodes and those of all methods that they call. None if other code of the author may get the document."""
    found, called = list(nodes), set[str]()
    read = {id(node.value) for node in found if isinstance(node, ast.Attribute)}
    for node in found:  # it grows meanwhile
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
                return None  # whoever calls it may change the field
            read |= {id(inner.value) for inner in more if isinstance(inner, ast.Attribute)}
            found += more
    return found


def _reads(node: ast.Attribute, above: dict[int, ast.AST]) -> bool:
    """Whether nothing is put into a field or taken out of it at this place."""
    parent = above.get(id(node))
    if isinstance(parent, _NAMING) or (isinstance(parent, ast.Assign) and isinstance(parent.targets[0], ast.Name)):
        return False  # it may be changed under another name
    if isinstance(parent, ast.Attribute):
        return parent.attr not in CHANGING and parent.attr not in _STORING
    if isinstance(parent, ast.Call):
        called = parent.func
        return called.attr in _STORING if isinstance(called, ast.Attribute) else ast.unparse(called) in READING
    return isinstance(node.ctx, ast.Load) and not (isinstance(parent, ast.Subscript) and not isinstance(parent.ctx, ast.Load))


def stores(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    """The field that a statement stores something in, and what."""
    if isinstance(node, ast.Assign) and len(node.targets) == 1:
        target = node.targets[0]
        owner = target.value if isinstance(target, ast.Subscript) else target
        if is_of_self(owner):
            yield owner.attr, node.value
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call) and isinstance(node.value.func, ast.Attribute):
        called, given = node.value.func, node.value.args
        place = _STORING.get(called.attr, len(given))
        if place < len(given) and is_of_self(called.value):
            yield called.value.attr, given[place]


def _held(nodes: list[ast.AST]) -> dict[str, tuple[str, _Part]]:
    """Variables that stand for one object of the state, with its field."""
    bound = Counter(node.id for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load))
    found: dict[str, tuple[str, _Part]] = {}
    for node in nodes:
        if isinstance(node, ast.Assign) and len(node.targets) == 1 and isinstance(node.targets[0], ast.Name):
            name, source = node.targets[0].id, _origin(node.value)
            if source is not None and source[1] == "item" and bound[name] == 1:
                found[name] = source
    return found


def _origin(value: ast.expr) -> tuple[str, _Part] | None:
    """The field that an expression names, and what of it."""
    if isinstance(value, ast.Subscript) and not isinstance(value.slice, ast.Slice) and is_of_self(value.value):
        return value.value.attr, "item"
    return (value.attr, "whole") if is_of_self(value) else None


def _items_of(value: ast.expr) -> tuple[str, _Part] | None:
    """The field whose items a new list has: `list(self.moves)`, `self.moves[:]`, `[*self.moves]`."""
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
    """The type of what a container has; None for other types."""
    if isinstance(kind, ListType):
        return kind.item
    return kind.value if isinstance(kind, DictType) else kind.row if isinstance(kind, TableType) else None


def _may_change(kind: StateType) -> bool:
    kind = kind.without_none
    return not kind.leaf and not (isinstance(kind, RecordType) and kind.record._moot_unchanging)
