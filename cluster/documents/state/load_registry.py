"""Records what a bundle creates while it loads, and the classes through which it names policies, for the privacy checks."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from cluster.documents.state.fields import FieldOptions


class Marker(NamedTuple):
    """A visibility marker: one result of `field.public`, `field.private` or `field.visible`.

    module, file, line: the location of the statement that created it. For a string annotation, the file is "<string>".
    """

    options: FieldOptions
    module: str
    file: str
    line: int


class Naming(NamedTuple):
    """A reference to a policy as an attribute of a document class, such as `Team.is_owner`."""

    cls: Any
    name: str

    def __str__(self) -> str:
        return f"{self.cls.__name__}.{self.name}"


@dataclass(slots=True)
class LoadRegistry:
    """An inventory of the privacy-relevant objects that a bundle created while it loaded.

    markers: the visibility markers.
    records: the Record classes.
    metadata: the `Annotated` metadata of the resolved types, each with the class that declares the annotation.
    namings: the ways in which the modules referred to each policy.
    """

    markers: list[Marker] = field(default_factory=list)
    records: list[type] = field(default_factory=list)
    metadata: list[tuple[object, type]] = field(default_factory=list)
    namings: dict[object, dict[Naming, None]] = field(default_factory=dict)


_CURRENT: Final[ContextVar[LoadRegistry | None]] = ContextVar("census", default=None)


@contextmanager
def taking_census() -> Iterator[LoadRegistry]:
    """Collect a census of the objects that are created within the block."""
    census = LoadRegistry()
    token = _CURRENT.set(census)
    try:
        yield census
    finally:
        _CURRENT.reset(token)


def note_marker(options: FieldOptions) -> None:
    """Record a marker, with the class-level or module-level statement that creates it directly or through function calls."""
    if (census := _CURRENT.get()) is None:
        return
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_flags & inspect.CO_OPTIMIZED:
        frame = frame.f_back
    location = ("", "", 1) if frame is None else (frame.f_globals.get("__name__", ""), frame.f_code.co_filename, frame.f_lineno)
    census.markers.append(Marker(options, *location))


def note_record(record: type) -> None:
    """Record a new Record class."""
    if (census := _CURRENT.get()) is not None:
        census.records.append(record)


def note_naming(policy: object, naming: Naming) -> None:
    """Record that a module read a policy from a class."""
    if (census := _CURRENT.get()) is not None:
        census.namings.setdefault(policy, {})[naming] = None


def namings_of(policy: object) -> list[Naming]:
    """Return the ways in which the bundle that is loading has referred to a policy."""
    census = _CURRENT.get()
    if census is None:
        return []
    return list(census.namings.get(policy, ()))


def note_metadata(metadata: Iterable[object], owner: type) -> None:
    """Record the metadata of an `Annotated`, which state types ignore."""
    if (census := _CURRENT.get()) is not None:
        census.metadata += [(each, owner) for each in metadata]
