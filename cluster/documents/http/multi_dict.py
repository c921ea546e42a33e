"""`MultiDict`: the fields of a form or query, in which a name may be repeated.

Invariant: no read drops a value other than an empty string. Only the read of a repeated name fails, so a handler is not
affected by the names that it ignores.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypeVar

from cluster.documents.http.bad_request import BadRequest
from cluster.documents.meter import charge_items
from cluster.documents.state.errors import known_as

T = TypeVar("T")


class _Several(list[Any]):
    """The entry of a name without a single value. Code that bypasses the methods of `MultiDict` finds all values in it."""

    __slots__ = ()


@known_as("dict")
class MultiDict(dict[str, T]):
    """A dictionary of the fields of a form or query. Reading the value of a repeated name raises BadRequest: use `getlist`.

    If all values but the last are empty strings, as from a hidden input before a checkbox, the name has the last value.
    """

    __slots__ = ("_repeated",)

    def __init__(self, pairs: Iterable[tuple[str, T]] = ()) -> None:
        lists: dict[str, list[T]] = {}
        for name, value in pairs:
            lists.setdefault(name, []).append(value)
        super().__init__({name: _entry_of(values) for name, values in lists.items()})
        self._repeated = {name: values for name, values in lists.items() if len(values) > 1}

    def getlist(self, name: str, /) -> list[T]:
        """All values of a name, in the order in which they were sent. The list is empty if the name is missing."""
        if name not in self:
            return []
        values = self._repeated.get(name) or [self[name]]
        charge_items(len(values))
        return values.copy()

    def __getitem__(self, name: str, /) -> T:
        value = super().__getitem__(name)
        if isinstance(value, _Several):
            shown = ascii(name)  # `repr` depends on the Unicode version
            raise BadRequest(f"the request has {len(value)} values for {shown}: send one, or read all with getlist({shown})")
        return value

    def __iter__(self) -> Iterator[str]:
        # Python copies the entries of a dictionary without `__getitem__`, unless its class overrides this method.
        return super().__iter__()

    def get(self, name: str, default: Any = None, /) -> Any:
        """See dict.get."""
        if name not in self:
            return default
        return self[name]

    def pop(self, name: str, /, *default: Any) -> Any:
        """See dict.pop."""
        self.get(name)
        return super().pop(name, *default)

    def setdefault(self, name: str, default: Any = None, /) -> Any:
        """See dict.setdefault."""
        self.get(name)
        return super().setdefault(name, default)

    def popitem(self) -> tuple[str, T]:
        """See dict.popitem."""
        self._check_all()
        return super().popitem()

    def items(self) -> Any:
        """See dict.items."""
        self._check_all()
        return super().items()

    def values(self) -> Any:
        """See dict.values."""
        self._check_all()
        return super().values()

    def _check_all(self) -> None:
        charge_items(len(self._repeated))
        for name in self._repeated:
            self.get(name)


def _entry_of(values: list[Any]) -> Any:
    if all(value == "" for value in values[:-1]):
        return values[-1]
    return _Several(values)


def grouped(fields: Mapping[str, T]) -> dict[str, T | list[T]]:
    """Return the JSON form of fields, in which a repeated name has the list of its values."""
    if not isinstance(fields, MultiDict):
        return dict(fields)
    return {name: fields._repeated.get(name) or fields[name] for name in fields}


def ungrouped(fields: Mapping[str, T | list[T]]) -> Iterator[tuple[str, T]]:
    """Yield each name with each of its values. The inverse of `grouped`."""
    for name, given in fields.items():
        if isinstance(given, list):
            yield from ((name, value) for value in given)
        else:
            yield name, given
