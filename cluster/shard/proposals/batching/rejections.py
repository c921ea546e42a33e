"""Decides the final reply to an operation that the batcher has left out of the log as invalid.

A rejection promises the client that nothing happened. A deposed leader may be unaware of the document, of its newer code, or of
an earlier attempt that ran. Non-retryable rejections are therefore sent only after leadership is confirmed.

An operation that is rejected here was never logged, so it consumes no sequence number.
"""

from __future__ import annotations

from cluster.documents.runtime import ADDED_CHANNEL, Code
from cluster.errors import (
    AskClosed,
    ClusterError,
    DocumentDeleted,
    DocumentFrozen,
    DocumentSuspended,
    InvalidPayload,
    PermissionDenied,
    StorageDamaged,
    StorageError,
    UnknownDocument,
    UnknownFailure,
    UploadLost,
)
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.foundation.session.table import Answer, SessionDecision
from cluster.ids import Principal
from cluster.shard.apply.answers import answers_of, of_stranger, reply_to_decision
from cluster.shard.apply.kinds import ASKED
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.failures import settle_reads
from cluster.shard.model.link_freshness import Unconfirmed, Undecided
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.batching.builder import CommandBuilder, NothingToLog
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.batching.duplicates import find_duplicate
from cluster.shard.refusals import failure_for_clients

_SEND = Kind.SEND.value


def final_rejection(builder: CommandBuilder, shared: BatcherDependencies, damage: Damage, operation: Operation) -> Reply | None:
    """Return the reply to an operation in `BatchResult.refused`, or None if the operation has become valid.

    The caller must have confirmed that no newer leader existed when the operation arrived. An operation that was logged
    earlier may be invalid now, for example under newer code. It receives its original response again.
    """
    try:
        builder.metadata.check_not_deleted(operation.space)  # not even a stored response is revealed
        try:
            builder.build(operation)
        except Undecided:
            return None  # it waits when it is submitted again
        except NothingToLog:
            if operation.kind != _SEND:
                return Reply(operation.id)
            live = builder.find(operation)
            if live is None:
                return Reply(operation.id)
            result = answers_of(live).redact(operation.channel, operation.payload, Code.OK, b"null")
            return Reply(operation.id, live.epoch, live.index, result)
        except StorageError:
            raise
        except ClusterError as error:
            visible_error = _for_strangers(builder, shared, operation, error)
            return _answered_before(builder, operation, error) or Reply(operation.id, 0, 0, b"", failure_of(visible_error))
    except StorageDamaged as error:
        damage.unreadable = error.message
        return Reply(operation.id, failure=failure_for_clients(error))
    except StorageError:
        raise  # the storage engine failed, so the node must stop
    except ClusterError as error:  # the document may hold the original response, but cannot be loaded now
        return Reply(operation.id, 0, 0, b"", failure_of(error))
    return None


def _answered_before(builder: CommandBuilder, operation: Operation, error: ClusterError) -> Reply | None:
    remembered = find_duplicate(builder.cache, operation)
    if remembered is None:
        return None
    live, decision, stored, expected = remembered
    if stored is not None and not _may_be_new(error, stored) and _same_code(builder, operation, live, stored):
        return None  # the code is unchanged, so the stored response belongs to a different message
    if stored is not None:
        decision = SessionDecision.REPEAT
    return reply_to_decision(operation.id, ASKED[operation.kind], operation, live, decision, stored, expected)


def _same_code(builder: CommandBuilder, operation: Operation, live: LiveDocument, stored: Answer) -> bool:
    """Return whether an operation was validated against the same code that produced a stored response."""
    if stored.epoch != live.epoch or stored.index <= live.upgraded_index:
        return False
    if not live.epoch:
        return operation.kind != Kind.CREATE  # the code that refused the first creation is not recorded
    if not stored.digest:
        return False
    if operation.kind == Kind.CREATE:
        return live.code_hash == builder.upgrades.code_for(operation.space, operation.key)
    if live.alive:
        return live.id not in builder.upgrades.in_flight
    return live.code_hash == (builder.creations.code_hashes.get(live.id) or builder.metadata.code_for(*live.id))


def _for_strangers(
    builder: CommandBuilder, shared: BatcherDependencies, operation: Operation, error: ClusterError
) -> ClusterError:
    """Return the error that the sender is allowed to see.

    A validation error would reveal the document's existence to a client that the document does not admit.
    """
    if (
        operation.kind == Kind.ANSWER
        and isinstance(error, InvalidPayload | DocumentSuspended)
        and not builder.is_asked(operation)
    ):
        return AskClosed(f"this document has no open ask for {operation.principal}")
    is_gated = operation.kind == _SEND or (operation.kind == Kind.DELETE and isinstance(error, DocumentSuspended))
    if not is_gated or isinstance(error, (PermissionDenied, UnknownDocument, Unconfirmed)):
        return error
    name = (operation.space, operation.key)
    live = builder.cache.find(*name)
    if live is None or not live.epoch or operation.channel == ADDED_CHANNEL or name in builder.creations.code_hashes:
        return error
    if live.instance is None:
        return DocumentDeleted(f"{live.id} was deleted")
    denied = of_stranger(live, Principal.parse(operation.principal), operation.channel, operation.payload)
    settle_reads(shared.on_failure, shared.usage, live, None, builder.now_ms)  # a rejection is free
    return denied or error


def _may_be_new(error: ClusterError, stored: Answer) -> bool:
    """Return whether unchanged code can reject an operation with this error even though it was logged earlier.

    That happens if its upload has expired, the owners have lowered a limit, the document has been frozen, suspended or
    deleted, the operation has resolved the failure that it names, or the leader had left the access check to the gate at apply
    time.
    """
    if isinstance(error, PermissionDenied):
        return stored.code == Code.DENIED
    if isinstance(error, UploadLost | DocumentFrozen | DocumentSuspended | DocumentDeleted | UnknownFailure):
        return True
    return error.details.get("limit") in ("steps_max", "expansion_max")
