"""Decides how a document leaves the epoch in which one of its replicas was outvoted.

Every replica answers reads, and any of them may have led before a restart. No replica can prove that it has shown its state to
no client. So the epoch rises whichever replica was outvoted.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD
from cluster.shard.apply import heals, thaws
from cluster.shard.messages.divergence import Divergence, EvidenceReply
from cluster.shard.model.document import decode_head, decode_record
from cluster.shard.model.entries import RULES, LogCommand
from cluster.shard.replica import ShardReplica


class EpochPlan(NamedTuple):
    """What must happen before the document serves again; nothing by default.

    heal: the command that raises the epoch. freezes: the log may not have that command yet, so an operator must thaw the
    document, which raises the epoch too.
    """

    heal: LogCommand | None = None
    freezes: bool = False


def plan_epoch(replica: ShardReplica, report: Divergence, answers: Iterable[EvidenceReply], right: bytes) -> EpochPlan:
    """Plan as the leader, which may itself be outvoted. right: the majority's chain. Raises CodeMissing or StorageDamaged."""
    if replica.id == SYSTEM_SHARD:
        return EpochPlan()  # no client holds a position of the system document, and it must never freeze
    live = replica.cache.get(*report.name)
    records = {answer.chain: answer.record for answer in answers} | {live.chain: live.record()}
    body = records.pop(right)
    majority = decode_record(body)
    # The report counts too: a replica that differed may be down, or may have replayed the commands correctly since.
    disputed = max([report.epoch, *(decode_head(record).epoch for record in records.values())])
    if majority.epoch > disputed:
        return EpochPlan()
    if not RULES[replica.metadata.semantics].heals:
        return EpochPlan(freezes=majority.runs and len(body) <= thaws.RECORD_BYTES_MAX)  # no other freeze could be ended
    since = f" since command {report.epoch}.{report.index}" if report.index else ""
    reason = f"replicas differed{since}; the majority is {', '.join(report.right)}"
    return EpochPlan(heals.command(live.id, majority, max(disputed + 1, live.next_epoch), reason))
