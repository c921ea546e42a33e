"""Nothing of what was erased is left: in no record, no answer to a client, no history, after a while in no log, and in no
cluster that begins with the archive, whatever moment it restores.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.errors import CodeMissing, StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.replica import ShardReplica
from cluster.storage import keys
from cluster.storage.engine import Family
from cluster.storage.memory import MemoryEngine

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "counter"


class Erasures(Checker):
    """See the module. secrets: what was erased, by the keys of the documents that had it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.secrets: dict[str, bytes] = {}

    def behind(self) -> list[str]:
        """Logs that will be cut soon. They are not while records are not written, or somebody needs them."""
        if not self.secrets or not self.world.scenario.limits.checkpoints:
            return []
        return [
            f"the log of {node.name} still has what {key} was told"
            for node in self.world.running()
            for shard, replica in node.core.replicas.items()
            for value in (() if _is_kept(replica) else _values(node, Family.LOG, keys.log_entry(shard, 0)[:4]))
            for key, secret in self.secrets.items()
            if secret in value
        ]

    def restored(self, records: Mapping[Name, DocumentCheckpoint], engine: MemoryEngine) -> None:
        """A new cluster has begun with the archive as it was at some moment."""
        for key, secret in self.secrets.items():
            told = (secret, int(secret).to_bytes(8, "big"))
            values = [value for _, value in engine.scan(Family.HISTORY, b"", b"\xff")]
            if (SPACE, key) in records:
                values.append(msgspec.msgpack.encode(records[SPACE, key]))
            if any(form in value for value in values for form in told):
                raise Violation("erasures", f"what {key} was told came back out of the archive")

    def finished(self) -> None:
        """The run is over and the cluster has converged."""
        for node in self.world.running():
            for key, secret in self.secrets.items():
                replica = node.core.replicas.get(node.core.router.shard_of(SPACE, key))
                for what, value in _stored(node, replica, DocumentId(SPACE, key)) if replica is not None else ():
                    if secret in value:
                        raise Violation("erasures", f"{node.name} still has what {key} was told in {what}: {value!r}")


def _is_kept(replica: ShardReplica) -> bool:
    """Whether somebody still needs the log."""
    lacking = replica.leads and min(replica.raft.progress.values()) < replica.applied
    return lacking or bool(replica.cache.doubted)


def _stored(node: SimulatedNode, replica: ShardReplica, document: DocumentId) -> Iterator[tuple[str, bytes]]:
    """Everything that a replica has of a document. While it waits for history, it may not know yet what was erased."""
    try:
        yield "its record", replica.cache.get(document.space, document.key).record()
        yield "its stored record", replica.cache.stored(document) or b""
    except (StorageDamaged, CodeMissing):
        pass  # rot that has not been read before, or code that a new leader has not fetched yet
    if not replica.incomplete:
        for value in _values(node, Family.HISTORY, keys.history_document(replica.id, document)):
            yield "its history", value


def _values(node: SimulatedNode, family: Family, prefix: bytes) -> Iterator[bytes]:
    for key in list(node.disk.keys(family)):
        if key.startswith(prefix):
            yield node.disk.peek(family, key) or b""
