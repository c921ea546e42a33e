"""A step-by-step model of a network and a server, for testing session clients. The server uses the real session table."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import hypothesis.strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from cluster.foundation.session.client_events import (
    Connected,
    Disconnected,
    Intent,
    Received,
    StreamLimits,
    Submitted,
    TimerFired,
)
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.foundation.session.table import Answer, SessionDecision, SessionTable, payload_digest

KEYS = ("a", "b", "c")
FATES = ("run", "run", "run", "unavailable", "overloaded", "lost answer", "swallow")
OK, REFUSED = 0, 1
SESSIONS_MAX = 8
WINDOW = 4


@dataclass
class ServerDocument:
    """A model of a document: the real session table, and the executed writes in order."""

    table: SessionTable = field(default_factory=SessionTable)
    ran: list[bytes] = field(default_factory=list)
    index: int = 0


@dataclass
class Server:
    """A model server that executes the requests that it receives.

    late: copies that are still in flight after their connection has closed.
    """

    documents: dict[str, ServerDocument] = field(default_factory=lambda: {key: ServerDocument() for key in KEYS})
    late: deque[Operation] = field(default_factory=deque)

    def run(self, operation: Operation) -> Reply:
        if operation.payload.startswith(b"bad"):
            return Reply(operation.id, failure=Failure("INVALID_PAYLOAD", "bad", False, "no"))
        document = self.documents[operation.key]
        if operation.payload.startswith(b"absent"):
            # judged at apply by state, after the table: its number is not used up.
            decision, _, expected = document.table.judge(operation.session, operation.sequence, b"")
            if decision is SessionDecision.RUN:
                return Reply(operation.id, failure=Failure("UNKNOWN_DOCUMENT", "absent", False, "no"))
            return self.decision(operation, decision, None, expected)
        digest = payload_digest(operation.kind, operation.channel, operation.payload)
        decision, stored, expected = document.table.judge(operation.session, operation.sequence, digest)
        if decision is not SessionDecision.RUN:
            return self.decision(operation, decision, stored, expected)
        document.index += 1
        code = REFUSED if operation.payload.startswith(b"refuse") else OK
        if code == OK:
            document.ran.append(operation.payload)
        answer = Answer(operation.sequence, digest, code, operation.payload, 1, document.index)
        document.table.record(operation.session, operation.acked_through, [answer], WINDOW, SESSIONS_MAX, SESSIONS_MAX)
        return self.stored(operation, answer)

    def decision(self, operation: Operation, decision: SessionDecision, stored: Answer | None, expected: int) -> Reply:
        if decision is SessionDecision.REPEAT:
            assert stored is not None
            return self.stored(operation, stored)
        reason, retryable, applied = {
            SessionDecision.REUSED: ("KEY_REUSED", False, "no"),
            SessionDecision.GAP: ("SEQUENCE_GAP", True, "no"),
            SessionDecision.UNKNOWN: ("OUTCOME_UNKNOWN", False, "unknown"),
        }[decision]
        return Reply(operation.id, failure=Failure(reason, "", retryable, applied, 0, {"expected": str(expected)}))

    @staticmethod
    def stored(operation: Operation, answer: Answer) -> Reply:
        failure = None
        if answer.code == REFUSED:
            failure = Failure("HANDLER_REFUSED", "", False, "no", 0, {"name": "No"})
        return Reply(operation.id, answer.epoch, answer.index, answer.body, failure)

    def forget_sessions(self, key: str, make_session: Callable[[], bytes]) -> None:
        """Other clients push every session of this document out of its table."""
        table = self.documents[key].table
        for _ in range(SESSIONS_MAX):
            table.record(make_session(), 0, [Answer(1, b"", OK, b"", 1, 1)], WINDOW, SESSIONS_MAX, SESSIONS_MAX)


class ClientAgainstServer(RuleBasedStateMachine):
    """A state machine that explores the interactions of a client, a network and a server, one step at a time."""

    client: Any
    """A subclass makes it, with `session`, `queued` and `wake_at_ms`. Its `step` gives it an event."""

    def __init__(self) -> None:
        super().__init__()
        self.made = 0
        self.now_ms = 0.0
        self.server = Server()
        self.submitted: list[Intent] = []
        self.answers: dict[int, Reply] = {}

    def make_session(self) -> bytes:
        self.made += 1
        return new_identity(self.made, b"s" * 10)

    def drop(self, keep: bool) -> None:
        """The connection is gone; what was on its way to the server may still arrive there some time."""
        if keep:
            self.server.late.extend(self.to_server)
        self.to_server.clear()
        self.to_client.clear()
        self.connected = False

    @rule(key=st.sampled_from(KEYS), kind=st.sampled_from(["", "", "", "refuse", "bad", "absent"]), count=st.integers(1, 6))
    def submit(self, key: str, kind: str, count: int) -> None:
        intents = []
        for _ in range(count):
            ticket = len(self.submitted) + 1
            payload = f"{kind} {ticket}".strip().encode()
            intent = Intent(ticket, Kind.SEND.value, "text", key, "say", payload)
            self.submitted.append(intent)
            intents.append(intent)
        self.step(Submitted(intents))

    @precondition(lambda self: not self.connected)
    @rule()
    def dial(self) -> None:
        """A stream is opened, and the server has not answered yet."""
        self.dialled = self.client.session

    @precondition(lambda self: not self.connected)
    @rule()
    def connect(self) -> None:
        self.connected = True
        self.session, self.dialled = self.dialled or self.client.session, b""
        self.step(Connected(StreamLimits(operations_max=3, open_operations_max=64 + 6), self.session))

    @precondition(lambda self: self.to_server)
    @rule(fates=st.lists(st.sampled_from(FATES), min_size=1, max_size=8))
    def serve(self, fates: list[str]) -> None:
        """The server takes the next operations, each with a fate."""
        for fate in fates:
            if not self.to_server:
                return
            operation = self.to_server.popleft()
            if fate == "unavailable":
                self.to_client.append(Reply(operation.id, failure=Failure("UNAVAILABLE", "", True, "no")))
            elif fate == "overloaded":
                self.to_client.append(Reply(operation.id, failure=Failure("OVERLOADED", "", True, "no", 20)))
            elif fate == "swallow":
                self.server.late.append(operation)
                self.to_client.append(Reply(operation.id, failure=Failure("UNAVAILABLE", "", True, "unknown")))
            else:
                reply = self.server.run(operation)
                if fate == "lost answer":
                    reply = Reply(operation.id, failure=Failure("OUTCOME_UNKNOWN", "", False, "unknown"))
                self.to_client.append(reply)

    @precondition(lambda self: len(self.to_server) > 1)
    @rule(by=st.integers(1, 3))
    def overtake(self, by: int) -> None:
        """The server holds a write back, for example until its document is created, and takes later ones first."""
        self.to_server.insert(by, self.to_server.popleft())

    @precondition(lambda self: self.to_client)
    @rule(count=st.integers(1, 8))
    def receive(self, count: int) -> None:
        self.step(Received([self.to_client.popleft() for _ in range(min(count, len(self.to_client)))]))

    @precondition(lambda self: self.connected)
    @rule(keep=st.booleans())
    def disconnect(self, keep: bool) -> None:
        self.drop(keep)
        self.step(Disconnected())

    @precondition(lambda self: self.server.late)
    @rule(data=st.data())
    def late_copy_arrives(self, data: Any) -> None:
        at = data.draw(st.integers(0, len(self.server.late) - 1))
        operation = self.server.late[at]
        del self.server.late[at]
        self.server.run(operation)

    @rule(key=st.sampled_from(KEYS))
    def sessions_are_forgotten(self, key: str) -> None:
        self.server.forget_sessions(key, self.make_session)

    @rule(by_ms=st.sampled_from([1, 10, 50, 300, 1_500]))
    def time_passes(self, by_ms: int) -> None:
        self.now_ms += by_ms
        wake_at_ms = self.client.wake_at_ms
        if wake_at_ms is not None and wake_at_ms <= self.now_ms:
            self.step(TimerFired())

    def teardown(self) -> None:
        """The network heals: everything is answered soon, and what ran is what was said."""
        if not hasattr(self, "client"):
            return
        for _ in range(2000):
            if not self.client.queued:
                break
            if not self.connected:
                self.connect()
            while self.to_server:
                self.serve(["run"])
            while self.to_client:
                self.receive(8)
            self.time_passes(10)
        assert len(self.answers) == len(self.submitted), "not everything was answered after the network healed"
        assert self.client.queued == 0, "something stayed in the books"
        while self.server.late:
            self.server.run(self.server.late.popleft())
        self.check()

    def check(self) -> None:
        for key in KEYS:
            mine = [intent for intent in self.submitted if intent.key == key]
            ran = self.server.documents[key].ran
            order = [intent.payload for intent in mine]
            assert ran == sorted(ran, key=order.index), "writes of one document ran out of order"
            assert len(set(ran)) == len(ran), "a write ran twice"
            for intent in mine:
                failure = self.answers[intent.ticket].failure
                if failure is None:
                    assert intent.payload in ran, "a write was acknowledged and did not run"
                elif failure.applied == "no":
                    assert intent.payload not in ran, "a write was refused and ran"
