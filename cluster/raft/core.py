"""The entry point of the Raft state machine: `Raft.step(event, now_ms) -> Effects` drives one replica of one group.

Two dispatch tables select the handler for each event and message in each role. `_ignore` marks events that can occur but need
no action. `_contradiction` marks messages that imply a violation of Raft's guarantees.

Terms are compared before dispatch (paper 5.1). A message with a higher term first turns this replica into a follower, and one
with a lower term is rejected or dropped. Vote requests are the exception: a voter in contact with its leader does not adopt the
candidate's term (thesis 4.2.3).

Invariant: all durable changes of a step are in one Persist, identified by (term, sequence). They count only after the matching
`Persisted` event arrives (traps 5, 6, 7).

The owner has these obligations:

1. Construct the replica from durable state: the stored hard state and log, the `configuration` at the log's snapshot (or the
   group's initial one), and the state machine's `applied` index. A log that ends before `applied` raises `LogLost`; do not
   repair it (traps 11, 14).
2. Step one event at a time, and never decrease `now_ms`. Read `deadline_ms` after each step, and step `Deadline` when it is
   reached.
3. Write each `Persist` as one atomic batch, in order, and make it visible to `LogStorage` before the next step. Report
   `Persisted` only after the fsync. If an fsync fails, exit the process (trap 9).
4. Send `send_now` at any time, and `send_after_persist` only after all writes so far are durable.
5. Apply committed entries in order, then call `applied_to`. Skip empty payloads.
6. On `effects.configuration`, map its members to nodes before sending. The replica may revert to an older configuration. A
   removed replica receives no more messages and may never learn of its removal, so the owner must remove it.
7. Serve a read from `reads_ready` once `applied >= index`. On `round_needed`, start a heartbeat round immediately, and step
   `PeerAcked` while reads are pending. A round with the same timestamp as a read must have been sent after that read was
   stepped. For `reads_leased`, compute the result, read the clock, and respond only if `lease_holds` at that time. Otherwise
   retry with `by_lease=False`, or drop the read.
8. On `snapshot_to`, send a snapshot of the applied state whose metadata has `configuration_at(applied)`, not the latest
   configuration (trap 47). On the receiver, call `needs_snapshot`, and in the same turn replace state, log and metadata in one
   write and step `SnapshotInstalled`. Report any other outcome as `SnapshotFailed`.
9. Step `LivenessChanged` for quiesced replicas whenever the liveness that they rely on may have changed. Step `PeerUnreachable`
   when messages may have been lost, and `LeaderLost` only on evidence.
10. Stop the group on `StorageDamaged`, which means that durable state contradicts Raft's guarantees.
11. After reopening a follower in the same process, step `Committed`, because its leader does not repeat the commit index.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from cluster.errors import NotLeader, StorageDamaged, Transferring
from cluster.foundation.empty import NO_ITEMS
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft import election, follower, lease, membership, quiescence, reads, replication, roles, transfer
from cluster.raft.config import RaftConfig
from cluster.raft.configuration import without_configurations
from cluster.raft.effects import LEADER, Effects, LeaderLossReason, Persist, Role
from cluster.raft.events import (
    Campaign,
    ChangeConfiguration,
    Committed,
    Compact,
    Deadline,
    Event,
    LeaderLost,
    Liveness,
    LivenessChanged,
    LogStorage,
    PeerAcked,
    PeerUnreachable,
    Persisted,
    Propose,
    Read,
    Receive,
    SnapshotFailed,
    SnapshotInstalled,
    Transfer,
)
from cluster.raft.log import check_append
from cluster.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Configuration,
    HardState,
    Message,
    RequestVote,
    RequestVoteReply,
    Run,
    SnapshotMeta,
    SnapshotOffer,
    TimeoutNow,
)
from cluster.raft.progress import REPLICATE
from cluster.raft.state import NO_TERM, NOTHING_ASKED, State

if TYPE_CHECKING:
    from random import Random

_EventHandler = Callable[[State, Any, float], None]
_MessageHandler = Callable[[State, ReplicaId, Any, float], None]
# Handlers take `Any` because different events have no common type. A test compares their annotations with the table keys.


_NOT_WAKING: frozenset[type[Event]] = frozenset((Deadline, PeerAcked))
"""Events that do not wake a quiesced replica, which has no deadline and no pending reads."""


def _ignore(state: State, event: object, now_ms: float) -> None:
    """Ignore an event that can occur in this role but needs no action."""


def _ignore_message(state: State, sender: ReplicaId, message: object, now_ms: float) -> None:
    """Ignore a delayed or duplicated message that can arrive in this role."""


def _refuse(state: State, event: object, now_ms: float) -> None:
    """Reject a request that only the leader can serve."""
    leader = "" if state.leader is None else state.leader
    state.effects.refusal = NotLeader("this replica is not the leader", leader=leader)


def _contradiction(state: State, sender: ReplicaId, message: Message, now_ms: float) -> None:
    """Fail on a message that only the term's leader can send, because this replica is that leader."""
    raise StorageDamaged(f"replica {sender} acts as the leader of term {state.term}, but this replica is the leader")


def _on_persisted(state: State, event: Persisted, now_ms: float) -> None:
    _settle_writes(state, event)


def _on_candidate_persisted(state: State, event: Persisted, now_ms: float) -> None:
    if _settle_writes(state, event) and event.sequence >= state.self_vote_sequence > 0:
        state.self_vote_sequence = 0
        state.votes[state.replica] = True
        election.count_votes(state, now_ms)


def _on_leader_persisted(state: State, event: Persisted, now_ms: float) -> None:
    if _settle_writes(state, event):
        replication.maybe_commit(state, now_ms)


def _settle_writes(state: State, event: Persisted) -> bool:
    """Mark the given write and all earlier ones as durable. Returns False if no such write is in flight (trap 6)."""
    writes = state.writes
    if not writes:
        return False
    offset = event.sequence - writes[0][0]
    if not 0 <= offset < len(writes) or writes[offset][1] != event.term:
        return False
    state.log.persisted = max(state.log.persisted, writes[offset][2])
    state.writes = writes[offset + 1 :] or NO_ITEMS
    return True


EVENTS: Mapping[Role, Mapping[type[Event], _EventHandler]] = {
    Role.FOLLOWER: {
        Deadline: election.on_follower_deadline,
        Propose: _refuse,
        Read: reads.refuse_read,
        PeerAcked: _ignore,
        LeaderLost: election.on_leader_lost,
        LivenessChanged: election.on_liveness_changed,
        PeerUnreachable: _ignore,
        Persisted: _on_persisted,
        Compact: replication.on_compact,
        Committed: follower.on_committed,
        SnapshotInstalled: follower.on_snapshot_installed,
        SnapshotFailed: _ignore,
        Campaign: election.on_campaign,
        Transfer: _refuse,
        ChangeConfiguration: _refuse,
    },
    Role.PRE_CANDIDATE: {
        Deadline: election.on_candidate_deadline,
        Propose: _refuse,
        Read: reads.refuse_read,
        PeerAcked: _ignore,
        LeaderLost: _ignore,
        LivenessChanged: _ignore,
        PeerUnreachable: _ignore,
        Persisted: _on_persisted,
        Compact: replication.on_compact,
        Committed: _ignore,
        SnapshotInstalled: follower.on_snapshot_installed,
        SnapshotFailed: _ignore,
        Campaign: election.on_campaign,
        Transfer: _refuse,
        ChangeConfiguration: _refuse,
    },
    Role.CANDIDATE: {
        Deadline: election.on_candidate_deadline,
        Propose: _refuse,
        Read: reads.refuse_read,
        PeerAcked: _ignore,
        LeaderLost: _ignore,
        LivenessChanged: _ignore,
        PeerUnreachable: _ignore,
        Persisted: _on_candidate_persisted,
        Compact: replication.on_compact,
        Committed: _ignore,
        SnapshotInstalled: follower.on_snapshot_installed,
        SnapshotFailed: _ignore,
        Campaign: election.on_campaign,
        Transfer: _refuse,
        ChangeConfiguration: _refuse,
    },
    Role.LEADER: {
        Deadline: replication.on_deadline,
        Propose: replication.on_propose,
        Read: reads.on_read,
        PeerAcked: reads.on_peer_acked,
        LeaderLost: _ignore,
        LivenessChanged: replication.on_liveness_changed,
        PeerUnreachable: replication.on_peer_unreachable,
        Persisted: _on_leader_persisted,
        Compact: replication.on_compact,
        Committed: _ignore,
        SnapshotInstalled: follower.on_snapshot_installed,
        SnapshotFailed: replication.on_snapshot_failed,
        Campaign: _ignore,
        Transfer: transfer.on_transfer,
        ChangeConfiguration: membership.on_change,
    },
}

MESSAGES: Mapping[Role, Mapping[type[Message], _MessageHandler]] = {
    Role.FOLLOWER: {
        RequestVote: election.on_vote_request,
        RequestVoteReply: election.on_late_vote,
        AppendEntries: follower.on_append,
        AppendEntriesReply: _ignore_message,
        SnapshotOffer: follower.on_snapshot_offer,
        TimeoutNow: transfer.on_timeout_now,
    },
    Role.PRE_CANDIDATE: {
        RequestVote: election.on_vote_request,
        RequestVoteReply: election.on_pre_candidate_vote,
        AppendEntries: follower.on_append,
        AppendEntriesReply: _ignore_message,
        SnapshotOffer: follower.on_snapshot_offer,
        TimeoutNow: transfer.on_timeout_now,
    },
    Role.CANDIDATE: {
        RequestVote: election.on_vote_request,
        RequestVoteReply: election.on_candidate_vote,
        AppendEntries: follower.on_append,
        AppendEntriesReply: _ignore_message,
        SnapshotOffer: follower.on_snapshot_offer,
        TimeoutNow: _ignore_message,
    },
    Role.LEADER: {
        RequestVote: replication.on_vote_request,
        RequestVoteReply: transfer.on_vote_reply,
        AppendEntries: _contradiction,
        AppendEntriesReply: replication.on_append_reply,
        SnapshotOffer: _contradiction,
        TimeoutNow: _contradiction,
    },
}


class Raft:
    """One replica of a Raft group, as a deterministic state machine without I/O.

    The owner is the code that passes events to `step` and performs the I/O that `step` returns.

    replica: its ID. A replica that is not in `configuration` still follows a leader and responds to messages, but campaigns
    only if no other replica can win.
    configuration: the members at the log's snapshot, or the initial members. A later configuration in the log supersedes it.
    hard_state, log: the stored state, all of which must already be durable.
    liveness: the results of node-level heartbeats.
    random, config: shared by all groups on a node.
    applied: the index of the last entry that the owner's state machine has applied.
    shard: the group's number, which is used to spread leaders across nodes.
    now_ms: the current time on the monotonic clock that all steps use.
    entered: the minimum term in which the replica starts, regardless of the stored term.

    Raises LogLost if the log ends before `applied`, and StorageDamaged if it has entries from a term after the durable term.
    Both errors require an operator's intervention (traps 4 and 14 in docs/internals/raft-traps.md).
    """

    __slots__ = ("_state",)

    def __init__(
        self,
        *,
        replica: ReplicaId,
        configuration: Configuration,
        hard_state: HardState,
        log: LogStorage,
        liveness: Liveness,
        random: Random,
        config: RaftConfig,
        applied: LogIndex,
        shard: int,
        now_ms: float,
        entered: Term = NO_TERM,
    ) -> None:
        self._state = State(
            replica=replica,
            configuration=configuration,
            hard_state=hard_state,
            log=log,
            liveness=liveness,
            random=random,
            config=config,
            applied=applied,
            shard=shard,
            entered=entered,
        )
        if config.lease_reads:
            # A leader may still rely on a promise that this replica made before it restarted and no longer remembers.
            self._state.promised_until_ms = now_ms + config.election_timeout_ms_min
        roles.arm_election(self._state, now_ms)

    def step(self, event: Event, now_ms: float) -> Effects:
        """Handle one event. `now_ms` must never decrease.

        Raises InvalidRequest, without changing any state, for a malformed message or an invalid compaction. Raises
        StorageDamaged if durable state here or on a peer contradicts Raft's guarantees; the owner must then stop the replica.
        """
        state = self._state
        effects = state.effects = Effects()
        role = state.role
        term = state.term
        leader = state.leader
        configuration = state.configuration

        kind = type(event)
        may_quiesce = False
        if state.quiesced and kind not in _NOT_WAKING:
            quiescence.wake(state, now_ms)
            effects.woke = True
        if type(event) is Receive:
            _receive(state, event.sender, event.message, now_ms)
        elif kind is not Deadline or now_ms >= self.deadline_ms:
            EVENTS[state.role][kind](state, event, now_ms)
            may_quiesce = kind is Deadline or kind is LivenessChanged

        if state.role is LEADER:
            membership.settle(state, now_ms)
        if state.role is LEADER:
            replication.flush(state, now_ms)
            transfer.tell_successor(state)
        _persist(state, now_ms)
        if may_quiesce:
            quiescence.quiesce_if_idle(state, now_ms)
            effects.woke &= not state.quiesced

        effects.role_changed = role is not state.role or term != state.term or leader != state.leader
        if state.configuration is not configuration and state.configuration != configuration:
            effects.configuration = state.configuration

        state.effects = NOTHING_ASKED
        if state.config.invariants_checked:
            state.invariants_all()
        else:
            state.invariants()
        return effects

    def applied_to(self, index: LogIndex) -> None:
        """Record that the owner has applied all entries up to `index`, so they can be evicted from memory and compacted."""
        state = self._state
        assert state.last_applied <= index <= state.commit_index, "entries are applied in order and only when committed"
        state.last_applied = index
        state.stalled = False
        state.log.trim(index, state.config.tail_bytes_max)

    def apply_stalled(self) -> None:
        """Record that the owner cannot apply the next entry yet, so another replica should lead if possible."""
        self._state.stalled = True

    def trim(self, bytes_max: int, *, unapplied: bool = False) -> None:
        """Evict durable entries until the cache holds at most `bytes_max`. Unapplied ones stay, unless `unapplied` is set."""
        state = self._state
        through = state.log.last_index if unapplied else state.last_applied
        state.log.trim(through, bytes_max)

    def term_of(self, index: LogIndex) -> Term:
        """Return the term of a retained entry or of the snapshot index. Raises KeyError for any other index."""
        return self._state.log.term_of(index)

    def entries(self, first: LogIndex, last: LogIndex, bytes_max: int) -> list[Run]:
        """Return entries to apply, from `first` up to `last`: at least one, and otherwise at most `bytes_max`.

        The result may stop early, so the caller continues after its last entry. An empty payload is a leader's no-op or a
        configuration, and has nothing to apply. Raises KeyError if `first` is not in the log.
        """
        runs = self._state.log.slice(first, last, bytes_max)[0]
        if self._state.configured >= first:
            return [without_configurations(run) for run in runs]
        return runs

    def needs_snapshot(self, meta: SnapshotMeta) -> bool:
        """Whether the owner should install this snapshot.

        The owner must call this in the same turn in which it installs the snapshot and steps SnapshotInstalled. If the result
        is False, it fails the transfer, because installing could drop entries that this replica has acknowledged (trap 48).
        """
        return follower.needs_snapshot(self._state, meta)

    def committed_by(self, meta: SnapshotMeta) -> LogIndex:
        """Return the last index of the log that is known to be committed, given another replica's snapshot."""
        return max(self._state.commit_index, self._state.log.committed_by(meta))

    def may_wait(self, sender: ReplicaId, message: Message) -> bool:
        """Whether handling a message can be deferred until the next event.

        This applies to a response that only shows that one more follower has the committed entries, while a commit notice is
        already scheduled. Deferring it spares the leader extra work for the last responses to each entry.
        """
        state = self._state
        if state.notice_ms == math.inf or type(message) is not AppendEntriesReply:
            return False
        if message.rejected or message.term != state.term:
            return False
        progress = state.progress.get(sender)
        return (
            progress is not None
            and progress.state is REPLICATE
            and message.index == state.commit_index == state.log.last_index
            and not state.reads_waiting
            and state.transfer_to is None
        )

    def lease_holds(self, now_ms: float) -> bool:
        """Whether the lease rules out a newer leader up to `now_ms`.

        The owner reads the clock after computing the results for `reads_leased`. If the lease holds at that time, the results
        reflect the latest state (thesis 6.4.1).
        """
        return self._state.role is Role.LEADER and lease.holds(self._state, now_ms)

    @property
    def replica(self) -> ReplicaId:
        return self._state.replica

    @property
    def role(self) -> Role:
        return self._state.role

    @property
    def term(self) -> Term:
        return self._state.term

    @property
    def vote(self) -> ReplicaId:
        """The candidate that this replica voted for in `term`, or 0."""
        return self._state.voted_for

    @property
    def leader(self) -> ReplicaId | None:
        """The leader of `term`, if this replica knows it and considers it alive."""
        return self._state.leader

    @property
    def loss(self) -> LeaderLossReason:
        """The reason why this replica lost its previous leader."""
        return self._state.loss

    @property
    def commit_index(self) -> LogIndex:
        return self._state.commit_index

    @property
    def catch_up_index(self) -> LogIndex | None:
        """The first commit index that a leader has reported since this replica started, or its own no-op if it led before that.

        It is None until a leader makes contact, and 0 while there have been only probes.
        """
        return self._state.catch_up_index

    @property
    def config(self) -> RaftConfig:
        return self._state.config

    @property
    def applied_index(self) -> LogIndex:
        return self._state.last_applied

    @property
    def last_index(self) -> LogIndex:
        return self._state.log.last_index

    @property
    def persisted_index(self) -> LogIndex:
        """The index up to which the log is durable on this node."""
        return self._state.log.persisted

    @property
    def deadline_ms(self) -> float:
        """The time at which to step `Deadline`, or infinity. Any step may change it."""
        state = self._state
        if state.quiesced:
            return math.inf
        if state.role is LEADER:
            return replication.deadline_ms(state)
        return state.deadline_ms

    @property
    def next_proposal_ms(self) -> float:
        """When a proposal should follow the uncommitted ones (`cluster.raft.pacing`), or infinity if it should not."""
        state = self._state
        if state.next_proposal_ms == math.inf or not state.proposals:
            return math.inf
        has_room = state.uncommitted_bytes < min(state.config.window_bytes_max, state.config.uncommitted_bytes_max)
        return state.next_proposal_ms if has_room else math.inf

    @property
    def next_read_ms(self) -> float:
        """When a read should follow the unconfirmed ones, or infinity if it should not."""
        state = self._state
        if 0 < len(state.reads_waiting) < state.config.reads_pending_max:
            return state.next_read_ms
        return math.inf

    @property
    def has_pending_reads(self) -> bool:
        """Whether reads are waiting for `PeerAcked`. That includes those that the owner has since answered otherwise."""
        return bool(self._state.reads_waiting)

    @property
    def quiesced(self) -> bool:
        """Whether this replica is quiesced: it has no deadline, and only an event can wake it."""
        return self._state.quiesced

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, committed or not."""
        return self._state.configuration

    @property
    def configured_index(self) -> LogIndex:
        """The index of the entry that holds `configuration`, even if it was compacted; 0 for the initial configuration.

        No two committed configurations of a group have the same index.
        """
        return self._state.configured_at(self._state.log.last_index)

    @property
    def committed_configuration(self) -> Configuration:
        """The latest configuration that is known to be committed."""
        return self._state.configuration_at(self._state.commit_index)

    @property
    def committed_configured_index(self) -> LogIndex:
        """The index of the entry that holds `committed_configuration`."""
        return self._state.configured_at(self._state.commit_index)

    def configuration_at(self, index: LogIndex) -> Configuration:
        """Return the configuration in effect at a log index."""
        return self._state.configuration_at(index)

    def snapshot_at(self, index: LogIndex) -> SnapshotMeta:
        """Return the metadata for a snapshot that ends at this log index (trap 47)."""
        return self._state.snapshot_at(index)

    @property
    def snapshot(self) -> SnapshotMeta:
        """The snapshot after which the log starts."""
        return self._state.log.snapshot

    @property
    def progress(self) -> dict[ReplicaId, LogIndex]:
        """The match index of each replica, including the leader's own durable index.

        Empty unless this replica is the leader.
        """
        state = self._state
        if state.role is not Role.LEADER:
            return {}
        return {peer: progress.match_index for peer, progress in state.progress.items()} | {state.replica: state.log.persisted}

    @property
    def behind(self) -> dict[ReplicaId, LogIndex]:
        """The match index of each member that is missing entries. Empty unless this replica is the leader."""
        if self._state.role is not Role.LEADER:
            return {}
        return replication.behind(self._state)

    def only_snapshot_helps(self, peer: ReplicaId) -> bool:
        """Whether the leader knows that `peer` needs entries that have been compacted."""
        return replication.only_snapshot_helps(self._state, peer)

    @property
    def transferring_to(self) -> ReplicaId | None:
        """The target of the leadership transfer in progress, or None."""
        return self._state.transfer_to

    @property
    def transfer_refusal(self) -> Transferring | None:
        """The error with which proposals are rejected during a leadership transfer, or None if none is in progress."""
        if self._state.transfer_to is None:
            return None
        return transfer.transferring(self._state)

    @property
    def uncommitted_bytes(self) -> int:
        """The size of the leader's own uncommitted proposals."""
        return self._state.uncommitted_bytes

    @property
    def inflight_bytes(self) -> int:
        """The total size of the entries that the leader has in flight to followers."""
        return replication.inflight_bytes(self._state)

    @property
    def tail_bytes(self) -> int:
        """Bytes of entries held in memory."""
        return self._state.log.tail_bytes

    def invariants(self) -> None:
        """Assert all invariants of a single replica."""
        self._state.invariants_all()


def _receive(state: State, sender: ReplicaId, message: Message, now_ms: float) -> None:
    """Compare terms (paper 5.1), then call the handler."""
    if isinstance(message, AppendEntries):
        check_append(message)
    if message.term != state.term and not _names_future_term(message):
        from_leader = isinstance(message, AppendEntries | SnapshotOffer | TimeoutNow)
        if message.term < state.term:
            if from_leader:
                follower.on_stale_leader(state, sender, message)
            return
        leader = sender if from_leader else None
        roles.become_follower(state, message.term, leader, now_ms)
    MESSAGES[state.role][type(message)](state, sender, message, now_ms)


def _names_future_term(message: Message) -> bool:
    """Whether the message may carry a term that no replica has entered yet. `election` compares the terms of such messages."""
    return isinstance(message, RequestVote) or (isinstance(message, RequestVoteReply) and message.pre)


def _persist(state: State, now_ms: float) -> None:
    """Collect all durable changes of this step into one numbered write."""
    if not (state.unsaved_runs or state.unsaved_hard_state or state.unsaved_snapshot or state.unsaved_truncate):
        return

    state.sequence += 1
    state.effects.persist = Persist(
        state.term,
        state.sequence,
        state.hard_state if state.unsaved_hard_state else None,
        state.unsaved_truncate,
        state.unsaved_runs,
        state.unsaved_snapshot,
    )

    if not state.writes:
        state.writes = []
    state.writes.append((state.sequence, state.term, state.log.last_index, now_ms))

    state.unsaved_hard_state = False
    state.unsaved_truncate = None
    state.unsaved_runs = NO_ITEMS
    state.unsaved_snapshot = None
