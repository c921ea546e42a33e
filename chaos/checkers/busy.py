"""Access to documents that may be busy (`cluster.shard.preemption`), for checkers that look into a replica's cache."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.ids import Name, ShardId
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode


def running_document(node: SimulatedNode, shard: int, command: LogCommand) -> LiveDocument:
    """Return the document on which a command is about to run. An earlier command of the same entry may have paused."""
    cache, name = node.core.replicas[ShardId(shard)].cache, (command.space, command.key)
    return cache.unready.busy[name].live if name in cache.unready.busy else cache.get(*name)


def peek_idle(cache: DocumentCache, name: Name) -> LiveDocument | None:
    """Return a cached document unless it is busy. The caller must look again later."""
    return None if name in cache.unready.busy else cache.peek(*name)


def has_applied(replica: ShardReplica, name: Name, index: int) -> bool:
    """Whether a document has applied an entry. A busy or parked document lags behind its replica."""
    cache = replica.cache
    if name in cache.unready.busy:
        return index <= replica.applied and index < cache.unready.busy[name].lacked
    if name in cache.unready.parked:
        return index < cache.unready.parked[name].next_index
    return index <= replica.applied


def is_unsaved(cache: DocumentCache, name: Name) -> bool:
    """Whether a document has finished commands that its checkpoint lacks."""
    return name in cache.unsaved or (name in cache.unready.busy and bool(cache.unready.busy[name].live.first_unsaved))
