"""Repeats `identify` with each new token, so that the roles that documents derive from a login do not expire."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.errors import Applied
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.client import Intent
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import DocumentId

logger = logging.getLogger(__name__)

IDENTIFIED_MAX: Final = 100
"""The number of documents that get each new token's claims. Every renewal logs a command in each."""

Submit = Callable[[Intent], asyncio.Future[Reply]]


class IdentifiedDocuments:
    """The documents to which one user has most recently identified."""

    def __init__(self) -> None:
        self._epochs: dict[DocumentId, int] = {}
        """Each document's epoch, oldest call first. Repeats are pinned to it, so they never recreate a deleted document."""
        self._expires_ms = 0

    def identify(self, submit: Submit, document: DocumentId, payload: bytes) -> asyncio.Future[Reply]:
        """Send the message, and remember the document unless it rejects the message."""
        reply = self._send(submit, document, payload, 0)
        self._epochs[document] = self._epochs.pop(document, 0)
        if len(self._epochs) > IDENTIFIED_MAX:
            del self._epochs[next(iter(self._epochs))]
        return reply

    def repeat(self, submit: Submit, expires_ms: int) -> None:
        """Identify again if the token that the gateway has just accepted, which has this expiry, is a new one."""
        before, self._expires_ms = self._expires_ms, expires_ms
        if before not in (0, expires_ms):
            for document, epoch in self._epochs.items():
                self._send(submit, document, b"{}", epoch)

    def _send(self, submit: Submit, document: DocumentId, payload: bytes, pin: int) -> asyncio.Future[Reply]:
        reply = submit(Intent(0, Kind.SEND.value, document.space, document.key, IDENTIFY_CHANNEL, payload, epoch=pin))
        reply.add_done_callback(partial(self._record, document, pin))
        return reply

    def _record(self, document: DocumentId, pin: int, reply: asyncio.Future[Reply]) -> None:
        if reply.cancelled() or document not in self._epochs:
            return
        failure = reply.result().failure
        if failure is None:
            self._epochs[document] = reply.result().epoch
        elif not failure.retryable and failure.applied != Applied.UNKNOWN.value:
            del self._epochs[document]
            if pin:  # otherwise the caller gets the error
                logger.warning("cannot identify to %s with the new token: %s", document, failure.message)
