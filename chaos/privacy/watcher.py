"""A low-level watch on its own stream. Unlike a client library, it lets a test control credit and resumption."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from cluster.documents.state import apply_patch
from cluster.foundation.session.operations import CREDIT_BYTES_MAX, Delta, Kind, Operation, Reply
from cluster.simulate import Simulation

WATCH: Final = 1
"""The id of the watch on its stream."""
NOWHERE: Final = (0, -1)
"""The position with which a watch requests a full view."""


class Watcher:
    """A watch on a simulated node, for which a privacy test decides when to grant flow-control credit and when to resume.

    Its methods only submit operations and do not run the node, so several calls can arrive in one batch.

    endings: the reasons for which the watch may fail, or None for any.
    view: the view built from all deltas, or None until a full view has arrived.
    position: the view's epoch and index.
    deltas: the deltas received since the watch was last opened.
    history: all deltas, including those of earlier streams.
    """

    def __init__(self, subject: Simulation, who: str, endings: tuple[str, ...] | None = ("PERMISSION_DENIED",)) -> None:
        self.who = who
        self.endings = endings
        self.view: Any = None
        self.position: tuple[int, int] = NOWHERE
        self.deltas: list[Delta] = []
        self.history: list[Delta] = []
        self.arguments = b""
        self.is_open = False
        self._subject = subject
        self._stream = 0
        self._version = 0
        self._last_id = WATCH

    def open(self, credit_bytes: int = CREDIT_BYTES_MAX) -> None:
        """Open the watch, or resume it from its current position."""
        self.drop()
        self._stream = self._subject.node.open_stream(self._take)
        self.is_open, self.deltas = True, []
        operation = self._operation(WATCH, Kind.WATCH, self.arguments)
        operation.epoch, operation.index = self.position
        operation.credit, operation.version = credit_bytes, self._version
        self._subject.node.submit(self._stream, [operation], [])

    def drop(self) -> None:
        """Break the stream."""
        if self._stream:
            self._subject.node.close_stream(self._stream)
        self._stream, self.is_open = 0, False

    def grant(self) -> None:
        """Grant the watch the maximum credit."""
        self._subject.node.submit(self._stream, [], [(WATCH, CREDIT_BYTES_MAX)])

    def show(self, arguments: object) -> None:
        """Change the arguments of views and windows."""
        if self.is_open:
            self.arguments = msgspec.json.encode(arguments)
            self._version += 1
            self._about_watch(Kind.ARGUMENTS, self.arguments)

    def present(self, value: object) -> None:
        """Set the presence of this connection."""
        if self.is_open:
            self._about_watch(Kind.PRESENT, msgspec.json.encode(value))

    def _about_watch(self, kind: Kind, payload: bytes) -> None:
        self._last_id += 1
        operation = self._operation(self._last_id, kind, payload)
        operation.watch, operation.version = WATCH, self._version * (kind is Kind.ARGUMENTS)
        self._subject.node.submit(self._stream, [operation], [])

    def _operation(self, number: int, kind: Kind, payload: bytes) -> Operation:
        return Operation(number, kind, self._subject.space, self._subject.key, self.who, payload=payload)

    def _take(self, events: list[Reply | Delta]) -> None:
        for event in events:
            if event.failure is not None:
                is_expected = self.endings is None or event.failure.reason in self.endings
                assert is_expected, f"the watch of {self.who} failed: {event.failure}"
                self.is_open = False
            elif isinstance(event, Delta):
                body = msgspec.json.decode(event.body)
                if event.reset or self.view is not None:
                    self.view = body if event.reset else apply_patch(self.view, body)
                self.position = (event.epoch, event.index)
                self.deltas.append(event)
                self.history.append(event)
