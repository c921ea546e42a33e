"""Gives each upload to a service as much time as its link needs.

The library times a download out when no bytes arrive. It cannot do the same for an upload, whose timeout runs until the
response begins, and it does not report an upload's progress. The kernel ends a connection whose peer stops taking bytes,
because the library enables keepalives and, on Linux, TCP_USER_TIMEOUT. The timeout here is for a service that takes an object
and then stays silent. It follows from the rate of the previous upload.

Invariant: an upload that times out gets `MARGIN` times as long on its next attempt, down to `RATE_MIN`.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final

SILENCE_S: Final = 60.0
"""How long a service may send nothing before a request fails."""
RATE_MAX: Final = 64 * 1024
"""The highest rate, in bytes per second, that an upload is expected to reach."""
RATE_MIN: Final = 1024
MARGIN: Final = 4
"""How many times slower than its predecessor an upload may be."""


class Pace:
    """An estimate of how long an upload may take."""

    def __init__(self) -> None:
        self._rate = float(RATE_MAX)

    def timeout_s(self, size: int) -> float:
        """Return the timeout for an object of this size."""
        return max(SILENCE_S, size / self._rate)

    def record(self, size: int, elapsed_s: float) -> None:
        """Record an upload that succeeded or timed out. A small object says nothing about the link's rate."""
        if size > RATE_MIN * SILENCE_S:
            allowed_s = max(MARGIN * elapsed_s, size / RATE_MAX)
            self._rate = max(RATE_MIN, size / allowed_s)


class PacedUploads:
    """The uploading half of the library's client, with a timeout for each object.

    client: a client whose timeout is `SILENCE_S`.
    connect: creates a client with another timeout, in seconds.
    """

    def __init__(self, client: Any, connect: Callable[[float], Any], pace: Pace) -> None:
        self._client = client
        self._connect = connect
        self._pace = pace

    def put(self, path: str, body: bytes, mode: str) -> Any:
        """Upload an object, and return the library's result. Raises the library's errors."""
        timeout_s = self._pace.timeout_s(len(body))
        client = self._connect(timeout_s) if timeout_s > SILENCE_S else self._client
        began_s = time.monotonic()
        try:
            result = client.put(path, body, mode=mode)
        except Exception:
            if time.monotonic() >= began_s + timeout_s:
                self._pace.record(len(body), timeout_s)
            raise
        self._pace.record(len(body), time.monotonic() - began_s)
        return result
