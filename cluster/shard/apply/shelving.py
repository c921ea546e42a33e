"""Shelves documents that nobody uses: the archive takes their records, and the replicas keep stubs. The first use brings them
back.

A stub says where the document stands: position, chain, code, what it gives to aggregates, and which pack of the archive has the
rest. The leader uploads the pack and reads it back before it proposes SHELVE. UNSHELVE carries the record, and the last row of
the history. So apply never waits for the archive, and only leaders read there.

- Neither command has a position or a row in the history, or changes the chain: nothing happened to the document.
- They are in entries of their own, in which there are no others.
- A document that waits for something (an alarm, an answer, a connection, another document) is not shelved.
- A restored cluster has another id. So where it replays SHELVE, the record stays: the archive of the old cluster has the pack.

Invariant: what apply does depends only on the command, the document and the id of the cluster. A pack and a record are taken
only at the chain that they were made at, so nothing newer is ever lost.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import Program
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, Principal
from cluster.session.table import SessionTable
from cluster.shard.model.decoders import of_msgpack
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.storage.history import StoredCommands
from cluster.storage.records import NOT_WAITING

RECORD_BYTES_MAX: Final = 2 * 1024 * 1024
"""A larger record does not come back through the log in one command."""
SHELVER = str(Principal("archive", "moot"))
"""The sender of these commands. No client can use it, because gateways accept nobody of the authority `moot`."""
_SHELVE, _UNSHELVE = int(CommandKind.SHELVE), int(CommandKind.UNSHELVE)
SHELVES: Final = frozenset((_SHELVE, _UNSHELVE))


class ShelveOrder(Struct, frozen=True, array_like=True):
    """The payload of SHELVE. cluster: the id of the cluster whose archive has the pack. last_row: see `DocumentCheckpoint`."""

    chain: bytes
    pack: str
    cluster: bytes
    last_row: tuple[int, int] | None = None


class UnshelveOrder(Struct, frozen=True, array_like=True):
    """The payload of UNSHELVE. If the pack has no last row, it is the record alone."""

    record: bytes
    epoch: int
    first_index: int
    count: int
    row: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode_fields = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_FIELDS: Final = DocumentCheckpoint.__struct_fields__
_decode_order = of_msgpack(ShelveOrder, StorageDamaged, "a committed command does not decode")
_decode_return = of_msgpack(UnshelveOrder, StorageDamaged, "a committed command does not decode")
_RETURN_MARK: Final = 0x90 | len(UnshelveOrder.__struct_fields__)
"""The first byte of an encoded UnshelveOrder: an array with so many members. Records have more."""


# -- a restore ------------------------------------------------------------------------------------------------------------


def whole_record(stub: DocumentCheckpoint, body: bytes) -> bytes:
    """The record that the stub stands for. body: as the pack has it. Raises StorageDamaged if it belongs to another state."""
    if decode_record(body).chain != stub.chain:
        raise StorageDamaged("it has another past")
    fields = _decode_fields(body)
    for name in ("applied_through", "epoch", "index", "upgraded_index", "upgrade_failed"):
        fields[_FIELDS.index(name)] = msgspec.Raw(_encode(getattr(stub, name)))
    return _encode(fields)


# -- the leader ------------------------------------------------------------------------------------------------------------


def shelve_command(
    document: DocumentId, record: DocumentCheckpoint, pack: str, cluster: bytes, last_row: tuple[int, int] | None = None
) -> LogCommand:
    """The command that leaves this record, which is in the pack, to the archive."""
    payload = _encode(ShelveOrder(record.chain, pack, cluster, last_row))
    return LogCommand(_SHELVE, document.space, document.key, "", payload, SHELVER, b"", 0, 0, record.code_hash)


def unshelve_command(document: DocumentId, body: bytes, code_hash: bytes, row: StoredCommands | None = None) -> LogCommand:
    """The command that brings a record back, and the last row of the history."""
    payload = body if row is None else _encode(UnshelveOrder(body, row.epoch, row.first_index, row.count, row.body))
    return LogCommand(_UNSHELVE, document.space, document.key, "", payload, SHELVER, b"", 0, 0, code_hash)


# -- apply -----------------------------------------------------------------------------------------------------------------


def shelve_order(command: LogCommand) -> ShelveOrder:
    """The payload of a SHELVE. Raises StorageDamaged."""
    return _decode_order(command.payload)


def shelve(live: LiveDocument, command: LogCommand, cluster: bytes) -> bool:
    """Keep only a stub, if the document is as the pack has it, and waits for nothing. Returns whether that is so."""
    order = shelve_order(command)
    if live.chain != order.chain or order.cluster != cluster or live.instance is None or live.frozen:
        return False
    if live.waiting != NOT_WAITING:
        return False
    live.show()
    live.pack, live.last_row = order.pack, order.last_row
    live.instance = live.program = live.heard = None
    live.sessions = SessionTable()
    live.clear_ring()
    return True


def brought_back(command: LogCommand) -> tuple[bytes, StoredCommands | None]:
    """The record that UNSHELVE carries, and the last row of the history."""
    if command.payload[0] != _RETURN_MARK:
        return command.payload, None
    order = _decode_return(command.payload)
    return order.record, StoredCommands(order.epoch, order.first_index, order.count, order.row)


def unshelve(live: LiveDocument, body: bytes, program: Program) -> bool:
    """Take the record back, if the document is shelved and the record is its own. Returns whether that is so.

    The stub knows better where the document stands: a recovery may have raised its epoch since then.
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
    live.pack, live.last_row = "", None
    live.code_revision = 0
    live.rested = True  # its history may have been cut in the meantime
    return True
