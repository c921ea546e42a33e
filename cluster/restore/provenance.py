"""Decides whether an archive holds the history of the survivors. Only then may it be a source of a recovery.

Two histories can have one cluster id (`cluster.core.archiving.ownership`), and equal terms at equal indexes. So a recovery
needs evidence that the archive is this cluster's, and no survivor may have evidence against it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from cluster.archive.identity import decode_identity
from cluster.archive.names import IDENTITY, LOGS, node_name, parse_log_name
from cluster.archive.objects import unseal
from cluster.core.archiving.evidence import Evidence, LogEvidence
from cluster.core.archiving.survey import Fingerprint, fingerprint_of
from cluster.errors import ArchiveDamaged, ForeignArchive
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.placement.surveys import SurvivingReplica
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.restore_source import LogSegment

_WAY_ON = "Check the address; or recover without --archive, which keeps what the survivors have and does not read the archive"


def check_objections(objections: Mapping[str, str]) -> None:
    """Raise ForeignArchive if a survivor has stopped archiving. objections: the reason of each such node."""
    if objections:
        node, why = min(objections.items())
        raise ForeignArchive(
            f"{node} does not accept its archive ({why}). Recover without --archive, which keeps what the survivors have. "
            f"If you have named another archive than {node} has, set that one on {node} and restart it",
            node=node,
        )


class Provenance:
    """Compares an archive with the evidence of the survivors. Raises Unavailable.

    archive_id: as it is stored; empty if it is unreadable, or the archive is of release 0.2 or 0.3.
    """

    def __init__(self, archive: Archive, catalog: Catalog) -> None:
        self._archive = archive
        self._catalog = catalog
        self.archive_id = b""
        with suppress(ArchiveDamaged):
            self.archive_id = archive.read(IDENTITY, lambda _, body: decode_identity(archive.cluster, body))

    def ends(self, replicas: Iterable[SurvivingReplica]) -> dict[ShardId, LogIndex]:
        """The last archived entry in the line of each replica; 0 if there is none."""
        return {
            each.shard: max([segment.last for segment in self._segments(each.shard, each.line)], default=LogIndex(0))
            for each in replicas
        }

    def check(self, evidence: Mapping[str, Evidence]) -> None:
        """Raise ForeignArchive unless the archive is empty or holds the survivors' history. evidence: by node.

        Nodes before release 0.4 give none. If only those survive, the operator's word has to do.
        """
        if not evidence or not self._catalog.lines:
            return
        for node, each in sorted(evidence.items()):
            if why := next(self._contradictions(each), ""):
                raise ForeignArchive(f"the archive holds another history than {node}: {why}. {_WAY_ON}", node=node)
        if not self._is_confirmed(list(evidence.values())):
            raise ForeignArchive(f"no survivor can confirm that the archive holds its history. {_WAY_ON}", node="")

    def _contradictions(self, evidence: Evidence) -> Iterator[str]:
        if evidence.refuted:
            yield "the cluster has found commands there that it lacks"
        for log in evidence.logs:
            for index, own in sorted(log.entries.items()):
                archived = self._fingerprint(log, index)
                # A later leader may have replaced an uncommitted entry, but no leader writes two entries at one index.
                if archived is not None and archived != own and (index <= log.committed or archived.term == own.term):
                    yield f"they differ in entry {index} of shard {log.shard}"
            if self._is_overtaken(log):
                yield f"its later entries of shard {log.shard} are older than the last command on the node"

    def _is_overtaken(self, log: LogEvidence) -> bool:
        """Whether all that follows a log's last committed command in the archive is older than that command. The time of a
        shard never falls, so this shows another history even if the two logs have no index in common.
        """
        index = max([index for index, own in log.entries.items() if own.at_ms and index <= log.committed], default=None)
        if index is None or self._fingerprint(log, index) is not None:
            return False
        times = []
        for number, line in self._catalog.lines.of(log.shard).items():
            if number >= log.line:
                after = index if number == log.line else line.lineage.fork
                times += [each.time_ms for each in line.segments if each.first > after]
                times += [each.end.now_ms for each in line.bases if each.name.point >= after]
        return 0 < max(times, default=0) < log.entries[index].at_ms

    def _is_confirmed(self, evidence: list[Evidence]) -> bool:
        if any(each.shipped for each in evidence):
            return True
        if any(each.knows_other_history for each in evidence):
            return False  # the other history has the same data directories, and the same early commands
        logs = [log for each in evidence for log in each.logs]
        if any(own.at_ms and own == self._fingerprint(log, index) for log in logs for index, own in log.entries.items()):
            return True
        return any(each.directories.get(node) == directory for node, directory in self._writers() for each in evidence)

    def _writers(self) -> Iterator[tuple[NodeId, bytes]]:
        """The nodes that have shipped entries, and their data directories. A node introduces itself to any archive."""
        for node in sorted({log.node for log in map(parse_log_name, self._archive.names(LOGS)) if log is not None}):
            with suppress(ArchiveDamaged):
                yield node, self._archive.read(node_name(node), self._decode_introduction)

    def _decode_introduction(self, name: str, body: bytes) -> bytes:
        return unseal(name, body, self._archive.cluster, bytes)[0]

    def _fingerprint(self, log: LogEvidence, index: LogIndex) -> Fingerprint | None:
        """Of the archived entry at an index in the line of a log; None if there is none."""
        for segment in self._segments(log.shard, log.line):
            if segment.first <= index <= segment.last:
                (run,) = self._archive.entries(segment._replace(first=index, last=index))
                return fingerprint_of(run.term, run.payloads[0])
        return None

    def _segments(self, shard: ShardId, number: int) -> list[LogSegment]:
        line = self._catalog.lines.get((shard, number))
        return [] if line is None else [each for each in line.segments if each.first <= each.last]
