"""Records the writes of replayed commands, to tell whether a value has been written since some point in a history.

The states before and after cannot tell, because a value may have been changed and changed back.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from cluster.documents.declaration.compatibility import field_source
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Renames
from cluster.documents.state.conversion import source_of, value_types
from cluster.documents.state.journal import Changes
from cluster.documents.state.patches.patch import same
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.tuples import FixedTupleType
from cluster.replay.timeline import value_at

_Path = tuple[str, ...]


class Writes:
    """The writes of consecutive commands that ran the same code."""

    def __init__(self, code: DocumentProgram) -> None:
        self.code = code
        self._touched: set[_Path] = set()
        """The paths at or below which something was written."""
        self._stored: dict[_Path, list[Any]] = {}
        """The JSON of the containers and records that were stored at each path, or None for a removal."""

    def add(self, changes: Changes) -> None:
        """Record the writes of a command."""
        for _, steps, kind, plain, _ in changes.operations:
            path = tuple(map(str, steps))
            if path[0].startswith("-"):
                continue
            self._touched.update(path[: end + 1] for end in range(len(path)))
            if kind is None or plain is None:
                self._stored[path] = [None]
            elif isinstance(plain, dict | list | tuple):
                self._stored.setdefault(path, []).append(kind.plain_to_json(plain))

    def has_written(self, path: Sequence[str], value: Any, present: DocumentProgram, renames: Renames) -> bool:
        """Whether a command wrote the field that has this path and value under the code `present`.

        Storing a whole record or container writes only those of its fields that differ from `value`.
        """
        own = self._own_path(path, present, renames)
        if own is None:
            return False
        if own in self._touched:
            return True
        held = (value_at(whole, own[end:]) for end in range(len(own)) for whole in self._stored.get(own[:end], ()))
        return any(not same(each, value) for each in held)

    def _own_path(self, path: Sequence[str], present: DocumentProgram, renames: Renames) -> _Path | None:
        """Return the path that a field of `present` has under this code, or None if this code lacks the field."""
        own = [field_source(self.code.declaration, present.declaration, path[0], renames)]
        if own[0] not in self.code.declaration.fields:
            return None
        old = self.code.declaration.fields[own[0]].type
        new = present.declaration.fields[path[0]].type

        for step in path[1:]:
            old = old.without_none
            new = new.without_none
            if isinstance(old, MembersType) and isinstance(new, MembersType):
                own.append(source_of(old, new, step, renames))
                if own[-1] not in old.fields:
                    return None
                old = old.fields[own[-1]]
                new = new.fields[step]
                continue

            parts = list(zip(value_types(old), value_types(new), strict=False))
            index = int(step) if isinstance(new, FixedTupleType) else 0
            if index >= len(parts):
                return None
            own.append(step)
            old, new = parts[index]
        return tuple(own)
