"""State types for the author's immutable classes: frozen dataclasses and msgspec Structs.

    @dataclass(frozen=True)                     class Point(Struct, frozen=True):
    class Point:                                    x: int
        x: int                                      y: int = 0
        y: int = 0

Parameters and results of these types are converted field by field. The same types can be stored on their own, in records and in
containers. An immutable value needs no copy, handle or undo entry, so it is a leaf of the state tree.

Invariant: no author code runs when such a value is built or serialized. Fields are set individually, so a class that defines
`__init__`, `__post_init__` or `__eq__` is rejected. Every field is itself immutable, so equal values stay equal.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

import msgspec

from cluster.documents.meter import METER, uncounted
from cluster.documents.pause_marks import unpausable
from cluster.documents.state.fields import ABSENT
from cluster.documents.state.node import check_immutable
from cluster.documents.state.types import MembersType, StateType, expected, prefix_error
from cluster.documents.stored_formats.rules import DECLARATION_CHECKS, EXACT_ASSIGNMENT

_MADE_BY_US = frozenset({"__init__", "__post_init__", "__new__", "__eq__", "__hash__", "__getattribute__", "__setattr__"})
_STRUCT_OPTIONS: dict[str, Any] = {"array_like": False, "forbid_unknown_fields": False, "tag": None, "rename": None}


def is_frozen(cls: type) -> bool:
    """Return whether the class is a dataclass or a Struct, frozen or not. `frozen_type` does the validation."""
    return dataclasses.is_dataclass(cls) or (issubclass(cls, msgspec.Struct) and cls is not msgspec.Struct)


def is_storable(cls: type) -> bool:
    """Return whether the class is a dataclass that the state can hold, assuming that its field types are supported."""
    if not getattr(getattr(cls, "__dataclass_params__", None), "frozen", False):
        return False
    try:
        _check_class(cls)
    except TypeError:
        return False
    return True


class FrozenType(MembersType):
    """The state type of a frozen dataclass or Struct."""

    __slots__ = ("exact", "of")

    leaf = True

    def __init__(self, of: type) -> None:
        super().__init__(of.__name__)
        self.of = of
        self.exact = METER.semantics < EXACT_ASSIGNMENT  # provisional until the fields are known: one may refer to this class

    def admit(self, value: Any, depth: int = 0) -> Any:
        check_immutable(depth, len(self.fields))
        if type(value) is not self.of:
            raise expected(self.name, value)
        given = {name: getattr(value, name, ABSENT) for name in self.fields}
        admitted = {name: self._admit(name, one, depth) for name, one in given.items()}
        if all(admitted[name] is one for name, one in given.items()):
            return value
        return self.make(admitted)

    def _admit(self, name: str, value: Any, depth: int) -> Any:
        try:
            if value is ABSENT:
                raise ValueError("the field has not been set")
            return self.fields[name].admit(value, depth + 1)
        except (TypeError, ValueError) as error:
            raise prefix_error(error, f"{self.name}.{name}") from None

    def make(self, values: dict[str, Any]) -> Any:
        """Build an instance from validated field values."""
        if issubclass(self.of, msgspec.Struct):
            return self.of(**values)
        made = object.__new__(self.of)
        for name, value in values.items():
            object.__setattr__(made, name, value)
        return made

    def to_plain(self, value: Any) -> dict[str, Any]:
        return {name: each.to_plain(getattr(value, name)) for name, each in self.fields.items()}

    def from_plain(self, plain: Any) -> Any:
        """Load a value. As with records, removed fields are dropped and new fields get their default."""
        if type(plain) is not dict:
            raise expected(self.name, plain)
        return self.make({name: self._read(name, plain, each.from_plain) for name, each in self.fields.items()})

    def plain_to_json(self, plain: Any) -> dict[str, Any]:
        return {name: each.plain_to_json(plain[name]) for name, each in self.fields.items()}

    def from_json(self, value: Any, depth: int = 0) -> Any:
        self.check_members(value, depth)
        return self.make(
            {name: self._read(name, value, partial(each.from_json, depth=depth + 1)) for name, each in self.fields.items()}
        )

    def _read(self, name: str, given: dict[str, Any], read: Callable[[Any], Any]) -> Any:
        if name not in given:
            if name not in self.defaults:
                raise ValueError(f"{self.name}: {name!r} is missing")
            return self.default_of(name)
        try:
            return read(given[name])
        except (TypeError, ValueError) as error:
            raise prefix_error(error, f"{self.name}.{name}") from None

    def size(self, value: Any) -> int:
        return 5 + sum(len(name) + each.size(getattr(value, name)) for name, each in self.fields.items())


_TYPE: Final = "_moot_type"
"""The class attribute that caches a class's one state type, by which schemas distinguish classes with the same name."""


@unpausable
def frozen_type(cls: type, resolve: Callable[[Any, type], StateType]) -> FrozenType:
    """Return the state type of a class for which `is_frozen` is true.

    resolve: returns the type of an annotation, given the class that declares it.

    Raises a TypeError with a suggested fix if the class's values are mutable or would differ from what was sent.
    """
    found: FrozenType | None = vars(cls).get(_TYPE)
    if found is not None:
        return found

    _check_class(cls)
    found = FrozenType(cls)
    setattr(cls, _TYPE, found)  # set before the fields are resolved: a class may contain itself

    annotations = {
        name: (annotation, base) for base in reversed(cls.__mro__) for name, annotation in inspect.get_annotations(base).items()
    }
    try:
        for name, default in _field_defaults(cls):
            annotation, base = annotations[name]
            _fill(found, name, resolve(annotation, base), default)
    except BaseException:
        delattr(cls, _TYPE)
        raise

    if METER.semantics >= EXACT_ASSIGNMENT:
        compared = not dataclasses.is_dataclass(cls) or all(field.compare for field in dataclasses.fields(cls))
        found.exact = compared and all(kind.exact for kind in found.fields.values())
    return found


def _fill(found: FrozenType, name: str, field_type: StateType, default: Any) -> None:
    try:
        if not field_type.leaf:
            raise TypeError(f"{field_type.name} is mutable: use tuple[T, ...], or derive {found.name} from Record")
        if default is not ABSENT:
            with uncounted():
                field_type.check(default)
            found.defaults[name] = default
    except (TypeError, ValueError) as error:
        raise prefix_error(error, f"{found.name}.{name}") from None
    found.fields[name] = field_type
    found.exact = found.exact and field_type.exact


def _check_class(cls: type) -> None:
    if issubclass(cls, msgspec.Struct):
        config: Any = cls.__struct_config__
        frozen = bool(config.frozen)
        compared = bool(config.eq)
        odd = [name for name, usual in _STRUCT_OPTIONS.items() if getattr(config, name, usual) != usual]
        if odd:
            raise TypeError(f"{cls.__name__} has the option {odd[0]}, which changes its wire format: remove the option")
    else:
        options = cls.__dataclass_params__  # type: ignore[attr-defined]
        frozen = bool(options.frozen)
        compared = bool(options.eq)

    if not frozen:
        raise TypeError(f"{cls.__name__} is mutable: declare it frozen=True, or derive it from Record")
    if not compared and METER.semantics >= DECLARATION_CHECKS:  # object identity differs between replicas
        raise TypeError(f"{cls.__name__} has eq=False: remove it, so that values are compared by their fields")

    for base in cls.__mro__[:-1]:
        if base.__module__ == msgspec.Struct.__module__:
            continue
        for name in sorted(_MADE_BY_US & vars(base).keys()):
            if is_written(vars(base)[name]):
                raise TypeError(f"{cls.__name__} defines {name}, which would never be called: derive it from Record")


def is_written(function: Any) -> bool:
    """Return whether the author wrote the function. The dataclass decorator compiles its functions from a string."""
    code = getattr(function, "__code__", None)
    return code is not None and code.co_filename not in ("<string>", dataclasses.__file__)


def _field_defaults(cls: type) -> Iterable[tuple[str, Any]]:
    """Yield (name, default or ABSENT) for each field. Raises TypeError for a default factory."""
    fields = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else msgspec.structs.fields(cls)
    for field in fields:
        factory = field.default_factory
        if factory is not dataclasses.MISSING and factory is not msgspec.NODEFAULT:
            raise TypeError(f"{cls.__name__}.{field.name}: a default_factory would never be called: use a default value")
        default = field.default
        yield field.name, ABSENT if default is dataclasses.MISSING or default is msgspec.NODEFAULT else default
