"""Tests that an event reaches only the viewers whom its policy admitted at the `emit`."""

import pytest

from cluster.ids import Principal
from tests.documents.conftest import Stage

ALICE, BOB = Principal("alice", "acme"), Principal("bob", "acme")
GAME = """
from moot import Command, Document, Event, Principal, anyone, field, on, read

class Drew(Event):
    card: int

class Game(Document):
    gate = anyone
    turn: str = field.public("alice")
    scores: dict[str, int] = field.public({"alice": 0, "bob": 0})

    @read.policy
    def on_turn(self, who: Principal) -> bool:
        return who.agent in self.scores and who.agent == self.turn

    @on.message
    def draw(self, ctx: Command, before: str = "", after: str = "") -> None:
        self.turn = before or self.turn
        ctx.emit(Drew(7), to=self.on_turn)
        self.turn = after or self.turn
        self.scores["alice"] += 1
"""
SHUFFLED = """
from moot import Command, Document, Event, OrderedSet, Principal, Record, Table, Tally, Text, anyone, field, on, read

class Row(Record):
    id: int
    count: Tally
    text: Text
    marks: OrderedSet[int]
    parts: dict[int, list[int]]
    more: list[int] | None = None

class Seen(Event):
    state: str

class Shuffled(Document):
    gate = anyone
    rows: Table[Row] = field.private(key="id", index=("id",))
    loose: list[Row] = field.private()
    last: str = field.private("")

    def state(self) -> str:
        rows = [*self.rows, *self.loose]
        shown = [(row.id, row.count.value, str(row.text), list(row.marks), row.parts, row.more) for row in rows]
        return repr([shown, [self.rows.name_of(row) for row in self.rows], [self.rows.count(id=id) for id in range(4)]])

    @read.policy
    def is_unchanged(self, event: Seen, who: Principal) -> bool:
        return self.state() == (self.last or event.state)

    @on.message
    def shuffle(self, ctx: Command) -> None:
        self.last = ""
        for _ in range(2):
            ctx.emit(Seen(self.state()), to=self.is_unchanged)
            for _ in range(8):
                self.change(ctx, ctx.random.below(4))
        self.last = self.state()

    def change(self, ctx: Command, number: int) -> None:
        new = Row(number, 0, "abc", [], {})
        row = ctx.random.choice([new, *self.rows, *self.loose])
        match ctx.random.below(16):
            case 0 | 1: self.rows.put(new)
            case 2: self.rows.discard(number)
            case 3: self.rows = list(self.rows)[::-1]
            case 4: self.loose[number:] = [new]
            case 5: self.loose.reverse()
            case 6 if number in self.rows: self.loose[:1] = [self.rows.pop(number)]
            case 7: row.count.add(1)
            case 8: row.text.splice(1, 1, str(number) * 2)
            case 9 | 10: row.marks ^= OrderedSet([number])
            case 11: row.parts.setdefault(number, []).insert(0, number)
            case 12: row.parts.pop(number, None)
            case 13: row.more = [number] if row.more is None else None
            case 14: row.parts.clear()
"""


def game():
    made = Stage(GAME)
    made.create()
    return made


@pytest.mark.parametrize(("before", "after", "reached"), [("", "", [ALICE]), ("bob", "", [BOB]), ("", "bob", [])])
def test_a_write_after_the_emit_adds_no_recipient(before, after, reached):
    made = game()
    (event,) = made.run("draw", before=before, after=after).emitted
    assert [who for who in (ALICE, BOB) if event.audience.ask(who)[0]] == reached
    reports = [failure.error for failure in made.instance.read_failures()]
    assert ["emit after that write" in report for report in reports] == [True] * bool(after)


def test_a_later_command_adds_no_recipient_and_keeps_those_that_are_known():
    made = game()
    (first,) = made.run("draw").emitted
    assert first.audience.ask(ALICE)[0]
    made.run("draw")
    assert first.admits(ALICE)
    made.run("draw", after="bob")
    assert not first.admits(BOB)
    assert made.instance.read_failures() == []


CROWD = """
    @on.message
    def fill(self, ctx: Command) -> None:
        self.scores.update({str(number): 0 for number in range(4000)})
        del self.scores["0"]

    @on.message
    def ring(self, ctx: Command, events: int, removed: str = "") -> None:
        for _ in range(events):
            ctx.emit(Drew(7), to=self.on_turn)
        self.scores["alice"] += 1
        self.scores.pop(removed, 0)
"""


def test_the_events_of_a_command_share_the_earlier_state_and_their_reads_pay_for_it():
    made = Stage(GAME + CROWD)
    made.create()
    made.answer("fill")

    def steps(**arguments):
        answers = [event.audience.ask(ALICE) for event in made.run("ring", **arguments).emitted]
        assert all(admitted for admitted, _ in answers)
        return sum(steps for _, steps in answers)

    copy = steps(events=1)
    assert 400 < copy < 1000
    assert steps(events=8) < 2 * copy
    assert 4000 < steps(events=8, removed="1") < 8000


def test_the_policy_sees_exactly_the_state_at_the_emit():
    made = Stage(SHUFFLED)
    made.create()
    for _ in range(120):
        outcome = made.run("shuffle")
        assert not outcome.error
        state = made.instance.dump()
        assert [event.admits(ALICE) for event in outcome.emitted] == [True, True], made.instance.read_failures()
        assert made.instance.dump() == state
