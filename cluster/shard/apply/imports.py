"""Imports a document: creates it from a state that was exported, usually by another cluster.

Unlike a fork, an import keeps the document's alarms, asks, flows and failed commands. The index continues from the exported
position, because generated IDs and `Text` values contain indexes. The document stores a digest of what was imported, so a
repeated import is recognized even after the document has changed. Its overdue alarms may end someone's access, so it serves
no client until they have fired (`cluster.shard.faults.suspension`).

A retired key (`cluster.shard.system.deciders`) is imported as a tombstone. It is never purged, and refuses a creation by
itself, because the code that asks its space may be deployed later. Any other tombstone is exported only while it counts
failed commands, and is purged once they are dismissed.

Invariant: an import never changes a document that exists.
"""

from __future__ import annotations

from hashlib import blake2b
from itertools import pairwise
from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.canonical_json import INTEGER_MAX
from cluster.documents.execution.foreign_state import adopt_state
from cluster.documents.execution.unattended import check_foreign
from cluster.documents.handlers.alarms import EPOCH_MS_MAX
from cluster.documents.runtime import Code, Outcome, Settings
from cluster.documents.state.blob_store import files_of
from cluster.errors import CodeMissing, DocumentExists, InvalidRequest, RejectedError, TooLarge, UploadLost
from cluster.ids import DocumentId
from cluster.shard.apply.run import Run, begin_incarnation
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import FREEZE_AFTER_POISON, LiveDocument
from cluster.shard.model.entries import DELETED, RETIRED, RULES, TOMBSTONES
from cluster.shard.model.failed_commands import KEPT_BYTES_MAX, NO_FAILURES, FailedCommands
from cluster.shard.model.metadata_cache import MetadataCache

STATE_BYTES_MAX: Final = Settings().state_bytes_max
INDEX_MAX: Final = INTEGER_MAX // 2
"""The highest index that can be imported, which leaves room for later commands."""
DIGEST_BYTES: Final = 12
RETIRED_PROTOCOL_VERSION: Final = 9
"""The peer version of the nodes that can apply the import of a retired key."""


class ImportOrder(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The payload of a command that creates a document from an exported state.

    index: the index of the exported position.
    code: the hash of the state's code, in hexadecimal.
    frozen: whether the document was waiting for an operator's repair.
    uploads: the upload ID of each large file, by hash.
    failed: the document's failed commands, from log version 9 on.
    """

    index: int
    code: str
    state: bytes
    frozen: bool = False
    uploads: dict[str, str] = {}
    failed: FailedCommands = NO_FAILURES

    @property
    def digest(self) -> bytes:
        """A digest of the imported content, which is equal for all attempts."""
        return blake2b(self.code.encode() + self.state, digest_size=DIGEST_BYTES).digest()


order_of: Final = of_json(ImportOrder, InvalidRequest, "invalid import request")


def _check_absent(live: LiveDocument | None, order: ImportOrder) -> None:
    if live is None:
        return
    if live.instance is None:
        if live.epoch and order.state in TOMBSTONES:
            raise DocumentExists(f"{live.id} was already deleted", same="yes")
        return
    if order.state == RETIRED:
        raise DocumentExists(f"{live.id} is a retired key, but a document has taken it here: check who created that")
    if order.state == DELETED:
        raise DocumentExists(f"{live.id} was deleted with failed commands, but exists here, and was left unchanged")
    if live.imported == order.digest or (live.code_hash.hex() == order.code and live.instance.dump() == order.state):
        raise DocumentExists(f"{live.id} was already imported", same="yes")
    raise DocumentExists(f"{live.id} already exists with different content, and was left unchanged")


# -- the leader ------------------------------------------------------------------------------------------------------------


def check_order(
    document: DocumentId, live: LiveDocument | None, payload: bytes, metadata: MetadataCache, programs: ProgramCache
) -> tuple[bytes, bytes]:
    """Validate an import before it is logged, and return its code hash and payload.

    Raises InvalidRequest, TooLarge, DocumentExists or CodeMissing.
    """
    order = order_of(payload)
    if not 0 <= order.index <= INDEX_MAX:
        raise InvalidRequest(f"the index must be between 0 and {INDEX_MAX}")
    check_size(order.state)
    if order.failed:
        if not RULES[metadata.log_version].awaits_failures:
            raise InvalidRequest("cannot import failed commands during an upgrade; run: moot node finish-upgrade")
        _check_failures(order)
    elif order.state == DELETED:
        raise InvalidRequest("a deleted document is imported only for its failed commands, and this one has none")

    if order.state in TOMBSTONES:
        if metadata.current.protocol < RETIRED_PROTOCOL_VERSION:
            raise InvalidRequest("cannot import a retired key during an upgrade; run: moot node finish-upgrade")
        _check_absent(live, order)
        latest = metadata.code_for(*document)
        return latest, msgspec.json.encode(ImportOrder(0, latest.hex(), order.state, failed=order.failed))

    space = metadata.find_space(document.space)
    code_hash = None
    if space:
        code_hash = next((each.code_hash for each in space.all_deployments if each.code_hash.hex() == order.code), None)
    if code_hash is None:  # the requesting node verified it, so this one is lagging
        raise CodeMissing(f"this node does not know yet that the code of {document} is deployed")

    order = msgspec.structs.replace(order, state=adopt_state(programs.get(code_hash), document, order.state))
    _check_absent(live, order)
    return code_hash, msgspec.json.encode(order)


def _check_failures(order: ImportOrder) -> None:
    """Raise InvalidRequest unless the exported document could have these failed commands."""
    failed = order.failed
    try:
        if failed.kept and order.state in TOMBSTONES:
            raise InvalidRequest("a deleted document only counts them")
        if failed.size_bytes > KEPT_BYTES_MAX:
            raise InvalidRequest(f"they exceed {KEPT_BYTES_MAX} bytes")
        indexes = [0, *[each.position[1] for each in failed.kept], order.index + 1]
        if any(earlier >= later for earlier, later in pairwise(indexes)):
            raise InvalidRequest("their positions are out of order")
        numbers = [each.time_ms for each in failed.kept]
        if failed.dropped is not None:
            numbers += [failed.dropped.time_ms, failed.dropped.count]
        if not all(0 < number <= EPOCH_MS_MAX for number in numbers):
            raise InvalidRequest("a time or count is out of range")
        for each in failed.kept:
            check_foreign(each.call)
    except RejectedError as error:
        raise InvalidRequest(f"invalid failed commands: {error.message}") from None


def check_size(state: bytes) -> None:
    """Raise TooLarge if a state is too large to import."""
    if len(state) > STATE_BYTES_MAX:
        raise TooLarge(f"cannot import a state of {len(state)} bytes: the limit is {STATE_BYTES_MAX}")


def uploads_of(payload: bytes) -> list[tuple[str, int, str]]:
    """Return the hash, size and upload ID of each large file of an import. Raises UploadLost if one has no upload.

    A hash alone does not suffice, because it would give access to the file of another space.
    """
    order = order_of(payload)
    files = files_of(order.state)
    if files.keys() - order.uploads.keys():
        raise UploadLost("the document references a file that was not uploaded")
    return [(hash, size, order.uploads[hash]) for hash, size in files.items()]


# -- apply -----------------------------------------------------------------------------------------------------------------


def check(live: LiveDocument, run: Run) -> None:
    """Raise DocumentExists if the document exists, or if a tombstone is imported where one exists."""
    if live.epoch:
        _check_absent(live, order_of(run.payload))


def run(live: LiveDocument, run: Run) -> Outcome:
    """Create the document or the tombstone. The command takes the index after the exported position."""
    order = order_of(run.payload)
    if order.state in TOMBSTONES:
        live.epoch = live.next_epoch
        live.index = 0
        live.code_hash = run.command.code_hash
        if order.state == RETIRED:
            live.imported = RETIRED
        else:
            live.ended_ms = run.now_ms
        _adopt_failures(live, order.failed)
        return Outcome(Code.OK, b"null")

    program = run.program(run.command.code_hash)
    begin_incarnation(live, run, program, program.load(live.id, order.state), order.index)
    live.imported = order.digest
    live.frozen = FREEZE_AFTER_POISON if order.frozen else ""
    _adopt_failures(live, order.failed)
    if RULES[run.semantics].holds_imports and live.due_ms is not None and live.due_ms <= run.now_ms:
        live.overdue_ms = run.now_ms
    return Outcome(Code.OK, b"null", writes=live.imported)


def _adopt_failures(live: LiveDocument, failed: FailedCommands) -> None:
    """Move the exported failures to the new epoch. The count joins that of a tombstone, at the position of the import."""
    if not (failed or live.failed.kept):
        return
    kept = tuple(msgspec.structs.replace(each, position=(live.epoch, each.position[1])) for each in failed.kept)
    live.failed = FailedCommands(kept, live.failed.dropped)
    if (dropped := failed.dropped) is not None:
        live.failed = live.failed.add_dropped((live.epoch, live.index + 1), dropped.time_ms, dropped.count)
