"""Identifies records that no code mutates after construction, such as quiz questions, game moves or prices.

They behave as values, so the state may alias them: `self.question = self.questions[0]`. Aliasing any other record is rejected,
because the state would hold two objects where Python has one (see state/places.py).

A record is mutated when a field is assigned or a container in a field is mutated. The source may therefore only read such a
container in place, as in `for answer in question.answers`, and must not let it escape. Mutations before the record is stored do
not count (see unstored.py).

Invariant: the analysis is conservative. A record that it identifies never changes, but it may miss some that never change.
"""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from cluster.documents.deploy.checks.escape_analysis import BundleFacts, changes_before_storing, known_of
from cluster.documents.deploy.checks.lint_rules import CHANGING
from cluster.documents.source import Visitor, is_of_self, root_of, walk
from cluster.documents.state import FieldSpec, OrderedSet, Record, StateType
from cluster.documents.state.values.dicts import Dict, DictType
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import RecordType, record_type_of
from cluster.documents.state.values.sets import OrderedSetType

_MAKING: Final = ("__init__", "__post_init__")
"""Methods that run during a record's construction."""
READING: Final = frozenset(
    {
        "all",
        "any",
        "bool",
        "dict",
        "enumerate",
        "len",
        "list",
        "max",
        "min",
        "print",
        "repr",
        "reversed",
        "set",
        "sorted",
        "str",
    }
    | {"sum", "tuple", "zip", "Counter"}
)
"""Functions that let a container's items escape, but not the container itself."""
_READING_METHODS: Final = (
    frozenset(name for kind in (List, Dict, OrderedSet) for name in dir(kind) if name[0] != "_") - CHANGING - {"put"}
)
_COMPOUND: Final = (ast.For, ast.comprehension, ast.Compare, ast.Starred, ast.FormattedValue, ast.If, ast.While, ast.BinOp)


class AttributeUses(Visitor):
    """An AST visitor that records which attributes a bundle's code assigns, and which attributes escape.

    An attribute escapes if its value is passed on to other code.

    changed, handed_on: the names of assigned and escaping attributes. Attributes of `self` are listed under the name of their
    class, and all other attributes under the empty string.
    matched: the classes whose fields are captured by positional patterns.
    compared: for each identity comparison (`is`), the (class, field) pairs among its operands.
    """

    def __init__(self, known: BundleFacts) -> None:
        self._known = known
        self._reading = READING - known.functions
        self._new: set[int] = set()
        self.changed: defaultdict[str, set[str]] = defaultdict(set)
        self.handed_on: defaultdict[str, set[str]] = defaultdict(set)
        self.matched: set[str] = set()
        self.compared: list[set[tuple[str, str]]] = []
        self._before = ""
        """The upgrade hook's parameter for the old state. Values stored from it are copied."""
        self._class = ""
        self._makes = False
        self._above: list[ast.AST] = []

    def visit(self, node: ast.AST) -> None:
        self._above.append(node)
        super().visit(node)
        self._above.pop()

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        self._class = node.name
        self.generic_visit(node)
        self._class = ""

    def visit_FunctionDef(self, node: ast.FunctionDef) -> None:
        if not any(isinstance(above, ast.FunctionDef) for above in self._above[:-1]):
            self._new |= changes_before_storing(node, self._known)
        outer = self._makes, self._before
        self._makes = node.name in _MAKING
        if any(ast.unparse(each).startswith("on.upgrade") for each in node.decorator_list):
            self._before = "".join(one.arg for one in node.args.args[2:3])
        self.generic_visit(node)
        self._makes, self._before = outer

    def visit_Attribute(self, node: ast.Attribute) -> None:
        own = is_of_self(node) and self._class
        if id(node) in self._new:
            pass
        elif not isinstance(node.ctx, ast.Load):
            if not (own and self._makes):
                self.changed[own or ""].add(node.attr)
        elif not self._only_read() and not (self._before and root_of(node) == self._before):
            self.handed_on[own or ""].add(node.attr)
        self.generic_visit(node)

    def _only_read(self) -> bool:
        """Whether a container at the current node is only read."""
        node = self._above[-1]
        above = self._above[-2]
        if isinstance(above, ast.Call):
            joins = isinstance(above.func, ast.Attribute) and above.func.attr == "join"
            return node is not above.func and (joins or ast.unparse(above.func) in self._reading)
        if isinstance(above, ast.Attribute):
            return above.attr in _READING_METHODS
        if isinstance(above, ast.Subscript):
            return isinstance(above.ctx, ast.Load)
        return isinstance(above, _COMPOUND) or (isinstance(above, ast.UnaryOp) and isinstance(above.op, ast.Not))

    def visit_Compare(self, node: ast.Compare) -> None:
        operands = [node.left, *node.comparators]
        for index, operator in enumerate(node.ops):
            values = operands[index : index + 2]
            if isinstance(operator, ast.Is | ast.IsNot) and not any(map(self._is_constant, values)):
                self.compared.append({(self._class, value.attr) for value in values if is_of_self(value)})
        self.generic_visit(node)

    def _is_constant(self, node: ast.expr) -> bool:
        """Whether the expression is a constant or an Enum member."""
        return isinstance(node, ast.Constant) or (isinstance(node, ast.Attribute) and root_of(node) in self._known.enums)

    def visit_Call(self, node: ast.Call) -> None:
        if ast.unparse(node.func).endswith("attrgetter"):
            named = [part for one in node.args if isinstance(one, ast.Constant) for part in str(one.value).split(".")]
            self.handed_on[""].update(named)
        self.generic_visit(node)

    def visit_MatchClass(self, node: ast.MatchClass) -> None:
        self.handed_on[""].update(node.kwd_attrs)
        if node.patterns:
            self.matched.add(ast.unparse(node.cls).rpartition(".")[2])
        self.generic_visit(node)


def uses_in(trees: Iterable[ast.Module]) -> AttributeUses:
    """Analyse how a bundle's code uses attributes. The trees must not be instrumented yet."""
    modules = list(trees)
    uses = AttributeUses(known_of(node for tree in modules for node in walk(tree)))
    for tree in modules:
        uses.visit(tree)
    return uses


def mark_unchanging(uses: AttributeUses, records: Iterable[type[Record]], cls: type, fields: Mapping[str, FieldSpec]) -> None:
    """Mark on each record class what the bundle never mutates: the entire record, or the contents of some fields.

    cls, fields: the document class and its fields.
    """
    kinds = [(record, record_type_of(record)) for record in records]
    declared = [(record, name, each) for record, kind in kinds for name, each in kind.fields.items()]
    declared += [(cls, name, spec.type) for name, spec in fields.items()]
    members = [((base.__name__, name), kind.leaf) for owner, name, kind in declared for base in owner.__mro__]
    values = {member for member, leaf in members if leaf} - {member for member, leaf in members if not leaf}
    if any(compared.isdisjoint(values) for compared in uses.compared):
        return
    for record, kind in kinds:
        record._moot_unchanging = _stays(kind, uses, set())
        record._moot_constant = frozenset(name for name in kind.parts if _holds_constants(kind, name, uses, set()))


def _stays(kind: StateType, uses: AttributeUses, seen: set[StateType]) -> bool:
    """Whether values of a type inside a record are never mutated, provided that they do not escape."""
    kind = kind.without_none
    if kind.leaf or kind in seen:
        return True
    seen.add(kind)
    if isinstance(kind, RecordType):
        changed = _names(uses.changed, kind)
        return changed.isdisjoint(kind.fields) and all(_holds_constants(kind, name, uses, seen) for name in kind.parts)
    item = kind.value if isinstance(kind, DictType) else kind.item if isinstance(kind, ListType | OrderedSetType) else None
    return item is not None and (item.leaf or (isinstance(item.without_none, RecordType) and _stays(item, uses, seen)))


def _holds_constants(record: RecordType, name: str, uses: AttributeUses, seen: set[StateType]) -> bool:
    """Whether the contents of a record field are never mutated. The field itself may be reassigned."""
    kind = record.fields[name]
    handed_on = name in _names(uses.handed_on, record) or record.name in uses.matched
    return (isinstance(kind.without_none, RecordType) or not handed_on) and _stays(kind, uses, seen)


def _names(uses: Mapping[str, set[str]], record: RecordType) -> set[str]:
    """Return the attributes in `uses` that may belong to this record."""
    return set[str]().union(*(uses.get(name, ()) for name in ("", *(base.__name__ for base in record.record.__mro__))))
