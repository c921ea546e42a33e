"""Checks that every mechanism finishes once the faults have ended, and leaves nothing behind.

Clients do not notice a transfer that stays open, or data that is never deleted. But the former blocks later transfers, and the
latter escapes erasure.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode


class Completion(Checker):
    """A checker that delays convergence until no node has an unfinished mechanism or leftover data."""

    def behind(self) -> list[str]:
        if self.world.avoided is not None:
            return []  # a mechanism may wait for the faulty node
        nodes = self.world.running()
        found = [f"{node.name} still has {what}" for node in nodes for what in self._unfinished(node)]
        return found or [f"{node.name} still stores {what}" for node in nodes for what in _leftovers(node)]

    def _unfinished(self, node: SimulatedNode) -> Iterator[str]:
        core = node.core
        sender = core.replica_set.transfers._sending
        work: dict[str, object] = {
            "an outgoing snapshot": sender._outgoing or sender._waiting,
            "an incoming snapshot": core.replica_set.transfers._receiving._incoming,
        }
        for shard, replica in core.replicas.items():
            work |= {
                f"a partial snapshot of shard {shard}": replica.stored.partial,
                f"a copy for a split of shard {shard}": replica.split_staging,
                f"documents that have left shard {shard}": replica.stored.leaving,
                f"documents of shard {shard} to offload": replica.cache.offloading,
                f"history of shard {shard} to fetch": replica.stored.lacking and self._has_source(replica),
            }
        return (what for what, pending in work.items() if pending)

    def _has_source(self, replica: ShardReplica) -> bool:
        """Whether a replica of the same shard has the whole history."""
        held = (node.core.replicas.get(replica.id) for node in self.world.running())
        return any(other is not None and other.stored.lacking is None for other in held)


def _leftovers(node: SimulatedNode) -> Iterator[str]:
    """The data that belongs to none of a node's replicas."""
    for family in (Family.LOG, Family.RECORDS, Family.HISTORY, Family.WAITS):
        for key in node.disk.keys(family):
            shard = keys.shard_of(family, key)
            assert shard is not None
            replica = node.core.replicas.get(shard)
            if replica is None or not _belongs(replica, family, key):
                yield f"{key!r} in {family.value} of shard {shard}"


def _belongs(replica: ShardReplica, family: Family, key: bytes) -> bool:
    """Whether a key is in the replica's current generation and hash range, as far as it names them."""
    prefix = keys.checkpoints_prefix(replica.id, replica.stored._records.generation)
    if family is Family.HISTORY:
        document = keys.history_document_of(key.removeprefix(keys.history_shard(replica.id)))
    elif family is Family.RECORDS and key.startswith(prefix):
        document = keys.document_of(key.removeprefix(prefix))
    else:
        return family is Family.LOG or key.startswith(prefix)
    return replica.cache.owns(document.space, document.key)
