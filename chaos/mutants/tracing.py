"""Mutants in request tracing."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.shard.accounting.traces import Traces

MUTANTS, mutant = collector()


@mutant("each acknowledgement of a follower is traced for all earlier entries too")
def disk_noted_again(patch: Patch) -> None:
    def stored(traces: Traces, shard: ShardId, term: Term, through: LogIndex, node: NodeId) -> None:
        for entry in traces.logged.get(shard, ()):
            entry.lacking.add(node)
        original(traces, shard, term, through, node)

    original = patch.set(Traces, "stored", stored)
