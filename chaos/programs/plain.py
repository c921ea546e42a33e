"""The authoring API on plain Python objects, without validation, tracking or metering. It follows docs/authoring."""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Callable, Coroutine, Iterable, Iterator, MutableSet
from datetime import timedelta
from functools import total_ordering
from operator import attrgetter
from types import SimpleNamespace
from typing import Any, Final, Self

from chaos.programs.schema import SECRET


@dataclasses.dataclass(frozen=True)
class Principal:
    """A name and its authority."""

    agent: str
    authority: str

    def __str__(self) -> str:
        return f"{self.agent}@{self.authority}"

    def __repr__(self) -> str:
        return f"Principal('{self}')"


class Record:
    """A dataclass whose text omits its private field."""

    def __init_subclass__(cls) -> None:
        for name, default in {"kids": dataclasses.field(default_factory=list), "secret": SECRET}.items():
            if name in vars(cls):
                setattr(cls, name, default)
        dataclasses.dataclass(cls, repr=False)

    def __repr__(self) -> str:
        parts = ("..." if name == "secret" else f"{name}={value!r}" for name, value in vars(self).items())
        return f"{type(self).__name__}({', '.join(parts)})"


class OrderedSet(MutableSet[Any]):
    """A set in insertion order."""

    def __init__(self, values: Iterable[Any] = ()) -> None:
        self._values = dict.fromkeys(values)

    def __contains__(self, value: object) -> bool:
        return value in self._values

    def __iter__(self) -> Iterator[Any]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"

    def __and__(self, other: Any) -> OrderedSet:
        return OrderedSet(value for value in self if value in other)

    def add(self, value: Any) -> None:
        self._values[value] = None

    def discard(self, value: Any) -> None:
        self._values.pop(value, None)

    def update(self, values: Iterable[Any]) -> None:
        self._values |= dict.fromkeys(values)


class Table:
    """A list of rows, which every query scans. Without a key, a row serves as its own name."""

    def __init__(self, rows: Iterable[Any], *, has_key: bool) -> None:
        self._rows = list(rows)
        self._has_key = has_key

    def __class_getitem__(cls, row: type) -> type:
        return cls

    def __iter__(self) -> Iterator[Any]:
        return iter(self._rows)

    def __contains__(self, name: str) -> bool:
        return name in self.names()

    def __repr__(self) -> str:
        return f"Table({self._rows})"

    def names(self) -> list[str]:
        return [row.name for row in self]

    def name_of(self, row: Any) -> Any:
        return row

    def where(self, **equals: Any) -> list[Any]:
        return [row for row in self if all(getattr(row, name) == value for name, value in equals.items())]

    def find(self, **equals: Any) -> Any:
        return next(iter(self.where(**equals)), None)

    def count(self, **equals: Any) -> int:
        return len(self.where(**equals))

    def get(self, name: Any) -> Any:
        return self.find(name=name) if self._has_key else name

    def order_by(self, name: str, *, reverse: bool, limit: int | None) -> list[Any]:
        return sorted(self, key=attrgetter(name), reverse=reverse)[:limit]

    def latest(self, count: int) -> list[Any]:
        return self._rows[-count:] if count else []

    def put(self, row: Any) -> Any:
        if self._has_key and (present := self.get(row.name)) is not None:
            vars(present).update(vars(row))
            return present
        self._rows.append(row)
        return row

    def pop(self, name: Any) -> Any:
        if (row := self.get(name)) is None:
            raise KeyError(name)
        return self._rows.pop([each is row for each in self].index(True))

    def remove(self, name: Any) -> None:
        self.pop(name)

    def discard(self, name: str) -> bool:
        return name in self and self.pop(name) is not None

    def clear(self) -> None:
        self._rows.clear()


@total_ordering
class Cell:
    """A mutable string or number, which models both `Text` and `Tally`."""

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, value: Any) -> None:
        self.value = value

    def __repr__(self) -> str:
        return str(self.value)

    def __len__(self) -> int:
        return len(self.value)

    def __eq__(self, other: object) -> bool:
        return bool(self.value == other)

    def __lt__(self, other: object) -> bool:
        return bool(self.value < other)

    def __iadd__(self, more: Any) -> Self:
        self.value += more
        return self

    def __isub__(self, less: int) -> Self:
        self.value -= less
        return self

    append = __iadd__

    def splice(self, at: int, delete: int, insert: str) -> None:
        if at + delete > len(self):
            raise IndexError(at)
        self.value = self.value[:at] + insert + self.value[at + delete :]


class Document:
    """An object whose attributes are the fields."""

    def __init_subclass__(cls, version: int) -> None:
        pass

    def __setattr__(self, name: str, value: Any) -> None:
        is_text = isinstance(vars(self).get(name), Cell) and isinstance(value, str)
        vars(self)[name] = Cell(value) if is_text else value


class Command:
    """A context in which every wait ends immediately, and every ask is answered with its request.

    on_wait: called wherever a document would commit.
    """

    now = sender = None

    def __init__(self, on_wait: Callable[[], None]) -> None:
        self.alarms: list[tuple[Callable[..., None], Any]] = []
        self._on_wait = on_wait

    def emit(self, event: Record) -> None:
        pass

    def after(self, delay: timedelta, handler: Callable[..., None], argument: Any) -> None:
        self.alarms.append((handler, copy.deepcopy(argument)))

    def start(self, flow: Callable[..., Coroutine[None, None, None]], argument: Any) -> None:
        next(flow(self, argument).__await__(), None)

    async def sleep(self, delay: object) -> None:
        self._on_wait()

    until = sleep

    async def ask(self, to: None, request: int, kind: type, within: timedelta) -> SimpleNamespace:
        self._on_wait()
        return SimpleNamespace(value=request)

    async def all(self, *waits: Coroutine[None, None, Any]) -> list[Any]:
        try:
            return [await wait for wait in waits]
        finally:
            for wait in waits:
                wait.close()

    first = all


class _Marker:
    """Any decorator or field declaration. It has no effect."""

    def __getattr__(self, name: str) -> Self:
        if name.startswith("_"):
            raise AttributeError(name)
        return self

    def __call__(self, function: object = None, **options: object) -> object:
        return function if callable(function) else self


API: Final[dict[str, object]] = {
    **{each.__name__: each for each in (Command, Document, OrderedSet, Principal, Record, Table)},
    **dict.fromkeys(("anyone", "field", "latest", "on", "read"), _Marker()),
    "Event": Record,
    "Maybe": list,
    "Refused": Exception,
    "Tally": Cell,
    "Text": Cell,
}
"""The names that a program imports from `moot`."""
