"""A shard's archiving progress, and the log that a replica retains until it is archived.

Each replica truncates its own log. The leader therefore reports its progress to the followers; otherwise a new leader could be
missing entries that have not been uploaded yet.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from cluster.ids import LogIndex
from cluster.raft.messages import Configuration
from cluster.shard.log_size import LogSize

MARKS: Final = 16
"""The approximate number of marks per retention period."""
Marks = tuple[tuple[int, LogIndex], ...]
"""Pairs of shard time and log index, oldest first. Each records when a base backup started and how far the log had reached."""


class ArchiveProgress(Struct, frozen=True, array_like=True, order=True):
    """The archiving progress of one shard, which the leader shares with its followers.

    line: the timeline that this progress refers to (`cluster.raft.lineage`).
    through: all existing entries of that timeline up to this index are archived.
    base: the log index of the latest usable base backup, or 0 if there is none. A base is usable if it is complete and the
    archived log has no gap from the base to `through`.
    based_ms: the shard time at which that base started.
    marks: the times and indexes of earlier bases. Recorded only if cold documents are offloaded.
    archive: the ID of the archive (`cluster.shard.archive.identity`). Empty if stored by release 0.3 or earlier.
    files_checked: whether the large files that are marked as archived have been verified to be in that archive.
    refills: how many times a leader has started to archive the shard from scratch, because the object store was replaced or had
    lost objects.
    base_folder: the location of the base, which audits check (`cluster.node.core.archiving.audit`).
    logs: the log objects that audits check. The list holds the latest object with entries after the base, and one earlier
    object. It also holds any objects between the two that an undetected rollback of the object store may have removed.
    healed: the last archived entry that contains a heal. The shard needs a new base if its latest base precedes this entry.
    gap: whether entries are missing from the archive and no later base has been written yet.
    logs_dropped: whether there were more unverified log objects than `logs` can hold. If so, no audit can verify the base.
    foreign: the ID of the last archive whose log of this shard was found to differ from this replica's log
    (`cluster.node.core.archiving.identity.ownership`).
    days: the first log object with entries after the base, and the first log object of each later day. Audits check these
    objects too.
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
        """The log objects that an audit checks."""
        return tuple(dict.fromkeys(self.days + self.logs))

    def continues(self, other: ArchiveProgress) -> bool:
        """Whether no leader has started over between `other` and this value."""
        return (self.archive, self.refills, self.line) == (other.archive, other.refills, other.line)

    def supersedes(self, other: ArchiveProgress) -> bool:
        """Whether a follower that has `other` should adopt this value from its leader."""
        return (self.archive, self.refills) != (other.archive, other.refills) or self > other


def add_mark(marks: Marks, at_ms: int, index: LogIndex, keep_ms: float) -> Marks:
    """Add a mark, and drop marks that are irrelevant to the last `keep_ms` or too close to another mark."""
    marks = tuple([mark for mark in marks if mark[0] <= at_ms])  # later marks came from clocks that were ahead
    if len(marks) > 1 and marks[-1][0] - marks[-2][0] < keep_ms / MARKS:
        marks = marks[:-1]
    older = [mark for mark in marks if mark[0] <= at_ms - keep_ms]
    return (*older[-1:], *marks[len(older) :], (at_ms, index))


def last_before(marks: Marks, before_ms: float) -> LogIndex:
    """Return an index that the log had reached by `before_ms`, or 0 if none is known."""
    return max([index for at_ms, index in marks if at_ms <= before_ms], default=LogIndex(0))


def first_to_ship(through: LogIndex, cut: LogIndex, configuration: Configuration) -> LogIndex:
    """Return the next entry to upload, given an archive that ends at `through` and a log that starts after `cut`.

    A restore fills a gap before the fork from the parent timeline. If that would produce a different state, the entries up to
    the fork are skipped too, so that the restore detects the gap.
    """
    if through >= cut:
        return LogIndex(through + 1)
    if cut <= configuration.inherited:
        return LogIndex(cut + 1)
    return LogIndex(max(cut, configuration.lineage.fork) + 1)


class Backlog:
    """The estimated number of log bytes that a node's replicas retain only because they are not archived yet."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class LogHold:
    """A retention hold that keeps one replica's log entries until they are archived. Only nodes with an archive have holds.

    archived: the known archiving progress.
    bytes: the estimated payload size of the entries that are not archived.
    released: whether the log may be truncated anyway, because too much of it stayed unarchived for too long.
    since_ms: the approximate time of the oldest unarchived entry. Infinite if there is none or this replica is not the leader.
    commands_based: the approximate number of commands that this replica had run at the time of the latest base.
    fork: the entry at which the shard's current timeline started.
    """

    __slots__ = ("_backlog", "archived", "bytes", "commands_based", "fork", "released", "since_ms")

    def __init__(self, archived: ArchiveProgress, backlog: Backlog) -> None:
        self._backlog = backlog
        self.archived = archived
        self.bytes = 0
        self.commands_based = 0
        self.fork = LogIndex(0)
        self.released = False
        self.since_ms = math.inf

    def grew(self, index: LogIndex, size: int) -> None:
        """Add an applied entry to the backlog, unless it is already archived."""
        if index > self.archived.through:
            self.bytes += size
            self._backlog.bytes += size

    def record_progress(self, archived: ArchiveProgress, log: LogSize, at_ms: float) -> None:
        """Record new progress, which covers the entries that were applied by `at_ms`."""
        if archived.through != self.archived.through:
            self._set_bytes(log.at_least_after(archived.through))  # too high an estimate could cause a needless gap
            self.since_ms = at_ms if log.after(archived.through) else math.inf
            self.released = False
        self.archived = archived

    def release(self) -> None:
        """Allow the log to be truncated even though it is not archived."""
        self.released = True
        self._set_bytes(0)

    def floor(self, wanted: LogIndex) -> LogIndex:
        """Return the highest index, at most `wanted`, up to which the log may be truncated.

        The hold still applies before the fork, even after a release. Truncating there would free little space, and the archive
        would lose all entries up to the fork (`first_to_ship`).
        """
        return wanted if self.released and wanted >= self.fork else min(wanted, self.archived.through)

    def _set_bytes(self, size: int) -> None:
        self._backlog.bytes += size - self.bytes
        self.bytes = size
