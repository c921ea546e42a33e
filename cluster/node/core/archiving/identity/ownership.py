"""Decides whether an archive holds this cluster's history. Until it does, a node neither uploads to it nor deletes from it.

Two histories can share a cluster id: a new cluster may reuse the settings of a lost one, or all data directories may be rolled
back to older copies. Each process therefore surveys the archive (`cluster.node.core.archiving.identity.survey`), and compares
the samples with the node registry and its own logs. Only committed entries are archived, so every replica of the same history
has the sampled entries or eventually receives them.

The node also waits if its metadata does not account for a sampled shard. That is not proof of a different history, because the
node's shard map may be stale.

A proven mismatch is recorded in `ArchiveProgress.foreign`, because the log that proves it is eventually truncated.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.core.archiving.identity.survey import Sample, Survey, fingerprint_of, take_survey
from cluster.node.core.archiving.uploads import EARLIER_CLUSTER, RETRY_MS, Uploads
from cluster.node.core.context import CoreContext
from cluster.shard.archive.names import LOGS, day_of
from cluster.shard.archive.objects import Download
from cluster.shard.map.recoveries import recorded_system_fork, recorded_system_replica
from cluster.shard.recovery.sources import is_recorded
from cluster.shard.replica import ShardReplica

OTHER_HISTORY: Final = (
    "the archive has commands that are missing from this cluster, as if its data directories were rolled back; "
    "set a different `archive` on all nodes, and keep this one to restore those commands"
)


class OwnershipCheck:
    """The check that keeps a node from writing to an archive that a diverged copy of its cluster has written.

    trouble: the error of the last attempt to sample the archive (`Survey`); empty if it succeeded.
    ask_again: called with the time at which to call `admits` again, because its result may then be different.
    refuted: called when a replica's log differs from the archived log. The arguments are the replica and the archive's id.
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
        """The id of the surveyed archive."""
        self._surveyed = self._admitted = False
        self._open: dict[ShardId, list[Sample]] = {}
        """The samples that no local replica has confirmed. Those of other shards are kept, because a replica may move here."""
        self._log_ends: dict[ShardId, LogIndex] = {}
        """The last index of each of those shards when it was first examined after the survey."""
        self._newest: dict[ShardId, tuple[int, LogIndex]] = {}
        """See `Survey.ends`."""
        self._unknown: dict[ShardId, str] = {}
        """The sampled shards that this node's metadata does not account for, each with the day of its sample."""
        self._versions = (0, 0)
        """The versions of the shard map and the metadata that did not account for them."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        return -math.inf if self._unknown and self._versions != self._present_versions() else math.inf

    def tick(self, now_ms: float) -> None:
        """Check whether newer metadata accounts for the unknown shards."""
        if now_ms >= self.deadline_ms:
            self._keep_unknown(self._unknown)
            if not self._unknown:
                self._ask_again(now_ms)

    def admits(self, archive: bytes, now_ms: float) -> bool:
        """Whether the node may write to the archive with this id. The first call starts the survey."""
        if archive != self._archive:
            self._archive = archive
            self._surveyed = False
            self._open = {}
            self._log_ends = {}
            self._unknown = {}
            today = day_of(self._context.clocks.wall_ms(now_ms))
            survey = partial(take_survey, self._context.cluster_id.hex(), today)
            self._downloads.add(Download.query(f"{LOGS}{archive.hex()}", survey), partial(self._on_survey, archive))
        self._admitted = self._surveyed and not self._uploads.ended and not self._unknown and not self._awaited_replicas()
        return self._admitted

    @property
    def objection(self) -> str:
        """Why the archive appears to hold a different history; empty if it does not.

        A leader that is missing a sample may merely have been deposed. Its next commit settles that, but an idle shard has
        none.
        """
        lacks_sample = any(replica.serves for replica in self._awaited_replicas())
        return OTHER_HISTORY if lacks_sample or (self._unknown and self._has_newest_map()) else ""

    def ends_before_log(self, replica: ShardReplica) -> bool:
        """Whether the archive has a shard, and the replica may have truncated entries that follow the archived ones."""
        newest = self._newest.get(replica.id)
        cut = replica.raft.snapshot.index
        return newest is not None and cut > 0 and newest < (replica.raft.configuration.lineage.timeline, cut)

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Compare a replica that was opened or has changed with the samples."""
        assert replica.archive is not None, "archiving is on"
        if self._archive and replica.archive.archived.foreign == self._archive:
            self._uploads.end(OTHER_HISTORY)
        elif replica.id in self._open:
            self._compare(replica, now_ms)

    def _on_survey(self, archive: bytes, survey: Survey | Exception, now_ms: float) -> None:
        if archive != self._archive:
            return
        if isinstance(survey, Exception):
            self._archive = b""
            self.trouble = str(survey)
            self._ask_again(now_ms + RETRY_MS)
            return

        self._surveyed = True
        self.trouble = ""
        if self._is_of_earlier_cluster(survey):
            self._uploads.end(EARLIER_CLUSTER)
            return

        self._keep_unknown(survey.days)
        self._newest = survey.ends
        for sample in survey.samples:
            self._open.setdefault(sample.shard, []).append(sample)
        for replica in list(self._context.replicas.values()):
            if replica.archive is not None:
                self.look_at(replica, now_ms)
        self._ask_again(now_ms)

    def _present_versions(self) -> tuple[int, int]:
        return self._context.routing.map.version, self._context.metadata.current.version

    def _keep_unknown(self, days: dict[ShardId, str]) -> None:
        known = KnownHistory.of(self._context.routing.map.state, self._context.metadata.current)
        self._unknown = {shard: day for shard, day in days.items() if not known.has_shard(shard, day)}
        self._versions = self._present_versions()

    def _has_newest_map(self) -> bool:
        """Whether this node leads the system shard, has applied its log, and has recorded that shard's last recovery."""
        system = self._context.replicas.get(SYSTEM_SHARD)
        if system is None or not system.serves or system.request_tracker.led_term != system.raft.term:
            return False
        # The shard map does not show this, because the recovered leader reports its configuration even before the record.
        now = system.raft.configuration
        recoveries = self._context.metadata.current.recoveries
        return is_recorded(now.lineage.fork, now.highest, recorded_system_fork(recoveries), recorded_system_replica(recoveries))

    def _is_of_earlier_cluster(self, survey: Survey) -> bool:
        """Whether the archive records a different data directory for a node than the registry, and has no writer of this
        cluster.

        One such mismatch alone proves nothing, because a recovery can lose a registration and the node name is then reused.
        """
        known = {each.node: each.directory for each in self._context.metadata.current.nodes if each.directory}
        same = {node: known[node] == directory for node, directory in survey.directories.items() if node in known}
        return bool(survey.writers) and not all(same.values()) and not any(map(same.get, survey.writers))

    def _awaited_replicas(self) -> list[ShardReplica]:
        """Return the replicas with unconfirmed samples, except those that may never receive the entries."""
        replicas = filter(None, map(self._context.replicas.get, self._open))
        return [replica for replica in replicas if replica.serves or (replica.is_member and replica.health.may_lead)]

    def _compare(self, replica: ShardReplica, now_ms: float) -> None:
        self._log_ends.setdefault(replica.id, replica.raft.last_index)
        samples = self._open[replica.id] = [each for each in self._open[replica.id] if self._is_open(replica, each)]
        if not samples:
            del self._open[replica.id], self._log_ends[replica.id]
            if not self._admitted and not self._awaited_replicas():
                self._ask_again(now_ms)
        # A replica that was not awaited was elected after the survey, so it has every entry that was committed before.
        elif (self._admitted and replica.serves) or any(self._contradicts(replica, each) for each in samples):
            self._uploads.end(OTHER_HISTORY)
            self._refuted(replica, self._archive)

    def _is_open(self, replica: ShardReplica, sample: Sample) -> bool:
        """Whether a replica should have a sampled entry but does not."""
        assert replica.archive is not None, "archiving is on"
        raft = replica.raft
        archived = replica.archive.archived
        lineage = raft.configuration.lineage
        if lineage != sample.lineage:
            return lineage.timeline < sample.lineage.timeline  # a later timeline abandoned the entry or has its own objects
        if (archived.archive, archived.line) == (self._archive, lineage.timeline) and sample.entry <= archived.through:
            return False
        if sample.entry > raft.last_index:
            return True
        with suppress(StorageDamaged):
            if sample.fingerprint is not None and sample.entry > raft.snapshot.index:
                run = raft.entries(sample.entry, sample.entry, 1)[0]
                return fingerprint_of(run.term, run.payloads[0]) != sample.fingerprint
        return False  # the entry is truncated or unreadable, so it cannot be compared

    def _contradicts(self, replica: ShardReplica, sample: Sample) -> bool:
        """Whether a replica can never receive an unconfirmed sample.

        That is so if it has applied a different entry at that index, or has committed an entry as leader since the survey.
        """
        raft = replica.raft
        applied = replica.applied
        if raft.configuration.lineage == sample.lineage and applied >= sample.entry:
            return True
        is_new = max(self._log_ends[replica.id], raft.snapshot.index - 1) < applied
        return replica.serves and is_new and raft.term_of(applied) == raft.term
