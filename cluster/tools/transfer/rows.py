"""The rows of a user's own data, and the matching of their columns to the names that the code declares."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

from cluster.errors import InvalidPayload

KEY: Final = "key"
NESTED: Final = "fields"
"""The members of a row of the form {"key": ..., "fields": {...}}."""
BAD_BYTES: Final = "it has bytes that are invalid in the file's encoding"


class Cell(NamedTuple):
    """A cell of a CSV file."""

    text: str
    is_quoted: bool


class Row(NamedTuple):
    """A row and its first line. The values are `Cell`s or decoded JSON. A malformed row has none, but a `problem`."""

    line: int
    values: list[tuple[str, Any]]
    problem: str = ""


@lru_cache(maxsize=1024)
def fold_name(name: str) -> str:
    """Normalize a column's name, so that `First Name` matches `first_name`."""
    return re.sub(r"[\s_-]+", "", unicodedata.normalize("NFKC", name)).casefold()


def declared_name(name: str, declared: Collection[str]) -> str | None:
    """Return the declared name that equals `name` or, failing that, the only one that equals it after folding."""
    if name in declared:
        return name
    similar = [each for each in declared if fold_name(each) == fold_name(name)]
    return similar[0] if len(similar) == 1 else None


class Columns:
    """Maps the columns of one file to the key and to the declared names. An exact name always wins over a folded one.

    declared: whether each parameter or field is required, by name.
    mapped: the declared names that the user has chosen for columns.
    present: the file's columns, or at least those that are declared or named by an option.
    key_fills_field: whether the key beside `fields` is also the value of a field `key` that has a default.
    """

    def __init__(
        self, declared: dict[str, bool], key: str, ignored: Iterable[str], mapped: Mapping[str, str], present: Collection[str]
    ) -> None:
        self.key_fills_field = False
        self._declared = declared
        self._key = key
        self._ignored = tuple(ignored)
        self._mapped = mapped
        self._present = present
        self._required = {name for name, is_required in declared.items() if is_required}
        self.target = lru_cache(maxsize=1024)(self._target)
        self._is_key = lru_cache(maxsize=1024)(self._matches_key)
        self._is_ignored = lru_cache(maxsize=1024)(self._matches_ignored)

    def key_of(self, values: list[tuple[str, Any]]) -> Any:
        """Return the value in the key column, or None."""
        flattened = self._flatten(values)
        for name, value in flattened:
            if name == self._key:
                return value
        return next((value for name, value in flattened if self._is_key(name)), None)

    def match(self, values: list[tuple[str, Any]]) -> dict[str, Any]:
        """Return a row's values by declared name. Raises InvalidPayload, or KeyError with an unknown column."""
        flattened = self._flatten(values)
        matched: dict[str, Any] = {}
        envelope = {}

        for index, (column, value) in enumerate(flattened):
            name = self.target(column)
            if flattened is not values and column == KEY and index < len(values) - 1:
                envelope[name] = value  # the document's ID, which must not displace a member of `fields`
            elif name is not None:
                if name in matched:
                    raise InvalidPayload(f"{name} is given twice")
                matched[name] = value
            elif not ((self._is_key(column) and value == self.key_of(values)) or self._is_ignored(column)):
                raise KeyError(column)

        for name, value in envelope.items():
            if name is not None and (self._declared[name] or self.key_fills_field or KEY in self._mapped):
                matched.setdefault(name, value)

        if not matched.keys() >= self._required:
            missing = [name for name in self._declared if name in self._required and name not in matched]
            raise InvalidPayload(f"a value is required for {', '.join(missing)}")
        return matched

    def _flatten(self, values: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
        nested = dict(values).get(NESTED)
        if NESTED in self._declared or not isinstance(nested, dict):
            return values
        return [*(each for each in values if each[0] != NESTED), *nested.items()]

    def _target(self, column: str) -> str | None:
        """Return the declared name that a column supplies, if any."""
        chosen = declared_name(column, self._mapped)
        if chosen is not None and (chosen == column or chosen not in self._present):
            return declared_name(self._mapped[chosen], self._declared)
        name = declared_name(column, self._declared)
        is_displaced = column == self._key and (name in self._mapped.values() or (name != column and name in self._present))
        return None if is_displaced or self._is_ignored(column) else name

    def _matches_key(self, column: str) -> bool:
        if self._key in self._present and column in self._declared:
            return column == self._key
        return fold_name(column) == fold_name(self._key)

    def _matches_ignored(self, column: str) -> bool:
        is_declared = declared_name(column, self._declared) is not None
        return any(
            column == each or (fold_name(column) == fold_name(each) and not (is_declared and each in self._present))
            for each in self._ignored
        )
