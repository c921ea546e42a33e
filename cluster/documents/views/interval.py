"""`Interval`: the commands between a viewer's position and the current one."""

from __future__ import annotations

from itertools import chain
from operator import attrgetter
from typing import Final

from cluster.documents.state import Changes, StateRoot
from cluster.documents.state.journal import fields_of
from cluster.documents.state.patches.patch import Patch
from cluster.documents.state.patches.trace import Trace, assignments_patch, trace_of

_operations: Final = attrgetter("operations")


class Interval:
    """The writes of a sequence of commands, with cached traces and patches. It is valid until the next command.

    fields: the names of the fields that were written.
    """

    __slots__ = ("_patches", "_root", "_traces", "changes", "fields")

    def __init__(self, root: StateRoot, changes: list[Changes]) -> None:
        self._root = root
        self.changes = changes
        self.fields = fields_of(chain.from_iterable(map(_operations, changes)))
        self._traces: dict[str, Trace] = {}
        self._patches: dict[tuple[str, bool], Patch] = {}

    def is_of(self, changes: list[Changes]) -> bool:
        """Whether this interval covers exactly these consecutive changes."""
        return len(changes) == len(self.changes) and changes[-1:] == self.changes[-1:]

    def trace(self, name: str) -> Trace:
        """The trace of a field."""
        if name not in self._traces:
            self._traces[name] = trace_of(self.changes, name)
        return self._traces[name]

    def patch(self, name: str, *, edits: bool) -> Patch:
        """Return the shared patch for viewers who see the whole field at both ends. edits: see `Trace.patch`."""
        patch = self._patches.get((name, edits))
        if patch is None:
            patch = assignments_patch(self.changes, name)
            if patch is None:
                patch = self.trace(name).patch((name,), self._root.type_of(name), self._root.raw(name), edits=edits)
            self._patches[name, edits] = patch
        return patch
