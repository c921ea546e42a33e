"""Tests for the requests with which a leader delivers one message, and for its reaction to each response."""

from __future__ import annotations

import math

import msgspec
import pytest

from cluster import errors
from cluster.documents.runtime import ABSENT, SENT_CHANNEL, Code, Item
from cluster.foundation.session.operations import Cause, Consistency, Failure, Kind, Reply
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.causes import NO_CAUSE, cause_at
from cluster.shard.model.entries import CommandKind, LogCommand, principal_of
from cluster.shard.model.outbox_queries import DedupState, TargetStatus, encode
from cluster.shard.proposals import outbox_relay
from cluster.shard.proposals.outbox_relay import LATER_MS, PAUSE_MS, PAUSE_MS_MAX, SPACE_PAUSES, OutboxRelay
from tests.shard.proposals.documents import Documents

ALIVE, NEVER = (encode(DedupState(status, (1, 0))) for status in (TargetStatus.ALIVE, TargetStatus.NEVER))
CAUSE = Cause(7, 0, 9)
AHEAD_MS = 5_000
"""How far the shard's time is ahead of the leader's clock."""
START_MS = AHEAD_MS + 1_000


def fail_with(error, retryable=False, applied="no", **details):
    return Failure(error.reason, "", retryable, applied, 0, details)


class Sender:
    """The leader of a document with an outbox. Its methods return the names of the relay's next steps."""

    def __init__(self):
        self.documents, self.first, self.now_ms = Documents(), {}, 1_000.0
        outbox = {"first_items": lambda: self.first, "items_news": lambda: None, "sends": False}
        self.live = self.documents.add("a", heard=None, ended_ms=0, applied_through=2, **outbox)
        self.relay = OutboxRelay(self.documents, self.documents.damage, 1)
        self.run()

    def send(self, *targets, index=2, **fields):
        """Replace the outbox with one item for each target."""
        self.first = {f"bank/{to}": Item((1, index, 1), f"bank/{to}", "take", b"{}", **fields) for to in targets}
        self.live.sends = bool(targets)
        self.relay.on_change(self.live)
        return self.run()

    def run(self, passed_ms=0):
        self.now_ms += passed_ms
        self.commands, relay = [], self.relay
        for _ in range(10):
            if relay.deadline_ms <= self.now_ms:
                self.commands += relay.take(self.now_ms, int(self.now_ms) + AHEAD_MS)
        assert relay.deadline_ms > self.now_ms, "the relay comes to rest"

        asked, relay.operations, relay.questions = relay.operations + relay.questions, [], []
        self.asked = asked or getattr(self, "asked", [])
        return " ".join([*map(name_step, asked), *["conclude"] * len(self.commands)])

    def answer(self, *responses):
        for response in responses:
            fields = {"failure": response} if isinstance(response, Failure) else {"payload": response}
            self.relay.on_responses([Reply(self.asked[0].id, cause=CAUSE, **fields)], self.now_ms)
            steps = self.run()
        return steps

    def reach(self, step, **fields):
        self.send("x", creates=True, **fields)
        path = {"ask": [NEVER], "confirm": [ALIVE], "create": [NEVER, NEVER, b"true"], "deliver": [ALIVE, b"true"]}[step]
        assert self.answer(*path) == step


def name_step(operation):
    if operation.kind != Kind.READ:
        return Kind(operation.kind).name.lower()
    return "confirm" if operation.space == "shop" else "glance" if operation.consistency == Consistency.ANY else "ask"


@pytest.mark.parametrize(
    ("step", "response", "then"),
    [
        ("ask", fail_with(errors.UnknownDocument), "confirm"),
        ("ask", fail_with(errors.PermissionDenied), (ABSENT, {"reason": "PERMISSION_DENIED"}, NO_CAUSE)),
        ("ask", fail_with(errors.HandlerRefused, name="Full"), (Code.REFUSED, {"name": "Full"}, NO_CAUSE)),
        ("ask", encode(DedupState(TargetStatus.ALIVE, (1, 0), (1, 2, 1), Code.OK, b"5")), (Code.OK, 5, CAUSE)),
        ("ask", fail_with(errors.Unavailable), "pause"),
        ("confirm", b"false", "pause"),
        ("create", b"null", "ask"),
        ("create", fail_with(errors.DocumentExists), "ask"),
        ("create", fail_with(errors.DocumentDeleted), "ask"),
        ("create", fail_with(errors.Unavailable, retryable=True), "pause"),
        ("create", fail_with(errors.ClusterError, applied="unknown"), "pause"),
        ("create", fail_with(errors.BalanceExhausted), "pause"),
        ("create", fail_with(errors.InvalidPayload), (ABSENT, {"reason": "INVALID_PAYLOAD"}, NO_CAUSE)),
        ("deliver", b"5", (Code.OK, 5, CAUSE)),
        ("deliver", fail_with(errors.AnsweredError, code=str(int(Code.FAILED))), (Code.FAILED, None, CAUSE)),
        ("deliver", fail_with(errors.PositionMoved), "ask"),
        ("deliver", fail_with(errors.Unavailable), "pause"),
    ],
)
def test_each_response_leads_to_a_result_a_query_or_a_pause(step, response, then):
    sender = Sender()
    sender.reach(step)
    assert sender.asked[0].cause == (None if step == "confirm" else cause_at(sender.documents, 2))

    steps = sender.answer(response)
    if then == "pause":
        assert (steps, sender.run(PAUSE_MS - 1), sender.run(1)) == ("", "", "glance")
    elif isinstance(then, str):
        assert steps == then
    else:
        payload = msgspec.json.encode({"item": (1, 2, 1), "code": then[0], "answer": then[1]})
        result = LogCommand(CommandKind.SENT, "shop", "a", SENT_CHANNEL, payload, principal_of("bank/x"), b"", 0, 0, b"code")
        assert (sender.commands, sender.relay.causes) == ([result], [then[2]])


def test_the_backoff_doubles_up_to_a_limit_and_restarts_with_the_next_item():
    sender, away = Sender(), fail_with(errors.Unavailable)
    sender.send("x")
    for attempt in range(10):
        pause_ms = min(PAUSE_MS * 2**attempt, PAUSE_MS_MAX)
        assert (sender.answer(away, away), sender.run(pause_ms - 1), sender.run(1)) == ("", "", "glance")

    sender.answer(away, away)
    sender.run(PAUSE_MS_MAX - 1)
    assert (sender.send("x", index=3), sender.answer(away, away)) == ("glance", "")
    assert (sender.run(PAUSE_MS - 1), sender.run(1)) == ("", "glance")


def test_an_unknown_space_is_reported_only_after_several_attempts():
    sender, unknown = Sender(), fail_with(errors.UnknownSpace)
    sender.send("x")
    for _ in range(SPACE_PAUSES):
        assert (sender.answer(unknown, unknown), sender.run(PAUSE_MS_MAX)) == ("", "glance")
    assert sender.answer(unknown, unknown) == "conclude"
    assert msgspec.json.decode(sender.commands[0].payload)["answer"] == {"reason": "UNKNOWN_SPACE"}


@pytest.mark.parametrize("is_over", [False, True])
def test_an_expired_item_creates_nothing_and_is_delivered_as_a_cancellation(is_over):
    sender = Sender()
    sender.send("x", creates=True, until_ms=START_MS + 1 - is_over)
    assert (sender.answer(NEVER), sender.asked[0].payload) == ("ask", b"" if is_over else b"create")
    assert sender.answer(NEVER) == ("conclude" if is_over else "confirm")

    sender = Sender()
    sender.reach("deliver", until_ms=START_MS + 1 - is_over, hops=3, defaults=b'{"a":1}')
    delivery = msgspec.json.decode(sender.asked[0].payload)
    assert (delivery["channel"], delivery["hops"], delivery["defaults"]) == ("" if is_over else "take", 3, {"a": 1})


def test_an_item_that_expires_during_its_confirmation_creates_nothing():
    sender = Sender()
    sender.send("x", creates=True, until_ms=START_MS + 1)
    assert (sender.answer(NEVER, NEVER), sender.run(1)) == ("confirm", "")
    assert sender.answer(b"true", NEVER, NEVER) == "conclude"


def test_a_result_is_proposed_again_until_the_outbox_moves_on():
    sender = Sender()
    sender.reach("deliver")
    sender.answer(b"5")
    sender.relay.on_concluded(sender.commands, [], ReadyBuilder())
    assert (sender.run(LATER_MS - 1), sender.run(1)) == ("", "conclude")

    commands = sender.commands
    sender.send()
    sender.relay.on_concluded(commands, [], ReadyBuilder())
    assert sender.relay.deadline_ms == math.inf
    assert sender.send("x", index=3) == "deliver", "the idle lane has kept its fence"

    sender.send()
    assert sender.answer(b"5") == "", "a late response is ignored"


@pytest.mark.parametrize("ended_ms", [0, 1])
def test_idle_lanes_make_room_and_busy_lanes_are_bounded(ended_ms, monkeypatch):
    monkeypatch.setattr(outbox_relay, "LANES_MAX", 2)
    sender = Sender()
    sender.reach("deliver")
    sender.live.ended_ms = ended_ms
    sender.send()
    assert sender.send("x", index=3) == ("glance" if ended_ms else "deliver"), "an ended document keeps no lanes"

    sender.send()
    assert sender.send("u", "v", "w") == "glance glance"
    del sender.first["bank/u"]
    sender.live.items_news = lambda: {"bank/u": None}
    sender.relay.on_change(sender.live)
    assert (sender.run(LATER_MS), sender.asked[0].key) == ("glance", "w")


def test_outstanding_requests_are_bounded(monkeypatch):
    monkeypatch.setattr(outbox_relay, "ASKED_MAX", 2)
    sender = Sender()
    assert sender.send("x", "y", "z") == "glance glance"
    assert (sender.answer(ALIVE), sender.answer(b"false"), sender.asked[0].key) == ("confirm", "glance", "z")


def test_an_item_that_is_cancelled_in_flight_is_delivered_as_a_cancellation():
    sender = Sender()
    sender.reach("confirm")
    sender.first["bank/x"] = msgspec.structs.replace(sender.first["bank/x"], channel="")
    sender.relay.on_change(sender.live)
    assert (sender.run(), sender.answer(b"true")) == ("", "deliver")
    assert msgspec.json.decode(sender.asked[0].payload)["channel"] == ""


def test_each_lane_is_retried_when_its_own_pause_ends():
    sender, away = Sender(), fail_with(errors.Unavailable)
    sender.send("x", "y")
    for glance in sender.asked:
        sender.asked = [glance]
        sender.answer(away, away)
        sender.run(1)
    assert [(sender.run(passed_ms), sender.asked[0].key) for passed_ms in (PAUSE_MS - 2, 1)] == [
        ("glance", "x"),
        ("glance", "y"),
    ]
