"""How a leader changes the configuration of its group (paper section 6; thesis 4.2.2, 4.3).

    1. ChangeConfiguration appends the joint configuration. Each replica uses it as soon as the entry is in its log.
    2. When that entry is committed in this leadership, the leader appends the final configuration. No client has to ask for it,
       and a new leader does it too (traps 43, 46).
    3. A leader without a vote in the final configuration transfers its leadership once that is committed, and steps down (trap
       45).

`configuration` has the allowed changes, `state` the adoption and the rollback of configuration entries.

Invariant: at most one configuration entry is uncommitted, and a joint configuration is left before the next change (trap 41).
"""

from __future__ import annotations

from cluster.errors import ChangePending, ClusterError, InvalidRequest, LearnerBehind
from cluster.ids import LogIndex, ReplicaId
from cluster.raft import configuration, reads, roles, transfer
from cluster.raft.effects import Loss, Ticket
from cluster.raft.events import ChangeConfiguration
from cluster.raft.log import size_of
from cluster.raft.messages import Configuration, Run
from cluster.raft.progress import Progress, ProgressState
from cluster.raft.state import State


def on_change(state: State, event: ChangeConfiguration, now_ms: float) -> None:
    """Leader. Append the next configuration, or refuse the change."""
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
                f"replica {replica} lacks too much of the log to vote", retry_after_ms=state.config.overloaded_retry_ms
            )
            return
    _append(state, wanted, now_ms)
    index = state.log.last_index
    state.effects.ticket = Ticket(state.term, index, index)


def _refusal(state: State) -> ClusterError | None:
    if state.transfer_to is not None or state.retiring:
        return transfer.transferring(state)
    if state.commit_index < state.term_start or state.commit_index < state.configured:
        # Otherwise two leaders could change different old configurations, and commit with quorums that share no replica (trap
        # 41).
        return ChangePending("an earlier entry must be committed first", retry_after_ms=state.config.overloaded_retry_ms)
    return None


def _close(state: State, replica: ReplicaId, now_ms: float) -> bool:
    """Whether a learner has nearly all entries, so that it can acknowledge new ones at once as a voter (thesis 4.2.1, trap
    44)."""
    progress = state.progress[replica]
    heard_ms = max(progress.heard_ms, state.liveness.acked_sent_ms(replica, state.term))
    return (
        progress.state is ProgressState.REPLICATE
        and progress.match_index + state.config.promotion_lag_entries >= state.log.last_index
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
    reads.answer_confirmed(state)  # the quorum may be this replica alone now, and then no acknowledgement need ever come


def settle(state: State, now_ms: float) -> None:
    """Leader, at the end of each step: leave a committed joint configuration, or give up leadership without a vote."""
    joint = bool(state.configuration.outgoing)
    if not joint and state.replica in state.configuration.voters:
        return
    if state.commit_index < max(state.configured, state.term_start):
        return
    if joint:
        # Not during a leadership transfer: the successor must get a log that does not grow.
        if state.transfer_to is None:
            _append(state, configuration.leave_joint(state.configuration), now_ms)
    elif not state.retiring:
        state.retiring = True
        if state.transfer_to is None:
            successor = transfer.best_successor(state)
            assert successor is not None, "a group has voters, and the leader is none of them"
            transfer.begin(state, successor, now_ms)
    elif state.transfer_to is None:
        roles.become_follower(state, state.term, None, now_ms)
        state.loss = Loss.NO_VOTE
