"""Mutants in log replication: appending, acknowledging, committing, and the order of writes, fsyncs and sends."""

from __future__ import annotations

import math
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import CONFLICTS, OUTAGES, PIPELINES, STORMS, only, steady
from chaos.sim.focused.tracks import double_failovers
from chaos.sim.scenario import PATIENT_MS
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.node.core.node_core import NodeCore
from cluster.raft import core, follower, pacing, quorum, replication
from cluster.raft.log import Log
from cluster.raft.messages import AppendEntries, AppendEntriesReply, Message, RequestVote, RequestVoteReply
from cluster.raft.progress import Progress, ProgressState
from cluster.raft.state import State
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.replica import ShardReplica

MUTANTS, mutant = collector()

# sending before the disk has it


def _send_early(patch: Patch, kind: type[Message]) -> None:
    def send(state: State, peer: ReplicaId, message: Message) -> None:
        if isinstance(message, kind):
            state.send_now(peer, message)
        else:
            original(state, peer, message)

    original = patch.set(State, "send_after_persist", send)


@mutant("a vote is sent before it is durable (trap 1)", checker="durability")
def vote_told_before_sync(patch: Patch) -> None:
    _send_early(patch, RequestVoteReply)


@mutant("a candidate asks for votes before its own is durable (trap 1)")
def own_vote_told_before_sync(patch: Patch) -> None:
    _send_early(patch, RequestVote)


@mutant("a follower acknowledges an append before its disk has it (trap 5)")
def append_acked_before_sync(patch: Patch) -> None:
    _send_early(patch, AppendEntriesReply)


@mutant("a write counts as durable when it is written, not when it is synced (trap 8)")
def frames_leave_with_the_write(patch: Patch) -> None:
    def send(turn: ReadyBuilder, node: Any, item: Any) -> None:
        turn.send_now(node, item)

    patch.set(ReadyBuilder, "send_after_sync", send)


@mutant("one finished sync counts for everything written since it began", CONFLICTS)
def sync_counts_for_later_writes(patch: Patch) -> None:
    def persisted(core: NodeCore, write: int, now_ms: float) -> Any:
        return original(core, core.written, now_ms)

    original = patch.set(NodeCore, "on_persisted", persisted)


@mutant("the acknowledgement of an installed snapshot does not wait for the disk (trap 5)", OUTAGES)
def snapshot_acked_before_sync(patch: Patch) -> None:
    def on_installed(state: State, event: Any, now_ms: float) -> None:
        follower.on_snapshot_installed(state, event, now_ms)
        state.effects.send_now.extend(state.effects.send_after_persist)
        state.effects.send_after_persist.clear()

    patch.handler(core.EVENTS, follower.on_snapshot_installed, on_installed)


@mutant("the log counts truncated entries as durable (trap 6)", CONFLICTS)
def truncation_keeps_persisted(patch: Patch) -> None:
    def truncate(log: Log, index: LogIndex) -> None:
        persisted = log.persisted
        original(log, index)
        log.persisted = persisted

    original = patch.set(Log, "truncate_from", truncate)


@mutant("the completion of a write counts for the entries that have replaced the written ones (trap 6)", CONFLICTS)
def completion_of_a_replaced_write_counts(patch: Patch) -> None:
    def truncate(state: State, index: LogIndex) -> None:
        writes = list(state.writes)
        original(state, index)
        state.writes = writes

    original = patch.set(State, "truncate_from", truncate)


# committing


def _commit(patch: Patch, reached_by: Any, *, old_terms: bool = False) -> None:
    def maybe_commit(state: State, now_ms: float) -> None:
        reached = LogIndex(reached_by(state))
        if reached > state.commit_index and (old_terms or reached >= state.term_start):
            state.commit_to(reached)
            state.proposals = [item for item in state.proposals if item[0] > reached]
            state.uncommitted_bytes = sum(size for _, size, _ in state.proposals)

    patch.set(replication, "maybe_commit", maybe_commit)


@mutant("the commit of a proposal also commits those that were pipelined behind it", PIPELINES)
def pipeline_commits_with_its_head(patch: Patch) -> None:
    def maybe_commit(state: State, now_ms: float) -> None:
        before = state.commit_index
        original(state, now_ms)
        if state.commit_index > before and len(state.proposals) > 1:
            state.commit_to(state.proposals[-1][0])
            state.proposals.clear()
            state.uncommitted_bytes = 0

    original = patch.set(replication, "maybe_commit", maybe_commit)


def _agreed(state: State, own: LogIndex) -> LogIndex:
    return LogIndex(
        quorum.agreed_value(
            state.configuration, lambda voter: own if voter == state.replica else state.progress[voter].match_index
        )
    )


@mutant("the leader counts itself before its own disk has the entry (trap 7)", CONFLICTS)
def leader_counts_unsynced_self(patch: Patch) -> None:
    _commit(patch, lambda state: _agreed(state, state.log.last_index))


@mutant("an entry of an earlier term is committed by counting (paper figure 8, trap 24)", STORMS, checker="commitment")
def old_term_committed_by_count(patch: Patch) -> None:
    _commit(patch, lambda state: _agreed(state, state.log.persisted), old_terms=True)


@mutant("the leader commits entries that only it has")
def leader_commits_alone(patch: Patch) -> None:
    _commit(patch, lambda state: state.log.persisted)


@mutant("a replica applies its whole log, including uncommitted entries", CONFLICTS, checker="state machine safety")
def uncommitted_entries_applied(patch: Patch) -> None:
    def apply(replica: ShardReplica, *arguments: Any) -> None:
        state = replica.raft._state
        committed, state.commit_index = state.commit_index, state.log.last_index
        original(replica, *arguments)
        state.commit_index = max(committed, replica.applied)

    original = patch.set(ShardReplica, "apply", apply)


# following


@mutant("every append truncates the log after its own last entry (trap 25)", STORMS)
def append_truncates_what_follows(patch: Patch) -> None:
    def on_append(state: State, sender: ReplicaId, message: AppendEntries, now_ms: float) -> None:
        last = message.runs[-1].last_index if message.runs else message.previous_index
        fits = state.log.matches(message.previous_index, message.previous_term)
        if fits and max(state.commit_index, state.log.snapshot.index) <= last < state.log.last_index:
            state.truncate_from(LogIndex(last + 1))
        follower.on_append(state, sender, message, now_ms)

    patch.handler(core.MESSAGES, follower.on_append, on_append)


@mutant("entries that the leader contradicts stay in the log (paper 5.3)", CONFLICTS, checker="log matching")
def contradicted_entries_kept(patch: Patch) -> None:
    patch.set(Log, "first_conflict", lambda log, run: None)


@mutant(
    "the entry before an append is not compared (paper 5.3)",
    steady(double_failovers, every_entries=10000, client_window=16, commands_max=64, reply_timeout_ms=PATIENT_MS),
)
def previous_entry_not_compared(patch: Patch) -> None:
    def matches(log: Log, index: LogIndex, term: Term) -> bool:
        return log.snapshot.index <= index <= log.last_index

    patch.set(Log, "matches", matches)


@mutant("an acknowledgement reports the last entry of the log instead of the last one verified (trap 26)", STORMS)
def ack_of_unverified_tail(patch: Patch) -> None:
    def accepted(state: State, index: LogIndex) -> AppendEntriesReply:
        return AppendEntriesReply(state.term, state.log.last_index, False, state.commit_index, state.term)

    patch.set(follower, "build_acknowledgment", accepted)


# retries


@mutant("an unacknowledged append is never retransmitted (trap 30)")
def unanswered_append_never_repeated(patch: Patch) -> None:
    patch.set(replication, "_ask_again", lambda state, peer, progress, now_ms: None)


@mutant("a follower that was offered a snapshot must acknowledge exactly its index (trap 31)", OUTAGES)
def snapshot_must_be_the_one_offered(patch: Patch) -> None:
    def accepted(state: State, peer: ReplicaId, progress: Progress, reply: AppendEntriesReply, now_ms: float) -> None:
        if progress.state is ProgressState.SNAPSHOT and reply.index != progress.pending_snapshot:
            return
        original(state, peer, progress, reply, now_ms)

    original = patch.set(replication, "_handle_acceptance", accepted)


@mutant("a leader counts the entries that it has sent to a follower as acknowledged", CONFLICTS)
def sent_entries_count_as_matched(patch: Patch) -> None:
    def accepted(progress: Progress, index: LogIndex) -> bool:
        return bool(original(progress, max([index, *[last for last, _ in progress.inflight]])))

    original = patch.set(Progress, "accepted", accepted)


# commit latency


@mutant(
    "standbys always start late, so a leader keeps waiting for a slower follower",
    only("ledger", "commits_timed", notice_after_ms=50.0, standby_delay_ms=10.0),
    checker="commit latency",
)
def followers_never_measured_again(patch: Patch) -> None:
    def release_due(state: State, now_ms: float) -> None:
        state.measure_ms = math.inf
        original(state, now_ms)

    original = patch.set(pacing, "release_due", release_due)
