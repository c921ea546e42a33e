"""Decides how to raise a document's epoch after one of its replicas was outvoted.

Every replica serves reads, and any may have led before a restart, so none can prove that no client has seen its state. The
epoch is therefore raised regardless of which replica was outvoted.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.ids import SYSTEM_SHARD, Name
from cluster.shard.apply import heals
from cluster.shard.messages.divergence import Divergence, EvidenceReply
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.shard.model.entries import LogCommand
from cluster.shard.replica import ShardReplica


def is_cold(replica: ShardReplica, name: Name, answers: Iterable[EvidenceReply], right: bytes) -> bool:
    """Whether a heal that is logged now would reach a stub on the majority. Raises DocumentNotReady or StorageDamaged.

    right: the majority's chain.
    """
    live = replica.cache.get(*name)
    if live.chain == right:
        return bool(live.pack) or name in replica.cache.offloading
    return any(answer.chain == right and decode_head(answer.record).format == STUB_FORMAT for answer in answers)


def plan_heal(replica: ShardReplica, report: Divergence, answers: Iterable[EvidenceReply], right: bytes) -> LogCommand | None:
    """Return the command that raises the epoch, if one is needed. Raises DocumentNotReady or StorageDamaged.

    replica: the leader, which may itself be outvoted.
    right: the majority's chain.
    """
    if replica.id == SYSTEM_SHARD:
        return None  # no client holds a position of the system document, and it must never freeze
    live = replica.cache.get(*report.name)
    records = {answer.chain: answer.record for answer in answers} | {live.chain: live.record()}
    majority = decode_record(records.pop(right))
    # Include the report's epoch, because the diverged replica may be down or may have replayed the commands correctly since.
    disputed = max([report.epoch, *(decode_head(record).epoch for record in records.values())])
    if majority.epoch > disputed:
        return None
    since = f" since command {report.epoch}.{report.index}" if report.index else ""
    reason = f"replicas differed{since}; the majority is {', '.join(report.right)}"
    return heals.command(live.id, majority, max(disputed + 1, live.next_epoch), reason)
