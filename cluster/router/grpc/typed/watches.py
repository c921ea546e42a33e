"""Serves typed watches of documents and of queries. Each response has the whole view or result."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from functools import partial
from typing import Final

from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.router.backend import Backend
from cluster.router.grpc.typed.methods import MethodKind
from cluster.router.grpc.typed.scheduling import WatchPacer
from cluster.router.grpc.typed.translators import INLINE_BYTES_MAX, Translators, check_view
from cluster.router.sessions.delta_stream import follow

RESPONSE_COST_BYTES: Final = 1024
"""The fixed cost of a watch's response, as the amount of JSON that takes as long to translate."""


class Watch:
    """One typed watch. method, request: the name of its method, and its request, which selects the code of each response."""

    def __init__(
        self, translators: Translators, pacer: WatchPacer, kind: MethodKind, method: str, request: bytes, call: Call
    ) -> None:
        self._translators = translators
        self._pacer = pacer
        self._kind = kind
        self._method = method
        self._request = request
        self._call = call
        self._view = b""

    async def run(self, backend: Backend, operation: Operation) -> None:
        """Send whole views. Deltas that arrive during a write or a pause are coalesced, and the watch's credit bounds them."""
        waiting: deque[Reply | Delta] = deque()
        changes = []
        async with contextlib.aclosing(follow(backend, operation, waiting)) as stream:
            async for delta in stream:
                if delta.emitted or delta.body != b"[]":
                    changes.append(delta)
                del delta  # otherwise a full view stays in memory until the next change
                if not changes or (waiting and isinstance(waiting[0], Delta) and waiting[0].failure is None):
                    continue
                await self._send(operation, changes)
                changes = []

    async def _send(self, operation: Operation, changes: list[Delta]) -> None:
        """Send the changed view. Even a small one needs a thread, because a write wakes all watches at once."""
        check_view(max(len(each.body) for each in changes))
        translators = self._translators
        translator = await translators.load(operation.space, self._call, self._request)
        if self._kind is MethodKind.WATCH:
            translate = partial(translator.change, self._view, changes)
        else:
            translate = partial(translator.query_change, translator.rpc(self._kind, self._method), self._view, changes)

        size = len(self._view) + sum(each.credit_bytes for each in changes)
        thread = translators.small if size <= INLINE_BYTES_MAX else translators.large
        self._view, response = await thread.run(operation.space, operation.key, translate)
        check_view(len(self._view))

        await self._call.write(response)
        with self._pacer.pause(operation.space, size + RESPONSE_COST_BYTES) as pause_s:
            await asyncio.sleep(pause_s)
