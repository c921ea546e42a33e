"""Tests for the assistant example: asks, workers that stream their reply, and deadlines."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from cluster.chaos import Actor, Chaos, Run, answers, eventually, invariant, rule, shown
from cluster.documents.runtime import ALARM_CHANNEL, ANSWER_CHANNEL, Code, Invocation, Outcome
from cluster.examples.assistant import Conversation
from cluster.ids import Principal
from cluster.pytest_plugin import RunChaos

NOON_MS = 1_700_000_000_000
BOT = "bot@acme"


class Talk(Chaos[Conversation]):
    """Ann talks in two windows, while the assistant streams what it will answer."""

    actors = ("ann@acme", "ann@acme", BOT, "eve@acme")
    create = {"assistant": BOT}  # noqa: RUF012 - as an author writes it

    @rule
    async def say(self, me: Actor) -> None:
        await me.say(text=f"question {len(me.calls)}")

    @rule
    async def stream(self, me: Actor) -> None:
        if me.who == BOT:
            await me.stream(reply=len(me.view["turns"]) // 2, at=0, text="I was abou")

    @rule(weight=0.2)
    async def stop(self, me: Actor) -> None:
        await me.stop()

    @answers(BOT)
    def reply(self, request) -> str:
        return f"answer to {request['prompt']}"

    @shown
    def strangers_see_nothing(self, me: Actor, view) -> None:
        assert me.who != "eve@acme"

    @invariant
    def everything_said_has_one_reply(self, talk: Conversation) -> None:
        said, replies = talk.turns[::2], talk.turns[1::2]
        assert len(said) == len(replies)
        for question, reply in zip(said, replies, strict=True):
            assert (question.who, reply.who) == ("ann@acme", BOT)
            assert reply.text in ("", "I was abou", f"answer to {question.text}")

    @eventually
    def nobody_waits_for_ever(self, talk: Conversation, run: Run) -> None:
        assert not talk.ask
        assert all(turn.done for turn in talk.turns)


@pytest.mark.extended
def test_every_question_gets_its_own_answer(chaos: RunChaos) -> None:
    chaos(Talk)


@pytest.fixture
def talk(deploy: Callable[..., Any]) -> Any:
    return deploy("assistant", creator="alice", assistant=BOT)


def fire(talk: Any, channel: str, payload: dict[str, Any], who: str, after: timedelta = timedelta()) -> Outcome:
    sender = Principal.parse(who)
    now_ms = NOON_MS + after // timedelta(milliseconds=1) + (talk.index + 1) * 1000
    encoded = json.dumps(payload).encode()
    talk.instance.expect(channel, encoded, sender, now_ms)
    talk.index += 1
    outcome: Outcome = talk.instance.fire(
        Invocation(channel, encoded, sender, now_ms, talk.index.to_bytes(32, "big"), talk.index)
    )
    return outcome


def lines(talk: Any) -> list[tuple[str, bool]]:
    return [(turn["text"], turn["done"]) for turn in talk.view("alice")["turns"]]


def test_the_reply_grows_piece_by_piece_and_the_answer_completes_it(talk: Any) -> None:
    ask = talk.answer("say", "alice", text="hello")
    assert talk.instance.pending.asked == (BOT,)
    for at, piece in ((0, "Good "), (5, "day")):
        talk.answer("stream", "bot", reply=1, at=at, text=piece)
    assert lines(talk) == [("hello", True), ("Good day", False)]
    assert fire(talk, ANSWER_CHANNEL, {"ask": ask, "value": "Good day."}, BOT).code is Code.OK
    assert lines(talk) == [("hello", True), ("Good day.", True)]
    assert talk.view("alice")["ask"] == ""


def test_viewers_receive_only_the_new_chunk(talk: Any) -> None:
    talk.answer("say", "alice", text="hello")
    talk.answer("stream", "bot", reply=1, at=0, text="Good ")
    viewer = talk.instance.projection(Principal.parse("alice@acme"))
    patch = viewer.advance([talk.run("stream", "bot", reply=1, at=5, text="day").changes])
    assert json.loads(patch) == [{"op": "splice", "path": "/turns/1/text", "at": 5, "delete": 0, "insert": "day"}]


def test_only_the_worker_writes_the_reply(talk: Any) -> None:
    talk.answer("say", "alice", text="hello")
    assert talk.run("stream", "alice", reply=1, at=0, text="x").code is Code.REFUSED
    assert lines(talk)[-1] == ("", False)


def test_a_second_worker_overwrites_the_partial_reply_of_the_first(talk: Any) -> None:
    talk.answer("say", "alice", text="hello")
    talk.answer("stream", "bot", reply=1, at=0, text="I was abou")
    talk.answer("stream", "bot", reply=1, at=0, text="Good")
    assert lines(talk)[-1] == ("Good", False)


def test_a_question_times_out_after_five_minutes(talk: Any) -> None:
    ask = talk.answer("say", "alice", text="hello")
    assert fire(talk, ANSWER_CHANNEL, {"ask": ask}, "system:time@moot", timedelta(minutes=5)).code is Code.OK
    assert lines(talk)[-1] == ("(The assistant did not answer in time.)", True)
    assert talk.run("stream", "bot", reply=1, at=0, text="sorry").code is Code.REFUSED


def test_there_is_one_question_at_a_time_and_it_can_be_stopped(talk: Any) -> None:
    talk.answer("say", "alice", text="hello")
    assert talk.run("say", "alice", text="and?").code is Code.REFUSED
    talk.answer("stream", "bot", reply=1, at=0, text="Well")
    talk.answer("stop", "alice")
    assert (talk.instance.pending.asked, lines(talk)[-1]) == ((), ("Well", True))
    talk.answer("say", "alice", text="and?")
    assert talk.run("stream", "bot", reply=1, at=0, text="late").code is Code.REFUSED


def test_the_conversation_is_deleted_after_a_month(talk: Any) -> None:
    talk.answer("say", "alice", text="hello")
    assert talk.instance.pending.due_ms is not None
    assert datetime.fromtimestamp(max(alarm.due for alarm in talk.instance.pending._alarms.values()) / 1000, UTC).day == 14
    talk.answer("stop", "alice")
    assert fire(talk, ALARM_CHANNEL, {"alarm": "forget"}, "system:time@moot", timedelta(days=31)).code is Code.OK
    assert lines(talk) == []
