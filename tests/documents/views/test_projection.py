"""Tests that every kind of view member follows a model of its policies, in full views, patches and forks."""

from __future__ import annotations

import copy
import json
import random
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import Code, Outcome
from cluster.documents.state import apply_patch
from cluster.documents.views import evaluator, projection, visible_rows
from cluster.errors import TooLarge
from cluster.ids import Principal
from tests.documents.conftest import Stage
from tests.documents.views.followers import ALICE, BOB, ROWS, Follower
from tests.seeds import chance

SOURCE = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Row(Record):
    name: str
    owner: Principal
    value: int

class Sealed(Record):
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    name: str
    owner: Principal
    value: int = field.visible(is_owner)

class Board(Document):
    gate = anyone

    @read.policy
    def is_judge(self, who: Principal) -> bool:
        return who == self.judge

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.owner == who or (row.value == 0 and who == self.judge)

    judge: Principal | None = field.private(None)
    title: int = field.public(0)
    note: int = field.visible(is_judge, 0)
    last: Sealed | None = field.visible(is_judge, None)
    own: Table[Row] = field.visible(may_see, key="name")
    own_page: Table[Row] = field.visible(may_see, key="name", window=latest(3))
    sealed: Table[Sealed] = field.public(key="name")
    sealed_page: Table[Sealed] = field.visible(is_judge, key="name", window=latest(3))

    @on.message
    def act(self, ctx: Command, action: str, name: str, owner: Principal, value: int) -> None:
        if action == "appoint":
            self.judge = owner
        if action == "note":
            self.title = self.note = value
            self.last = Sealed(name, owner, value)
        for table, kind in ((self.own, Row), (self.own_page, Row), (self.sealed, Sealed), (self.sealed_page, Sealed)):
            if action in ("put", "drop") and name in table:
                table.remove(name)
            if action == "put":
                table.put(kind(name, owner, value))
            if action == "write" and name in table:
                table[name].owner = owner
                table[name].value = value
            if action == "clear":
                table.clear()

    @read.view
    def ratio(self, of: int) -> int:
        return of // self.title

    @read.view
    def mine(self, who: Principal) -> list[str]:
        return [row.name for row in self.own if row.owner == who]
"""
ARRAY_INDEXES = ["0", "7", "10", "4294967294"]
"""The row names that JavaScript moves to the front of an object, in this order."""
NAMES = [*ARRAY_INDEXES, "4294967295", "07", "a", "b"]
ACTIONS = {"put": 10, "write": 8, "drop": 3, "note": 3, "appoint": 2, "clear": 0.3}


class Board:
    """A document, and the same state in plain values."""

    def __init__(self, document: Stage) -> None:
        self.document = document
        self.rows: dict[str, dict[str, Any]] = {}
        self.judge = ""
        self.last: dict[str, Any] | None = None

    def act(self, source: random.Random) -> Outcome:
        (action,) = source.choices(list(ACTIONS), list(ACTIONS.values()))
        name = source.choice(NAMES)
        row = {"name": name, "owner": str(source.choice([ALICE, ALICE, BOB])), "value": source.randrange(3)}
        if action in ("put", "drop"):
            self.rows.pop(name, None)
        if action == "put" or (action == "write" and name in self.rows):
            self.rows[name] = row
        elif action == "clear":
            self.rows.clear()
        elif action == "appoint":
            self.judge = row["owner"]
        elif action == "note":
            self.last = row
        outcome = self.document.run("act", action=action, **row)
        assert outcome.code is Code.OK, outcome.error
        return outcome

    def check(self, view: dict[str, Any], who: str, arguments: dict[str, Any]) -> None:
        def redacted(row: dict[str, Any]) -> dict[str, Any]:
            return {name: value for name, value in row.items() if name != "value" or row["owner"] == who}

        is_judge, title = who == self.judge, self.last["value"] if self.last else 0
        mine = [name for name, row in self.rows.items() if row["owner"] == who]
        own = {name: row for name, row in self.rows.items() if name in mine or (is_judge and not row["value"])}
        sealed = {name: redacted(row) for name, row in self.rows.items()}
        expected: dict[str, Any] = {"title": title}
        if is_judge:
            expected |= {"note": title, "last": self.last and redacted(self.last)}
        expected |= {"own": own, "own_page": page(own, arguments.get("own_page", {})), "sealed": sealed}
        if is_judge:
            expected["sealed_page"] = page(sealed, arguments.get("sealed_page", {}))
        if "ratio" in arguments and title:
            expected["ratio"] = arguments["ratio"]["of"] // title
        expected["mine"] = mine
        if "ratio" in arguments and not title:
            expected["-errors"] = {"ratio": view["-errors"]["ratio"]}
        assert json.dumps(view) == json.dumps(expected), "the order of members counts too"


def page(rows: dict[str, Any], asked: dict[str, Any]) -> dict[str, Any]:
    names = list(rows)
    anchors = [names.index(name) for name in asked.get("before", asked.get("after", [])) if name in rows]
    if "first" in asked:
        older = anchors[0] + 1 if anchors else 0
        shown = names[older:][: asked["first"]]
    else:
        earlier = names[: anchors[0]] if anchors else names
        shown = earlier[-asked.get("latest", 3) :]
        older = len(earlier) - len(shown)
    window = {"rows": {name: rows[name] for name in shown}, "total": len(rows)}
    if asked.keys() - {"latest"}:
        window["older"] = older
    in_javascript = [name for name in dict.fromkeys(ARRAY_INDEXES + shown) if name in shown]
    return window if in_javascript == shown else window | {"order": shown}


def random_arguments(source: random.Random) -> dict[str, Any]:
    count, anchors = source.randint(1, 4), source.sample(NAMES, 2)
    window = source.choice([{"latest": count}, {"before": anchors}, {"first": count}, {"first": count, "after": anchors}])
    return dict(source.sample([("own_page", window), ("sealed_page", window), ("ratio", {"of": count})], 2))


@pytest.mark.parametrize("who", [ALICE, BOB], ids=str)
@pytest.mark.parametrize("batch_max", [1, 4])
def test_patches_follow_the_model(stage: Callable[..., Stage], who: Principal, batch_max: int) -> None:
    source, board = chance(), Board(stage(SOURCE))
    instance, arguments = board.document.instance, {}
    followed = instance.projection(who)
    view = json.loads(followed.full())
    for _ in range(120):
        fork, before = followed.fork(), json.dumps(view)
        changes = [each for _ in range(source.randint(1, batch_max)) if (each := board.act(source).changes) is not None]
        if scrolls := source.random() < 0.15:
            arguments = random_arguments(source)
        canonical = instance.arguments(json.dumps(arguments).encode())
        patch = followed.advance(changes, None, canonical)
        assert fork.advance(changes, who, canonical) == patch
        view = apply_patch(view, json.loads(patch))
        board.check(view, str(who), arguments)
        assert scrolls or json.dumps(view) != before or patch == b"[]", "a patch does not reveal hidden writes"
        followed = source.choice([followed, fork])
        assert json.loads(followed.full()) == view


@pytest.mark.parametrize("rows_per_slice", [1, 3])
def test_views_that_are_prepared_in_slices_follow_the_model(
    stage: Callable[..., Stage], monkeypatch: pytest.MonkeyPatch, rows_per_slice: int
) -> None:
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", rows_per_slice * visible_rows.CALL_STEPS)
    monkeypatch.setattr(visible_rows, "CHANGES_MAX", 4)
    source, board = chance(), Board(stage(SOURCE))
    for _ in range(200):
        for _ in range(source.choice([0, 1, 1, 3, 5])):
            board.act(source)
        if source.random() < 0.6:
            board.document.instance.prepare(ALICE)
        else:
            board.check(board.document.view(), str(ALICE), {})


def test_a_viewer_loses_a_field_that_was_not_written(stage: Callable[..., Stage]) -> None:
    document = stage(SOURCE)
    document.answer("act", action="appoint", name="", owner=str(ALICE), value=0)
    patch = Follower(document, ALICE).after(document.run("act", action="appoint", name="", owner=str(BOB), value=0))
    assert {"op": "remove", "path": "/note"} in patch


def test_a_fork_advances_independently(stage: Callable[..., Stage]) -> None:
    document = stage(ROWS)
    document.answer("put", name="a", owner=str(ALICE))
    first = Follower(document, ALICE)
    second = copy.copy(first)
    second.projection, second.view = first.projection.fork(), copy.deepcopy(first.view)
    given_away = document.run("write", name="a", text="", owner=str(BOB))
    assert first.after(given_away) == second.after(given_away)


def test_a_projection_that_lags_shows_the_current_state_in_full(stage: Callable[..., Stage]) -> None:
    document = stage(ROWS)
    lagging = document.instance.projection(ALICE)
    document.answer("show", shown=False, text="secret")
    assert json.loads(lagging.full()) == document.view()


def test_patches_cannot_grow_a_view_beyond_its_limit(stage: Callable[..., Stage], monkeypatch: pytest.MonkeyPatch) -> None:
    document = stage(ROWS)
    document.answer("show", shown=True, text="")
    limit = len(document.instance.view(ALICE)) + 100
    for module in (evaluator, projection):
        monkeypatch.setattr(module, "VIEW_BYTES_MAX", limit)
    follower = Follower(document, ALICE)
    follower.after(document.run("show", shown=True, text="x" * 100))
    with pytest.raises(TooLarge, match="`text`"):
        follower.projection.advance([document.run("show", shown=True, text="x" * 101).changes])
