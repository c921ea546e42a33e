"""Admission control for the unauthenticated requests on one connection: a few are served concurrently, and the rest are queued.

Rejecting the excess instead would break web pages, which request all their assets concurrently.

Invariant: a request starts only while the socket is writable and the connection's `Backlog` has capacity for the response. A
request that is waiting for its body or streaming its response gives up its slot; `RequestBudget` limits those.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from cluster.foundation.http2.server.response_budget import Backlog

SERVED_MAX: Final = 8
WAITING_BYTES_MAX: Final = 512 * 1024
"""The memory limit for queued requests. Above it, the newest are refused, and clients retry them."""


class AdmittedRequest(Protocol):
    """The interface of an HTTP request or gRPC call that occupies a slot in the admission queue (`AdmissionQueue`)."""

    @property
    def answer_bytes(self) -> int:
        """The size to reserve for the response until it is ready."""
        ...

    @property
    def untaken_bytes(self) -> int:
        """The bytes of the response that the client has not read yet."""
        ...

    def begin(self) -> None:
        """Start serving the request."""
        ...


class QueuedRequest(AdmittedRequest, Protocol):
    """The interface of a request that is waiting in the admission queue (`AdmissionQueue`) and can still be refused."""

    @property
    def held_bytes(self) -> int:
        """The memory that the request occupies."""
        ...

    def refuse(self) -> None:
        """Reject the request without serving it."""
        ...


class AdmissionQueue:
    """The admission queue for the unauthenticated requests on one connection.

    Call `go_on` after every change to the queued or running requests.
    """

    __slots__ = ("_answered", "_back", "_served", "_waiting", "_waiting_bytes", "backlog")

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self._served: set[AdmittedRequest] = set()
        self._answered: set[AdmittedRequest] = set()
        self._waiting: dict[Any, int] = {}
        self._waiting_bytes = 0
        self._back: dict[AdmittedRequest, None] = {}
        """Requests that `RequestBudget` already accounts for. They have priority and are never refused."""

    def join(self, request: QueuedRequest) -> None:
        """Enqueue a new request."""
        self._waiting[request] = 0
        self.weigh(request)

    def weigh(self, request: QueuedRequest) -> None:
        """Update the memory accounting of a queued request after more of it has arrived."""
        if request in self._waiting:
            self._waiting_bytes += request.held_bytes - self._waiting[request]
            self._waiting[request] = request.held_bytes

    def step_aside(self, request: AdmittedRequest) -> None:
        """Release the slot of a request that is waiting for its body or streaming its response."""
        self._served.discard(request)
        self.backlog.hold(request, 0)

    def come_back(self, request: AdmittedRequest) -> None:
        """Enqueue, with priority, a request whose body has arrived or a call whose message has arrived."""
        self._back[request] = None

    def release_reservation(self, request: AdmittedRequest, *, is_wanted: bool) -> None:
        """Release a request's reservation, because all or part of its response is ready, or because there will be none."""
        self.backlog.hold(request, 0)
        if is_wanted:
            self._answered.add(request)

    def leave(self, request: AdmittedRequest) -> None:
        """Remove a request whose stream has closed. Its reservation stays, or a client could bypass the limit with resets."""
        self._served.discard(request)
        self._answered.discard(request)
        self._back.pop(request, None)
        self._waiting_bytes -= self._waiting.pop(request, 0)

    def go_on(self, *, socket_takes: bool) -> None:
        """Start as many queued requests as the limits allow."""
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
