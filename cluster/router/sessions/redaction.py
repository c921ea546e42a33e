"""In a secure cluster, hides a document's existence from callers that its gate denies, and audits each denial.

All client traffic passes through backend streams. A wrapper around the node's backend therefore sees the failures of unary
calls, sessions, watches and HTTP requests alike.

Invariants
- A caller that the gate denies gets the same failure as for a deleted or nonexistent document. Operators and the space's owners
  get the real failure.
- A caller that was admitted learns why its access ends.
- Anonymous callers cannot control trace sampling, because they could displace the spans of others or hide their own.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from cluster.errors import (
    AskClosed,
    DocumentDeleted,
    DocumentFrozen,
    DocumentSuspended,
    PermissionDenied,
    UnknownChannel,
    UnknownDocument,
)
from cluster.foundation.access import Role
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.ids import Principal
from cluster.router.auth import audit
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.backend import Backend, Deliver, Stream
from cluster.router.calls import Identity

ABSENT: Final = Failure(UnknownDocument.reason, "the document does not exist, or you do not have access to it", False, "no")
NO_TALLY: Final = Failure(
    UnknownDocument.reason, "the document or tally does not exist, or you do not have access", False, "no"
)
"""The failure for increments. They are coalesced into one message, and the tally is looked up before the gate runs."""
NOT_ASKED: Final = failure_of(AskClosed())
"""The failure for answers to asks. The addressee may have no access to the document, so its existence stays hidden."""

_SHOW_A_DOCUMENT: Final = frozenset(error.reason for error in (PermissionDenied, UnknownDocument, DocumentDeleted))
_REPLACEMENTS: Final = {
    Kind.ADD: (_SHOW_A_DOCUMENT | {UnknownChannel.reason, DocumentFrozen.reason, DocumentSuspended.reason}, NO_TALLY),
    Kind.ANSWER: (_SHOW_A_DOCUMENT | {AskClosed.reason}, NOT_ASKED),
}
"""By kind of operation: the reasons that would reveal a document, and the failure that replaces them."""

PendingOperation = tuple[int, str, str, str]
"""An operation's kind, space, key and principal."""


def with_redaction(backend: Backend, identity: Identity) -> Backend:
    """Wrap a backend for a client port. A plain cluster hides nothing, because every caller is an operator."""
    return RedactingBackend(backend, identity) if isinstance(identity, TokenIdentity) else backend


class RedactingBackend:
    """A `Backend` wrapper that hides the existence of documents from unauthorized callers.

    It also writes denied requests to the audit log.
    """

    def __init__(self, backend: Backend, identity: TokenIdentity) -> None:
        self._backend = backend
        self._access = identity.access
        self.is_anyone = identity.is_anyone

    def open(self, deliver: Deliver, principal: str = "") -> Stream:
        """Open a stream whose failures are redacted."""
        return _RedactingStream(self, self._backend, deliver)

    @property
    def parts(self) -> Sequence[int]:
        """The shards of the wrapped backend."""
        return self._backend.parts

    @property
    def protocol(self) -> int:
        """The peer version of the wrapped backend."""
        return self._backend.protocol

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        """Forward an admin call. Admin calls are authorized and audited separately."""
        return await self._backend.admin(method, request, principal, node)

    @property
    def ready(self) -> bool:
        """Whether the wrapped backend is ready."""
        return self._backend.ready

    def redact(self, pending: PendingOperation, failure: Failure) -> Failure:
        """Audit a denial, and return the failure that the caller may see."""
        kind, space, key, who = pending
        if failure.reason == PermissionDenied.reason:
            audit.log_denial(who, Kind(kind).name.capitalize(), f"{space}/{key}" if key else space)
        if "by" in failure.details or not key:  # the gate admitted the caller, or no gate was involved
            return failure
        reasons, replacement = _REPLACEMENTS.get(Kind(kind), (_SHOW_A_DOCUMENT, ABSENT))
        if failure.reason not in reasons or self._access().allows(Principal.parse(who), Role.OWNER, space):
            return failure
        return replace(replacement, applied=failure.applied)


class _RedactingStream:
    """A wrapper around a backend stream that redacts the failures in its replies."""

    def __init__(self, with_redaction: RedactingBackend, backend: Backend, deliver: Deliver) -> None:
        self._discreet = with_redaction
        self._asked: dict[int, PendingOperation] = {}
        """The operations that await a reply."""
        self._deliver = deliver
        self._stream = stream = backend.open(self._redact_batch)
        self._parents: Mapping[int, str] = {}
        """The `traceparent` of the next submitted operations, by operation ID."""
        self.follow = None if stream.follow is None else self._follow
        self.submit_to = stream.submit_to
        self.grant = stream.grant
        self.connection = stream.connection

    def close(self) -> None:
        """Close the stream, and drop the callbacks, which would form reference cycles."""
        self.follow = None
        self._stream.close()
        self._deliver = lambda batch: None

    def submit(self, operations: list[Operation]) -> None:
        """Record and forward operations, dropping the trace context of anonymous callers."""
        self._asked.update([(each.id, (each.kind, each.space, each.key, each.principal)) for each in operations])
        if self._parents and self._stream.follow is not None:
            parents = self._parents
            self._parents = {}
            traced_ids = [each.id for each in operations if each.id in parents and not self._discreet.is_anyone(each.principal)]
            self._stream.follow({operation: parents[operation] for operation in traced_ids})
        self._stream.submit(operations)

    def _follow(self, parents: Mapping[int, str]) -> None:
        self._parents = parents

    def _redact_batch(self, batch: list[Reply | Delta]) -> None:
        take = self._asked.pop
        for event in batch:
            if type(event) is Reply:
                pending = take(event.id, None)
                if event.failure is not None and pending is not None:
                    redacted = self._discreet.redact(pending, event.failure)
                    if redacted is not event.failure:
                        event.failure = redacted
                        event.payload = b""
                        event.epoch = event.index = 0
        self._deliver(batch)
