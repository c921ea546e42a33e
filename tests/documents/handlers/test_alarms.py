"""Tests for a document's alarms and asks: how they are armed, when they fire, and how they are cleaned up."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from cluster import Maybe
from cluster.documents.handlers import alarms as armed
from cluster.documents.handlers.alarms import waits_of
from cluster.documents.runtime import ALARM_CHANNEL, ANSWER_CHANNEL, Code, Outcome, Settings
from cluster.errors import AskClosed, InvalidBundle, InvalidPayload, NotArmed
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

NOW = 1_700_000_000_000
TIME = Principal("system:time", "moot")
BOB = Principal("bob", "acme")

SOURCE = '''
from datetime import UTC, datetime, timedelta
from cluster import Command, Document, Maybe, Principal, Record, Refused, anyone, field, on

class Bid(Record):
    who: Principal
    cents: int

class Unfit(Refused):
    """Not taken."""

class Stage(Document):
    gate = anyone
    seen: list[str] = field.public()

    @on.message
    def go(self, ctx: Command, do: str, n: int = 0) -> str:
        if do == "after":
            return ctx.after(timedelta(milliseconds=n), self.ring, n)
        if do == "named":
            return ctx.after(timedelta(milliseconds=n), self.ring, n, "named", id="x")
        if do == "past":
            return ctx.at(ctx.now - timedelta(days=n), self.ring, n)
        if do == "microseconds":
            return ctx.after(timedelta(microseconds=n), self.ring, n)
        if do == "every":
            return ctx.every(timedelta(seconds=1), self.ring, n, id="e")
        if do == "daily":
            return ctx.every(timedelta(days=1), self.ring, n, id="e", start=ctx.now + timedelta(hours=n))
        if do == "undone":
            ctx.after(timedelta(milliseconds=n), self.ring, n)
            ctx.cancel("x")
            ctx.ask(Principal("bob", "acme"), 1, self.told, timedelta(days=1))
            raise Unfit()
        if do == "undone after many":
            for number in range(n):
                ctx.after(timedelta(days=1), self.ring, number, id="x")
            raise Unfit()
        if do == "cancel":
            return str(ctx.cancel("x"))
        if do == "cancel all":
            return str(ctx.cancel(self.ring))
        if do == "cancel asks":
            return str(ctx.cancel(self.told))
        if do == "ask":
            return ctx.ask(Principal("bob", "acme"), Bid(ctx.sender, n), self.told, timedelta(seconds=n))
        if do == "many":
            for number in range(n):
                ctx.after(timedelta(days=1), self.ring, number)
        if do == "many asks":
            for number in range(n):
                ctx.ask(Principal("bob", "acme"), number, self.told, timedelta(days=1))
        return ""

    @on.message
    def wrong(self, ctx: Command, what: str) -> None:
        if what == "not an alarm":
            ctx.after(timedelta(), self.go, "after")
        if what == "no method":
            ctx.after(timedelta(), lambda ctx: None)
        if what == "argument":
            ctx.after(timedelta(), self.ring, "three")
        if what == "missing":
            ctx.after(timedelta(), self.ring)
        if what == "too many":
            ctx.after(timedelta(), self.ring, 1, "a", "b")
        if what == "naive":
            ctx.at(datetime(2030, 1, 1), self.ring, 1)
        if what == "too fast":
            ctx.every(timedelta(milliseconds=99), self.ring, 1)
        if what == "made id":
            ctx.after(timedelta(), self.ring, 1, id="#1.1")
        if what == "long id":
            ctx.after(timedelta(), self.ring, 1, id="x" * 129)
        if what == "not an answer":
            ctx.ask(Principal("bob", "acme"), 1, self.ring, timedelta(days=1))
        if what == "no time":
            ctx.ask(Principal("bob", "acme"), 1, self.told, timedelta())
        if what == "untyped":
            ctx.ask(Principal("bob", "acme"), [1], self.told, timedelta(days=1))

    @on.alarm
    def ring(self, ctx: Command, n: int, word: str = "default") -> None:
        self.seen.append(f"{n} {word} {ctx.cause} {ctx.sender}")
        if n == 13:
            raise ValueError("unlucky")
        if n == 15:
            raise Unfit()
        if n == 14:
            ctx.cancel(ctx.cause)

    @on.answer
    def told(self, ctx: Command, value: Maybe[Bid]) -> str:
        match value:
            case Maybe(Bid(who, cents)):
                if cents < 0:
                    raise Unfit()
                if cents == 13:
                    raise ValueError("unlucky")
                self.seen.append(f"{who} {cents} {ctx.cause}")
            case Maybe(None):
                self.seen.append(f"nothing {ctx.cause}")
        return self.seen[-1]
'''

Staged = Callable[..., Stage]


@pytest.fixture
def clock(stage: Staged) -> Stage:
    made: Stage = stage(SOURCE)
    return made


def fire(stage: Stage, channel: str, payload: object, now_ms: int, sender: Principal = TIME) -> Outcome:
    """What a shard does at apply."""
    encoded = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
    return stage.fire(channel, encoded, sender, now_ms)


def ring(stage: Stage, now_ms: int) -> list[Outcome]:
    """Everything that is due, in order."""
    return [fire(stage, due.channel, due.payload, now_ms) for due in stage.instance.pending.due(now_ms, 100)]


def reloaded(stage: Stage) -> None:
    stage.instance = stage.program.load(DocumentId("stage", "one"), stage.instance.dump())


@pytest.mark.parametrize("reload", [False, True])
def test_alarms_fire_by_time_and_those_of_one_time_in_the_order_of_arming(clock: Stage, reload: bool) -> None:
    for n in (30, 10, 20):
        clock.answer("go", do="after", n=n)
    clock.answer("go", do="named", n=20)
    clock.answer("go", do="past", n=7)
    if reload:
        reloaded(clock)
    assert clock.instance.pending.due_ms == NOW - 7 * 86_400_000
    assert ring(clock, NOW + 9)[0].code is Code.OK
    assert clock.instance.pending.due_ms == NOW + 10
    assert ring(clock, NOW + 9) == []
    ring(clock, NOW + 30)
    assert [line.rpartition(" ")[0] for line in clock.view()["seen"]] == [
        "7 default #6.1",
        "10 default #3.1",
        "20 default #4.1",
        "20 named x",
        "30 default #2.1",
    ]
    assert clock.instance.pending.due_ms is None
    assert waits_of(clock.instance.dump()) == armed.NO_WAITS


@pytest.mark.parametrize("reload", [False, True])
@pytest.mark.parametrize(
    ("calls", "rung"),
    [
        ([("named", 10), ("after", 2000), ("named", 2000)], ["#3.1", "x"]),
        ([("named", 2000), ("after", 2000), ("named", 2000)], ["#3.1", "x"]),
        ([("every", 1), ("after", 2000)], ["e", "#3.1"]),
    ],
    ids=["set again", "set again to the same time", "repeated"],
)
def test_alarms_that_are_set_again_or_repeat_run_in_the_order_of_arming(
    clock: Stage, calls: list[tuple[str, int]], rung: list[str], reload: bool
) -> None:
    """The order does not depend on whether the document has been reloaded."""
    for do, n in calls:
        clock.answer("go", do=do, n=n)
    ring(clock, NOW + 1000)
    if reload:
        reloaded(clock)
    assert [json.loads(due.payload)["alarm"] for due in clock.instance.pending.due(NOW + 2000, 9)] == rung


def test_a_sent_value_may_be_mutated_and_sent_again(stage: Staged) -> None:
    made = stage("""
from datetime import timedelta
from cluster import Command, Document, OrderedSet, Record, anyone, field, on

class Item(Record):
    tags: list[int] = field.public()

class Stage(Document):
    gate = anyone
    seen: list[str] = field.public()

    @on.message
    def go(self, ctx: Command) -> None:
        numbers, names, chosen, item = [], {}, OrderedSet(), Item()
        for n in range(2):
            numbers.append(n)
            names[str(n)] = item
            chosen.add(n)
            item.tags.append(n)
            ctx.after(timedelta(), self.hear, numbers, names, chosen, item)
            ctx.send(Stage.tell, "other", item)

    @on.alarm
    def hear(self, ctx: Command, numbers: list[int], names: dict[str, Item], chosen: OrderedSet[int], item: Item) -> None:
        self.seen.append(f"{numbers} {names} {list(chosen)} {item}")

    @on.message
    def tell(self, ctx: Command, item: Item) -> None: pass
""")
    made.answer("go")
    ring(made, NOW)
    assert made.view()["seen"] == [
        "[0] {'0': Item(tags=[0])} [0] Item(tags=[0])",
        "[0, 1] {'0': Item(tags=[0, 1]), '1': Item(tags=[0, 1])} [0, 1] Item(tags=[0, 1])",
    ]
    assert [item.payload for item in made.instance.outbox.all()] == [b'{"item":{"tags":[0]}}', b'{"item":{"tags":[0,1]}}']


def test_the_sender_of_an_alarm_is_the_time_principal(clock: Stage) -> None:
    clock.answer("go", do="named", n=1)
    ring(clock, NOW + 1)
    assert clock.view()["seen"] == ["1 named x system:time@moot"]


def test_an_alarm_is_never_early(clock: Stage) -> None:
    clock.answer("go", do="microseconds", n=1)
    assert clock.instance.pending.due_ms == NOW + 1


def test_rearming_an_id_replaces_the_alarm_and_voids_its_earlier_firing(clock: Stage) -> None:
    clock.answer("go", do="named", n=10)
    made_before = clock.instance.pending.due(NOW + 10, 1)[0]
    clock.answer("go", do="named", n=50)
    assert clock.instance.pending.due(NOW + 49, 9) == []
    with pytest.raises(NotArmed):
        fire(clock, made_before.channel, made_before.payload, NOW + 10)
    assert len(ring(clock, NOW + 50)) == 1
    with pytest.raises(NotArmed):
        fire(clock, made_before.channel, made_before.payload, NOW + 60)
    assert len(clock.view()["seen"]) == 1


def test_cancelling_takes_an_id_or_a_handler_and_returns_the_count(clock: Stage) -> None:
    clock.answer("go", do="named", n=10)
    assert [clock.answer("go", do="cancel"), clock.answer("go", do="cancel")] == ["1", "0"]
    for n in range(3):
        clock.answer("go", do="after", n=n)
    clock.answer("go", do="ask", n=5)
    assert clock.answer("go", do="cancel all") == "3"
    assert clock.answer("go", do="cancel asks") == "1"
    assert clock.instance.pending.due_ms is None


def test_a_refusal_rolls_back_armed_and_cancelled_alarms(clock: Stage) -> None:
    clock.answer("go", do="named", n=10)
    before = clock.instance.dump()
    assert clock.run("go", do="undone", n=1).code is Code.REFUSED
    assert (clock.instance.dump(), clock.instance.pending.due_ms) == (before, NOW + 10)
    assert clock.instance.pending.asked == ()
    assert len(ring(clock, NOW + 100)) == 1


def test_an_alarm_that_a_refused_command_replaced_many_times_still_fires(clock: Stage) -> None:
    clock.answer("go", do="named", n=10)
    assert clock.run("go", do="undone after many", n=200).code is Code.REFUSED
    assert clock.instance.pending.due_ms == NOW + 10
    assert len(ring(clock, NOW + 100)) == 1


def test_a_failed_firing_is_consumed_and_its_effects_are_rolled_back(clock: Stage) -> None:
    clock.answer("go", do="after", n=13)
    outcome = ring(clock, NOW + 13)[0]
    assert (outcome.code, "unlucky" in outcome.error) == (Code.FAILED, True)
    assert outcome.writes != b""
    assert (clock.instance.pending.due_ms, clock.view()["seen"]) == (None, [])


def test_a_repeating_alarm_continues_after_a_failure_and_ends_when_it_cancels_itself(clock: Stage) -> None:
    clock.answer("go", do="every", n=13)
    for beat in range(1, 4):
        (outcome,) = ring(clock, NOW + 1000 * beat)
        assert outcome.code is Code.FAILED
    clock.answer("go", do="every", n=14)
    (outcome,) = ring(clock, NOW + 1000)
    assert (outcome.code, clock.instance.pending.due_ms) == (Code.OK, None)


def test_a_missed_firing_is_skipped(clock: Stage) -> None:
    clock.answer("go", do="every", n=100)
    assert len(ring(clock, NOW + 3500)) == 1
    assert clock.instance.pending.due_ms == NOW + 4000
    assert ring(clock, NOW + 3999) == []
    assert len(ring(clock, NOW + 4000)) == 1
    assert clock.instance.pending.due_ms == NOW + 5000


@pytest.mark.parametrize(("start", "first"), [(3, 3), (30, 30), (0, 0), (-3, 21), (-48, 0), (-49, 23)])
def test_a_repeating_alarm_may_begin_at_a_time_of_day(clock: Stage, start: int, first: int) -> None:
    clock.answer("go", do="daily", n=start)
    hour = 3_600_000
    assert clock.instance.pending.due_ms == NOW + first * hour
    assert len(ring(clock, NOW + first * hour)) == 1
    assert clock.instance.pending.due_ms == NOW + (first + 24) * hour


@pytest.mark.parametrize(
    ("what", "said"),
    [
        ("not an alarm", "expected an @on.alarm handler"),
        ("no method", "expected an @on.alarm handler"),
        ("argument", "n: expected int, got str"),
        ("missing", "ring requires the argument 'n'"),
        ("too many", "ring takes 2 arguments, 3 were given"),
        ("naive", "time zone"),
        ("too fast", "at least 100 ms"),
        ("made id", "does not begin with '#'"),
        ("long id", "has 1 to 128 bytes"),
        ("not an answer", "expected an @on.answer handler"),
        ("untyped", "cannot be stored"),
    ],
)
def test_an_invalid_alarm_fails_with_the_reason(clock: Stage, what: str, said: str) -> None:
    outcome = clock.run("wrong", what=what)
    assert outcome.code is Code.FAILED
    assert said in outcome.error


def test_an_ask_whose_time_has_passed_ends_at_once_and_was_a_bug_in_older_code(clock: Stage, monkeypatch) -> None:
    """A flow asks for what is left until a moment, and may go on a little after that."""
    assert clock.run("wrong", what="no time").code is Code.OK
    assert clock.instance.pending.due_ms == NOW
    monkeypatch.setattr(clock.program.declaration, "semantics", 2)
    outcome = clock.run("wrong", what="no time")
    assert (outcome.code, "must be positive" in outcome.error) == (Code.FAILED, True)


@pytest.mark.parametrize(("do", "limit"), [("many", "alarms"), ("many asks", "asks")])
def test_too_many_alarms_or_asks_exhaust_a_named_budget(stage: Staged, do: str, limit: str) -> None:
    made = stage(SOURCE, Settings(alarms_max=10, asks_max=10))
    assert made.run("go", do=do, n=10).code is Code.OK
    outcome = made.run("go", do=do, n=1)
    assert (outcome.code, json.loads(outcome.answer)) == (Code.BUDGET, {"limit": limit})


def test_open_asks_are_bounded_by_their_size_and_in_older_code_by_their_number(stage: Staged, monkeypatch) -> None:
    """A slow worker can leave thousands of small asks open."""
    made = stage(SOURCE, Settings(asks_bytes_max=400 * 130))
    for _ in range(4):
        assert made.run("go", do="many asks", n=100).code is Code.OK
    kept = len(made.instance.pending.open_asks(BOB))
    assert json.loads(made.run("go", do="many asks", n=100).answer) == {"limit": "asks"}
    assert len(made.instance.pending.open_asks(BOB)) == kept == 400
    for ask in made.instance.pending.open_asks(BOB)[:100]:
        fire(made, ANSWER_CHANNEL, {"ask": ask.id, "value": {"who": "bob@acme", "cents": 7}}, NOW, BOB)
    assert made.run("go", do="many asks", n=100).code is Code.OK, "answered ones take no room"
    monkeypatch.setattr(made.program.declaration, "semantics", 2)
    assert json.loads(made.run("go", do="many asks", n=1).answer) == {"limit": "asks"}


@pytest.mark.slow
def test_an_ask_costs_the_same_however_many_are_open(stage: Staged, lines_run: Callable[[Callable[[], object]], int]) -> None:
    made = stage(SOURCE)
    given = {"who": "bob@acme", "cents": 7}

    def pass_one() -> None:
        made.run("go", do="many asks", n=1)
        pending = made.instance.pending
        assert list(pending.newly_asked()) == ["bob@acme"]
        number, ask = pending.next_ask("bob@acme", 0)
        assert pending.next_ask("bob@acme", number)[1] is not None
        fire(made, ANSWER_CHANNEL, {"ask": ask.id, "value": given}, NOW, BOB)
        assert pending.due(NOW, 8) == []

    made.run("go", do="many asks", n=10)
    made.instance.pending.newly_asked()
    pass_one()
    few = lines_run(pass_one)
    for _ in range(40):
        made.run("go", do="many asks", n=100)
    pass_one()
    assert lines_run(pass_one) < 1.2 * few


def test_asks_keep_their_order_when_a_command_is_undone(clock: Stage) -> None:
    asks = [clock.answer("go", do="ask", n=5) for _ in range(3)]
    fire(clock, ANSWER_CHANNEL, {"ask": asks[0], "value": {"who": "bob@acme", "cents": -1}}, NOW, BOB)
    assert [ask.id for ask in clock.instance.pending.open_asks(BOB)] == asks


def test_an_ask_has_a_recipient_and_a_request_and_the_first_answer_closes_it(clock: Stage) -> None:
    ask = clock.answer("go", do="ask", n=5)
    assert clock.instance.pending.asked == ("bob@acme",)
    assert clock.instance.pending.open_asks(Principal("carol", "acme")) == []
    (shown,) = clock.instance.pending.open_asks(BOB)
    assert (shown.id, shown.handler, json.loads(shown.request), shown.due_ms) == (
        ask,
        "told",
        {"who": "alice@acme", "cents": 5},
        NOW + 5000,
    )
    waits = waits_of(clock.instance.dump())
    assert (waits.due_ms, waits.asked, waits.handlers) == (NOW + 5000, ("bob@acme",), frozenset({"told"}))
    given = {"ask": ask, "value": {"who": "bob@acme", "cents": 7}}
    with pytest.raises(AskClosed):
        fire(clock, ANSWER_CHANNEL, given, NOW, Principal("carol", "acme"))
    with pytest.raises(InvalidPayload):
        fire(clock, ANSWER_CHANNEL, {"ask": ask, "value": {"who": "bob@acme"}}, NOW, BOB)
    with pytest.raises(NotArmed):
        fire(clock, ANSWER_CHANNEL, {"ask": ask}, NOW + 4999)
    outcome = fire(clock, ANSWER_CHANNEL, given, NOW, BOB)
    assert (outcome.code, json.loads(outcome.answer)) == (Code.OK, f"bob@acme 7 {ask}")
    with pytest.raises(AskClosed):
        fire(clock, ANSWER_CHANNEL, given, NOW, BOB)
    assert not clock.instance.pending.asked
    assert waits_of(clock.instance.dump()) == armed.NO_WAITS


def test_the_recipient_of_an_ask_gets_the_whole_record_if_it_is_disclosed(stage: Staged) -> None:
    """A worker that charges a card needs what nobody else may see."""
    document = stage("""
        from datetime import timedelta
        from cluster import Command, Document, Maybe, Record, anyone, field, on

        class Card(Record):
            owner: str
            number: str = field.private("")

        class Stage(Document):
            gate = anyone

            @on.message
            def pay(self, ctx: Command) -> None:
                ctx.ask(ctx.sender, Card("ann", "4111"), then=self.paid, within=timedelta(days=1), disclose=True)

            @on.answer
            def paid(self, ctx: Command, receipt: Maybe[str]) -> None: ...
    """)
    document.answer("pay")
    (ask,) = document.instance.pending.open_asks(Principal("alice", "acme"))
    assert json.loads(ask.request) == {"owner": "ann", "number": "4111"}


def test_an_answer_that_the_handler_refuses_leaves_the_ask_open_and_one_that_breaks_it_does_not(clock: Stage) -> None:
    ask = clock.answer("go", do="ask", n=5)
    before = clock.instance.dump()
    refused = fire(clock, ANSWER_CHANNEL, {"ask": ask, "value": {"who": "bob@acme", "cents": -1}}, NOW, BOB)
    assert (refused.code, refused.error, clock.instance.dump()) == (Code.REFUSED, "", before)
    failed = fire(clock, ANSWER_CHANNEL, {"ask": ask, "value": {"who": "bob@acme", "cents": 13}}, NOW, BOB)
    assert (failed.code, clock.instance.pending.asked, clock.view()["seen"]) == (Code.FAILED, (), [])


def test_a_refusal_without_a_caller_is_an_error(clock: Stage) -> None:
    clock.answer("go", do="after", n=15)
    (outcome,) = ring(clock, NOW + 15)
    assert outcome.code is Code.REFUSED
    assert outcome.error.splitlines()[1:] == ["    raise Unfit()", "Unfit: Not taken."]


def test_a_maybe_has_the_truth_of_its_value() -> None:
    """Or an expense that somebody has rejected is approved."""
    assert [bool(maybe) for maybe in (Maybe(True, True), Maybe(False, True), Maybe(), Maybe(None, True))] == [
        True,
        False,
        False,
        False,
    ]


def test_a_timeout_yields_an_empty_maybe(clock: Stage) -> None:
    ask = clock.answer("go", do="ask", n=5)
    (outcome,) = ring(clock, NOW + 5000)
    assert json.loads(outcome.answer) == f"nothing {ask}"
    with pytest.raises(AskClosed):
        fire(clock, ANSWER_CHANNEL, {"ask": ask, "value": {"who": "bob@acme", "cents": 7}}, NOW + 5000, BOB)


def test_the_recipient_can_decline_to_answer(stage: Staged) -> None:
    """A card that is declined is not a worker that is late."""
    document = stage("""
        from datetime import timedelta
        from moot import Command, Document, Maybe, Principal, anyone, on

        class Stage(Document):
            gate = anyone

            @on.message
            def pay(self, ctx: Command) -> str:
                return ctx.ask(Principal("bob", "acme"), "alice", then=self.paid, within=timedelta(days=1))

            @on.answer
            def paid(self, ctx: Command, receipt: Maybe[str]) -> str:
                return f"{receipt.get('nothing')} {ctx.refused}"
    """)
    ask = document.answer("pay")
    for stranger in (Principal("carol", "acme"), Principal("system:time", "moot")):
        with pytest.raises(AskClosed):
            fire(document, ANSWER_CHANNEL, {"ask": ask, "refused": "declined"}, NOW, stranger)
    outcome = fire(document, ANSWER_CHANNEL, {"ask": ask, "refused": "declined"}, NOW, BOB)
    assert json.loads(outcome.answer) == "nothing declined"
    with pytest.raises(AskClosed):
        fire(document, ANSWER_CHANNEL, {"ask": ask, "value": "receipt"}, NOW, BOB)
    later = document.answer("pay")
    assert json.loads(fire(document, ANSWER_CHANNEL, {"ask": later}, NOW + 86_400_000).answer) == "nothing "


def test_viewers_never_see_pending_alarms_or_asks(clock: Stage) -> None:
    who = Principal("alice", "acme")
    outcome = clock.run("go", do="named", n=5)
    assert b"-alarms" in outcome.writes
    assert clock.instance.patch_since([outcome.changes], who) == b"[]"
    assert list(clock.view()) == ["seen"]
    assert "-alarms" not in json.dumps(clock.program.schema())


def test_stale_heap_entries_are_ignored_and_do_not_accumulate(clock: Stage) -> None:
    for n in range(1, 500):
        clock.answer("go", do="named", n=n)
        assert clock.instance.pending.due_ms == NOW + n
    held = clock.instance.pending
    assert held is not None
    assert len(held._heap) < 100


def test_a_document_without_such_handlers_stores_nothing_for_them(stage: Staged) -> None:
    plain = stage("from cluster import Document, anyone\nclass Stage(Document):\n    gate = anyone\n")
    assert plain.instance.dump() == b"\x80"
    with pytest.raises(NotArmed):
        plain.instance.expect(ALARM_CHANNEL, b'{"alarm":"x"}', TIME, NOW)


@pytest.mark.parametrize("state", [b"", b"-alarms", b"\x81\xa7-alarms\x01", b"\x93\xa6-asks\x01\x02"])
def test_an_invalid_dump_has_no_pending_waits(state: bytes) -> None:
    assert waits_of(state) == armed.NO_WAITS


@pytest.mark.parametrize(
    "handler",
    [
        "def told(self, ctx: Command) -> None: ...",
        "def told(self, ctx: Command, value: str) -> None: ...",
        "def told(self, ctx: Command, value: Maybe[object]) -> None: ...",
        "def told(self, ctx: Command, value: Maybe[str], more: int) -> None: ...",
    ],
)
def test_an_answer_handler_of_another_shape_is_refused_when_deployed(handler: str) -> None:
    top = "from cluster import Command, Document, Maybe, anyone, on\nclass A(Document):\n    gate = anyone\n"
    source = f"{top}    @on.answer\n    {handler}\n"
    with pytest.raises(InvalidBundle):
        loaded(source)


def test_clients_cannot_send_to_an_alarm_or_answer_handler(clock: Stage) -> None:
    for name in ("ring", "told"):
        with pytest.raises(Exception, match="has no channel"):
            clock.run(name)


def test_maybe_distinguishes_no_answer_from_none() -> None:
    nothing, none, three = Maybe[int](), Maybe[int](None, True), Maybe(3, True)
    assert [nothing.get(5), none.get(5), three.get(5)] == [5, None, 3]
    assert nothing != none
    assert three == Maybe(3, True)
    with pytest.raises(AttributeError):
        three.value = 4  # type: ignore[misc]
