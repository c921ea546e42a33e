"""Audits the store: checks that objects that it acknowledged still exist.

An unchanged archive id does not prove that. A bucket can be rolled back to a backup, and a slow bulk deletion can remove
objects that the nodes uploaded after it removed the id. Both lose whole prefixes, or everything after some time, so a small
sample is enough.

New uploads may follow a rollback. A log object is therefore checked until it has been found after its successor was uploaded.
Until then it is listed in `ArchiveProgress.logs`, which survives restarts and elections. If that list overflows, the shard
starts over once the store responds again.

The newest objects do not reveal the loss of older ones, for example to a lifecycle rule or the deletion of one day's prefix.
`ArchiveProgress.days` therefore lists the first log object after the base, and the first of each later day.

A leader audits a shard before it reports the shard as restorable. After that, each round audits a bounded number of shards, in
rotation.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice
from string import digits
from typing import Any, Final

from msgspec.structs import replace

from cluster.errors import ArchiveDamaged, StorageDamaged
from cluster.ids import ShardId, Term
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.files import has_pieces
from cluster.node.core.archiving.uploads import RETRY_MS
from cluster.node.core.context import CoreContext
from cluster.shard.archive.bases import BaseEnd, decode_end
from cluster.shard.archive.names import FILES, BaseName, parse_base_name
from cluster.shard.archive.objects import Download
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.files.state import Files
from cluster.shard.replica import ShardReplica

SHARDS_PER_ROUND: Final = 4
AUDITS_AT_ONCE_MAX: Final = 4
"""Limited because audits share the store's reader threads with clients that wait for cold documents."""
FILES_PER_AUDIT: Final = 2
LOGS_MAX: Final = 16
"""The capacity of `ArchiveProgress.logs`. It exceeds three names only while the store accepts uploads but fails other
requests.
"""
DAYS_MAX: Final = 16
"""The capacity of `ArchiveProgress.days`. It exceeds two names only if a shard that changes gets no base for days."""


@dataclass(slots=True)
class _Audit:
    """One check that a sample of a shard's archived objects still exists in the object store.

    archived: the shard's record of how much has been archived, which this audit checks.
    waiting: the number of outstanding requests.
    lost: whether an object is missing.
    failed: whether a request failed.
    """

    replica: ShardReplica
    term: Term
    archived: ArchiveProgress
    waiting: int = 0
    lost: bool = False
    failed: bool = False

    @property
    def stands(self) -> bool:
        """Whether this node still leads the shard and has not started over with it."""
        replica = self.replica
        return replica.serves and replica.raft.term == self.term and _progress_of(replica).continues(self.archived)


@dataclass(slots=True)
class _Progress:
    """The audit state of one shard during one leadership term of this node.

    passed: whether an audit has passed in this term.
    audits, files_after: the cursors that select what the next audit samples: `audits` selects the pack, and `files_after` the
    large files.
    """

    term: Term
    passed: bool = False
    audits: int = 0
    files_after: bytes = b""


class Auditor:
    """A background check that detects data loss in the object store by sampling the objects of the shards that this node leads.

    intact: called with a shard and the archiving progress that an audit confirmed.
    lost: called with a shard when one of its objects is missing.
    require_code: called with the bundles that an audited base needs.
    trouble: the error of the last request; empty if it succeeded.
    """

    def __init__(
        self,
        context: CoreContext,
        files: Files,
        downloads: Downloads,
        intact: Callable[[ShardReplica, ArchiveProgress], None],
        lost: Callable[[ShardReplica, float], None],
        require_code: Callable[[Iterable[bytes]], None],
    ) -> None:
        self._files = files
        self._context = context
        self._downloads = downloads
        self._intact = intact
        self._lost = lost
        self._require_code = require_code
        self.trouble = ""
        self._shards: dict[ShardId, _Progress] = {}
        """The shards led here, in the order of their next audits."""
        self._queue: dict[ShardId, _Audit] = {}
        self._running = 0
        self._retry_ms = -math.inf
        self._logs: dict[str, None] = {}
        """This process's newest log object, and earlier ones that have not been found since their successors were uploaded."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        return self._retry_ms if self._queue and self._running < AUDITS_AT_ONCE_MAX else math.inf

    def has_passed(self, replica: ShardReplica) -> bool:
        """Whether a shard has passed an audit under its current leader."""
        progress = self._shards.get(replica.id)
        return progress is not None and progress.passed and progress.term == replica.raft.term

    def look_at(self, replica: ShardReplica) -> None:
        """Schedule the first audit of a shard that this node has begun to lead."""
        progress = self._shards.get(replica.id)
        if progress is None or progress.term != replica.raft.term:
            self._shards[replica.id] = _Progress(replica.raft.term)
            self._plan(replica)

    def log_stored(self, name: str) -> None:
        """Record an uploaded log object, and check that the previous one still exists."""
        previous = next(reversed(self._logs), None)
        self._logs[name] = None
        if previous is not None:
            self._look_for(previous)

    def with_log(self, archived: ArchiveProgress, newest: str) -> ArchiveProgress:
        """Return a shard's progress with the log object `newest` added to the objects to audit."""
        logs = archived.logs
        writer = newest.rstrip(digits)
        doubtful = [name for name in logs[1:] if name in self._logs or not name.startswith(writer)]
        dropped = archived.logs_dropped or len(doubtful) > LOGS_MAX - 2
        days = first_of_days([*archived.days, newest])
        return replace(archived, logs=(*logs[:1], *doubtful[: LOGS_MAX - 2], newest), logs_dropped=dropped, days=days)

    def start_over(self) -> None:
        """Forget this node's log objects, because the store now contains a different archive."""
        self._logs.clear()

    def begin_round(self) -> None:
        """Check this process's recent log objects, and schedule audits of the next shards."""
        for name in self._logs:
            self._look_for(name)
        for shard in list(islice(self._shards, SHARDS_PER_ROUND)):
            self._shards[shard] = self._shards.pop(shard)
            if shard not in self._queue and (replica := self._find_serving(shard)) is not None:
                self._plan(replica)

    def tick(self, now_ms: float) -> None:
        """Start the next queued audits."""
        for _ in range(AUDITS_AT_ONCE_MAX):
            if now_ms >= self.deadline_ms:
                self._begin(self._queue.pop(next(iter(self._queue))), now_ms)

    def _find_serving(self, shard: ShardId) -> ShardReplica | None:
        """Return a shard's replica if it is serving as leader. Otherwise forget the shard until the next `look_at`."""
        replica = self._context.replicas.get(shard)
        if replica is not None and replica.serves:
            return replica
        self._shards.pop(shard, None)
        return None

    def _plan(self, replica: ShardReplica) -> None:
        self._queue[replica.id] = _Audit(replica, replica.raft.term, _progress_of(replica))

    def _look_for(self, name: str) -> None:
        download = Download.presence(name)
        # A request that is already in flight may predate the successor's upload.
        is_final = name != next(reversed(self._logs)) and not self._downloads.wants(download)
        self._downloads.add(download, partial(self._log_answered, name, is_final))

    def _log_answered(self, name: str, is_final: bool, found: bool | Exception, now_ms: float) -> None:
        if name not in self._logs or isinstance(found, Exception):
            return
        if found and is_final:
            del self._logs[name]
        elif not found:
            self._logs.clear()
            for replica in filter(None, map(self._find_serving, list(self._shards))):
                self._lost(replica, now_ms)

    def _begin(self, audit: _Audit, now_ms: float) -> None:
        self._running += 1
        if audit.stands:
            for name in audit.archived.audited_logs:
                self._ask(audit, Download.presence(name), bool)
            if audit.archived.base and (base := parse_base_name(audit.archived.base_folder)) is not None:
                decode = partial(decode_end, cluster=self._context.cluster_id.hex(), base=base)
                self._ask(audit, Download(base.end, decode), partial(self._follow_end, audit, base))
            if audit.archived.files_checked:
                self._sample_files(audit)
        if not audit.waiting:
            self._end(audit, now_ms)

    def _follow_end(self, audit: _Audit, base: BaseName, end: BaseEnd) -> bool:
        """Having read a base's `end` object, check its checkpoint objects, its code and one of its packs."""
        self._require_code(end.codes)
        records = set(map(base.records, range(end.objects)))
        self._ask(audit, Download.listing(base.folder), records.issubset)
        if end.packs and (progress := self._shards.get(base.shard)) is not None:
            self._ask(audit, Download.presence(end.packs[-1 - progress.audits % len(end.packs)]), bool)
        return True

    def _sample_files(self, audit: _Audit) -> None:
        """Check the shard's next few large files that are marked as archived."""
        progress = self._shards.get(audit.replica.id)
        if progress is None:
            return
        with suppress(StorageDamaged):  # the next base detects this too, and hands over leadership
            named, progress.files_after = audit.replica.stored.named_files(progress.files_after, FILES_PER_AUDIT)
            for hash in named:
                file = self._files.store.find(hash)
                if file is not None and file.archived:
                    self._ask(audit, Download.listing(f"{FILES}{hash}/"), partial(has_pieces, file))

    def _ask(self, audit: _Audit, download: Download, is_intact: Callable[[Any], bool]) -> None:
        def on_response(content: object, now_ms: float) -> None:
            if isinstance(content, ArchiveDamaged):
                audit.lost = True
            elif isinstance(content, Exception):
                audit.failed = True
                self.trouble = str(content)
            elif not is_intact(content):
                audit.lost = True
            audit.waiting -= 1
            if not audit.waiting:
                self._end(audit, now_ms)

        audit.waiting += 1
        self._downloads.add(download, on_response)

    def _end(self, audit: _Audit, now_ms: float) -> None:
        self._running -= 1
        shard = audit.replica.id
        replica = self._find_serving(shard)
        if not audit.failed or replica is None:
            self.trouble = ""
        if replica is None or shard not in self._shards:
            return

        if replica is not audit.replica or not audit.stands:
            self._plan(replica)
        elif audit.lost or (audit.archived.logs_dropped and not audit.failed):
            self._lost(replica, now_ms)
            self._doubt_all()
        elif audit.failed:
            self._retry_ms = now_ms + RETRY_MS
            self._queue[shard] = _Audit(replica, audit.term, audit.archived)
        else:
            self._shards[shard].passed = True
            self._shards[shard].audits += 1
            self._intact(replica, audit.archived)

    def _doubt_all(self) -> None:
        """Audit all shards again, because a store rarely loses the objects of only one."""
        for shard, progress in list(self._shards.items()):
            progress.passed = False
            if shard not in self._queue and (replica := self._find_serving(shard)) is not None:
                self._plan(replica)


def first_of_days(logs: Iterable[str]) -> tuple[str, ...]:
    """Return each day's first log object, for the first day and for the most recent days."""
    firsts: dict[str, str] = {}
    for name in logs:
        firsts.setdefault(name.rpartition("/")[0], name)
    names = list(firsts.values())
    return (*names[:1], *names[1:][1 - DAYS_MAX :])


def _progress_of(replica: ShardReplica) -> ArchiveProgress:
    assert replica.archive is not None, "archiving is on"
    return replica.archive.archived
