"""How far a shard is in the archive, and the log that a replica keeps until it is.

Every replica cuts its own log. So the leader tells the others what has arrived in the archive, or a new leader could lack what
is still to be shipped.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from cluster.ids import LogIndex
from cluster.raft.messages import Configuration

MARKS: Final = 16
"""How many marks there are in the time for which they are kept."""
Marks = tuple[tuple[int, LogIndex], ...]
"""When each of some bases was begun, by the shard's time, and its point: by then the log was so far. The oldest comes first."""


class Archived(Struct, frozen=True, array_like=True, order=True):
    """line: the line of the shard that this is about (`cluster.raft.lineage`). through: all entries of that line up
    to here have arrived, as far as there are any. base: the point of the newest complete base behind which no entry up to
    `through` is missing; 0 if there is none. based_ms: when it was begun, by the shard's time. marks: see `Marks`; only where
    documents leave the disks.

    archive: the id of the archive that this is about (`cluster.archive.identity`); empty in what releases up to 0.3 noted.
    files_checked: whether the shard's large files that count as archived are known to be in that archive. refills: how
    often a leader has started over, because the store was another one or had lost objects.

    base_folder, logs: the objects that an audit looks for (`cluster.core.archiving.audit`). The logs are the newest object with
    entries after the base, an earlier one, and those between them that a rollback may have removed unnoticed.
    healed: the last archived entry with a heal; no earlier base counts. gap: the archive lacks entries, and has no base after
    them yet. logs_dropped: there were too many doubtful log objects for `logs`, so no audit can vouch for the base.
    foreign: the id of the last archive found to hold another history of the shard (`cluster.core.archiving.ownership`).
    days: the first log object with entries after the base, and the first of each later day. Audits look for them too.
    """

    line: int = 0
    through: LogIndex = LogIndex(0)
    base: LogIndex = LogIndex(0)
    based_ms: int = 0
    marks: Marks = ()
    archive: bytes = b""
    files_checked: bool = False
    refills: int = 0
    base_folder: str = ""
    logs: tuple[str, ...] = ()
    healed: LogIndex = LogIndex(0)
    gap: bool = False
    logs_dropped: bool = False
    foreign: bytes = b""
    days: tuple[str, ...] = ()

    @property
    def audited_logs(self) -> tuple[str, ...]:
        """The log objects that an audit looks for."""
        return tuple(dict.fromkeys(self.days + self.logs))

    def continues(self, other: Archived) -> bool:
        """Whether no leader has started over between `other` and this."""
        return (self.archive, self.refills, self.line) == (other.archive, other.refills, other.line)

    def supersedes(self, other: Archived) -> bool:
        """Whether a follower that knows `other` is to take this from its leader."""
        return (self.archive, self.refills) != (other.archive, other.refills) or self > other


def marked(marks: Marks, at_ms: int, index: LogIndex, keep_ms: float) -> Marks:
    """Add a mark, and drop those that say nothing of the last `keep_ms`, or little more than another one."""
    marks = tuple([mark for mark in marks if mark[0] <= at_ms])  # clocks were ahead at the others
    if len(marks) > 1 and marks[-1][0] - marks[-2][0] < keep_ms / MARKS:
        marks = marks[:-1]
    older = [mark for mark in marks if mark[0] <= at_ms - keep_ms]
    return (*older[-1:], *marks[len(older) :], (at_ms, index))


def last_before(marks: Marks, before_ms: float) -> LogIndex:
    """Up to which entry the log was at that time, at least; 0 if that is unknown."""
    return max([index for at_ms, index in marks if at_ms <= before_ms], default=LogIndex(0))


def first_to_ship(through: LogIndex, cut: LogIndex, configuration: Configuration) -> LogIndex:
    """The next entry for an archive that has those up to `through`, from a log that begins after `cut`.

    A restore fills a gap that ends before the fork from the parent line. Where that would give another state, the entries up to
    the fork are left out too, so that the restore sees the gap.
    """
    if through >= cut:
        return LogIndex(through + 1)
    return LogIndex((cut if cut <= configuration.inherited else max(cut, configuration.lineage.fork)) + 1)


class Backlog:
    """What all replicas of a node keep for the archive alone. bytes: an estimate."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class LogHold:
    """Keeps the log of one replica for the archive. Only nodes with an archive have these.

    archived: what is known to have arrived. bytes: payload bytes behind that, estimated. released: the archive lacked too much
    for too long, so the log may be cut all the same. since_ms: about when the first entry came that the archive lacks; infinite
    if it lacks none, or if this replica does not lead. commands_based: about how many commands this replica had run at the
    newest base. fork: the entry at which the shard's line began.
    """

    __slots__ = ("_backlog", "archived", "bytes", "commands_based", "fork", "released", "since_ms")

    def __init__(self, archived: Archived, backlog: Backlog) -> None:
        self._backlog = backlog
        self.archived = archived
        self.bytes = 0
        self.commands_based = 0
        self.fork = LogIndex(0)
        self.released = False
        self.since_ms = math.inf

    def grew(self, index: LogIndex, size: int) -> None:
        """An entry was applied."""
        if index > self.archived.through:
            self.bytes += size
            self._backlog.bytes += size

    def arrived(self, archived: Archived, applied: LogIndex, at_ms: float) -> None:
        """The archive has everything up to there that was applied at `at_ms`. applied: the newest entry that is applied now."""
        if archived.through != self.archived.through:
            before, left = applied - self.archived.through, max(0, applied - archived.through)
            self._set_bytes(self.bytes * left // before if 0 < left < before else self.bytes * (left > 0))
            self.since_ms = at_ms if left else math.inf
            self.released = False
        self.archived = archived

    def release(self) -> None:
        """Let the log be cut."""
        self.released = True
        self._set_bytes(0)

    def floor(self, wanted: LogIndex) -> LogIndex:
        """How far the log may be cut, at most up to `wanted`.

        Even a released log is not cut before the fork. That would free little, and cost all entries up to the fork
        (`first_to_ship`).
        """
        return wanted if self.released and wanted >= self.fork else min(wanted, self.archived.through)

    def _set_bytes(self, size: int) -> None:
        self._backlog.bytes += size - self.bytes
        self.bytes = size
