"""Tests for queries between shards about items; see cluster/shard/reads/items.py."""

from __future__ import annotations

from types import SimpleNamespace

from cluster.documents.runtime import Item
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import principal_of
from cluster.shard.model.outbox_queries import WAITS_CHANNEL, PendingQuery, encode
from cluster.shard.reads.items import answer


def test_a_query_for_one_item_reads_no_other() -> None:
    """An outbox of thousands of items would be built for each of them."""
    live = LiveDocument(DocumentId("tally", "a"))
    live.instance = SimpleNamespace(outbox=SimpleNamespace(has=lambda item: item == (2, 7, 1)))  # type: ignore[assignment]
    live.parting = (Item((1, 2, 1), "tally/b", "take", b"{}"),)
    told = {}
    for item in ((1, 2, 1), (1, 2, 2), (2, 7, 1)):
        question = encode(PendingQuery(item))
        told[item] = answer(
            live, Operation(1, Kind.READ, "tally", "a", principal_of("tally/b"), WAITS_CHANNEL, question)
        ).payload
    assert told == {(1, 2, 1): b"true", (1, 2, 2): b"false", (2, 7, 1): b"true"}
