"""Tests for the calls that nobody retries: which failures are reported as lost, and which of them can be repeated."""

import json

import pytest

from cluster.documents.handlers.outbox import TAKEN_BACK
from cluster.documents.runtime import (
    ABSENT,
    ALARM_CHANNEL,
    ANSWER_CHANNEL,
    LINK_CHANNEL,
    LOST,
    SENT_CHANNEL,
    Call,
    Code,
    Invocation,
)
from cluster.documents.state.values.blob import HASH_DIGITS, UPLOAD_DIGITS
from cluster.errors import AskClosed, NotArmed
from cluster.ids import Principal
from tests.documents.conftest import handler_source
from tests.documents.handlers.linked import Linked

ANN = Principal("ann", "acme")
LATER_MS = 1_800_000_000_000
FILE = {"hash": "a" * HASH_DIGITS, "size": 9_000_000, "media_type": "text/plain", "upload": "b" * UPLOAD_DIGITS}
UPLOADED = json.dumps({"ask": "1", "value": FILE}, separators=(",", ":"))
SOURCE = """
from datetime import timedelta
from moot import Blob, Command, Document, Maybe, anyone, on
DAY = timedelta(days=1)
class Shop(Document):
    gate = anyone
    @on.message
    def begin(self, ctx: Command, what: str) -> None:
        if what == "once":
            ctx.after(DAY, self.ring, id="bell")
        elif what == "daily":
            ctx.every(DAY, self.ring, id="bell")
        elif what == "flow":
            ctx.start(self.nap)
        elif what == "heard":
            ctx.send(Shop.begin, "other", "x", then=self.told)
        else:
            id = ctx.send(Shop.begin, "other", "x")
            if what == "cancelled":
                ctx.cancel(id)
    @on.alarm
    def ring(self, ctx: Command) -> None:
        raise ValueError("a bug")
    @on.answer
    def told(self, ctx: Command, value: Maybe[str]) -> None: ...
    @on.answer
    def got(self, ctx: Command, value: Maybe[Blob]) -> None: ...
    async def nap(self, ctx: Command) -> None:
        await ctx.sleep(DAY)
        raise ValueError("a bug")
"""


@pytest.mark.parametrize(
    ("what", "lost", "series"),
    [
        ("once", Call("alarm", "ring", "ann@acme", "bell"), ""),
        ("daily", Call("alarm", "ring", "ann@acme", "bell"), "alarm bell"),
        ("flow", None, ""),
    ],
)
def test_a_failed_alarm_is_lost_unless_a_flow_keeps_it(stage, what, lost, series):
    shop = stage(SOURCE)
    shop.answer("begin", what=what)
    (due,) = shop.instance.pending.due(LATER_MS, 1)
    outcome = shop.fire(due.channel, due.payload, ANN, LATER_MS)
    assert (outcome.code, outcome.lost, outcome.series) == (Code.FAILED, lost, series)


@pytest.mark.parametrize(
    ("what", "code", "answer", "is_lost", "is_reported"),
    [
        ("sent", Code.OK, None, False, False),
        ("sent", Code.FAILED, {"error_id": "1"}, True, True),
        ("sent", ABSENT, {"reason": "NOT_FOUND"}, True, True),
        ("sent", Code.REJECTED, {"reason": "UNKNOWN_CHANNEL"}, True, True),
        ("sent", Code.REJECTED, TAKEN_BACK, False, True),
        ("cancelled", Code.FAILED, {"error_id": "1"}, False, False),
        ("heard", Code.FAILED, {"error_id": "1"}, False, False),
        ("heard", Code.REJECTED, TAKEN_BACK, False, False),
        ("heard", Code.REJECTED, {"reason": "UNKNOWN_CHANNEL"}, False, True),
    ],
)
def test_a_message_is_lost_if_it_had_no_effect_and_no_handler_hears_of_that(stage, what, code, answer, is_lost, is_reported):
    shop = stage(SOURCE)
    shop.answer("begin", what=what)
    outcome = shop.fire(SENT_CHANNEL, json.dumps({"item": [0, shop.index, 1], "code": code, "answer": answer}).encode(), ANN)
    lost = outcome.lost and (outcome.lost.kind, outcome.lost.peer, outcome.lost.channel, outcome.lost.arguments)
    assert lost == (("message", "stage/other", "begin", '{"what":"x"}') if is_lost else None)
    assert bool(outcome.error) is is_reported


@pytest.mark.parametrize(("what", "then"), [("sent", ""), ("heard", "told"), ("cancelled", None)])
def test_a_message_with_an_unknown_outcome_is_kept_unless_nothing_depends_on_it(stage, what, then):
    shop = stage(SOURCE)
    shop.answer("begin", what=what)
    outcome = shop.fire(SENT_CHANNEL, json.dumps({"item": [0, shop.index, 1], "code": LOST}).encode(), ANN)
    assert (outcome.lost and (outcome.lost.kind, outcome.lost.then)) == (None if then is None else ("unknown", then))


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (Call("answer", "got", "ann@acme", "1", '{"ask":"1"}'), ""),
        (Call("answer", "got", "ann@acme", "1", UPLOADED), "the files that were uploaded for got were not kept"),
        (
            Call("link", LINK_CHANNEL, "ann@acme", "a", peer="people.card/a"),
            "no longer has a handler for a link to people.card/a",
        ),
    ],
)
def test_a_call_that_cannot_be_repeated_stays_lost(stage, call, error):
    outcome = stage(SOURCE).instance.repeat(call, Invocation("", b"{}", ANN, LATER_MS, bytes(32), 2))
    assert error in outcome.error
    assert outcome.lost == (call if error else None)


def test_the_updates_of_a_link_form_a_series():
    room = Linked("Room")
    room.answer("sit", host="ann", members=[])
    outcome = room.update("people.card/ann", 1, 1, {"name": "Ann", "age": 4, "secret": ""})
    assert (outcome.code, outcome.series) == (Code.OK, "link people.card/ann")


@pytest.mark.parametrize(("channel", "error"), [(ALARM_CHANNEL, NotArmed), (ANSWER_CHANNEL, AskClosed)])
def test_a_class_without_such_handlers_expects_no_alarm_or_answer(stage, channel, error):
    with pytest.raises(error):
        stage(handler_source("pass")).instance.expect(channel, b"{}", ANN, LATER_MS)
