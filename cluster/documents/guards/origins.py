"""Finds the policies that guard a stored value, so that they still hold when document code hands the value to a client.

A value is guarded by every `field.visible` on its path from the root: that of its document field or its row, and those of the
record fields that enclose it. Its parents give that path. A copy and a removed value have no path, so a run that may return
them records their origin in `METER.origins`. If the run stores them again, a public place or one with a policy replaces that
origin. A private place does not, because it shows them to nobody.

Invariant: tracking costs no steps and changes no value, so it cannot affect a command that never consults it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple

from cluster.documents.guards.earlier_state import current_version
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

    def joined(self, other: _Origin) -> _Origin:
        """Return the guards of both places."""
        return _Origin(tuple(dict.fromkeys(self.checks + other.checks)), self.rows or other.rows)

    def with_version(self, version: Record, row: Record) -> _Origin:
        """Return these guards, with each policy that judges a row judging a version of it too."""
        own = [Check(check.policy, check.field, version) for check in self.checks if check.subject is row]
        return _Origin((*self.checks, *own), self.rows)


class Origins:
    """The origins of the values in one command or read.

    private: the names of the private fields of the document.
    may_write: whether the run is a command, in which a row can change after it was copied.
    """

    __slots__ = ("_guards", "_may_write", "_noted", "private")

    def __init__(self, guards: Mapping[str, FieldGuard], private: Collection[str], *, may_write: bool) -> None:
        self._guards = guards
        self.private = private
        self._may_write = may_write
        self._noted: dict[int, tuple[object, _Origin]] = {}
        """By the value's id. An entry references its value, so that the id is not reused."""

    def note(self, value: object, original: object) -> None:
        """Give a value the origin of another. Either may be a plain list or dict."""
        origin = self._origin_of(original)
        if origin is not None:
            self._noted[id(value)] = value, origin

    def note_copy(self, copy: object, original: object) -> None:
        """Like `note`, for a copy that is being made. The policy of a copied row must also admit the row as it is now."""
        origin = self._origin_of(original)
        if origin is None:
            return
        if self._may_write and isinstance(original, Record) and any(check.subject is original for check in origin.checks):
            origin = origin.with_version(current_version(original), original)
        self._noted[id(copy)] = copy, origin

    def note_as_row(self, record: Record, tables: Iterable[str]) -> None:
        """Guard a record as if it were a row of each of these guarded tables."""
        guards = [self._guards[name] for name in tables]
        checks = [Check(guard.policy, guard.field, record if guard.by_row else None) for guard in guards]
        self._noted[id(record)] = record, _Origin(tuple(checks))

    def note_leaving(self, value: Node) -> None:
        """Record the origin of a value that is about to leave its place. It keeps those of its earlier places too."""
        origin = self._with_noted(self._origin_of(value), value)
        if origin is not None:
            self._noted[id(value)] = value, origin

    def note_version(self, version: Record, row: Record) -> None:
        """Give an earlier version of a row the row's origin. The row's policy must admit both."""
        self._noted[id(version)] = version, _Origin(self.checks_of(row)).with_version(version, row)

    def checks_of(self, value: object) -> tuple[Check, ...]:
        """Return the checks that guard a value."""
        origin = self._origin_of(value)
        return () if origin is None else origin.checks

    def _origin_of(self, value: object) -> _Origin | None:
        """Return the origin of a value, or None if neither it nor an ancestor is stored or noted."""
        if not isinstance(value, Node):
            return self._with_noted(None, value)

        path = [value]
        while (parent := path[-1]._parent) is not None:
            path.append(parent)
        path.reverse()

        is_stored = path[0]._moot_is_root
        origin = _Origin() if is_stored else self._with_noted(None, path[0])
        is_private = False
        for parent, child in pairwise(path):
            if parent._moot_is_root:
                origin = self._of_field(child._slot)
                is_private = child._slot in self.private
            elif origin is not None:
                visibility = _visibility_of(parent, child)
                origin = _below(origin, parent, child, visibility)
                if visibility != "public":
                    is_private = visibility == "private"
            if is_private or not is_stored:
                origin = self._with_noted(origin, child)
        return origin

    def _with_noted(self, origin: _Origin | None, value: object) -> _Origin | None:
        """Add what has been noted about a value to an origin."""
        noted = self._noted.get(id(value))
        if noted is None:
            return origin
        return noted[1] if origin is None else origin.joined(noted[1])

    def _of_field(self, name: str) -> _Origin:
        guard = self._guards.get(name)
        if guard is None:
            return _Origin()
        if guard.by_row:
            return _Origin(rows=guard)
        return _Origin((Check(guard.policy, guard.field, None),))


def _visibility_of(parent: Node, child: Node) -> Any:
    if isinstance(parent, Record):
        return record_type_of(type(parent)).visibility_of(child._slot, viewing=True)
    return "public"


def _below(origin: _Origin, parent: Node, child: Node, visibility: Any) -> _Origin:
    """Return the origin of a child, given that of its parent."""
    if origin.rows is not None and isinstance(child, Record):
        return _Origin((*origin.checks, Check(origin.rows.policy, origin.rows.field, child)))
    if callable(visibility) and isinstance(parent, Record):
        return _Origin((*origin.checks, Check(visibility, "", parent)))
    return origin
