"""Tests for document upgrades: which state carries over, what hooks can do, and rollback after a failed hook."""

from __future__ import annotations

import gc
import json
import textwrap
from functools import partial
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.version_check import check_successor, fields_dropped
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Instance, Invocation, Outcome, Settings
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded
from tests.documents.pauses import interleave, pausing
from tests.stored_bundles import stored

PLACE = DocumentId("stage", "one")
ALICE = Principal("alice", "acme")
NAMES = (
    "from cluster import Before, Command, Document, OrderedSet, Principal, Record, Refused, Table, Tally, Text\n"
    "from cluster import anyone, field, on, read\n"
)


def program(source: str, settings: Settings | None = None) -> DocumentProgram:
    return loaded(NAMES + textwrap.dedent(source), settings)


def filled(code: DocumentProgram, *messages: tuple[str, dict[str, Any]]) -> Instance:
    """A document of this code after some messages."""
    instance = code.new(PLACE)
    for index, (channel, arguments) in enumerate([("", {}), *messages], 1):
        payload = code.check(channel, json.dumps(arguments).encode())
        outcome = instance.run(Invocation(channel, payload, ALICE, 1_000, index.to_bytes(32, "little"), index))
        assert outcome.code is Code.OK, outcome
    return instance


def upgraded(old: DocumentProgram, new: DocumentProgram, instance: Instance) -> tuple[Instance | None, Outcome]:
    order = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 2_000, bytes(32), 9)
    return new.upgrade(PLACE, instance.dump(), old, order)


def carried(old: DocumentProgram, new: DocumentProgram, instance: Instance) -> Instance:
    """The document after an upgrade that must succeed."""
    after, outcome = upgraded(old, new, instance)
    assert outcome.code is Code.OK, outcome.error
    assert after is not None
    return after


def view(instance: Instance | None) -> Any:
    assert instance is not None
    return json.loads(instance.view(ALICE))


FIRST = """
class Note(Document, version=1):
    gate = anyone
    name: str = field.public("")
    gone: int = field.public(7)
    stars: int = field.public(0)

    @on.message
    def call(self, ctx: Command, name: str, stars: int = 0) -> None:
        self.name, self.stars = name, stars
"""


def test_defaults_renames_and_removals_need_no_hook() -> None:
    old = program(FIRST)
    new = program(
        """
        class Note(Document, version=2):
            gate = anyone
            title: str = field.public("", was="name")
            stars: int | None = field.public(None)
            tags: list[str] = field.public()
            added: str = field.public("new")
        """
    )
    instance, outcome = upgraded(old, new, filled(old, ("call", {"name": "x", "stars": 3})))
    assert (outcome.code, outcome.answer) == (Code.OK, b"null")
    assert view(instance) == {"title": "x", "stars": 3, "tags": [], "added": "new"}


def test_in_flight_items_survive_a_rollback_to_format_1() -> None:
    sending = FIRST.replace("self.name, self.stars = name, stars", "ctx.send(Note.call, 'other', name)")
    sent = filled(program(sending), ("call", {"name": "x"}))
    before = stored(bundle.from_source(NAMES + FIRST), 1, pinned=False).encode()
    instance = carried(program(sending), BundleLoader().load(before), sent)
    assert instance.outbox is not None
    assert [item.to for item in instance.outbox.all()] == ["stage/other"]


def test_a_hook_sees_the_old_fields_and_what_carried_over() -> None:
    old = program(FIRST)
    new = program(
        """
        class Note(Document, version=2):
            gate = anyone
            name: list[str] = field.public()
            stars: int = field.public(0)
            owner: str

            @on.upgrade(since=1)
            def split(self, ctx: Command, before: Before) -> None:
                self.name = before.name.split(" ")
                self.owner = f"{before.gone} by {ctx.sender} at {ctx.index}"

            @read.view
            def told(self) -> str:
                return self.owner
        """
    )
    instance = carried(old, new, filled(old, ("call", {"name": "ann lee", "stars": 3})))
    assert view(instance) == {"name": ["ann", "lee"], "stars": 3, "told": "7 by upgrade@moot at 9"}


def test_hooks_chain_from_the_documents_version_on() -> None:
    old = program(FIRST)
    source = """
        class Note(Document, version=4):
            gate = anyone
            name: str = field.public("")
            path: list[int] = field.public()

            @on.upgrade(since=3)
            def third(self, ctx: Command, before: Before) -> None:
                self.path = [*before.path, 3]

            @on.upgrade(since=1)
            def first(self, ctx: Command, before: Before) -> None:
                self.path.append(before.gone)

            @on.upgrade(since=2)
            def second(self, ctx: Command) -> None:
                self.path.append(2)
        """
    instance = carried(old, program(source), filled(old))
    assert view(instance)["path"] == [7, 2, 3], "each hook that follows reads what the one before it made"


@pytest.mark.parametrize(
    ("body", "code", "told"),
    [
        ("self.name = str(1 // 0)", Code.FAILED, "ZeroDivisionError"),
        ("self.stars = 9\n                pass", Code.FAILED, "did not initialize these fields: owner"),
        ("while True: self.stars += 1", Code.FAILED, "exceeded its budget of steps"),
        ("before.name = 'x'", Code.FAILED, "cannot be changed"),
        ("before.lost", Code.FAILED, "no field 'lost'"),
        ("raise Refused('no')", Code.FAILED, "the hook refused: Refused no"),
    ],
)
def test_a_failing_hook_leaves_the_document_as_it_was(body: str, code: Code, told: str) -> None:
    old = program(FIRST)
    new = program(
        f"""
        class Note(Document, version=2):
            gate = anyone
            name: str = field.public("")
            stars: int = field.public(0)
            owner: str

            @on.upgrade(since=1)
            def lead(self, ctx: Command, before: Before) -> None:
                {body}
        """,
        Settings(steps_max=10_000),
    )
    document = filled(old, ("call", {"name": "x", "stars": 3}))
    state = document.dump()
    instance, outcome = upgraded(old, new, document)
    assert instance is None
    assert (outcome.code, told in outcome.error) == (code, True), outcome
    assert document.dump() == state


def test_a_change_without_a_hook_fails_the_document_and_says_why() -> None:
    old = program(FIRST)
    new = program('class Note(Document, version=2):\n    gate = anyone\n    stars: str = field.public("")\n')
    instance, outcome = upgraded(old, new, filled(old))
    assert instance is None
    assert "field stars: the type changed from int to str" in outcome.error


ROWS = """
class Bid(Record):
    who: str
    cents: int

class Sale(Document, version=1):
    gate = anyone
    bids: Table[Bid] = field.public(key="who")
    text: Text = field.public("")

    @on.message
    def bid(self, ctx: Command, who: str, cents: int) -> None:
        self.bids.put(Bid(who, cents))
        self.text.append(who)
"""


def test_rows_texts_and_records_with_new_defaulted_fields_carry_over() -> None:
    old = program(ROWS)
    new = program(
        ROWS.replace("version=1", "version=2").replace("cents: int\n\nclass", "cents: int\n    note: str = 'none'\n\nclass")
    )
    instance = carried(old, new, filled(old, ("bid", {"who": "ann", "cents": 5}), ("bid", {"who": "bo", "cents": 6})))
    assert view(instance)["bids"]["ann"] == {"who": "ann", "cents": 5, "note": "none"}
    assert view(instance)["text"] == "annbo"


def test_a_hook_makes_rows_of_the_new_class_from_old_ones() -> None:
    old = program(ROWS)
    new = program(
        """
        class Offer(Record):
            who: str
            euros: float

        class Sale(Document, version=2):
            gate = anyone
            offers: Table[Offer] = field.public(key="who")

            @on.upgrade(since=1)
            def convert(self, ctx: Command, before: Before) -> None:
                for bid in before.bids:
                    self.offers.put(Offer(bid.who, bid.cents / 100))
        """
    )
    instance = carried(old, new, filled(old, ("bid", {"who": "ann", "cents": 250})))
    assert view(instance)["offers"] == {"ann": {"who": "ann", "euros": 2.5}}


SHOP = """
import enum
from dataclasses import dataclass
from uuid import UUID

class State(enum.Enum):
    OPEN = "open"
    PAID = "paid"
    GONE = "gone"

@dataclass(frozen=True)
class Place:
    row: int

class Order(Record):
    name: str
    cents: int
    state: State = State.OPEN
    place: Place = Place(1)
    parts: "list[Order]" = []
    note: str = ""

class Shop(Document, version=1):
    gate = anyone
    orders: Table[Order] = field.public(key="name")
    log: Table[Order] = field.public()
    best: Order | None = field.public(None)
    by_state: dict[State, list[Order]] = field.public()
    state: State = field.public(State.OPEN)
    total: int = field.public(0)
    title: str = field.public("")
    tags: list[str] = field.public()
    last: Principal | None = field.public(None)

    @on.message
    def order(self, ctx: Command, name: str, cents: int) -> None:
        order = Order(name, cents, State.PAID, Place(cents), [Order("part", 1)], "?")
        self.orders.put(order)
        self.log.put(order)
        self.best = order
        self.by_state.setdefault(State.PAID, []).append(order)
        self.state = State.PAID
        self.total += cents
        self.title = name
        self.tags.append(name)
        self.last = ctx.sender
"""
RENAMED = {
    "version=1": "version=2",
    "    name: str\n    cents: int": (
        "    who: str = field.public(was='name')\n    price: Decimal = field.public(Decimal(7), was='cents')"
    ),
    "import enum": "import enum\nfrom decimal import Decimal",
    'key="name"': 'key="who"',
    '    note: str = ""': "    new: bool = True",
    "total: int = field.public(0)": "total: Tally = field.public()",
    'title: str = field.public("")': "title: Text = field.public()",
    "tags: list[str] = field.public()": "tags: tuple[str, ...] = field.public(())",
    "last: Principal | None": "last: str | None",
    '    GONE = "gone"\n': '    GONE = "gone"\n    NEW = "new"\n',
}


def changed(source: str, changes: dict[str, str]) -> str:
    for before, after in changes.items():
        assert before in source, before
        source = source.replace(before, after)
    return source.partition("    @on.message")[0]


def test_lossless_conversions_apply_at_any_depth() -> None:
    old, new = program(SHOP), program(changed(SHOP, RENAMED))
    document = filled(old, ("order", {"name": "tea", "cents": 5}), ("order", {"name": "ink", "cents": 6}))
    instance = carried(old, new, document)
    seen = view(instance)

    def order(name: str, price: str) -> dict[str, Any]:
        part = {"who": "part", "price": "1", "state": "open", "place": {"row": 1}, "parts": [], "new": True}
        return {"who": name, "price": price, "state": "paid", "place": {"row": int(price)}, "parts": [part], "new": True}

    tea, ink = order("tea", "5"), order("ink", "6")
    assert seen == {
        "orders": {"tea": tea, "ink": ink},
        "log": dict(zip(json.loads(document.view(ALICE))["log"], (tea, ink), strict=True)),
        "best": ink,
        "by_state": {"paid": [tea, ink]},
        "state": "paid",
        "total": 11,
        "title": "ink",
        "tags": ["tea", "ink"],
        "last": "alice@acme",
    }
    assert instance is not None
    assert new.load(PLACE, instance.dump()).dump() == instance.dump()
    assert instance.size_bytes() == new.load(PLACE, instance.dump()).size_bytes()
    assert fields_dropped(old, new) == ("Order.note",)


HOOKED = """
    @on.upgrade(since=1, record=Order)
    def renew(self, ctx: Command, before: Before) -> Order:
        assert before.state == State.PAID or before.name == "part"
        return Order(before.name, before.cents / 100, before.state, notes=before.parts[:0] and [] or [before.note])

    @on.upgrade(since=1)
    def count(self, ctx: Command, before: Before) -> None:
        self.state = before.state
        self.open = len(before.orders.where(state=State.PAID))
        self.first = before.best.state
"""


def test_a_hook_converts_each_old_record_and_sees_the_new_enum() -> None:
    changes = {
        "version=1": "version=2",
        "cents: int": "euros: float",
        '    note: str = ""': "    notes: list[str] = []",
        "    state: State = field.public(State.OPEN)": (
            "    state: State = field.public()\n    open: int = field.public(0)\n    first: State = field.public()"
        ),
    }
    old, new = program(SHOP), program(changed(SHOP, changes) + HOOKED)
    check_successor([old], new)
    instance = carried(old, new, filled(old, ("order", {"name": "tea", "cents": 250})))
    seen = view(instance)
    tea = {"name": "tea", "euros": 2.5, "state": "paid", "place": {"row": 1}, "parts": [], "notes": ["?"]}
    assert (seen["orders"], list(seen["log"].values()), seen["best"]) == ({"tea": tea}, [tea], tea)
    assert (seen["state"], seen["open"], seen["first"]) == ("paid", 1, "paid")
    assert fields_dropped(old, new) == ()
    without = program(changed(SHOP, {"version=1": "version=2", "cents: int": "euros: float"}))
    with pytest.raises(
        InvalidBundle, match=r"field orders: Order.euros is new and has no default; give it a default, or write a hook"
    ):
        check_successor([old], without)


def test_rows_add_to_the_step_budget_of_an_upgrade() -> None:
    old = program(ROWS, Settings(steps_max=2_000))
    hook = "    @on.upgrade(since=1, record=Bid)\n    def renew(self, ctx: Command, before: Before) -> Bid:\n"
    hook += "        return Bid(before.who, sum([before.cents for _ in range(50)]))\n"
    new = program(ROWS.replace("version=1", "version=2") + hook, Settings(steps_max=2_000))
    document = filled(old, *(("bid", {"who": str(number), "cents": number}) for number in range(100)))
    instance, outcome = upgraded(old, new, document)
    assert outcome.code is Code.OK, outcome.error
    assert view(instance)["bids"]["99"]["cents"] == 99 * 50
    assert outcome.steps > 2_000


def test_the_outcome_digest_covers_carried_over_fields() -> None:
    """Replicas compare chains: a field that came out differently must show although no handler wrote it."""
    old = program(FIRST)
    new = program(FIRST.replace("version=1", "version=2"))
    writes = {upgraded(old, new, filled(old, ("call", {"name": name})))[1].writes for name in ("x", "y", "x")}
    assert len(writes) == 2


@pytest.mark.slow
@given(name=st.text(max_size=8).filter(lambda text: text.isprintable()), stars=st.integers(-(2**53) + 1, 2**53 - 1))
def test_an_upgrade_to_equal_fields_keeps_every_state(name: str, stars: int) -> None:
    old, new = _EQUAL
    document = filled(old, ("call", {"name": name, "stars": stars}))
    instance, outcome = upgraded(old, new, document)
    assert outcome.code is Code.OK
    assert instance is not None
    assert instance.dump() == document.dump()


_EQUAL = program(FIRST), program(FIRST.replace("version=1", "version=2"))


@pytest.mark.parametrize(
    ("hook", "told"),
    [
        ("@on.upgrade(since=2)\n    def lead(self, ctx: Command) -> None: pass", "from since=2"),
        ("@on.upgrade(since=1)\n    def lead(self) -> None: pass", "an upgrade hook must take"),
        ("@on.upgrade(since=1)\n    def lead(self, ctx: Command, x: int) -> None: pass", "an upgrade hook must take"),
        ("@on.upgrade(since=1)\n    def lead(self, ctx: Command) -> int: return 1", "an upgrade hook must take"),
        (
            "@on.upgrade(since=1)\n    def a(self, ctx: Command) -> None: pass\n"
            "    @on.upgrade(since=1)\n    def b(self, ctx: Command) -> None: pass",
            "two upgrade hooks with since=1",
        ),
        ("@on.upgrade(since=1, record=Row)\n    def lead(self, ctx: Command) -> Row: pass", "a record hook must take"),
    ],
)
def test_an_invalid_hook_is_rejected(hook: str, told: str) -> None:
    with pytest.raises(InvalidBundle, match=told):
        program(f"class Row(Record):\n    x: int\n\nclass Note(Document, version=2):\n    gate = anyone\n    {hook}\n")


BOOK = """
import dataclasses
import enum
from typing import NamedTuple

class Side(enum.Enum):
    BUY = "buy"

class Point(NamedTuple):
    x: int
    y: int

@dataclasses.dataclass(frozen=True)
class Stroke:
    colour: str
    points: tuple[Point, ...]

class Level(Record):
    price: int
    side: Side = Side.BUY
    inner: "list[Level]" = []

class Trader(Record):
    name: str
    cents: int
    best: Level | None = None
"""
OLD_BOOK = (
    BOOK
    + """
class Book(Document, version=1):
    gate = anyone
    bids: list[Level] = field.public([Level(3, inner=[Level(1)])])
    strokes: list[Stroke] = field.public([Stroke("red", (Point(1, 2),))])
    traders: list[Trader] = field.public([Trader("ann", 150, Level(3))])
"""
)
NEW_BOOK = (
    BOOK.replace('BUY = "buy"', 'BUY = "buy"\n    SELL = "sell"')
    .replace("    price: int\n", "    price: int\n    orders: int = 7\n")
    .replace("cents: int", "euros: float")
    + """
class Line(Record):
    colour: str
    points: tuple[Point, ...]

class Book(Document, version=2):
    gate = anyone
    levels: dict[str, list[Level]] = field.public()
    lines: list[Line] = field.public()
    traders: list[Trader] = field.public()
    told: str = field.public("")

    @on.upgrade(since=1, record=Trader)
    def pay(self, ctx: Command, before: Before) -> Trader:
        return dataclasses.replace(before, euros=before.cents / 100)

    @on.upgrade(since=1)
    def sort(self, ctx: Command, before: Before) -> None:
        self.levels["buy"] = before.bids
        self.lines = [Line(old.colour, old.points) for old in before.strokes]
        assert before.strokes == [Stroke("red", (Point(1, 2),))]
        assert before.traders[0].best == Level(3)
        self.levels["more"] = [dataclasses.replace(before.bids[0], price=9, inner=[])]
        try:
            self.traders = before.traders
        except TypeError:
            self.told = "other fields"
"""
)


def test_old_values_fit_new_classes_that_have_all_their_fields() -> None:
    old, new = program(OLD_BOOK), program(NEW_BOOK)
    document = filled(old)
    instance = carried(old, new, document)

    def level(price: int, *inner: Any) -> dict[str, Any]:
        return {"price": price, "orders": 7, "side": "buy", "inner": list(inner)}

    assert view(instance) == {
        "levels": {"buy": [level(3, level(1))], "more": [level(9)]},
        "lines": [{"colour": "red", "points": [[1, 2]]}],
        "traders": [{"name": "ann", "euros": 1.5, "best": level(3)}],
        "told": "other fields",
    }
    assert instance is not None
    assert new.load(PLACE, instance.dump()).dump() == instance.dump()


def test_a_hook_learns_why_an_old_record_does_not_fit() -> None:
    source = NEW_BOOK.replace("except TypeError", "except KeyError")
    old = program(OLD_BOOK)
    _, outcome = upgraded(old, program(source), filled(old))
    assert "expected Trader, got the old version of the class" in outcome.error


PHASES = """
import enum

class Phase(enum.Enum):
    OPEN = enum.auto()
    DONE = enum.auto()

class Job(Record):
    phase: Phase
    cents: int = 0

class Board(Document, version=1):
    gate = anyone
    phase: Phase = field.public(Phase.DONE)
    jobs: list[Job] = field.public()
    counts: dict[Phase, int] = field.public()

    @on.message
    def fill(self, ctx: Command) -> None:
        self.jobs.append(Job(Phase.DONE))
        self.counts[Phase.DONE] = 7
"""


def test_hooks_find_members_of_an_enum_by_name_when_its_values_have_changed() -> None:
    new = PHASES.replace("    DONE =", "    PAUSED = enum.auto()\n    DONE =").replace("version=1", "version=2")
    hooks = """
    @on.upgrade(since=1, record=Job)
    def job(self, ctx: Command, before: Before) -> Job:
        return Job(before.phase, 5)

    @on.upgrade(since=1)
    def board(self, ctx: Command, before: Before) -> None:
        self.phase = before.phase
        self.counts = {Phase.DONE: before.counts[Phase.DONE], Phase.PAUSED: before.counts.get(Phase.PAUSED, 0)}
"""
    old = program(PHASES)
    instance = carried(old, program(new + hooks), filled(old, ("fill", {})))
    assert view(instance) == {"phase": 3, "jobs": [{"phase": 3, "cents": 5}], "counts": {"3": 7, "2": 0}}


STROKES = """
from dataclasses import replace

class Point(Record):
    x: int

class Stroke(Record):
    color: str
    path: list[int] = []
    names: dict[str, int] = {}
    points: list[Point] = []

class Board(Document, version=1):
    gate = anyone
    strokes: list[Stroke] = field.public()

    @on.message
    def draw(self, ctx: Command) -> None:
        self.strokes.append(Stroke("3", [1, 2], {"a": 1}, [Point(4)]))
"""


@pytest.mark.parametrize(
    "made", ["replace(before, color=int(before.color))", "Stroke(3, before.path, before.names, before.points)"]
)
def test_a_hook_for_a_record_passes_on_the_containers_of_the_old_one(made: str) -> None:
    hook = f"""
    @on.upgrade(since=1, record=Stroke)
    def number(self, ctx: Command, before: Before) -> Stroke:
        return {made}
"""
    new = changed(STROKES, {"version=1": "version=2", "color: str": "color: int", 'Stroke("3"': "Stroke(3"}) + hook
    old = program(STROKES)
    instance = carried(old, program(new), filled(old, ("draw", {})))
    stroke = {"color": 3, "path": [1, 2], "names": {"a": 1}, "points": [{"x": 4}]}
    assert view(instance) == {"strokes": [stroke]}


KEYED = """
class Job(Record):
    name: str
    code: str

class Board(Document, version={version}):
    gate = anyone
    jobs: Table[Job] = field.public(key={key!r})

    @on.message
    def put(self, ctx: Command) -> None:
        self.jobs.put(Job("paint", "p"))
        self.jobs["paint"].code = "p1"
"""


def test_a_hook_stores_the_old_table_under_another_key() -> None:
    """The hook needs copies of the old rows, because a row cannot be in two places."""
    hook = """
    @on.upgrade(since=1)
    def by_code(self, ctx: Command, before: Before) -> None:
        self.jobs = before.jobs
"""
    old, new = program(KEYED.format(version=1, key="name")), program(KEYED.format(version=2, key="code") + hook)
    assert view(carried(old, new, filled(old, ("put", {})))) == {"jobs": {"p1": {"name": "paint", "code": "p1"}}}


def test_a_class_with_a_blob_as_a_default_is_upgraded() -> None:
    source = """
from cluster import Blob

class Card(Document, version={}):
    gate = anyone
    picture: Blob = field.public(Blob(b"abc"))
"""
    old, new = program(source.format(1)), program(source.format(2))
    assert view(carried(old, new, filled(old)))["picture"]["size"] == 3


def test_members_of_a_set_that_become_one_member_are_there_once() -> None:
    source = """
import enum

class Color(enum.Enum):
    GRAY = "gray"
    GREY = {value!r}

class Box(Document, version={version}):
    gate = anyone
    colors: OrderedSet[Color] = field.public()

    @on.message
    def fill(self, ctx: Command) -> None:
        self.colors = [Color.GRAY, Color.GREY]
"""
    hook = """
    @on.upgrade(since=1)
    def merge(self, ctx: Command, before: Before) -> None:
        self.colors = before.colors
"""
    old, new = program(source.format(version=1, value="grey")), program(source.format(version=2, value="gray") + hook)
    assert view(carried(old, new, filled(old, ("fill", {})))) == {"colors": ["gray"]}


@pytest.mark.parametrize(
    ("declared", "fill", "pairs"),
    [
        ("dict[Color, int] = field.public()", "self.stock[color] = 1", "before.stock.items()"),
        (
            "dict[tuple[int, Color], int] = field.public()",
            "self.stock[0, color] = 1",
            "[(key[1], count) for key, count in before.stock.items()]",
        ),
        (
            "Table[Paint] = field.public(key='color')",
            "self.stock.put(Paint(color, 1))",
            "[(row.color, row.count) for row in before.stock]",
        ),
    ],
)
def test_a_hook_sees_all_entries_whose_keys_become_one_member(declared: str, fill: str, pairs: str) -> None:
    source = f"""
import enum

class Color(enum.Enum):
    GRAY = "gray"
    GREY = {{value!r}}

class Paint(Record):
    color: Color
    count: int

class Shop(Document, version={{version}}):
    gate = anyone
    stock: {declared}
    total: dict[Color, int] = field.public()

    @on.message
    def fill(self, ctx: Command) -> None:
        for color in Color:
            {fill}
"""
    hook = f"""
    @on.upgrade(since=1)
    def merge(self, ctx: Command, before: Before) -> None:
        for color, count in {pairs}:
            self.total[Color[color.name]] = self.total.get(Color[color.name], 0) + count
"""
    old, new = program(source.format(version=1, value="grey")), program(source.format(version=2, value="gray") + hook)
    assert view(carried(old, new, filled(old, ("fill", {}))))["total"] == {"gray": 2}


def test_upgrades_share_their_plan_but_not_their_document_and_do_not_retain_the_old_code() -> None:
    old = program(
        """
        class Row(Record):
            number: int

        class Sheet(Document, version=1):
            gate = anyone
            name: str = field.public("")
            rows: list[Row] = field.public()

            @on.message
            def fill(self, ctx: Command, name: str) -> None:
                self.name = name
                self.rows = [Row(number) for number in range(3)]
        """
    )
    new = program(
        """
        class Row(Record):
            owner: str

        class Sheet(Document, version=2):
            gate = anyone
            name: str = field.public("")
            rows: list[Row] = field.public()

            @on.upgrade(since=1, record=Row)
            def name_row(self, ctx: Command, before: Before) -> Row:
                return Row("".join([letter for letter in self.name]))
        """
    )
    jobs = [partial(upgraded, old, new, filled(old, ("fill", {"name": name}))) for name in "ab"]
    jobs[0]()
    with pausing():
        results = interleave(jobs)
    assert [view(after)["rows"] for after, _ in results] == [[{"owner": name}] * 3 for name in "ab"]

    assert list(new.migrations) == [old]
    del old, jobs
    gc.collect()
    assert not new.migrations
