"""Runs: the compact encoding of many messages or replies in a session frame (`SendRun` and `ReplyRun` in documents.proto)."""

from __future__ import annotations

import enum
from typing import Final

from cluster.foundation.session.operations import Delta, Reply

RUN_MIN: Final = 4
"""The shortest run that saves time and space."""


class Runs(enum.IntEnum):
    """The runs that a peer supports.

    CONSECUTIVE: those of one document, which state only the numbers of their first item.
    COLUMNS: also those that state the numbers of each item.
    """

    NONE = 0
    CONSECUTIVE = 1
    COLUMNS = 2

    @classmethod
    def announced(cls, takes_runs: bool, takes_columns: bool) -> Runs:
        """Return the runs that the flags of `Open` or `Opened` announce."""
        if not takes_runs:
            return cls.NONE
        return cls.COLUMNS if takes_columns else cls.CONSECUTIVE


def end_of_successes(events: list[Reply | Delta], start: int) -> int:
    """Return the offset of the first event from `start` on that is not a successful reply, or the number of events."""
    for offset in range(start, len(events)):
        event = events[offset]
        if type(event) is not Reply or event.failure is not None:
            return offset
    return len(events)


def are_successes(events: list[Reply | Delta]) -> bool:
    """Whether the events are successful replies, and enough for a run."""
    return len(events) >= RUN_MIN and end_of_successes(events, 0) == len(events)


def is_constant(column: list[int] | list[str]) -> bool:
    """Whether all values of a column are equal. It must not be empty."""
    return column == column[:1] * len(column)


def is_consecutive(column: list[int]) -> bool:
    """Whether each number of a column is one higher than the previous one. It must not be empty."""
    return column == list(range(column[0], column[0] + len(column)))
