"""Streams that anybody may open without a proof: they have few places, so that strangers cannot take those of users."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from cluster.http2.call import Call
from cluster.http2.status import StatusCode

PLACES: Final = 256


class UnauthenticatedStreamLimiter:
    """The places of one gateway. When all are taken, the oldest stream ends and its client may come back."""

    def __init__(self, places: int = PLACES) -> None:
        self._places = places
        self._taken: dict[asyncio.Timeout, None] = {}

    @contextlib.asynccontextmanager
    async def place(self, call: Call) -> AsyncIterator[None]:
        """Serve a stream in this block. Ends it with UNAVAILABLE when its place is needed."""
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._taken[limit] = None
                if len(self._taken) > self._places:
                    oldest = next(iter(self._taken))
                    del self._taken[oldest]
                    oldest.reschedule(0)
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            call.finish(StatusCode.UNAVAILABLE, "others want to ask without a token, too; ask again")
        finally:
            self._taken.pop(limit, None)
