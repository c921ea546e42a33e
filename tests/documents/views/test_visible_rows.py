"""Tests that the cache of a viewer's visible rows always matches the current policy, whatever changes between reads."""

from __future__ import annotations

import random
from typing import Any

import pytest

from cluster.documents.views import visible_rows
from cluster.ids import Principal
from tests.documents.conftest import Stage
from tests.seeds import share

BOARD = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Row(Record):
    place: int
    open: bool

class Board(Document):
    gate = anyone

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.open or (row.place % 7 == 0 and self.generous)

    rows: Table[Row] = field.visible(may_see, key="place", window=latest(3))
    generous: bool = field.private(False)

    @on.message
    def put(self, ctx: Command, place: int, open: bool) -> None:
        self.rows.put(Row(place, open))

    @on.message
    def write(self, ctx: Command, place: int, open: bool) -> None:
        if place in self.rows:
            self.rows[place].open = open

    @on.message
    def drop(self, ctx: Command, place: int) -> None:
        if place in self.rows:
            self.rows.remove(place)

    @on.message
    def give(self, ctx: Command, generous: bool) -> None:
        self.generous = generous
"""
ANN = Principal("ann", "acme")


def act(stage: Any, source: random.Random) -> None:
    place, flag = source.randrange(60), source.random() < 0.5
    channel = source.choices(["put", "write", "drop", "give"], [8, 8, 4, 0.3])[0]
    stage.answer(
        channel,
        **({"generous": flag} if channel == "give" else {"place": place}),
        **({"open": flag} if channel in ("put", "write") else {}),
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", share(range(12), 6))
def test_cached_rows_match_the_current_policy(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 5 * visible_rows.CALL_STEPS)
    monkeypatch.setattr(visible_rows, "CHANGES_MAX", 20)
    source = random.Random(seed)
    stage = Stage(BOARD)
    stage.create()
    evaluator = stage.instance._evaluator
    (table,) = evaluator._sources
    for _ in range(150):
        for _ in range(source.choice([0, 1, 3, 30])):
            act(stage, source)
        if source.random() < 0.7:
            evaluator.prepare(ANN)
            continue
        rows = evaluator.rows("rows")
        budget = evaluator.budget("rows", ANN)
        expected = [name for name, row in rows.items() if evaluator.evaluate_row_policy(table.policy, row, ANN, budget)[0]]
        assert list(evaluator.seen_rows(table, ANN).rows) == expected
        if source.random() < 0.2:
            evaluator.viewers._last.clear()


def test_the_policy_runs_once_per_row_however_the_viewer_scrolls(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage(BOARD)
    stage.create()
    for place in range(50):
        stage.answer("put", place=place, open=place % 2 == 0)
    evaluator = type(stage.instance._evaluator)
    asked = []
    ask = evaluator.evaluate_row_policy
    monkeypatch.setattr(evaluator, "evaluate_row_policy", lambda *given: asked.append(given[2]) or ask(*given))
    for latest in (3, 10, 20):
        arguments = stage.instance.arguments(b'{"rows":{"latest":%d}}' % latest)
        stage.instance.view(ANN, arguments)
    assert len(asked) == 50
    stage.answer("write", place=1, open=True)
    assert b'"total":26' in stage.instance.view(ANN)
    assert len(asked) == 51


def test_a_policy_whose_inputs_keep_changing_eventually_runs_unsliced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 1)
    stage = Stage(BOARD)
    stage.create()
    for place in range(0, 70, 7):
        stage.answer("put", place=place, open=False)
    looks = 1
    while not stage.instance.prepare(ANN):
        stage.answer("give", generous=looks % 2 == 1)
        looks += 1
    assert looks <= visible_rows.RESTARTS_MAX + 1


def test_inactive_viewers_are_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visible_rows, "SEEN_ROWS_MAX", 5 * (visible_rows.VIEWER_ROWS + 10))
    stage = Stage(BOARD)
    stage.create()
    for place in range(10):
        stage.answer("put", place=place, open=True)
    for number in range(20):
        stage.instance.view(Principal(f"v{number}", "acme"))
        stage.instance.view(ANN)
    viewers = stage.instance._evaluator.viewers
    assert [who.agent for _, who in viewers._last] == ["v16", "v17", "v18", "v19", "ann"]
    assert viewers._counted == sum(seen.counted for seen in viewers._last.values()) == visible_rows.SEEN_ROWS_MAX
