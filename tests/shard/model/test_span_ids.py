"""Tests that different steps of a trace get different span IDs."""

from cluster.foundation.session.trace_context import CONTEXT_BYTES
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.raft.effects import Ticket
from cluster.shard.accounting.traces import Traces


def test_an_entry_that_is_proposed_again_at_its_index_gets_spans_of_its_own() -> None:
    """Its first copy was replaced by another leader's, and that was cut off in turn."""
    traces = Traces(NodeId("n1"))
    traces.spans = []
    shard, index = ShardId(1), LogIndex(9)
    for term in (Term(1), Term(3)):
        commands = []
        traces.encoded.append((commands, [(0, bytes(CONTEXT_BYTES))]))
        traces.record_proposed(shard, Ticket(term, index, index), [commands], [traces.node])
        traces.record_stored(shard, term, index, traces.node)
    assert len({span.id for span in traces.spans}) == len(traces.spans) == 2
