"""Checks that replicas have identical checkpoints at the same position, whether reached by the log, a replay or a snapshot.

A document's hash chain covers its whole history, so it is cheap to compare after every turn. Full checkpoints, including
sessions and their results, are compared after some turns, after each snapshot installation, and at the end.

Code is not part of a replica, so corrupt code must not mark a replica as corrupt.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from chaos.checkers.checker import Checker
from chaos.checkers.history import NOWHERE, Name, Revision
from chaos.checkers.violation import Violation
from cluster.errors import StorageDamaged, StorageError
from cluster.errors.obstacles import DocumentNotReady
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.shard.archive.bases import Records
from cluster.shard.model.document import decode_head, decode_record
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence.split_data import GENERATION
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

Key = TypeVar("Key", tuple[Name, Revision], tuple[Name, Revision, int])
Known = dict[Key, tuple[str, bytes, bool]]
"""The first value seen for each key: the node, the value, and whether the replica had installed a snapshot."""

RECORD_EVERY = 8
"""The number of chain comparisons per comparison of a full checkpoint."""


class Replicas(Checker):
    """A checker that verifies that all replicas of a document have the same hash chain and checkpoint at the same position.

    newest: the highest position of each document that any replica has reached.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.newest: dict[Name, Revision] = {}
        self._chains: Known[tuple[Name, Revision]] = {}
        self._records: Known[tuple[Name, Revision, int]] = {}
        """With offloading, the key includes the last applied entry, because offloading and loading keep the position."""
        self._installed: set[tuple[NodeId, ShardId]] = set()
        self._touched: dict[tuple[int, Name], None] = {}
        self._busy: dict[NodeId, dict[tuple[int, Name], None]] = {}
        """Each node's touched documents that are compared when their runs end."""
        self._looks = 0

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        self._touched[(shard, (command.space, command.key))] = None

    def applied(self, node: SimulatedNode) -> None:
        if not self._touched and node.name not in self._busy:
            return
        touched, self._touched = self._touched | self._busy.pop(node.name, {}), {}
        for shard, name in touched:
            replica = node.core.replicas.get(shard)  # type: ignore[call-overload]
            if replica is not None and name in replica.cache.unready.busy:
                self._busy.setdefault(node.name, {})[shard, name] = None
                running = replica.cache.unready.busy[name].live
                self.newest[name] = max(self.newest.get(name, NOWHERE), (running.epoch, running.index))
                continue
            live = replica.cache.peek(*name) if replica is not None else None
            if live is None:
                leaving = replica.stored.leaving if replica is not None else None
                if replica is not None and leaving is not None and not replica.cache.owns(*name):
                    self.world.after(0.0, "call", self._left, node, leaving.heir.shard, name)  # once the batch is written
                continue
            place = (live.epoch, live.index)
            if place > self.newest.get(name, NOWHERE):
                self.newest[name] = place
            if self.world.divergences.differs(name, live.epoch):
                continue  # it may differ until the end of the run
            self._compare(self._chains, "chain", node.name, replica.id, (name, place), live.chain)
            self._looks += 1
            if self._looks % RECORD_EVERY == 0:
                self._compare_record(node.name, replica.id, name, live.record())

    def turned(self, node: SimulatedNode) -> None:
        for family, key in node.disk.rotten:
            for replica in node.core.replicas.values() if family is Family.BUNDLES else ():
                if replica.health.damaged and key.hex() in replica.health.cause:
                    raise Violation("storage", f"{node.name} reports shard {replica.id} as corrupt: {replica.health.cause}")

    def _left(self, node: SimulatedNode, child: ShardId, name: Name) -> None:
        """Read a document's position from the new shard, if commands ran on it in the turn in which a split moved it."""
        key = keys.checkpoint(keys.checkpoints_prefix(child, GENERATION), DocumentId(*name))
        value = node.disk.peek(Family.RECORDS, key)
        if value is not None and (Family.RECORDS, key) not in node.disk.rotten:
            record = decode_record(keys.unseal(Family.RECORDS, key, value))
            self.newest[name] = max(self.newest.get(name, NOWHERE), (record.epoch, record.index))

    def installed(self, node: SimulatedNode, replica: ShardReplica) -> None:
        """Check that each checkpoint in an installed snapshot equals the one that the log would have produced."""
        self._installed.add((node.name, replica.id))
        try:
            stored = CheckpointStore(node.disk, replica.id)
        except StorageError:
            return  # the disk has a fault and cannot be read
        for name in self.world.documents_of(replica.id):
            try:
                body = stored.get(replica.cache.generation, DocumentId(*name))
            except StorageError:
                return  # the disk has a fault and cannot be read
            if body is None:
                continue
            self._compare_stored(node.name, replica.id, name, body)

    def archived(self, base: str, shard: ShardId, records: Records) -> None:
        """Check that each archived checkpoint equals the replicas' checkpoint at its position."""
        for stored, body in records:
            document = keys.document_of(stored)
            self._compare_stored(NodeId(base), shard, (document.space, document.key), body)

    def has_installed(self, who: NodeId, shard: ShardId) -> bool:
        """Whether a node has ever installed a snapshot of this shard."""
        return (who, shard) in self._installed

    def kept(self, who: NodeId, shard: ShardId, name: Name, place: Revision, body: bytes) -> None:
        """Check the checkpoint that a node retains for replaying the commands after `place`."""
        record = decode_record(body)
        if (record.epoch, record.index) != place:
            raise Violation("old history", f"{who} stores {name} at {record.epoch}.{record.index} instead of {place}")
        self._compare_stored(who, shard, name, body)

    def chain_at(self, name: Name, place: Revision) -> bytes | None:
        """A document's hash chain at this position, or None if no replica was inspected there."""
        known = self._chains.get((name, place))
        return known[1] if known is not None else None

    def _compare_stored(self, who: NodeId, shard: ShardId, name: Name, body: bytes) -> None:
        record = decode_record(body)
        if not self.world.divergences.differs(name, record.epoch):
            place = (record.epoch, record.index)
            self._compare(self._chains, "chain", who, shard, (name, place), record.chain)
            self._compare_record(who, shard, name, body)

    def _compare_record(self, who: NodeId, shard: ShardId, name: Name, body: bytes) -> None:
        head, archive = decode_head(body), self.world.scenario.archive
        offloads = archive is not None and archive.config.cold_after_ms > 0
        place = (name, (head.epoch, head.index), head.applied_through if offloads else 0)
        self._compare(self._records, "record", who, shard, place, body)

    def _compare(self, known: Known[Key], what: str, who: NodeId, shard: ShardId, key: Key, value: bytes) -> None:
        installed = (who, shard) in self._installed
        first = known.setdefault(key, (who, value, installed))
        if first[2] is not installed:
            self.world.marks["installed_equals_replayed"] += 1
        if first[1] != value:
            contents = f": {decode_record(first[1])} and {decode_record(value)}" if what == "record" else ""
            raise Violation("equal replicas", f"{first[0]} and {who} have different {what}s of {key[0]} at {key[1]}{contents}")

    def finished(self) -> None:
        """Check that all replicas on running nodes have the same checkpoints, byte for byte."""
        for node in self.world.running():
            for replica in node.core.replicas.values():
                for name in self.world.documents_of(replica.id):
                    if not self.world.divergences.undecided(name):
                        self._final(node, replica, name)

    def _final(self, node: SimulatedNode, replica: ShardReplica, name: Name) -> None:
        try:
            live = replica.cache.get(*name)
        except StorageDamaged:
            return  # latent corruption: the first read triggers a repair of the replica before it is served
        except DocumentNotReady:
            return  # the document arrived in a snapshot, and this node fetches its code on first use
        if live.epoch or live.index:
            self._compare_record(node.name, replica.id, name, live.record())
