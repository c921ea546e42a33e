"""The failed alarms, asks and messages of a document, as one command sees them through `ctx.due` and `ctx.cancel`.

Failures are outside the state (`cluster.shard.model.failed_commands`). The history therefore records those that a command has
seen, among its verdicts, which are its other input from outside.

Invariant: a command that is given only the failures that it has seen gets the same answers. No method takes steps.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

import msgspec

from cluster.documents.verdicts import Verdicts

_PREFIX: Final = "failed "
"""Marks a failure among verdicts. It cannot begin a source, because no space has a blank in its name."""


class Failed(NamedTuple):
    """An alarm, ask or message that has failed. A message has no handler."""

    time_ms: int
    id: str
    handler: str


class FailedWork:
    """The failures that a command has not withdrawn yet. They are indexed only if it asks.

    seen: the failures on which an answer has depended, as verdicts.
    """

    __slots__ = ("_by_handler", "_by_id", "_unindexed", "seen")

    def __init__(self, failures: Iterable[Failed]) -> None:
        self._unindexed: Iterable[Failed] | None = failures
        self._by_id: dict[str, Failed] = {}
        self._by_handler: dict[str, dict[str, Failed]] = {}
        self.seen: Verdicts = {}

    @classmethod
    def recorded_in(cls, verdicts: Verdicts) -> FailedWork | None:
        """Return the failures that a command of a history has seen, or None if it saw none. Raises ValueError."""
        recorded = [name.removeprefix(_PREFIX) for name in verdicts if name.startswith(_PREFIX)]
        if not recorded:
            return None
        return cls([msgspec.json.decode(each, type=Failed) for each in recorded])

    @property
    def is_indexed(self) -> bool:
        """Whether `index` has run, which must precede every question."""
        return self._unindexed is None

    def index(self, pending: Container[str]) -> None:
        """Index the failures, oldest first. An alarm that is still pending, such as a repeating one, stands for its failure."""
        for failed in sorted(self._unindexed or ()):
            if failed.id not in pending and failed.id not in self._by_id:
                self._by_id[failed.id] = failed
                self._by_handler.setdefault(failed.handler, {})[failed.id] = failed
        self._unindexed = None

    def time_ms(self, name: str, *, is_handler: bool) -> int | None:
        """Return when the alarm or ask with this ID failed, or the first of this handler. None if there is none."""
        failed = next(iter(self._matching(name, is_handler)), None)
        if failed is None or not failed.handler:
            return None
        self._see(failed)
        return failed.time_ms

    def cancel(self, name: str, *, is_handler: bool) -> int:
        """Remove the failure with this ID, or all of this handler, and return their number."""
        found = list(self._matching(name, is_handler))
        for failed in found:
            self._see(failed)
            self.discard(failed.id)
        return len(found)

    def discard(self, id: str) -> None:
        """Remove the failure with this ID, if there is one."""
        if (failed := self._by_id.pop(id, None)) is not None:
            del self._by_handler[failed.handler][id]

    def _matching(self, name: str, is_handler: bool) -> Iterable[Failed]:
        if is_handler:
            return self._by_handler.get(name, {}).values()
        return [self._by_id[name]] if name in self._by_id else []

    def _see(self, failed: Failed) -> None:
        self.seen[_PREFIX + msgspec.json.encode(failed).decode()] = True
