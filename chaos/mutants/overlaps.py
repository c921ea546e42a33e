"""Mutants that need a fault, or a second mechanism, at one step of a running mechanism. They run in aimed seeds."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import SeedFilter
from chaos.sim.batch import AIMED
from cluster.ids import NodeId
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.node.core.snapshot.history import HistoryPuller

MUTANTS, mutant = collector()
_ALL = SeedFilter("aimed", lambda scenario: True, AIMED)
_SPLITS = SeedFilter("aimed, splits", lambda scenario: bool(scenario.splits_ms), AIMED)


@mutant("the copies for a split stay on a node that never creates the new shard", _SPLITS, checker="liveness")
def abandoned_split_keeps_its_copies(patch: Patch) -> None:
    patch.set(SplitExecutor, "_forget_copies", lambda splits, child: None)


@mutant("a history transfer counts as complete when its connection breaks", _ALL)
def broken_history_transfer_counts_as_complete(patch: Patch) -> None:
    def node_lost(puller: HistoryPuller, node: NodeId, now_ms: float) -> None:
        for search in puller._asking.values():
            if search.peer is not None and search.replica.members.node_of(search.peer) == node:
                search.replica.stored.lacking = None

    patch.set(HistoryPuller, "node_lost", node_lost)
