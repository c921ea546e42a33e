"""Checks that an archive belongs to the same history as the survivors, before a recovery uses it as a source.

Two diverged histories can share a cluster id (`cluster.node.core.archiving.identity.ownership`) and have equal terms at equal
indexes. A recovery therefore needs evidence that the archive is this cluster's, and no survivor may have evidence to the
contrary.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from cluster.errors import ArchiveDamaged, ForeignArchive
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.archiving.identity.evidence import Evidence, LogEvidence
from cluster.node.core.archiving.identity.survey import Fingerprint, fingerprint_of
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.source import LogSegment
from cluster.shard.archive.identity import decode_identity
from cluster.shard.archive.names import IDENTITY, LOGS, node_name, parse_log_name
from cluster.shard.archive.objects import unseal
from cluster.shard.recovery.surveys import SurvivingReplica

_WAY_ON = "Check the archive's address, or recover from the survivors alone with --without-archive"


def check_objections(objections: Mapping[str, str]) -> None:
    """Raise ForeignArchive if a survivor has stopped archiving. `objections` maps each such node to its reason."""
    if objections:
        node, why = min(objections.items())
        raise ForeignArchive(
            f"{node} has stopped writing to its archive ({why}). Recover from the survivors alone with --without-archive. If "
            f"{node} uses a different archive than the one you passed, configure that one on {node} and restart it",
            node=node,
        )


class Provenance:
    """A check of whether an archive was written by the cluster that is being recovered, based on the surviving nodes' evidence.

    Its methods raise Unavailable if the object store cannot be reached.

    archive_id: the id that is stored in the archive; empty if the id is unreadable, or if the archive is from release 0.2 or
    0.3.
    """

    def __init__(self, archive: Archive, catalog: Catalog) -> None:
        self._archive = archive
        self._catalog = catalog
        self.archive_id = b""
        with suppress(ArchiveDamaged):
            self.archive_id = archive.read(IDENTITY, lambda _, body: decode_identity(archive.cluster, body))

    def ends(self, replicas: Iterable[SurvivingReplica]) -> dict[ShardId, LogIndex]:
        """Return the last archived index in each replica's timeline, or 0 if there is none."""
        return {
            each.shard: max([segment.last for segment in self._segments(each.shard, each.timeline)], default=LogIndex(0))
            for each in replicas
        }

    def check(self, evidence: Mapping[str, Evidence]) -> None:
        """Raise ForeignArchive unless the archive is empty or holds the survivors' history. `evidence` is keyed by node."""
        if not self._catalog.timelines:
            return
        for node, each in sorted(evidence.items()):
            if why := next(self._contradictions(each), ""):
                raise ForeignArchive(f"the archive holds a different history than {node}: {why}. {_WAY_ON}", node=node)
        if not self._is_confirmed(list(evidence.values())):
            raise ForeignArchive(
                f"no surviving node can confirm that the archive holds this cluster's history. {_WAY_ON}", node=""
            )

    def _contradictions(self, evidence: Evidence) -> Iterator[str]:
        if evidence.refuted:
            yield "the cluster has found archived commands that are missing from its own log"
        for log in evidence.logs:
            for index, own in sorted(log.entries.items()):
                archived = self._fingerprint(log, index)
                # A later leader may have replaced an uncommitted entry, but no leader writes two entries at one index.
                if archived is not None and archived != own and (index <= log.committed or archived.term == own.term):
                    yield f"they differ at entry {index} of shard {log.shard}"
            if self._is_overtaken(log):
                yield f"the archive's later entries of shard {log.shard} are older than the node's last command"

    def _is_overtaken(self, log: LogEvidence) -> bool:
        """Whether everything archived after a log's last committed command is older than that command.

        A shard's time never decreases, so this reveals a different history even if the two logs have no index in common.
        """
        index = max([index for index, own in log.entries.items() if own.at_ms and index <= log.committed], default=None)
        if index is None or self._fingerprint(log, index) is not None:
            return False
        times = []
        for number, timeline in self._catalog.timelines.of(log.shard).items():
            if number >= log.timeline:
                after = index if number == log.timeline else timeline.lineage.fork
                times += [each.time_ms for each in timeline.segments if each.first > after]
                times += [each.end.now_ms for each in timeline.bases if each.name.point >= after]
        return 0 < max(times, default=0) < log.entries[index].at_ms

    def _is_confirmed(self, evidence: list[Evidence]) -> bool:
        if any(each.shipped for each in evidence):
            return True
        if any(each.knows_other_history for each in evidence):
            return False  # the other history shares the data directory ids and the early commands
        logs = [log for each in evidence for log in each.logs]
        if any(own.at_ms and own == self._fingerprint(log, index) for log in logs for index, own in log.entries.items()):
            return True
        return any(each.directories.get(node) == directory for node, directory in self._writers() for each in evidence)

    def _writers(self) -> Iterator[tuple[NodeId, bytes]]:
        """Yield the nodes that have shipped entries, with their data directory ids.

        A `nodes/` object alone proves nothing, because a node writes one to any archive.
        """
        for node in sorted({log.node for log in map(parse_log_name, self._archive.names(LOGS)) if log is not None}):
            with suppress(ArchiveDamaged):
                yield node, self._archive.read(node_name(node), self._decode_introduction)

    def _decode_introduction(self, name: str, body: bytes) -> bytes:
        return unseal(name, body, self._archive.cluster, bytes)[0]

    def _fingerprint(self, log: LogEvidence, index: LogIndex) -> Fingerprint | None:
        """Return the fingerprint of the archived entry at `index` in the log's timeline, or None if there is no such entry."""
        for segment in self._segments(log.shard, log.timeline):
            if segment.first <= index <= segment.last:
                (run,) = self._archive.entries(segment._replace(first=index, last=index))
                return fingerprint_of(run.term, run.payloads[0])
        return None

    def _segments(self, shard: ShardId, number: int) -> list[LogSegment]:
        timeline = self._catalog.timelines.get((shard, number))
        return [] if timeline is None else [each for each in timeline.segments if each.first <= each.last]
