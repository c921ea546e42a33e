"""`Dict`, the state's `dict[K, V]`, and `Keyed`, the undoable insertion order that Dict, OrderedSet and Table share.

Dict implements MutableMapping instead of subclassing dict, because C code writes to dicts without calling overridden methods
and would bypass the undo log. Copies are plain dicts.

Invariant: keys and values are validated before anything is written. Iteration follows insertion order, which a rollback also
restores.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from functools import partial
from itertools import repeat
from operator import setitem
from typing import Any, Final, TypeVar

from cluster.documents.columns import COLUMN_MIN, Convert, are_all, are_none, convert_groups, flattened
from cluster.documents.meter import METER, charge_copied, charge_since, charge_visited, paced
from cluster.documents.state.errors import known_as
from cluster.documents.state.journal import ADD, REMOVE, REPLACE, Journal
from cluster.documents.state.large_values import charge_key
from cluster.documents.state.locations import admit_under, log, place, place_all, release
from cluster.documents.state.node import (
    Family,
    Node,
    check_depth,
    clone,
    copied_from,
    family_of,
    hand_out,
    set_parent,
    set_slot,
    snapshot,
    stored,
    stored_plain,
)
from cluster.documents.state.types import KeyType, Schema, StateType, expected, kept_for
from cluster.documents.state.values.local_keys import MAY_BE_LOCAL, in_utc
from cluster.documents.stored_formats.rules import (
    FULL_METERING,
    NEW_ENTRY_STEPS,
    PRINCIPALS_EQUAL_STRINGS,
    REPRICED_CALLS,
    STATE_OPERATORS,
    STORED_OBJECTS,
)

K = TypeVar("K")
V = TypeVar("V")

INSERT_STEPS: Final = 2
"""The steps charged for a new entry in a stored table, dict or set, from runtime version 6 on."""
PUT_STEPS: Final = 8
"""The steps charged per entry of `update`. With the allowance, a command can set about as many as in the author's own loop."""
_FORMER_PUT_STEPS: Final = 2
"""The same number in runtime versions 4 and 5."""
_DUPLICATE_KEY: Final = "the dictionary has a duplicate key"


class _Twin:
    """A lookup probe that retrieves the key object that a dict stores.

    It hashes and compares like a given value, and records the stored key that it matched.
    """

    __slots__ = ("_value", "met")

    def __init__(self, value: Any) -> None:
        self._value = value
        self.met: Any = None

    def __hash__(self) -> int:
        return hash(self._value)

    def __eq__(self, other: object) -> bool:
        if self._value != other:
            return False
        self.met = other
        return True


class Keyed(Node):
    """The base class of insertion-ordered containers whose deletions can be undone without losing the order.

    Python cannot reinsert an entry into the middle of a dict. Entries therefore get sequence numbers (`_order`, created
    lazily), and the order is restored once, at the end of a rollback.
    """

    __slots__ = ("_items", "_next", "_order")

    _items: dict[Any, Any]
    _order: dict[Any, int] | None
    _next: int

    def _start(self, items: dict[Any, Any]) -> None:
        self._lifetime = None
        self._parent = None
        self._slot = None
        self._items = items
        self._order = None
        self._next = 0

    def _moot_admitted(self, kind: StateType, key: Any) -> Any:
        """Validate a key and return it as its declared type. Raises TypeError or ValueError.

        An existing key may be given as an equal value of another type, such as a Principal as its string.
        """
        try:
            return kind.admit(key)
        except (TypeError, ValueError):
            with suppress(TypeError):  # the key may be unhashable
                if METER.semantics >= PRINCIPALS_EQUAL_STRINGS and charge_key(key) in self._items:
                    return self._moot_present(key)
            raise

    def _moot_present(self, key: Any) -> Any:
        """Return the stored key that equals `key`, or `key` itself if there is none."""
        twin = _Twin(key)
        return twin.met if twin in self._items else key

    def _insert(self, key: Any, value: Any, journal: Journal | None) -> None:
        self._items[key] = value
        if self._order is not None:
            self._order[key] = self._next
            self._next += 1
        if journal is not None:
            journal.undo.append((self._undo_insert, key))
            if METER.semantics >= NEW_ENTRY_STEPS:  # `charge`, inlined
                METER.steps_left = steps_left = METER.steps_left - INSERT_STEPS
                if steps_left < 0:
                    METER.exhausted()

    def _undo_insert(self, key: Any) -> None:
        del self._items[key]
        if self._order is not None:
            self._order.pop(key, None)

    def _delete(self, key: Any, journal: Journal | None) -> None:
        value = self._items[key]
        is_only_here = False
        if isinstance(value, Node):
            is_only_here = journal is not None and not journal.shared and value._parent is self and value._slot is key
            if not is_only_here:
                release(value, self, key, journal)
            elif METER.origins is not None:
                METER.origins.note_leaving(value)

        if journal is None:
            del self._items[key]
            self._order = None
            return

        order = self._order or self._sequences()
        if type(key) is not str and type(key) is not int:
            key = self._moot_present(key)  # an undo must restore the stored key: 1.0, not 1.00
        del self._items[key]
        journal.undo.append((self._undo_delete, key, value, order.pop(key), journal, is_only_here))
        if is_only_here:  # equivalent to `release`, without a separate undo entry
            set_parent(value, None)
            journal.removed.append(value)

    def _sequences(self) -> dict[Any, int]:
        """Return the sequence number of each entry. The numbers increase in insertion order."""
        if self._order is None:
            self._next = len(self._items)  # set first, because a read may be interrupted between the two lines
            self._order = {present: sequence for sequence, present in enumerate(paced(self._items))}
        return self._order

    def _moot_snapshot(self) -> Any:
        """Return the entries, and their sequence numbers if they have any."""
        if (kind := self._moot_part_type()) is not None:
            items = dict(zip(paced(self._items), kind.snapshots(self._items.values()), strict=True))
        else:
            items = self._items.copy()
        return items, self._order and self._order.copy()

    def _moot_part_type(self) -> StateType | None:
        """Return the type of the values if they may be nodes."""
        return None

    def _moot_is_new(self) -> bool:
        return self._parent is None and (self._moot_part_type() is None or are_none(self._items.values()))

    @property
    def _moot_is_wide(self) -> bool:
        return len(self._items) >= COLUMN_MIN and self._moot_part_type() is not None

    def _moot_families(self, alike: list[Any]) -> Iterable[Family]:
        if self._moot_part_type() is None:
            return ()
        return [family_of(alike, [each._items.values() for each in paced(alike)])]

    def _undo_delete(self, key: Any, value: Any, sequence: int, journal: Journal, was_only_here: bool) -> None:
        assert self._order is not None
        self._items[key] = value
        self._order[key] = sequence
        journal.disordered[id(self)] = self
        if was_only_here and (value._parent is not self or value._slot is not key):
            set_parent(value, self)
            set_slot(value, key)

    def _restore_order(self) -> None:
        order = self._order
        if order is None:  # the deletions followed a clear that has also been undone
            return
        self._items = {key: self._items[key] for key in sorted(self._items, key=order.__getitem__)}

    def _reset(self, journal: Journal | None) -> None:
        for key, value in paced(self._moot_parts()):
            release(value, self, key, journal)
        if journal is not None:
            journal.undo.append((self._undo_reset, self._items, self._order, self._next))
        self._items = {}
        self._order = None

    def _undo_reset(self, items: dict[Any, Any], order: dict[Any, int] | None, following: int) -> None:
        self._items = items
        self._order = order
        self._next = following

    def __len__(self) -> int:
        self._check_live()
        return len(self._items)


@known_as("dict")
class Dict(Keyed, MutableMapping[K, V]):
    """A mapping in insertion order. `put` is an assignment that returns the stored value."""

    __slots__ = ("_type",)

    def __init__(self, dict_type: DictType, items: dict[Any, Any]) -> None:
        self._start(items)
        self._type = dict_type
        if not dict_type.value.leaf:
            place_all(items.values(), repeat(self), items)

    def __getitem__(self, key: K) -> V:
        self._check_live()
        value: V = self._items[in_utc(key) if isinstance(key, MAY_BE_LOCAL) else key]
        return value if self._type.value.leaf else hand_out(value, self._lifetime)

    def __iter__(self) -> Iterator[K]:
        self._check_live()
        names: Iterator[K] = iter(self._items)
        return names

    def __reversed__(self) -> Iterator[K]:
        self._check_live()
        return iter(reversed(self._items))

    def __contains__(self, key: object) -> bool:
        self._check_live()
        return (in_utc(key) if isinstance(key, MAY_BE_LOCAL) else key) in self._items

    def _moot_values(self) -> Iterator[V]:
        """Yield the same values as `values()`, without a call for each where the key and the value need no conversion."""
        is_flat = self._type.flat
        for key in self:
            yield self._items[key] if is_flat and (type(key) is str or type(key) is int) else self[key]

    def copy(self) -> dict[K, V]:
        """The entries as a plain dict."""
        self._check_live()
        self._charge(len(self._items))
        return copied_from(self, {key: hand_out(value, self._lifetime) for key, value in self._items.items()})

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Dict):
            return bool(self._items == other._items)
        if isinstance(other, dict):
            return bool(self._items == other)
        return NotImplemented

    __hash__ = None  # type: ignore[assignment]

    def __or__(self, other: Any) -> dict[Any, Any]:
        return self.copy() | _plain_dict(other) if _merges(other) else NotImplemented

    def __ror__(self, other: Any) -> dict[Any, Any]:
        return _plain_dict(other) | self.copy() if _merges(other) else NotImplemented

    def __ior__(self, other: Any) -> Dict[K, V]:
        if METER.semantics < STATE_OPERATORS:
            return NotImplemented
        self.update(other)
        return self

    def __repr__(self) -> str:
        return repr(self._items)

    def __setitem__(self, key: K, value: V) -> None:
        self.put(key, value)

    def put(self, key: K, value: V) -> V:
        """Set a value and return the stored one: for records the live row. An existing key keeps its place."""
        journal = self._writing()
        key_type = self._type.key
        value_type = self._type.value
        items = self._items
        admitted = self._moot_admitted(key_type, key)
        present = admitted in items
        old = items[admitted] if present else None

        if value_type.leaf:
            new = value_type.admit(value)
            if present and value_type.exact and old == new:
                return new  # type: ignore[no-any-return]
        elif present and old is value:
            return value
        else:
            new = admit_under(value_type, value, self)
            release(old, self, admitted, journal)
            place(new, self, admitted, journal)

        if journal is not None:
            step = key_type.step_of(admitted)
            plain = new if value_type.plain_is_value else value_type.to_plain(new)
            if present:
                added = value_type.size(new)
                removed = value_type.size(old)
                log(
                    journal,
                    self,
                    added,
                    removed,
                    REPLACE,
                    (step,),
                    value_type,
                    plain,
                    old if value_type.leaf else snapshot(old),
                )
                journal.undo.append((setitem, items, admitted, old))
            else:
                log(journal, self, value_type.size(new) + key_type.size(admitted), 0, ADD, (step,), value_type, plain, None)

        if present:
            items[admitted] = new
        else:
            self._insert(admitted, new, journal)
        return new  # type: ignore[no-any-return]

    def update(self, other: Any = (), /, **named: V) -> None:
        """Set the entries of a mapping, or pairs of a key and a value."""
        if METER.semantics >= FULL_METERING:
            if isinstance(other, Mapping):
                other = other.items()
            elif hasattr(other, "keys"):
                mapping = other
                other = ((key, mapping[key]) for key in mapping.keys())  # noqa: SIM118 - it may not be iterable
            other = _charge_pairs(other)
        super().update(other, **named)

    def setdefault(self, key: K, default: Any = None) -> Any:
        """The value of a key. If there is none, the default is stored first and returned."""
        return self[key] if key in self else self.put(key, default)

    def __delitem__(self, key: K) -> None:
        journal = self._writing()
        items = self._items
        if (in_utc(key) if isinstance(key, MAY_BE_LOCAL) else key) not in items:
            raise KeyError(key)
        admitted = self._moot_admitted(self._type.key, key)
        origins = METER.origins
        start = 0 if origins is None else origins.writes_made
        if journal is not None:
            key_type = self._type.key
            step = key_type.step_of(admitted)
            removed = self._type.value.size(items[admitted]) + key_type.size(admitted)
            was = items[admitted] if self._type.value.leaf else snapshot(items[admitted])
            log(journal, self, 0, removed, REMOVE, (step,), None, None, (was, (self._order or self._sequences())[admitted]))
        self._delete(admitted, journal)
        if origins is not None:
            origins.backdate(start)

    _MISSING: Any = object()

    def pop(self, key: K, default: Any = _MISSING) -> Any:
        """Remove a key and return its value."""
        self._check_live()
        wanted = in_utc(key) if isinstance(key, MAY_BE_LOCAL) else key
        if wanted not in self._items:
            if default is Dict._MISSING:
                raise KeyError(key)
            return default
        value = self._items[wanted]
        if not self._type.value.leaf:
            value = clone(value) if METER.semantics < STORED_OBJECTS else hand_out(value, self._lifetime)
        self.__delitem__(key)  # faster than the statement
        return value

    def popitem(self) -> tuple[K, V]:
        """Remove and return the newest entry. Raises KeyError when there is none."""
        self._check_live()
        if not self._items:
            raise KeyError("the dictionary is empty")
        key = next(reversed(self._items))
        return key, self.pop(key)

    def clear(self) -> None:
        journal = self._writing()
        origins = METER.origins
        start = 0 if origins is None else origins.writes_made
        if journal is not None:
            journal.charge_for(len(self._items))
            log(journal, self, 5, self._type.size(self), REPLACE, (), self._type, {}, self._moot_snapshot())
        self._reset(journal)
        if origins is not None:
            origins.backdate(start)

    def _locate(self, child: Node, slot: Any) -> str | None:
        if self._items.get(slot) is not child:
            return None
        return self._type.key.step_of(slot)

    def _moot_part_type(self) -> StateType | None:
        return None if self._type.value.leaf else self._type.value

    def _moot_parts(self) -> Collection[tuple[Any, Node]]:
        return () if self._type.value.leaf else [(key, value) for key, value in self._items.items() if value is not None]

    def _clone(self, depth: int = 0) -> Dict[K, V]:
        check_depth(depth)
        charge_copied(2 * len(self._items))
        if self._type.value.leaf:
            items = self._items.copy()
        else:
            items = {key: None if value is None else value._clone(depth + 1) for key, value in paced(self._items.items())}
        return copied_from(self, Dict(self._type, items))


def _charge_pairs(pairs: Iterable[Any]) -> Iterator[Any]:
    steps = PUT_STEPS if METER.semantics >= REPRICED_CALLS else _FORMER_PUT_STEPS
    for pair in pairs:
        charge_since(FULL_METERING, steps)
        yield pair


def _merges(other: object) -> bool:
    """Return whether `|` accepts the operand. Bundle format 1 does not support the operator."""
    return METER.semantics >= STATE_OPERATORS and isinstance(other, dict | Dict)


def _plain_dict(other: Any) -> dict[Any, Any]:
    if isinstance(other, Dict):
        return other.copy()
    charge_visited(len(other))
    return other  # type: ignore[no-any-return]


def _converted_dicts(dicts: list[Any], convert_keys: Convert, convert_values: Convert) -> list[Any]:
    """Convert the keys of all dicts as one column, and their values as another. Raises ValueError if two keys become equal."""
    keys = convert_groups(convert_keys, dicts)
    values = convert_groups(convert_values, list(map(dict.values, paced(dicts))))
    converted = list(map(dict, map(zip, map(paced, keys), values)))
    if sum(map(len, paced(converted))) != sum(map(len, paced(dicts))):
        raise ValueError(_DUPLICATE_KEY)
    return converted


class DictType(StateType):
    """The state type of `dict[K, V]`. Its JSON form is an object whose member names are the keys, encoded as strings."""

    __slots__ = ("flat", "key", "value")

    leaf = False
    exact = False

    def __init__(self, key: KeyType, value: StateType) -> None:
        super().__init__(f"dict[{key.name}, {value.name}]")
        self.flat = value.leaf
        self.key = key
        self.value = value

    def admit(self, value: Any, depth: int = 0) -> Dict[Any, Any]:
        check_depth(depth)
        if isinstance(value, Dict):
            value._check_live()
            if value._type is self:
                copied = value._clone(depth)
                stored(value)
                return copied
        items = self._items_of(value)
        return self._build(
            value, {self.key.admit(key): self.value.admit(item, depth + 1) for key, item in paced(items.items())}
        )

    def take(self, value: Any) -> Dict[Any, Any]:
        if (kept := kept_for(value, self)) is not None:
            return kept  # type: ignore[no-any-return]
        items = self._items_of(value)
        return self._build(value, {self.key.admit(key): self.value.take(item) for key, item in paced(items.items())})

    def _items_of(self, value: Any) -> dict[Any, Any]:
        if isinstance(value, Dict):
            return value._items
        if not isinstance(value, dict):
            raise expected(self.name, value)
        return value

    def _build(self, value: Any, items: dict[Any, Any]) -> Dict[Any, Any]:
        """Build a Dict from `items`, which were validated from the author's `value`."""
        if len(items) != len(value):
            raise ValueError(_DUPLICATE_KEY)
        charge_copied(2 * len(items))
        made: Dict[Any, Any] = Dict(self, items)
        if isinstance(value, Dict):
            stored(value)
        else:
            stored_plain(value, made)
        return copied_from(value, made)

    def empty(self) -> Dict[Any, Any]:
        """Return an empty, detached dictionary."""
        return Dict(self, {})

    def to_plain(self, value: Any) -> dict[Any, Any]:
        items = value._items
        return dict(zip(paced(self.key.to_plains(items)), self.value.to_plains(items.values()), strict=True))

    def from_plain(self, plain: Any) -> Dict[Any, Any]:
        if type(plain) is not dict:
            raise expected(self.name, plain)
        keys = self.key.from_plains(list(plain))
        return Dict(self, dict(zip(paced(keys), self.value.from_plains(list(plain.values())), strict=True)))

    def plain_to_json(self, plain: Any) -> dict[str, Any]:
        return dict(zip(map(self.key.wire_key, paced(plain)), self.value.plains_to_json(plain.values()), strict=True))

    def to_json(self, value: Any) -> dict[str, Any]:
        items = value._items
        return dict(zip(map(self.key.step_of, paced(items)), self.value.to_jsons(items.values()), strict=True))

    def from_json(self, value: Any, depth: int = 0) -> Dict[Any, Any]:
        check_depth(depth)
        if type(value) is not dict:
            raise expected(f"an object ({self.name})", value)
        keys = self.key.from_wire_keys(list(value))
        items = dict(zip(keys, self.value.from_jsons(list(value.values()), depth + 1), strict=True))
        if len(items) != len(value):  # for example, "1.0" and "1.00"
            raise ValueError(_DUPLICATE_KEY)
        return Dict(self, items)

    def are_regular(self, values: list[Any]) -> bool:
        if not are_all(dict, values) or not self.key.are_regular(flattened(values)):
            return False
        return self.value.are_regular(flattened(list(map(dict.values, paced(values)))))

    def from_regular(self, values: list[Any], depth: int) -> list[Any]:
        if values:
            check_depth(depth)
        entries = _converted_dicts(values, self._keys_of, partial(self.value.from_regular, depth=depth + 1))
        return list(map(Dict, repeat(self), paced(entries)))

    def canonical_regular(self, values: list[Any], depth: int) -> list[Any]:
        if values:
            check_depth(depth)
        return _converted_dicts(values, self._canonical_names, partial(self.value.canonical_regular, depth=depth + 1))

    def _keys_of(self, names: list[str]) -> list[Any]:
        return list(self.key.from_wire_keys(names))

    def _canonical_names(self, names: list[str]) -> list[str]:
        return list(map(self.key.step_of, self.key.from_wire_keys(names)))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        schema: Schema = {"type": "object", "additionalProperties": self.value.json_schema(definitions)}
        names = self.key.name_schema(definitions)
        if names:
            schema["propertyNames"] = names
        return schema

    def size(self, value: Any) -> int:
        items = value._items
        return 5 + self.key.sizes(items) + self.value.sizes(items.values())
