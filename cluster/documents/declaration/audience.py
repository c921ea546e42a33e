"""Finds the fields that more viewers may see after a change of code. It compares the names of policies, not their bodies."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from cluster.documents.api.document import anyone
from cluster.documents.declaration.compatibility import Change, plan_migration
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.runtime import NO_RENAMES, Renames
from cluster.documents.state import StateType
from cluster.documents.state.conversion import DOCUMENT, source_of, value_types
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.record import RecordType

_ADVICE: Final = "check that the stored values may be shown"

_Pair = tuple[str, Any, Any]
"""The name of a field in the new code, and its old and new visibility."""


def find_wider_audiences(old: Declaration, new: Declaration, renames: Renames = NO_RENAMES) -> list[Change]:
    """Find the existing values whose audience may grow when documents move from `old` to `new`."""
    changes = []
    for name, was, now in _pairs(old, new, renames):
        before = _describe_visibility(was)
        after = _describe_visibility(now)
        if before not in (after, "public") and after != "private":
            reason = f"the audience of {name} {'grows' if before == 'private' or after == 'public' else 'may grow'}"
            changes.append(Change(name, "audience", f"{reason}: it was {before}, and becomes {after}", _ADVICE))
    if _describe_visibility(old.gate) != "public" and _describe_visibility(new.gate) == "public":
        changes.append(Change("", "audience", "the audience of every visible field grows: the gate admits anyone", _ADVICE))
    if new.cls._moot_guests and not old.cls._moot_guests:
        changes.append(Change("", "audience", "the audience of every visible field may grow: it admits guests", _ADVICE))
    return list(dict.fromkeys(changes))


def _describe_visibility(visibility: Any) -> str:
    if isinstance(visibility, str):
        return visibility
    return "public" if visibility in (None, anyone) else f"visible by the policy {getattr(visibility, '__name__', '')}"


def _pairs(old: Declaration, new: Declaration, renames: Renames) -> Iterator[_Pair]:
    sources = plan_migration(old, new, renames=renames, narrows=True).sources
    seen: set[tuple[int, int]] = set()
    for name, spec in new.fields.items():
        unplanned = renames.get(DOCUMENT, {}).get(name, name)  # a hook may convert the field
        if (before := old.fields.get(sources.get(name, unplanned))) is not None:
            yield name, before.visibility, spec.visibility
            # even in a private field, because a view may show its records
            yield from _nested_fields(before.type, spec.type, renames, seen)


def _nested_fields(old: StateType, new: StateType, renames: Renames, seen: set[tuple[int, int]]) -> Iterator[_Pair]:
    """Yield the record fields inside two versions of a type."""
    old = old.without_none
    new = new.without_none
    if (id(old), id(new)) in seen:
        return
    seen.add((id(old), id(new)))

    if isinstance(old, MembersType) and isinstance(new, MembersType):
        for name, kind in new.fields.items():
            if (source := source_of(old, new, name, renames)) in old.fields:
                yield f"{new.name}.{name}", _visibility(old, source), _visibility(new, name)
                yield from _nested_fields(old.fields[source], kind, renames, seen)
        return
    for before, after in zip(value_types(old), value_types(new), strict=False):
        yield from _nested_fields(before, after, renames, seen)


def _visibility(kind: MembersType, name: str) -> Any:
    return kind.visibility_of(name, viewing=True) if isinstance(kind, RecordType) else "public"
