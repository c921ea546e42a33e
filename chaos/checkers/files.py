"""Checks the durability and garbage collection of large files.

A file is durable on a majority before a command references it, and stays on a disk as long as a checkpoint there references it.
At the end of a run, each node has exactly the files that its documents reference, and all temporary holds on uploads have
expired. The archive has every referenced file and restores it byte for byte.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.documents.state.blob_store import files_of
from cluster.documents.state.values.blob import uploads_in
from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.archive.files import decode_piece, parse_file_name
from cluster.shard.archive.names import FILES
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.files import RECEIPT_BYTES, part_count

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World
    from cluster.node.core.node_core import NodeCore
    from cluster.shard.replica import ShardReplica

SPACE = "album"
_WHOLE = keys.file_whole("")


class Files(Checker):
    """A checker that verifies that large files are durable while they are referenced, and are deleted afterwards."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.uploads
        self._seen: set[tuple[int, int, int]] = set()

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """Check that a majority has a command's files.

        Only the first execution is checked: it immediately follows the commit.
        """
        if command.space != SPACE or command.kind != CommandKind.SEND or (shard, index, offset) in self._seen:
            return
        self._seen.add((shard, index, offset))
        configuration = node.core.replicas[ShardId(shard)].raft.configuration_at(LogIndex(index))
        places = dict(configuration.places)
        for hash, _, _ in uploads_in(command.payload):
            lacking = [places[voter] for voter in configuration.voters if not self._has(places[voter], hash)]
            if 2 * len(lacking) >= len(configuration.voters):
                raise Violation(
                    "files",
                    f"entry {index} of shard {shard} references file {hash[:8]}, which is missing on {', '.join(lacking)}",
                )

    def _has(self, name: NodeId, hash: str) -> bool:
        """Whether a node has synced a file. A node that is permanently gone counts as having it."""
        node = self.world.nodes[name]
        return node.gone or node.disk.durable(Family.BUNDLES, keys.file_whole(hash)) is not None

    def wrote(self, node: NodeId, batch: Batch) -> None:
        """Check that a batch does not delete a file that a checkpoint still references."""
        for family, key, value, _ in batch.operations:
            if family is Family.BUNDLES and value is None and key.startswith(_WHOLE):
                self._check_erased(self.world.nodes[node], key[len(_WHOLE) :].hex())

    def _check_erased(self, node: SimulatedNode, hash: str) -> None:
        if hash in node.core.files.lacking or (Family.BUNDLES, keys.file_whole(hash)) in node.disk.rotten:
            return  # the file or its metadata was corrupt, and the node fetches it again
        for shard, replica in node.core.replicas.items():
            if replica.stored.damaged:
                continue
            prefix = keys.checkpoints_prefix(shard, replica.cache.generation)
            for key in node.disk.keys(Family.RECORDS):
                if key.startswith(prefix + SPACE.encode()) and hash in files_of(_state(node, key)):
                    if not replica.cache.owns(*keys.document_of(key[len(prefix) :])):
                        continue  # a checkpoint left over from a split may be older than the one in the new shard
                    raise Violation("files", f"{node.name} deleted file {hash[:8]}, which {key[8:]!r} still references")

    def behind(self) -> list[str]:
        """Nodes that are missing a referenced file, or still have an unreferenced file or a temporary hold."""
        found = self._promises()
        for node in self.world.running():
            files, named = node.core.files, set()
            for replica in node.core.replicas.values():
                for live in replica.cache.living():
                    blobs = None if live.instance is None else live.instance.blobs
                    named |= set(() if blobs is None else blobs.files)
                named |= _named(replica) | _referenced_on_disk(node, replica)
            here = {key[len(_WHOLE) :].hex() for key in node.disk.keys(Family.BUNDLES) if key.startswith(_WHOLE)}
            found += [f"{node.name} is missing file {hash[:8]}" for hash in sorted(named - here)]
            if node.core.archiver is not None and node.core.archiver.files.behind:
                found.append(f"{node.name} is still transferring files")
            if not self._awaits_witness(node):
                found += [f"{node.name} still has file {hash[:8]}" for hash in sorted(here - named - files.held.keys())]
            found += [f"{node.name} still has orphaned file parts under receipt {each.hex()}" for each in _orphans(node, here)]
        return found

    def _awaits_witness(self, node: SimulatedNode) -> bool:
        """Whether a node may keep its files, because it has a retired copy while another node has a lasting fault."""
        return bool(node.core.replica_set.custody.copies()) and len(self.world.running()) < len(self.world.nodes)

    def _promises(self) -> list[str]:
        """The holds that must still expire. A hold granted while clocks were far ahead lasts until that time, and is exempt."""
        nodes = self.world.running()
        wall_ms = min((node.core.context.clocks.wall_ms(node.clock_ms) for node in nodes), default=0)
        return [
            f"{node.name} still has a hold on file {hold.hash[:8]}"
            for node in nodes
            if not self._awaits_witness(node)
            for hold in node.core.files.holds.values()
            if hold.until_ms <= wall_ms + 2 * node.core.files.hold_ms
        ]

    def finished(self) -> None:
        """Check that the archive has every referenced file."""
        if self.world.scenario.archive is None:
            return
        for node in self.world.running():
            for replica in node.core.replicas.values():
                for hash in sorted(_named(replica) | _referenced_on_disk(node, replica)) if replica.serves else ():
                    if not self._is_archived(hash):
                        raise Violation("files", f"the archive is missing file {hash[:8]} of shard {replica.id}")

    def _is_archived(self, hash: str) -> bool:
        """Whether the archive has all bytes of a file."""
        store = self.world.archiving.store
        pieces = {parse_file_name(name): name for name in store.names(f"{FILES}{hash}/")}
        parts: dict[int, list[bytes]] = {}
        for file, name in pieces.items():
            assert file is not None, name
            parts[file.number] = decode_piece(name, store.read(name), "", hash, file.number).parts
        return _hash([part for _, piece in sorted(parts.items()) for part in piece]) == hash

    def restored(self, core: NodeCore, *, all_there: bool) -> None:
        """Check that a restored cluster has fetched the files that its documents reference.

        all_there: whether the archive must have every file. For an earlier point in time, it may be missing a file whose last
        reference was removed before the file was archived.
        """
        store = core.files.store
        for replica in core.replicas.values():
            for hash in _named(replica):
                file = store.find(hash)
                if file is None and (all_there or self._is_archived(hash)):
                    raise Violation("files", f"file {hash[:8]} of shard {replica.id} was not restored")
                if file is not None and _hash([store.part(file, each) for each in range(part_count(file.size))]) != hash:
                    raise Violation("files", f"file {hash[:8]} of shard {replica.id} was restored with different content")


def _hash(parts: list[bytes]) -> str:
    return hashlib.sha256(b"".join(parts)).hexdigest()


def _orphans(node: SimulatedNode, hashes: set[str]) -> list[bytes]:
    """The transfer IDs (receipts) of stored chunks that belong to neither a transfer in progress nor one of these files."""
    try:
        owned = {file.receipt for file in map(node.core.files.store.find, hashes) if file}
    except StorageDamaged:
        return []  # the node has not read the corrupt metadata yet
    parts = [key.removeprefix(keys.FILE_PARTS) for key in node.disk.keys(Family.BUNDLES) if key.startswith(keys.FILE_PARTS)]
    others = {part[:RECEIPT_BYTES] for part in parts} - owned
    return sorted(receipt for receipt in others if node.disk.peek(Family.BUNDLES, keys.file_receipt(receipt)) is None)


def _named(replica: ShardReplica) -> set[str]:
    """The large files that a replica's stored checkpoints reference, according to its index."""
    found: set[str] = set()
    after, more = b"", True
    while more:
        some, after = replica.stored.named_files(after, 100)
        found |= some.keys()
        more = bool(after)
    return found


def _referenced_on_disk(node: SimulatedNode, replica: ShardReplica) -> set[str]:
    """The large files of the documents that are not in memory, read from their checkpoints in case the index omits one."""
    found: set[str] = set()
    prefix = keys.checkpoints_prefix(replica.id, replica.cache.generation)
    for key in node.disk.keys(Family.RECORDS):
        if key.startswith(prefix + SPACE.encode()):
            document = keys.document_of(key.removeprefix(prefix))
            if replica.cache.owns(*document) and replica.cache.peek(*document) is None:
                found.update(files_of(_state(node, key)))
    return found


def _state(node: SimulatedNode, key: bytes) -> bytes:
    """The document state in a stored checkpoint."""
    value = node.disk.peek(Family.RECORDS, key)
    try:
        return b"" if value is None else decode_record(keys.unseal(Family.RECORDS, key, value)).state
    except StorageDamaged:
        return b""
