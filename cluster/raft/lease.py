"""Leader leases, which let a leader serve reads without a quorum round trip (thesis 6.4.1). Enabled by `lease_reads`.

On contact with a leader, a voter promises not to vote for another candidate for a minimum election timeout. A leader holds a
lease while it has unexpired promises from a quorum. A promise is counted from the time at which the acknowledged round was
*sent*, minus `lease_drift_ms` for clock drift (trap 37). The voter states the duration of its promise, because its settings may
differ from the leader's.

A voter honors its promise despite LeaderLost, Campaign, a restart, a message with a higher term or a lost heartbeat (trap 39).
Only the leader's own TimeoutNow overrides it, so the lease is suspended from the start of a leadership transfer until no
replica can still act on a TimeoutNow (trap 38).

Invariant: while `holds` is true, no other replica can be the leader of a later term, provided that no two clocks drift apart by
more than `lease_drift_ms` within a minimum election timeout. If they do, reads may be stale, but writes are never affected.
"""

from __future__ import annotations

import math

from cluster.ids import ReplicaId
from cluster.raft import quorum
from cluster.raft.events import NEVER
from cluster.raft.state import State


def holds(state: State, now_ms: float) -> bool:
    """Whether the leader may serve a read now without contacting other replicas."""
    config = state.config
    if not config.lease_reads or state.transfer_to is not None or may_still_campaign(state):
        return False
    liveness = state.liveness
    term = state.term

    def promised_ms(voter: ReplicaId) -> float:
        if voter == state.replica:
            return math.inf
        # A voter that has accepted no entry of this term may still be in an earlier term, and its promise applies to that term.
        if state.progress[voter].match_index < state.term_start:
            return NEVER
        return liveness.promised_until_ms(voter, term)

    return now_ms < quorum.agreed_value(state.configuration, promised_ms) - config.lease_drift_ms


def promised_until_ms(state: State) -> float:
    """Return when this non-leader's promise not to vote for another candidate expires, or NEVER if leases are disabled."""
    if not state.config.lease_reads:
        return NEVER
    # This node may have acknowledged a leader that the replica does not know of yet, so check all peers.
    heard_ms = max([state.liveness.promised_at_ms(peer, state.term) for peer in state.peers], default=NEVER)
    if state.leader is not None:
        heard_ms = max(heard_ms, state.heard_ms)
    return max(state.promised_until_ms, heard_ms + state.config.election_timeout_ms_min)


def may_still_campaign(state: State) -> bool:
    """Whether a delayed TimeoutNow from this term could still cause a replica to campaign."""
    return any(to not in state.progress or state.progress[to].match_index <= last for to, last in state.timeouts_sent.items())
