"""The requests that callers without an account send over one connection: few are served at a time, and the others wait.

To refuse what is too many would break pages, which ask for all their files at once.

Invariant: a request begins only while the socket takes data, and the connection's `Backlog` has room for the answer. Requests
that wait for their body, and answers without an end, leave their place to others: `Unfinished` bounds those.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from cluster.http2.untaken import Backlog

SERVED_MAX: Final = 8
WAITING_BYTES_MAX: Final = 512 * 1024
"""Of the requests that have not begun. The newest ones beyond it are refused, and clients send them again."""


class Served(Protocol):
    """A request, or a call."""

    @property
    def answer_bytes(self) -> int:
        """What its answer counts until it is made."""
        ...

    @property
    def untaken_bytes(self) -> int:
        """How much of its answer waits for the client."""
        ...

    def begin(self) -> None:
        """It is served now."""
        ...


class Waiting(Served, Protocol):
    """A request that has not begun."""

    @property
    def held_bytes(self) -> int:
        """How much memory it takes."""
        ...

    def refuse(self) -> None:
        """It will not be served."""
        ...


class Line:
    """Of one connection. `go_on` must follow each change."""

    __slots__ = ("_answered", "_back", "_served", "_waiting", "_waiting_bytes", "backlog")

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self._served: set[Served] = set()
        self._answered: set[Served] = set()
        self._waiting: dict[Any, int] = {}
        self._waiting_bytes = 0
        self._back: dict[Served, None] = {}
        """Those that have a place of `Unfinished`. They come first, and are not refused."""

    def join(self, request: Waiting) -> None:
        """A request has come."""
        self._waiting[request] = 0
        self.weigh(request)

    def weigh(self, request: Waiting) -> None:
        """More of a request has come."""
        if request in self._waiting:
            self._waiting_bytes += request.held_bytes - self._waiting[request]
            self._waiting[request] = request.held_bytes

    def step_aside(self, request: Served) -> None:
        """A request waits for its body, or has an answer without an end."""
        self._served.discard(request)
        self.backlog.hold(request, 0)

    def come_back(self, request: Served) -> None:
        """A request has its body now, or a call its message."""
        self._back[request] = None

    def made(self, request: Served, *, is_wanted: bool) -> None:
        """Its answer is there, or a part of it; or there will be none."""
        self.backlog.hold(request, 0)
        if is_wanted:
            self._answered.add(request)

    def leave(self, request: Served) -> None:
        """The stream of a request is closed. An answer that is being made counts on, or to reset would be a way around."""
        self._served.discard(request)
        self._answered.discard(request)
        self._back.pop(request, None)
        self._waiting_bytes -= self._waiting.pop(request, 0)

    def go_on(self, *, socket_takes: bool) -> None:
        """Begin the requests for which there is room now."""
        backlog = self.backlog
        while True:
            backlog.hold(self, sum([request.untaken_bytes for request in self._answered]))
            request = next(iter(self._back or self._waiting), None)
            if request is None or not socket_takes or len(self._served) >= SERVED_MAX:
                break
            if not backlog.has_room(request.answer_bytes):
                break
            self.leave(request)
            self._served.add(request)
            backlog.expect(request, request.answer_bytes)
            request.begin()
        while self._waiting_bytes > WAITING_BYTES_MAX:
            newest = next(reversed(self._waiting))
            self.leave(newest)
            newest.refuse()
