"""The follower's side of log replication: AppendEntries and snapshots (paper 5.3, 7).

Invariants: an acknowledgement carries the index of the last entry that the message verified, and the commit index advances no
further than that (trap 26). The log is truncated only at the first conflict, so a delayed or duplicated message deletes nothing
(trap 25).
"""

from __future__ import annotations

import math

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, ReplicaId
from cluster.raft import roles
from cluster.raft.configuration import entries_in
from cluster.raft.effects import Role
from cluster.raft.events import Committed, SnapshotInstalled
from cluster.raft.log import runs_after, size_of
from cluster.raft.messages import AppendEntries, AppendEntriesReply, Message, Run, SnapshotMeta, SnapshotOffer
from cluster.raft.state import State


def build_acknowledgment(state: State, index: LogIndex) -> AppendEntriesReply:
    """Build the response that acknowledges the log up to `index`.

    The hint carries this replica's commit index, so the leader can detect a lost commit notice.
    """
    return AppendEntriesReply(state.term, index, False, state.commit_index, state.term)


def on_stale_leader(state: State, sender: ReplicaId, message: Message) -> None:
    """Respond to a leader from an earlier term, in any role, which deposes it.

    This replica cannot return to that term, and with PreVote it might never win an election, so it would otherwise be excluded
    permanently (trap 19).
    """
    state.send_now(sender, AppendEntriesReply(state.term, LogIndex(0), True, LogIndex(0), state.term))


def on_append(state: State, sender: ReplicaId, message: AppendEntries, now_ms: float) -> None:
    """Handle an AppendEntries of the current term as a non-leader. Raises StorageDamaged if it conflicts with a committed
    entry.
    """
    _follow(state, sender, now_ms)
    state.catch_up_index = state.catch_up_index or message.commit
    log = state.log
    runs = message.runs
    last = runs[-1].last_index if runs else message.previous_index
    if message.previous_index < log.snapshot.index:
        # Entries in the snapshot are committed and cannot conflict. Only the last one's term is still available to verify.
        _compare_with_snapshot(state, runs)
        runs = runs_after(runs, log.snapshot.index)
        last = max(last, log.snapshot.index)
    elif not log.matches(message.previous_index, message.previous_term):
        _reject(state, sender, message)
        return
    for run in runs:
        if run.first_index <= log.last_index:
            conflict = log.first_conflict(run)
            if conflict is not None:
                state.truncate_from(conflict)
    for run in runs_after(runs, log.last_index):
        state.append(run, size_of(run.payloads))
        for index, configuration in entries_in(run):
            state.adopt(index, configuration)
    if state.may_campaign and state.deadline_ms == math.inf:
        roles.arm_election(state, now_ms)
    commit_before = state.commit_index
    state.commit_to(min(message.commit, last))
    if message.runs or message.commit <= commit_before:
        # A commit notice needs no response. Any other empty message is a probe, which does.
        state.send_after_persist(sender, build_acknowledgment(state, last))


def _compare_with_snapshot(state: State, runs: list[Run]) -> None:
    snapshot = state.log.snapshot
    for run in runs:
        if run.first_index <= snapshot.index <= run.last_index and run.term != snapshot.term:
            raise StorageDamaged(
                f"the leader of term {state.term} sent entry {snapshot.index} with term {run.term}, "
                f"but the local snapshot ends at that index with term {snapshot.term}"
            )


def _reject(state: State, sender: ReplicaId, message: AppendEntries) -> None:
    """Reject an append, with a hint that lets the leader skip whole terms (paper 5.3, trap 32)."""
    hint = state.log.newest_at_most(message.previous_index, message.previous_term)
    reply = AppendEntriesReply(state.term, message.previous_index, True, hint, state.log.term_of(hint))
    state.send_now(sender, reply)


def on_snapshot_offer(state: State, sender: ReplicaId, message: SnapshotOffer, now_ms: float) -> None:
    """Acknowledge the offer if the log already has its entries. Otherwise the owner receives and installs the snapshot."""
    _follow(state, sender, now_ms)
    meta = message.meta
    state.catch_up_index = state.catch_up_index or meta.index
    if needs_snapshot(state, meta):
        state.commit_to(state.log.committed_by(meta))  # the owner applies these entries before the snapshot deletes them
        return
    assert meta.term <= state.term, "a snapshot's term must not exceed the leader's term"
    if meta.index > state.commit_index:
        state.commit_to(meta.index)  # the log has the snapshot's last entry, and snapshots cover only committed entries
    state.send_after_persist(sender, build_acknowledgment(state, state.commit_index))


def needs_snapshot(state: State, meta: SnapshotMeta) -> bool:
    """Whether this snapshot should be installed.

    It must not be if the log has its last entry, because later entries may have been acknowledged and would be lost (paper 7,
    trap 48), or if its term is ahead of this replica's, because the term must be durable first (trap 4).
    """
    return state.commit_index < meta.index and meta.term <= state.term and not state.log.matches(meta.index, meta.term)


def on_committed(state: State, event: Committed, now_ms: float) -> None:
    """Restore the commit index, unless that entry had not been written when the replica stopped."""
    if event.index > state.commit_index and state.log.matches(event.index, event.term):
        state.commit_to(event.index)


def on_snapshot_installed(state: State, event: SnapshotInstalled, now_ms: float) -> None:
    """Reset the in-memory log to a snapshot that the owner has installed, and acknowledge it.

    If the snapshot's entries are already committed here, only acknowledge. The stored log has been replaced and is not read.
    """
    meta = event.meta
    assert meta.term <= state.term, "the owner must call needs_snapshot first"
    if meta.index > state.commit_index:
        if state.role is Role.LEADER:
            raise StorageDamaged(f"the leader of term {state.term} is missing committed entry {meta.index}")
        state.reset_to(meta)
        roles.become_follower(state, state.term, state.leader, now_ms)
        if state.leader is None:
            # The leader may have nothing more to send, so treat it as a lost leader that heartbeats may reveal again.
            state.lost_leader = event.leader
            state.lost_ms = now_ms
        roles.arm_election(state, now_ms)
    state.send_after_persist(event.leader, build_acknowledgment(state, state.commit_index))


def _follow(state: State, sender: ReplicaId, now_ms: float) -> None:
    if state.leader == sender:
        state.heard_ms = now_ms
        state.leader_listed = False
    elif state.leader is None or state.leader_listed:
        roles.become_follower(state, state.term, sender, now_ms)
    else:
        raise StorageDamaged(f"replicas {state.leader} and {sender} both claim to be the leader of term {state.term}")
