"""Offloads idle documents to the archive, leaving stubs on the replicas, and reloads them on their next use.

A stub holds the document's position, hash chain, code and exports to aggregates, and the name of the pack that has the rest.
The leader uploads the pack and reads it back before it proposes SHELVE. UNSHELVE carries the checkpoint and the last history
row. Apply therefore never waits for the archive, and only leaders read from it.

- Neither command has a position or a history row, or changes the chain, because the document is logically unchanged.
- These commands never share an entry with other commands.
- A document that is waiting for an alarm, an answer, a connection or another document is not offloaded.
- A restored cluster has a new ID. It keeps the checkpoint when it replays SHELVE, because the pack is in the old cluster's
  archive.

Invariant: the effect of apply depends only on the command, the document and the cluster ID. A pack or checkpoint is accepted
only if its chain matches the document's, so no newer state is ever lost.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import Program
from cluster.errors import StorageDamaged, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.foundation.session.table import SessionTable
from cluster.ids import DocumentId, Principal
from cluster.shard.apply.task import Task
from cluster.shard.model.decoders import of_msgpack
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.checkpoints import NOT_WAITING
from cluster.shard.storage.history import StoredCommands

RECORD_BYTES_MAX: Final = 2 * 1024 * 1024
"""The largest checkpoint that one command can carry through the log."""
ARCHIVE_PRINCIPAL = str(Principal("archive", "moot"))
"""The principal that sends these commands. Clients cannot impersonate it, because gateways reject the authority `moot`."""
_SHELVE = int(CommandKind.SHELVE)
_UNSHELVE = int(CommandKind.UNSHELVE)
COLD_STORAGE_KINDS: Final = frozenset((_SHELVE, _UNSHELVE))


class ShelveOrder(Struct, frozen=True, array_like=True):
    """The payload of SHELVE, the command that offloads a document to the archive.

    cluster: the ID of the cluster whose archive has the pack with the document's checkpoint.
    last_row: see `DocumentCheckpoint`.
    """

    chain: bytes
    pack: str
    cluster: bytes
    last_row: tuple[int, int] | None = None


class UnshelveOrder(Struct, frozen=True, array_like=True):
    """The payload of UNSHELVE, the command that reloads a cold document: the document's checkpoint and last history row.

    If the document's pack has no history row for it, the payload is only the encoded checkpoint instead of this structure.
    """

    record: bytes
    epoch: int
    first_index: int
    count: int
    row: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode_fields = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_FIELDS: Final = DocumentCheckpoint.__struct_fields__
_decode_order = of_msgpack(ShelveOrder, StorageDamaged, "cannot decode a committed command")
_decode_return = of_msgpack(UnshelveOrder, StorageDamaged, "cannot decode a committed command")
_RETURN_MARK: Final = 0x90 | len(UnshelveOrder.__struct_fields__)
"""The first byte of an encoded `UnshelveOrder`, which gives the array's length. Checkpoints are longer arrays."""


# -- a restore ------------------------------------------------------------------------------------------------------------


def whole_record(stub: DocumentCheckpoint, body: bytes) -> bytes:
    """Combine a stub with its checkpoint `body` from the pack. Raises StorageDamaged if their chains differ."""
    if decode_record(body).chain != stub.chain:
        raise StorageDamaged("the archived checkpoint of a cold document has a different hash chain than the stub on this node")
    fields = _decode_fields(body)
    for name in ("applied_through", "epoch", "index", "upgraded_index", "upgrade_failed"):
        fields[_FIELDS.index(name)] = msgspec.Raw(_encode(getattr(stub, name)))
    return _encode(fields)


# -- the leader ------------------------------------------------------------------------------------------------------------


def offload_command(
    document: DocumentId, record: DocumentCheckpoint, pack: str, cluster: bytes, last_row: tuple[int, int] | None = None
) -> LogCommand:
    """Build the command that offloads a document whose checkpoint is already in the pack."""
    payload = _encode(ShelveOrder(record.chain, pack, cluster, last_row))
    return LogCommand(_SHELVE, document.space, document.key, "", payload, ARCHIVE_PRINCIPAL, b"", 0, 0, record.code_hash)


def reload_command(document: DocumentId, body: bytes, code_hash: bytes, row: StoredCommands | None = None) -> LogCommand:
    """Build the command that reloads a cold document's checkpoint and last history row."""
    payload = body if row is None else _encode(UnshelveOrder(body, row.epoch, row.first_index, row.count, row.body))
    return LogCommand(_UNSHELVE, document.space, document.key, "", payload, ARCHIVE_PRINCIPAL, b"", 0, 0, code_hash)


# -- apply -----------------------------------------------------------------------------------------------------------------


def offload_order(command: LogCommand) -> ShelveOrder:
    """Decode the payload of a SHELVE. Raises StorageDamaged."""
    return _decode_order(command.payload)


def offload(live: LiveDocument, command: LogCommand, cluster: bytes) -> bool:
    """Reduce the document to a stub if it matches the pack and has no pending work. Return whether it was offloaded."""
    order = offload_order(command)
    if live.chain != order.chain or order.cluster != cluster or live.instance is None or live.frozen:
        return False
    if live.waiting != NOT_WAITING:
        return False
    live.show()
    live.pack = order.pack
    live.last_row = order.last_row
    live.instance = live.program = live.heard = None
    live.sessions = SessionTable()
    live.clear_ring()
    return True


def brought_back(command: LogCommand) -> tuple[bytes, StoredCommands | None]:
    """Return the checkpoint and the last history row that an UNSHELVE carries."""
    if command.payload[0] != _RETURN_MARK:
        return command.payload, None
    order = _decode_return(command.payload)
    return order.record, StoredCommands(order.epoch, order.first_index, order.count, order.row)


def reload(live: LiveDocument, body: bytes, program: Program) -> bool:
    """Reload a cold document from its checkpoint, if the chains match. Return whether it was reloaded.

    The stub's position takes precedence, because a recovery may have raised the epoch since the document was offloaded.
    """
    if not live.pack:
        return False
    record = decode_record(body)
    if record.chain != live.chain:
        return False

    live.instance = program.load(live.id, record.state)
    live.program = program
    live.sessions = SessionTable(record.sessions)
    live.take_sent(record)
    live.imported = record.imported
    live.overdue_ms = record.overdue_ms
    live.created_epoch = record.created_epoch
    live.pack = ""
    live.last_row = None
    live.code_revision = 0
    live.rested = True  # its history may have been truncated in the meantime
    return True


def refuse(live: LiveDocument, offsets: list[int], task: Task, cache: DocumentCache) -> None:
    """Reject the commands of a cold document, and request that it be loaded.

    The leader normally loads a document before it logs a command for it. The exception is a creation, for which it does
    not inspect the document. Logs of releases before 0.4 may also have other commands of the leader here.
    """
    cache.want(live.id)
    failure = failure_of(Unavailable(f"{live.id} is being loaded from the archive; retry shortly", retry_after_ms=50))
    if task.origins is not None:
        for offset in offsets:
            task.replies[offset] = Reply(task.origins[offset][1], live.epoch, live.index, b"", failure)
