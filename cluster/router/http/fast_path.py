"""The fast path for HTTP requests to documents, which needs no task and bypasses ASGI, like the one for unary gRPC calls.

It serves requests that have arrived completely and pass all checks. The ASGI application handles the rest: rejections,
incomplete bodies, and watches.

Invariant: the ASGI application would send the same response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from cluster.documents.http.requests import READ_METHODS, WRITE_METHODS
from cluster.foundation.http2.server.asgi import Exchange
from cluster.foundation.session.operations import Operation, Reply
from cluster.router.http.app import BLOB_PATH, HttpEdge, answer_to_error
from cluster.router.http.client_files import ICON
from cluster.router.http.date import date
from cluster.router.http.files import PATH as UPLOAD_PATH
from cluster.router.http.guard import Guard, Scope
from cluster.router.http.replies import Steps
from cluster.router.http.responses.errors import HttpResponse
from cluster.router.http.watch import asks_to_follow
from cluster.router.sessions.unary import UnaryCalls

_METHODS: Final = frozenset((*READ_METHODS, *WRITE_METHODS))


class FastPathHandler:
    """The fast-path handler that serves complete HTTP requests to documents without creating an asyncio task.

    guard, edge: the parts of the ASGI application whose checks and request logic it reuses.
    calls: the operation runner that `edge` uses.
    """

    def __init__(self, guard: Guard, edge: HttpEdge, calls: UnaryCalls) -> None:
        self._guard = guard
        self._edge = edge
        self._calls = calls

    def start(self, scope: Scope, body: bytes, exchange: Exchange) -> bool:
        """Try to serve a request. Returns False if the ASGI application must serve it instead."""
        path: str = scope["path"]
        is_other = path.startswith("/-/") or path == ICON or path.endswith(UPLOAD_PATH) or BLOB_PATH in path
        is_other = is_other or asks_to_follow(scope)
        if is_other or scope["method"] not in _METHODS or not self._guard.admits(scope, len(body)):
            return False
        steps = self._edge.steps(scope, body)
        try:
            operation = next(steps)
        except StopIteration as end:
            self._answer(scope, exchange, end.value)
            return True
        except Exception as error:
            self._answer(scope, exchange, answer_to_error(scope, error))
            return True
        assert isinstance(operation, Operation), "only a reply is compressed"
        if not self._guard.enter(scope, has_account=self._edge.knows(operation.principal)):
            return False

        began_s = asyncio.get_running_loop().time()
        parent = self._calls.traceparent_of(scope["headers"])

        def on_reply(reply: Reply) -> None:
            if reply.failure is not None:
                retry = partial(self._calls.run, operation, None, reply, began_s, parent=parent)
                rest = exchange.go_on(self._advance(scope, steps, retry, parent, exchange))
                rest.add_done_callback(lambda _: self._guard.leave(scope))
                return

            self._guard.leave(scope)
            try:
                step = steps.send(reply)
            except StopIteration as end:
                reply.payload = b""  # otherwise it stays in memory alongside the body until the end of this turn
                self._answer(scope, exchange, end.value)
            except Exception as error:
                self._answer(scope, exchange, answer_to_error(scope, error))
            else:
                exchange.go_on(self._advance(scope, steps, partial(self._edge.perform, step, parent), parent, exchange))

        if self._calls.start(operation, None, on_reply, parent):
            return True
        self._guard.leave(scope)
        return False

    async def _advance(
        self, scope: Scope, steps: Steps, pending: Callable[[], Awaitable[Any]], parent: str, exchange: Exchange
    ) -> None:
        """Finish a request that needs more than one attempt or step. pending: runs the step that `steps` has yielded."""
        try:
            answer = await self._edge.run(steps, await pending(), parent)
        except asyncio.CancelledError:
            # The client has disconnected and nothing awaits this task. A stored exception would keep the body alive until the
            # next garbage collection.
            return
        except Exception as error:
            answer = answer_to_error(scope, error)
        self._answer(scope, exchange, answer)

    def _answer(self, scope: Scope, exchange: Exchange, answer: HttpResponse) -> None:
        status, headers, body = answer
        exchange.answer(status, [*headers, *self._guard.headers(scope["path"], status, headers), (b"date", date())], body)
