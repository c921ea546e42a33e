"""Checks the responses that clients receive.

Each write is acknowledged once and in order. A read reflects every write that was acknowledged before it began. Positions never
decrease, each position has one content, and a viewer sees only the data that it is allowed to see.

Every response carries a position, so no search is needed: a read that begins after a response must return that position or a
later one. The robustness tests of etcd compare revisions in the same way. `ledgers` also searches for a linearization, without
using positions.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers import balances
from chaos.checkers.checker import Checker
from chaos.checkers.history import NOWHERE, Call, Name, Revision
from chaos.checkers.violation import Violation
from chaos.plans.operations import RANDOM_SPACE, WASM_SPACES
from cluster.errors import BalanceExhausted, DocumentSuspended, Overloaded
from cluster.foundation.session.client_events import OVERLOADED_MS, Settings
from cluster.foundation.session.operations import Consistency, Failure, Kind

if TYPE_CHECKING:
    from chaos.sim.world import World

_WRITES = (Kind.CREATE, Kind.SEND, Kind.DELETE)
_OPERATOR = frozenset(
    ("STORAGE_ERROR", "STORAGE_DAMAGED", "APPLY_HALTED", "LOG_LOST", "INTERNAL", "HANDLER_FAILED", "POISONED")
)
"""Error reasons that concern only operators and must never reach a client."""
_FAIL = (RANDOM_SPACE, balances.SPACE, *WASM_SPACES)
"""Spaces in which some handlers fail on purpose. `SimulatedNode` checks that no other handler fails."""
PAUSE_MS_MAX = Settings().backoff_max_ms * 1.5
"""A session's longest backoff between two attempts, including jitter, unless the server requests a longer one."""
_BEFORE_THE_LOG = frozenset(("UNKNOWN_DOCUMENT", "DOCUMENT_DELETED", "DOCUMENT_EXISTS", "UNKNOWN_CHANNEL"))
_TEMPORARY = frozenset((BalanceExhausted.reason, DocumentSuspended.reason))
"""Rejections that consume no sequence number, and that a delayed attempt of the same write may escape."""


class ResponseChecker(Checker):
    """A checker that uses the positions in responses to verify exactly-once writes, write order and read consistency.

    views: the first view received for each combination of document, position, principal and request.
    acked: the call that was acknowledged at each position.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.views: dict[tuple[Name, Revision, str, bytes], Any] = {}
        self.acked: dict[tuple[Name, Revision], Call] = {}
        self._last_ack: dict[tuple[str, Name], Call] = {}

    def answered(self, call: Call) -> None:
        assert call.reply is not None
        failure = call.reply.failure
        if failure is not None:
            self._refused(call, failure.reason)
        elif call.kind is Kind.READ:
            self._read(call)
        elif call.kind in _WRITES:
            self._acked(call)

    def _refused(self, call: Call, reason: str) -> None:
        meant = reason == "HANDLER_FAILED" and call.name[0] in _FAIL and call.kind is Kind.SEND
        if reason in _OPERATOR and not meant:
            raise Violation("answers", f"a client received the unexpected error {reason}: {call}")
        if reason == "KEY_REUSED":
            raise Violation("answers", f"an identical retry was rejected with {reason}: {call}")
        if reason == "OUTCOME_UNKNOWN" and not call.unary and not call.gave_up and not self._may_be_forgotten(call):
            raise Violation("exactly once", f"the document evicted a session although its session table is not full: {call}")
        assert call.reply is not None
        failure = call.reply.failure
        if failure is not None and failure.retryable and not (call.unary or call.gave_up or _found_no_room(call, failure)):
            raise Violation("answers", f"a session failed an operation that it could have retried: {call}")
        seen = call.own_floor if call.consistency is Consistency.AT_LEAST else call.floor
        if reason == "UNKNOWN_DOCUMENT" and seen[0] > 0:
            raise Violation("linearizability", f"a document that was observed at {seen} is reported as never created: {call}")
        if reason == "DOCUMENT_DELETED" and not self._deletions_max(call.name):
            raise Violation("linearizability", f"a document is reported as deleted, but no client deleted it: {call}")

    def _deletions_max(self, name: Name) -> float:
        """How often a document may have been deleted. An author's documents can also expire or delete themselves."""
        if self.world.scenario.authored is not None:
            return math.inf
        return sum(other.kind is Kind.DELETE and other.name == name for other in self.world.history.calls)

    def _may_be_forgotten(self, call: Call) -> bool:
        """Whether the outcome of a session's write may legitimately be unknown.

        It may if more sessions use the document than its session table holds, or if an earlier write was rejected before it
        reached the log and left a gap in the sequence. A rejection for an exhausted balance or a suspension qualifies only if a
        lost attempt of the rejected write may still take that sequence number.
        """
        if self.world.commands.crowded(call.name):
            return True
        others = [
            other
            for other in self.world.history.calls
            if other.client == call.client and other.name == call.name and not other.unary
        ]
        if any(other.gave_up for other in others):
            return True  # such a rejection may have arrived after the client timed out
        return any(map(_leaves_number_open, others))

    def _acked(self, call: Call) -> None:
        place = call.place
        self.reached(call.name, place, call)
        if call.kind is Kind.CREATE:
            self._recreated(call)
        other = self.acked.setdefault((call.name, place), call)
        if other is not call:
            raise Violation("exactly once", f"two calls were acknowledged at the same position {place}: {other} and {call}")
        if call.unary:
            return
        before = self._last_ack.get((call.client, call.name))
        if before is not None and before.number < call.number and before.place >= place:
            raise Violation(
                "order",
                f"session order is violated: {call} was acknowledged at {place}, which is not after the earlier call {before}",
            )
        if before is None or before.number < call.number:
            self._last_ack[(call.client, call.name)] = call

    def _recreated(self, call: Call) -> None:
        """Check that a document was deleted before it was created again."""
        epoch = call.place[0]
        ends = self._deletions_max(call.name)
        if epoch > 1 + ends:
            raise Violation("answers", f"a document was created in epoch {epoch} after only {ends} deletions: {call}")

    def _read(self, call: Call) -> None:
        place = call.place
        if call.consistency is Consistency.LINEARIZABLE and place < call.floor:
            raise Violation(
                "linearizability",
                f"stale read: it began after {call.floor} was acknowledged, but was served at {place}: {call}",
            )
        if not call.unary and place < call.own_floor:
            raise Violation(
                "monotonic reads",
                f"non-monotonic read: the client had observed {call.own_floor}, but was served at {place}: {call}",
            )
        assert call.reply is not None
        self.shown(call.name, place, call.client, msgspec.json.decode(call.reply.payload), asked=call.payload)

    def reached(self, name: Name, place: Revision, response: object) -> None:
        """Check that a position that a client sees is committed: some replica has reached it."""
        newest = self.world.replicas.newest.get(name, NOWHERE)
        if place > newest:
            raise Violation(
                "ahead of commit",
                f"a client observed {name} at {place}, but no replica has applied more than {newest}: {response}",
            )

    def shown(self, name: Name, place: Revision, viewer: str, view: Any, asked: bytes = b"") -> None:
        """Check that a viewer sees the same content at this position as before.

        asked: the HTTP request, or empty for the view.
        """
        self.reached(name, place, viewer)
        if self.world.divergences.differs(name, place[0]):
            return
        principal = self.world.principals[viewer]
        if name[0] == "chat" and self.world.scenario.authored is None:
            self._private(name, place, principal, view)
        if (plan := self.world.scenario.authored) is not None and plan.has_remote_policies(name[0]):
            view = None if asked else plan.public_part(name[0], view)
        first = self.views.setdefault((name, place, principal, asked), view)
        if first != view:
            raise Violation(
                "equal views",
                f"{viewer} ({principal}) received {view} for {name} at {place}, "
                f"but an earlier view of that position was {first}",
            )

    def _private(self, name: Name, place: Revision, principal: str, view: Any) -> None:
        """Check that only members of a chat see its members and messages."""
        shown = sorted({"members", "messages"} & view.keys())
        if shown and principal not in view.get("members", ()):
            raise Violation(
                "privacy", f"{principal} is not a member of {'/'.join(name)} at {place}, but received its {shown}: {view}"
            )

    def finished(self) -> None:
        """Check that no position that a client has seen is lost."""
        final = self.world.final_places()
        for (name, place), call in self.acked.items():
            if place > final.get(name, (0, 0)):
                raise Violation(
                    "lost", f"lost write: acknowledged at {place}, but the document ends at {final.get(name)}: {call}"
                )
        for name, place in self.world.history.observed.items():
            if place > final.get(name, (0, 0)) and not self.world.divergences.undecided(name):
                raise Violation("lost", f"a client observed {name} at {place}, but the document ends at {final.get(name)}")


def _leaves_number_open(call: Call) -> bool:
    """Whether a write's rejection may have left a gap in its session's sequence, making later outcomes unknown."""
    failure = None if call.reply is None else call.reply.failure
    if failure is None:
        return False
    return failure.reason in _BEFORE_THE_LOG or (failure.reason in _TEMPORARY and call.in_doubt)


def _found_no_room(call: Call, failure: Failure) -> bool:
    """Whether a session may report overload, because its next attempt would come after its retry deadline."""
    if failure.reason != Overloaded.reason:
        return False
    assert call.ended_ms is not None, "it was refused"
    again_ms = call.ended_ms + max(failure.retry_after_ms, PAUSE_MS_MAX)
    return again_ms >= call.began_ms + OVERLOADED_MS
