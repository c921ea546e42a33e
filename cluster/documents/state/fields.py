"""The options of a declared field: `field.public(...)`, `field.private(...)` and `field.visible(...)` return
`FieldOptions`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from cluster.documents.meter import METER

WINDOW_ROWS_MAX: Final = 1_000
"""Most rows that a viewer may ask a window for, unless the declaration says less."""


def check_option(name: str, value: object, fits: bool, form: str) -> None:
    """Raise TypeError, which says what to write, unless the argument of a declaration fits. Not for code of format 1."""
    if not fits and METER.semantics >= 2:
        raise TypeError(f"{name}={getattr(value, '__name__', None) or repr(value)} does not fit: write {form}")


class _Absent:
    """The mark for "no default". None cannot be the mark, because it is a default."""

    def __repr__(self) -> str:
        return "ABSENT"


ABSENT = _Absent()


@dataclass(slots=True, frozen=True)
class Window:
    """The rows of a table that a viewer is shown: the `latest` of those that it may see.

    at_most: the most that a viewer may ask for instead.
    """

    latest: int
    at_most: int


def latest(count: int, *, at_most: int | None = None) -> Window:
    """A window of the `count` newest rows of a table: `latest(50)`. Raises ValueError for a count out of range.

    at_most: the most rows that a viewer may request. Defaults to 1,000, or `count` if that is larger.
    """
    check_option("latest", count, type(count) is int, "the number of rows, such as latest(50)")
    check_option("at_most", at_most, at_most is None or type(at_most) is int, "the most rows that a viewer may ask for")
    most = max(count, WINDOW_ROWS_MAX) if at_most is None else at_most
    if not 1 <= count <= most:
        raise ValueError("a window shows at least one row, and no more than at_most")
    return Window(count, most)


@dataclass(slots=True, frozen=True)
class FieldOptions:
    """The right-hand side of a declaration: `title: str = field.public("")`.

    default: ABSENT when there is none. visibility: "private", "public" or the author's policy.
    key: the field of a Table's rows that names them. index: the fields of its rows that can be looked up by value.
    window: how much of a Table a viewer is shown. add: who may add to a Tally from outside.
    was: the field's name in the previous version. options: anything else.
    """

    default: Any = ABSENT
    visibility: Any = "private"
    key: str | None = None
    was: str | None = None
    options: tuple[tuple[str, Any], ...] = ()
    index: tuple[str, ...] = ()
    window: Window | None = None
    add: Callable[..., bool] | None = None


def default_in(value: Any) -> Any:
    """The default that a declaration gives by its value: also by `dataclasses.field(default_factory=list)`, because each
    document and record gets a copy. Raises TypeError for options of dataclasses that would have no effect.
    """
    if not isinstance(value, dataclasses.Field) or METER.semantics < 2:
        return value
    if not (value.init and value.repr and value.compare):
        raise TypeError("dataclasses.field can only give a default here: write `= []`, or leave out its other options")
    if value.default_factory is not dataclasses.MISSING:
        return value.default_factory()
    return ABSENT if value.default is dataclasses.MISSING else value.default
