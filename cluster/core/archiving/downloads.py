"""Objects that are wanted of the store. The pump hands them out, its owner reads them and tells what came of it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cluster.archive.objects import Download

Arrived = Callable[[Any, float], None]
"""Called with what `Download.decode` has made of the object, or with the error, and the present time."""


class Downloads:
    """Nothing is tried again here: whoever wants an object decides that."""

    def __init__(self) -> None:
        self.outgoing: list[Download] = []
        """What the owner takes and reads."""
        self._waiting: dict[tuple[str | None, str], list[Arrived]] = {}
        """By cluster and name. An answer may come late, when the same name is wanted of another cluster's archive."""

    def add(self, download: Download, arrived: Arrived) -> None:
        """Read an object. If it is on its way already, it comes once for all."""
        waiting = self._waiting.setdefault((download.cluster, download.name), [])
        if not waiting:
            self.outgoing.append(download)
        waiting.append(arrived)

    def drop(self, name: str, cluster: str | None = None) -> None:
        """Nobody waits for this any more. Whoever wants it next has it read anew: the first request may hang for minutes."""
        self._waiting.pop((cluster, name), None)

    def wants(self, download: Download) -> bool:
        """Whether somebody still waits for an object. Every thread may ask."""
        return (download.cluster, download.name) in self._waiting

    def take(self) -> list[Download]:
        """What is to be read now."""
        taken, self.outgoing = self.outgoing, []
        return taken

    def answered(self, download: Download, content: object, now_ms: float) -> None:
        """The store has answered. content: the object, decoded, or an exception."""
        for arrived in self._waiting.pop((download.cluster, download.name), ()):
            arrived(content, now_ms)
