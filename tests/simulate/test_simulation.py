"""Tests that simulated documents give the same results, refusals, views and patches as a cluster.

Only the test advances time.
"""

from __future__ import annotations

import importlib
import sys
import textwrap
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from cluster.documents.runtime import Settings
from cluster.errors import (
    BudgetExceeded,
    DocumentDeleted,
    DocumentExists,
    HandlerFailed,
    InvalidBundle,
    InvalidPayload,
    PermissionDenied,
    Unavailable,
    UnknownChannel,
    UnknownDocument,
)
from cluster.examples.chat import NotAMember, NotTheOwner, Room
from cluster.examples.lobby import Lobby
from cluster.simulate import Simulation
from cluster.simulate.importing import load
from tests.simulate.conftest import Define

GUESTBOOK = '''
"""Everybody of acme signs once."""
from datetime import datetime

from cluster import Command, Document, Principal, Record, Refused, Table, field, on, read


class Entry(Record):
    who: Principal
    text: str
    at: datetime


class AlreadySigned(Refused):
    """One entry for each guest."""


class Guestbook(Document, version=1):
    entries: Table[Entry] = field.public(key="who")
    closed: bool = field.private(False)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme" and not self.closed

    @on.message
    def sign(self, ctx: Command, text: str) -> int:
        if ctx.sender in self.entries:
            raise AlreadySigned(str(ctx.sender))
        self.entries.put(Entry(ctx.sender, text, ctx.now))
        return len(self.entries)

    @on.message
    def close(self, ctx: Command) -> None:
        self.closed = True

    @on.message
    def stumble(self, ctx: Command) -> int:
        return 1 // (len(self.entries) - len(self.entries))

    @on.message
    def loop(self, ctx: Command) -> None:
        while True:
            pass

    @on.message
    def draw(self, ctx: Command) -> int:
        return ctx.random.below(1_000_000)
'''


@pytest.fixture
def guestbook(define: Define) -> ModuleType:
    return define(GUESTBOOK)


@pytest.fixture
def book(guestbook: ModuleType) -> Simulation:
    return guestbook.Guestbook.simulate(by="alice@acme")


def test_answers_views_and_patches_are_those_of_a_client(book: Simulation) -> None:
    alice, bob = book.visitor("alice@acme"), book.visitor("bob@acme")
    screen = bob.watch()
    assert alice.sign(text="hello") == 1
    assert bob.sign(text="me too") == 2
    entry = {"who": "alice@acme", "text": "hello", "at": "2030-01-01T12:00:00.000Z"}
    assert screen.view["entries"]["alice@acme"] == entry
    assert screen.view == bob.view() == alice.view()
    assert screen.patches[0] is None
    assert [operation["op"] for patch in screen.patches[1:] if patch for operation in patch] == ["add", "add"]
    assert screen.position == bob.position


REFUSING = '''
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum

from cluster import Command, Document, Refused, anyone, on


class Kind(Enum):
    CASH = "cash"


@dataclass
class Poor(Refused):
    """Not enough money."""

    kind: Kind
    needed: Decimal
    until: datetime
    of: list[int]


class Late(Refused):
    """Handed in too late."""

    def __init__(self, days: int, *names: str, fee: Decimal = Decimal("0.50")) -> None:
        super().__init__(f"{days} days late")
        self.days, self.names, self.fee = days, names, fee


class Shut(Refused):
    """It is closed."""


class Shop(Document):
    gate = anyone

    @on.message
    def poor(self, ctx: Command) -> None:
        raise Poor(Kind.CASH, Decimal("1010.00"), until=ctx.now, of=[1, 2])

    @on.message
    def late(self, ctx: Command) -> None:
        raise Late(3, "ann", "bo", fee=Decimal("1.50"))

    @on.message
    def shut(self, ctx: Command) -> None:
        raise Shut
'''


def test_a_refusal_has_the_text_and_the_typed_fields_of_the_one_that_was_raised(define: Define) -> None:
    shop = define(REFUSING)
    ann = shop.Shop.simulate(by="ann@acme").visitor("ann@acme")
    with pytest.raises(shop.Late) as late:
        ann.late()
    assert (late.value.days, late.value.names, late.value.fee) == (3, ("ann", "bo"), Decimal("1.50"))
    assert str(late.value) == "3 days late"
    with pytest.raises(shop.Poor) as poor:
        ann.poor()
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    assert poor.value == shop.Poor(shop.Kind.CASH, Decimal("1010.00"), noon, [1, 2])
    assert str(poor.value) == poor.value.__cause__.message
    assert str(poor.value).startswith("Not enough money (kind=Kind.CASH, needed=1010.00, until=2030-01-01")
    with pytest.raises(shop.Shut, match=r"It is closed\."):
        ann.shut()


def test_records_may_be_parameters(define: Define) -> None:
    tasks = define(
        "from datetime import timedelta\nfrom cluster import Command, Document, Record, anyone, on\n\n"
        "class Task(Record):\n    title: str\n    within: timedelta\n    tags: list[str] = []\n\n"
        "class Tasks(Document):\n    gate = anyone\n\n    @on.message\n"
        "    def add(self, ctx: Command, tasks: list[Task]) -> Task:\n        return tasks[0]\n"
    )
    ann = tasks.Tasks.simulate(by="ann@acme").visitor("ann@acme")
    task = tasks.Task("paint", timedelta(hours=1), ["red"])
    assert ann.add(tasks=[task]) == {"title": "paint", "within": "PT3600S", "tags": ["red"]}


def test_a_refusal_is_raised_as_the_class_that_the_test_has_imported(guestbook: ModuleType, book: Simulation) -> None:
    alice = book.visitor("alice@acme")
    alice.sign(text="one")
    with pytest.raises(guestbook.AlreadySigned) as refused:
        alice.sign(text="two")
    assert refused.value.args == ("alice@acme",)
    assert len(alice.view()["entries"]) == 1


def test_a_bug_of_the_author_is_raised_with_the_authors_frames(book: Simulation) -> None:
    with pytest.raises(HandlerFailed) as failed:
        book.visitor("alice@acme").stumble()
    (note,) = failed.value.__notes__
    assert "return 1 // (len(self.entries) - len(self.entries))" in note
    assert "ZeroDivisionError" in note
    assert book.errors == [note]


def test_errors_of_the_cluster_are_raised_as_in_a_client(guestbook: ModuleType) -> None:
    book = guestbook.Guestbook.simulate(by="alice@acme", settings=Settings(steps_max=10_000))
    alice = book.visitor("alice@acme")
    with pytest.raises(UnknownChannel):
        alice.no_such_channel()
    with pytest.raises(InvalidPayload):
        alice.sign(text=5)
    with pytest.raises(BudgetExceeded):
        alice.loop()
    with pytest.raises(DocumentExists):
        alice.create()
    with pytest.raises(PermissionDenied):
        book.visitor("mallory@evil").view()
    with pytest.raises(PermissionDenied):
        book.visitor("mallory@evil").watch()
    with pytest.raises(PermissionDenied):
        alice.delete()
    assert alice.view() == {"entries": {}}


def test_a_gate_that_closes_ends_the_screens(book: Simulation) -> None:
    alice = book.visitor("alice@acme")
    screen = alice.watch()
    alice.close()
    assert isinstance(screen.ended, PermissionDenied)
    with pytest.raises(PermissionDenied):
        alice.sign(text="too late")


@pytest.mark.extended
def test_time_moves_only_when_the_test_moves_it(guestbook: ModuleType) -> None:
    began = datetime(2031, 5, 1, tzinfo=UTC)
    book = guestbook.Guestbook.simulate(by="alice@acme", now=began)
    alice, bob = book.visitor("alice@acme"), book.visitor("bob@acme")
    alice.sign(text="one")
    book.advance(timedelta(days=400))
    bob.sign(text="two")
    assert book.now == began + timedelta(days=400)
    entries = alice.view()["entries"]
    assert [entry["at"] for entry in entries.values()] == ["2031-05-01T00:00:00.000Z", "2032-06-04T00:00:00.000Z"]
    with pytest.raises(ValueError, match="time zone"):
        book.advance_to(datetime(2040, 1, 1))


@pytest.mark.slow
def test_alarms_fire_on_time_in_order_and_survive_a_node_restart(define: Define) -> None:
    source = (
        "from datetime import timedelta\n\nfrom cluster import Command, Document, anyone, field, on\n\n\n"
        "class Clock(Document):\n    gate = anyone\n    rings: list[str] = field.public()\n\n"
        "    @on.message\n    def arm(self, ctx: Command, seconds: int) -> None:\n"
        "        ctx.after(timedelta(seconds=seconds), self.ring)\n\n"
        "    @on.alarm\n    def ring(self, ctx: Command) -> None:\n        self.rings.append(ctx.now.isoformat())\n"
    )
    clock = define(source).Clock.simulate()
    alice = clock.visitor("alice@acme")
    screen = alice.watch()
    for seconds in (90, 30, 3 * 86_400):
        alice.arm(seconds=seconds)
    clock.advance(timedelta(seconds=60))
    assert screen.view["rings"] == ["2030-01-01T12:00:30+00:00"]
    clock.restart()
    clock.advance(timedelta(days=30))
    assert screen.view["rings"] == [
        "2030-01-01T12:00:30+00:00",
        "2030-01-01T12:01:30+00:00",
        "2030-01-04T12:00:00+00:00",
    ]


def test_the_same_seed_gives_the_same_simulation(guestbook: ModuleType) -> None:
    def drawn(seed: int) -> list[int]:
        book = guestbook.Guestbook.simulate(by="alice@acme", seed=seed)
        return [book.visitor("alice@acme").draw() for _ in range(5)]

    assert drawn(1) == drawn(1) != drawn(2)


def test_all_that_is_due_at_a_moment_happens_then(tmp_path: Path) -> None:
    (tmp_path / "room.py").write_text(
        textwrap.dedent("""
            from datetime import timedelta

            from cluster import Command, Document, anyone, field, on

            class Room(Document):
                gate = anyone
                ended: int = field.public(0)

                @on.message
                def book(self, ctx: Command, hours: int) -> None:
                    ctx.after(timedelta(hours=hours), self.end)

                @on.alarm
                def end(self, ctx: Command) -> None:
                    self.ended += 1
        """)
    )
    room = load(tmp_path / "room.py").simulate()
    ann = room.visitor("ann@acme")
    for _ in range(30):
        ann.book(hours=1)
    room.advance(timedelta(hours=1))
    assert room.state["ended"] == 30
    ann.book(hours=0)
    assert room.state["ended"] == 31


def test_a_dropped_connection_catches_up_on_reconnect(book: Simulation) -> None:
    alice, bob = book.visitor("alice@acme"), book.visitor("bob@acme")
    screen = bob.watch()
    bob.drop()
    alice.sign(text="unseen")
    assert screen.view == {"entries": {}}
    with pytest.raises(Unavailable):
        bob.view()
    bob.connect()
    assert screen.view == alice.view() != {"entries": {}}
    assert screen.patches[-1] is not None, "what was missed came as a patch"


def test_time_does_not_advance_across_a_restart(book: Simulation) -> None:
    began = book.now
    for _ in range(3):
        book.restart()
    alice = book.visitor("alice@acme")
    alice.sign(text="now")
    assert book.now == began
    assert alice.view()["entries"]["alice@acme"]["at"] == "2030-01-01T12:00:00.000Z"


def test_a_restarted_node_has_everything_that_was_acknowledged(book: Simulation) -> None:
    alice = book.visitor("alice@acme")
    screen = alice.watch()
    alice.sign(text="kept")
    before = alice.view()
    book.restart()
    assert alice.view() == before
    book.visitor("bob@acme").sign(text="after")
    assert screen.view == alice.view()
    assert len(screen.view["entries"]) == 2


def test_a_screen_that_was_closed_changes_no_more(book: Simulation) -> None:
    alice = book.visitor("alice@acme")
    screen = alice.watch()
    screen.close()
    alice.sign(text="unseen")
    assert screen.view == {"entries": {}}


def test_a_hidden_value_never_reaches_a_visitor_who_may_not_see_it() -> None:
    room = Room.simulate(by="alice@acme", title="tea")
    alice, bob = room.visitor("alice@acme"), room.visitor("bob@acme")
    screen = bob.watch()
    alice.say(text="the secret word")
    with pytest.raises(NotAMember):
        bob.say(text="let me in")
    assert all(b"secret" not in body for body in screen.received)
    alice.invite(who="bob@acme")
    assert any(b"secret" in body for body in screen.received)
    with pytest.raises(NotTheOwner):
        bob.expel(who="alice@acme")


def test_a_test_may_look_at_private_fields(guestbook: ModuleType, book: Simulation) -> None:
    book.visitor("alice@acme").sign(text="hello")
    assert (book.state["closed"], book.state["entries"]["alice@acme"]["text"]) == (False, "hello")
    with pytest.raises(UnknownDocument):
        _ = guestbook.Guestbook.simulate(by=None).state


def test_a_deleted_document_ends_its_screens_and_can_be_recreated() -> None:
    room = Room.simulate(by="alice@acme", title="tea")
    alice = room.visitor("alice@acme")
    screen = alice.watch()
    alice.delete()
    assert isinstance(screen.ended, DocumentDeleted)
    with pytest.raises(DocumentDeleted):
        alice.view()
    alice.create(title="coffee")
    assert alice.view()["title"] == "coffee"


def test_a_class_that_cannot_be_deployed_raises_every_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "no_document.py").write_text(
        "import time\n\nfrom cluster import Document\n\n\nclass Bad(Document):\n    pass\n"
    )
    monkeypatch.syspath_prepend(str(tmp_path))
    module = importlib.import_module("no_document")
    with pytest.raises(InvalidBundle, match=r"no_document.py:1: ambient-time"):
        module.Bad.simulate()
    del sys.modules["no_document"]


def test_a_package_is_deployed_whole_when_its_modules_import_each_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = tmp_path / "shop_of_a_test"
    package.mkdir()
    (package / "__init__.py").write_text("")
    (package / "prices.py").write_text(
        "from cluster import Refused\n\n\nclass TooDear(Refused):\n    pass\n\n\n"
        "def price(name: str) -> int:\n    if len(name) > 8:\n        raise TooDear()\n    return len(name)\n"
    )
    source = (
        "from cluster import Command, Document, anyone, on\nfrom shop_of_a_test.prices import price\n\n\n"
        "class Shop(Document):\n    gate = anyone\n\n    @on.message\n    def ask(self, ctx: Command, name: str) -> int:\n"
        "        return price(name)\n"
    )
    (package / "counter.py").write_text(source)
    monkeypatch.syspath_prepend(str(tmp_path))
    shop: Any = importlib.import_module("shop_of_a_test.counter")
    alice = shop.Shop.simulate().visitor("alice@acme")
    assert alice.ask(name="tea") == 3
    with pytest.raises(sys.modules["shop_of_a_test.prices"].TooDear):
        alice.ask(name="champagne")
    for name in [name for name in list(sys.modules) if name.startswith("shop_of_a_test")]:
        del sys.modules[name]


def test_time_passes_for_a_document_that_nobody_has_watched_yet() -> None:
    lobby = Lobby.simulate(by="ann@test")
    lobby.advance(timedelta(seconds=1))
    assert lobby.visitor("ann@test").view()["free"] == 2


def test_a_parameter_that_is_named_like_an_argument_of_the_simulation_is_given_by_a_visitor(tmp_path: Path) -> None:
    (tmp_path / "named.py").write_text(
        "from cluster import Command, Document, anyone, field, on\n\n"
        "class Named(Document):\n    gate = anyone\n    name: str = field.public('')\n\n"
        "    @on.construct\n    def begin(self, ctx: Command, key: str) -> None:\n        self.name = key\n"
    )
    named: Any = load(tmp_path / "named.py")
    with pytest.raises(TypeError, match=r'with by=None, and then call \.visitor\("ann@acme"\)\.create\(key=\.\.\.\)'):
        named.simulate(by="ann@acme", key="tea")
    ann = named.simulate(by=None).visitor("ann@acme")
    ann.create(key="tea")
    assert ann.view() == {"name": "tea"}
