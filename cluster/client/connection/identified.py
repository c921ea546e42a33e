"""Repeats `identify` with each new token, so that the roles that documents derive from a login do not expire."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.errors import Applied
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.client_events import Intent
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import DocumentId

logger = logging.getLogger(__name__)

IDENTIFIED_MAX: Final = 100
"""The number of documents that get each new token's claims. Every renewal logs a command in each."""

Submit = Callable[[Intent], asyncio.Future[Reply]]


class IdentifiedDocuments:
    """The documents to which one user has most recently identified."""

    def __init__(self) -> None:
        self._documents: list[DocumentId] = []
        self._expires_ms = 0

    def identify(self, submit: Submit, document: DocumentId, payload: bytes = b"") -> asyncio.Future[Reply]:
        """Send the message, and remember the document unless it rejects the message. Only a repeat has no payload."""
        # The session treats it like a read: it has no sequence number, and is safe to retry.
        reply = submit(Intent(0, Kind.READ.value, document.space, document.key, IDENTIFY_CHANNEL, payload))
        reply.add_done_callback(partial(self._forget_if_rejected, document, is_repeat=not payload))
        others = [each for each in self._documents if each != document]
        self._documents = [*others, document][-IDENTIFIED_MAX:]
        return reply

    def repeat(self, submit: Submit, expires_ms: int) -> None:
        """Identify again if the token that the gateway has just accepted, which has this expiry, is a new one."""
        before = self._expires_ms
        self._expires_ms = expires_ms
        if before not in (0, expires_ms):
            for document in self._documents:
                self.identify(submit, document)

    def _forget_if_rejected(self, document: DocumentId, reply: asyncio.Future[Reply], *, is_repeat: bool) -> None:
        if reply.cancelled():
            return
        failure = reply.result().failure
        if failure is not None and not failure.retryable and failure.applied != Applied.UNKNOWN.value:
            self._documents = [each for each in self._documents if each != document]
            if is_repeat:
                logger.warning("cannot identify to %s with the new token: %s", document, failure.message)
