"""Applies the committed entries that a replica had not applied when it was retired, so that their history rows exist.

Invariant: the log does not change, and rows and checkpoints are written as by a running replica that may crash at any time.
An interrupted replay can therefore start again, and a recovery can still continue from the copy.
"""

from __future__ import annotations

from cluster.errors import ApplyHalted
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.configuration import decode, is_reserved
from cluster.raft.log import Log
from cluster.raft.messages import SnapshotMeta
from cluster.shard.apply.applier import Applier
from cluster.shard.assembly import Dependencies
from cluster.shard.faults.isolations import Isolations
from cluster.shard.faults.parking import FOLLOWER_PATIENCE
from cluster.shard.faults.salvage import Salvage
from cluster.shard.files.state import Files
from cluster.shard.map.map import Shard
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.entries import SPLIT_MARK, decode_split
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.history_truncation import HistoryTruncator
from cluster.shard.recovery.surveys import NO_GAP
from cluster.shard.storage.history import HistoryStore


class RetiredReplay:
    """The replay of one retired copy's log, without Raft or clients. The constructor raises StorageDamaged.

    storage_id: the copy's storage ID.
    committed: a committed position of a running replica of the same log.
    applied, last: the last entry that has been applied, and the last one to apply.
    """

    def __init__(
        self, around: Dependencies, shard: Shard, storage_id: ShardId, salvage: Salvage, committed: SnapshotMeta
    ) -> None:
        records = salvage.records
        history = HistoryStore(around.engine, storage_id)
        self._log = salvage.log
        self._isolations = Isolations(records, salvage.log)

        self._cache = cache = DocumentCache(
            records,
            around.programs,
            Files(around.engine),  # the node must not fetch files for a retired copy
            records.generation,
            budget=around.cache_budget,
            checkpoints=around.checkpoints,
            interval=(shard.start, shard.end),
        )
        cache.start_from(salvage.configuration.lineage.until(salvage.applied))
        cache.note_history(is_awaited=salvage.history_gap != NO_GAP)
        if shard.shard != SYSTEM_SHARD:
            HistoryTruncator(cache, history)  # it attaches itself to the cache

        self._applier = Applier(shard.shard, cache, history, around.applier, lambda _: None, AppliedDigest(salvage.applied))
        self._applier.patience = FOLLOWER_PATIENCE  # an entry that the copy does not have may abort a command
        self.applied = salvage.applied
        self.last = min(salvage.last_index, Log(salvage.log).committed_by(committed))

    def apply_next(self, now_ms: float, turn: ReadyBuilder) -> None:
        """Apply one entry. Raises ApplyHalted, DocumentNotReady or StorageDamaged, after which this replay cannot continue."""
        index = LogIndex(self.applied + 1)
        term = self._log.term(index)
        payload = self._log.runs(index, index, 0)[0].payloads[0]

        if is_reserved([payload]):
            self._cache.pass_recoveries(decode(payload).lineage)
        elif payload and payload[0] == SPLIT_MARK:
            start, end = self._cache.interval
            if start < (at := decode_split(payload).split.at) < end:
                self._cache.narrow((start, at))
        elif payload:
            isolated = self._isolations.of_entry(index, term, payload, self.last)
            undecided = self._isolations.undecided_aborts(index, term, self.last)
            self._applier.apply(index, payload, None, turn, now_ms, isolated, undecided)
            if self._applier.interrupted:
                raise ApplyHalted(f"a command of entry {index} was interrupted")

        self.applied = index
