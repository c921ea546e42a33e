"""Tests that the policy of stored data holds in results, refusals, asks and events."""

import json
import random

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.guards import moments
from cluster.documents.guards.result_types import Guards
from cluster.documents.http.requests import Request, payload_of
from cluster.documents.runtime import ANSWER_CHANNEL, HTTP_CHANNEL, Code, Invocation
from cluster.documents.state import apply_patch
from cluster.documents.verdicts import ABSTAINED, Caller
from cluster.errors import HandlerFailed, HandlerRefused, InvalidBundle, UnknownBlob
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ALICE, BOB, EVE = (Principal(name, "acme") for name in ("alice", "bob", "eve"))
ROOM = """
import copy
from dataclasses import dataclass, replace
from datetime import timedelta
from moot import Blob, Command, Document, Event, Maybe, OrderedSet, Principal, Record, Refused, Table, Text
from moot import anyone, field, on, read

class Note(Record):
    text: str

class Line(Record):
    id: int
    to: Principal
    text: str
    note: Note
    tags: list[str]
    file: Blob | None = None

class Hand(Record):
    @read.policy
    def holds(self, who: Principal) -> bool:
        return who == self.owner

    owner: Principal
    cards: list[Note] = field.visible(holds)
    pin: str = field.private("")

class Entry(Record):
    line: Line

class Page(Record):
    lines: list[Line]
    first: Line | None = None

class Tagged(Record):
    labels: list[str]

class Kept(Record):
    body: Text
    words: OrderedSet[str]

class Said(Event):
    line: Line

@dataclass
class Taken(Refused):
    line: Line
    others: list[Line]

class Room(Document):
    gate = anyone

    @read.policy
    def may_read(self, line: Line, who: Principal) -> bool:
        return who == line.to or (who in self.staff and line.id != 13 // (line.id != 13))

    @read.policy
    def is_staff(self, who: Principal) -> bool:
        return who == self.boss or who in self.staff

    boss: Principal = field.private()
    staff: OrderedSet[Principal] = field.private()
    lines: Table[Line] = field.visible(may_read, key="id")
    memos: list[Note] = field.visible(is_staff)
    by_name: dict[str, Note] = field.visible(is_staff)
    words: OrderedSet[str] = field.visible(is_staff)
    body: Text = field.visible(is_staff, "")
    hands: Table[Hand] = field.private(key="owner")
    drafts: list[Line] = field.private()
    pinned: Line | None = field.public(None)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.boss = ctx.sender
        self.lines.put(Line(1, ctx.sender, "secret", Note("secret"), ["secret"], Blob(b"x", "image/png")))
        self.lines.put(Line(2, Principal("eve", "acme"), "hers", Note("hers"), ["hers"]))
        self.drafts.append(Line(3, ctx.sender, "draft", Note("draft"), []))
        self.memos.append(Note("secret"))
        self.by_name["secret"] = Note("secret")
        self.words.add("secret")
        self.body = "secret"
        self.hands.put(Hand(ctx.sender, [Note("secret")], "pin"))

    @on.message
    def say(self, ctx: Command, id: int, to: Principal) -> None:
        self.lines.put(Line(id, to, f"line {ctx.index}", Note(""), []))

    @on.message
    def drop(self, ctx: Command, id: int) -> None:
        self.lines.discard(id)

    @on.message
    def hire(self, ctx: Command, who: Principal) -> None:
        self.staff ^= OrderedSet([who])

    @on.answer
    def answered(self, ctx: Command, value: Maybe[int]) -> Line:
        self.words.add("answered")
        return self.lines[1]
"""
MUTATES = """
    @on.message
    def edit(self, ctx: Command) -> None:
        line = self.lines[1]
        line.text = line.note.text = ""
        line.tags.append("")
        Tagged([]).labels.append("")
"""
"""Without this handler, the records count as immutable, and a new record holds copies of them."""
HERS = {"id": 2, "to": "eve@acme", "text": "hers", "note": {"text": "hers"}, "tags": ["hers"], "file": None}
FAILS = "fails"
READS = [
    ("list[Line]", "self.lines.latest(20)", [HERS]),
    ("list[Line]", "sorted(self.lines, key=lambda line: -line.id)[:2]", [HERS]),
    ("list[Line]", "[copy.copy(line) for line in self.lines]", [HERS]),
    ("list[Line]", "copy.deepcopy(copy.deepcopy(list(self.lines)))", [HERS]),
    ("list[Line]", "[replace(line, id=2) for line in self.lines]", [HERS]),
    ("list[Line | None]", "list(self.lines)", [None, HERS]),
    ("Table[Line]", "self.lines", {"2": HERS}),
    ("dict[str, Line]", "{line.text: line for line in self.lines}", {"hers": HERS}),
    ("Line | None", "self.lines.get(1)", None),
    ("Line", "self.lines[1]", FAILS),
    ("Entry", "Entry(self.lines[1])", FAILS),
    ("list[Entry]", "[Entry(line) for line in self.lines]", [{"line": HERS}]),
    ("Page", "Page(list(self.lines), self.lines[1])", {"lines": [HERS], "first": None}),
    ("Page", "copy.deepcopy(Page(list(self.lines)))", {"lines": [HERS], "first": None}),
    ("list[Note]", "[line.note for line in self.lines]", [{"text": "hers"}]),
    ("list[Note]", "[copy.copy(line).note for line in self.lines]", [{"text": "hers"}]),
    ("list[Tagged]", "[Tagged(line.tags) for line in self.lines]", [{"labels": []}, {"labels": ["hers"]}]),
    ("list[Note]", "self.memos[:]", []),
    ("dict[str, Note]", "self.by_name", {}),
    ("OrderedSet[str]", "self.words", []),
    ("Text", "self.body", FAILS),
    ("tuple[OrderedSet[str], int]", "self.words, 1", [[], 1]),
    ("tuple[list[str] | None, ...]", "tuple(line.tags for line in self.lines)", [None, ["hers"]]),
    ("tuple[int, list[str] | None]", "1, self.lines[1].tags", [1, None]),
    ("list[str]", "copy.copy(self.lines[1].tags)", []),
    ("list[str]", "copy.deepcopy(self.lines[1].tags.copy())", []),
    ("dict[str, Note]", "self.by_name.copy()", {}),
    ("OrderedSet[str]", "copy.deepcopy(self.words)", []),
    ("OrderedSet[str]", "self.lines[1].tags.copy()", []),
    ("Tagged", "Tagged(copy.deepcopy(self.lines[1].tags))", {"labels": []}),
    ("Tagged", "replace(Tagged(self.lines[1].tags))", {"labels": []}),
    ("Kept | None", "replace(Kept(self.body, self.words))", None),
    ("list[Note]", "[card for hand in self.hands for card in hand.cards]", []),
]
"""The type of a result, its expression, and what Eve receives. Alice may see everything but Eve's line."""
WRITES = [
    ("Line | None", "return self.lines.pop(1)"),
    ("Entry | None", "return Entry(self.lines.pop(1))"),
    ("list[Line]", "lines = list(self.lines); self.lines.clear(); return lines"),
    ("list[Line]", "lines = self.lines; self.lines = []; return list(lines)"),
    ("list[Line]", "lines = list(self.lines); self.lines = lines[1:]; return lines"),
    ("Note | None", "note = self.lines[1].note; self.lines[1].note = Note(''); return note"),
    ("Note | None", "return self.memos.pop()"),
    ("Note | None", "return self.by_name.pop('secret')"),
    ("list[Note]", "memos = self.memos; self.memos = []; return memos"),
    ("list[Note]", "memos = self.memos[:]; del self.memos[:]; return memos"),
    ("Line | None", "return self.lines.put(Line(9, self.boss, 'secret', Note(''), []))"),
    ("Line | None", "self.drafts.append(self.lines.pop(1)); return self.drafts[-1]"),
    ("Line | None", "self.drafts.append(self.lines[1]); self.lines.discard(1); return self.drafts[-1]"),
    ("Line | None", "self.drafts.append(self.lines.pop(1)); return self.drafts.pop()"),
    ("Note | None", "self.drafts.append(self.lines.pop(1)); return self.drafts[-1].note"),
    ("Line | None", "self.pinned = line = self.lines.pop(1); self.pinned = None; return line"),
    ("Line | None", "ctx.sender = self.boss; return self.lines[1]"),
]


def room(members, format=FORMAT):
    made = Stage(ROOM + members, format=format)
    assert made.create().code is Code.OK
    return made


def handler(body, result="None", options="", name="go"):
    return f"\n    @on.message{options}\n    def {name}(self, ctx: Command) -> {result}:\n        {body}\n"


def exits(cases, option=""):
    """Members that return each case in every way."""
    source = ""
    for at, (result, expression, _) in enumerate(cases):
        body = f"-> {result}:\n        return {expression}\n"
        bare = option and f"({option})"
        source += f"""
    @read.view{bare}
    def shared{at}(self) {body}
    @read.view{bare}
    def own{at}(self, who: Principal) {body}
    @read.http("/{at}", {option})
    def get{at}(self) {body}
    @on.message{bare}
    @on.http("/{at}", {option})
    def send{at}(self, ctx: Command) {body}"""
    return source


def received(made, at, who):
    """What a principal receives of one case, by exit. Checks that a failure names the fix."""
    view = made.view(who.agent)
    found = {name: view.get(f"{name}{at}", FAILS) for name in ("shared", "own")}
    try:
        found["get"] = json.loads(json.loads(made.instance.respond(who, payload_of(Request("GET", f"/{at}"))))["text"])
    except HandlerFailed:
        found["get"] = FAILS
    assert all("disclose=True" in failure.error for failure in made.instance.read_failures())

    sent = made.run(f"send{at}", who.agent)
    posted = made.run(HTTP_CHANNEL, who.agent, method="POST", path=f"/{at}")
    assert all(outcome.code is Code.OK or "disclose=True" in outcome.error for outcome in (sent, posted))
    found["send"] = FAILS if sent.error else json.loads(sent.answer)
    found["post"] = FAILS if posted.error else json.loads(json.loads(posted.answer)["text"])
    return found


@pytest.mark.parametrize("members", ["", MUTATES], ids=["immutable", "mutable"])
def test_no_result_holds_a_stored_value_that_is_hidden_from_its_recipient(members):
    made = room(exits(READS) + members)
    for at, (_, expression, shown) in enumerate(READS):
        hers = received(made, at, EVE)
        assert hers == dict.fromkeys(hers, shown), expression
        assert all("secret" in str(value) for value in received(made, at, ALICE).values()), expression


def test_disclose_lifts_the_policies_of_stored_values():
    cases = READS[:1] + READS[-2:]
    made = room(exits(cases, "disclose=True"))
    for at in range(len(cases)):
        assert all("secret" in str(value) for value in received(made, at, EVE).values())


def test_private_fields_and_computed_values_are_disclosed():
    cases = [
        ("list[Line]", "self.drafts", "draft"),
        ("Page", "Page(self.drafts[:])", "draft"),
        ("list[str]", "[line.text for line in self.lines]", "secret"),
        ("Line", "Line(1, self.boss, self.lines[1].text, Note(''), [])", "secret"),
    ]
    made = room(exits(cases))
    for at, (_, expression, word) in enumerate(cases):
        assert all(word in str(value) for value in received(made, at, EVE).values()), expression


@pytest.mark.parametrize("members", ["", MUTATES], ids=["immutable", "mutable"])
def test_a_value_that_the_command_removes_or_inserts_is_guarded(members):
    made = room(members + "".join(handler(body, result, name=f"go{at}") for at, (result, body) in enumerate(WRITES)))
    start = made.instance.dump()
    for at, (_, body) in enumerate(WRITES):
        for who in ("eve", "alice"):
            made.instance.restore(start)
            assert ("secret" in str(made.answer(f"go{at}", sender=who))) == (who == "alice"), body


@pytest.mark.parametrize("copy", ["copy.copy(line)", "replace(line, id=9)", "copy.deepcopy(replace(line))"])
def test_a_write_does_not_disclose_an_earlier_copy_of_a_row(copy):
    change = "line = self.lines[1]; old = {}; line.text = ''; line.to = ctx.sender; ctx.emit(Said(old)); return [old, {}]"
    made = room(handler(change.format(copy, copy), "list[Line]"))
    assert [line["text"] for line in made.answer("go", sender="alice")] == ["secret", ""]

    made.answer("say", id=1, to="alice@acme")
    outcome = made.run("go", "eve")
    assert [line["text"] for line in json.loads(outcome.answer)] == [""]
    assert not outcome.emitted[0].audience.ask(EVE)[0]


def test_a_write_does_not_disclose_an_earlier_part_of_a_row():
    body = "line = self.lines[1]; tags = line.tags.copy(); line.tags.clear(); line.to = ctx.sender; return tags"
    assert room(handler(body, "list[str]")).answer("go", sender="eve") == []


ADMITS = ["line.to = ctx.sender", "self.staff.add(ctx.sender)"]
TAKES = [
    ("list[str]", "value = line.tags.copy(); line.tags.clear()"),
    ("list[str]", "value = line.tags; line.tags = []"),
    ("list[str]", "value = copy.copy(line).tags; line.tags.pop()"),
    ("Note", "value = copy.copy(line.note); line.note.text = ''"),
    ("Note", "value = line.note; line.note = Note('')"),
    ("Note", "value = line.note; self.lines.put(Line(1, line.to, '', Note(''), []))"),
    ("Note", "value = line.note; line.note = Note(''); self.drafts[0].note = value"),
    ("Note", "value = copy.copy(line.note); self.lines.discard(1)"),
    ("Note", "value = copy.copy(line.note); self.lines.clear()"),
    ("Line", "value = copy.copy(line); line.text = ''"),
    ("Line", "value = self.lines.pop(1)"),
    ("Line", "value = line; self.lines.clear()"),
    ("Line", "value = line; self.lines = []"),
    ("Line", "value = line; self.lines = [self.lines[2]]"),
    ("Line", "value = self.drafts.append(self.lines.pop(1))"),
    ("Line", "value = self.pinned = self.lines.pop(1); self.pinned = None"),
]
"""The type of `value`, and statements that leave a secret in it that the table no longer holds."""
TAKES_FROM_FIELDS = [
    ("Note", "value = self.memos.pop()"),
    ("Note", "value = self.by_name.pop('secret')"),
    ("Note", "value = self.by_name['secret']; self.by_name.clear()"),
    ("list[Note]", "value = self.memos; self.memos = []"),
    ("OrderedSet[str]", "value = copy.copy(self.words); self.words.clear()"),
]
TAKES_FROM_RECORDS = [
    ("list[Note]", "value = hand.cards; hand.cards = []"),
    ("Note", "value = hand.cards.pop()"),
    ("Note", "value = copy.copy(hand.cards[0]); hand.cards[0].text = ''; self.seats.insert(0, Hand(ctx.sender, []))"),
    ("Note", "self.seats.pop(); value = hand.cards.pop()"),
]
TAKEN = [
    *(("line = self.lines[1]", admit, *take) for admit in ADMITS for take in TAKES),
    *(("pass", ADMITS[1], *take) for take in TAKES_FROM_FIELDS),
    *(("hand = self.seats[0]", "hand.owner = ctx.sender", *take) for take in TAKES_FROM_RECORDS),
]
SEATS = """
    seats: list[Hand] = field.private()

    @on.message
    def seat(self, ctx: Command) -> None:
        self.seats.append(Hand(ctx.sender, [Note("secret")]))
"""
EXITS = {
    "result": "return value",
    "copy": "return copy.deepcopy(value)",
    "ask": "ctx.ask(ctx.sender, Sent{at}(value), self.answered, timedelta(days=1))",
    "event": "ctx.emit(Sent{at}(value))",
}


def taken_secrets(order, exit, who):
    """Whether a principal receives the secret in each case of TAKEN, with its statements in this order."""
    events = "".join(f"class Sent{at}(Event):\n    value: {case[2]} | None\n\n" for at, case in enumerate(TAKEN))
    bodies = [f"{first}; {order.format(admit=admit, take=take)}" for first, admit, _, take in TAKEN]
    members = SEATS
    for at, body in enumerate(bodies):
        members += handler(f"{body}; {EXITS[exit].format(at=at)}", f"{TAKEN[at][2]} | None", name=f"go{at}")
    made = Stage(ROOM.replace("class Room(", f"{events}class Room(") + members)
    made.create()
    made.answer("seat")
    start = made.instance.dump()

    found = {}
    for at, body in enumerate(bodies):
        made.instance.restore(start)
        outcome = made.run(f"go{at}", who.agent)
        assert outcome.code is Code.OK, (body, outcome.error)
        sent = [outcome.answer, *(ask.request for ask in made.instance.pending.open_asks(who))]
        sent += [event.body for event in outcome.emitted or () if event.admits is None or event.admits(who)]
        found[body] = "secret" in str(sent)
    return found


@pytest.mark.parametrize("exit", EXITS)
def test_a_write_does_not_disclose_a_value_that_was_copied_or_removed_before_it(exit):
    assert [body for body, is_sent in taken_secrets("{take}; {admit}", exit, EVE).items() if is_sent] == []


@pytest.mark.parametrize("exit", EXITS)
@pytest.mark.parametrize(("order", "who"), [("{admit}; {take}", EVE), ("{take}; {admit}", ALICE)], ids=["admitted", "owner"])
def test_a_value_reaches_a_principal_that_could_see_it_when_it_was_copied_or_removed(order, who, exit):
    assert [body for body, is_sent in taken_secrets(order, exit, who).items() if not is_sent] == []


@pytest.mark.parametrize("members", ["", MUTATES], ids=["immutable", "mutable"])
@pytest.mark.parametrize(
    "body",
    [
        "line = self.lines[1]; self.staff.add(ctx.sender); return Page([line])",
        "page = Page([self.lines[1]]); self.staff.add(ctx.sender); return page",
        "page = Page([copy.copy(self.lines[1])]); self.lines.discard(2); self.staff.add(ctx.sender); return page",
        "line = self.lines.put(Line(9, self.boss, 'secret', Note(''), [])); self.staff.add(ctx.sender); return Page([line])",
        "self.lines.put(Line(9, ctx.sender, 'secret', Note(''), [])); return Page([self.lines.pop(9)])",
        "self.lines.put(replace(self.lines.pop(1), to=ctx.sender)); return Page([self.lines[1]])",
    ],
)
def test_a_handler_can_admit_its_sender_to_a_stored_row(body, members):
    assert room(handler(body, "Page") + members).answer("go", sender="eve")["lines"][0]["text"] == "secret"


@pytest.mark.parametrize("members", ["", MUTATES], ids=["immutable", "mutable"])
@pytest.mark.parametrize("shuffle", ["self.memos.append(self.memos.pop())", "self.memos = self.memos[::-1]"])
def test_a_value_that_returned_to_its_field_is_judged_when_it_leaves_again(shuffle, members):
    made = room(handler(f"{shuffle}; self.staff.add(ctx.sender); return self.memos.pop()", "Note") + members)
    assert made.answer("go", sender="eve") == {"text": "secret"}


@pytest.mark.parametrize("put", ["self.lines.put(new)", "self.lines = [*self.lines, new]"])
def test_a_row_that_is_overwritten_does_not_disclose_its_parts_between_two_fields(put):
    body = f"note = self.lines[1].note; new = Line(1, ctx.sender, '', Note(''), []); {put}; return note"
    assert room(handler(body, "Note | None") + MUTATES).answer("go", sender="eve") is None


def test_a_refusal_omits_a_value_that_was_taken_while_the_policy_excluded_its_sender():
    body = "line = self.lines[2]; line.to = self.boss; note = line.note; line.note = Note(''); line.to = ctx.sender"
    assert json.loads(room(handler(f"{body}; raise Refused(note)")).run("go", "eve").answer)["arguments"] == [None]


def test_the_steps_for_a_removed_value_do_not_depend_on_the_size_of_its_table():
    fill = "for id in range(100, 500): self.lines.put(Line(id, self.boss, '', Note(''), []))"
    body = "line = self.lines[2]; note = line.note; line.note = Note(''); return note"
    steps = []
    for setup in ("pass", fill):
        made = room(handler(setup, name="fill") + handler(body, "Note"))
        made.answer("fill")
        outcome = made.run("go", "eve")
        assert json.loads(outcome.answer) == {"text": "hers"}
        steps.append(outcome.steps)
    assert steps[0] == steps[1]


def test_an_event_of_stored_code_is_withheld_once_its_rows_take_too_long_to_rebuild(monkeypatch):
    body = "lines = [self.lines.pop(self.lines.put(replace(self.lines[1], id=id)).id) for id in (5, 6)]"
    made = room(handler(f"{body}; ctx.emit(Said(lines[0])); ctx.emit(Said(lines[1]))"), format=8)
    before = made.run("go")
    assert [event.admits(ALICE) for event in before.emitted] == [True, True]
    monkeypatch.setattr(moments, "UNCHARGED_STEPS_MAX", 0)
    after = made.run("go")
    assert [event.admits(ALICE) for event in after.emitted] == [True, False]
    assert after.steps == before.steps


DEALER = """
import copy
from moot import Command, Document, OrderedSet, Principal, Record, Table, anyone, field, on, read

class Card(Record):
    is_red: bool = False

class Pile(Record):
    id: int
    marks: OrderedSet[int]
    cards: list[Card]

class Deal(Record):
    cards: list[Card | None]
    expected: list[bool]

class Dealer(Document):
    gate = anyone

    @read.policy
    def may_see(self, pile: Pile, who: Principal) -> bool:
        return self.is_over or (sum(pile.marks) + len(pile.cards) + len(self.piles) + self.turn) % 2 == 0

    piles: Table[Pile] = field.visible(may_see, key="id")
    turn: int = field.private(0)
    is_over: bool = field.private(False)

    @on.message
    def deal(self, ctx: Command) -> Deal:
        self.is_over = False
        cards, expected = [], []
        for _ in range(30):
            id = ctx.random.below(3)
            new = Pile(id, [ctx.random.below(4)], [Card(), Card()])
            pile = self.piles.setdefault(id, copy.copy(new))
            card = pile.cards[-1] if pile.cards else pile.cards.append(Card())
            is_shown = self.may_see(pile, ctx.sender)
            match ctx.random.below(10):
                case 0: pile.marks ^= OrderedSet([ctx.random.below(4)]); continue
                case 1: self.turn += 1; continue
                case 2: self.piles = list(self.piles)[::-1]; continue
                case 3: self.piles = [*self.piles, Pile(id, [], [])]; continue
                case 4: card = copy.copy(card); pile.cards[-1].is_red ^= True
                case 5: pile.cards.pop()
                case 6: pile.cards = []
                case 7: self.piles.remove(pile)
                case 8: self.piles.clear()
                case 9: self.piles.put(Pile(id, new.marks, [Card(not pile.cards[0].is_red)]))
            cards.append(card)
            expected.append(is_shown)
        self.is_over = True
        return Deal(cards, expected)
"""


def test_the_policy_sees_exactly_the_state_in_which_a_value_was_taken():
    made = Stage(DEALER)
    made.create()
    for _ in range(40):
        deal = made.answer("deal")
        assert [card is not None for card in deal["cards"]] == deal["expected"]


def test_a_moved_value_has_the_policy_of_its_new_place():
    made = room(handler("self.pinned = self.lines.pop(1); return self.pinned", "Line"))
    assert made.answer("go", sender="eve")["text"] == "secret"


def test_a_value_that_is_moved_under_a_policy_in_a_private_field_has_that_policy():
    body = "hand = self.hands.put(Hand(ctx.sender, [])); hand.cards.append(self.memos.pop()); return hand.cards"
    assert room(handler(body, "list[Note]")).answer("go", sender="eve") == [{"text": "secret"}]


def test_a_result_fails_if_the_origins_of_its_values_are_unknown(monkeypatch):
    made = room(handler("return list(self.lines)", "list[Line]"))
    monkeypatch.setattr(Guards, "origins", lambda guards, written: None)
    assert made.run("go", "eve").code is Code.FAILED


def test_a_hidden_result_rolls_the_command_back():
    made = room(handler("return self.lines.pop(1)", "Line"))
    before = made.instance.dump()
    assert made.run("go", "eve").code is Code.FAILED
    assert made.instance.dump() == before


def test_a_policy_that_fails_hides_the_row_and_is_reported():
    made = room(handler("return list(self.lines)", "list[Line]"))
    made.answer("say", id=13, to="alice@acme")
    made.answer("hire", who="bob@acme")
    assert [line["id"] for line in made.answer("go", sender="bob")] == [1, 2]
    assert "ZeroDivisionError" in made.instance.read_failures()[0].error


def test_stored_code_replays_its_results_but_its_reads_are_screened():
    made = room(exits(READS[:1]), format=8)
    leaks = {name for name, value in received(made, 0, EVE).items() if "secret" in str(value)}
    assert leaks == {"send", "post"}
    with pytest.raises(InvalidBundle, match="does not exist in bundle format 8"):
        loaded(ROOM + handler("pass", options="(disclose=True)"), format=8)


def test_a_result_that_cannot_hold_guarded_values_is_not_screened():
    declaration = loaded(ROOM + exits([("list[int]", "[]", None), ("dict[str, int]", "{}", None)])).declaration
    assert [channel.name for channel in declaration.channels.values() if channel.screen] == []
    assert declaration.answers["answered"].screen is not None
    private = ROOM.replace("visible(may_read, ", "private(").replace("visible(holds", "private(")
    assert (
        loaded(private.replace("visible(is_staff, ", "private(").replace("visible(is_staff", "private(")).declaration.guards
        is None
    )


@pytest.mark.parametrize("seed", range(3))
def test_deltas_follow_the_rows_and_the_fields_that_their_policies_read(seed):
    rng = random.Random(seed)
    made = room(exits([READS[0], ("list[Note]", "self.memos", None), ("Line", "self.lines[2]", None)]))
    projections = {who: made.instance.projection(who) for who in (ALICE, BOB, EVE)}
    views = {who: json.loads(projection.full()) for who, projection in projections.items()}
    for _ in range(40):
        someone = str(rng.choice([ALICE, BOB, EVE]))
        orders = {"say": {"id": rng.randrange(4), "to": someone}, "drop": {"id": rng.randrange(4)}, "hire": {"who": someone}}
        name = rng.choice(list(orders))
        changes = made.run(name, **orders[name]).changes
        for who, projection in projections.items():
            if changes is not None:
                views[who] = apply_patch(views[who], json.loads(projection.advance([changes])))
            view = views[who]
            assert view == made.view(who.agent)
            assert view["shared0"] == view["own0"] == list(made.view(who.agent)["lines"].values())
            assert view["shared1"] == view.get("memos", [])
            assert view.get("shared2") == view["lines"].get("2")


def test_a_viewer_that_shared_a_view_loses_the_values_of_a_field_that_becomes_hidden():
    source = ROOM.replace("field.visible(may_read, ", "field.private(").replace("field.visible(holds)", "field.private()")
    made = Stage(source + "\n    @read.view\n    def all_memos(self) -> list[Note]:\n        return self.memos\n")
    made.create()
    made.answer("hire", who="bob@acme")
    assert made.instance.visibility_class(ALICE) == made.instance.visibility_class(BOB)
    shared = made.instance.projection(ALICE)
    view = json.loads(shared.full())
    fired = made.run("hire", who="bob@acme")
    assert apply_patch(view, json.loads(shared.fork().advance([fired.changes], BOB)))["all_memos"] == []


def test_viewers_share_the_run_of_a_view_without_who():
    made = room("\n    @read.view\n    def slow(self) -> list[Line]:\n        return [self.lines[1 + 0 * sum(range(9000))]]\n")
    made.view("alice")
    first = made.instance.steps_read()
    assert made.view("eve")["slow"] == []
    assert made.instance.steps_read() < first / 4


def test_a_view_does_not_give_access_to_the_file_of_a_hidden_row():
    made = room(exits(READS[:1]).replace("def own0(self, who: Principal)", "def own0(self)"))
    hash = made.view()["shared0"][0]["file"]["hash"]
    made.answer("hire", who="bob@acme")
    assert made.instance.blob(BOB, hash)
    made.answer("hire", who="bob@acme")
    for who in (EVE, BOB):
        with pytest.raises(UnknownBlob):
            made.instance.blob(who, hash)


@pytest.mark.parametrize(
    ("refusal", "arguments"),
    [
        ("Taken(self.lines[1], list(self.lines))", [None, [HERS]]),
        ("Refused({'a': (self.lines[1], self.lines[2])})", [{"a": [HERS]}]),
    ],
)
def test_a_refusal_carries_and_quotes_no_hidden_row(refusal, arguments):
    get = f'\n    @read.http("/")\n    def get(self) -> int:\n        raise {refusal}\n'
    made = room(handler(f"raise {refusal}") + handler(f"raise {refusal}", options="(disclose=True)", name="tell") + get)
    answer = made.run("go", "eve").answer
    assert json.loads(answer)["arguments"] == arguments
    assert b"secret" not in answer
    assert b"secret" in made.run("go", "alice").answer
    assert b"secret" in made.run("tell", "eve").answer
    with pytest.raises(HandlerRefused) as refused:
        made.instance.respond(EVE, payload_of(Request("GET", "/")))
    assert "secret" not in f"{refused.value} {vars(refused.value)}"


@pytest.mark.parametrize(
    ("write", "readers"),
    [
        ("self.boss = self.boss; self.body = 'other'", ["alice"]),
        ("self.staff.add(ctx.sender)", ["alice"]),
        ("line.to = ctx.sender", ["alice"]),
        ("line.to = Principal('bob', 'acme')", []),
    ],
)
def test_a_refusal_needs_the_policy_both_with_and_without_the_writes_that_it_undoes(write, readers):
    made = room(handler(f"line = self.lines[1]; {write}; raise Taken(line, [])"))
    before = made.instance.dump()
    outcomes = {who: made.run("go", who) for who in ("alice", "bob", "eve")}
    assert {outcome.code for outcome in outcomes.values()} == {Code.REFUSED}
    assert [who for who, outcome in outcomes.items() if b"secret" in outcome.answer] == readers
    assert made.instance.dump() == before


def asked(request, who, option="", format=FORMAT):
    """The outcome of a command that asks its sender, and the requests that the sender then holds."""
    made = room(handler(f"ctx.ask(ctx.sender, {request}, self.answered, timedelta(days=1), {option})"), format)
    outcome = made.run("go", who.agent)
    return outcome, [json.loads(ask.request) for ask in made.instance.pending.open_asks(who)]


def test_an_ask_is_redacted_for_its_recipient():
    hand = "self.hands[self.boss]"
    whole = {"owner": "alice@acme", "cards": [{"text": "secret"}], "pin": "pin"}
    assert asked(hand, EVE)[1] == [{"owner": "alice@acme"}]
    assert asked(hand, ALICE)[1] == [{"owner": "alice@acme", "cards": [{"text": "secret"}]}]
    assert asked(hand, EVE, "disclose=True")[1] == [whole]
    assert asked(hand, EVE, format=8)[1] == [whole]
    assert asked("Page(list(self.lines))", EVE)[1] == [{"lines": [HERS], "first": None}]

    outcome, requests = asked("self.lines[1]", EVE)
    assert (outcome.code, requests) == (Code.FAILED, [])
    assert "disclose=True" in outcome.error


def test_a_flow_can_disclose_a_request():
    flow = """
    @on.message
    def go(self, ctx: Command) -> None:
        ctx.start(self.both)

    async def both(self, ctx: Command) -> None:
        hand = self.hands[self.boss]
        await ctx.all(ctx.ask(ctx.sender, hand, int, timedelta(1)), ctx.ask(ctx.sender, hand, int, timedelta(1), disclose=True))
"""
    made = room(flow)
    made.answer("go", sender="eve")
    assert [b"pin" in ask.request for ask in made.instance.pending.open_asks(EVE)] == [False, True]


@pytest.mark.parametrize(("answer", "code"), [({"value": 1}, Code.FAILED), ({}, Code.OK)], ids=["answered", "timed out"])
def test_a_hidden_result_fails_an_answer_handler_only_if_a_client_waits_for_it(answer, code):
    made = room(handler("return ctx.ask(ctx.sender, 1, self.answered, timedelta(1 - (ctx.index > 2)))", "str"))
    if not answer:
        made.index += 1
    payload = json.dumps({"ask": made.answer("go", sender="eve")} | answer).encode()
    outcome = made.fire(ANSWER_CHANNEL, payload, EVE)
    assert outcome.code is code
    assert b"secret" not in outcome.answer


@pytest.mark.parametrize("line", ["self.lines[1]", "self.lines.pop(1)"])
def test_an_event_reaches_only_viewers_that_may_see_its_stored_values(line):
    made = room(handler(f"ctx.emit(Said({line}), disclose=True); self.say(ctx, 1, self.boss); ctx.emit(Said({line}))"))
    disclosed, guarded = made.run("go").emitted
    assert disclosed.admits is None
    assert [guarded.audience.ask(who)[0] for who in (ALICE, EVE)] == [True, False]
    assert "disclose=True" in made.instance.read_failures()[0].error
    assert guarded.audience.is_current()
    made.answer("say", id=1, to="eve@acme")
    assert not guarded.audience.is_current()


@pytest.mark.parametrize(
    ("line", "write", "reached"),
    [
        ("self.lines[1]", "line.text = ''", [ALICE]),
        ("self.lines[1]", "line.text = ''; line.to = Principal('eve', 'acme')", []),
        ("self.lines.pop(1)", "line.to = Principal('eve', 'acme')", []),
        ("self.lines[1]", "self.lines.clear(); self.staff.add(Principal('eve', 'acme'))", [ALICE]),
        ("self.lines.pop(1); self.drafts.append(line)", "pass", [ALICE]),
    ],
)
def test_a_write_does_not_disclose_the_stored_values_of_an_event(line, write, reached):
    (event,) = room(handler(f"line = {line}; ctx.emit(Said(line)); {write}")).run("go").emitted
    assert [who for who in (ALICE, EVE) if event.audience.ask(who)[0]] == reached


DESK = """
from moot import Command, Document, Principal, Record, anyone, field, on, read

class Team(Document):
    gate = anyone

    @read.policy(shared_with="desk")
    def is_agent(self, who: Principal) -> bool:
        return True

class Note(Record):
    text: str

class Desk(Document):
    gate = anyone
    is_agent = read.policy_of(Team.is_agent, key="team")
    team: str = field.private("one")
    notes: list[Note] = field.visible(is_agent)

    @on.message
    def add(self, ctx: Command) -> list[Note]:
        self.notes.append(Note("secret"))
        return self.notes

    @on.message
    def count(self, ctx: Command) -> int:
        return len(self.notes)
"""


@pytest.mark.parametrize("verdict", [True, False, ABSTAINED, None])
def test_a_result_waits_for_the_verdict_that_guards_it_and_needs_a_yes(verdict):
    program = loaded(DESK, entry="document:Desk")
    needs = [program.remote_policy_needs.of_request(name, b"{}") for name in ("add", "count")]
    assert needs == [{"team.is_agent"}, set()]
    caller = Caller(BOB, {} if verdict is None else {"team.is_agent/one": verdict})
    outcome = program.new(DocumentId("desk", "one")).run(Invocation("add", b"{}", BOB, 0, bytes(32), 1, caller=caller))
    assert json.loads(outcome.answer) == [{"text": "secret"}] * (verdict is True)
