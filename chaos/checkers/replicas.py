"""Equal positions have equal records, whether a replica got there by running the log, by a replay or by a snapshot.

The chain of a document covers its whole history, so it is compared after every turn at little cost. Whole records, with
sessions and their answers, are compared for some turns, after each installed snapshot, and at the end.

Code is no part of a replica, so no replica counts as damaged because code has rotted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from chaos.checkers.checker import Checker
from chaos.checkers.history import NOWHERE, Name, Place
from chaos.checkers.violation import Violation
from cluster.archive.bases import Records
from cluster.errors import CodeMissing, StorageDamaged, StorageError
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.shard.model.document import decode_head, decode_record
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence.split_data import GENERATION
from cluster.shard.replica import ShardReplica
from cluster.storage import keys
from cluster.storage.engine import Family
from cluster.storage.records import RecordStore

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

Key = TypeVar("Key", tuple[Name, Place], tuple[Name, Place, int])
Known = dict[Key, tuple[str, bytes, bool]]
"""What was seen first: by whom, and whether that replica had got a snapshot."""

RECORD_EVERY = 8
"""The whole record is compared once in so many comparisons."""


class Replicas(Checker):
    """See the module. newest: the highest position of each document that any replica has reached."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.newest: dict[Name, Place] = {}
        self._chains: Known[tuple[Name, Place]] = {}
        self._records: Known[tuple[Name, Place, int]] = {}
        """Where documents are shelved, also by the last entry: they leave and come back at one position."""
        self._installed: set[tuple[NodeId, ShardId]] = set()
        self._touched: dict[tuple[int, Name], None] = {}
        self._looks = 0

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        self._touched[(shard, (command.space, command.key))] = None

    def applied(self, node: SimulatedNode) -> None:
        if not self._touched:
            return
        touched, self._touched = self._touched, {}
        for shard, name in touched:
            replica = node.core.replicas.get(shard)  # type: ignore[call-overload]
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
                    raise Violation("storage", f"{node.name} takes shard {replica.id} for damaged: {replica.health.cause}")

    def _left(self, node: SimulatedNode, child: ShardId, name: Name) -> None:
        """Commands ran on a document in the turn in which it left its shard. Read its position from the new shard."""
        key = keys.record(keys.records_prefix(child, GENERATION), DocumentId(*name))
        value = node.disk.peek(Family.RECORDS, key)
        if value is not None and (Family.RECORDS, key) not in node.disk.rotten:
            record = decode_record(keys.unseal(Family.RECORDS, key, value))
            self.newest[name] = max(self.newest.get(name, NOWHERE), (record.epoch, record.index))

    def installed(self, node: SimulatedNode, replica: ShardReplica) -> None:
        """A replica has installed a snapshot: each record must be the one that the log would have produced."""
        self._installed.add((node.name, replica.id))
        try:
            stored = RecordStore(node.disk, replica.id)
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
        """The archive has these records: each must be what replicas had at its position."""
        for stored, body in records:
            document = keys.document_of(stored)
            self._compare_stored(NodeId(base), shard, (document.space, document.key), body)

    def has_installed(self, who: NodeId, shard: ShardId) -> bool:
        """Whether a node has got this shard by a snapshot, at any time."""
        return (who, shard) in self._installed

    def kept(self, who: NodeId, shard: ShardId, name: Name, place: Place, body: bytes) -> None:
        """A node has kept this record, to run the commands behind `place` from there."""
        record = decode_record(body)
        if (record.epoch, record.index) != place:
            raise Violation("old history", f"{who} keeps {name} at {record.epoch}.{record.index} instead of {place}")
        self._compare_stored(who, shard, name, body)

    def chain_at(self, name: Name, place: Place) -> bytes | None:
        """The chain that a document had at this position; None if no replica was looked at there."""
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
        shelves = archive is not None and archive.config.cold_after_ms > 0
        place = (name, (head.epoch, head.index), head.applied_through if shelves else 0)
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
        """All replicas on running nodes have the same records, byte for byte."""
        for node in self.world.running():
            for replica in node.core.replicas.values():
                for name in self.world.documents_of(replica.id):
                    if not self.world.divergences.undecided(name):
                        self._final(node, replica, name)

    def _final(self, node: SimulatedNode, replica: ShardReplica, name: Name) -> None:
        try:
            live = replica.cache.get(*name)
        except StorageDamaged:
            return  # rot that has not been read before: the first read has the replica repaired before it answers
        except CodeMissing:
            return  # the document came with a snapshot, and this node fetches its code when it has to run it
        if live.epoch or live.index:
            self._compare_record(node.name, replica.id, name, live.record())
