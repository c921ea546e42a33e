"""The leader's side of a configuration change (paper section 6; thesis 4.2.2, 4.3).

1. ChangeConfiguration appends the joint configuration. Each replica uses it as soon as the entry is in its log.
2. Once that entry and an entry of the current term are committed, the leader appends the final configuration. This needs no
   client request, and a new leader does it too (traps 43, 46).
3. A leader that is not a voter in the final configuration transfers leadership once that commits, and steps down (trap 45).

`configuration` defines the allowed changes, and `state` adopts and rolls back configuration entries.

Invariant: at most one configuration entry is uncommitted, and a joint configuration ends before the next change (trap 41).
"""

from __future__ import annotations

from cluster.errors import ChangePending, ClusterError, InvalidRequest, LearnerBehind
from cluster.ids import LogIndex, ReplicaId
from cluster.raft import configuration, pacing, reads, roles, transfer
from cluster.raft.effects import LeaderLossReason, Ticket
from cluster.raft.events import ChangeConfiguration
from cluster.raft.log import size_of
from cluster.raft.messages import Configuration, Run
from cluster.raft.progress import Progress, ProgressState
from cluster.raft.state import State


def on_change(state: State, event: ChangeConfiguration, now_ms: float) -> None:
    """Append the next configuration as leader, or reject the change."""
    state.effects.refusal = refusal = _refusal(state)
    if refusal is not None:
        return

    try:
        wanted = configuration.next_configuration(state.configuration, event.voters, event.learners, event.places)
    except (ChangePending, InvalidRequest) as error:
        state.effects.refusal = error
        return

    for replica in wanted.voters:
        if replica in state.configuration.learners and not _close(state, replica, now_ms):
            state.effects.refusal = LearnerBehind(
                f"cannot promote replica {replica}: it is too far behind", retry_after_ms=state.config.overloaded_retry_ms
            )
            return

    _append(state, wanted, now_ms)
    index = state.log.last_index
    state.effects.ticket = Ticket(state.term, index, index)


def _refusal(state: State) -> ClusterError | None:
    if state.transfer_to is not None or state.retiring:
        return transfer.transferring(state)
    if state.commit_index < state.term_start or state.commit_index < state.configured:
        # Otherwise two leaders could start from different configurations and commit with disjoint quorums (trap 41).
        return ChangePending(
            "cannot change membership until an earlier entry is committed", retry_after_ms=state.config.overloaded_retry_ms
        )
    return None


def _close(state: State, replica: ReplicaId, now_ms: float) -> bool:
    """Whether a learner has caught up enough to acknowledge new entries promptly as a voter (thesis 4.2.1, trap 44)."""
    progress = state.progress[replica]
    heard_ms = max(progress.heard_ms, state.liveness.acked_sent_ms(replica, state.term))
    lag_max = state.config.promotion_lag_entries + pacing.in_transit_max(state, replica)
    return (
        progress.state is ProgressState.REPLICATE
        and progress.match_index + lag_max >= state.log.last_index
        and now_ms - heard_ms <= state.config.election_timeout_ms_min
    )


def _append(state: State, wanted: Configuration, now_ms: float) -> None:
    payloads = [configuration.encode(wanted)]
    index = LogIndex(state.log.last_index + 1)
    state.append(Run(index, state.term, payloads), size_of(payloads))
    state.adopt(index, wanted)
    for peer in [peer for peer in state.progress if peer not in state.peers]:
        del state.progress[peer]
    for peer in state.peers:
        if peer not in state.progress:
            if not state.progress:
                state.progress = {}
            state.progress[peer] = Progress(index, now_ms)
    reads.answer_confirmed(state, now_ms)  # this replica alone may now be a quorum, so no acknowledgement may ever arrive


def settle(state: State, now_ms: float) -> None:
    """After each leader step, leave a committed joint configuration, or give up leadership if no longer a voter."""
    joint = state.configuration.outgoing
    if not joint and state.replica in state.configuration.voters:
        return
    if state.commit_index < max(state.configured, state.term_start):
        return
    if joint:
        # Wait during a leadership transfer, because the log must not grow while the target catches up.
        if state.transfer_to is None:
            _append(state, configuration.leave_joint(state.configuration), now_ms)
    elif not state.retiring:
        state.retiring = True
        if state.transfer_to is None:
            successor = transfer.best_successor(state)
            assert successor is not None, "a leader that is not a voter must have a successor"
            transfer.begin(state, successor, now_ms)
    elif state.transfer_to is None:
        roles.become_follower(state, state.term, None, now_ms)
        state.loss = LeaderLossReason.NO_VOTE
