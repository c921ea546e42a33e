"""Computes the patch between two JSON values.

Every patch that a viewer receives is built here. `diff` compares two whole values. `trace.py` and table views know which parts
changed and pass only those, and they get the same operations as `diff` would produce.

Invariant: a patch is a function of the two values and their declared type. Applying it to the old value yields the new value,
including the member order of every object.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.documents.meter import paced
from cluster.documents.paced_values import in_order
from cluster.documents.state.journal import Path
from cluster.documents.state.patches.alignment import Alignment, Hunk
from cluster.documents.state.patches.patch import Patch, encode, pointer
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.table import TableType

SPLICE_TEXT_MIN: Final = 64
"""The minimum length at which a string without a declared type is patched by splices."""
ELEMENTS_CHANGED_MAX: Final = 8
"""An array is replaced whole if more than this many elements, and more than half, are added, removed or replaced."""
MEMBERS_PER_MOVE: Final = 8
"""A member is moved to the end by removing and adding it. If over one in this many must move, the patch lists the order."""


def diff(old: Any, new: Any, *, ordered: bool = True) -> Patch:
    """Return the patch between two views. Unless `ordered`, it ignores member order, so that an operator can apply it."""
    return diff_at((), old, new, ordered=ordered)


def diff_at(path: Path, old: Any, new: Any, kind: StateType | None = None, *, ordered: bool = True) -> Patch:
    """Return the patch between two values at a path of a view. If `kind` is given, immutable values are replaced whole."""
    if type(old) is not type(new) or (type(old) is int and old != new):
        return replacement(path, new)
    if encode(old) == encode(new):  # true differs from 1, 1 differs from 1.0, and order matters
        return []
    if kind is not None and kind.leaf:
        return replacement(path, new)
    if isinstance(old, dict):
        if not ordered:
            new = {name: new[name] for name in old if name in new} | new

        def inner(name: str, at: Path) -> Patch:
            return diff_at(at, old[name], new[name], kind and part_type(kind, name), ordered=ordered)

        return ObjectChange(new, str, new.__getitem__, inner, list(old), list(new)).patch(path, new)
    if isinstance(old, list):
        item = kind and part_type(kind, "")
        hunks = Alignment(
            _slice_reader(list(map(encode, paced(old)))), len(old), _slice_reader(list(map(encode, paced(new)))), len(new)
        ).hunks()

        def element(was: int, at: int) -> Patch:
            return diff_at((*path, at), old[was], new[at], item, ordered=ordered)

        return array_patch(path, hunks, len(new), _slice_reader(new), element)
    if isinstance(old, str) and (kind is not None or len(old) >= SPLICE_TEXT_MIN):
        patch = text_patch(path, Alignment(_slice_reader(old), len(old), _slice_reader(new), len(new), is_text=True))
        if kind is not None or 2 * sum(operation["delete"] for operation in patch) <= len(old):
            return patch
    return replacement(path, new)


def part_type(kind: StateType, name: str) -> StateType:
    """Return the type of a member or an element of a mutable value."""
    kind = kind.without_none
    if isinstance(kind, RecordType):
        return kind.fields[name]
    if isinstance(kind, DictType):
        return kind.value
    if isinstance(kind, TableType):
        return kind.row
    assert isinstance(kind, ListType | OrderedSetType), kind
    return kind.item


def replacement(path: Path, value: Any) -> Patch:
    """Return a patch that replaces a value."""
    return [{"op": "replace", "path": pointer(path), "value": value}]


def splice(path: Path, at: int, delete: int, insert: str) -> dict[str, Any]:
    """Return a splice operation."""
    return {"op": "splice", "path": pointer(path), "at": at, "delete": delete, "insert": insert}


def text_patch(path: Path, texts: Alignment) -> Patch:
    """Return the splices that turn one string into another."""
    return [splice(path, start, old_stop - old, texts.new(start, stop)) for old, old_stop, start, stop in texts.hunks()]


def array_patch(
    path: Path, hunks: list[Hunk], length: int, values: Callable[[int, int], list[Any]], inner: Callable[[int, int], Patch]
) -> Patch:
    """Return the patch of an array.

    length, values: the length and the slices of the new array.
    inner: returns the patch from an old element to a new one.
    """
    patch: Patch = []
    changed = 0
    changed_max = max(ELEMENTS_CHANGED_MAX, length // 2)

    for old_start, old_stop, start, stop in paced(hunks):
        paired = min(old_stop - old_start, stop - start)
        changed += abs(old_stop - old_start - (stop - start))
        for offset in paced(range(paired)):
            if changed > changed_max:
                break
            more = inner(old_start + offset, start + offset)
            changed += bool(more) and more[0]["op"] == "replace" and more[0]["path"] == pointer((*path, start + offset))
            patch += more
        if changed > changed_max:
            return replacement(path, values(0, length))

        start += paired
        patch += [{"op": "remove", "path": pointer((*path, start))} for _ in paced(range(old_start + paired, old_stop))]
        added = enumerate(paced(values(start, stop)), start)
        patch += [{"op": "add", "path": pointer((*path, at)), "value": new} for at, new in added]
    return patch


@dataclass(slots=True)
class ObjectChange:
    """A description of how a JSON object changed. It may omit the leading members that kept their positions.

    keys: all current members, in order.
    name, value: return a member's name and value in JSON form.
    inner: returns the patch of a member that existed before.
    before, after: the trailing members that may have moved, in their old and new order, respectively. All members ahead of them
    are known to have kept their positions.
    left: the old members that are not in `before`, but have been removed or have moved into `after`.
    """

    keys: Collection[Any]
    name: Callable[[Any], str]
    value: Callable[[Any], Any]
    inner: Callable[[Any, Path], Patch]
    before: Sequence[Any] = ()
    after: Sequence[Any] = ()
    left: Collection[Any] = ()

    def patch(self, path: Path, written: Collection[Any]) -> Patch:
        """Return the patch of the object. `written` must include every member whose value changed."""
        name = self.name
        keys = self.keys
        known = {*self.before, *self.left}
        removed = known.difference(self.after)
        added = self._behind_kept()
        moved = known.intersection(added)

        lists_order = MEMBERS_PER_MOVE * len(moved) > len(keys)
        if lists_order:
            added = [key for key in added if key not in moved] or added[-1:]
        else:
            removed |= moved

        if path and len(removed) > 1 and len(added) == len(keys):
            return self.replacement(path)

        patch: Patch = []
        if removed:
            patch += [{"op": "remove", "path": pointer((*path, step))} for step in in_order(list(map(name, paced(removed))))]
        sent = set(added)
        changed = {name(key): key for key in paced(written) if key in keys and key not in sent}
        for step in in_order(changed):
            patch += self.inner(changed[step], (*path, step))
        patch += [{"op": "add", "path": pointer((*path, name(key))), "value": self.value(key)} for key in paced(added)]
        if lists_order:
            patch[-1]["order"] = list(map(name, paced(keys)))
        return patch

    def replacement(self, path: Path) -> Patch:
        """Return a patch that replaces the whole object."""
        return replacement(path, {self.name(key): self.value(key) for key in paced(self.keys)})

    def _behind_kept(self) -> Sequence[Any]:
        """Return the members that follow the longest prefix whose members existed before in the same relative order."""
        ranks = {key: rank for rank, key in enumerate(self.before)}
        last = -1
        for index, key in enumerate(self.after):
            if ranks.get(key, -1) <= last:
                return self.after[index:]
            last = ranks[key]
        return ()


def _slice_reader(values: Any) -> Callable[[int, int], Any]:
    return lambda start, stop: values[start:stop]
