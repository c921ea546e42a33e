"""The operations of a history, as clients observed them. They contain no positions, terms or timestamps from the cluster."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final

SHOWN_MAX: Final = 5


class Outcome(enum.StrEnum):
    """What a client learned about an operation. The values are Jepsen's completion types."""

    OK = "ok"
    FAILED = "fail"
    """It had no effect, and never will."""
    UNKNOWN = "info"
    """It may take effect at any time after its invocation, even after the client gave up, or never."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One append to a list, or one read of the whole list.

    began_ns, ended_ns: the time since the start of the run, on the monotonic clock that all clients share.
    element: the appended number, which is unique in its list, or None for a read.
    seen: the result of a successful read.
    error: the name of the error, if there was one.
    """

    client: int
    key: int
    began_ns: int
    ended_ns: int
    outcome: Outcome
    element: int | None = None
    seen: tuple[int, ...] = ()
    error: str = ""

    @property
    def kind(self) -> str:
        return "read" if self.element is None else "append"

    @property
    def response(self) -> str:
        """The outcome in words, or the end of the list that was read."""
        if self.outcome is not Outcome.OK:
            return f"{self.outcome.name.lower()} ({self.error})"
        if self.element is not None:
            return "ok"
        earlier = [f"{len(self.seen) - SHOWN_MAX} earlier"] if len(self.seen) > SHOWN_MAX else []
        return f"[{', '.join([*earlier, *map(str, self.seen[-SHOWN_MAX:])])}]"

    def __str__(self) -> str:
        request = "read" if self.element is None else f"append {self.element}"
        return f"{self.began_ns / 1e9:.4f} to {self.ended_ns / 1e9:.4f} s, client {self.client}: {request} -> {self.response}"
