"""The quarantine of reads: views, policies, gates and exports that this process refuses to run for a while.

A read is not replicated, so a runaway read fails on this node alone. Without a quarantine it would cost the node its time limit
again for every viewer, change and retry. The pause doubles each time that the read is aborted again. New code has another name,
so a deployment ends it.

Invariant: no outcome of a command depends on the quarantine.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, Protocol, TypeVar

from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway

PAUSE_MS: Final = 10_000.0
PAUSE_MS_MAX: Final = 600_000.0
READS_MAX: Final = 4096
"""Reads in quarantine. Beyond that, the oldest is released."""
ALL_DOCUMENTS: Final = ""

Read = tuple[str, str, str]
"""A module of the code, whose name contains the code's hash; the document; and what runs, such as `view best`."""
Result = TypeVar("Result")


class ReadAborted(Exception):
    """A read was stopped, or refused by the quarantine. It shows nothing. Unlike an error of the author's code, this is not a
    function of the state, so it must not be cached.

    limit: `steps`, or as in `Runaway`. told: the author's line and the cause, for operators.
    """

    def __init__(self, limit: str, told: str) -> None:
        super().__init__(told)
        self.limit = limit
        self.told = told


class Host(Protocol):
    """What the quarantine needs of a node."""

    def now_ms(self) -> float:
        """Monotonic milliseconds."""
        ...

    def begin(self, read: Read) -> None:
        """A read begins, and may end the process."""
        ...

    def end(self) -> None:
        """The read has ended."""
        ...

    def report(self, read: Read, runaway: Runaway, pause_ms: float) -> None:
        """A read was interrupted."""
        ...


class _Pause(NamedTuple):
    until_ms: float
    length_ms: float
    limit: str
    told: str


class Quarantine:
    """The quarantine of one process. Without a host it has no clock, and refuses nothing."""

    __slots__ = ("_host", "_pauses")

    def __init__(self) -> None:
        self._host: Host | None = None
        self._pauses: dict[Read, _Pause] = {}

    def attach(self, host: Host) -> None:
        """Begin anew with this host."""
        self._host = host
        self._pauses = {}

    def detach(self, host: Host) -> None:
        """Stop using this host, if it is the present one."""
        if self._host is host:
            self._host = None

    def run(self, read: Read, action: Callable[[], Result]) -> Result:
        """Run author code that only reads. Raises ReadAborted if it is in quarantine, or raises Runaway."""
        host = self._host
        if host is not None:
            if self._pauses:
                self.check(read)
            host.begin(read)
        patience, METER.patience = METER.patience, 1.0  # apply makes exports, and may have turned the guard off for commands
        try:
            return action()
        except Runaway as runaway:
            aborted = ReadAborted(runaway.limit, runaway.told)
            if host is not None:
                host.report(read, runaway, self.add(read, aborted))
        finally:
            METER.patience = patience
            if host is not None:
                host.end()
        raise aborted  # outside of the handler, so that it does not keep the frames of the runaway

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
                raise ReadAborted(pause.limit, pause.told)
            if left_ms < -PAUSE_MS_MAX:
                del self._pauses[name]

    def add(self, read: Read, aborted: ReadAborted, pause_ms: float = 0.0) -> float:
        """Refuse a read for `pause_ms`; by default for twice as long as the last time. Returns the length of the pause."""
        if self._host is None:
            return 0.0
        last = self._pauses.pop(read, None)
        pause_ms = pause_ms or (PAUSE_MS if last is None else min(2 * last.length_ms, PAUSE_MS_MAX))
        if len(self._pauses) >= READS_MAX:
            del self._pauses[next(iter(self._pauses))]
        self._pauses[read] = _Pause(self._host.now_ms() + pause_ms, pause_ms, aborted.limit, aborted.told)
        return pause_ms


QUARANTINE: Final = Quarantine()
