"""Tests that a viewer can move a window to any part of a table, and that it stays there as rows are added and removed."""

from __future__ import annotations

import json
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from cluster.client import page_after, page_before
from cluster.errors import InvalidArguments
from tests.documents.secrets_model import window
from tests.documents.views.followers import ALICE, NUMBERED, ROWS, Follower
from tests.seeds import share


def shown(viewer: Follower, table: str = "tickets") -> list[str]:
    return list(viewer.view[table]["rows"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", share(range(20), 8))
def test_every_page_shows_what_its_viewer_may_see_there(stage: Callable[..., Any], seed: int) -> None:
    """Also next to rows that the viewer may not see: those are as if they did not exist."""
    random = Random(seed)
    document = stage(ROWS)
    there: set[str] = set()
    viewers: list[tuple[Follower, dict[str, Any]]] = []
    for _ in range(60):
        name, owner = random.choice("abcdefgh"), random.choice(["alice@acme", "alice@acme", "bob@acme"])
        message = random.choice(["drop", "write"]) if name in there else "put"
        there ^= {name} if message != "write" else set()
        done = document.run(message, name=name, **({} if message == "drop" else {"text": "", "owner": owner}))
        rows = {row: one for row, one in document.instance._root.to_json("newest").items() if one["owner"] == "alice@acme"}
        for viewer, asked in viewers:
            viewer.after(done)
            assert viewer.view["newest"] == window(rows, 2, asked)
        count, beside = random.randint(1, 4), random.sample("abcdefgh", random.randint(0, 3))
        asked = random.choice([{"latest": count}, {"latest": count, "before": beside}, {"first": count, "after": beside}])
        viewers = [*viewers[-3:], (Follower(document, ALICE, {"newest": asked}), asked)]


def test_a_page_keeps_its_position_when_an_adjacent_row_is_removed(stage: Callable[..., Any]) -> None:
    document = stage(NUMBERED.format(kind="str"))
    document.run("put", names=list("abcdefgh"))
    back = Follower(document, ALICE, {"tickets": {"latest": 2, "before": ["e", "f"]}})
    forward = Follower(document, ALICE, {"tickets": {"first": 2, "after": ["e", "d"]}})
    assert (shown(back), shown(forward)) == (["c", "d"], ["f", "g"])
    assert (back.view["tickets"]["older"], forward.view["tickets"]["older"]) == (2, 5)
    gone = document.run("drop", name="e")
    assert [operation["path"] for operation in back.after(gone)] == ["/tickets/total"]
    forward.after(gone)
    assert (shown(back), shown(forward)) == (["c", "d"], ["f", "g"])
    more = document.run("put", names=["i"])
    assert [operation["path"] for operation in back.after(more)] == ["/tickets/total"], "nothing that is shown has changed"


def test_a_viewer_can_page_to_the_oldest_rows_and_back(stage: Callable[..., Any]) -> None:
    document = stage(NUMBERED.format(kind="int"))
    document.run("put", names=[*range(7, 0, -1)])

    def turned(turn: Callable[..., Any], view: dict[str, Any], pages: list[str]) -> dict[str, Any]:
        while asked := turn(view["tickets"], 3):
            view = Follower(document, ALICE, {"tickets": asked}).view
            pages.append("".join(view["tickets"]["rows"]))
        return view

    newest = Follower(document, ALICE).view
    back: list[str] = []
    forth: list[str] = []
    oldest = turned(page_before, newest, back)
    document.run("drop", name=7)
    turned(page_after, oldest, forth)
    assert (back, forth) == (["654", "7"], ["654", "321"])


@pytest.mark.parametrize(
    ("asked", "argument"),
    [
        ({"first": 0}, "first"),
        ({"first": 1001}, "first"),
        ({"before": "a"}, "before"),
        ({"before": [1]}, "before"),
        ({"first": 2, "before": ["a"]}, "before"),
        ({"latest": 2, "after": ["a"]}, "latest"),
        ({"below": ["a"]}, "below"),
    ],
)
def test_invalid_window_positions_are_rejected(stage: Callable[..., Any], asked: dict[str, Any], argument: str) -> None:
    document = stage(NUMBERED.format(kind="str"))
    with pytest.raises(InvalidArguments) as refused:
        document.instance.arguments(json.dumps({"tickets": asked}).encode())
    assert refused.value.details == {"view": "tickets", "argument": argument}


def test_a_position_that_is_not_a_valid_key_is_rejected(stage: Callable[..., Any]) -> None:
    document = stage(NUMBERED.format(kind="int"))
    assert shown(Follower(document, ALICE, {"tickets": {"before": ["7"]}})) == []
    with pytest.raises(InvalidArguments, match=r"tickets\.before"):
        document.instance.arguments(b'{"tickets": {"before": ["seven"]}}')
