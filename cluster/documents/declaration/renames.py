"""Follows the names of fields across several versions of a document class, backward as well as forward.

`was=` describes one step forward. Earlier code knows nothing of a later rename, and later code may omit the option, so a state
that goes back or skips a version needs the renames of every step in between.

Invariant: no two fields take their value from the same old field.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from functools import reduce
from typing import Any, NamedTuple

from cluster.documents.declaration.compatibility import field_source, plan_migration
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.runtime import NO_RENAMES, Renames
from cluster.documents.state import StateType
from cluster.documents.state.conversion import (
    DOCUMENT,
    Conversions,
    Unconvertible,
    moved_fields,
    owner_of,
    source_of,
    value_types,
)
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.record import RecordType

_Owner = tuple[str, str]
"""The names of a record class before and after a step. Both are empty for the document."""
_Names = dict[str, str]
"""The old name of each name that a rename affects, or "" if it has none. Every other name stands for itself."""
_Step = dict[_Owner, _Names]
_StepOf = Callable[[Declaration, Declaration], _Step]


class _Class(NamedTuple):
    """The document or one of its records, in two versions.

    declared: the source of each new field according to the new version's `was` options.
    required: the new fields that have no default.
    announced: the `was` options that the new version does not merely repeat.
    """

    owner: _Owner
    old: dict[str, StateType]
    new: dict[str, StateType]
    declared: dict[str, str]
    required: Set[str]
    announced: dict[str, str]


def renames_along(back: Sequence[Declaration], forward: Sequence[Declaration]) -> Renames:
    """Return the renames for a state that goes back through the versions `back`, and then on through `forward`.

    The last version of `back` is the first of `forward`. The result omits whatever the final version declares itself.
    """
    if len(back) == len(forward) == 1:
        return {}
    renamed = _along(back, forward, renamed_names, renamed_names)
    unbroken = _along(back, forward, _strict_step, _strict_step)
    recovered = _along(back, forward, renamed_names, _recovering_step)

    found = {}
    for each in _classes(back[0], forward[-1], renamed):
        if each.owner not in renamed:
            continue
        if differing := _corrections(each, renamed[each.owner], unbroken[each.owner], recovered[each.owner]):
            found[owner_of(*each.owner)] = differing
    return found


def continued_fields(old: Declaration, new: Declaration) -> dict[str, str]:
    """Return the old name of each field that the next version keeps, whatever its type. Both are in the form `Bid.cents`."""
    authors = {name: "" if name.startswith("-") else field_source(old, new, name) for name in new.fields}
    kept = {
        owner_of(*each.owner): {name: source for name, source in each.declared.items() if source in each.old}
        for each in _classes(old, new, {(DOCUMENT, DOCUMENT): authors})
    }
    return {name: source for name, source in moved_fields(kept) if not name.startswith("-")}


def _along(back: Sequence[Declaration], forward: Sequence[Declaration], undone: _StepOf, taken: _StepOf) -> _Step:
    """Join the steps of a route: those that are `undone` on the way back, and those that are `taken` forward."""
    steps = [_reverse(undone(earlier, later)) for later, earlier in itertools.pairwise(back)]
    steps += [taken(earlier, later) for earlier, later in itertools.pairwise(forward)]
    return reduce(_join, steps)


def feasible_renames(old: Declaration, new: Declaration, renames: Renames, *, narrows: bool) -> Renames:
    """Return `renames` without those that keep a state from going back to `new`, which has no hook for it.

    If the state can go back without any renames, it can go back with the result. If nothing helps, the result is `renames`.

    narrows: see `Conversions`.
    """
    if not renames or not plan_migration(old, new, renames=renames, narrows=narrows).changes:
        return renames
    for candidate in (_convertible(old, new, renames, narrows=narrows), {}):
        if not plan_migration(old, new, renames=candidate, narrows=narrows).changes:
            return candidate
    return renames


def _convertible(old: Declaration, new: Declaration, renames: Renames, *, narrows: bool) -> Renames:
    """Return the renames of the fields whose values fit their new types."""
    classes = {owner_of(*each.owner): each for each in _classes(old, new, _as_step(renames))}
    lost = {(key, name) for key in renames.keys() & classes.keys() for name, source in renames[key].items() if source}

    # A container may fit only once the renames of its records are settled, so each round can admit more.
    while True:
        kept = {key: _without(classes[key], names, lost) for key, names in renames.items() if key in classes}
        fitting = {(key, name) for key, name in lost if _fits(classes[key], name, renames[key][name], kept, narrows=narrows)}
        if not fitting:
            return {key: names for key, names in kept.items() if names}
        lost -= fitting


def _as_step(renames: Renames) -> _Step:
    return {_owner(key): dict(names) for key, names in renames.items()}


def _owner(key: str) -> _Owner:
    """The inverse of `owner_of`."""
    old, _, new = key.partition(">")
    return old, new


def _fits(each: _Class, name: str, source: str, renames: Renames, *, narrows: bool) -> bool:
    """Whether the values of the old field `source` convert to the type of the new field `name`."""
    try:
        Conversions({}, renames, narrows=narrows).find(each.old[source], each.new[name])
    except Unconvertible:
        return False
    return True


def _without(each: _Class, names: Mapping[str, str], lost: Set[tuple[str, str]]) -> _Names:
    """Return the renames of a class, in which the `lost` fields start from their defaults.

    A field without a default keeps its declared source instead, so the field that would take that source is lost in turn.
    """
    key = owner_of(*each.owner)
    kept = {name: "" if (key, name) in lost else source for name, source in names.items()}
    while unset := [name for name, source in kept.items() if not source and name in each.required]:
        needed = {each.declared[name] for name in unset}
        kept = {name: "" if source in needed else source for name, source in kept.items() if name not in unset}
    return {name: source for name, source in kept.items() if source or each.declared[name] in each.old}


def _corrections(each: _Class, renamed: _Names, unbroken: _Names, recovered: _Names) -> _Names:
    """Return the sources that differ from the declared ones.

    A field that exists on the whole route keeps its source. Any other field takes the dropped field that its `was` has named,
    or else the dropped field of its own name.
    """
    declared = {name: source if source in each.old else "" for name, source in each.declared.items()}
    namesakes = {name: renamed.get(name, name) for name in each.new}
    named = {name: recovered[name] for name in each.new if recovered.get(name, namesakes[name]) != namesakes[name]}

    sources: _Names = {}
    taken: set[str] = set()
    for candidates in (unbroken, named, namesakes):
        for name, source in candidates.items():
            if name not in sources and source in each.old and source not in taken:
                sources[name] = source
                taken.add(source)
    return {name: sources.get(name, "") for name in declared if sources.get(name, "") != declared[name]}


def renamed_names(old: Declaration, new: Declaration, renames: Renames = NO_RENAMES) -> _Step:
    """Return the renames of an upgrade from one version to another. Those in `renames` take precedence over `was`."""
    given = _as_step(renames)
    step = {}
    for each in _classes(old, new, given):
        sources = each.declared | given.get(each.owner, {})
        # If a hook lets two fields share a source, the renamed one continues it.
        successors = {source: name for name, source in sources.items() if source != name and source in each.old}
        step[each.owner] = dict.fromkeys(successors, "") | {name: source for source, name in successors.items()}
    return step


def _strict_step(old: Declaration, new: Declaration) -> _Step:
    """Like `renamed_names`, but with every name, so that a removed field does not continue in a later one of that name."""
    step = renamed_names(old, new)
    for each in _classes(old, new, {}):
        kept = {name: name if name in each.old else "" for name in each.new}
        step[each.owner] = dict.fromkeys(each.old, "") | kept | step[each.owner]
    return step


def _recovering_step(old: Declaration, new: Declaration) -> _Step:
    """Like `renamed_names`, but a new `was` that names no field of `old` refers to the last field that had that name."""
    step = renamed_names(old, new)
    for each in _classes(old, new, {}):
        step[each.owner] |= {name: was for name, was in each.announced.items() if was not in each.old}
    return step


def _reverse(step: _Step) -> _Step:
    return {
        (new, old): dict.fromkeys(names, "") | {source: name for name, source in names.items() if source}
        for (old, new), names in step.items()
    }


def _join(first: _Step, second: _Step) -> _Step:
    """Return the renames of two consecutive steps."""
    following: dict[str, list[tuple[str, _Names]]] = {}
    for (middle, new), later in second.items():
        following.setdefault(middle, []).append((new, later))
    return {
        (old, new): earlier | {name: earlier.get(source, source) for name, source in later.items()}
        for (old, middle), earlier in first.items()
        for new, later in following.get(middle, ())
    }


def _classes(old: Declaration, new: Declaration, step: _Step) -> Iterator[_Class]:
    """Yield the document, and each pair of records that hold the same values. Renames in `step` take precedence over `was`."""
    document = _Class(
        (DOCUMENT, DOCUMENT),
        {name: spec.type for name, spec in old.fields.items()},
        {name: spec.type for name, spec in new.fields.items()},
        {name: field_source(old, new, name) for name in new.fields},
        {name for name, spec in new.fields.items() if not spec.has_default},
        _announced(old.fields, new.fields),
    )
    yield document

    pending = list(_carried(document, step))
    seen: set[tuple[int, int]] = set()
    while pending:
        before, after = (kind.without_none for kind in pending.pop())
        if (id(before), id(after)) in seen:
            continue
        seen.add((id(before), id(after)))

        if isinstance(before, MembersType) and isinstance(after, MembersType):
            declared = {name: source_of(before, after, name) for name in after.fields}
            required = after.fields.keys() - after.defaults
            options = [kind.options if isinstance(kind, RecordType) else {} for kind in (before, after)]
            record = _Class((before.name, after.name), before.fields, after.fields, declared, required, _announced(*options))
            yield record
            pending += _carried(record, step)
        else:
            pending += zip(value_types(before), value_types(after), strict=False)


def _announced(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, str]:
    """Return the `was` options that differ from those of the old fields, given the options of both versions by field."""
    return {name: each.was for name, each in new.items() if each.was and (name not in old or old[name].was != each.was)}


def _carried(each: _Class, step: _Step) -> Iterator[tuple[StateType, StateType]]:
    """Yield the old and the new type of each field that has a source."""
    names = step.get(each.owner, {})
    for name, kind in each.new.items():
        kept = name if each.owner in step and name in each.old else each.declared[name]
        if (source := names.get(name, kept)) in each.old:
            yield each.old[source], kind
