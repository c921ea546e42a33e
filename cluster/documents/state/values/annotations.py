"""`state_type`: resolves an annotation to a state type, or explains why the annotation is unsupported.

Document fields, record fields, and handler parameters and results all use the same types.
"""

from __future__ import annotations

import enum
import sys
import types
import typing
import weakref
from collections import abc
from collections.abc import Callable
from dataclasses import dataclass
from datetime import time
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.state.load_registry import note_metadata
from cluster.documents.state.types import KeyType, NoneType, OptionalType, Schema, StateType, as_key
from cluster.documents.state.values.blob import BLOB, Blob
from cluster.documents.state.values.dicts import Dict, DictType
from cluster.documents.state.values.frozen import frozen_type, is_frozen
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import Record, RecordType, record_type_of
from cluster.documents.state.values.scalars import SCALARS, EnumType, LiteralType
from cluster.documents.state.values.sets import OrderedSet, OrderedSetType
from cluster.documents.state.values.table import SentTableType, Table, TableType
from cluster.documents.state.values.tally import TALLY, Tally
from cluster.documents.state.values.text import Text, TextType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType, check_items, is_named_tuple, named_tuple_type
from cluster.documents.stored_formats.rules import DETAILED_ERRORS, EXTENDED_FIELD_TYPES, TABLE_RESULTS

__all__ = ["KeyType", "RecordType", "Schema", "StateType", "TableType", "state_type"]

_NAMED: Final[dict[type, StateType]] = {**SCALARS, Blob: BLOB, Text: TextType("Text"), Tally: TALLY}
_SIMPLE: Final[dict[Any, StateType]] = {**_NAMED, None: NoneType("None"), types.NoneType: NoneType("None")}
NAMED_TYPES: Final = {kind.name: annotation for annotation, kind in _NAMED.items()}
"""The annotations that take no type arguments, by their name in manifests and in stored flows."""

_INSTEAD: dict[Any, str] = {
    tuple: "specify the item types: tuple[int, str] or tuple[T, ...]",
    complex: "use two floats in a Record",
    object: "specify a concrete type",
    Any: "specify a concrete type",
    time: "use timedelta",
    bytearray: "use bytes",
    abc.Callable: "store data, and name handlers through ctx",
    list: "specify the item type: list[int]",
    dict: "specify the key and value types: dict[str, int]",
    Table: "specify the row type: Table[Row]",
    OrderedSet: "specify the item type: OrderedSet[str]",
    Record: "declare a class that derives from Record",
}
_INSTEAD_OF_NAMED: Final[dict[str, str]] = {
    "set": "use OrderedSet[T]: the order of a set differs between replicas",
    "frozenset": "use OrderedSet[T]: the order of a set differs between replicas",
    "deque": "use list[T]",
    "Counter": "use dict[str, int], and get(name, 0) + 1 to count",
    "defaultdict": "use dict[K, V], and setdefault(key, ...) where a key may be new",
    "OrderedDict": "use dict[K, V], which keeps its order",
}
"""Hints for types that the sandbox replaces with its own classes, and that are therefore matched by name."""


def state_type(
    annotation: Any, *, owner: type, key: str | None = None, index: tuple[str, ...] = (), sent: bool = False
) -> StateType:
    """Return the state type of an annotation. For an unsupported one, raise a TypeError that suggests an alternative.

    owner: the class in whose module string annotations are resolved.
    key: the key field of a Table.
    index: the indexed fields of a Table.
    sent: whether the values are only sent, and never stored.
    """
    resolved = _resolve(annotation, owner)
    origin = typing.get_origin(resolved)
    if origin is Table:
        (row,) = typing.get_args(resolved)
        row_type = _of(row, owner)
        if not isinstance(row_type, RecordType):
            raise TypeError(f"{row_type.name}: the rows of a Table must be Records")
        return _one(SentTableType, row_type) if sent and METER.semantics >= TABLE_RESULTS else TableType(row_type, key, index)
    if key is not None or index:
        raise TypeError("only a Table can have a key or an index")
    return _of(resolved, owner, sent)


def cause_and_fix(error: Exception) -> tuple[str, str]:
    """Split an error from `state_type` into its cause and a suggested fix."""
    reason, known, instead = str(error).partition(" cannot be stored: ")
    if known:
        return f"{reason} cannot be stored", instead
    return reason, "add `| None` to the type" if "got NoneType" in reason else "use a type that state can hold"


@dataclass(frozen=True, slots=True)
class PlainJson:
    """A wrapper for an arbitrary value that is already in JSON form. Replay depends on the steps of traversing its fields."""

    value: Any


class JsonWithRows(PlainJson):
    """Such a value, together with a copy in which the objects that stand for stored rows have their origins."""

    __slots__ = ("with_rows",)

    with_rows: Any

    def __init__(self, value: Any, with_rows: Any) -> None:
        super().__init__(value)
        object.__setattr__(self, "with_rows", with_rows)


def json_form(value: object) -> object:
    """Return the JSON form of a Record or scalar, using its own class as the type. Raises TypeError or ValueError."""
    if value is None:
        return None
    if isinstance(value, PlainJson):
        return value.value
    kind = state_type(type(value), owner=type(value))
    if isinstance(value, Record):
        return kind.to_json(value)
    return kind.to_json(kind.admit(value))


def _of(annotation: Any, owner: type, sent: bool = False) -> StateType:
    resolved = _resolve(annotation, owner)
    try:
        simple = _SIMPLE.get(resolved)
    except TypeError:
        simple = None
    if simple is not None and (resolved not in SCALARS or METER.semantics >= SCALARS[resolved].since):
        return simple

    if isinstance(resolved, type) and typing.get_origin(resolved) is None:
        if issubclass(resolved, Record) and resolved is not Record:
            return record_type_of(resolved)
        if issubclass(resolved, enum.Enum):
            return _one(EnumType, resolved)
        if is_named_tuple(resolved) and METER.semantics >= EXTENDED_FIELD_TYPES:
            return named_tuple_type(resolved, _of)
        if is_frozen(resolved):
            return frozen_type(resolved, _of)

    return _generic(resolved, owner, sent and METER.semantics >= EXTENDED_FIELD_TYPES)


def _generic(resolved: Any, owner: type, sent: bool) -> StateType:
    origin = typing.get_origin(resolved)
    args = typing.get_args(resolved)
    if origin is typing.Literal:
        return _one(LiteralType, args, cache_key=tuple((type(value), value) for value in args))
    if origin in (list, List, abc.Sequence, abc.MutableSequence):
        return _one(ListType, _of(args[0], owner, sent))
    if origin in (dict, Dict, abc.Mapping, abc.MutableMapping):
        key = as_key(_of(args[0], owner), "the keys of a dict must be")
        return _one(DictType, key, _of(args[1], owner, sent))
    if origin is tuple and len(args) == 2 and args[1] is ...:
        item = _of(args[0], owner, sent)
        check_items(f"tuple[{item.name}, ...]", [item], sent=sent)
        return _one(TupleType, item)
    if origin is tuple and METER.semantics >= EXTENDED_FIELD_TYPES:
        items = {str(index): _of(one, owner, sent) for index, one in enumerate(args)}
        name = f"tuple[{', '.join(one.name for one in items.values())}]"
        check_items(name, items.values(), sent=sent)
        return _one(FixedTupleType, name, items, cache_key=tuple(map(id, items.values())))
    if origin is OrderedSet:
        return _one(OrderedSetType, _of(args[0], owner))
    if origin in (typing.Union, types.UnionType):
        return _union(args, owner, sent)
    if origin is Table:
        raise TypeError("a Table must be declared directly as a field: it cannot be nested in another type")
    if origin is typing.Annotated:
        note_metadata(args[1:], owner)
        return _of(args[0], owner, sent)

    kind = origin or resolved
    instead = _INSTEAD.get(kind) if isinstance(kind, abc.Hashable) else None
    instead = instead or _INSTEAD_OF_NAMED.get(getattr(kind, "__name__", ""))
    if instead is None and isinstance(kind, type) and METER.semantics >= DETAILED_ERRORS:
        instead = "derive it from Record, or make it a frozen dataclass"
        if issubclass(kind, Record) or is_frozen(kind):
            instead = "generic classes are not supported: define a class with concrete types"
    raise TypeError(f"{_name(resolved)} cannot be stored{f': {instead}' if instead else ''}")


def _union(args: tuple[Any, ...], owner: type, sent: bool) -> StateType:
    others = [arg for arg in args if arg is not types.NoneType]
    if len(others) != 1 or len(args) != 2:
        raise TypeError(f"{' | '.join(map(_name, args))} cannot be stored: use a single type, optionally with `| None`")
    return _one(OptionalType, _of(others[0], owner, sent))


def _one(make: Callable[..., StateType], *of: Any, cache_key: tuple[Any, ...] = ()) -> StateType:
    """Return the interned type with these components, so that a container fits every field that has the same declaration.

    cache_key: the cache key to use instead of the identity of the components.
    """
    key = (make, METER.semantics, *(cache_key or map(id, of)))
    found = _MADE.get(key)
    if found is None:
        found = _MADE[key] = make(*of)
    return found


_MADE: Final[weakref.WeakValueDictionary[tuple[Any, ...], StateType]] = weakref.WeakValueDictionary()
"""The interned types, keyed by their components. Each type references its components, so their ids are not reused."""


def _resolve(annotation: Any, owner: type) -> Any:
    """Evaluate a string annotation in the module of the author's class, and resolve type aliases."""
    if isinstance(annotation, typing.ForwardRef):
        annotation = annotation.__forward_arg__
    if not isinstance(annotation, str):
        return _named_otherwise(annotation)
    module = sys.modules.get(owner.__module__)
    names = {owner.__name__: owner}
    try:
        return _named_otherwise(eval(annotation, dict(vars(module)) if module is not None else {}, names))
    except Exception as error:
        if METER.runs and isinstance(error, MemoryError | RecursionError | SystemError):
            raise  # a fault of this process, which the author's code must not catch as a TypeError
        raise TypeError(f"the annotation {annotation!r} cannot be resolved: {': '.join(explain_unresolved(error))}") from None


def explain_unresolved(error: Exception) -> tuple[str, str]:
    """Return the reason why an annotation cannot be evaluated, and a suggested fix."""
    if isinstance(error, NameError) and error.name:
        return f"nothing defines {error.name} when the code runs", "define it, or import it outside of `if TYPE_CHECKING:`"
    return str(error), "use names of the module"


def _named_otherwise(annotation: Any) -> Any:
    """Resolve an alias such as `Price = Decimal` (see sandbox/author_types.py) or `Price = NewType("Price", int)`."""
    while isinstance(annotation, typing.NewType) and METER.semantics >= EXTENDED_FIELD_TYPES:
        annotation = annotation.__supertype__
    if isinstance(annotation, type):
        return getattr(annotation, "_moot_kind", annotation)
    return _without_guards(annotation) if METER.semantics >= EXTENDED_FIELD_TYPES else annotation


def _without_guards(annotation: Any) -> Any:
    """Unwrap sandbox guards: a module-level `Points = Optional[int]` holds the guard function that replaces `int`."""
    if isinstance(annotation, types.FunctionType):
        return getattr(annotation, "_moot_kind", annotation)
    if isinstance(annotation, list):  # the parameters of a Callable
        return [_without_guards(one) for one in annotation]
    args = typing.get_args(annotation)
    found = tuple(map(_without_guards, args))
    return annotation if found == args else typing.get_origin(annotation)[found]


def _name(annotation: Any) -> str:
    origin = typing.get_origin(annotation)
    if isinstance(annotation, type) and origin is None:
        return "None" if annotation is types.NoneType else annotation.__name__
    return str(annotation).removeprefix(f"{getattr(origin, '__module__', '')}.")
