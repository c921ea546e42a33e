"""Random access to the states in a history.

Commands cannot be undone, so the cursor takes periodic checkpoints. To seek backward, it restores the last checkpoint before
the target and replays from there. This costs a bounded number of commands, however long the history is.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Any, Final

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Program
from cluster.replay.file import entry_end
from cluster.replay.verify import Difference, Replay, instance_in, reading
from cluster.shard.model.document import LiveDocument

__all__ = ["Cursor"]

RECORD_EVERY: Final = 250
"""The number of commands between two checkpoints. A checkpoint waits for the end of its log entry."""


class Cursor:
    """A seekable position in a document's history, with the document's state at that position.

    Commands may be appended to the history at any time.

    done: the number of commands that have run.
    """

    def __init__(self, exported: dict[str, Any]) -> None:
        self._commands: list[dict[str, Any]] = exported["commands"]
        self._replay = Replay(exported)
        self._records: list[tuple[int, bytes, Program | None, Difference | None]] = []
        """The checkpoints, as far as the cursor has advanced, each with the number of commands before it."""
        self.done = 0

    @property
    def instance(self) -> DocumentInstance | None:
        """The document at the cursor, or None if it does not exist at this position."""
        return instance_in(self._replay.live)

    @property
    def program(self) -> Program | None:
        """The code that the document runs at the cursor."""
        return self._replay.live.program

    def go_to(self, place: int) -> None:
        """Seek to the state after `place` commands.

        Raises InvalidRequest if the history is unreadable or does not start at the document's creation, and ReplayDiffers
        if that state depends on a command whose outcome differs from the log. The cursor can then still seek elsewhere.
        """
        assert 0 <= place <= len(self._commands)
        with reading():
            through = entry_end(self._commands, place)
        self._seek(through)
        self._seek(place)

    def _seek(self, place: int) -> None:
        with self._replay.checked(), reading():
            if not self._records:
                self._replay.begin()
                self._keep()
            if place < self.done:
                self._go_back(place)
            while self.done < place:
                self._replay.step(self._commands[self.done])
                self.done += 1
                if self.done >= self._records[-1][0] + RECORD_EVERY and entry_end(self._commands, self.done) == self.done:
                    self._keep()

    def _keep(self) -> None:
        live = self._replay.live
        self._records.append((self.done, live.record(), live.program if live.alive else None, self._replay.mismatch))

    def _go_back(self, place: int) -> None:
        number = bisect_right(self._records, place, key=lambda each: each[0]) - 1
        self.done, record, program, self._replay.mismatch = self._records[number]
        self._replay.close()
        self._replay.live = LiveDocument.load(self._replay.live.id, record, program)
