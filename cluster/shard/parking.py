"""Parks a document whose command was interrupted, so that the other documents of its shard go on.

Apply drops the document from memory and skips its commands. The document is loaded from its record again, and follows the log
at its own pace: up to the interrupted command, and beyond once the log has aborted that or the replica may run it again
(`cluster.core.replicas.aborts`). When it has caught up, it is an ordinary document again. Documents cannot see each other, so
the order between them does not matter.

Invariant: the log is not cut, shipped to the archive or covered by a snapshot beyond `ShardReplica.settled`, so the entries
that a parked document lacks stay available, and an abort always travels with its command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors import ApplyHalted
from cluster.ids import LogIndex, Term
from cluster.shard.apply.applier import Applier, Interrupted
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SPLIT_MARK
from cluster.shard.model.epochs import raise_epoch
from cluster.shard.model.parked import Parked

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

FOLLOWER_PATIENCE: Final = 0.5
"""Followers give up before their leader. Otherwise one might finish a command that the leader aborts."""
RETRY_PATIENCE: Final = 8.0
"""For a command that another replica has finished."""
READ_BYTES: Final = 256 * 1024
SPLIT_WAITS: Final = "a split waits for a parked document"


def patience_of(replica: ShardReplica) -> float:
    """How long this replica lets a command run for the first time, as a multiple of the guard's limits."""
    return 1.0 if replica.leads else FOLLOWER_PATIENCE


def park(replica: ShardReplica, interrupted: Interrupted, turn: ReadyBuilder) -> None:
    """Park a document. Gateways open its watches again when it is back."""
    before = replica.cache.parked.get(interrupted.document)
    parked = Parked(interrupted.document, interrupted.command, interrupted.cause, interrupted.command.entry)
    parked.retried = before is not None and before.retried and before.command == parked.command
    replica.cache.park(parked)
    replica.fanout.end_document(parked.id, parked.refusal, turn)


def retry(replica: ShardReplica, parked: Parked, turn: ReadyBuilder) -> None:
    """Run the command again, with more patience. The caller knows that it will not be aborted with this replica's promise."""
    replica.isolations.release(parked.command, turn.batch)
    parked.waits, parked.retried = False, True


def is_decided(replica: ShardReplica, parked: Parked) -> bool:
    """Whether a committed entry aborts or isolates the command."""
    return replica.isolations.find(*parked.command, replica.raft.commit_index) is not None


def can_catch_up(replica: ShardReplica, parked: Parked) -> bool:
    """Whether `catch_up` has work for a document."""
    return parked.live is None or parked.repeats or not parked.waits or is_decided(replica, parked)


def catch_up(
    replica: ShardReplica, parked: Parked, applier: Applier, now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool]
) -> None:
    """Apply the entries that a document lacks, until it must wait or `expired()`. Raises what `Applier.apply` raises."""
    cache, raft = replica.cache, replica.raft
    if parked.live is None:
        parked.live = cache.load_parked(parked, raft.configuration_at(LogIndex(parked.next_index - 1)).lineage)
        parked.applier = applier.only_for(parked.live, lambda: parked.repeats)
    parked.waits = parked.waits and not is_decided(replica, parked)
    last = LogIndex(parked.command.entry - 1) if parked.waits else replica.applied
    while parked.next_index <= last:
        for run in raft.entries(parked.next_index, last, READ_BYTES):
            for payload in run.payloads:
                if not _apply(replica, parked, run.term, payload, now_ms, turn):
                    return
                parked.next_index = LogIndex(parked.next_index + 1)
                if expired() and parked.next_index <= last:
                    return
    if not parked.waits:
        cache.unpark(parked)
        replica.request_tracker.changed(parked.live, turn)
        replica.retry_apply()


def _apply(replica: ShardReplica, parked: Parked, term: Term, payload: bytes, now_ms: float, turn: ReadyBuilder) -> bool:
    """Apply the next entry to a parked document. False if one of its commands has parked it again."""
    index, live, applier = parked.next_index, parked.live, parked.applier
    assert live is not None, "the document is loaded"
    assert applier is not None, "it is made with the document"
    if not payload:
        if (lineage := replica.raft.configuration_at(index).lineage).forks:
            raise_epoch(live, lineage)
        return True
    if payload[0] == SPLIT_MARK or parked.id.key.encode() not in payload:
        return True
    commit = replica.raft.commit_index
    isolated = replica.isolations.of_entry(index, term, payload, commit)
    if parked.repeats:
        applier.patience = 0.0  # these commands have finished here before
    else:
        is_retry = index == parked.command.entry and parked.retried and not isolated
        applier.patience = RETRY_PATIENCE if is_retry else patience_of(replica)
    applier.apply(index, payload, None, turn, now_ms, isolated, replica.isolations.undecided_aborts(index, term, commit))
    for interrupted in applier.interrupted:
        park(replica, interrupted, turn)
    return not applier.interrupted


def giving_up(parked: Parked) -> ApplyHalted:
    """The halt of a replica that cannot finish a command which another replica has applied. That one rebuilds it."""
    message = f"a command of {parked.id} exceeds this node's limit of {parked.cause.limit}, but not that of another replica"
    return ApplyHalted(message, suspect=parked.command.offset)
