"""Finds the policies that guard a stored value, so that they still hold when document code hands the value to a client.

A value is guarded by every `field.visible` on its path from the root: that of its document field or its row, and those of the
record fields that enclose it. Its parents give that path. A copy and a removed value have no path, so a run that may return
them records their origin in `METER.origins`. If the run stores them again, a public place or one with a policy replaces that
origin. A private place does not, because it shows them to nobody.

A policy judges the state in which the value is handed out. For a value that a command has copied or removed, it also judges the
state at that moment (see moments.py).

Invariant: tracking costs no steps and changes no value, so it cannot affect a command that never consults it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple

from msgspec import Struct

from cluster.documents.guards.moments import Moments, Taken
from cluster.documents.state.node import Node
from cluster.documents.state.record_redaction import Policy
from cluster.documents.state.root import StateRoot
from cluster.documents.state.values.record import Record, record_type_of


class FieldGuard(NamedTuple):
    """The policy of a document field. by_row: whether it decides for each row of a table."""

    field: str
    policy: Policy
    by_row: bool


@dataclass(slots=True, eq=False)  # never modified, but a frozen dataclass is much slower to build
class Check:
    """One policy that must admit a principal before it may see a value.

    field: the document field that has the policy, or empty for the policy of a record's field.
    subject: the row or record that the policy judges, if any.
    taken: set if the running command has copied or removed the value.
    """

    policy: Policy
    field: str
    subject: Record | None
    taken: Taken | None = None

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Check) or self.policy is not other.policy or self.subject is not other.subject:
            return False
        return (self.taken and self.taken.moment) is (other.taken and other.taken.moment)

    def __hash__(self) -> int:
        return hash((self.policy, id(self.subject), self.taken and self.taken.moment))

    def on(self, subject: Record | None, taken: Taken | None = None) -> Check:
        """Return a check of the same policy."""
        return Check(self.policy, self.field, subject, taken)


Passes = Callable[[Check], bool]
"""A callback that evaluates a check for one recipient."""


class _Origin(Struct, frozen=True):
    """The guards of a place in the state. rows: for a table, the check of each of its rows, without the subject."""

    checks: tuple[Check, ...] = ()
    rows: Check | None = None

    def joined(self, other: _Origin) -> _Origin:
        """Return the guards of both places."""
        return _Origin(tuple(dict.fromkeys(self.checks + other.checks)), self.rows or other.rows)

    def after(self, earlier: _Origin) -> _Origin:
        """Like `joined`, for a value that leaves a second place. If both have the same policy, only the later moment counts."""
        policies = {check.policy for check in self.checks}
        checks = [check.on(check.subject) if check.policy in policies else check for check in earlier.checks]
        return self.joined(_Origin(tuple(checks), earlier.rows))


class Origins:
    """The origins of the values in one command or read.

    private: the names of the private fields of the document.
    written: the state, if the run is a command.
    """

    __slots__ = ("_guards", "_moments", "_noted", "_written", "private")

    def __init__(self, guards: Mapping[str, FieldGuard], private: Collection[str], written: StateRoot | None) -> None:
        self._guards = guards
        self.private = private
        self._written = written
        self._moments: Moments | None = None
        """Created on first use, because most commands take no guarded value."""
        self._noted: dict[int, tuple[object, _Origin]] = {}
        """By the value's id. An entry references its value, so that the id is not reused."""

    @property
    def writes_made(self) -> int:
        """The number of the run's writes so far."""
        return 0 if self._written is None else self._written._journal.writes_made

    def backdate(self, start: int) -> None:
        """End an operation that began when `writes_made` was `start`. What it has taken counts as taken before its writes."""
        if self._moments is not None:
            self._moments.backdate(start)

    def note(self, value: object, original: object) -> None:
        """Give a value the origin of another. Either may be a plain list or dict."""
        origin = self._origin_of(original)
        if origin is not None:
            self._noted[id(value)] = value, origin

    def note_copy(self, copy: object, original: object) -> None:
        """Like `note`, for a copy that is being made."""
        origin = self._origin_of(original)
        if origin is not None:
            self._noted[id(copy)] = copy, self._taken_now(origin)

    def note_as_row(self, record: Record, tables: Iterable[str]) -> None:
        """Guard a record as if it were a row of each of these guarded tables."""
        guards = [self._guards[name] for name in tables]
        checks = [Check(guard.policy, guard.field, record if guard.by_row else None) for guard in guards]
        self._noted[id(record)] = record, _Origin(tuple(checks))

    def note_leaving(self, value: Node) -> None:
        """Record the origin of a value that is about to leave its place. It keeps those of its earlier places too."""
        origin = self._origin_of(value)
        if origin is None:
            return
        origin = self._taken_now(origin)
        if (noted := self._noted.get(id(value))) is not None:
            origin = origin.after(noted[1])
        self._noted[id(value)] = value, origin

    def note_version(self, version: Record, row: Record, field: str, start: int) -> None:
        """Give a row's origin to the version of it that was in a field when `writes_made` was `start`."""
        guard = self._guards.get(field)
        checks = self.checks_of(row)
        if guard is not None:
            moment = self._command_moments().after(start)
            if guard.by_row:
                checks += (Check(guard.policy, field, row, Taken(moment, version)),)
            else:
                checks += (Check(guard.policy, field, None, Taken(moment, (field,))),)
        self._noted[id(version)] = version, _Origin(checks)

    def checks_of(self, value: object) -> tuple[Check, ...]:
        """Return the checks that guard a value."""
        origin = self._origin_of(value)
        return () if origin is None else origin.checks

    def _taken_now(self, origin: _Origin) -> _Origin:
        """Return the origin of a value that is being copied or removed. Checks that already have a moment keep it."""
        if self._written is None or not (origin.checks or origin.rows):
            return origin
        rows = None if origin.rows is None else self._dated(origin.rows)
        return _Origin(tuple(map(self._dated, origin.checks)), rows)

    def _dated(self, check: Check) -> Check:
        if check.taken is not None:
            return check
        return check.on(check.subject, self._command_moments().taken_now(check.field, check.subject))

    def _command_moments(self) -> Moments:
        assert self._written is not None, "only a command has moments"
        if self._moments is None:
            self._moments = Moments(self._written)
        return self._moments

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
        check = Check(guard.policy, guard.field, None)
        return _Origin(rows=check) if guard.by_row else _Origin((check,))


def _visibility_of(parent: Node, child: Node) -> Any:
    if isinstance(parent, Record):
        return record_type_of(type(parent)).visibility_of(child._slot, viewing=True)
    return "public"


def _below(origin: _Origin, parent: Node, child: Node, visibility: Any) -> _Origin:
    """Return the origin of a child, given that of its parent."""
    rows = origin.rows
    if rows is not None and isinstance(child, Record):
        taken = rows.taken
        if taken is not None:  # the row left with its table
            name = parent._locate(child, child._slot) if parent._moot_is_table else None
            taken = Taken(taken.moment, child if name is None else (rows.field, name))
        return _Origin((*origin.checks, Check(rows.policy, rows.field, child, taken)))
    if callable(visibility) and isinstance(parent, Record):
        return _Origin((*origin.checks, Check(visibility, "", parent)))
    return origin
