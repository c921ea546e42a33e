"""Tests for aggregates in a single-node cluster: which documents count, who may query, and the effect of new code."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.documents.stored_formats.rules import INDEX_LIMITS
from cluster.errors import InvalidRequest, PermissionDenied
from cluster.shard.indexes import indexer
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads import outdated, totals
from cluster.simulate import Simulation
from tests.simulate.conftest import Define
from tests.stored_bundles import simulate_stored

GAMES = """
from decimal import Decimal

from cluster import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read


class Result(Record):
    player: Principal
    points: int
    ratio: float


class Game(Document):
    gate = anyone
    player: Principal = field.public()
    points: int = field.public(0)
    over: bool = field.public(False)

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.player = ctx.sender

    @on.message
    def score(self, ctx: Command, points: int) -> None:
        self.points += points

    @on.message
    def end(self, ctx: Command) -> None:
        self.over = True

    @on.delete
    def forget(self, ctx: Command) -> bool:
        return True

    @read.export
    def result(self) -> Result | None:
        return Result(self.player, self.points, 10 / self.points) if self.over else None
"""
BOARD = """

class Board(Aggregate, source=Game.result):
    @read.gate
    def members(self, who: Principal) -> bool:
        return who.authority == "acme"

    games = measure.count()
    points = measure.sum("points")
    best = measure.top(2, by="points")
    wins = measure.group("player")
"""
HIDDEN = GAMES.replace("    ratio: float\n", "    ratio: float = field.private(0)\n")
ROWS = BOARD + '    all = measure.index("points")\n'

TITLES = """
from cluster import Aggregate, Command, Document, anyone, field, measure, on, read


class Book(Document):
    gate = anyone
    title: str = field.public("")

    @on.message
    def name(self, ctx: Command, title: str) -> None:
        self.title = title

    @read.export
    def shown(self) -> str:
        return self.title


class Library(Aggregate, source=Book.shown):
    gate = anyone
    titles = measure.index()
"""


def played(game: Simulation, points: int) -> Simulation:
    """The game, after Ann has ended it with so many more points."""
    game.visitor("ann@acme").score(points=points)
    game.visitor("ann@acme").end()
    return game


def test_an_aggregate_follows_every_document_of_its_space(define: Define) -> None:
    code = define(GAMES + BOARD)
    one = code.Game.simulate(by="ann@acme", key="one")
    other = one.beside(code.Game, by="bob@acme", key="other")
    ann, bob = one.visitor("ann@acme"), other.visitor("bob@acme")
    ann.score(points=5)
    assert one.aggregate(code.Board, by="ann@acme").value == {"games": 0, "points": 0, "best": [], "wins": {}}
    ann.end()
    bob.score(points=8)
    bob.end()
    ann.score(points=1)
    found = one.aggregate(code.Board, by="ann@acme")
    assert (found.complete, found.documents, found.left_out) == (True, 2, 0)
    assert found.value["points"] == 14
    assert [(row["document"], row["value"]["points"]) for row in found.value["best"]] == [("other", 8), ("one", 6)]
    assert found.value["wins"] == {"ann@acme": 1, "bob@acme": 1}
    one.restart()
    assert one.aggregate(code.Board, by="ann@acme") == found
    bob.delete()
    assert one.aggregate("Board", by="ann@acme").value["points"] == 6


def test_users_are_not_shown_private_fields_of_exported_records(define: Define) -> None:
    by_ratio = '    by_ratio = measure.top(1, by="ratio", disclose=True)\n'
    code = define(HIDDEN + BOARD + by_ratio + '    all = measure.index("points")\n')
    game = played(code.Game.simulate(by="ann@acme", key="one"), 5)
    row = {"document": "one", "value": {"player": "ann@acme", "points": 5}}
    value = game.aggregate(code.Board, by="ann@acme").value
    assert (value["best"], value["by_ratio"]) == ([row], [row])
    assert game.find("Board.all", start=2, by="ann@acme").rows == [row]


@pytest.mark.slow
def test_users_are_not_shown_what_was_private_before_new_code_dropped_it(define: Define) -> None:
    after = (
        GAMES.replace("    ratio: float\n", "")
        .replace(", 10 / self.points", "")
        .replace("Game(Document)", "Game(Document, version=2)")
    )
    for record in (after, after.replace("class Result(Record)", "@dataclass(frozen=True)\nclass Result")):
        before, code = define(HIDDEN + ROWS), define("from dataclasses import dataclass\n" + record + ROWS)
        game = played(before.Game.simulate(by="ann@acme", key="one"), 5)
        game.restart()
        game.deploy(code.Game, force=True)
        row = {"document": "one", "value": {"player": "ann@acme", "points": 5}}
        found = game.aggregate(code.Board, by="ann@acme")
        assert (found.complete, found.value["best"]) == (False, [row]), "older code has exported it"
        assert game.find("Board.all", by="ann@acme").rows == [row]


def test_a_document_is_left_out_while_it_exports_what_new_code_cannot_show(define: Define) -> None:
    before = define(GAMES + ROWS)
    ratio = "class Ratio(Record):\n    value: float\n    seed: int = field.private(0)\n\n\nclass Result"
    newer = GAMES.replace("class Result", ratio).replace("ratio: float", "ratio: Ratio").replace("10 / self.points", "Ratio(2)")
    code = define(newer.replace("Game(Document)", "Game(Document, version=2)") + ROWS)
    game = played(before.Game.simulate(by="ann@acme", key="one"), 5)
    game.restart()
    game.deploy(code.Game, force=True)
    found = game.aggregate(code.Board, by="ann@acme")
    assert (found.documents, found.left_out, found.value["best"]) == (0, 1, [])
    game.advance(timedelta(seconds=5))
    found = game.aggregate(code.Board, by="ann@acme")
    assert (found.documents, found.left_out) == (1, 0)
    row = {"document": "one", "value": {"player": "ann@acme", "points": 5, "ratio": {"value": 2.0}}}
    assert found.value["best"] == game.find("Board.all", by="ann@acme").rows == [row]


def test_a_document_whose_export_fails_is_left_out_until_it_works(define: Define) -> None:
    code = define(GAMES + BOARD)
    game = code.Game.simulate(by="ann@acme")
    ann = game.visitor("ann@acme")
    ann.end()  # its ratio would be 10 / 0
    assert (found := game.aggregate(code.Board, by="ann@acme")).left_out == 1
    assert found.documents == 0
    ann.score(points=2)
    assert (found := game.aggregate(code.Board, by="ann@acme")).left_out == 0
    assert found.value["points"] == 2


def test_pages_report_an_oversized_document_and_operators_learn_which(define: Define, monkeypatch) -> None:
    simulate_stored(monkeypatch, INDEX_LIMITS - 1)
    code = define(TITLES)
    small = code.Book.simulate(by="ann@acme", key="small")
    large = small.beside(code.Book, by="ann@acme", key="large")
    found = small.find("Library.titles", by="ann@acme")
    assert ([row["document"] for row in found.rows], found.left_out) == (["large", "small"], 0)
    large.visitor("ann@acme").name(title="a" * 5_000)
    found = small.find("Library.titles", by="ann@acme")
    assert ([row["document"] for row in found.rows], found.left_out, found.complete) == (["small"], 1, True)
    [told] = large.own_errors
    assert "at most 4096 bytes" in told


def test_operators_are_notified_of_a_failing_export_even_if_it_is_never_queried(define: Define) -> None:
    game = define(GAMES + BOARD).Game.simulate(by="ann@acme")
    game.visitor("ann@acme").end()  # its ratio would be 10 / 0
    game.advance(timedelta(minutes=10))
    [told] = game.own_errors
    assert "division by zero" in told


def test_the_gate_of_the_aggregate_decides_who_may_query(define: Define) -> None:
    code = define(GAMES + BOARD)
    game = code.Game.simulate(by="ann@acme")
    with pytest.raises(PermissionDenied):
        game.aggregate(code.Board, by="eve@elsewhere")
    with pytest.raises(InvalidRequest, match="no aggregate 'Game'; available: Board"):
        game.aggregate(code.Game, by="ann@acme")


def test_a_result_has_all_changes_however_few_are_processed_per_turn(define: Define, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", 1)
    code = define(GAMES + BOARD)
    games = [first := code.Game.simulate(by="ann@acme", key="0")]
    games += [first.beside(code.Game, by="ann@acme", key=str(number)) for number in range(1, 9)]
    for points in (1, 2):
        for game in games:
            played(game, points)
        assert first.aggregate(code.Board, by="ann@acme").value["wins"] == {"ann@acme": 9}
    assert first.aggregate(code.Board, by="ann@acme").value["points"] == 27


def test_documents_are_not_counted_indefinitely_after_one_query(define: Define, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(totals, "FORGOTTEN_AFTER", 3)
    code = define(GAMES + BOARD)
    game = code.Game.simulate(by="ann@acme")
    forgotten: list[str] = []
    changed = totals.Totals.note_change

    def note(counted: totals.Totals, live: LiveDocument) -> None:
        changed(counted, live)
        forgotten.extend({game.space} - set(counted._by_space))

    monkeypatch.setattr(totals.Totals, "note_change", note)
    assert game.aggregate(code.Board, by="ann@acme").documents == 0
    for _ in range(8):
        game.visitor("ann@acme").score(points=1)
        game.advance(timedelta(seconds=1))
    assert 1 < len(forgotten) < 8
    game.visitor("ann@acme").end()
    assert game.aggregate(code.Board, by="ann@acme").value["points"] == 8


@pytest.mark.slow
def test_idle_documents_get_the_code_of_a_new_aggregate(define: Define, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outdated, "UPGRADED_AT_ONCE", 2)
    monkeypatch.setattr(outdated, "OUTDATED_MAX", 3)
    monkeypatch.setattr(indexer, "SLICE_ROWS", 1)
    before, after = define(GAMES), define((GAMES + BOARD).replace("class Game(Document)", "class Game(Document, version=2)"))
    game = before.Game.simulate(by="ann@acme", key="0")
    for key in range(8):
        other = game if key == 0 else game.beside(before.Game, by="ann@acme", key=str(key))
        played(other, 1)
    game.restart()  # no document is in memory now
    game.deploy(after.Game)
    found = game.aggregate(after.Board, by="ann@acme")
    assert (found.complete, found.documents, found.left_out) == (False, 0, 8)
    for _ in range(30):
        game.advance(timedelta(seconds=1))
    found = game.aggregate(after.Board, by="ann@acme")
    assert (found.complete, found.documents, found.left_out) == (True, 8, 0)
    assert found.value["points"] == 8
