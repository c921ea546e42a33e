"""The lineage of a log: where it forked from earlier histories, and which line began at each fork.

A recovery without a majority, or a restore, continues a log that may lack committed entries. From that index on, the *fork*,
two histories exist. Each is a *line* with a number of its own. A log that never forked is in line 0.

    line 0            1 ─────── 24 25 ─────── 60        abandoned from 25 on
    line 1780000000                └ 25 ─── 40          abandoned too: its only replica was lost
    line 1780000900       └ 12 ──────────────── 75      recovered from an older replica

A new line cannot know every earlier one, so its number comes from the clock (`next_line`). Releases up to 0.3 counted instead
and stored no number: a fork without one begins the previous line plus one.

Invariant: forks and line numbers both rise along a lineage.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from cluster.errors import InvalidRequest
from cluster.ids import LogIndex

LINE_MAX: Final = 9_000_000_000
"""Epochs are a million times the line, and must stay below 2**53. As Unix seconds this is in the year 2255."""
LINES_PROTOCOL_VERSION: Final = 4
"""Nodes that speak only older versions of the peer protocol ignore line numbers, and would compute other epochs."""


@dataclass(frozen=True, slots=True)
class Lineage:
    """The forks of one history, oldest first.

    forks: the first entry of each line but line 0. lines: the numbers of those lines as they are stored, without the last ones
    that only count on.
    """

    forks: tuple[LogIndex, ...] = ()
    lines: tuple[int, ...] = ()

    @property
    def line(self) -> int:
        """The number of the present line."""
        return (self.lines[-1] if self.lines else 0) + len(self.forks) - len(self.lines)

    @property
    def fork(self) -> LogIndex:
        """The entry at which the present line began; 0 for line 0."""
        return self.forks[-1] if self.forks else LogIndex(0)

    @property
    def numbers(self) -> tuple[int, ...]:
        """The number of the line that began at each fork."""
        counted = len(self.forks) - len(self.lines)
        return (*self.lines, *range(self.line - counted + 1, self.line + 1))

    @property
    def parent(self) -> Lineage:
        """The lineage of the line from which the present one forked."""
        return _numbered(self.forks[:-1], self.numbers[:-1])

    def until(self, index: int) -> Lineage:
        """The lineage as it was at an entry."""
        count = bisect_right(self.forks, index)
        return self if count == len(self.forks) else _numbered(self.forks[:count], self.numbers[:count])

    def includes(self, line: int, index: int) -> bool:
        """Whether this history went through a line, and had not left it yet at an entry."""
        return line in (0, *self.numbers) and self.until(index).line <= line

    def forked(self, index: LogIndex, line: int = 0) -> Lineage:
        """The lineage after another fork. line: 0 for the present one plus one. Raises InvalidRequest unless it is later."""
        self.check_next(line)
        return _numbered((*self.forks, index), (*self.numbers, line or self.line + 1))

    def check_next(self, line: int) -> None:
        """Raise InvalidRequest unless `forked` accepts this line."""
        if not self.line < (line or self.line + 1) <= LINE_MAX:
            raise InvalidRequest(f"the log is in line {self.line}: the next is above that and at most {LINE_MAX}, not {line}")

    def check(self) -> None:
        """Raise InvalidRequest unless the numbers are consistent."""
        if len(self.lines) > len(self.forks) or self.line > LINE_MAX or any(a >= b for a, b in pairwise((0, *self.lines))):
            raise InvalidRequest(f"line numbers rise, are at most {LINE_MAX}, and each belongs to a fork")


UNFORKED: Final = Lineage()


def next_line(known: int, wall_ms: int) -> int:
    """The number of the line that a recovery begins. known: the highest line that it knows of. wall_ms: Unix milliseconds.

    Raises InvalidRequest if the clock is centuries ahead.
    """
    line = max(known + 1, wall_ms // 1000)
    if line > LINE_MAX:
        raise InvalidRequest(f"line numbers are Unix seconds up to {LINE_MAX}, and the next would be {line}: check the clock")
    return line


def restored_line(known: int, wall_ms: int, number: int) -> int:
    """The number of the line that the `number`th restore of an archive begins, from 1 on. It is above the lines of recoveries
    and earlier restores in the same second, which the archive may not know.
    """
    return next_line(next_line(known, wall_ms) + number - 1, wall_ms)


def _numbered(forks: tuple[LogIndex, ...], numbers: tuple[int, ...]) -> Lineage:
    """A lineage in its stored form, so that equal histories compare equal."""
    stored = [0, *numbers]
    while len(stored) > 1 and stored[-1] == stored[-2] + 1:
        stored.pop()
    return Lineage(forks, tuple(stored[1:]))
