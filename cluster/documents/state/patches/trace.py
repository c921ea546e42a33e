"""`Trace`: computes the patch between two committed states of a field, in time proportional to the writes.

The journaled writes identify the paths that changed and their original values. Intermediate values are not used. A patch
therefore equals the result of `differences.diff_at` on the old and new field, regardless of how the handlers made the change.

There is one exception, because an editor must recognize its own edit and transform other users' edits exactly as the document
does. If a command changes a text only through one call with a `base`, it is relaying an editor's edit. A viewer who could see
the text at every intermediate position receives that command's splices exactly as they were applied.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from itertools import chain, groupby, islice, takewhile
from operator import itemgetter
from typing import Any, Final

from cluster.documents.meter import paced, pause_point
from cluster.documents.paced_values import in_order
from cluster.documents.state.journal import ADD, REMOVE, REPLACE, SPLICE, Changes, Path, Write
from cluster.documents.state.node import snapshot
from cluster.documents.state.patches.alignment import Alignment
from cluster.documents.state.patches.differences import (
    ObjectChange,
    array_patch,
    diff_at,
    part_type,
    replacement,
    splice,
    text_patch,
)
from cluster.documents.state.patches.patch import Patch, encode, pointer
from cluster.documents.state.patches.piece_table import NEW, PieceTable, Run
from cluster.documents.state.types import KeyType, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tally import TALLY
from cluster.documents.state.values.text import TextType

_KEPT: Final = object()
"""The value was not replaced, although parts of it may have changed."""
_ABSENT: Final = object()
"""The value did not exist originally."""
STRETCHES_MAX: Final = 32
"""If edits and other commands alternate more often than this in one patch, the text is diffed: each group costs a pass."""

Slice = Callable[[int, int], Any]


def trace_of(changes: list[Changes], field: str) -> Trace:
    """Return the trace of one field."""
    trace = Trace()
    for command, change in enumerate(changes):
        for write in paced(change.operations):
            if write[1][0] == field:
                trace.follow(write, command)
    return trace


def assignments_patch(changes: list[Changes], field: str) -> Patch | None:
    """Return a field's patch if the commands only assigned immutable values to existing members, or else None.

    The result equals that of `Trace.patch`, without the cost of a tree: no path can contain another, and none has moved.
    """
    # It holds the writes themselves, because a new tuple for each would lengthen the garbage collections during a large patch.
    assigned: dict[Path, tuple[int, Path, Any, Any, Any]] = {}
    for change in changes:
        for write in paced(change.operations):
            operation, path, kind, plain, _ = write
            if path[0] == field:
                if operation != REPLACE or kind is None or not kind.leaf:
                    return None
                first = assigned.setdefault(path, write)
                if first is not write:
                    assigned[path] = (operation, path, kind, plain, first[-1])
    patch: Patch = []
    for _, path, kind, plain, old in map(assigned.__getitem__, in_order(assigned)):
        if int in map(type, path):
            return None  # array elements must be aligned
        if kind.plain_is_value and old != plain:  # unequal values have different JSON, so the old one's is not needed
            patch += replacement(path, kind.plain_to_json(plain))
        else:
            patch += diff_at(path, kind.to_json(old), kind.plain_to_json(plain), kind)
    return patch


class Trace:
    """A tree of the paths that were written inside one value, with the original contents of each.

    old: a snapshot of the value from just before it was first replaced or removed; later writes do not change it. It is _KEPT
    if the value was not replaced, and _ABSENT if the value did not exist originally.
    parts: the traces of members by name, or of elements by original position.
    removed: the original keys that were removed, including those that were added again. Each maps to its sequence number in the
    insertion order.
    pieces: the piece table of an array or a text whose elements have moved.
    splices: the splices of a text, each with the number of its command.
    """

    __slots__ = ("_restored", "old", "parts", "pieces", "removed", "splices")

    def __init__(self) -> None:
        self.old: Any = _KEPT
        self.parts: dict[Any, Trace] = {}
        self.removed: dict[str, int] = {}
        self.pieces: PieceTable | None = None
        self.splices: list[tuple[int, Write]] = []
        self._restored: Any = _ABSENT

    def follow(self, write: Write, command: int) -> None:
        """Record the next write to the traced field."""
        operation, path, _, _, old = write
        trace = self
        for depth, step in enumerate(path[1:], 2):
            if trace.old is not _KEPT:
                return
            moves = depth == len(path) and operation in (ADD, REMOVE)
            origin = trace._origin(step, operation if moves else None) if isinstance(step, int) else step
            if origin == NEW:
                return
            if origin not in trace.parts:
                trace.parts[origin] = Trace()
            if moves and operation == REMOVE and isinstance(step, str):
                old, sequence = old
                if trace.parts[step].old is not _ABSENT:
                    trace.removed.setdefault(step, sequence)
            trace = trace.parts[origin]

        if trace.old is not _KEPT:
            return
        if operation == SPLICE:
            trace.splices.append((command, write))
        else:
            trace.old = _ABSENT if operation == ADD else old

    def _origin(self, at: int, operation: int | None) -> int:
        """Return the original position of the written element, or NEW. `operation` is set if the write adds or removes it."""
        if operation is None:
            return at if self.pieces is None else self.pieces.origin(at)
        self.pieces = self.pieces or PieceTable()
        if operation == REMOVE:
            return self.pieces.delete(at, 1)[0][0]
        self.pieces.insert(at, 1)
        return NEW

    # Patches

    def patch(self, path: Path, kind: StateType, value: Any, *, edits: bool) -> Patch:
        """Return the patch to the current value. `edits`: whether the viewer could see it at every intermediate position."""
        if self.old is _ABSENT:
            return [{"op": "add", "path": pointer(path), "value": kind.to_json(value)}]
        if self.old is not _KEPT:
            return diff_at(path, self._before(kind, None), kind.to_json(value), kind)

        kind = kind.without_none
        if self.splices:
            return self._patch_text(path, value._moot_between, value._length, edits)
        if not self.parts and self.pieces is None:
            return []

        if isinstance(kind, RecordType):
            parts = self.parts
            values = value.__dict__
            return [
                operation
                for name in sorted(parts)
                for operation in parts[name].patch((*path, name), kind.fields[name], values[name], edits=edits)
            ]
        if isinstance(kind, DictType | TableType):
            return self._patch_keyed(path, kind, value, edits)
        return self._patch_array(path, part_type(kind, ""), value._items, edits)

    def row_patch(self, path: Path, kind: TableType, name: str, row: Any, *, edits: bool) -> Patch:
        """Return the patch of a row that is in both the original and the current table."""
        if self.old is not _KEPT:
            return diff_at(path, self._before(kind, None)[name], kind.row.to_json(row), kind.row)
        return self.parts[name].patch(path, kind.row, row, edits=edits) if name in self.parts else []

    def _patch_keyed(self, path: Path, kind: DictType | TableType, value: Any, edits: bool) -> Patch:
        items = value._items
        item = part_type(kind, "")
        name = _key_type(kind).step_of
        key_of = kind.key_of if isinstance(kind, TableType) else kind.key.from_wire_key
        parts = {key_of(step): part for step, part in paced(self.parts.items())}
        left = {key_of(step): sequence for step, sequence in paced(self.removed.items())}
        last = paced(list(islice(reversed(items), len(parts))))
        after = list(takewhile(lambda key: key in left or (key in parts and parts[key].old is _ABSENT), last))[::-1]
        stayed = [value._order[key] for key in islice(reversed(items), len(after), len(after) + 1)] if left else []
        before = sorted([key for key in left if not stayed or left[key] > stayed[0]], key=left.__getitem__)

        def inner(key: Any, at: Path) -> Patch:
            return parts[key].patch(at, item, items[key], edits=edits)

        return ObjectChange(items, name, lambda key: item.to_json(items[key]), inner, before, after, left).patch(path, parts)

    def _patch_array(self, path: Path, item: StateType, items: Any, edits: bool) -> Patch:
        parts = self.parts
        if self.pieces is None and len(parts) == 1:  # there is nothing to align, and the element may be large
            ((at, part),) = parts.items()
            return part.patch((*path, at), item, items[at], edits=edits)
        runs, old_length = (self.pieces or PieceTable()).runs(len(items))

        def values(start: int, stop: int) -> list[Any]:
            return list(map(item.to_json, paced(_elements(items, start, stop))))

        def value_before(origin: int) -> Any:
            part = parts[origin]
            return part._before(item, snapshot(items[_position(runs, origin)]) if part.old is _KEPT else None)

        untouched = _without(runs, sorted(parts))
        old = _original_reader(untouched, values, dict.fromkeys(parts, 1), lambda origin, _, __: [value_before(origin)])

        def olds(start: int, stop: int) -> list[Any]:
            return [element for elements in old(start, stop) for element in elements]

        def inner(origin: int, at: int) -> Patch:
            if origin in parts and parts[origin].old is _KEPT and _position(runs, origin) == at:
                return parts[origin].patch((*path, at), item, items[at], edits=edits)
            return diff_at((*path, at), olds(origin, origin + 1)[0], values(at, at + 1)[0], item)

        arrays = Alignment(_encoding_reader(olds), old_length, _encoding_reader(values), len(items), untouched)
        return array_patch(path, arrays.hunks(), len(items), values, inner)

    def _patch_text(self, path: Path, now: Slice, length: int, edits: bool) -> Patch:
        """Return relayed edits unchanged, and a diff for each group of other commands between them."""
        commands = [[write for _, write in writes] for _, writes in groupby(self.splices, itemgetter(0))]
        stretches = [(is_edit, list(chain(*stretch))) for is_edit, stretch in groupby(commands, _is_edit)]
        if not edits or len(stretches) > STRETCHES_MAX:
            stretches = [(False, list(chain(*commands)))]

        patch: Patch = []
        for number, (is_edit, writes) in enumerate(stretches, 1):
            if is_edit:
                patch += [splice(path, *write[3]) for write in writes]
            elif later := [write for _, stretch in stretches[number:] for write in stretch]:
                then = _texts(later, now, length)
                patch += text_patch(path, _texts(writes, then.old, then.old_length))
            else:
                patch += text_patch(path, _texts(writes, now, length))
        return patch

    # Reconstructing the original value

    def _before(self, kind: StateType, later: Any) -> Any:
        """Return the JSON form of the original value.

        `later` is its snapshot after the writes, unless the trace has its own.
        """
        if self._restored is _ABSENT:
            self._restored = self._restore(kind, later if self.old is _KEPT else self.old)
        return self._restored

    def _restore(self, kind: StateType, later: Any) -> Any:
        if kind.leaf or later is None:
            return kind.to_json(later)

        kind = kind.without_none
        if kind is TALLY:
            return kind.plain_to_json(later)
        if isinstance(kind, TextType):
            text = "".join(later)
            texts = _texts([write for _, write in self.splices], lambda start, stop: text[start:stop], len(text))
            return texts.old(0, texts.old_length)
        if isinstance(kind, RecordType):
            return {name: self._part_before(name, kind.fields[name], part) for name, part in later.items()}

        item = part_type(kind, "")
        if isinstance(kind, DictType | TableType):
            (items, order) = later
            name = _key_type(kind).step_of
            entries = {name(key): part for key, part in paced(items.items())}
            names = [step for step in paced(entries) if step not in self.parts or self.parts[step].old is not _ABSENT]
            if self.removed:
                sequences = {name(key): order[key] for key in paced(items)} | self.removed
                names = sorted({*names, *self.removed}, key=sequences.__getitem__)
            return {step: self._part_before(step, item, entries.get(step)) for step in paced(names)}

        runs, old_length = (self.pieces or PieceTable()).runs(len(later))
        elements = [None] * old_length
        for origin, at, length in runs:
            elements[origin : origin + length] = later[at : at + length]
        return [self._part_before(origin, item, part) for origin, part in enumerate(paced(elements))]

    def _part_before(self, origin: Any, kind: StateType, later: Any) -> Any:
        part = self.parts.get(origin)
        return _UNTOUCHED._restore(kind, later) if part is None else part._before(kind, later)


_UNTOUCHED: Final = Trace()


def _texts(splices: list[Write], now: Slice, length: int) -> Alignment:
    """Return the alignment of a text before and after these splices."""
    pieces = PieceTable()
    lost = {}
    for _, _, _, (at, delete, insert), (deleted, _) in splices:
        offset = 0
        for origin, count in pieces.delete(at, delete):
            if origin != NEW:
                lost[origin] = deleted[offset : offset + count]
            offset += count
        pieces.insert(at, len(insert))
    runs, old_length = pieces.runs(length)
    lengths = {origin: len(text) for origin, text in lost.items()}
    old = _original_reader(runs, now, lengths, lambda origin, start, stop: lost[origin][start:stop])
    return Alignment(lambda start, stop: "".join(old(start, stop)), old_length, now, length, runs, is_text=True)


def _is_edit(splices: list[Write]) -> bool:
    """Return whether one command's splices of a text all come from a single call with a `base`."""
    edits = {edit for _, _, _, _, (_, edit) in splices}
    return len(edits) == 1 and None not in edits


def _key_type(kind: DictType | TableType) -> KeyType:
    return kind.name_type if isinstance(kind, TableType) else kind.key


def _elements(items: Any, start: int, stop: int) -> list[Any]:
    """Return a slice of a list or of a set's underlying dict. A dict is iterated from its nearer end."""
    if isinstance(items, list):
        return items[start:stop]
    if start < len(items) - stop:
        return list(islice(items, start, stop))
    return list(islice(reversed(items), len(items) - stop, len(items) - start))[::-1]


def _encoding_reader(values: Slice) -> Slice:
    return lambda start, stop: list(map(encode, paced(values(start, stop))))


def _position(runs: list[Run], origin: int) -> int:
    """Return the current position of a surviving element."""
    first, at, _ = runs[bisect_right(runs, origin, key=itemgetter(0)) - 1]
    return at + origin - first


def _without(runs: list[Run], origins: list[int]) -> list[Run]:
    """Split the runs to exclude the elements at `origins`, which must be sorted."""
    found = []
    for origin, at, length in paced(runs):
        start = origin
        stop = origin + length
        for written in paced([*origins[bisect_right(origins, start - 1) : bisect_right(origins, stop - 1)], stop]):
            if written > start:
                found.append((start, at + start - origin, written - start))
            start = written + 1
    return found


def _original_reader(runs: list[Run], now: Slice, lost: dict[int, int], read: Callable[[int, int, int], Any]) -> Slice:
    """Return a function that reads a range of the original sequence as a list of slices.

    lost: the lengths of the pieces between the runs, by origin.
    read: returns a slice of one of those pieces.
    """
    pieces = sorted([*runs, *((origin, NEW, length) for origin, length in paced(lost.items()))])

    def slices(start: int, stop: int) -> list[Any]:
        found = []
        index = bisect_right(pieces, start, key=itemgetter(0)) - 1
        while start < stop:
            pause_point()
            origin, at, length = pieces[index]
            begin = start - origin
            end = min(stop - origin, length)
            found.append(read(origin, begin, end) if at == NEW else now(at + begin, at + end))
            start = origin + end
            index = index + 1
        return found

    return slices
