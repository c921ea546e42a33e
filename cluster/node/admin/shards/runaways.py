"""Reports documents that runaway commands have left parked or frozen, and isolates parked commands."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from cluster.errors import IsolationUnsafe, StorageDamaged, Unavailable
from cluster.ids import DocumentId
from cluster.node.admin.context import Row, in_pieces
from cluster.node.core.node_core import NodeCore
from cluster.node.core.replicas.halts import REPLY_MS
from cluster.shard.model.parked import ParkedState
from cluster.shard.replica import ShardReplica

FROZEN_LISTED_MAX: Final = 100


async def frozen_documents(core: NodeCore) -> list[Row]:
    """Return the documents that were frozen by aborts or an isolation, in the shards that this node leads."""
    found: list[DocumentId] = []
    async for replica in in_pieces(list(core.replicas.values())):
        if replica.leads and replica.health.may_read and len(found) < FROZEN_LISTED_MAX:
            with suppress(StorageDamaged):  # ListHalted must succeed despite corruption
                found += replica.cache.list_frozen(FROZEN_LISTED_MAX - len(found))
    return [_document_row(each) for each in found]


def parked_rows(core: NodeCore) -> Iterator[Row]:
    """Yield a `Halted` row for each command that this node cannot abort, because other nodes may have acknowledged it."""
    for shard, inquiries in core.replica_set.aborts.inquiries.items():
        replica = core.replicas.get(shard)
        if replica is None or not replica.leads:
            continue
        for document, inquiry in inquiries.items():
            if core.now_ms - inquiry.since_ms < REPLY_MS:
                continue
            if awaited := core.replica_set.aborts.blocking_nodes(replica, document):
                yield {
                    "shard_id": shard,
                    "raft_index": inquiry.query.index,
                    "offset": inquiry.query.offset,
                    "document": _document_row(document),
                    "cause": f"its command was interrupted, and {', '.join(awaited)} may have acknowledged it",
                    "node_id": core.node,
                    "kind": "parked",
                }


def isolate_parked(core: NodeCore, replica: ShardReplica, parked: ParkedState, reason: str, *, unsafe: bool) -> Row:
    """Start isolating a parked document's command. Raises IsolationUnsafe or Unavailable, in which case nothing is changed."""
    if not replica.leads:
        raise Unavailable(f"{core.node} does not lead shard {replica.id}", retry_after_ms=500)
    if awaited := core.replica_set.aborts.blocking_nodes(replica, parked.id):  # otherwise the leader resolves it automatically
        if not unsafe:
            raise IsolationUnsafe(
                f"{', '.join(awaited)} may have acknowledged the command; isolation would lose the command and all later "
                f"commands of {parked.id} that ran there, and the document would continue in a higher epoch",
                nodes=",".join(awaited),
            )
        core.replica_set.aborts.force(replica, parked.id, reason, core.now_ms)
    return {"document": _document_row(parked.id), "pending": True}


def _document_row(document: DocumentId) -> Row:
    return {"space": document.space, "key": document.key}
