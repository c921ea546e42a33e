"""Decides which translation runs next, and how often a watch may ask for one. It has no clock and does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Generic, TypeVar

from cluster.errors import Overloaded

QUEUE_BYTES_MAX: Final = 64 * 1024 * 1024
WATCH_BYTES_PER_S: Final = 1024 * 1024
"""How much JSON all watches of a gateway translate, which takes about a tenth of a core."""
JobT = TypeVar("JobT")


class FairQueue(Generic[JobT]):
    """A round-robin queue over spaces, and over the documents of each space. A job stays first until it is removed.

    Invariant: a space grows only up to the room that is still free, so it cannot fill more than half of the queue.
    """

    def __init__(self) -> None:
        self._spaces: dict[str, dict[str, dict[JobT, int]]] = {}
        self._bytes: Counter[str] = Counter()

    @property
    def first(self) -> JobT | None:
        """The job whose turn it is."""
        if not self._spaces:
            return None
        documents = next(iter(self._spaces.values()))
        jobs = next(iter(documents.values()))
        assert jobs, "a document leaves the queue with its last job"
        return next(iter(jobs))

    def add(self, space: str, key: str, job: JobT, size: int) -> None:
        """Queue a job. Raises Overloaded, but never for a size of 0."""
        if size and self._bytes[space] + size > QUEUE_BYTES_MAX - self._bytes.total() - size:
            raise Overloaded(f"too many large typed calls to {space}", retry_after_ms=100, limit="typed_queue_bytes_max")
        self._bytes[space] += size
        self._spaces.setdefault(space, {}).setdefault(key, {})[job] = size

    def remove(self, space: str, key: str, job: JobT) -> None:
        """Remove a finished or canceled job. If it had its turn, its space and document go to the back."""
        documents = self._spaces[space]
        if job == self.first:
            self._spaces[space] = self._spaces.pop(space)
            documents[key] = documents.pop(key)
        self._bytes[space] -= documents[key].pop(job)
        if not documents[key]:
            del documents[key]
        if not documents:
            assert self._bytes[space] == 0, "each job returns the bytes that it was charged"
            del self._spaces[space]
            del self._bytes[space]


class WatchPacer:
    """A rate limiter that divides WATCH_BYTES_PER_S equally among the busy spaces, and then among their busy watches."""

    def __init__(self) -> None:
        self._pausing: Counter[str] = Counter()

    @contextmanager
    def pause(self, space: str, size: int) -> Iterator[float]:
        """Count a watch as busy, and yield how many seconds it must wait after translating `size` bytes."""
        self._pausing[space] += 1
        try:
            yield size * len(self._pausing) * self._pausing[space] / WATCH_BYTES_PER_S
        finally:
            self._pausing[space] -= 1
            if not self._pausing[space]:
                del self._pausing[space]
