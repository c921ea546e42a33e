"""Splits a shard: what every replica does when it applies the entry of the split.

All of it is in one batch. Documents with a key hash from the split point on leave, with their sessions, alarms and asks. A
replica of the new shard begins on this node with them. Its log continues after the same entry, in the same term and with the
same members, so the entry indexes in the records stay valid.

The leader keeps the waiting commands for documents that stay. Clients must send all other operations again, as after a change
of leader. While the entry is in flight the leader proposes no commands. So the log has no command after the entry for a
document that left.

Invariant: the new shard exists on this node if and only if the old one is split here, because one batch stores both. Only a
recovery can load it earlier (`SplitStaging.superseded`).
"""

from __future__ import annotations

from bisect import bisect_left
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from cluster.ids import SYSTEM_SHARD, LogIndex, ReplicaId, ShardId, Term
from cluster.raft.configuration import highest_of
from cluster.raft.messages import Configuration, HardState, SnapshotMeta
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SEMANTICS_MIN, SplitEntry, decode_split, encode_split
from cluster.shard.persistence.snapshot import found_stored
from cluster.shard.persistence.split_data import GENERATION, NO_HEIR, SplitStaging
from cluster.shardmap.hashing import HASH_SPACE, Interval
from cluster.shardmap.map import Placement, Shard, Split

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica


class Child(Struct, frozen=True):
    """The replica of the new shard on this node. The pump opens it when this turn's batch is written. leads: whether this node
    leads the old shard. copied_through: see DocumentCache.
    """

    split: Split
    shard: Shard
    replica: ReplicaId
    configuration: Configuration
    term: Term
    leads: bool
    copied_through: LogIndex


def prepare(replica: ShardReplica, split: Split) -> SplitStaging:
    """Begin to copy the documents that a planned split moves, unless that has begun."""
    if replica.split_staging is None or replica.split_staging.split != split:
        replica.split_staging = replica.stored.prepare(split)
    return replica.split_staging


def obstacle(replica: ShardReplica) -> str:
    """Why the leader of a shard must not split it now; empty if it may."""
    raft, staging = replica.raft, replica.split_staging
    if not replica.serves or replica.request_tracker.led_term is None or not replica.health.may_propose:
        return "its leader is catching up"
    if replica.request_tracker.splitting:
        return "the entry is on its way"
    if staging is None or not staging.ready:
        return "documents are being copied"
    if raft.committed_configured_index != raft.configured_index or raft.configuration.outgoing:
        return "its replicas are changing"
    if raft.transferring_to is not None:
        return "it is being handed over"
    if replica.stored.expects_history:  # else all replicas of the new shard might lack theirs
        return "its leader still gets history"
    if replica.cache.held:
        return "documents are parked, or compared with those of other replicas"
    return ""


def propose(replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> bool:
    """Append the entry that splits the shard. There must be no `obstacle`. False if Raft refuses; then nothing is changed."""
    staging = replica.split_staging
    assert staging is not None, "the split was prepared"
    entry = SplitEntry(SEMANTICS_MIN, staging.split, staging.end, voters_alone(replica.raft.configuration))
    return replica.request_tracker.propose_split(encode_split(entry), now_ms, turn)


def voters_alone(configuration: Configuration) -> Configuration:
    """The first members of a new shard: the voters of the old one, without its learners."""
    places = tuple([place for place in configuration.places if place[0] in configuration.voters])
    return replace(configuration, learners=(), places=places)


def apply_split(replica: ShardReplica, index: LogIndex, term: Term, payload: bytes, turn: ReadyBuilder) -> bool:
    """Apply the entry of a split. False if documents must be copied first; apply then waits. Raises StorageDamaged."""
    entry = decode_split(payload)
    split, (start, end) = entry.split, replica.cache.interval
    if not start < split.at < end:
        replica.request_tracker.split_applied(index, turn, moved=False)
        return True  # this replica got a state from after the split
    heir = _id_in_new_shard(replica, entry.configuration, index)
    if heir is not None and prepare(replica, split).superseded:
        heir = None
    if heir is not None:
        staging = prepare(replica, split)
        if not staging.copied or replica.stored.clears:
            why = f"documents of shard {split.child} are being copied"
            replica.health = replica.health.after(HealthEvent.COPIES_MISSING, why)
            staging.awaited = True
            return False
        staging.finish(turn.batch)
        replica.child = _found(replica, heir, entry, index, term, turn)
    narrow(replica, (start, split.at), NO_HEIR if heir is None else split.child, turn)
    replica.cache.last_split = ":".join([str(part) for part in (split.shard, split.at, split.child, end)])
    replica.request_tracker.split_applied(index, turn, moved=replica.leads)
    return True


def is_unconfirmed(replica: ShardReplica) -> bool:
    """Whether a replica has passed a split that the system shard's map does not show yet.

    The new shard may be on one node alone then. A majority has the entry, but those who have not applied it would skip it by a
    snapshot. So every log keeps the entry meanwhile: none is cut, and no snapshot makes one begin behind it.
    """
    decided, end = replica.metadata.current.shard_map, replica.cache.interval[1]
    if replica.id == SYSTEM_SHARD or end == HASH_SPACE:
        return False
    if decided is None:  # this node was away since the cluster began
        return replica.shard.epoch > 1
    place = bisect_left(decided.shards, end, key=attrgetter("start"))
    return place == len(decided.shards) or decided.shards[place].start != end


def _id_in_new_shard(replica: ShardReplica, first: Configuration, index: LogIndex) -> ReplicaId | None:
    """The id of the replica that the split of entry `index` creates here; None if it creates none. first: its members.

    A survivor that went on alone behind that entry has a new id, and may have the only copy of the documents. It creates the
    replica under the id that it had. If that was no member, it takes one without a vote: an operator can recover from it too.
    """
    if (replica.replica, replica.node) in first.places:
        return replica.replica
    if not first.voters:
        return None  # a recovery has found the new shard elsewhere
    raft = replica.raft
    recovered = max(raft.configuration.recovered, default=LogIndex(0))
    if recovered <= index or raft.configuration_at(recovered).voters != (replica.replica,):
        return None
    before = raft.configuration_at(LogIndex(recovered - 1)).places
    had = [each for each, node in before if node == replica.node and (each, node) in first.places]
    return had[0] if had else ReplicaId(highest_of(first) + 1)


def _found(replica: ShardReplica, heir: ReplicaId, entry: SplitEntry, index: LogIndex, term: Term, turn: ReadyBuilder) -> Child:
    """Write the first state of the new shard's replica on this node. Its records are copied already. heir: its id."""
    split, configuration = entry.split, entry.configuration
    places = dict(configuration.places)
    voters = tuple([Placement(voter, places[voter]) for voter in configuration.voters])
    meta = SnapshotMeta(index, term, configuration, index)
    # The history that is handed over on this node reaches up to this entry. If some is lacking, that must not count as all: the
    # first entry of the new shard is lacking too, and only its other replicas can give everything up to there.
    last = index if replica.stored.lacking is None else LogIndex(index + 1)
    found_stored(split.child, GENERATION, HardState(term, ReplicaId(0)), meta, replica.time_ms, last, turn.batch)
    end = min(entry.end, replica.cache.interval[1])  # this node may hold a shard already that is split off the new one later
    shard = Shard(split.child, split.at, end, 1, voters, index)
    return Child(split, shard, heir, configuration, term, replica.leads, replica.cache.copied_through)


def narrow(replica: ShardReplica, interval: Interval, heir: ShardId, turn: ReadyBuilder) -> None:
    """The shard owns less than before, because of a split, or of a snapshot from after one."""
    replica.split_staging = None
    replica.interval_changed = True
    replica.stored.narrow(interval, heir, replica.applied, turn.batch)
    replica.shard = replace(replica.shard, start=interval[0], end=interval[1], epoch=replica.shard.epoch + 1)
