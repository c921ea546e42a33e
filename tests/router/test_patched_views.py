"""Tests that a patched view equals a fresh one, including member order, in Python and in the browser."""

from __future__ import annotations

import json
import random
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.state import apply_patch
from cluster.router.sessions import frames
from cluster.simulate.importing import load
from tests.seeds import thinned

NODE = shutil.which("node")
PATCH_JS = Path(frames.__file__).parents[1] / "static/moot/patch.js"
SOURCE = """
from moot import Command, Document, Presence, Principal, Record, Table, Text, anyone, field, latest, on, read

class Cursor(Record):
    at: int

class Card(Record):
    @read.policy
    def is_up(self, who: Principal) -> bool:
        return self.rank % 2 == 0

    name: str
    face: str = field.visible(is_up, "face")
    rank: int = 0

class Ticket(Record):
    name: str
    rank: int
    marks: dict[str, int]

class Sheet(Record):
    rows: list[str]
    order: list[int]

class Desk(Document):
    gate = anyone

    @read.policy
    def is_open(self, who: Principal) -> bool:
        return self.level % 3 > 0

    @read.policy
    def may_see(self, ticket: Ticket, who: Principal) -> bool:
        return ticket.rank > 0 and (ticket.rank != 1 or self.level % 2 == 0)

    @read.policy
    def is_high(self, card: Card, who: Principal) -> bool:
        return card.rank > 0

    level: int = field.private(1)
    cursors: Presence[Cursor] = field.public()
    {fields}

    @read.view
    def ranks(self, *, least: int) -> dict[str, int]:
        return {{ticket.name: ticket.rank for ticket in sorted(self.queue, key=lambda each: each.rank) if ticket.rank >= least}}

    @read.view
    def share(self) -> int:
        return 12 // (self.level % 4)

    @on.message
    def do(self, ctx: Command, steps: list[tuple[str, str, int]]) -> None:
        for action, name, number in steps:
            if action == "level":
                self.level = number
            elif action == "clear":
                self.ages = dict(reversed(list(self.ages.items())))
                self.tickets = list(self.tickets)[number:]
            if action in ("remove", "again"):
                self.ages.pop(name, None)
                self.stock.pop(name, None)
                for table in (self.queue, self.tickets, self.cards):
                    table.discard(name)
            if action in ("put", "again"):
                self.ages[name] = number
                self.stock.setdefault(name, {{}})["map" if number else name] = number
                self.sheet = Sheet([name, "b"], [1, 0])
                self.body.splice(min(number, len(self.body)), 0, name)
                self.cards.put(Card(name, rank=number))
                for table in (self.queue, self.tickets):
                    table.put(Ticket(name, number, {{"b": 1, "2": 2}} if number % 2 else {{"2": 2, "a": 0, "b": 1}}))
"""
FIELDS = [
    "ages: dict[str, int] = field.{shown}",
    "stock: dict[str, dict[str, int]] = field.public()",
    "body: Text = field.{shown}",
    "sheet: Sheet | None = field.public(None)",
    'queue: Table[Ticket] = field.visible(may_see, key="name", window=latest({window}))',
    'tickets: Table[Ticket] = field.visible({rows}, key="name")',
    'cards: Table[Card] = field.visible(is_high, key="name")',
]
NAMES = ["30", "7", "12", "0", "5", "rows", "order", "total", "__proto__", "a/b", "~", "x", "y", "z"]
Steps = list[tuple[list[str], str]]
"""For each step of a watch: the bodies of its deltas, and a fresh view."""


def version(draw: random.Random, folder: Path) -> Any:
    """The class with random visibility, order of fields and window."""
    shown, rows = draw.choice(["public()", "visible(is_open)"]), draw.choice(["may_see", "may_see", "is_open"])
    fields = "\n    ".join(draw.sample(FIELDS, len(FIELDS))).format(shown=shown, rows=rows, window=draw.randint(2, 6))
    folder.mkdir()
    (folder / "app.py").write_text(SOURCE.format(fields=fields))
    return load(str(folder / "app.py"))


def arguments(draw: random.Random) -> dict[str, Any]:
    window = draw.choice([{}, {"latest": 9}, {"first": 3}, {"latest": 2, "before": draw.sample(NAMES, 2)}])
    return {"queue": window} | ({"ranks": {"least": draw.randrange(3)}} if draw.random() < 0.7 else {})


def watched(seed: int, folder: Path) -> Steps:
    """Watch a document during random commands, upgrades, changes of the arguments and lost connections."""
    draw = random.Random(seed)
    desk = version(draw, folder / "0").simulate(by="ann@acme")
    ann, bob = desk.visitor("ann@acme"), desk.visitor("bob@acme")

    def command() -> None:
        actions = draw.choices(["put", "again", "remove", "level", "clear"], [12, 5, 3, 2, 1], k=draw.randint(1, 3))
        ann.do(steps=[(action, draw.choice(NAMES), draw.randrange(5)) for action in actions])

    given = arguments(draw)
    screen, steps, taken = bob.watch(given), [], 0
    for step in range(1, 80):
        if step % 30 == 0:
            desk.deploy(version(draw, folder / str(step)))
        elif draw.random() < 0.15:
            screen.show(given := arguments(draw))
        elif draw.random() < 0.1:
            bob.drop()
            for _ in range(3):
                command()
            bob.connect()
        else:
            command()
        fresh = bob.watch(given)
        fresh.close()
        assert json.dumps(screen.view) == json.dumps(fresh.view)
        steps.append(([body.decode() for body in screen.received[taken:]], fresh.received[0].decode()))
        taken = len(screen.received)
    return steps


@pytest.mark.slow
@pytest.mark.skipif(NODE is None, reason="Node.js is not installed; this test runs the client for browsers")
@pytest.mark.parametrize("seed", thinned(range(24), 12))
def test_a_patched_view_equals_a_fresh_one_in_every_client(seed: int, tmp_path: Path) -> None:
    steps = watched(seed, tmp_path)
    assert sum(body.startswith("[") for bodies, _ in steps for body in bodies) > 50

    view: Any = None  # of a client that ignores `order`, as those before release 0.3 do
    for bodies, fresh in steps:
        for body in map(json.loads, bodies):
            view = apply_patch(view, [each | {"order": ()} for each in body]) if isinstance(body, list) else body
        assert view == json.loads(fresh)

    command = [str(NODE), str(Path(__file__).with_name("patched_views.mjs")), PATCH_JS.as_uri()]
    page = subprocess.run(command, input=json.dumps([steps]).encode(), stdout=subprocess.PIPE, timeout=60, check=True)
    for (patched, fresh_in_page), (_, fresh) in zip(json.loads(page.stdout)[0], steps, strict=True):
        assert patched == fresh_in_page
        assert list(json.loads(patched)["queue"]["rows"]) == list(json.loads(fresh)["queue"]["rows"])
