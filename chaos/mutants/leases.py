"""Mutants in leader leases, which let a leader serve reads when another leader may already exist."""

from __future__ import annotations

from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import only
from chaos.plans import faults
from chaos.sim.scenario import deafens
from cluster.ids import NodeId
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.raft import lease
from cluster.raft.state import State
from cluster.shard.read_server import ReadServer

MUTANTS, mutant = collector()


@mutant(
    "leases and CheckQuorum count from a heartbeat's response, not from when the heartbeat was sent (trap 37)",
    only(faults=[faults.LeaderSlow, faults.LeaderCut]),
)
def lease_counts_from_receipt(patch: Patch) -> None:
    def on_reply(known: NodeLiveness, node: NodeId, reply: Any, now_ms: float) -> float | None:
        sent_ms: float | None = original(known, node, reply, now_ms)
        if sent_ms is None:
            return None
        peer = known._peers[node]
        peer.acked = (peer.acked[0], now_ms)
        return now_ms

    original = patch.set(NodeLiveness, "on_reply", on_reply)


@mutant(
    "a lease stays valid during a leadership transfer (trap 38)",
    only("errands", faults=[faults.LeaderCut], where=lambda scenario: any(map(deafens, scenario.faults))),
    checker="leases",
)
def lease_kept_while_handing_over(patch: Patch) -> None:
    def holds(state: State, now_ms: float) -> bool:
        transfer_to = state.transfer_to
        timeouts_sent = state.timeouts_sent
        state.transfer_to = None
        state.timeouts_sent = {}
        try:
            return bool(original(state, now_ms))
        finally:
            state.transfer_to = transfer_to
            state.timeouts_sent = timeouts_sent

    original = patch.set(lease, "holds", holds)


@mutant(
    "a lease read is served although the lease expired while it was computed",
    only("ledger", faults=[faults.LeaderPause, faults.LeaderCut]),
)
def lease_not_looked_at_again(patch: Patch) -> None:
    def answer(read_server: ReadServer, reads: Any, now_ms: float, turn: Any, expired: Any, clock: Any) -> None:
        original(read_server, reads, now_ms, turn, expired, lambda: now_ms)

    original = patch.set(ReadServer, "_answer_by_lease", answer)
