"""Random access to the states in a history.

Commands cannot be undone, so the cursor takes periodic checkpoints. To seek backward, it restores the last checkpoint before
the target and replays from there. This costs a bounded number of commands, however long the history is.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Program
from cluster.replay.verify import Difference, Replay, instance_in, reading
from cluster.shard.model.document import LiveDocument

__all__ = ["Cursor"]

RECORD_EVERY: Final = 250
"""The number of commands between two checkpoints."""


class Cursor:
    """A seekable position in a document's history, with the document's state at that position.

    Commands may be appended to the history at any time.

    done: the number of commands that have run.
    """

    def __init__(self, exported: dict[str, Any]) -> None:
        self._commands: list[dict[str, Any]] = exported["commands"]
        self._replay = Replay(exported)
        self._records: list[tuple[bytes, Program | None, Difference | None]] = []
        """The checkpoints after 0, 250, 500, ... commands, as far as the cursor has advanced."""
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
        with self._replay.checked(), reading():
            if not self._records:
                self._replay.begin()
                self._keep()
            if place < self.done:
                self._go_back(place // RECORD_EVERY)
            while self.done < place:
                self._replay.step(self._commands[self.done])
                self.done += 1
                if self.done == RECORD_EVERY * len(self._records):
                    self._keep()

    def _keep(self) -> None:
        live = self._replay.live
        self._records.append((live.record(), live.program if live.alive else None, self._replay.mismatch))

    def _go_back(self, number: int) -> None:
        record, program, self._replay.mismatch = self._records[number]
        self._replay.close()
        self._replay.live = LiveDocument.load(self._replay.live.id, record, program)
        self.done = RECORD_EVERY * number
