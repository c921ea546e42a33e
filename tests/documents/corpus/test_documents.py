"""Tests for ordinary classes and functions used with a document: mixins, decorators, and helpers that receive its state."""

from __future__ import annotations

import json
import re
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.errors import InvalidBundle, InvalidPayload
from cluster.ids import DocumentId, Principal
from cluster.simulate.importing import load
from tests.stored_bundles import stored

GAME = """
from functools import wraps
from cluster import Command, Document, Record, Refused, anyone, field, on, read

ROOMS = {"hall": ["attic"], "attic": ["hall"]}

class NotYourTurn(Refused):
    def __init__(self, who):
        super().__init__(who)
    def __str__(self):
        return f"it is the turn of {self.args[0]}"

def counted(handler):
    @wraps(handler)
    def count(self, ctx, *args, **kwargs):
        self.moves += 1
        return handler(self, ctx, *args, **kwargs)
    return count

def turn_only(handler):
    @wraps(handler)
    def check(self, ctx: Command, **kwargs):
        if self.turn and ctx.sender.agent != self.turn:
            raise NotYourTurn(self.turn)
        return handler(self, ctx, **kwargs)
    return check

class Logged:
    def note(self, ctx, text):
        self.log.append(f"{ctx.now:%H:%M} {text}")

class Scored:
    def score(self, who, points=1):
        self.points[who] = self.points.get(who, 0) + points
        return self.points[who]

def size(thing):
    match thing:
        case dict():
            return f"dict of {len(thing)}"
        case list() if isinstance(thing, list):
            return f"list of {len(thing)}"

class Game(Logged, Scored, Document):
    gate = anyone
    moves: int = field.public(0)
    turn: str = field.public("")
    log: list[str] = field.public()
    points: dict[str, int] = field.public()

    @on.message
    @counted
    @turn_only
    def go(self, ctx: Command, room: str) -> list[str]:
        self.note(ctx, f"goes to {room}")
        self.score(ctx.sender.agent, len(ROOMS[room]))
        self.turn = "ben"
        return ROOMS[room]

    @counted
    @on.message
    def sizes(self, ctx: Command) -> str:
        return f"{size(self.points)}, {size(self.log)}, {type(self.points).__name__}, {type(self).__name__}"

    @read.view
    def names(self) -> list[str]:
        return list(self._sorted())

    def _sorted(self):
        yield from sorted(self.points)
"""


def test_classes_and_decorators_around_a_document(stage: Callable[..., Any]) -> None:
    game = stage(GAME)
    assert game.answer("go", room="attic") == ["hall"]
    refused = game.run("go", room="hall")
    assert (refused.code, b"it is the turn of ben" in refused.answer) == (Code.REFUSED, True)
    assert game.answer("sizes") == "dict of 1, list of 1, dict, Game"
    shown = {"moves": 2, "turn": "ben", "log": ["22:13 goes to attic"], "points": {"alice": 1}, "names": ["alice"]}
    assert game.view() == shown


@pytest.mark.parametrize("base", ["Exception", "Refused"])
def test_an_exception_whose_str_raises_is_an_ordinary_failure(stage: Callable[..., Any], base: str) -> None:
    source = f"""
    from cluster import Command, Document, Refused, anyone, on
    class Broken({base}):
        def __str__(self):
            return self.missing
    class Stage(Document):
        gate = anyone
        @on.message
        def go(self, ctx: Command) -> None:
            raise Broken(1)
    """
    outcome = stage(source).run("go")
    assert outcome.code is Code.FAILED
    assert "Broken" in outcome.error


def test_the_id_of_a_row_is_the_same_string_in_views_messages_fields_and_answers(stage: Callable[..., Any]) -> None:
    jobs = stage("""
    from cluster import Command, Document, Record, Table, anyone, field, on, read
    class Job(Record):
        title: str
    class Jobs(Document):
        gate = anyone
        jobs: Table[Job] = field.public()
        last: str = field.public("")
        @on.message
        def add(self, ctx: Command, title: str) -> str:
            self.last = self.jobs.name_of(self.jobs.put(Job(title)))
            return self.last
        @on.message
        def rename(self, ctx: Command, id: str, title: str) -> list[str]:
            self.jobs[id].title = title
            return [self.jobs.get(id).title, *self.jobs.names()]
        @on.message
        def remove(self, ctx: Command, id: str) -> bool:
            self.jobs.remove(id)
            return id in self.jobs
        @read.view
        def ids(self) -> list[str]:
            return [self.jobs.name_of(job) for job in self.jobs]
    """)
    ids = [jobs.answer("add", title=str(number)) for number in range(8)]
    view = jobs.view()
    assert (list(view["jobs"]), view["ids"], view["last"]) == (ids, ids, ids[-1])
    for id in ids:
        assert jobs.answer("rename", id=id, title="new") == ["new", *ids]
    assert [jobs.answer("remove", id=id) for id in ids] == [False] * 8
    assert jobs.run("remove", id=ids[0]).error.endswith(f"KeyError: {ids[0]!r}")


MIXED = """
from cluster import Command, Document, anyone, field, on
class Logged:
    log: list[str] = field.public()
    level: int = 1
    @on.message
    def say(self, ctx: Command, text: str) -> int:
        self.log.append(text)
        self.level += self.STEP
        return self.level
class Counted(Logged):
    STEP = 2
    seen: list[str] = ["a"]
    total: int
class Base(Document):
    title: str = "hidden"
    total: int = field.public(7)
class Stage(Counted, Base):
    gate = anyone
    title: str = field.public("shown")
"""


def test_fields_are_declared_by_mixins_too_and_the_last_declaration_counts(stage: Callable[..., Any]) -> None:
    game = stage(MIXED)
    assert [game.answer("say", text="a"), game.answer("say", text="b")] == [3, 5]
    assert game.view() == {"log": ["a", "b"], "title": "shown", "total": 7}
    assert stage(MIXED).view()["log"] == [], "each document has lists of its own"


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("log = field.public()", ":4: annotation: log has no type"),
        ("def __init__(self): self.log = []", ":4: construct: __init__ is never called"),
        ("title = 'constant'", ":4: annotation: title has no type"),
    ],
)
def test_an_unsupported_declaration_in_a_mixin_is_rejected_with_its_line(
    stage: Callable[..., Any], line: str, told: str
) -> None:
    source = f"""
    from cluster import Document, anyone, field
    class Mixin:
        {line}
    class Base(Document):
        title: str = field.public("")
    class Stage(Mixin, Base):
        gate = anyone
    """
    with pytest.raises(InvalidBundle, match=told):
        stage(source)


@pytest.mark.parametrize("first", ["", "from __future__ import annotations"])
def test_fields_and_parameters_may_use_type_aliases(stage: Callable[..., Any], first: str) -> None:
    source = """
    from datetime import date
    from decimal import Decimal
    from decimal import Decimal as D
    from typing import NewType, TypeAlias
    from cluster import Command, Document, Record, anyone, field, on
    Price = Decimal
    Number: TypeAlias = int
    Day = date
    Money = NewType("Money", Price)
    class Line(Record):
        price: Price
        number: Number = 3
        money: Money | None = None
    class Shop(Document):
        gate = anyone
        price: Price = field.public(Price(1))
        days: dict[Day, Price | None] = field.public()
        line: Line = field.public(Line(D(3), money=Money(Price(4))))
        @on.message
        def pay(self, ctx: Command, price: D, times: Number = 2, *, prices: list[Price]) -> Money:
            self.price += sum(prices, price * times)
            return Money(self.price)
    """
    shop = stage(f"{first}\n{textwrap.dedent(source)}")
    assert shop.answer("pay", price="2.5", prices=["1"]) == "7.0"
    assert shop.view() == {"price": "7.0", "days": {}, "line": {"price": "3", "number": 3, "money": "4"}}


@pytest.mark.parametrize("first", ["", "from __future__ import annotations"])
def test_type_aliases_may_be_defined_with_typing(stage: Callable[..., Any], first: str) -> None:
    source = """
    from decimal import Decimal
    from typing import Annotated, Dict, List, Optional, Tuple, Union
    from cluster import Command, Document, anyone, field, on
    Points = Optional[int]
    Scores = Dict[str, List[Union[None, Decimal]]]
    Note = Annotated[str, "short"]
    Pair = Tuple[int, Note]
    class Game(Document):
        gate = anyone
        best: Points = field.public(None)
        scores: Scores = field.public()
        @on.message
        def play(self, ctx: Command, points: Points, note: Note) -> Pair:
            self.best = points
            self.scores[note] = [Decimal(points or 0), None]
            return points or 0, note
    """
    game = stage(f"{first}\n{textwrap.dedent(source)}")
    assert game.answer("play", points=3, note="good") == [3, "good"]
    assert game.view() == {"best": 3, "scores": {"good": ["3", None]}}


@pytest.mark.parametrize(
    ("alias", "told"),
    [
        ("Union[int, str]", "int | str cannot be stored; use a single type, optionally with `| None`"),
        ("Optional[set]", "set cannot be stored; use OrderedSet"),
        ("Callable[[int], str]", "Callable[[int], str] cannot be stored; store data"),
    ],
)
def test_types_are_named_as_the_author_wrote_them(stage: Callable[..., Any], alias: str, told: str) -> None:
    source = f"""
    from typing import Callable, Optional, Union
    from cluster import Document, anyone, field
    What = {alias}
    class Game(Document):
        gate = anyone
        what: What = field.public(None)
    """
    with pytest.raises(InvalidBundle, match=re.escape(f"field what: {told}")):
        stage(source)


PROPERTIES = """
from dataclasses import dataclass
from enum import Enum
from functools import cached_property
from cluster import Command, Document, Record, anyone, field, on, read

class Price(Record):
    cents: int
    @property
    def euros(self) -> int:
        return self.cents // 100
    @euros.setter
    def euros(self, euros: int) -> None:
        self.cents = euros * 100
    @property
    def half(self) -> int:
        return self.cents // 2
    @cached_property
    def digits(self) -> list[str]:
        return [digit for digit in str(self.cents)]

@dataclass(frozen=True)
class Word:
    text: str
    @cached_property
    def letters(self) -> list[str]:
        return [letter for letter in self.text]

class Kind(Enum):
    BIG = "big"
    @cached_property
    def letters(self) -> list[str]:
        return [letter for letter in self.value]

class Shop(Document):
    gate = anyone
    price: Price = field.public(Price(250))
    word: Word = field.public(Word("ab"))
    @property
    def euros(self) -> int:
        return self.price.euros
    @euros.setter
    def euros(self, euros: int) -> None:
        self.price.euros = euros
    @cached_property
    def all(self) -> list[str]:
        return self.price.digits + self.word.letters + Kind.BIG.letters
    @on.message
    def go(self, ctx: Command, euros: int) -> str:
        self.euros = euros
        for kept in (self.all, self.price.digits, self.word.letters, Kind.BIG.letters):
            kept.append("x")
        free = Price(100)
        free.euros += 1
        return "".join(self.all + self.price.digits + self.word.letters + Kind.BIG.letters) + str(free.cents)
    @on.message
    def wrong(self, ctx: Command) -> None:
        self.price.half = 3
    @read.view
    def shown(self) -> str:
        return "".join(self.all)
"""


def test_properties_of_records_and_documents_work_and_cached_ones_last_for_a_command(stage: Callable[..., Any]) -> None:
    shop = stage(PROPERTIES)
    first = shop.run("go", euros=3)
    assert json.loads(first.answer) == "300abbigx300xabxbigx200"
    again = shop.run("go", euros=3)
    assert (again.answer, again.steps) == (first.answer, first.steps), "nothing is left of what the first command kept"
    assert shop.view() == {"price": {"cents": 300}, "word": {"text": "ab"}, "shown": "300abbig"}
    assert "AttributeError" in shop.run("wrong").error


def test_a_new_id_can_be_a_table_or_dictionary_key(stage: Callable[..., Any]) -> None:
    jobs = stage("""
    from uuid import UUID
    from cluster import Command, Document, Record, Table, anyone, field, on
    class Job(Record):
        id: UUID
        title: str
    class Jobs(Document):
        gate = anyone
        jobs: Table[Job] = field.public(key="id")
        votes: dict[UUID, int] = field.public()
        @on.message
        def add(self, ctx: Command, title: str) -> UUID:
            return self.jobs.put(Job(ctx.new_id(), title)).id
        @on.message
        def vote(self, ctx: Command, id: UUID) -> str:
            self.votes[id] = self.votes.get(id, 0) + 1
            self.jobs[id].title += "!"
            return self.jobs[id].title
    """)
    id = jobs.answer("add", title="paint")
    assert [jobs.answer("vote", id=id), jobs.answer("vote", id=id.upper())] == ["paint!", "paint!!"]
    assert jobs.view() == {"jobs": {id: {"id": id, "title": "paint!!"}}, "votes": {id: 2}}
    again = jobs.program.load(DocumentId("stage", "one"), jobs.instance.dump())
    assert again.dump() == jobs.instance.dump()


def test_datetimes_may_be_keys_and_sets_may_hold_decimals(stage: Callable[..., Any]) -> None:
    market = stage("""
    from datetime import datetime, timedelta
    from decimal import Decimal
    from enum import Enum
    from typing import Literal
    from cluster import Command, Document, OrderedSet, Record, Table, anyone, field, on
    class Side(Enum):
        BUY = "buy"
        SELL = "sell"
    class Hour(Record):
        start: datetime
        trades: int = 0
    class Market(Document):
        gate = anyone
        hours: Table[Hour] = field.public(key="start")
        prices: OrderedSet[tuple[Side, Decimal]] = field.public()
        waits: dict[timedelta, int] = field.public()
        teas: dict[Literal["green", "black"], int] = field.public()
        @on.message
        def trade(self, ctx: Command, side: Side, price: Decimal) -> bool:
            start = ctx.now.replace(minute=0, second=0, microsecond=0)
            self.hours.setdefault(start, Hour(start)).trades += 1
            self.waits[ctx.now - start] = self.hours[start].trades
            self.teas["green"] = len(self.hours)
            known = (side, price) in self.prices
            self.prices.add((side, price))
            return known
    """)
    trades = [("buy", "1.0"), ("buy", "1.00"), ("sell", "1.00"), ("buy", "1.5")]
    assert [market.answer("trade", side=side, price=price) for side, price in trades] == [False, True, False, False]
    start = "2023-11-14T22:00:00.000Z"
    assert market.view() == {
        "hours": {start: {"start": start, "trades": 4}},
        "prices": [["buy", "1.0"], ["sell", "1.00"], ["buy", "1.5"]],
        "waits": {"PT800S": 4},
        "teas": {"green": 1},
    }
    again = market.program.load(DocumentId("stage", "one"), market.instance.dump())
    assert again.dump() == market.instance.dump()


def test_random_rows_and_members_are_drawn_as_from_a_list(stage: Callable[..., Any]) -> None:
    game = stage("""
    from cluster import Command, Document, OrderedSet, Record, Table, anyone, field, on
    class Player(Record):
        name: str
    class Game(Document):
        gate = anyone
        players: Table[Player] = field.public(key="name")
        seats: Table[Player] = field.public()
        colours: OrderedSet[str] = field.public()
        @on.construct
        def begin(self, ctx: Command) -> None:
            for name in "abc":
                self.players.put(Player(name))
                self.seats.put(Player(name))
                self.colours.add(name)
        @on.message
        def draw(self, ctx: Command) -> list[str]:
            draw = ctx.random
            rows = [draw.choice(self.players), draw.choice(self.seats)]
            rows += [*draw.choices(self.players), *draw.sample(self.seats, 1)]
            return [draw.choice(self.colours), *[row.name for row in rows]]
        @on.message
        def mix(self, ctx: Command) -> None:
            ctx.random.shuffle(self.players)
    """)
    drawn = [game.answer("draw") for _ in range(20)]
    assert [set(column) for column in zip(*drawn, strict=True)] == [set("abc")] * 5
    assert game.run("mix").error.endswith("TypeError: cannot shuffle this Table in place: shuffle a list of its items")


SIZES = """
import enum
from cluster import Command, Document, anyone, field, on
class Size(enum.Enum):
    SMALL = ("small", 2)
    LARGE = ("large", {last})
    def __init__(self, label, width):
        self.label = label
        self.width = width
class Cups(Document, version={version}):
    gate = anyone
    size: Size = field.public(Size.SMALL)
    counts: dict[Size, int] = field.public()
    @on.message
    def take(self, ctx: Command, size: Size) -> int:
        self.size = size
        self.counts[size] = self.counts.get(size, 0) + 1
        return self.size.width
"""


def test_an_enum_with_values_of_any_type_is_stored_by_its_names(stage: Callable[..., Any]) -> None:
    cups = stage(SIZES.format(last=5, version=1))
    assert cups.answer("take", size="LARGE") == 5
    assert cups.view() == {"size": "LARGE", "counts": {"LARGE": 1}}
    loaded = cups.program.load(DocumentId("stage", "one"), cups.instance.dump())
    assert loaded.dump() == cups.instance.dump()
    with pytest.raises(InvalidPayload, match="expected one of 'SMALL', 'LARGE'"):
        cups.answer("take", size="large")


def test_values_of_an_enum_that_is_stored_by_its_names_may_change(stage: Callable[..., Any]) -> None:
    old, new = stage(SIZES.format(last=5, version=1)), stage(SIZES.format(last=6, version=2))
    old.answer("take", size="LARGE")
    order = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 2_000, bytes(32), 9)
    upgraded, _ = new.program.upgrade(DocumentId("stage", "one"), old.instance.dump(), old.program, order)
    assert upgraded.document.size.width == 6


def test_tests_send_members_of_an_enum_with_values_of_any_type(tmp_path: Path) -> None:
    (tmp_path / "cups.py").write_text(SIZES.format(last=5, version=1))
    cups = load(tmp_path / "cups.py")
    size = sys.modules[cups.__module__].Size
    assert cups.simulate(by="ann@acme").visitor("ann@acme").take(size=size.LARGE) == 5


def test_nodes_of_0_1_0_cannot_store_an_enum_with_arbitrary_values() -> None:
    head, _, rest = SIZES.format(last=5, version=1).partition("    def __init__")
    code = stored(from_source(head + rest[rest.index("class Cups") :]), 1, pinned=False)
    with pytest.raises(InvalidBundle, match="the values of Size must all be str or all be int"):
        BundleLoader().load(code.encode())


def test_a_handler_can_ask_when_an_alarm_or_an_ask_is_due(stage: Callable[..., Any]) -> None:
    clock = stage("""
    from datetime import timedelta
    from cluster import Command, Document, Maybe, anyone, on
    class Clock(Document):
        gate = anyone
        @on.message
        def go(self, ctx: Command) -> list[float]:
            before = ctx.due("bell"), ctx.due(self.ring), ctx.due(self.hear)
            ctx.after(timedelta(seconds=9), self.ring, id="bell")
            ctx.after(timedelta(seconds=4), self.ring)
            asked = ctx.ask(ctx.sender, 1, self.hear, timedelta(seconds=7))
            after = ctx.due("bell"), ctx.due(self.ring), ctx.due(self.hear), ctx.due(asked)
            ctx.cancel("bell")
            if before != (None, None, None) or ctx.due("bell") is not None:
                raise ValueError()
            return [(moment - ctx.now).total_seconds() for moment in after]
        @on.alarm
        def ring(self, ctx: Command) -> None: ...
        @on.answer
        def hear(self, ctx: Command, value: Maybe[int]) -> None: ...
    """)
    assert clock.answer("go") == [9, 4, 7, 7]


def test_an_invalid_principal_string_can_be_caught_by_its_error_class(stage: Callable[..., Any]) -> None:
    names = stage("""
    from cluster import Command, Document, InvalidName, Principal, anyone, on
    class Names(Document):
        gate = anyone
        @on.message
        def agent_of(self, ctx: Command, text: str) -> str:
            try:
                return Principal.parse(text).agent
            except InvalidName as error:
                return str(error)
    """)
    assert names.answer("agent_of", text="ann@acme") == "ann"
    assert names.answer("agent_of", text="ann") == "principal 'ann' is not of the form agent@authority"


TURNS = """
from cluster import Command, Document, OrderedSet, Record, Text, anyone, field, on
class Turn(Record):
    number: int
    shown: OrderedSet[int] = field.private()
    words: list[str] = field.public()
    votes: dict[str, int] = field.public()
    text: Text = field.public()
class Game(Document):
    gate = anyone
    turn: Turn = field.public(Turn(0))
    @on.message
    def begin(self, ctx: Command, number: int) -> bool:
        self.turn = Turn(number)
        self.turn.shown.add(number)
        self.turn.words.append("a")
        self.turn.votes["a"] = number
        return Turn(3) == Turn(3, OrderedSet(), [], {}, Text())
    @on.message
    def take(self, ctx: Command, turn: Turn) -> None:
        self.turn = turn
"""


def test_containers_of_a_record_begin_empty_as_those_of_a_document_do(stage: Callable[..., Any]) -> None:
    game = stage(TURNS)
    assert [game.answer("begin", number=1), game.answer("begin", number=2)] == [True, True]
    assert game.view()["turn"] == {"number": 2, "words": ["a"], "votes": {"a": 2}, "text": ""}
    game.answer("take", turn={"number": 3})
    assert game.view()["turn"] == {"number": 3, "words": [], "votes": {}, "text": ""}


SENT = """
from cluster import Command, Document, Record, anyone, field, on, read
class Player(Record):
    name: str
    hand: list[int] = field.private()
class Board(Document):
    gate = anyone
    scores: dict[str, list[int]] = {{"ann": [1, 2]}}
    @on.message
    def add(self, ctx: Command, {parameter}) -> list[tuple[str, list[int]]]:
        self.scores["ann"].append(3)
        return sorted(self.scores.items())
    @read.view
    def board(self) -> {result}:
        return [(name, scores) for name, scores in self.scores.items()]
"""


def test_a_result_may_have_lists_in_tuples_because_it_is_not_stored(stage: Callable[..., Any]) -> None:
    board = stage(SENT.format(parameter="n: int", result="list[tuple[str, list[int]]]"))
    assert board.view()["board"] == [["ann", [1, 2]]]
    assert board.answer("add", n=1) == [["ann", [1, 2, 3]]]
    assert board.view()["board"] == [["ann", [1, 2, 3]]]


@pytest.mark.parametrize(
    ("parameter", "result"),
    [("pair: tuple[int, list[int]]", "int"), ("n: int", "list[tuple[str, Player]]"), ("n: int", "tuple[list[Player], ...]")],
)
def test_other_tuples_hold_only_immutable_values_without_hidden_fields(
    stage: Callable[..., Any], parameter: str, result: str
) -> None:
    with pytest.raises(InvalidBundle, match=r"is mutable: use tuple\[T, \.\.\.\]"):
        stage(SENT.format(parameter=parameter, result=result))


def test_a_registry_cannot_change_after_its_module_was_loaded(stage: Callable[..., Any]) -> None:
    awards = stage("""
    from cluster import Command, Document, anyone, on
    AWARDS = {}
    TITLES = ["none"]
    SEEN = {"none"}
    def award(title):
        def register(function):
            AWARDS[title] = function
            TITLES.append(title)
            SEEN.add(title)
            return function
        return register
    @award("first")
    def first(names):
        return names[0]
    class Awards(Document):
        gate = anyone
        @on.message
        def change(self, ctx: Command, which: int) -> None:
            awards, titles, seen = AWARDS, TITLES, SEEN
            if which == 0:
                awards["last"] = first
            elif which == 1:
                awards.setdefault("last", first)
            elif which == 2:
                titles.append("last")
            else:
                seen.add("last")
        @on.message
        def all(self, ctx: Command) -> list[str]:
            return [*AWARDS, *TITLES, *sorted(SEEN)]
    """)
    for which in range(4):
        assert "cannot modify a constant" in awards.run("change", which=which).error
    assert awards.answer("all") == ["first", "none", "first", "first", "none"]
