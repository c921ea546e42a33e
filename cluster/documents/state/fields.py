"""`FieldOptions`: the field options that `field.public(...)`, `field.private(...)` and `field.visible(...)` return."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.stored_formats.rules import DECLARATION_CHECKS, EXTENDED_FIELD_TYPES

WINDOW_ROWS_MAX: Final = 1_000
"""The default limit on the number of rows that a viewer may request in a window."""


def check_option(name: str, value: object, fits: bool, form: str) -> None:
    """Raise a TypeError that shows the expected `form` unless the option is valid. Bundle format 1 is not checked."""
    if not fits and METER.semantics >= DECLARATION_CHECKS:
        raise TypeError(f"{name}={getattr(value, '__name__', None) or repr(value)} is invalid: write {form}")


class _Absent:
    """The sentinel for "no default". None cannot be the sentinel, because it is a valid default."""

    def __repr__(self) -> str:
        return "ABSENT"


ABSENT = _Absent()


@dataclass(slots=True, frozen=True)
class Window:
    """The subset of a table's rows that a view includes.

    latest: the number of rows. The view includes the newest of the rows that the viewer may see.
    at_most: the largest number of rows that a viewer may request instead of `latest`.
    """

    latest: int
    at_most: int


def latest(count: int, *, at_most: int | None = None) -> Window:
    """Limits the rows of a table that viewers receive to the newest `count`: `field.public(window=latest(50))`. Raises
    ValueError unless `count` is between 1 and `at_most`.

    at_most: the maximum number of rows that a viewer may request instead of `count`. Defaults to 1,000, or `count` if that is
    larger.
    """
    check_option("latest", count, type(count) is int, "the number of rows, such as latest(50)")
    check_option(
        "at_most", at_most, at_most is None or type(at_most) is int, "the maximum number of rows that a viewer may request"
    )
    most = max(count, WINDOW_ROWS_MAX) if at_most is None else at_most
    if not 1 <= count <= most:
        raise ValueError("the size of a window must be between 1 and at_most")
    return Window(count, most)


@dataclass(slots=True, frozen=True)
class FieldOptions:
    """The right-hand side of a field declaration such as `title: str = field.public("")`.

    default: the default value, or ABSENT.
    visibility: "private", "public" or the author's policy.
    key: the key field of a Table's rows.
    index: the indexed fields of a Table's rows.
    window: the rows of a Table that a viewer sees.
    add: the policy that decides which clients may add to a Tally.
    was: the field's name in the previous version.
    options: any other options.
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
    """Return the default of a declaration. Raises TypeError for dataclass options that would have no effect.

    `dataclasses.field(default_factory=list)` is accepted too: one call suffices, because each document and record gets a copy.
    """
    if not isinstance(value, dataclasses.Field) or METER.semantics < EXTENDED_FIELD_TYPES:
        return value
    if not (value.init and value.repr and value.compare):
        raise TypeError("dataclasses.field can only set a default here: write `= []`, or omit its other options")
    if value.default_factory is not dataclasses.MISSING:
        return value.default_factory()
    return ABSENT if value.default is dataclasses.MISSING else value.default
