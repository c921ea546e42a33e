"""Tests for the tictactoe example: its rules and its view are the same in every language."""

from __future__ import annotations

from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from cluster.chaos import Actor, Chaos, invariant, rule
from cluster.examples.tictactoe import Game
from cluster.pytest_plugin import RunChaos
from tests.documents.wasm import example
from tests.seeds import share

pytestmark = pytest.mark.slow


class Players(Chaos[Game]):
    def __init__(self) -> None:
        self.board = [""] * 9

    @rule
    async def join(self, me: Actor) -> None:
        await me.join()

    @rule(weight=9)
    async def play(self, me: Actor) -> None:
        await me.play(cell=me.random.randrange(9))

    @invariant
    def players_take_turns_and_marks_stay(self, game: Game) -> None:
        marks = list(game.board)
        assert marks.count("X") - marks.count("O") == game.moves % 2
        assert all(mark in ("", now) for mark, now in zip(self.board, marks, strict=True))
        self.board = marks
        if game.winner():
            self.reached("somebody won")


@pytest.mark.extended
def test_players_take_turns(chaos: RunChaos) -> None:
    chaos(Players)


@pytest.fixture(scope="module", params=share(["", ".c", ".js", ".py"], 2))
def game_type(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str | Path:
    """The example, or a folder with the same game in WebAssembly."""
    if not request.param:
        return "tictactoe"
    if find_spec("wasmtime") is None:
        pytest.skip("the extra moot[wasm] is not installed")
    folder = tmp_path_factory.mktemp("tictactoe")
    example.write_tictactoe(folder, request.param)
    return folder


def test_a_game_is_won_by_three_in_a_line(deploy: Callable[..., Any], game_type: str | Path) -> None:
    game = deploy(game_type)
    game.answer("join", "bob")
    game.watch("alice", "bob", "watcher")
    for number, cell in enumerate((0, 3, 1, 4, 2)):
        assert game.view("watcher")["winner"] == ""
        game.answer("play", ("alice", "bob")[number % 2], cell=cell)
    board = ["X", "X", "X", "O", "O", "", "", "", ""]
    assert game.view("watcher") == {"x": "alice@acme", "o": "bob@acme", "board": board, "moves": 5, "winner": "X"}
    assert game.refusal("play", "bob", cell=8) == "GameOver"


def test_a_full_board_without_a_line_has_no_winner(deploy: Callable[..., Any], game_type: str | Path) -> None:
    game = deploy(game_type)
    game.answer("join", "bob")
    for number, cell in enumerate((0, 1, 2, 4, 3, 5, 7, 6, 8)):
        game.answer("play", ("alice", "bob")[number % 2], cell=cell)
    assert game.view("alice")["winner"] == ""
    assert game.refusal("play", "bob", cell=0) == "GameOver"


def test_moves_against_the_rules_are_refused(deploy: Callable[..., Any], game_type: str | Path) -> None:
    game = deploy(game_type)
    assert game.refusal("join", "alice") == "SeatTaken"
    assert game.refusal("play", "bob", cell=0) == "NotAPlayer"
    game.answer("join", "bob")
    assert game.refusal("join", "carol") == "SeatTaken"
    assert game.refusal("play", "bob", cell=0) == "NotYourTurn"
    game.answer("play", "alice", cell=0)
    assert game.refusal("play", "bob", cell=0) == "CellTaken"
    assert game.refusal("play", "bob", cell=9) == "CellTaken"
    assert game.refusal("play", "bob", cell=-1) == "CellTaken"
    assert game.refusal("play", "alice", cell=1) == "NotYourTurn"


def test_all_viewers_share_one_visibility_class(deploy: Callable[..., Any], game_type: str | Path) -> None:
    from cluster.ids import Principal

    game = deploy(game_type)
    assert game.instance.visibility_class(Principal("a", "x")) == game.instance.visibility_class(Principal("b", "x"))
