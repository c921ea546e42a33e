"""The lineage of a Raft log: the points at which it forked from earlier histories, and the branch that began at each.

A quorum-loss recovery or a restore continues from a log that may be missing committed entries. From that index, the *fork*, two
histories exist. Each is a numbered branch, called a *timeline*, as in PostgreSQL (`line` in identifiers).
A log that has never forked is in timeline 0.

    timeline 0            1 ─────── 24 25 ─────── 60        abandoned from 25 on
    timeline 1780000000                └ 25 ─── 40          abandoned too: its only replica was lost
    timeline 1780000900       └ 12 ──────────────── 75      recovered from an older replica

Every survivor stores a timeline's number before the timeline begins, and later recoveries exceed the stored numbers. All of
those nodes may be lost too, so a new number is also at least the current time (`next_line`). Releases up to 0.3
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

LINE_MAX: Final = 9_000_000_000
"""The highest timeline number: the year 2255 in Unix seconds. Epochs are a million times it and must stay below 2**53."""
LINES_PROTOCOL_VERSION: Final = 4
"""The first peer protocol version with timeline numbers. Older nodes ignore them and would compute different epochs."""


@dataclass(frozen=True, slots=True)
class Lineage:
    """The points at which a recovery or restore began a new timeline of a Raft log, oldest first.

    A timeline is a numbered branch of the log, and the point at which it begins is called a fork.

    forks: the first index of each timeline after timeline 0.
    lines: the numbers of those timelines. Trailing numbers are omitted as long as each of them equals the previous number plus
    one.
    """

    forks: tuple[LogIndex, ...] = ()
    lines: tuple[int, ...] = ()

    @property
    def line(self) -> int:
        """The number of the current timeline."""
        return (self.lines[-1] if self.lines else 0) + len(self.forks) - len(self.lines)

    @property
    def fork(self) -> LogIndex:
        """The index at which the current timeline began, or 0 for timeline 0."""
        return self.forks[-1] if self.forks else LogIndex(0)

    @property
    def numbers(self) -> tuple[int, ...]:
        """The number of the timeline that began at each fork."""
        counted = len(self.forks) - len(self.lines)
        return (*self.lines, *range(self.line - counted + 1, self.line + 1))

    @property
    def parent(self) -> Lineage:
        """The lineage of the timeline from which the current one forked."""
        return _numbered(self.forks[:-1], self.numbers[:-1])

    def until(self, index: int) -> Lineage:
        """Return the lineage as of a log index."""
        count = bisect_right(self.forks, index)
        return self if count == len(self.forks) else _numbered(self.forks[:count], self.numbers[:count])

    def includes(self, line: int, index: int) -> bool:
        """Whether this history passes through `line` and has not yet forked from it at `index`."""
        return line in (0, *self.numbers) and self.until(index).line <= line

    def forked(self, index: LogIndex, line: int = 0) -> Lineage:
        """Return the lineage after another fork. A `line` of 0 means the next number. Raises like `check_next`."""
        self.check_next(line)
        return _numbered((*self.forks, index), (*self.numbers, line or self.line + 1))

    def check_next(self, line: int) -> None:
        """Raise InvalidRequest unless the next timeline is above the current one and at most LINE_MAX."""
        if not self.line < (line or self.line + 1) <= LINE_MAX:
            raise InvalidRequest(f"the next timeline number must be above {self.line} and at most {LINE_MAX}, not {line}")

    def check(self) -> None:
        """Raise InvalidRequest unless the numbers are consistent."""
        if len(self.lines) > len(self.forks) or self.line > LINE_MAX or any(a >= b for a, b in pairwise((0, *self.lines))):
            raise InvalidRequest(
                f"timeline numbers must increase and be at most {LINE_MAX}, and there must not be more of them than branch "
                "points"
            )


UNFORKED: Final = Lineage()


def next_line(known: int, wall_ms: int) -> int:
    """Return the number of the timeline that a recovery begins. Raises InvalidRequest if the clock is centuries ahead.

    known: the highest timeline that the recovery knows of.
    wall_ms: the time in Unix milliseconds.
    """
    line = max(known + 1, wall_ms // 1000)
    if line > LINE_MAX:
        raise InvalidRequest(f"the next timeline number, {line} (Unix seconds), would exceed {LINE_MAX}: check the clock")
    return line


def restored_line(known: int, wall_ms: int, number: int) -> int:
    """Return the number of the timeline that the `number`th restore of an archive begins, counting from 1.

    It exceeds the timelines of recoveries and earlier restores in the same second, which the archive may not have recorded.
    """
    return next_line(next_line(known, wall_ms) + number - 1, wall_ms)


def _numbered(forks: tuple[LogIndex, ...], numbers: tuple[int, ...]) -> Lineage:
    """Build a lineage in its canonical stored form, so that equal histories compare equal."""
    stored = [0, *numbers]
    while len(stored) > 1 and stored[-1] == stored[-2] + 1:
        stored.pop()
    return Lineage(forks, tuple(stored[1:]))
