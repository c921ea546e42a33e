"""Serves other shards' queries about the outbox items that documents send. See `cluster.shard.model.outbox_queries`."""

from __future__ import annotations

from cluster.errors import DocumentFrozen, UnknownDocument
from cluster.foundation.payloads import Stateless, Unredacted
from cluster.foundation.session.operations import Operation, Reply
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, LiveDocument
from cluster.shard.model.entries import sender_in
from cluster.shard.model.outbox_queries import HEARD_CHANNEL, DedupState, TargetStatus, decode_question, encode


def answer(live: LiveDocument | None, operation: Operation) -> Reply:
    """Reply to a query from a document's applied state. `live` is None if the document never existed.

    Raises UnknownDocument, DocumentFrozen or InvalidRequest.
    """
    if operation.channel == HEARD_CHANNEL:
        _check_not_frozen(live)
        return Reply(operation.id, payload=Unredacted(encode(_memory(live, operation))))
    question = decode_question(operation.payload)
    is_sent = live is not None and live.has_sent(question.item)
    if is_sent or (live is not None and live.frozen == FREEZE_AFTER_DIVERGENCE):
        _check_not_frozen(live)  # any other freeze leaves a complete message complete, and must not delay its target
    return Reply(operation.id, payload=Stateless(b"true" if is_sent else b"false"))


def _check_not_frozen(live: LiveDocument | None) -> None:
    if live is not None and live.frozen and live.alive:  # an isolation can also freeze a nonexistent document
        raise DocumentFrozen(f"{live.id} is frozen: {live.frozen}", why=live.frozen)


def _memory(live: LiveDocument | None, operation: Operation) -> DedupState:
    if live is None or not live.epoch:
        if operation.payload:  # the error triggers creation on first use, if the class requests it
            raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
        return DedupState(TargetStatus.NEVER, (0, 0))
    standing = TargetStatus.ALIVE if live.alive else TargetStatus.DELETED
    if live.heard is None:
        return DedupState(standing, (live.epoch, 0))
    fence = (live.epoch, live.heard.forgets)
    last = live.heard.last(sender_in(operation.principal))
    return DedupState(standing, fence) if last is None else DedupState(standing, fence, last.item, last.code, last.answer)
