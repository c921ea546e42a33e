"""Determines which results of a class can hold stored values that a policy guards (see origins.py).

Invariant: the answer depends only on types. A result that cannot hold such a value is never searched for one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from cluster.documents.api.document import anyone
from cluster.documents.guards.origins import FieldGuard
from cluster.documents.state import FieldSpec, StateType
from cluster.documents.state.nested_types import inner_types
from cluster.documents.state.record_redaction import Policy
from cluster.documents.state.values.record import RecordType
from cluster.documents.stored_formats.rules import GUARDED_RESULTS

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.declaration.declaration import Declaration


class Screen(NamedTuple):
    """The policies that a result may need.

    policies: those of document fields.
    has_record_policies: whether the result can hold a value that was taken out of a record's guarded field.
    """

    policies: tuple[Policy, ...]
    has_record_policies: bool


class Guards:
    """The stored values of a class that policies guard.

    fields: the guards of the document fields that hold mutable values, by name.
    """

    __slots__ = ("_in_fields", "_in_records", "fields")

    def __init__(self, specs: Mapping[str, FieldSpec], guards: Iterable[FieldGuard]) -> None:
        self.fields = {guard.field: guard for guard in guards if not specs[guard.field].type.leaf}
        self._in_fields = {name: _mutable_types([specs[name].type]).keys() for name in self.fields}
        stored = _mutable_types(spec.type for spec in specs.values()).values()
        records = [kind for kind in stored if isinstance(kind, RecordType)]
        guarded = [kind.fields[name] for kind in records for name in kind.parts if _marker_of(kind, name) == "visible"]
        self._in_records = _mutable_types(guarded).keys()

    @property
    def exist(self) -> bool:
        """Whether any stored value is guarded."""
        return bool(self.fields or self._in_records)

    def screen_of(self, result: StateType) -> Screen | None:
        """Return what a result of this type needs, or None if it cannot hold a guarded value."""
        shown = _mutable_types([result], skipped=["private"])
        policies = [self.fields[name].policy for name, held in self._in_fields.items() if not held.isdisjoint(shown)]
        # In the guarded field of a returned record, that record's own policy decides.
        has_record_policies = not self._in_records.isdisjoint(_mutable_types([result], skipped=["private", "visible"]))
        if not policies and not has_record_policies:
            return None
        return Screen(tuple(dict.fromkeys(policies)), has_record_policies)


def read_guards(declaration: Declaration) -> Guards | None:
    """Return the guards of a class whose fields have their resolved policies, or None if it has none.

    Sets the `screen` of its handlers.
    """
    specs = declaration.fields
    found = [FieldGuard(each.name, specs[each.name].visibility, each.by_row) for each in declaration.guarded]
    guards = Guards(specs, [guard for guard in found if guard.policy is not anyone])
    if not guards.exist:
        return None

    channels: list[Channel | None] = [route for route in declaration.routes.all if route.method == "GET"]
    if declaration.semantics >= GUARDED_RESULTS:
        channels = [*declaration.routes.all, *declaration.channels.values(), *declaration.answers.values()]
        channels += [declaration.construct, declaration.missing]
    for channel in channels:
        if channel is not None and channel.body is not None and not channel.discloses:
            channel.screen = guards.screen_of(channel.body)
    return guards


def _mutable_types(kinds: Iterable[StateType], skipped: Collection[str] = ()) -> dict[object, StateType]:
    """Return the mutable types within these types. Equal containers have the same key, even if they are not interned.

    skipped: the markers of the record fields to leave out.
    """
    found: dict[object, StateType] = {}
    pending = list(kinds)
    seen = set()
    while pending:
        kind = pending.pop().without_none
        if kind.leaf or kind in seen:
            continue
        seen.add(kind)
        if isinstance(kind, RecordType):
            found[kind] = kind
            pending += [kind.fields[name] for name in kind.parts if _marker_of(kind, name) not in skipped]
        else:
            found[kind.name] = kind
            pending += inner_types(kind)
    return found


def _marker_of(kind: RecordType, name: str) -> str:
    visibility = kind.visibility_of(name, viewing=True)
    return "visible" if callable(visibility) else str(visibility)
