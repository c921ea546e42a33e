"""A circuit breaker for reads: temporarily rejects views, policies, gates and exports that had to be interrupted.

Reads are not replicated, so a runaway read fails only on this node. Without a quarantine, it would run up to the time limit
again for every viewer, change and retry. The quarantine period doubles each time the read is aborted. Reads are identified by
their code's hash, so deploying new code ends the quarantine.

Invariant: no command's outcome depends on the quarantine.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, Protocol, TypeVar

from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway

PAUSE_MS: Final = 10_000.0
PAUSE_MS_MAX: Final = 600_000.0
READS_MAX: Final = 4096
"""Maximum number of quarantined reads. Beyond it, the oldest is released."""
ALL_DOCUMENTS: Final = ""

Read = tuple[str, str, str]
"""Identifies a read: a module name that contains the code's hash, the document, and the member, such as `view best`."""
Result = TypeVar("Result")


class ReadAborted(Exception):
    """Raised when a read is interrupted, or is rejected because it was interrupted recently (see `Quarantine`).

    The read produces no value. Unlike an error in author code, an aborted read is not determined by the document's state, so
    the abort must not be cached as the read's result.

    limit: the limit that was exceeded: `steps`, or one of the values of `Runaway.limit`.
    diagnostic: the author's source line and the cause, for operators.
    """

    def __init__(self, limit: str, diagnostic: str) -> None:
        super().__init__(diagnostic)
        self.limit = limit
        self.diagnostic = diagnostic


class Host(Protocol):
    """The node services that `Quarantine` depends on: a clock, crash tracking and reporting."""

    def now_ms(self) -> float:
        """Return the monotonic time in milliseconds."""
        ...

    def begin(self, read: Read) -> None:
        """Record that a read is starting, in case it crashes the process."""
        ...

    def end(self) -> None:
        """Record that the read has finished."""
        ...

    def report(self, read: Read, runaway: Runaway, pause_ms: float) -> None:
        """Report that a read was interrupted."""
        ...


class _Pause(NamedTuple):
    """The period for which `Quarantine` rejects one read, and the error that caused the rejection."""

    until_ms: float
    length_ms: float
    limit: str
    diagnostic: str


class Quarantine:
    """The set of reads that this process temporarily rejects because they exceeded a time or memory limit.

    Until a `Host` is attached, the quarantine has no clock and rejects nothing.
    """

    __slots__ = ("_host", "_pauses")

    def __init__(self) -> None:
        self._host: Host | None = None
        self._pauses: dict[Read, _Pause] = {}

    def attach(self, host: Host) -> None:
        """Attach a host and release all quarantined reads."""
        self._host = host
        self._pauses = {}

    def detach(self, host: Host) -> None:
        """Detach `host` if it is the current host."""
        if self._host is host:
            self._host = None

    def run(self, read: Read, action: Callable[[], Result]) -> Result:
        """Run read-only author code. Raises ReadAborted if the read is quarantined or raises Runaway."""
        host = self._host
        if host is not None:
            if self._pauses:
                self.check(read)
            host.begin(read)

        # Exports run during apply, which may have disabled the guard.
        patience = METER.patience
        METER.patience = 1.0
        try:
            return action()
        except Runaway as runaway:
            aborted = ReadAborted(runaway.limit, runaway.diagnostic)
            if host is not None:
                host.report(read, runaway, self.add(read, aborted))
        finally:
            METER.patience = patience
            if host is not None:
                host.end()
        raise aborted  # outside the `except` block, so that the error does not retain the runaway's frames

    def check(self, read: Read) -> None:
        """Raise ReadAborted if a read is in quarantine."""
        if self._host is None or not self._pauses:
            return
        for name in (read, (read[0], ALL_DOCUMENTS, read[2])):
            pause = self._pauses.get(name)
            if pause is None:
                continue
            left_ms = pause.until_ms - self._host.now_ms()
            if left_ms > 0:
                raise ReadAborted(pause.limit, pause.diagnostic)
            if left_ms < -PAUSE_MS_MAX:
                del self._pauses[name]

    def add(self, read: Read, aborted: ReadAborted, pause_ms: float = 0.0) -> float:
        """Quarantine a read for `pause_ms`, by default twice its previous period. Returns the period."""
        if self._host is None:
            return 0.0
        last = self._pauses.pop(read, None)
        pause_ms = pause_ms or (PAUSE_MS if last is None else min(2 * last.length_ms, PAUSE_MS_MAX))
        if len(self._pauses) >= READS_MAX:
            del self._pauses[next(iter(self._pauses))]
        self._pauses[read] = _Pause(self._host.now_ms() + pause_ms, pause_ms, aborted.limit, aborted.diagnostic)
        return pause_ms


QUARANTINE: Final = Quarantine()
