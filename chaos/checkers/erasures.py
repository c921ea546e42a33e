"""Checks that erased data leaves no trace.

It must not remain in any checkpoint, stored response or history, nor in any log after a delay. It must not reappear in a
cluster that is restored from the archive to any point in time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name, Revision
from chaos.checkers.violation import Violation
from cluster.errors import StorageDamaged
from cluster.errors.obstacles import DocumentNotReady
from cluster.ids import DocumentId, ShardId
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.model.entries import LogCommand
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.memory import MemoryEngine

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "counter"


class Erasures(Checker):
    """A checker that searches disks and restored clusters for data that an operator has erased.

    secrets: the erased values, by the key of the document that held them.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.secrets: dict[str, bytes] = {}
        self._ordered: dict[str, tuple[bytes, Revision]] = {}
        self._touched: dict[tuple[ShardId, str], None] = {}
        self._busy: dict[str, dict[tuple[ShardId, str], None]] = {}
        """The documents with an ordered erasure that have run a command in this turn."""

    def ordered(self, key: str, secret: bytes, position: Revision) -> None:
        """Record that the operator is about to erase a secret, with the command at this position."""
        self._ordered[key] = secret, position

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space == SPACE and command.key in self._ordered:
            self._touched[ShardId(shard), command.key] = None

    def applied(self, node: SimulatedNode) -> None:
        """Check a document as soon as it is erased, because later commands may overwrite what the erasure has missed."""
        touched, self._touched = self._touched | self._busy.pop(node.name, {}), {}
        for shard, key in touched:
            if shard in node.core.replicas and (SPACE, key) in node.core.replicas[shard].cache.unready.busy:
                self._busy.setdefault(node.name, {})[shard, key] = None
                continue
            secret, position = self._ordered[key]
            live = node.core.replicas[shard].cache.peek(SPACE, key) if shard in node.core.replicas else None
            if live is not None and (live.epoch, live.index) >= position and secret in live.record():
                raise Violation("erasures", f"{node.name} has applied the erasure of {key}, but still has its data")

    def behind(self) -> list[str]:
        """Logs that still hold erased data. A log is exempt if checkpoints are disabled or a replica still needs it."""
        if not self.secrets or not self.world.scenario.limits.checkpoints:
            return []
        return [
            f"the log of {node.name} still contains erased data of {key}"
            for node in self.world.running()
            for shard, replica in node.core.replicas.items()
            for value in (() if _is_kept(replica) else _values(node, Family.LOG, keys.log_entry(shard, 0)[:4]))
            for key, secret in self.secrets.items()
            if secret in value
        ]

    def restored(self, records: Mapping[Name, DocumentCheckpoint], engine: MemoryEngine) -> None:
        """Check a cluster that was restored from the archive to some point in time."""
        for key, secret in self.secrets.items():
            encodings = (secret, int(secret).to_bytes(8, "big"))
            values = [value for _, value in engine.scan(Family.HISTORY, b"", b"\xff")]
            if (SPACE, key) in records:
                values.append(msgspec.msgpack.encode(records[SPACE, key]))
            if any(form in value for value in values for form in encodings):
                raise Violation("erasures", f"erased data of {key} was restored from the archive")

    def finished(self) -> None:
        """Check that no running node stores erased data."""
        for node in self.world.running():
            for key, secret in self.secrets.items():
                replica = node.core.replicas.get(node.core.routing.shard_of(SPACE, key))
                for what, value in _stored(node, replica, DocumentId(SPACE, key)) if replica is not None else ():
                    if secret in value:
                        raise Violation("erasures", f"{node.name} still has erased data of {key} in {what}: {value!r}")


def _is_kept(replica: ShardReplica) -> bool:
    """Whether the log must be retained, for a lagging follower or an unresolved divergence."""
    lacking = replica.leads and min(replica.raft.progress.values()) < replica.applied
    return lacking or bool(replica.cache.unready.doubts.documents)


def _stored(node: SimulatedNode, replica: ShardReplica, document: DocumentId) -> Iterator[tuple[str, bytes]]:
    """All data that a replica stores for a document.

    Incomplete history is skipped, because it may not include the erasure yet.
    """
    try:
        yield "its record", replica.cache.get(document.space, document.key).record()
        yield "its stored record", replica.cache.read_checkpoint(document) or b""
    except (StorageDamaged, DocumentNotReady):
        pass  # latent corruption, or code that a new leader has not fetched yet
    if not replica.incomplete:
        for value in _values(node, Family.HISTORY, keys.history_document(replica.id, document)):
            yield "its history", value


def _values(node: SimulatedNode, family: Family, prefix: bytes) -> Iterator[bytes]:
    for key in list(node.disk.keys(family)):
        if key.startswith(prefix):
            yield node.disk.peek(family, key) or b""
