"""Finds the deletions and erasures that a fork, restore or import would undo, from what the shards store about each key.

A purge leaves a marker only of an erased key, and only the newest markers are kept. In a space that has had a purge, a state's
missing document may therefore have been erased.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from cluster.errors import Unavailable
from cluster.foundation.consent import Effect, EffectKind
from cluster.foundation.payloads import Payload
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, Position
from cluster.node.admin.context import AdminContext
from cluster.node.core.clients.listings import owns_space
from cluster.node.system_document import send_until_answered
from cluster.shard.model.decoders import of_json
from cluster.shard.reads.export_pages import KeyStatus, Status, StatusPage

status_page_of: Final = of_json(StatusPage, Unavailable, "cannot decode the page from the shard's leader")
_ERASED: Final = Effect(EffectKind.ERASED, "an erased document comes back")
_MAYBE_ERASED: Final = Effect(EffectKind.ERASED, "the document may have been erased, because the space has purged keys")


def status_request(number: int, document: DocumentId, principal: str, more_keys: Sequence[str] = ()) -> Operation:
    """Build the operation that asks for the status of a key, and of further keys of its shard."""
    operation = Operation(number, Kind.EXPORT, *document, principal)
    operation.wants_status = 1
    if more_keys:
        operation.more_keys = msgspec.json.encode(more_keys)
    return operation


def statuses_in(payload: Payload) -> list[KeyStatus]:
    """Return the statuses in the reply to a `status_request`. The first is that of its document, and may be unknown."""
    statuses = status_page_of(payload).documents if payload else []
    return statuses or [KeyStatus("")]


async def fetch_status(context: AdminContext, document: DocumentId, principal: str) -> KeyStatus:
    """Return the status of a key from its shard's leader. Raises ClusterError."""
    reply = await send_until_answered(context.ask, status_request(1, document, principal), keyed=False)
    return statuses_in(reply.payload)[0]


def wall_ms(context: AdminContext) -> int:
    """Return this node's wall clock, by which a plan finds overdue alarms."""
    core = context.core.context
    return core.clocks.wall_ms(core.now_ms)


def may_consult(context: AdminContext, space: str, principal: str) -> bool:
    """Return whether a space exists, and a plan may show this caller what it knows about the space's documents."""
    metadata = context.core.metadata
    return metadata.find_space(space) is not None and owns_space(metadata, space, principal)


def creation_effects(status: KeyStatus) -> list[Effect]:
    """Return the effects of creating a document under a key, from any data."""
    if status.status is Status.DELETED:
        return [Effect(EffectKind.DELETED, "a deleted document is created again")]
    if status.status is Status.ERASED:
        return [_ERASED]
    return [_MAYBE_ERASED] if status.may_be_erased else []


def origin_effects(origin: KeyStatus, taken_at: Position) -> list[Effect]:
    """Return the effects of copying the state that a document had at a position, in this cluster or in another."""
    if origin.status is Status.ERASED:
        return [_ERASED]
    if origin.erased_at is not None:
        epoch, index = origin.erased_at
        is_later = index <= taken_at.index or epoch < taken_at.epoch <= origin.epoch
        return [] if is_later else [Effect(EffectKind.ERASED, "a state from an erased history comes back")]
    return [_MAYBE_ERASED] if origin.may_be_purged or origin.may_be_erased else []
