"""The plain requests that callers without an account send over one connection: few are served at a time, and the others wait.

A request of some bytes can have an answer of a megabyte, and nobody has to read it. To refuse what is too many would break
pages, which ask for all their files at once.

Invariant: no request begins while `SERVED_MAX` answers are being made or wait to be sent, or while the socket takes nothing.
Requests that wait for their body, and answers without an end, step aside: `Unfinished` bounds those.
"""

from __future__ import annotations

from typing import Final, Protocol

SERVED_MAX: Final = 8
WAITING_BYTES_MAX: Final = 512 * 1024
"""Of the requests that wait. The newest ones beyond it are refused, and clients send them again."""


class Waiting(Protocol):
    """A request that has not begun."""

    @property
    def held_bytes(self) -> int:
        """How much memory it takes."""
        ...

    def begin(self) -> None:
        """It is served now."""
        ...

    def refuse(self) -> None:
        """It will not be served."""
        ...


class Line:
    """Of one connection."""

    __slots__ = ("_served", "_waiting")

    def __init__(self) -> None:
        self._served: set[Waiting] = set()
        self._waiting: dict[Waiting, None] = {}

    def join(self, request: Waiting) -> None:
        """A request has come. `go_on` must follow."""
        self._waiting[request] = None

    def leave(self, request: Waiting) -> None:
        """A request is over, or steps aside. `go_on` must follow."""
        self._served.discard(request)
        self._waiting.pop(request, None)

    def come_back(self, request: Waiting) -> None:
        """A request that has stepped aside goes on."""
        self._served.add(request)

    def go_on(self, *, socket_takes: bool) -> None:
        """Begin the requests for which there is room now."""
        waiting = self._waiting
        while waiting and socket_takes and len(self._served) < SERVED_MAX:
            request = next(iter(waiting))
            del waiting[request]
            self._served.add(request)
            request.begin()
        held = sum([request.held_bytes for request in waiting])
        while held > WAITING_BYTES_MAX:
            newest, _ = waiting.popitem()
            held -= newest.held_bytes
            newest.refuse()
