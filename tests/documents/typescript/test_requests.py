"""Tests that a TypeScript document declares its requests, and describes them and its queries as a Python document does."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import from_path, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import HandlerFailed, InvalidBundle
from cluster.simulate.importing import load
from tests.documents.typescript.project import build, needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

ANN, BOB = "ann@acme", "bob@acme"
TYPESCRIPT = """import * as m from "moot-client/document";
const Note = m.record("Note", { by: m.principal, text: m.str });
const Order = m.record("Order", { cents: m.int, due: m.duration, notes: m.list(Note) });
const Row = m.record("Row", { team: m.str, title: m.str, tags: m.list(m.str), points: m.int, price: m.decimal });

export const shop = m.document({
  gate: m.anyone,
  state: { notes: m.table(Note, "by") },
  visible: { notes: (doc, who, row) => row.by === who },
});
export const paid = shop.answer({ request: Order, value: m.bool, run() {} });
export const heard = shop.answer({ value: m.bool, run() {} });
export const buy = shop.message({ args: { cents: m.float }, run(doc, ctx, { cents }) {
  doc.notes.put({ by: ctx.sender, text: "" });
  ctx.ask(ctx.sender, { cents, due: 1000, notes: doc.notes.values() }, paid, 1000);
} });

export const member = shop.policy((doc, who) => who === "ann@acme");
export const row = shop.export({ returns: m.maybe(Row), run: () => null });
export const Board = shop.aggregate(row, { gate: m.anyone, measures: {
  games: m.measure.count(),
  total: m.measure.sum("price"),
  least: m.measure.min("points"),
  best: m.measure.top(3, { by: "points" }),
  teams: m.measure.group("team"),
  ours: m.measure.count({ scope: "team", allow: member }),
  ranked: m.measure.index(["points"]),
  found: m.measure.index(["points"], { scope: "team", allow: member, words: "title", tags: "tags" }),
  weighed: m.measure.index([], { words: { title: 5, tags: 1 }, ranked: true }),
} });
"""
PYTHON = """
from datetime import timedelta
from decimal import Decimal
from moot import Aggregate, Command, Document, Maybe, Principal, Record, anyone, measure, on, read

class Note(Record):
    by: Principal
    text: str

class Order(Record):
    cents: int
    due: timedelta
    notes: list[Note] = []

class Row(Record):
    team: str
    title: str
    tags: list[str] = []
    points: int
    price: Decimal

class Shop(Document):
    gate = anyone

    @on.answer
    def paid(self, ctx: Command, value: Maybe[bool]) -> None:
        ctx.ask(ctx.sender, "words", self.heard, timedelta(days=1))

    @on.answer
    def heard(self, ctx: Command, value: Maybe[bool]) -> None:
        ctx.ask(ctx.sender, Order(1, timedelta(), []), self.paid, timedelta(days=1))

    @read.policy
    def member(self, who: Principal) -> bool:
        return who.agent == "ann"

    @read.export
    def row(self) -> Row | None:
        return None

class Board(Aggregate, source=Shop.row):
    gate = anyone
    games = measure.count()
    total = measure.sum(by="price")
    least = measure.min(by="points")
    best = measure.top(3, by="points")
    teams = measure.group(by="team")
    ours = measure.count(scope="team", allow=Shop.member)
    ranked = measure.index("points")
    found = measure.index("points", scope="team", allow=Shop.member, words="title", tags="tags")
    weighed = measure.index(words={"tags": 1, "title": 5}, ranked=True)
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("requests"))


@pytest.fixture(scope="module")
def shop(installed):
    made = project(installed, "shop", TYPESCRIPT)
    assert build(made) == ""
    return made


def test_both_languages_describe_requests_and_queries_alike(shop):
    typescript, python = (BundleLoader().load(each.encode()).schema() for each in (from_path(shop), from_source(PYTHON)))
    assert list(python["requests"]) == ["paid"]
    assert len(python["queries"]) == 5
    weighed = python["queries"]["Board.weighed"]
    assert weighed["where"] == {"words": {"type": "string"}}
    assert (weighed["search"], weighed["weights"]) == (["words"], {"title": 5, "tags": 1})
    for part in ("requests", "queries", "$defs"):
        assert typescript[part] == python[part]


def test_a_declared_request_is_converted_checked_and_screened(shop):
    document = load(shop).simulate()
    document.visitor(ANN).buy(cents=1)
    bob = document.visitor(BOB)
    with pytest.raises(HandlerFailed, match=r"cents: 1\.5 is no int"):
        bob.buy(cents=1.5)
    bob.buy(cents=2)
    assert [each.request for each in bob.asks()] == [{"cents": 2, "due": "PT1S", "notes": [{"by": BOB, "text": ""}]}]


def test_only_a_record_can_be_declared(installed):
    with pytest.raises(InvalidBundle, match=r"plain\.ts:11: .*`request` must be a record, not str"):
        load(project(installed, "plain", TYPESCRIPT.replace("request: Order", "request: m.str")))
