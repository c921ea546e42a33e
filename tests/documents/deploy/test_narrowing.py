"""Tests that a deployment can name each place whose result is narrower than in release 0.8, and no other."""

import re

import pytest

from cluster.documents.deploy.narrowing.kinds import Change
from cluster.documents.deploy.narrowing.places import narrowed_places
from tests.documents.conftest import deployed

SOURCE = """
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from moot import Aggregate, Blob, Command, Document, Event, Maybe, Principal, Record, Refused, Request, Response, Table
from moot import anyone, field, link, measure, on, read

DAY = timedelta(days=1)

class Line(Record):
    text: str

class Question(Record):
    note: str = field.private()

class Plain(Record):
    text: str

class Payment(Record):  # HOOK
    cents: int

    def __post_init__(self) -> None:
        assert self.cents > 0

class Said(Event):  # EVENT
    line: Line

class Rang(Event):
    times: int

@dataclass
class Taken(Refused):  # REFUSAL
    line: Line

def ordered(lines: list[str], key: Callable[[str], int] | None = None) -> list[str]:
    if key:  # TRUTH_TEST
        return sorted(lines, key=key)
    return lines if key is None else []

def later(lines: list[str]) -> Iterator[str] | None:
    return iter(lines) if lines else None

def count(lines: list[str], rest: Iterator[str] | None) -> int:
    short = (line for line in lines) if lines else None
    kept = list(lines) if lines else None
    if short:  # TRUTH_TEST
        return 1
    if rest:  # TRUTH_TEST
        return 2
    if later(lines):  # TRUTH_TEST
        return 3
    return 4 if kept else 5

class Club(Document, space="clubs"):
    gate = anyone

    @read.policy(shared_with="room")
    def is_member(self, who: Principal) -> bool:
        return True

    @read.export
    def staff(self) -> list[Principal]:
        return []

    @read.export
    def card(self) -> Plain:
        return Plain("")

class Room(Document):
    listing = anyone
    is_member = read.policy_of(Club.is_member, key="club")  # ROLE
    staff = link(Club.staff, key=lambda self: self.club)  # DECIDING_LINK
    card = link(Club.card, key=lambda self: self.club)  # LINKED_RECORD

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who in self.staff.get([]) or self.is_member(who)

    @read.policy
    def may_read(self, line: Line, who: Principal) -> bool:
        return line.text == who.agent

    @read.policy
    def on_turn(self, who: Principal) -> bool:
        return who == self.turn

    club: str = field.public("")
    turn: Principal | None = field.public(None)
    count: int = field.public(0)
    file: Blob | None = field.public(None)
    lines: Table[Line] = field.visible(may_read)

    @read.view
    def recent(self) -> list[Line]:  # READ
        return self.lines.latest(2)

    @read.view(disclose=True)
    def published(self) -> list[Line]:
        return self.lines.latest(2)

    @read.view
    def size(self) -> int:
        return len(self.lines) + self.card.present

    @on.message
    def latest(self, ctx: Command) -> list[Line]:  # RESULT
        return self.lines.latest(1)

    @on.message
    def pay(self, ctx: Command, payment: Payment) -> bool:  # ROLE_IN_HANDLER
        return self.is_member(ctx.sender)

    @on.message(allow=is_member)
    def inquire(self, ctx: Command, text: str) -> None:
        ctx.ask(ctx.sender, Question(text), self.answered, DAY)  # ASK
        ctx.ask(ctx.sender, self.lines.latest(1), self.answered, DAY)  # ASK
        ctx.ask(ctx.sender, Question(text), self.answered, DAY, disclose=True)
        ctx.ask(ctx.sender, Plain(text), self.answered, DAY)
        ctx.ask(ctx.sender, text, self.answered, DAY)

    @on.answer
    def answered(self, ctx: Command, answer: Maybe[str]) -> None:
        ctx.emit(Rang(1), to=self.on_turn)  # EARLY_EVENT
        self.pass_turn()
        ctx.emit(Rang(2), to=self.on_turn)
        self.count += 1

    async def wait(self, ctx: Command, is_long: bool) -> None:
        timer = ctx.sleep(DAY) if is_long else None
        if timer:  # TRUTH_TEST
            await timer

    def pass_turn(self) -> None:
        self.turn = None

    @on.http("/form")
    def submit(self, ctx: Command, request: Request) -> str:  # REPEATED_NAME
        return request.form()["name"]

    @read.http("/file")
    def download(self) -> Response:  # UPLOAD
        return Response("")

    @on.webhook("paid")
    def paid(self, ctx: Command, request: Request) -> None:  # WEBHOOK
        pass

    @read.export
    def row(self) -> Plain:
        return Plain(self.club)

class Rooms(Aggregate, source=Room.row):  # FEED
    gate = anyone
    total = measure.count()

class Fed(Aggregate, source=Room.row):
    gate = anyone
    feed = anyone
    total = measure.count()
"""


@pytest.mark.slow
def test_exactly_the_narrowed_places_are_named():
    marked = [(number, found[1]) for number, line in enumerate(SOURCE.splitlines(), 1) if (found := re.search("# (.+)", line))]
    places = narrowed_places(deployed(SOURCE, "document:Room"))
    assert [(place.line, place.change.name) for place in places] == marked
    assert {place.change for place in places} == set(Change) - {Change.OPAQUE_ASK}
