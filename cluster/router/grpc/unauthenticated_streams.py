"""A limit on the streams that need no credentials, so that unauthenticated clients cannot displace the calls of users."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from cluster.foundation.http2.server.call import Call
from cluster.foundation.http2.status import StatusCode

PLACES: Final = 256


class UnauthenticatedStreamLimiter:
    """A gateway's limit on the number of streams that need no credentials.

    At the limit, it ends the oldest such stream. That stream's client may retry.
    """

    def __init__(self, slots: int = PLACES) -> None:
        self._slots = slots
        self._taken: dict[asyncio.Timeout, None] = {}

    @contextlib.asynccontextmanager
    async def hold_slot(self, call: Call) -> AsyncIterator[None]:
        """Hold a slot while the block serves a stream. If the stream is evicted, the call ends with UNAVAILABLE."""
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._taken[limit] = None
                if len(self._taken) > self._slots:
                    oldest = next(iter(self._taken))
                    del self._taken[oldest]
                    oldest.reschedule(0)
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            call.finish(StatusCode.UNAVAILABLE, "too many unauthenticated streams; retry the call")
        finally:
            self._taken.pop(limit, None)
