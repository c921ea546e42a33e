"""Keeps what a document is from those whom its gate refuses, and has an audit line for each refusal. For secure clusters.

Everything that a caller has goes over streams of the backend. So this backend stands before the node's own, and sees the
failures of unary calls, sessions, watches and HTTP requests alike.

Invariants
- A caller whom the gate refuses gets the same failure as for a document that was deleted or never created. Operators and
  owners of the space get the true one.
- Whoever was let in is told why that ends.
- Callers without an account do not decide what is traced: they could crowd out the spans of others, or hide their own.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from cluster.access import Role
from cluster.errors import AskClosed, DocumentDeleted, DocumentFrozen, PermissionDenied, UnknownChannel, UnknownDocument
from cluster.gateway import audit
from cluster.gateway.backend import Backend, Deliver, Stream
from cluster.gateway.calls import Identity
from cluster.gateway.token_identity import TokenIdentity
from cluster.ids import Principal
from cluster.session.failures import failure_of
from cluster.session.operations import Delta, Failure, Kind, Operation, Reply

ABSENT: Final = Failure(UnknownDocument.reason, "there is no such document, or it does not admit you", False, "no")
NO_TALLY: Final = Failure(UnknownDocument.reason, "there is no such document or tally, or it does not admit you", False, "no")
"""For additions. Several are one message, and whether a document has the tally is found before its gate is asked."""
NOT_ASKED: Final = failure_of(AskClosed())
"""For answers. Those who are asked may be strangers to the document, so they cannot expect to know whether it exists."""

_SHOW_A_DOCUMENT: Final = frozenset(error.reason for error in (PermissionDenied, UnknownDocument, DocumentDeleted))
_TOLD: Final = {
    Kind.ADD: (_SHOW_A_DOCUMENT | {UnknownChannel.reason, DocumentFrozen.reason}, NO_TALLY),
    Kind.ANSWER: (_SHOW_A_DOCUMENT | {AskClosed.reason}, NOT_ASKED),
}
"""By the kind of the operation: the reasons that would show a document, and what strangers are told in their place."""

Asked = tuple[int, str, str, str]
"""Of an operation: its kind, space, key and principal."""


def discreet(backend: Backend, identity: Identity) -> Backend:
    """What every port for clients serves. In a plain cluster everybody is an operator, and nothing is hidden."""
    return RedactingBackend(backend, identity) if isinstance(identity, TokenIdentity) else backend


class RedactingBackend:
    """See `Backend`."""

    def __init__(self, backend: Backend, identity: TokenIdentity) -> None:
        self._backend = backend
        self._access = identity.access
        self.is_anyone = identity.is_anyone

    def open(self, deliver: Deliver, principal: str = "") -> Stream:
        """See `Backend`."""
        return _RedactingStream(self, self._backend, deliver)

    @property
    def parts(self) -> Sequence[int]:
        """See `Backend`."""
        return self._backend.parts

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        """See `Backend`. These calls have checks and lines of their own."""
        return await self._backend.admin(method, request, principal, node)

    @property
    def ready(self) -> bool:
        """See `Backend`."""
        return self._backend.ready

    def told(self, asked: Asked, failure: Failure) -> Failure:
        """What the caller may know of a failure."""
        kind, space, key, who = asked
        if failure.reason == PermissionDenied.reason:
            audit.refused(who, Kind(kind).name.capitalize(), f"{space}/{key}" if key else space)
        if "by" in failure.details or not key:  # the gate has let the caller in, or none was asked
            return failure
        reasons, told = _TOLD.get(Kind(kind), (_SHOW_A_DOCUMENT, ABSENT))
        if failure.reason not in reasons or self._access().allows(Principal.parse(who), Role.OWNER, space):
            return failure
        return replace(told, applied=failure.applied)


class _RedactingStream:
    """A stream of the node whose failures are looked at."""

    def __init__(self, discreet: RedactingBackend, backend: Backend, deliver: Deliver) -> None:
        self._discreet = discreet
        self._asked: dict[int, Asked] = {}
        """The operations that wait for their reply."""
        self._deliver = deliver
        self._stream = stream = backend.open(self._answered)
        self._parents: Mapping[int, str] = {}
        """What callers say of the traces of the next operations."""
        self.follow = None if stream.follow is None else self._follow
        self.submit_to = stream.submit_to
        self.grant = stream.grant
        self.connection = stream.connection
        self.close = stream.close

    def submit(self, operations: list[Operation]) -> None:
        """See `Stream`."""
        self._asked.update([(each.id, (each.kind, each.space, each.key, each.principal)) for each in operations])
        if self._parents and self._stream.follow is not None:
            parents, self._parents = self._parents, {}
            heard = [each.id for each in operations if each.id in parents and not self._discreet.is_anyone(each.principal)]
            self._stream.follow({operation: parents[operation] for operation in heard})
        self._stream.submit(operations)

    def _follow(self, parents: Mapping[int, str]) -> None:
        self._parents = parents

    def _answered(self, batch: list[Reply | Delta]) -> None:
        take = self._asked.pop
        for event in batch:
            if type(event) is Reply:
                asked = take(event.id, None)
                if event.failure is not None and asked is not None:
                    told = self._discreet.told(asked, event.failure)
                    if told is not event.failure:
                        event.failure, event.payload = told, b""
                        event.epoch = event.index = 0
        self._deliver(batch)
