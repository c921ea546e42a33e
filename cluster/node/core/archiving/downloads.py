"""The queue of reads from the object store. The node core emits the requests, and its caller performs the I/O."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cluster.shard.archive.objects import Download

OnDownloaded = Callable[[Any, float], None]
"""A callback that receives the result of `Download.decode`, or the error, and the current time."""


class Downloads:
    """A queue of reads from the object store that merges concurrent requests for one object. Retries are up to the caller."""

    def __init__(self) -> None:
        self.outgoing: list[Download] = []
        """The requests that have not been taken yet."""
        self._waiting: dict[tuple[str | None, str], list[OnDownloaded]] = {}
        """The callbacks, by cluster and name. A late response must not satisfy a request to another cluster's archive."""

    def add(self, download: Download, arrived: OnDownloaded) -> None:
        """Request an object. If a request for it is already in flight, share that request's result."""
        waiting = self._waiting.setdefault((download.cluster, download.name), [])
        if not waiting:
            self.outgoing.append(download)
        waiting.append(arrived)

    def drop(self, name: str, cluster: str | None = None) -> None:
        """Cancel a request. The next `add` sends a new one, because the old request may hang for minutes."""
        self._waiting.pop((cluster, name), None)

    def wants(self, download: Download) -> bool:
        """Whether a request still has waiters. Safe to call from any thread."""
        return (download.cluster, download.name) in self._waiting

    def take(self) -> list[Download]:
        """Remove and return the requests to execute now."""
        taken = self.outgoing
        self.outgoing = []
        return taken

    def deliver(self, download: Download, content: object, now_ms: float) -> None:
        """Deliver the result of a request: the decoded object, or an exception."""
        for arrived in self._waiting.pop((download.cluster, download.name), ()):
            arrived(content, now_ms)
