"""Looks up the operations that a document has already run, whose original responses take precedence over any rejection."""

from __future__ import annotations

from cluster.documents.runtime import Code
from cluster.foundation.session.identity import IDENTITY_BYTES, is_gateway_session
from cluster.foundation.session.operations import Operation
from cluster.foundation.session.table import Answer, SessionDecision
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache


def find_duplicate(
    cache: DocumentCache, operation: Operation
) -> tuple[LiveDocument, SessionDecision, Answer | None, int] | None:
    """Return the document and its session table's decision on this operation, or None if it has not run before."""
    if len(operation.session) != IDENTITY_BYTES and not is_gateway_session(operation.session):
        return None
    live = cache.find(operation.space, operation.key)
    if live is None:
        return None
    decision, stored, expected = live.sessions.judge(operation.session, operation.sequence, b"")
    if stored is None and decision not in (SessionDecision.UNKNOWN, SessionDecision.FORGOTTEN):
        return None
    return live, decision, stored, expected


def has_run(cache: DocumentCache, operation: Operation) -> bool:
    """Return whether the document has already run this operation, in which case the original response must be returned."""
    remembered = find_duplicate(cache, operation)
    return remembered is not None and remembered[2] is not None and remembered[2].code != Code.DENIED
