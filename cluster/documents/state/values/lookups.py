"""Finds the keys that read-only code looks up in a document's dicts, sets and tables, and the key that a write changes.

The code receives a *stand-in* for each container: an object of the same class, so that results and steps are the same, which
reaches the entries only through a `_Recorder`. Only top-level containers with strings or principals as keys have stand-ins.

Invariant: every use of the entries other than a lookup counts as a read of the whole field. A container method that this
module does not know about is therefore tracked correctly.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from cluster.documents.state.journal import ADD, REMOVE, Write
from cluster.documents.state.values.dicts import Dict
from cluster.documents.state.values.scalars import PrincipalType, StrType
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table
from cluster.ids import Principal

Key = str | None
"""The text of a key, or WHOLE."""
WHOLE: Final = None
KEYS_MAX: Final = 16
"""The number of keys recorded per field. Code that looks up more depends on the whole field."""
_KEY_TYPE: Final[dict[type, str]] = {Dict: "key", OrderedSet: "item", Table: "name_type"}
"""The attribute of each container's type that holds the type of its keys."""


class Lookups:
    """A proxy for a document's state that records the keys that one run of read-only code looks up."""

    __slots__ = ("_keys", "_root", "_stand_ins")

    _root: Any

    def __init__(self) -> None:
        self._keys: dict[str, set[Key]] = {}
        self._stand_ins: dict[str, Any] = {}

    def run(self, document: Any, action: Callable[[], bool]) -> bool:
        """Run code with this proxy in front of the document's root. The caller restores the root."""
        self._root = document._moot_root
        document._moot_root = self
        return action()

    def get(self, name: str) -> Any:
        """A field's value, or its stand-in."""
        value = self._root.get(name)
        attribute = _KEY_TYPE.get(type(value))
        if attribute is None or type(getattr(value._type, attribute)) not in (StrType, PrincipalType):
            return value
        if name not in self._stand_ins:
            self._keys[name] = set()
            self._stand_ins[name] = _stand_in(value, self._keys[name])
        return self._stand_ins[name]

    def set(self, name: str, value: object) -> None:
        """Always raises, because the journal is read-only during a read."""
        self._root.set(name, value)

    def keys_of(self, name: str) -> tuple[Key, ...]:
        """Return the keys on which the code depends in a field that it has read."""
        keys = self._keys.get(name)
        if not keys or WHOLE in keys:
            return (WHOLE,)
        return tuple(sorted(keys, key=str))


def key_written(write: Write) -> Key:
    """Return the key that a write changes in a field that has a stand-in."""
    operation, path, _, plain, old = write
    if len(path) == 1:
        return WHOLE
    if isinstance(path[1], str):
        return path[1]
    if operation == ADD:  # the paths of a set hold positions
        return _text_of(plain)
    if operation == REMOVE:
        return _text_of(old)
    return WHOLE


def _text_of(key: object) -> Key:
    """Return the text of a key. Other types, including subclasses, may equal any key."""
    if type(key) is Principal and type(key.agent) is str and type(key.authority) is str:
        return str(key)
    return key if type(key) is str else WHOLE


def _stand_in(container: Any, keys: set[Key]) -> Any:
    """Build the stand-in for a container. Its slots are listed here, so that a new slot cannot bypass the recorder."""
    made: Any = object.__new__(type(container))
    for slot in ("_lifetime", "_parent", "_slot", "_type", "_order", "_next"):
        setattr(made, slot, getattr(container, slot))
    made._items = _Recorder(container._items, keys)
    if type(container) is Table:
        made._key_field = container._key_field
        made._indexes = None
        if container._indexes is not None:
            made._indexes = _Recorder(container._indexes, keys)
            made._order = container._sequences()  # otherwise each stand-in would compute them to sort its matches
    return made


class _Recorder:
    """A read-only proxy for the entries or the indexes of a container. It is not a dict, because C code would bypass it."""

    __slots__ = ("_keys", "_target")

    def __init__(self, target: Any, keys: set[Key]) -> None:
        self._target = target
        self._keys = keys

    def _at(self, key: object) -> Any:
        if WHOLE not in self._keys:
            if len(self._keys) < KEYS_MAX:
                self._keys.add(_text_of(key))
            else:
                self._keys.add(WHOLE)
        return self._target

    def _whole(self) -> Any:
        self._keys.add(WHOLE)
        return self._target

    def __contains__(self, key: object) -> bool:
        return key in self._at(key)

    def __getitem__(self, key: object) -> Any:
        return self._at(key)[key]

    def get(self, key: object) -> Any:
        return self._at(key).get(key)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._whole(), name)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The class that `isinstance` sees."""
        return type(self._whole())

    def __len__(self) -> int:
        return len(self._whole())

    def __iter__(self) -> Iterator[Any]:
        return iter(self._whole())

    def __reversed__(self) -> Iterator[Any]:
        return iter(reversed(self._whole()))

    def __eq__(self, other: object) -> bool:
        return bool(self._whole() == other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return repr(self._whole())
