"""Proposes and applies the log entry that splits a shard.

Each replica applies the split in one atomic batch. Documents whose key hash is at or above the split point move to the child
shard, with their sessions, alarms and asks, and a replica of the child is created on the same node. The child's log continues
after the split entry, with the same term and members, so the log indexes in the checkpoints stay valid.

The leader keeps the queued commands for documents that remain. Clients must retry all other operations, as after a leader
change. The leader proposes no commands while the split entry is in flight, so no later entry has a command for a document that
moved.

Invariant: the child exists on this node if and only if the parent has been split on this node, because one batch stores both.
Only a recovery can load the child earlier.

A replica that was no voter at the split creates no child. It may have the last copy of the child's documents by the time it
applies the entry, so it waits until the node core sets `superseded` (`cluster.node.core.replicas.split_cleanup`).
"""

from __future__ import annotations

from bisect import bisect_left
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from cluster.ids import SYSTEM_SHARD, LogIndex, ReplicaId, Term
from cluster.raft.configuration import highest_of
from cluster.raft.messages import Configuration, HardState, SnapshotMeta
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Placement, Shard, Split
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SEMANTICS_MIN, SplitEntry, decode_split, encode_split
from cluster.shard.persistence.snapshot import found_stored
from cluster.shard.persistence.split_data import GENERATION, NO_HEIR, SplitStaging

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

_AWAITS_RELEASE = "it is waiting for a split-off shard to confirm its copies"
_AWAITS_COPIES = "documents are being copied for a split"


class Child(Struct, frozen=True):
    """The local replica of a shard that a split has just created. The node core opens it once this turn's batch is written.

    leads: whether this node leads the parent shard.
    """

    split: Split
    shard: Shard
    replica: ReplicaId
    configuration: Configuration
    term: Term
    leads: bool


def prepare(replica: ShardReplica, split: Split) -> SplitStaging:
    """Start copying the documents that a planned split moves, unless copying has already started."""
    if replica.split_staging is None or replica.split_staging.split != split:
        return replica.stage_split(split)
    return replica.split_staging


def obstacle(replica: ShardReplica) -> str:
    """Return the reason why the leader cannot split its shard now, or an empty string if it can."""
    raft = replica.raft
    staging = replica.split_staging
    if not replica.serves or replica.request_tracker.led_term is None or not replica.health.may_propose:
        return "its leader is catching up"
    if replica.proposer.proposals.has_split:
        return "the split entry is in flight"
    if staging is None or not staging.ready:
        return "documents are being copied"
    if raft.committed_configured_index != raft.configured_index or raft.configuration.outgoing:
        return "its replicas are changing"
    if raft.transferring_to is not None:
        return "a leadership transfer is in progress"
    if replica.stored.expects_history:  # otherwise no replica of the child might have the full history
        return "its leader is still receiving history"
    if replica.cache.unready.held:
        return "documents are parked, or are being compared between replicas"
    return ""


def propose(replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> bool:
    """Propose the split entry, or return False if Raft rejects it. The caller has checked that there is no `obstacle`."""
    staging = replica.split_staging
    assert staging is not None, "the split was prepared"
    entry = SplitEntry(SEMANTICS_MIN, staging.split, staging.end, voters_alone(replica.raft.configuration))
    return replica.proposer.propose_split(encode_split(entry), now_ms, turn)


def voters_alone(configuration: Configuration) -> Configuration:
    """Return the child's initial configuration: the parent's voters, without its learners."""
    replica_nodes = tuple([member for member in configuration.places if member[0] in configuration.voters])
    return replace(configuration, learners=(), places=replica_nodes)


def apply_split(replica: ShardReplica, index: LogIndex, term: Term, payload: bytes, turn: ReadyBuilder) -> bool:
    """Apply a split entry, or return False if apply must wait for documents to be copied. Raises StorageDamaged."""
    entry = decode_split(payload)
    split = entry.split
    (start, end) = replica.cache.interval
    if not start < split.at < end:
        replica.request_tracker.split_applied(index, turn, moved=False)
        return True  # this replica's state is already from after the split

    heir = _id_in_new_shard(replica, entry.configuration, index)
    # A split without voters is part of a recovery, which has kept a retired copy of its source.
    is_source = not entry.configuration.voters and replica.raft.configuration_at(index).voters == (replica.replica,)
    if is_source or prepare(replica, split).superseded:
        heir = None
    else:
        staging = prepare(replica, split)
        # The proposer was ready, so it has to copy only the changes of the entries that were then in flight.
        is_ready = staging.copied if replica.proposer.proposals.has_split else staging.ready
        if heir is None or not is_ready or replica.stored.clears:
            why = _AWAITS_RELEASE if heir is None else _AWAITS_COPIES
            replica.note_health(HealthEvent.COPIES_MISSING, why)
            staging.awaited = True
            return False
        staging.finish(turn.batch)
        replica.note_child(_create_child(replica, heir, entry, index, term, turn))

    history_heir = NO_HEIR if heir is None else split.child
    replica.narrow((start, split.at), history_heir, turn)
    replica.cache.note_split(":".join([str(part) for part in (split.shard, split.at, split.child, end)]))
    replica.request_tracker.split_applied(index, turn, moved=replica.leads)
    return True


def awaits_release(replica: ShardReplica) -> bool:
    """Whether apply has stopped at a split that would delete the child's documents without creating the child here."""
    return replica.health.stalled == _AWAITS_RELEASE


def is_copying(replica: ShardReplica) -> bool:
    """Whether apply waits only for this node's own work on a split. That can take minutes, but is not a halt."""
    leaving = replica.stored.leaving
    return replica.health.cause == _AWAITS_COPIES and not (leaving is not None and leaving.waits)


def is_unconfirmed(replica: ShardReplica) -> bool:
    """Whether the replica is past a split that the shard map does not show yet.

    Until then, the child may exist on only one node. A majority has the split entry, but a replica that has not applied it
    could skip it through a snapshot. Every replica therefore retains the entry: no log is truncated, and no snapshot makes a
    log start after it.
    """
    decided = replica.services.metadata.current.shard_map
    end = replica.cache.interval[1]
    if replica.id == SYSTEM_SHARD or end == HASH_SPACE:
        return False
    if decided is None:  # this node has been offline since the cluster was created
        return replica.shard.epoch > 1
    position = bisect_left(decided.shards, end, key=attrgetter("start"))
    return position == len(decided.shards) or decided.shards[position].start != end


def _id_in_new_shard(replica: ShardReplica, first: Configuration, index: LogIndex) -> ReplicaId | None:
    """Return the ID of the local child replica that the split at `index` creates, or None if it creates none.

    The survivor of a quorum recovery after that entry has a new ID, and may have the only copy of the documents. It creates the
    child replica under its previous ID. If that ID was not a member, it takes a non-voting ID, from which an operator can also
    recover.

    first: the child's initial configuration.
    """
    if (replica.replica, replica.node) in first.places:
        return replica.replica
    if not first.voters:
        return None  # a recovery has found the child on another node
    raft = replica.raft
    recovered = max(raft.configuration.recovered, default=LogIndex(0))
    if recovered <= index or raft.configuration_at(recovered).voters != (replica.replica,):
        return None
    before = raft.configuration_at(LogIndex(recovered - 1)).places
    had = [each for each, node in before if node == replica.node and (each, node) in first.places]
    if had:
        return had[0]
    return ReplicaId(highest_of(first) + 1)


def _create_child(
    replica: ShardReplica, heir: ReplicaId, entry: SplitEntry, index: LogIndex, term: Term, turn: ReadyBuilder
) -> Child:
    """Write the initial state of the local child replica, whose ID is `heir`. Its checkpoints have already been copied."""
    split = entry.split
    configuration = entry.configuration
    replica_nodes = dict(configuration.places)
    voters = tuple([Placement(voter, replica_nodes[voter]) for voter in configuration.voters])

    meta = SnapshotMeta(index, term, configuration, index)
    # The history that this node hands over extends to this entry. If the parent's history is incomplete, the handover must not
    # count as complete. The child's first entry is then marked as missing too, so that only the child's peers can fill the
    # range.
    last = index if replica.stored.lacking is None else LogIndex(index + 1)
    found_stored(split.child, GENERATION, HardState(term, ReplicaId(0)), meta, replica.time_ms, last, turn.batch)

    end = min(entry.end, replica.cache.interval[1])  # this node may already host a shard from a later split of the child
    shard = Shard(split.child, split.at, end, 1, voters, index)
    return Child(split, shard, heir, configuration, term, replica.leads)
