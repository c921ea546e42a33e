"""Standby followers, which receive entries in batches.

A commit needs only a quorum. The followers that formed the last one receive new entries immediately, and the others are
standbys. The leader holds their entries back until a batch is due or the commit is late, so a follower that fails delays only
one commit. A standby that starts late cannot show that it is faster, so at least one proposal in every `notice_after_ms` goes
to all followers at once. Those that respond first form the next quorum.

Invariant: no entry is held for longer than `notice_after_ms`. To Raft, that is just a slow network.
"""

from __future__ import annotations

import math

from cluster.raft.state import State

BATCH_BYTES = 8 * 1024
"""The size at which a batch is sent early, because a larger one would save almost nothing more."""


def choose(state: State) -> None:
    """Make standbys of the followers that the latest commit did not need."""
    for progress in state.progress.values():
        progress.standby = progress.match_index < state.commit_index


def release_due(state: State, now_ms: float) -> None:
    """Release the held entries if they are due, and set the time at which their commit is late."""
    last_index = state.log.last_index
    if state.commit_index == last_index:
        state.release_ms = math.inf
    elif state.released < last_index:
        state.release_ms = min(state.release_ms, now_ms + state.config.standby_delay_ms)
    if _is_due(state, now_ms):
        state.released, state.held_bytes, state.release_ms = last_index, 0, math.inf
        if state.effects.ticket is not None:
            state.measure_ms = now_ms + state.config.notice_after_ms


def _is_due(state: State, now_ms: float) -> bool:
    if now_ms >= state.release_ms or state.held_bytes >= BATCH_BYTES:
        return True
    if state.transfer_to is not None or state.configured > state.released:
        return True
    if state.effects.ticket is None:
        return now_ms >= state.notice_ms
    # A batch that is half due goes out with a proposal, which saves the leader a turn.
    return now_ms >= min(state.measure_ms, state.notice_ms - state.config.notice_after_ms / 2)
