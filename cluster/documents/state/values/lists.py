"""`List`: the state's `list[T]`.

It implements MutableSequence instead of subclassing list, because C code writes to lists without calling overridden methods and
would bypass the undo log. Slices, concatenations and copies are plain lists.

Invariant: arguments are consumed and validated before anything is written. If an iterator or a value raises, the list is
unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, MutableSequence
from functools import partial
from itertools import count, repeat
from operator import attrgetter, setitem
from typing import Any, SupportsIndex, TypeVar, overload

from cluster.documents.columns import COLUMN_MIN, are_all, are_none, convert_groups, flattened
from cluster.documents.meter import METER, charge_copied, charge_visited, check_affordable, paced, with_allowance
from cluster.documents.portable.searches import search
from cluster.documents.portable.sorting import sort
from cluster.documents.state.errors import known_as
from cluster.documents.state.iterables import affordable_list
from cluster.documents.state.journal import ADD, REMOVE, REPLACE, Journal
from cluster.documents.state.locations import admit_under, log, log_all, place, place_all, release
from cluster.documents.state.node import (
    Family,
    Node,
    check_depth,
    clone,
    copied_from,
    family_of,
    hand_out,
    set_slot,
    snapshot,
    stored,
    stored_plain,
)
from cluster.documents.state.types import Schema, StateType, expected, kept_for
from cluster.documents.state.values.local_keys import in_utc
from cluster.documents.stored_formats.rules import (
    FULL_METERING,
    IN_PLACE_REPETITION,
    LIVE_LIST_LOOPS,
    STATE_OPERATORS,
    STORED_OBJECTS,
)

MOVE_SHIFT = 6
"""The base-2 logarithm of the number of elements that can be shifted for one step."""

T = TypeVar("T")

_items_in = attrgetter("_items")


@known_as("list")
class List(Node, MutableSequence[T]):
    """A sequence. `append` returns the stored element, which for records is the live row."""

    __slots__ = ("_items", "_type")

    _moot_is_list = True

    def __init__(self, list_type: ListType, items: list[Any]) -> None:
        self._lifetime = None
        self._parent = None
        self._slot = None
        self._type = list_type
        self._items = items
        if not list_type.item.leaf:
            place_all(items, repeat(self), count())

    # Reading

    def __len__(self) -> int:
        self._check_live()
        return len(self._items)

    def __iter__(self) -> Iterator[T]:
        self._check_live()
        if self._type.item.leaf:
            return iter(self._items)
        return self._hand_out_all()

    def _hand_out_all(self) -> Iterator[T]:
        for index, item in enumerate(self._items):
            if item is not None and item._parent is self:
                set_slot(item, index)  # a hint for _locate
            yield hand_out(item, self._lifetime)

    @overload
    def __getitem__(self, index: SupportsIndex) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: SupportsIndex | slice) -> T | list[T]:
        self._check_live()
        if isinstance(index, slice):
            items = self._items[index]
            self._charge(len(items))
            return [hand_out(item, self._lifetime) for item in items]
        return hand_out(self._items[index], self._lifetime)  # type: ignore[no-any-return]

    def __contains__(self, value: object) -> bool:
        self._check_live()
        self._charge(len(self._items))
        return in_utc(value) in self._items

    def index(self, value: Any, start: int = 0, stop: int | None = None) -> int:
        self._check_live()
        self._charge(len(self._items))
        found: int = search(self._items.index, in_utc(value), start, len(self._items) if stop is None else stop)
        return found

    def count(self, value: Any) -> int:
        self._check_live()
        self._charge(len(self._items))
        return self._items.count(in_utc(value))

    def copy(self) -> list[T]:
        """The elements as a plain list."""
        return copied_from(self, self[:])

    def __add__(self, other: Iterable[T]) -> list[T]:
        return self[:] + _copy_operand(other) if _adds(other) else NotImplemented

    def __radd__(self, other: Iterable[T]) -> list[T]:
        return _copy_operand(other) + self[:] if _adds(other) else NotImplemented

    def __mul__(self, times: int) -> list[T]:
        self._charge(len(self._items) * max(times, 0))
        return self[:] * times

    __rmul__ = __mul__

    def __imul__(self, times: int) -> List[T]:
        if METER.semantics < IN_PLACE_REPETITION or not isinstance(times, int):
            return NotImplemented
        if times > 0:
            with_allowance(self.extend, self * (times - 1))
        else:
            del self[:]
        return self

    def __eq__(self, other: object) -> bool:
        if isinstance(other, List):
            return bool(self._items == other._items)
        if isinstance(other, list):
            return bool(self._items == other)
        return NotImplemented

    __hash__ = None  # type: ignore[assignment]

    def __lt__(self, other: List[T] | list[T]) -> bool:
        return bool(self._items < (other._items if isinstance(other, List) else other))

    def __le__(self, other: List[T] | list[T]) -> bool:
        return self == other or self < other if METER.semantics >= STATE_OPERATORS else NotImplemented

    def __gt__(self, other: List[T] | list[T]) -> bool:
        return not self <= other if METER.semantics >= STATE_OPERATORS else NotImplemented

    def __ge__(self, other: List[T] | list[T]) -> bool:
        return not self < other if METER.semantics >= STATE_OPERATORS else NotImplemented

    def __repr__(self) -> str:
        return repr(self._items)

    # Writing

    @overload
    def __setitem__(self, index: SupportsIndex, value: T) -> None: ...
    @overload
    def __setitem__(self, index: slice, value: Iterable[T]) -> None: ...
    def __setitem__(self, index: Any, value: Any) -> None:
        if not isinstance(index, slice):
            at = self._position(index)
            self._set(at, value)
            return
        values = affordable_list(value)
        start, stop, step = index.indices(len(self._items))
        if step == 1:
            self._splice(start, max(start, stop), values)
            return
        items = list(self._items)
        items[index] = values
        self._assign(items)

    def __delitem__(self, index: SupportsIndex | slice) -> None:
        if not isinstance(index, slice):
            at = self._position(index)
            self._moot_remove(at)
            return
        start, stop, step = index.indices(len(self._items))
        if step == 1:
            self._splice(start, max(start, stop), [])
            return
        items = list(self._items)
        del items[index]
        self._assign(items)

    def insert(self, index: SupportsIndex, value: T) -> T:  # type: ignore[override]
        """Insert before `index`, clamped as list.insert does. Returns the stored element."""
        at = index.__index__()
        size = len(self._items)
        at = max(at + size, 0) if at < 0 else min(at, size)
        return self._splice(at, at, [value])[0]  # type: ignore[no-any-return]

    def append(self, value: T) -> T:  # type: ignore[override]
        """Add at the end. Returns the stored element: for records the live row."""
        journal = self._writing()
        item_type = self._type.item
        items = self._items
        at = len(items)
        if item_type.leaf:
            new = item_type.admit(value)
        else:
            new = admit_under(item_type, value, self)
            place(new, self, at, journal)
        if journal is not None:
            plain = new if item_type.plain_is_value else item_type.to_plain(new)
            log(journal, self, item_type.size(new), 0, ADD, (at,), item_type, plain, None)
            journal.undo.append((items.pop,))
        items.append(new)
        return new  # type: ignore[no-any-return]

    def extend(self, values: Iterable[T]) -> None:
        added = affordable_list(values)
        size = len(self._items)
        self._splice(size, size, added)

    def __iadd__(self, values: Iterable[T]) -> List[T]:
        self.extend(values)
        return self

    def pop(self, index: SupportsIndex = -1) -> T:
        """Remove and return an element."""
        if not self._items:
            raise IndexError("pop from empty list")
        at = self._position(index)
        item = self._items[at]
        popped: T = clone(item) if METER.semantics < STORED_OBJECTS else hand_out(item, self._lifetime)
        self._moot_remove(at)
        return popped

    def remove(self, value: T) -> None:
        at = self.index(value)
        self._moot_remove(at)

    def clear(self) -> None:
        self._assign([])

    def reverse(self) -> None:
        self._assign(self._items[::-1])

    def sort(self, *, key: Callable[[T], Any] | None = None, reverse: bool = False) -> None:
        """Sort in place, stably. Raises ValueError if `key` modifies the list."""
        before = list(self._items)
        self._charge(len(before) * len(before).bit_length())
        copied = self[:]
        sort(copied, key, reverse)
        after = self._items
        if len(after) != len(before) or any(old is not new for old, new in zip(before, after, strict=True)):
            raise ValueError("the list was changed while it was sorted")
        self._assign(copied)

    # Write primitives for the methods above

    def _position(self, index: SupportsIndex) -> int:
        self._check_live()
        at = index.__index__()
        size = len(self._items)
        if not -size <= at < size:
            raise IndexError("list index out of range")
        return at + size if at < 0 else at

    def _set(self, at: int, value: Any) -> None:
        journal = self._writing()
        item_type = self._type.item
        items = self._items
        old = items[at]

        if item_type.leaf:
            new = item_type.admit(value)
            if item_type.exact and new == old:
                return
        elif value is old:
            return
        else:
            new = admit_under(item_type, value, self)
            release(old, self, at, journal)
            place(new, self, at, journal)

        if journal is not None:
            plain = item_type.to_plain(new)
            was = old if item_type.leaf else snapshot(old)
            log(journal, self, item_type.size(new), item_type.size(old), REPLACE, (at,), item_type, plain, was)
            journal.undo.append((setitem, items, at, old))
        items[at] = new

    def _moot_remove(self, at: int) -> None:
        """A fast path for `_splice(at, at + 1, [])`."""
        journal = self._writing()
        item_type = self._type.item
        items = self._items
        old = items[at]
        if moved := (len(items) - at) >> MOVE_SHIFT:
            if journal is None:
                charge_visited(moved)
            else:
                journal.charge_for(moved)
        if not item_type.leaf:
            release(old, self, at, journal)
        if journal is not None:
            log(journal, self, 0, item_type.size(old), REMOVE, (at,), None, None, old if item_type.leaf else snapshot(old))
            journal.undo.append((items.insert, at, old))
        del items[at]

    def _splice(self, start: int, stop: int, values: list[Any]) -> list[Any]:
        """Replace items[start:stop], and return handles to the stored elements."""
        journal = self._writing()
        item_type = self._type.item
        items = self._items
        if journal is None:
            charge_visited(len(values) + stop - start + ((len(items) - start) >> MOVE_SHIFT))
        else:
            check_affordable(len(values))
            charge_visited(stop - start - len(values))

        if item_type.leaf:
            new = list(map(item_type.admit, values))
        else:
            new = [admit_under(item_type, value, self) for value in values]
        old = items[start:stop]

        if journal is not None:
            journal.charge_for(len(new) + ((len(items) - start) >> MOVE_SHIFT))
        if not item_type.leaf:
            self._moot_exchange(start, old, new, journal)

        if journal is not None:
            writes: list[Any] = []
            at = start
            stop = start + len(old)
            plains = item_type.to_plains(new)
            for plain in paced(plains):
                if at < stop:
                    writes.append((REPLACE, (at,), item_type, plain, snapshot(items[at])))
                else:
                    writes.append((ADD, (at,), item_type, plain, None))
                at += 1
            if at < stop:
                path = (at,)
                writes += [(REMOVE, path, None, None, snapshot(item)) for item in paced(items[at:stop])]
            log_all(journal, self, item_type.sizes(new), item_type.sizes(old) if old else 0, writes)
            journal.undo.append((self._undo_splice, start, len(new), old))

        items[start:stop] = new
        return new

    def _moot_exchange(self, start: int, old: list[Any], new: list[Any], journal: Journal | None) -> None:
        """Detach the old elements and attach the new ones."""
        for offset, value in enumerate(paced(old)):
            release(value, self, start + offset, journal)
        for offset, value in enumerate(paced(new)):
            place(value, self, start + offset, journal)

    def _undo_splice(self, start: int, added: int, old: list[Any]) -> None:
        self._items[start : start + added] = old

    def _assign(self, values: list[Any]) -> None:
        """Replace all elements, reusing those that are already in the list."""
        journal = self._writing()
        item_type = self._type.item
        old = self._items
        if journal is None:
            charge_visited(len(values) + len(old))

        new = values
        dropped: dict[int, Any] = {}
        added: list[tuple[int, Any]] = []
        if not item_type.leaf:
            dropped = {id(item): item for item in old}
            new = []
            for index, value in enumerate(values):
                if value is not None and dropped.pop(id(value), None) is None:
                    value = admit_under(item_type, value, self)
                    added.append((index, value))
                elif value is not None and value._parent is self:
                    set_slot(value, index)  # a hint for _locate
                new.append(value)
        else:
            new = [item_type.admit(value) for value in values]

        if journal is not None:
            journal.charge_for(len(new) + len(old))
        for value in dropped.values():
            release(value, self, None, journal)
        for index, value in added:
            place(value, self, index, journal)

        if journal is not None:
            plain = item_type.to_plains(new)
            log(
                journal, self, item_type.sizes(new), item_type.sizes(old), REPLACE, (), self._type, plain, self._moot_snapshot()
            )
            journal.undo.append((self._undo_assign, old, old.copy()))

        if METER.semantics >= LIVE_LIST_LOOPS:
            old[:] = new  # a running loop sees the change, as in CPython
        else:
            self._items = new

    def _undo_assign(self, items: list[Any], values: list[Any]) -> None:
        items[:] = values
        self._items = items

    def _locate(self, child: Node, slot: Any) -> int | None:
        items = self._items
        hint: int = slot
        size = len(items)
        if hint < size and items[hint] is child:
            return hint
        for distance in range(1, max(hint, size - hint) + 1):
            for at in (hint - distance, hint + distance):
                if 0 <= at < size and items[at] is child:
                    if child._parent is self:
                        set_slot(child, at)
                    return at
        return None

    def _moot_parts(self) -> Collection[tuple[int, Node]]:
        if self._type.item.leaf:
            return ()
        return [(index, item) for index, item in enumerate(paced(self._items)) if item is not None]

    def _moot_is_new(self) -> bool:
        return self._parent is None and (self._type.item.leaf or are_none(self._items))

    @property
    def _moot_is_wide(self) -> bool:
        return len(self._items) >= COLUMN_MIN and not self._type.item.leaf

    def _moot_families(self, alike: list[Any]) -> Iterable[Family]:
        return () if self._type.item.leaf else [family_of(alike, list(map(_items_in, paced(alike))))]

    def _moot_snapshot(self) -> list[Any]:
        if self._type.item.leaf:
            return self._items.copy()
        return self._type.item.snapshots(self._items)

    def _clone(self, depth: int = 0) -> List[T]:
        check_depth(depth)
        items = self._items
        charge_copied(len(items))
        if self._type.item.leaf:
            items = items.copy()
        else:
            items = [None if item is None else item._clone(depth + 1) for item in paced(items)]
        return copied_from(self, List(self._type, items))


def _copy_operand(other: Any) -> list[Any]:
    """Return the other operand of `+` as a list."""
    if METER.semantics >= FULL_METERING:
        charge_copied(len(other))
    return list(other)


def _adds(other: object) -> bool:
    """Return whether `+` accepts the operand. Bundle format 1 accepts any iterable."""
    return isinstance(other, list | List) or METER.semantics < STATE_OPERATORS


class ListType(StateType):
    """The state type of `list[T]`."""

    __slots__ = ("flat", "item")

    leaf = False
    exact = False

    def __init__(self, item: StateType) -> None:
        super().__init__(f"list[{item.name}]")
        self.flat = item.leaf
        self.item = item

    def admit(self, value: Any, depth: int = 0) -> List[Any]:
        check_depth(depth)
        if isinstance(value, List):
            value._check_live()
            if value._type is self:
                copied = value._clone(depth)
                stored(value)
                return copied
        return self._build(value, [self.item.admit(item, depth + 1) for item in paced(self._items_of(value))])

    def take(self, value: Any) -> List[Any]:
        if (kept := kept_for(value, self)) is not None:
            return kept  # type: ignore[no-any-return]
        return self._build(value, [self.item.take(item) for item in paced(self._items_of(value))])

    def _items_of(self, value: Any) -> Any:
        if isinstance(value, List):
            return value._items
        if not isinstance(value, list | tuple):
            raise expected(self.name, value)
        return value

    def _build(self, value: Any, items: list[Any]) -> List[Any]:
        """Build a List from `items`, which were validated from the author's `value`."""
        charge_copied(len(items))
        made: List[Any] = List(self, items)
        if isinstance(value, List):
            stored(value)
        elif isinstance(value, list):
            stored_plain(value, made)
        return copied_from(value, made)

    def empty(self) -> List[Any]:
        """Return an empty, detached list."""
        return List(self, [])

    def to_plain(self, value: Any) -> list[Any]:
        return self.item.to_plains(value._items)

    def to_plains(self, values: Collection[Any]) -> list[Any]:
        return convert_groups(self.item.to_plains, list(map(_items_in, paced(values))))

    def snapshots(self, values: Collection[Any]) -> list[Any]:
        return convert_groups(self.item.snapshots, list(map(_items_in, paced(values))))

    def from_plain(self, plain: Any) -> List[Any]:
        if type(plain) is not list:
            raise expected(self.name, plain)
        return List(self, self.item.from_plains(plain))

    def plain_to_json(self, plain: Any) -> list[Any]:
        return self.item.plains_to_json(plain)

    def plains_to_json(self, plains: Collection[Any]) -> list[Any]:
        return convert_groups(self.item.plains_to_json, plains)

    def to_json(self, value: Any) -> list[Any]:
        return self.item.to_jsons(value._items)

    def from_json(self, value: Any, depth: int = 0) -> List[Any]:
        check_depth(depth)
        if type(value) is not list:
            raise expected(f"an array ({self.name})", value)
        return List(self, list(self.item.from_jsons(value, depth + 1)))

    def are_regular(self, values: list[Any]) -> bool:
        return are_all(list, values) and self.item.are_regular(flattened(values))

    def from_regular(self, values: list[Any], depth: int) -> list[Any]:
        if values:
            check_depth(depth)
        groups = convert_groups(partial(self.item.from_regular, depth=depth + 1), values)
        return list(map(List, repeat(self), paced(groups)))

    def canonical_regular(self, values: list[Any], depth: int) -> list[Any]:
        if values:
            check_depth(depth)
        return convert_groups(partial(self.item.canonical_regular, depth=depth + 1), values)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "array", "items": self.item.json_schema(definitions)}

    def size(self, value: Any) -> int:
        return 5 + self.item.sizes(value._items)

    def sizes(self, values: Collection[Any]) -> int:
        return 5 * len(values) + self.item.sizes(flattened(list(map(_items_in, paced(values)))))
