"""Property tests of the real client against a real shard, under network, gateway and leader faults and operator actions.

Each write gets one response and executes at most once, in order. The response belongs to that write, `applied: no` is accurate,
and an outcome is unknown only with cause. `shard_model` checks the rest. For more runs: `python -m
tests.foundation.session.test_client_property FIRST COUNT`.
"""

from __future__ import annotations

import math
import random
import sys
from collections import deque
from functools import partial

import msgspec
import pytest

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    Connected,
    Disconnected,
    Event,
    Frame,
    Intent,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
)
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.shard.apply import upgrades
from tests.foundation.session.shard_model import BUNDLES, LOST, SESSIONS_MAX, WINDOW, Attempt, Payload, Shard, is_outcome
from tests.seeds import first_seed

KEYS = ("a", "b", "c")
"""The last one is not created yet."""
TIMEOUT_MS = 5_000
REFUSALS = {
    "unavailable": Failure("UNAVAILABLE", "", True, "no"),
    "misrouted": Failure("NOT_LEADER", "", True, "no", 0, {"leader": "n2"}),
    "overloaded": Failure("OVERLOADED", "", True, "no", 600),
    "forbidden": Failure("PERMISSION_DENIED", "by the token at this gateway", False, "no"),
}
DOUBTS = {
    "lost answer": Failure("OUTCOME_UNKNOWN", "", False, "unknown"),
    "delayed": LOST,
    "internal": Failure("INTERNAL", "", False, "unknown"),
}
FATES = (*REFUSALS, *DOUBTS, "silence")
WRITES = ("create", "delete", "refused", "refused creation", "bad", "large")
STEPS = ("submit", "serve", "serve", "commit", "commit", "receive", "receive", "connect", "time_passes")
UPSETS = (
    *("overtake", "shuffle_replies", "disconnect", "dial", "late_copy_arrives", "late_copy_arrives", "call", "call"),
    *("elect", "deploy", "deploy", "pay", "shut", "limit", "crowd", "erase"),
)


class Run:
    """Everything that a client, a network and a shard can do to each other, one step at a time. Each seed has only some of the
    faults, so that these come often enough to meet.

    late: copies on their way, for which nobody waits. doubted: writes that had one. calls: those with idempotency keys.
    loose: documents that refused a write with a lost copy. forgetful: those that forgot sessions or answers.
    """

    def __init__(self, seed: int = 0, documents_max: int | None = None, *, alike: bool | None = None) -> None:
        self.random = source = random.Random(seed)
        self.keys = source.sample(KEYS, source.choice([1, 1, 1, 3]))
        self.fates = ["run"] * source.choice([2, 8]) + source.sample(FATES, source.randrange(4))
        self.writes = ["send"] * 3 + source.sample(WRITES, source.randrange(5))
        self.steps = [*STEPS, *source.sample(UPSETS, source.randrange(2, 9))]
        self.alike = source.random() < 0.3 if alike is None else alike
        self.made = self.others = 0
        self.now_ms = 0.0
        settings = Settings(
            window=WINDOW,
            documents_max=documents_max or source.choice([2, 1000]),
            operation_timeout_ms=TIMEOUT_MS,
            reply_timeout_ms=1_000,
            lost_reply_ms=3_000,
            overloaded_ms=1_000,
            backoff_max_ms=100,
        )
        self.client = ClientSession(self.make_session, source.random, settings)
        self.shard = Shard()
        self.connected = False
        self.session = self.dialled = b""
        self.awaited: dict[int, Attempt] = {}
        self.to_server: deque[Attempt] = deque()
        self.to_client: deque[Reply] = deque()
        self.late: list[Attempt] = []
        self.calls: list[Attempt] = []
        self.submitted: list[Intent] = []
        self.deadlines: dict[int, float] = {}
        self.answers: dict[int, Reply] = {}
        self.doubted: set[int] = set()
        self.loose: set[str] = set()
        self.forgetful: set[str] = set()

    def make_session(self) -> bytes:
        self.made += 1
        return new_identity(self.made, b"s" * 10)

    def step(self, event: Event) -> None:
        effects = self.client.step(event, self.now_ms)
        for happened in effects.happened:
            assert isinstance(happened, Answered)
            ticket, failure = happened.ticket, happened.reply.failure
            assert ticket not in self.answers, "a write was answered twice"
            self.answers[ticket] = happened.reply
            if failure is not None and failure.applied != "no" and self.now_ms < self.deadlines[ticket]:
                assert self.submitted[ticket].key in self.loose | self.forgetful, "an outcome is unknown for no reason"
        for frame in effects.frames:
            self.put(frame)
        if effects.disconnect:
            self.drop()

    def put(self, frame: Frame) -> None:
        assert self.connected
        self.session = frame.session or self.session
        tickets = dict(frame.traces)
        for operation in frame.operations:
            if operation.kind == Kind.UNWATCH:  # the client asks whether the gateway is there, which answers that by itself
                self.to_client.append(Reply(operation.id))
                continue
            assert operation.acked_through < operation.sequence
            operation.session, operation.principal = self.session, "alice@acme"
            attempt = Attempt(int(tickets[operation.id]), operation, partial(self.answer, operation.id))
            self.awaited[operation.id] = attempt
            self.to_server.append(attempt)

    def answer(self, id: int, reply: Reply) -> None:
        """The gateway passes on the first reply to an attempt, if the connection is still there."""
        attempt, failure = self.awaited.get(id), reply.failure
        if attempt is None or any(each.id == id for each in self.to_client):
            return
        if failure is not None and not is_outcome(failure):
            if failure.applied != "no":
                self.doubted.add(attempt.ticket)
            if not failure.retryable and failure.reason != "OUTCOME_UNKNOWN" and attempt.ticket in self.doubted:
                self.loose.add(attempt.operation.key)
        self.to_client.append(msgspec.structs.replace(reply, id=id))

    def drop(self) -> None:
        """The connection is gone. What was on its way may still arrive some time."""
        self.doubted.update(attempt.ticket for attempt in self.awaited.values())
        self.late += self.to_server
        self.awaited.clear()
        self.to_server.clear()
        self.to_client.clear()
        self.connected = False

    def write(self, number: int, what: str) -> tuple[Kind, str, bytes]:
        """With payloads that are all alike, a late copy passes for the write that took its number."""
        payload = msgspec.json.encode(Payload(1 if self.alike else number, what.startswith("refused"), [2, 1]))
        if what in ("create", "refused creation"):
            return Kind.CREATE, "", payload
        if what == "delete":
            return Kind.DELETE, "", b""
        return Kind.SEND, "add", {"bad": b"[]", "large": payload.ljust(SMALL_BYTES)}.get(what, payload)

    # The client

    def submit(self, key: str = "", *writes: str) -> None:
        key, first = key or self.random.choice(self.keys), len(self.submitted)
        if not writes and self.client.queued > WINDOW:
            return
        for ticket, what in enumerate(writes or self.random.choices(self.writes, k=self.random.randint(1, 3)), first):
            kind, channel, payload = self.write(ticket, what)
            self.submitted.append(Intent(ticket, kind.value, "tally", key, channel, payload, traceparent=str(ticket)))
            self.deadlines[ticket] = self.now_ms + TIMEOUT_MS
        self.step(Submitted(self.submitted[first:]))

    def dial(self) -> None:
        """A stream is opened, and the gateway has not answered yet."""
        if not self.connected:
            self.dialled = self.client.session

    def connect(self) -> None:
        if not self.connected:
            self.connected = True
            self.session, self.dialled = self.dialled or self.client.session, b""
            self.step(Connected(StreamLimits(operations_max=3, open_operations_max=64 + 6), self.session))

    def disconnect(self) -> None:
        if self.connected:
            self.drop()
            self.step(Disconnected())

    def receive(self, count: int = 0) -> None:
        replies = [self.to_client.popleft() for _ in range(min(count or self.random.randint(1, 6), len(self.to_client)))]
        for reply in replies:
            self.awaited.pop(reply.id, None)
        if replies:
            self.step(Received(replies))

    def time_passes(self, by_ms: int = 0) -> None:
        self.now_ms += by_ms or self.random.choice([10, 150, 150, 700])
        self.shard.parts.now_ms, self.shard.compiled = 1_000 + int(self.now_ms), True
        wake_at_ms = self.client.wake_at_ms
        if wake_at_ms is not None and wake_at_ms <= self.now_ms:
            self.step(TimerFired())

    # The network and the gateways

    def serve(self, *fates: str) -> None:
        """The gateway takes the next operations, each with a fate."""
        arrived = []
        for fate in (fates or self.random.choices(self.fates, k=self.random.randint(1, 6)))[: len(self.to_server)]:
            attempt = self.to_server.popleft()
            if fate in ("run", "lost answer"):
                arrived.append(attempt)
            if fate in (*DOUBTS, "silence"):
                self.late.append(Attempt(attempt.ticket, attempt.operation))
            if failure := REFUSALS.get(fate) or DOUBTS.get(fate):
                attempt.answer(Reply(0, failure=failure))
        if arrived:
            self.shard.take(arrived)

    def overtake(self) -> None:
        """A write is held back, for example until its document is created, and later ones go first."""
        if self.to_server:
            self.to_server.insert(self.random.randint(1, 3), self.to_server.popleft())

    def shuffle_replies(self) -> None:
        """They come from different leaders, and one comes twice."""
        if self.to_client:
            self.to_client.append(self.to_client[0])
            self.random.shuffle(self.to_client)

    def late_copy_arrives(self) -> None:
        """It may come once more."""
        if self.late:
            self.shard.take([self.random.choice(self.late)])

    # The shard, its operators and its other clients

    def commit(self) -> None:
        if self.shard.log and (not self.shard.refused or self.random.random() < 0.5):
            self.shard.commit()
        else:
            self.shard.confirm()

    def elect(self) -> None:
        self.shard.elect(kept=self.random.randrange(4), behind=self.random.choice([0, 0, 1, 2]))

    def deploy(self) -> None:
        self.shard.deploy(self.random.choice(BUNDLES))

    def pay(self) -> None:
        self.shard.toggle_balance()

    def shut(self) -> None:
        self.shard.shut ^= True

    def limit(self) -> None:
        self.shard.limited ^= True

    def other(self, key: str, what: str, sequence: int) -> Attempt:
        """The first write of another session, or with sequence 0 a call with an idempotency key."""
        self.others += 1
        kind, channel, payload = self.write(self.others, what)
        names = (kind.value, "tally", key, "bob@acme", channel, payload)
        return Attempt(-self.others, Operation(0, *names, self.make_session(), sequence))

    def call(self) -> None:
        """A call with a new key, or the repeat of an earlier one."""
        if not self.calls or self.random.random() < 0.4:
            self.calls.append(self.other(self.random.choice(self.keys), self.random.choice(self.writes), 0))
            self.shard.take(self.calls[-1:])
        else:
            self.shard.take([self.random.choice(self.calls[-3:])])

    def crowd(self) -> None:
        """Other clients push sessions out of a document's table."""
        key = self.random.choice(self.keys)
        self.forgetful.add(key)
        self.shard.take([self.other(key, "send", 1) for _ in range(self.random.randint(1, SESSIONS_MAX))])

    def erase(self) -> None:
        key = self.random.choice(self.keys)
        self.forgetful.add(key)
        self.shard.parts.live(key).sessions.forget_answers()

    # The end

    def play(self, steps: int = 80) -> None:
        for name in self.random.choices(self.steps, k=steps):
            getattr(self, name)()
        self.finish()

    def finish(self) -> None:
        """The network heals: everything is answered soon, and what ran is what was said."""
        for _ in range(200):
            if not self.client.queued:
                break
            self.connect()
            self.serve(*["run"] * 8)
            self.shard.settle()
            self.receive(8)
            if not self.to_server:
                self.time_passes(100)
        assert (len(self.answers), self.client.queued) == (len(self.submitted), 0), "a write does not end"
        self.shard.take(self.late + self.calls)
        self.shard.settle()
        for ticket, told in self.answers.items():
            first = self.shard.ran.get(ticket)
            if is_outcome(told.failure):
                assert first is not None, "a write was answered and did not run"
                assert (first.epoch, first.index, first.payload) == (told.epoch, told.index, told.payload), "not its answer"
            elif first is not None and first.failure is None:
                assert told.failure is not None
                assert told.failure.applied != "no", "a write was refused and ran"
        for key in KEYS:
            ran = self.ran(key)
            if key in self.loose:  # nothing can stop the copy of a refused write
                ran = [ticket for ticket in ran if is_outcome(self.answers[ticket].failure)]
            assert ran == sorted(ran), "writes ran out of order"

    def ran(self, key: str) -> list[int]:
        """The client's writes that a document took."""
        return [ticket for ticket in self.shard.ran if ticket >= 0 and self.submitted[ticket].key == key]


def play(seeds: range | list[int]) -> None:
    for seed in seeds:
        try:
            Run(seed).play()
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise


@pytest.mark.slow
def test_every_write_runs_at_most_once_and_gets_its_true_outcome() -> None:
    play(range(first_seed(), first_seed() + 150))


def connected(documents_max: int = 1000) -> Run:
    run = Run(documents_max=documents_max, alike=True)
    run.connect()
    return run


@pytest.mark.parametrize("fate", ["unavailable", "overloaded"])
def test_pipelined_writes_keep_their_order_when_the_first_is_temporarily_rejected(fate: str) -> None:
    """The trap of pipelining: the first is refused, the second accepted. The gap makes the client resend from the first."""
    run = connected()
    run.submit("a", *["send"] * 4)
    run.serve(fate, "run", "run", "run")
    run.finish()
    assert run.ran("a") == [0, 1, 2, 3]


def test_a_write_whose_answer_is_lost_repeatedly_is_still_remembered() -> None:
    """The answers to later writes must not evict its answer from the session table."""
    run = connected()
    run.submit("a", *["send"] * 3 * WINDOW)
    for _ in range(3):
        run.serve("lost answer", *["run"] * (WINDOW - 1))
        run.shard.settle()
        run.receive(WINDOW)
        run.time_passes(300)
    run.finish()
    assert [reply.failure for reply in run.answers.values()] == [None] * 3 * WINDOW


def test_numbers_forgotten_while_a_stream_opens_are_never_reused_in_its_session() -> None:
    """A write with a reused number would get the earlier write's answer without running."""
    run = connected(documents_max=2)
    for key in ("a", "b"):
        run.submit(key, "send")
        run.finish()
    run.disconnect()
    run.dial()
    for key in ("c", "a"):
        run.submit(key, "send")
    run.finish()
    assert run.ran("a") == [0, 3]


def test_a_write_never_gets_a_number_that_was_free_only_when_it_was_refused() -> None:
    """The later write is judged first. With equal payloads, it could get the earlier one's answer without running."""
    run = connected()
    run.submit("a", "send", "send")
    run.to_server.reverse()
    run.finish()
    assert run.ran("a") == [0, 1]


def test_a_rejection_reports_an_unknown_outcome_while_a_lost_copy_can_run() -> None:
    run = connected()
    run.submit("a", "send")
    run.disconnect()
    run.pay()
    run.connect()
    run.serve("run")
    run.shard.settle()
    run.pay()
    run.finish()
    failure = run.answers[0].failure
    assert failure is not None
    assert (failure.reason, failure.applied, run.ran("a")) == ("BALANCE_EXHAUSTED", "unknown", [0])


def test_a_late_report_of_a_gap_does_not_end_the_session() -> None:
    """The gap has been filled meanwhile, so the report does not mean that the document has forgotten the session."""
    run = connected()
    run.submit("a", *["send"] * 3)
    run.to_server.rotate(-1)
    run.serve("run", "delayed", "run")
    run.shard.settle()
    run.to_client.reverse()
    run.finish()
    assert [reply.failure for reply in run.answers.values()] == [None] * 3


def answered(run: Run, call: Attempt) -> tuple[int, int, Failure | None]:
    replies: list[Reply] = []
    run.shard.take([Attempt(call.ticket, call.operation, replies.append)])
    run.shard.confirm()
    run.shard.settle()
    return replies[0].epoch, replies[0].index, replies[0].failure


def test_a_retry_is_recognised_although_code_whose_upgrade_failed_encoded_the_original(monkeypatch) -> None:
    run = connected()
    run.shard.deploy(b"tally 4 sorts broken")
    monkeypatch.setattr(upgrades, "RETRY_AFTER_FAILED_UPGRADE", math.inf)  # later formats reject the original
    call = run.other("a", "send", 0)
    assert answered(run, call) == answered(run, call) == (1, 3, None)


def test_a_retried_creation_is_recognised_if_rejected_by_other_code_than_the_deleted_document_had() -> None:
    run = connected()
    run.shard.deploy(b"tally 3 strict")
    answered(run, run.other("a", "delete", 0))
    run.shard.deploy(BUNDLES[0])
    call = run.other("a", "refused creation", 0)
    first = answered(run, call)
    run.shard.deploy(b"tally 3 strict")
    assert answered(run, call) == first


def test_a_retried_message_is_recognised_when_checked_against_the_code_of_a_creation_in_flight() -> None:
    run = connected()
    call = run.other("a", "send", 0)
    first = answered(run, call)
    answered(run, run.other("a", "delete", 0))
    run.shard.deploy(b"tally 3 strict")
    run.alike, run.others = False, 9
    run.shard.take([run.other("a", "create", 0)])
    run.shard.deploy(BUNDLES[0])
    assert answered(run, call) == first


def test_a_retried_creation_is_recognised_by_a_leader_unaware_of_which_nodes_compiled_its_code() -> None:
    run = connected()
    run.shard.deploy(b"tally 3 strict")
    run.shard.deploy(b"tally 6 native")
    call = run.other("c", "create", 0)
    first = answered(run, call)
    run.shard.elect(kept=0, behind=0)
    assert answered(run, call)[2].reason == "CODE_MISSING"  # which the client retries
    assert answered(run, call) == first == (1, 1, None)


if __name__ == "__main__":
    play(range(int(sys.argv[1]), int(sys.argv[1]) + int(sys.argv[2])))
