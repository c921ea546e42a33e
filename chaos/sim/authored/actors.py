"""The actors of an author's test, as clients of a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from chaos.authored.code import actor_of
from chaos.authored.payloads import answer_to, operation_of
from chaos.authored.steps import Step, Task, end, source_of
from chaos.authored.subject import Subject
from chaos.checkers.history import NOWHERE
from chaos.plans.operations import ScheduledOperation
from chaos.sim.authored.documents import Documents
from chaos.sim.clients import UnaryCall
from cluster.chaos.actor import Call
from cluster.documents.runtime import OpenAsk
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims, normalize_email
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId, Position, Principal
from cluster.router.auth.claims import NAMED_CLAIMS_MS
from cluster.simulate.document import raised_by

if TYPE_CHECKING:
    from chaos.sim.world import World


class ActorDriver:
    """The adapter between one actor and its simulated client. Implements `cluster.chaos.actor.Seat`.

    The actor takes one step at a time. A step that becomes due while the actor waits for a response is skipped.

    on_sent, on_ended: called with each call when it is sent, and when its outcome is known.
    """

    def __init__(
        self,
        world: World,
        number: int,
        subject: Subject,
        documents: Documents,
        on_sent: Callable[[Call], None],
        on_ended: Callable[[Call], None],
    ) -> None:
        self.actor = actor_of(subject.declaration, subject.declaration.actors[number], self)
        self.busy = False
        self._world = world
        self._number = number
        self._subject = subject
        self._documents = documents
        self._on_sent = on_sent
        self._on_ended = on_ended
        self._client = world.clients[number]
        self._entering: Step | None = None
        self._task: Task | None = None
        self._open_call: Call | None = None

    @property
    def client(self) -> str:
        """The name of the current client, which changes with each restart."""
        return self._client.name

    @property
    def _watch(self) -> int | None:
        return self._client.watching.get(self._subject.document)

    @property
    def view(self) -> Any:
        """See Seat."""
        return None if self._watch is None else self._world.watches.view_of(self.client, self._watch)

    @property
    def position(self) -> Position:
        """See Seat."""
        place = NOWHERE if self._watch is None else self._world.watches.place_of(self.client, self._watch)
        return Position(*place)

    @property
    def now(self) -> datetime:
        """See Seat."""
        return datetime.fromtimestamp(self._world.true_wall_ms / 1000, UTC)

    def asks(self, document: DocumentId | None) -> Sequence[OpenAsk]:
        """See Seat. An actor with a stale view gets none, because rules rely on both being consistent."""
        live = self._documents.newest(document or self._subject.document)
        if live is None or (self._subject.watched is not None and self.position < live.position):
            return []
        return self._documents.open_asks(live, Principal.parse(self.actor.who))

    def take(self, step: Step) -> None:
        """Start a step. An actor that lacks its view first opens a watch."""
        assert not self.busy, "an actor takes one step at a time"
        if self._subject.watched is None or self.view is not None:
            self._begin(step)
            return
        self._entering = step
        self._client.perform(self._work(self._subject.watched, Kind.WATCH))  # no effect if it waits for its first view

    def entered(self) -> None:
        """Start the pending step, now that the watch is open or the gate has denied it."""
        step = self._entering
        self._entering = None
        if step is not None:
            self.busy = True
            self._world.after(0.0, "call", self._begin, step)

    def _begin(self, step: Step) -> None:
        self.busy = True
        source = source_of(self._world.scenario.seed, step, "rules")
        self._task = Task(self._subject.test, self.actor, self._subject.declaration, source, self._ended)
        self._task.go_on()

    def _ended(self) -> None:
        self.busy = False

    def send(self, call: Call) -> None:
        """See Seat."""
        self._open_call = call
        self._on_sent(call)
        document = self._subject.target(call)
        work = self._work(document, *operation_of(call))
        if call.channel == IDENTIFY_CHANNEL:
            self._identify(document, **call.parameters)
        elif call.request or work.kind is Kind.ANSWER:  # sent outside the session
            self._world.after(0.0, "work", replace(work, unary=True))
        else:
            self._client.perform(work)

    def _identify(self, document: DocumentId, email: str, groups: list[str]) -> None:
        """Send claims as a gateway does. The run's history omits the call, because a leader may answer it without a command."""
        world = self._world
        claims = encode_claims(normalize_email(email), groups, world.true_wall_ms, world.true_wall_ms + NAMED_CLAIMS_MS)
        source = world.streams.named(f"authored/identify/{self._number}/{len(self.actor.calls)}")
        operation = Operation(0, Kind.SEND, *document, self.actor.who, IDENTIFY_CHANNEL, claims, source.randbytes(16))
        world.after(0.0, "call", UnaryCall(world, source, operation, self.answered).start)

    def leave(self) -> None:
        """See Seat."""
        self._client.perform(self._work(self._subject.document, Kind.UNWATCH))

    def _work(self, document: DocumentId, kind: Kind, channel: str = "", payload: bytes = b"") -> ScheduledOperation:
        return ScheduledOperation(self._world.now_ms, self._number, kind, *document, channel, payload)

    def answered(self, reply: Reply) -> None:
        """Complete the pending call. The rule resumes as soon as the client has processed the response."""
        call = self._open_call
        self._open_call = None
        assert call is not None, "only a call gets a reply"
        assert self._task is not None, "only a rule makes calls"
        if reply.failure is None:
            end(call, answer_to(call, reply.payload), None)
        else:
            end(call, None, raised_by(reply.failure, self._subject.refusals(self._subject.target(call))))
        self._on_ended(call)
        self._world.after(0.0, "call", self._task.go_on)
