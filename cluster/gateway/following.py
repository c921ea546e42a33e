"""Follows one document for a client whose connection has flow control of its own: gRPC's `Watch`, and Server-Sent Events."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from typing import Final

from cluster.gateway.backend import Backend
from cluster.gateway.grpc_errors import FailedCall
from cluster.session.operations import Delta, Operation, Reply

_WATCH_ID: Final = 1


async def follow(backend: Backend, operation: Operation) -> AsyncGenerator[Delta]:
    """The deltas of a watch. Their credit is granted again when the caller has written them and asks for more.

    Raises FailedCall when the watch ends.
    """
    operation.id = _WATCH_ID
    arrived = asyncio.Event()
    waiting: deque[Reply | Delta] = deque()

    def deliver(batch: list[Reply | Delta]) -> None:
        waiting.extend(batch)
        arrived.set()

    stream = backend.open(deliver, operation.principal)
    try:
        stream.submit([operation])
        while True:
            await arrived.wait()
            arrived.clear()
            written = 0
            for _ in range(len(waiting)):
                event = waiting.popleft()
                if event.failure is not None:
                    raise FailedCall(event.failure)
                if isinstance(event, Delta):
                    yield event
                    written += event.credit_bytes
                del event  # or a whole view would stay until the next change
            if written:
                stream.grant(_WATCH_ID, written)
    finally:
        stream.close()
