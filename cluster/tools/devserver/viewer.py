"""Server-side subscriptions for programs that watch a document through `/api/live` instead of the browser client."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import msgspec

from cluster.documents.runtime import OpenAsk
from cluster.errors import ClusterError, InvalidArguments, InvalidRequest
from cluster.simulate.connection import Connection, Screen

EVENTS_KEPT_MAX: Final = 50


class Viewer:
    """One principal's subscription to a document on the development node, which `/api/live` streams to HTTP clients.

    revision: increases whenever there is a change to send.
    readers: the number of streams that are using this viewer.
    arguments: the arguments for view methods and table windows.
    asks: the document's open asks to this principal, oldest first.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arguments: dict[str, Any] = {}
        self.asks: list[OpenAsk] = []
        self.screen: Screen = connection.watch()
        self.revision = 1
        self.readers = 0
        self.patch: list[dict[str, Any]] | None = None
        self.events: deque[tuple[int, dict[str, Any]]] = deque(maxlen=EVENTS_KEPT_MAX)
        self._counted = 0
        self._ended: Exception | None = None

    def collect(self, asks: list[OpenAsk]) -> None:
        """Process the updates that have arrived since the last call. `asks` is the current list of open asks."""
        screen = self.screen
        changed = bool(screen.patches) or bool(screen.events) or screen.ended is not self._ended
        if screen.patches:
            self.patch = screen.patches[-1]
        for event in screen.events:
            self._counted += 1
            self.events.append((self._counted, {"name": event.name, "value": event.value, "position": str(event.position)}))
        screen.patches.clear()
        screen.received.clear()
        screen.events.clear()
        self._ended = screen.ended
        self.revision += changed or asks != self.asks
        self.asks = asks

    def watch_again(self) -> None:
        """Restart the watch if it has ended, since the document may now exist or the gate may now admit the principal."""
        if self.screen.ended is not None:
            if isinstance(self.screen.ended, InvalidArguments):
                self.arguments = {}  # the new code no longer has these views
            self.screen = self.connection.watch(self.encode_arguments())

    def look(self, arguments: dict[str, Any]) -> None:
        """Replace all arguments for views and windows. Raises InvalidArguments, in which case nothing changes."""
        if self.screen.ended is None:
            self.screen.show(arguments)
        self.arguments = arguments
        self.revision += 1

    def encode_arguments(self) -> bytes:
        return msgspec.json.encode(self.arguments) if self.arguments else b""

    def state(self) -> dict[str, Any]:
        """Return the principal's current view, asks and events as JSON."""
        screen = self.screen
        ended = screen.ended
        return {
            "view": screen.view if ended is None else None,
            "position": str(screen.position) if ended is None and screen.position is not None else None,
            "patch": self.patch if ended is None else None,
            "ended": error_body(ended) if ended is not None else None,
            "arguments": self.arguments,
            "asks": shown_asks(self.asks),
            "events": [{"number": number, **event} for number, event in self.events],
        }


def shown_asks(asks: list[OpenAsk]) -> list[dict[str, Any]]:
    """Convert open asks to JSON, oldest first."""
    return [
        {"ask": ask.id, "handler": ask.handler, "request": msgspec.json.decode(ask.request), "due_ms": ask.due_ms}
        for ask in asks
    ]


def error_body(error: Exception, frames: str = "") -> dict[str, Any]:
    """Convert an error to JSON."""
    if not isinstance(error, ClusterError):
        error = InvalidRequest(str(error))
    body: dict[str, Any] = {"reason": error.reason, "message": error.message, "details": error.details}
    return body | ({"frames": frames} if frames else {})
