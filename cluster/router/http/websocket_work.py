"""The `Work` stream of a WebSocket session, which leases asks to a worker that has no gRPC. See `frames.py` for the frames."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cluster.errors import ClusterError
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.router.auth.identity import Caller
from cluster.router.backend import Backend
from cluster.router.grpc.worker_leases import Worker
from cluster.router.grpc_errors import internal_failure
from cluster.router.sessions import frames
from cluster.v1 import documents_pb2 as wire


def failure_frame(failure: Failure) -> bytes:
    """Encode the frame that ends a `Work` stream."""
    return b'{"work":{"error":%b}}' % frames.encode_error(failure)


class WebSocketWork:
    """A `WorkStream` on a WebSocket, and the task that serves it.

    It needs no flow control of its own: a connection that is not writable is not read, so its worker finishes no asks.

    send: writes a text frame.
    """

    def __init__(self, backend: Backend, caller: Caller, peer: str, send: Callable[[bytes], None]) -> None:
        self._peer = peer
        self._send = send
        self._requests: asyncio.Queue[wire.WorkRequest | None] = asyncio.Queue()
        self._task = asyncio.ensure_future(self._serve(Worker(backend, caller, self)))

    async def _serve(self, worker: Worker) -> None:
        try:
            await worker.run()
        except ClusterError as error:
            self._send(failure_frame(failure_of(error)))
        except Exception as error:
            self._send(failure_frame(internal_failure(error, "a worker over a WebSocket")))

    def take(self, request: wire.WorkRequest | None) -> None:
        """Queue a message from the worker. None ends the stream, and releases its asks."""
        if not self._task.done():
            self._requests.put_nowait(request)

    def peer(self) -> str:
        """See WorkStream."""
        return self._peer

    def expect_silence(self) -> None:
        """Do nothing: the WebSocket has its own keepalive."""

    async def read(self) -> wire.WorkRequest | None:
        """See WorkStream."""
        return await self._requests.get()

    async def write(self, message: wire.WorkResponse) -> None:
        """See WorkStream."""
        self._send(b'{"work":%b}' % frames.encode_message(message))
