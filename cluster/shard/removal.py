"""Detects that a replica must shut down, because it was removed from its shard or has lost its log.

Removal: only a committed configuration proves it. Every ID up to the highest that a configuration has assigned is either a
member or can never become one again (Raft trap 12). The proof therefore never expires, and any replica may send it. The
configuration of a replica that a recovery has loaded proves nothing, because no quorum has committed it.

That proof does not show that the shard still has the replica's data, which therefore stays on disk as a retired copy.

Lost log: the log is missing an entry that the replica acknowledged, so its disk has lost synced writes (traps 11 and 14). The
replica cannot detect this alone. The leader knows what was acknowledged and notifies the replica, which checks the claim
against its own log. The claim cannot be stale, because within one term a follower never truncates entries that it acknowledged
to that term's leader. An unreadable log also counts as lost, and the replica detects that itself.
`cluster.node.core.replicas.lost_logs` replaces such replicas.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ReplicaId, Term
from cluster.raft.configuration import highest_of
from cluster.raft.core import Raft
from cluster.raft.messages import AppendEntriesReply
from cluster.shard.messages.ready import LogShortItem, ReadyBuilder, RemovedItem

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

# -- removed from the shard -----------------------------------------------------------------------------------------------


def removal_of(reporter: ShardReplica, replica: ReplicaId, node: NodeId) -> RemovedItem | None:
    """Return a removal notice for `replica` on `node`, if the committed configuration of `reporter` proves its removal."""
    raft = reporter.raft
    committed = raft.committed_configuration
    if committed.loaded or replica > highest_of(committed) or (replica, node) in committed.places:
        return None
    leader = None if reporter.leads else reporter.leader_node  # a quiescent leader may not know that its quorum is lost
    return RemovedItem(reporter.id, replica, raft.committed_configured_index, raft.term, leader or NodeId(""))


def tell_removed(reporter: ShardReplica, removed: dict[ReplicaId, NodeId], turn: ReadyBuilder) -> None:
    """Once the latest configuration is committed, clear `removed` and, on the leader, notify the removed replicas.

    A replica that misses the notice asks for it later.
    """
    if reporter.raft.committed_configured_index != reporter.raft.configured_index:
        return
    if reporter.leads:
        for replica, node in removed.items():
            removal = removal_of(reporter, replica, node)
            lived_here = node == reporter.leader_node  # an earlier replica on this node no longer exists
            if removal is not None and not lived_here:
                turn.send_now(node, replace(removal, leader=reporter.node) if reporter.serves else removal)
    removed.clear()


# -- lost log -------------------------------------------------------------------------------------------------------------


def short_log_of(leader: ShardReplica, follower: ReplicaId, reply: AppendEntriesReply) -> LogShortItem | None:
    """Return a notice for a follower whose rejection shows that it is missing entries that it acknowledged in this term."""
    raft = leader.raft
    if not leader.leads or reply.term != raft.term:
        return None
    acknowledged = raft.progress.get(follower, LogIndex(0))
    if reply.hint_index > acknowledged:
        return None
    entry_term = term_at(raft, acknowledged)
    if reply.hint_index == acknowledged and entry_term in (0, reply.hint_term):
        return None
    return LogShortItem(leader.id, leader.replica, follower, reply.term, acknowledged, entry_term)


def term_at(raft: Raft, index: LogIndex) -> Term:
    """Return the term of an entry, or 0 if the log cannot provide it."""
    try:
        return raft.term_of(index)
    except (KeyError, StorageDamaged):
        return Term(0)


def why_log_is_lost(raft: Raft, item: LogShortItem) -> str:
    """Return the reason to shut this replica down if its own log confirms the leader's claim, or an empty string."""
    if item.term != raft.term:
        return ""
    if raft.last_index < item.acknowledged:
        found = f"its log ends at {raft.last_index}"
    elif 0 < term_at(raft, item.acknowledged) < item.entry_term:
        found = "its log has an entry from an earlier term at that index"
    else:
        return ""
    who = f"replica {raft.replica} of shard {item.shard}"
    return f"{who} acknowledged entry {item.acknowledged} but {found}: its disk has lost synced writes"


def is_on_disk(error: StorageDamaged) -> bool:
    """Whether the error is about unreadable stored data, as opposed to a message that contradicts the stored data.

    Only errors from storage have details, which name the location: column family, key, shard or file.
    """
    return bool(error.details)
