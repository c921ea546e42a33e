"""Finds the policies that guard a stored value, so that they still hold when document code hands the value to a client.

A value is guarded by every `field.visible` on its path from the root: that of its document field or its row, and those of the
record fields that enclose it. Its parents give that path. A copy of a record and a removed value have no path, so a run that
may return them records their origin in `METER.origins`.

Invariant: tracking costs no steps and changes no value, so it cannot affect a command that never consults it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from cluster.documents.state.node import Node
from cluster.documents.state.record_redaction import Policy
from cluster.documents.state.values.record import Record, record_type_of


class FieldGuard(NamedTuple):
    """The policy of a document field. by_row: whether it decides for each row of a table."""

    field: str
    policy: Policy
    by_row: bool


@dataclass(frozen=True, slots=True, eq=False)
class Check:
    """One policy that must admit a principal before it may see a value.

    field: the document field that has the policy, or empty for the policy of a record's field.
    subject: the row or record that the policy judges, if any.
    """

    policy: Policy
    field: str
    subject: Record | None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Check) and self.policy is other.policy and self.subject is other.subject

    def __hash__(self) -> int:
        return hash((self.policy, id(self.subject)))


Passes = Callable[[Check], bool]
"""A callback that evaluates a check for one recipient."""


class _Origin(NamedTuple):
    """The guards of a place in the state. rows: for a table, the guard of each of its rows."""

    checks: tuple[Check, ...] = ()
    rows: FieldGuard | None = None


class Origins:
    """The origins of the values in one command or read."""

    __slots__ = ("_guards", "_noted")

    def __init__(self, guards: Mapping[str, FieldGuard]) -> None:
        self._guards = guards
        self._noted: dict[int, tuple[Node, _Origin]] = {}
        """By the value's id. An entry references its value, so that the id is not reused."""

    def note(self, value: Node, original: Node) -> None:
        """Give a copy the origin of its original. A value that is about to be removed is its own original."""
        origin = self._origin_of(original)
        if origin is not None:
            self._noted[id(value)] = value, origin

    def checks_of(self, value: Node) -> tuple[Check, ...]:
        """Return the checks that guard a value: those of its place if it is stored, and otherwise those of its origin."""
        origin = self._origin_of(value)
        return () if origin is None else origin.checks

    def _origin_of(self, value: Node) -> _Origin | None:
        path = [value]
        while (parent := path[-1]._parent) is not None:
            path.append(parent)

        origin = _Origin()
        top = len(path) - 1
        if not path[top]._moot_is_root:
            top = next((at for at, each in enumerate(path) if id(each) in self._noted), -1)
            if top < 0:
                return None
            origin = self._noted[id(path[top])][1]

        for at in range(top, 0, -1):
            origin = self._below(origin, path[at], path[at - 1])
        return origin

    def _below(self, origin: _Origin, parent: Node, child: Node) -> _Origin:
        """Return the origin of a child, given that of its parent."""
        if parent._moot_is_root and (guard := self._guards.get(child._slot)) is not None:
            if guard.by_row:
                return _Origin(rows=guard)
            return _Origin((Check(guard.policy, guard.field, None),))

        if origin.rows is not None and isinstance(child, Record):
            return _Origin((Check(origin.rows.policy, origin.rows.field, child),))

        if isinstance(parent, Record):
            visibility = record_type_of(type(parent)).visibility_of(child._slot, viewing=True)
            if callable(visibility):
                return _Origin((*origin.checks, Check(visibility, "", parent)))
        return origin
