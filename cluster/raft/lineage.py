"""The lineage of a Raft log: the points at which it forked from earlier histories, and the branch that began at each.

A quorum-loss recovery or a restore continues from a log that may be missing committed entries. From that index, the *fork*, two
histories exist. Each is a numbered branch, called a *timeline*, as in PostgreSQL.
A log that has never forked is in timeline 0.

    timeline 0            1 ─────── 24 25 ─────── 60        abandoned from 25 on
    timeline 1780000000                └ 25 ─── 40          abandoned too: its only replica was lost
    timeline 1780000900       └ 12 ──────────────── 75      recovered from an older replica

Every survivor stores a timeline's number before the timeline begins, and later recoveries exceed the stored numbers. All of
those nodes may be lost too, so a new number is also at least the current time (`next_timeline`). Releases up to 0.3
numbered timelines consecutively and did not store the numbers, so a fork without a number takes the next one.

Invariant: fork indexes and timeline numbers both increase along a lineage.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from cluster.errors import InvalidRequest
from cluster.ids import LogIndex

TIMELINE_MAX: Final = 9_000_000_000
"""The highest timeline number: the year 2255 in Unix seconds. Epochs are a million times it and must stay below 2**53."""
TIMELINES_PROTOCOL_VERSION: Final = 4
"""The first peer protocol version with timeline numbers. Older nodes ignore them and would compute different epochs."""


@dataclass(frozen=True, slots=True)
class Lineage:
    """The points at which a recovery or restore began a new timeline of a Raft log, oldest first.

    A timeline is a numbered branch of the log, and the point at which it begins is called a fork.

    forks: the first index of each timeline after timeline 0.
    timelines: the numbers of those timelines. Trailing numbers are omitted as long as each of them equals the previous number
    plus one.
    """

    forks: tuple[LogIndex, ...] = ()
    timelines: tuple[int, ...] = ()

    @property
    def timeline(self) -> int:
        """The number of the current timeline."""
        return (self.timelines[-1] if self.timelines else 0) + len(self.forks) - len(self.timelines)

    @property
    def fork(self) -> LogIndex:
        """The index at which the current timeline began, or 0 for timeline 0."""
        return self.forks[-1] if self.forks else LogIndex(0)

    @property
    def numbers(self) -> tuple[int, ...]:
        """The number of the timeline that began at each fork."""
        counted = len(self.forks) - len(self.timelines)
        return (*self.timelines, *range(self.timeline - counted + 1, self.timeline + 1))

    @property
    def parent(self) -> Lineage:
        """The lineage of the timeline from which the current one forked."""
        return _build_lineage(self.forks[:-1], self.numbers[:-1])

    def until(self, index: int) -> Lineage:
        """Return the lineage as of a log index."""
        count = bisect_right(self.forks, index)
        return self if count == len(self.forks) else _build_lineage(self.forks[:count], self.numbers[:count])

    def includes(self, timeline: int, index: int) -> bool:
        """Whether this history passes through `timeline` and has not yet forked from it at `index`."""
        return timeline in (0, *self.numbers) and self.until(index).timeline <= timeline

    def with_fork(self, index: LogIndex, timeline: int = 0) -> Lineage:
        """Return the lineage after another fork. A `timeline` of 0 means the next number. Raises like `check_next`."""
        self.check_next(timeline)
        return _build_lineage((*self.forks, index), (*self.numbers, timeline or self.timeline + 1))

    def check_next(self, timeline: int) -> None:
        """Raise InvalidRequest unless the next timeline is above the current one and at most TIMELINE_MAX."""
        if not self.timeline < (timeline or self.timeline + 1) <= TIMELINE_MAX:
            raise InvalidRequest(
                f"the next timeline number must be above {self.timeline} and at most {TIMELINE_MAX}, not {timeline}"
            )

    def check(self) -> None:
        """Raise InvalidRequest unless the numbers are consistent."""
        if (
            len(self.timelines) > len(self.forks)
            or self.timeline > TIMELINE_MAX
            or any(a >= b for a, b in pairwise((0, *self.timelines)))
        ):
            raise InvalidRequest(
                f"timeline numbers must increase and be at most {TIMELINE_MAX}, and there must not be more of them than branch "
                "points"
            )


UNFORKED: Final = Lineage()


def next_timeline(known: int, wall_ms: int) -> int:
    """Return the number of the timeline that a recovery begins. Raises InvalidRequest if the clock is centuries ahead.

    known: the highest timeline that the recovery knows of.
    wall_ms: the time in Unix milliseconds.
    """
    timeline = max(known + 1, wall_ms // 1000)
    if timeline > TIMELINE_MAX:
        raise InvalidRequest(
            f"the next timeline number, {timeline} (Unix seconds), would exceed {TIMELINE_MAX}: check the clock"
        )
    return timeline


def restored_timeline(known: int, wall_ms: int, number: int) -> int:
    """Return the number of the timeline that the `number`th restore of an archive begins, counting from 1.

    It exceeds the timelines of recoveries and earlier restores in the same second, which the archive may not have recorded.
    """
    return next_timeline(next_timeline(known, wall_ms) + number - 1, wall_ms)


def _build_lineage(forks: tuple[LogIndex, ...], numbers: tuple[int, ...]) -> Lineage:
    """Build a lineage in its canonical stored form, so that equal histories compare equal."""
    stored = [0, *numbers]
    while len(stored) > 1 and stored[-1] == stored[-2] + 1:
        stored.pop()
    return Lineage(forks, tuple(stored[1:]))
