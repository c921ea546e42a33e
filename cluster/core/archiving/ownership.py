"""Decides whether an archive holds this cluster's history. A node ships nothing to it and deletes nothing before that.

Two histories can have one cluster id: a new cluster has the settings of a lost one, or all data directories are put back from
older copies. So each process surveys the archive, and compares the result with the registry of nodes and with its own logs.
Only committed entries are archived, so every replica of the same history has the samples or gets them.

A sampled shard that the node's decisions do not explain keeps it waiting too. That is no verdict: its map may only be behind.

A verdict is noted in `Archived.foreign`, because the log that proves it is cut sooner or later.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from cluster.archive.names import LOGS, day_of
from cluster.archive.objects import Download
from cluster.core.archiving.downloads import Downloads
from cluster.core.archiving.known import KnownHistory
from cluster.core.archiving.survey import Sample, Survey, fingerprint_of, take_survey
from cluster.core.archiving.uploads import EARLIER_CLUSTER, RETRY_MS, Uploads
from cluster.core.context import CoreContext
from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.shard.replica import ShardReplica

OTHER_HISTORY: Final = (
    "the archive has commands that this cluster lacks, as if its data directories were older copies; "
    "set another `archive` on all nodes, and keep this one to restore those commands"
)


class Ownership:
    """trouble: why the last survey failed; empty if it did not.

    ask_again: called with the time from which `admits` may answer differently. refuted: called with a replica whose history is
    not that of the archive, and the archive's id.
    """

    def __init__(
        self,
        context: CoreContext,
        uploads: Uploads,
        downloads: Downloads,
        ask_again: Callable[[float], None],
        refuted: Callable[[ShardReplica, bytes], None],
    ) -> None:
        self._context = context
        self._uploads = uploads
        self._downloads = downloads
        self._ask_again = ask_again
        self._refuted = refuted
        self.trouble = ""
        self._archive = b""
        """The id of the archive that is surveyed."""
        self._surveyed = self._admitted = False
        self._open: dict[ShardId, list[Sample]] = {}
        """Samples that no replica here has confirmed. Those of other nodes' shards stay: a replica may move here."""
        self._log_ends: dict[ShardId, LogIndex] = {}
        """Where the logs of these shards ended when they were first looked at after the survey."""
        self._unknown: dict[ShardId, str] = {}
        """The sampled shards that this node's decisions do not explain, each with its day."""
        self._versions = (0, 0)
        """Of the map and the decisions that did not explain them."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        return -math.inf if self._unknown and self._versions != self._present_versions() else math.inf

    def tick(self, now_ms: float) -> None:
        """Check whether newer decisions explain the unknown shards."""
        if now_ms >= self.deadline_ms:
            self._keep_unknown(self._unknown)
            if not self._unknown:
                self._ask_again(now_ms)

    def admits(self, archive: bytes, now_ms: float) -> bool:
        """Whether the node may write to the archive with this id. The first call begins the survey."""
        if archive != self._archive:
            self._archive, self._surveyed, self._open, self._log_ends, self._unknown = archive, False, {}, {}, {}
            today = day_of(self._context.clocks.wall_ms(now_ms))
            survey = partial(take_survey, self._context.cluster_id.hex(), today)
            self._downloads.add(Download.query(f"{LOGS}{archive.hex()}", survey), partial(self._answered, archive))
        self._admitted = self._surveyed and not self._uploads.ended and not self._unknown and not self._awaited()
        return self._admitted

    @property
    def objection(self) -> str:
        """Why the archive seems to hold another history; empty if it does not.

        A leader that lacks a sample may only have been deposed. Its next commit tells, but an idle shard has none.
        """
        lacks_sample = any(replica.serves for replica in self._awaited())
        return OTHER_HISTORY if lacks_sample or (self._unknown and self._has_newest_map()) else ""

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """A replica was opened or changed."""
        assert replica.archive is not None, "archiving is on"
        if self._archive and replica.archive.archived.foreign == self._archive:
            self._uploads.end(OTHER_HISTORY)
        elif replica.id in self._open:
            self._compare(replica, now_ms)

    def _answered(self, archive: bytes, survey: Survey | Exception, now_ms: float) -> None:
        if archive != self._archive:
            return
        if isinstance(survey, Exception):
            self._archive, self.trouble = b"", str(survey)
            self._ask_again(now_ms + RETRY_MS)
            return
        self._surveyed, self.trouble = True, ""
        if self._is_of_earlier_cluster(survey):
            self._uploads.end(EARLIER_CLUSTER)
            return
        self._keep_unknown(survey.days)
        for sample in survey.samples:
            self._open.setdefault(sample.shard, []).append(sample)
        for replica in list(self._context.replicas.values()):
            if replica.archive is not None:
                self.look_at(replica, now_ms)
        self._ask_again(now_ms)

    def _present_versions(self) -> tuple[int, int]:
        return self._context.router.map.version, self._context.metadata.current.version

    def _keep_unknown(self, days: dict[ShardId, str]) -> None:
        known = KnownHistory.of(self._context.router.map.state, self._context.metadata.current)
        self._unknown = {shard: day for shard, day in days.items() if not known.has_shard(shard, day)}
        self._versions = self._present_versions()

    def _has_newest_map(self) -> bool:
        """Whether this node leads the system shard, has applied its log, and has recorded that shard's last recovery."""
        system = self._context.replicas.get(SYSTEM_SHARD)
        if system is None or not system.serves or system.request_tracker.led_term != system.raft.term:
            return False
        return system.raft.configuration.lineage.fork <= self._context.router.map.shard(SYSTEM_SHARD).configured

    def _is_of_earlier_cluster(self, survey: Survey) -> bool:
        """Whether the archive knows a node by another data directory than the registry does, and has no writer of this cluster.

        One such name alone proves nothing: a recovery can lose a registration, and the name is then used again.
        """
        known = {each.node: each.directory for each in self._context.metadata.current.nodes if each.directory}
        same = {node: known[node] == directory for node, directory in survey.directories.items() if node in known}
        return bool(survey.writers) and not all(same.values()) and not any(map(same.get, survey.writers))

    def _awaited(self) -> list[ShardReplica]:
        """The replicas with open samples, apart from those that may never get them."""
        replicas = filter(None, map(self._context.replicas.get, self._open))
        return [replica for replica in replicas if replica.serves or (replica.is_member and replica.health.may_lead)]

    def _compare(self, replica: ShardReplica, now_ms: float) -> None:
        self._log_ends.setdefault(replica.id, replica.raft.last_index)
        samples = self._open[replica.id] = [each for each in self._open[replica.id] if self._is_open(replica, each)]
        if not samples:
            del self._open[replica.id], self._log_ends[replica.id]
            if not self._admitted and not self._awaited():
                self._ask_again(now_ms)
        # A replica that was not awaited has been elected after the survey, so it has all that was committed before.
        elif (self._admitted and replica.serves) or any(self._contradicts(replica, each) for each in samples):
            self._uploads.end(OTHER_HISTORY)
            self._refuted(replica, self._archive)

    def _is_open(self, replica: ShardReplica, sample: Sample) -> bool:
        """Whether a replica should have a sample, and does not."""
        assert replica.archive is not None, "archiving is on"
        raft, archived = replica.raft, replica.archive.archived
        lineage = raft.configuration.lineage
        if lineage != sample.lineage:
            return lineage.line < sample.lineage.line  # a later line has given up the entry, or has its own objects
        if (archived.archive, archived.line) == (self._archive, lineage.line) and sample.entry <= archived.through:
            return False
        if sample.entry > raft.last_index:
            return True
        with suppress(StorageDamaged):
            if sample.fingerprint is not None and sample.entry > raft.snapshot.index:
                run = raft.entries(sample.entry, sample.entry, 1)[0]
                return fingerprint_of(run.term, run.payloads[0]) != sample.fingerprint
        return False  # the entry is cut or unreadable, so nothing can be compared

    def _contradicts(self, replica: ShardReplica, sample: Sample) -> bool:
        """Whether a replica can never get an open sample: it has applied another entry in its place, or has committed an entry
        as leader after the survey.
        """
        raft, applied = replica.raft, replica.applied
        if raft.configuration.lineage == sample.lineage and applied >= sample.entry:
            return True
        is_new = max(self._log_ends[replica.id], raft.snapshot.index - 1) < applied
        return replica.serves and is_new and raft.term_of(applied) == raft.term
