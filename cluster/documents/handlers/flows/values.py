"""Serializes the variables of suspended flows.

Numbers, strings and None are stored as they are. Every other value is a list that starts with a tag. An object in the
document's state is stored as its path, so the resumed flow sees the same object with its current content. Lists, dictionaries,
sets and records that several variables share are still shared afterwards. Instances of user-defined classes are stored as JSON,
as in messages, so upgraded code reads them by the same rules.

From format 4 on, the JSON is followed by the data that it loses: the nested objects of a record that are also referenced
elsewhere, and the fields of immutable objects that the state would convert, such as a local time.

Invariant: `restore` returns values equal to those passed to `pack`, except for objects in the state. The encoding never
records whether two immutable values are identical, because that depends on whether a replica has reloaded them.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec

from cluster.documents import canonical_json
from cluster.documents.handlers.context import Maybe, void_maybe
from cluster.documents.handlers.flows.shared_values import COPIED, EARLY, LENT
from cluster.documents.handlers.flows.types import describe, empty_container
from cluster.documents.local_time.zones import NEEDED_ZONE, ZoneInfo, Zones
from cluster.documents.meter import METER, charge
from cluster.documents.sandbox.author_types import name_of
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.sandbox.iteration import Lazy
from cluster.documents.sandbox.ordered_sets import FrozenSet, PlainSet
from cluster.documents.sandbox.stdlib.collection_types import Counter, DefaultDict, OrderedDict
from cluster.documents.state import Blob, Dict, List, OrderedSet, Record, Table, state_type
from cluster.documents.state.errors import StaleHandle
from cluster.documents.state.node import DEPTH_MAX, Node, hand_out
from cluster.documents.state.values.frozen import FrozenType
from cluster.documents.state.values.scalars import ENCODED_SCALARS
from cluster.documents.state.values.tuples import FixedTupleType
from cluster.documents.stored_formats.rules import FLOW_VARIABLES
from cluster.ids import Position

if TYPE_CHECKING:
    from cluster.documents.api.document import Document

_PLAIN: Final = frozenset({str, bool, float, bytes, types.NoneType})
_SCALARS: Final = {kind.__name__: kind for kind in ENCODED_SCALARS}
_PLACE: Final = "@"
_SAME: Final = "&"
_RECORD: Final = "."
_IMMUTABLE: Final = "="
_PART: Final = "/"
_TYPED: Final = ":"
_LENT: Final = ">"
_MAPPINGS: Final[dict[str, type]] = {"counter": Counter, "ordered dict": OrderedDict, "dict": dict}
_MUTABLE: Final[tuple[type, ...]] = (Node, dict, list, PlainSet)
_MICROSECOND: Final = timedelta(microseconds=1)
_IN_LIST: Final = "it is a list element, which has no stable path in the state: keep its index, or use a Table"

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode

NO_VARIABLES: Final = _encode({})


class Gone:
    """A placeholder for a state object that was removed while a flow was suspended. Any use of it raises StaleHandle."""

    __slots__ = ("_moot_place",)

    def __init__(self, path: list[Any]) -> None:
        object.__setattr__(self, "_moot_place", path)

    def _refuse(self, *_: object) -> NoReturn:
        path = ".".join(str(step) for step in object.__getattribute__(self, "_moot_place"))
        raise StaleHandle(f"{path} was removed while the flow waited: keep its key, and check whether it still exists")

    __getattr__ = __setattr__ = __getitem__ = __setitem__ = __delitem__ = __contains__ = _refuse
    __iter__ = __len__ = __bool__ = __eq__ = __str__ = __repr__ = _refuse
    __hash__ = None  # type: ignore[assignment]


class Rest:
    """A serializable iterator over the remaining items of a `for` loop in a flow."""

    __slots__ = ("items", "place")

    def __init__(self, items: list[Any] | range) -> None:
        self.items = items
        self.place = 0

    def __bool__(self) -> bool:
        return self.place < len(self.items)

    def next(self) -> Any:
        """The next item."""
        self.place += 1
        return self.items[self.place - 1]


class VariableEncoder:
    """A serializer for the variables of one suspended flow, which preserves aliasing between them.

    classes: the names of the user-defined classes and time zones that it has encountered.
    """

    def __init__(
        self,
        document: Document,
        classes: Mapping[str, type],
        lend: Callable[[Any], tuple[str, int] | None] | None = None,
        borrowed: Iterable[int] = (),
    ) -> None:
        """lend: returns the child flow that borrows an object and the object's position there, or None if no child does.

        borrowed: the ids of objects that another flow may have added to a list in the state.
        """
        self.classes: dict[str, None] = {}
        self._document = document
        self._known = classes
        self._lend = lend
        self._copyable = set(borrowed)
        """The objects that are stored as copies if they are inside a list in the state, where they have no stable path."""
        self._copies: set[int] = set()
        self._shared: dict[int, tuple[int, Any]] = {}
        """The number of each mutable object seen so far, by id.

        The entry references the object so that its id is not reused.
        """
        self._parts: dict[int, tuple[int, tuple[Any, ...], Any]] = {}
        """The objects nested in records, by id: the record's number, the path within the record, and the object."""

    @property
    def objects(self) -> dict[int, Any]:
        """The mutable objects serialized so far, by id."""
        return {key: entry[-1] for key, entry in (*self._shared.items(), *self._parts.items())}

    def pack(self, values: Mapping[str, Any], marks: Mapping[str, Callable[[Any], bool]] | None = None) -> bytes:
        """Serialize variables by name. Raises TypeError, naming the variable, for a value that cannot be stored.

        marks: hidden variables to add. Each lists the serialized mutable objects that satisfy its predicate.
        """
        found = {}
        METER.sends, before = True, METER.sends
        try:
            for name, value in values.items():
                try:
                    found[name] = self._of(value, 0)
                except (TypeError, ValueError) as error:
                    what = name if name in (EARLY, LENT) or " " not in name else f"the remaining items of `{name}`"
                    raise TypeError(f"{what} cannot be kept across an await: {error}") from None
            for name, selects in (marks or {}).items():
                copies = self._copies if name == COPIED else ()
                if marked := tuple(value for key, value in self.objects.items() if key in copies or selects(value)):
                    found[name] = self._of(marked, 0)
        finally:
            METER.sends = before

        return _encode(found)

    def _of(self, value: Any, depth: int) -> Any:
        charge(1)
        kind = value.__class__
        if kind in _PLAIN:
            return value
        if kind is int:
            return value if -(1 << 63) <= value < 1 << 64 else ["int", str(value)]
        if depth > DEPTH_MAX:
            raise ValueError(f"it is nested more than {DEPTH_MAX} levels deep")

        if isinstance(value, Node) and (path := self._path_of(value)) is not None:
            return [_PLACE, path]
        if isinstance(value, Gone):
            return [_PLACE, object.__getattribute__(value, "_moot_place")]
        if value is self._document:
            return ["self"]

        if kind is ZoneInfo:
            self.classes[NEEDED_ZONE + value.key] = None
            return ["zone", value.key]
        if kind is datetime and value.tzinfo.__class__ is ZoneInfo:
            return ["zoned", value.replace(tzinfo=None).isoformat(), value.fold, self._of(value.tzinfo, depth)]
        if kind is datetime:  # the state stores times in UTC, but a variable may hold a local time
            offset = value.utcoffset()
            zone = None if offset is None else [offset // _MICROSECOND, value.tzname()]
            return ["moment", value.replace(tzinfo=None).isoformat(), zone]
        if kind.__name__ in _SCALARS and kind is _SCALARS[kind.__name__]:
            return [kind.__name__, _json_of(value)]
        return self._object(value, kind, depth + 1)

    def _object(self, value: Any, kind: type, depth: int) -> Any:
        if kind is range:
            return ["range", *(self._of(each, depth) for each in (value.start, value.stop, value.step))]
        if isinstance(value, Maybe):
            if value._moot_is_void:
                return ["void", value.present]
            position = None if value.position is None else [value.position.epoch, value.position.index]
            return ["maybe", value.present, self._of(value.value, depth), position]
        if isinstance(value, Rest):
            return ["rest", self._of(value.items[value.place :], depth)]
        if kind is tuple:
            return ["tuple", [self._of(each, depth) for each in value]]
        if kind is FrozenSet:
            return ["frozenset", [self._of(each, depth) for each in value]]
        if kind is DefaultDict:
            raise TypeError("it is a defaultdict, which holds a function: convert it to a dict")

        if not issubclass(kind, _MUTABLE):
            return [_IMMUTABLE, self._author_class(value, kind), _json_of(value), *self._lossy_fields(value, depth)]
        if self._lend is None or (loan := self._lend(value)) is None:
            return self._mutable(value, kind, depth)
        lend = self._lend
        self._lend = None
        try:
            return [_LENT, *loan, self._mutable(value, kind, depth)]
        finally:
            self._lend = lend

    def _mutable(self, value: Any, kind: type, depth: int) -> Any:
        if id(value) in self._shared:
            return [_SAME, self._shared[id(value)][0]]
        if id(value) in self._parts:
            number, path, _ = self._parts[id(value)]
            return [_PART, number, [self._of(step, depth) for step in path]]

        self._shared[id(value)] = len(self._shared), value
        if isinstance(value, dict | Dict):
            tag = next((tag for tag, made in _MAPPINGS.items() if isinstance(value, made)), "dict")
            return self._with_type(value, [tag, [[self._of(key, depth), self._of(each, depth)] for key, each in value.items()]])
        tag = next((tag for tag, kinds in _CONTAINERS.items() if isinstance(value, kinds)), "")
        if tag:
            return self._with_type(value, [tag, [self._of(each, depth) for each in value]])

        packed = [_RECORD, self._author_class(value, kind), _json_of(value)]
        if METER.semantics >= FLOW_VARIABLES:
            elsewhere = self._register_parts(value, len(self._shared) - 1, ())
            packed += [[[self._of(step, depth) for step in path], self._of(part, depth)] for path, part in elsewhere]
        return packed

    def _with_type(self, container: Any, packed: list[Any]) -> list[Any]:
        kind = getattr(container, "_type", None) if isinstance(container, Node) and METER.semantics >= FLOW_VARIABLES else None
        return packed if kind is None else [_TYPED, describe(kind), packed]

    def _register_parts(self, node: Node, number: int, path: tuple[Any, ...]) -> list[tuple[tuple[Any, ...], Node]]:
        """Register a record's nested objects for later references.

        Returns those also referenced elsewhere, with their paths.
        """
        found: list[tuple[tuple[Any, ...], Node]] = []
        for slot, part in node._moot_parts():
            at = (*path, slot)
            known = id(part) in self._shared or id(part) in self._parts
            if known or self._is_state(part) or (self._lend is not None and self._lend(part)):
                found.append((at, part))
            else:
                self._parts[id(part)] = number, at, part
                found += self._register_parts(part, number, at)
        return found

    def _is_state(self, part: Node) -> bool:
        """Whether an object nested in a record has a stable path in the state."""
        self._copyable.add(id(part))
        return self._path_of(part) is not None

    def _lossy_fields(self, value: Any, depth: int) -> list[Any]:
        """Return the name and value of each field of an immutable object that a JSON round trip would change."""
        if METER.semantics < FLOW_VARIABLES:
            return []
        kind = state_type(type(value), owner=type(value))
        admitted = kind.admit(value)
        if admitted is value:
            return []
        names = [name for name in _fields_of(kind) if getattr(admitted, name) is not getattr(value, name)]
        return [[name, self._of(getattr(value, name), depth)] for name in names]

    def _author_class(self, value: Any, kind: type) -> str:
        """Return the name of a user-defined object's class. Raises TypeError if the state could not store that class."""
        if self._known.get(kind.__name__) is not kind or isinstance(value, Exception):
            raise TypeError(_instead_of(value))
        charge_traversal(value)
        self.classes[kind.__name__] = None
        return kind.__name__

    def _path_of(self, value: Node) -> list[Any] | None:
        """Return the path from the document to a value in its state, or None if the value is not in the state."""
        found: list[Any] = []
        node = value
        in_list = False
        copyable = False
        while not node._moot_is_root:
            copyable = copyable or id(node) in self._copyable
            above = node._parent
            if above is None or above._locate(node, node._slot) is None:
                return None
            in_list = in_list or isinstance(above, List)
            if in_list and METER.semantics < FLOW_VARIABLES:
                raise TypeError(_IN_LIST)
            if not in_list:  # use the stored key: until a reload, the slot may be 1.00 where the key is 1.0
                found.append(self._of(above._moot_present(node._slot) if isinstance(above, Dict) else node._slot, 0))
            node = above

        if node is not self._document._moot_root:
            return None
        if not in_list:
            return found[::-1]
        if not copyable:
            raise TypeError(_IN_LIST)
        self._copies.add(id(value))
        return None


_CONTAINERS: Final[dict[str, tuple[type, ...]]] = {"list": (list, List), "set": (PlainSet,), "ordered": (OrderedSet,)}


def _json_of(value: Any) -> bytes:
    """Encode an object as JSON, as in messages. Raises TypeError or ValueError."""
    kind = state_type(type(value), owner=type(value))
    return canonical_json.encode(kind.to_json(value if isinstance(value, Record) else kind.admit(value)))


def _fields_of(kind: object) -> Sequence[str]:
    """The names of the fields of an immutable class."""
    return list(kind.fields) if isinstance(kind, FrozenType) else kind.names if isinstance(kind, FixedTupleType) else ()


def _instead_of(value: object) -> str:
    """Explain why a value cannot be stored across an await, and what to store instead."""
    if isinstance(value, Exception):
        return f"it is a {type(value).__name__}: keep its message or its fields instead"
    if isinstance(value, Blob):
        return "it is a Blob: keep it in a field"
    if isinstance(value, Table):
        return "it is a Table that is not in the state: keep it in a field"
    if isinstance(value, Lazy) or hasattr(value, "__next__"):
        return "it is an iterator: convert it to a list"
    if callable(value):
        return "it is a function or a class: assign it again after the await"
    return f"it is a {name_of(type(value))}: keep the values needed to recreate it"


class VariableDecoder:
    """A deserializer for the flow variables that `VariableEncoder` has serialized.

    classes: the user-defined classes, by name.
    returned: for each child flow, the current values of the mutable objects that this flow lent to the child.
    """

    def __init__(
        self, document: Document, classes: Mapping[str, type], returned: Mapping[str, Sequence[Any]], zones: Zones
    ) -> None:
        self._zones = zones
        self._returned = returned
        self._document = document
        self._classes = classes
        self._shared: list[Any] = []

    def restore(self, data: bytes) -> dict[str, Any]:
        """Deserialize variables by name. Raises TypeError or ValueError if the current code does not match their classes."""
        return {name: self._of(packed) for name, packed in _decode(data).items()}

    def _of(self, packed: Any) -> Any:
        charge(1)
        if not isinstance(packed, list):
            return packed
        tag, *parts = packed
        if tag in _MAKE:
            return _MAKE[tag](self, *parts)
        if tag in _SCALARS:
            return state_type(_SCALARS[tag], owner=Record).from_json(canonical_json.decode(parts[0]))
        return self._fill(None, tag, parts[0])

    def _fill(self, made: Any, tag: str, items: list[Any]) -> Any:
        """Fill the empty container `made`, or a new plain container if it is None."""
        if made is None:
            made = (_MAPPINGS.get(tag) or _CONTAINERS[tag][0])()
        self._shared.append(made)
        if tag in _MAPPINGS:
            for key, value in items:
                made[self._of(key)] = self._of(value)
        else:
            add = made.append if tag == "list" else made.add
            for each in items:
                add(self._of(each))
        return made

    def _with_type(self, description: Any, packed: list[Any]) -> Any:
        count = len(self._shared)
        try:
            return self._fill(empty_container(description, self._classes), *packed)
        except (TypeError, StaleHandle):  # an element is Gone, or an upgrade changed its class
            del self._shared[count:]
            return self._fill(None, *packed)

    def _object(self, name: str, json: bytes, *converted: list[Any]) -> Any:
        kind = self._classes.get(name)
        if kind is None:
            raise TypeError(f"the flow has stored a {name}, which the new code does not define")
        declared = state_type(kind, owner=kind)
        made = declared.from_json(canonical_json.decode(json))
        if not converted:
            return made
        exact = {field: self._of(value) for field, value in converted}
        values = {field: exact.get(field, getattr(made, field)) for field in _fields_of(declared)}
        if isinstance(declared, FixedTupleType):
            return declared.make(list(values.values()))
        return declared.make(values) if isinstance(declared, FrozenType) else made

    def _record(self, name: str, json: bytes, *elsewhere: list[Any]) -> Any:
        record = self._object(name, json)
        self._shared.append(record)
        for path, packed in elsewhere:
            *above, slot = map(self._of, path)
            part = self._of(packed)
            holder = _below(record, above)
            # If the object was removed from the state or an upgrade changed its type, the record keeps the copy from its JSON.
            if not isinstance(part, Gone) and not isinstance(holder, Gone):
                with suppress(TypeError, AttributeError, LookupError):
                    setattr(holder, slot, part) if isinstance(holder, Record) else holder.__setitem__(slot, part)
        return record

    def _lent(self, flow: str, index: int, packed: Any) -> Any:
        own = self._of(packed)
        returned = self._returned.get(flow, ())
        return returned[index] if index < len(returned) else own

    def _at(self, path: list[Any]) -> Any:
        """Return the current value at a path in the state, or Gone."""
        try:
            found = self._document._moot_root.get(path[0])
        except AttributeError:  # the field no longer exists
            return Gone(path)
        for step in path[1:]:
            if isinstance(found, Table | Dict):
                found = hand_out(found._items.get(self._of(step)), found._lifetime)
            else:
                found = getattr(found, step, None) if isinstance(found, Record) and isinstance(step, str) else None
        return Gone(path) if found is None else found


def _below(record: Any, path: list[Any]) -> Any:
    """Return the object at a path within a record, or Gone if an upgrade removed it."""
    found = record
    try:
        for step in path:
            found = getattr(found, step) if isinstance(found, Record) else found[step]
    except (AttributeError, LookupError, TypeError):
        return Gone(path)
    return found


def _moment(_: VariableDecoder, text: str, zone: list[Any] | None) -> datetime:
    """Restore a datetime. zone: the UTC offset in microseconds, and the zone's name."""
    moment = datetime.fromisoformat(text)
    if zone is None:
        return moment
    offset = zone[0] * _MICROSECOND
    name = zone[1]
    plain = timezone(offset)
    return moment.replace(tzinfo=plain if plain.tzname(None) == name else timezone(offset, name))


_MAKE: Final[dict[str, Callable[..., Any]]] = {
    _PLACE: VariableDecoder._at,
    _SAME: lambda restoring, number: restoring._shared[number],
    _PART: lambda restoring, number, path: _below(restoring._shared[number], list(map(restoring._of, path))),
    _TYPED: VariableDecoder._with_type,
    _LENT: VariableDecoder._lent,
    _RECORD: VariableDecoder._record,
    _IMMUTABLE: VariableDecoder._object,
    "moment": _moment,
    "zone": lambda restoring, key: restoring._zones[key],
    "zoned": lambda restoring, text, fold, zone: datetime.fromisoformat(text).replace(tzinfo=restoring._of(zone), fold=fold),
    "self": lambda restoring: restoring._document,
    "int": lambda _, text: int(text),
    "range": lambda restoring, *parts: range(*map(restoring._of, parts)),
    "maybe": lambda restoring, present, value, path: Maybe(
        restoring._of(value), present, position=None if path is None else Position(*path)
    ),
    "void": lambda _, present: void_maybe(present),
    "rest": lambda restoring, items: Rest(restoring._of(items)),
    "tuple": lambda restoring, items: tuple([restoring._of(each) for each in items]),
    "frozenset": lambda restoring, items: FrozenSet([restoring._of(each) for each in items]),
}


def size_without(data: bytes, name: str) -> int:
    """Return the size of serialized variables, not counting one of them."""
    variables = _decode(data)
    variables.pop(name, None)
    return len(_encode(variables))


def rewrite_paths(data: bytes, moved: Callable[[list[Any]], list[Any]]) -> bytes:
    """Rewrite the state paths in serialized variables after fields were renamed. moved: maps an old path to the new one."""

    def walk(packed: Any) -> Any:
        if not isinstance(packed, list):
            return packed

        tag, *parts = packed
        if tag == _PLACE:
            return [tag, moved(parts[0])]
        if tag in _MAPPINGS:
            return [tag, [[key, walk(each)] for key, each in parts[0]]]
        if tag in _CONTAINERS or tag == "tuple":
            return [tag, [walk(each) for each in parts[0]]]
        if tag in (_RECORD, _IMMUTABLE):
            return [tag, *parts[:2], *([where, walk(each)] for where, each in parts[2:])]
        if tag in (_TYPED, _LENT):
            return [tag, *parts[:-1], walk(parts[-1])]
        if tag == "maybe":
            return [tag, parts[0], walk(parts[1]), parts[2]]
        return [tag, walk(parts[0])] if tag == "rest" else packed

    return _encode({name: walk(packed) for name, packed in _decode(data).items()})
