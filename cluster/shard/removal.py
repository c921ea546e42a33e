"""How a replica learns that it must be taken down: it was removed from its shard, or its log is lost.

Removed: only a committed configuration proves this. The ids up to the highest that a configuration has given out are its
members, or will never be members again (trap 12). So the proof stays true, and any replica may send it.

Log lost: the log does not have an entry that the replica acknowledged, so its disk lost entries that were synced (traps 11 and
14). The replica cannot know this by itself. Its leader knows what was acknowledged and tells it, and the replica checks the
claim against its own log. The claim cannot be outdated: within one term a follower never truncates what it acknowledged to the
leader of that term. A log that cannot be read counts as lost too; the replica finds that out alone.
`cluster.core.replicas.lost_logs` replaces such replicas.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ReplicaId, Term
from cluster.raft.configuration import highest_of
from cluster.raft.core import Raft
from cluster.raft.messages import AppendEntriesReply
from cluster.shard.messages.ready import LogShortItem, ReadyBuilder, RemovedItem

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

# -- removed from the shard -----------------------------------------------------------------------------------------------


def removal_of(teller: ShardReplica, replica: ReplicaId, node: NodeId) -> RemovedItem | None:
    """What to tell `node` about its `replica`, if the configuration that is committed at `teller` shows that it was removed."""
    raft = teller.raft
    committed = raft.committed_configuration
    if replica > highest_of(committed) or (replica, node) in committed.places:
        return None
    return RemovedItem(teller.id, replica, raft.committed_configured_index, raft.term, teller.leader_node or NodeId(""))


def tell_removed(teller: ShardReplica, removed: dict[ReplicaId, NodeId], turn: ReadyBuilder) -> None:
    """Once the newest configuration is committed, the leader tells the replicas that it removed. Every replica then clears
    `removed`. A replica that misses the message asks later.
    """
    if teller.raft.committed_configured_index != teller.raft.configured_index:
        return
    if teller.leads:
        for replica, node in removed.items():
            removal = removal_of(teller, replica, node)
            lived_here = node == teller.leader_node  # an earlier replica on this node is gone already
            if removal is not None and not lived_here:
                turn.send_now(node, removal)
    removed.clear()


# -- lost its log ---------------------------------------------------------------------------------------------------------


def short_log_of(leader: ShardReplica, follower: ReplicaId, reply: AppendEntriesReply) -> LogShortItem | None:
    """What to tell a follower whose rejection shows that it lacks entries which it acknowledged in this term."""
    raft = leader.raft
    if not leader.leads or reply.term != raft.term:
        return None
    acknowledged = raft.progress.get(follower, LogIndex(0))
    if reply.hint_index > acknowledged:
        return None
    entry_term = _term_at(raft, acknowledged)
    if reply.hint_index == acknowledged and entry_term in (0, reply.hint_term):
        return None
    return LogShortItem(leader.id, leader.replica, follower, reply.term, acknowledged, entry_term)


def _term_at(raft: Raft, index: LogIndex) -> Term:
    """The term of an entry; 0 if the log does not tell it."""
    try:
        return raft.term_of(index)
    except (KeyError, StorageDamaged):
        return Term(0)


def why_log_is_lost(raft: Raft, item: LogShortItem) -> str:
    """Why this replica must be taken down if its own log confirms what the leader says; else empty."""
    if item.term != raft.term:
        return ""
    if raft.last_index < item.acknowledged:
        found = f"its log ends at {raft.last_index}"
    elif 0 < _term_at(raft, item.acknowledged) < item.entry_term:
        found = "its log has an older one there"
    else:
        return ""
    who = f"replica {raft.replica} of shard {item.shard}"
    return f"{who} acknowledged entry {item.acknowledged} but {found}: its disk lost what was synced"


def is_on_disk(error: StorageDamaged) -> bool:
    """Whether something that was stored cannot be read. Storage then names the place (family, key, shard or file). Otherwise a
    message contradicts what is stored.
    """
    return bool(error.details)
