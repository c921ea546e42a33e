"""Tests for the leaderboard example: it ranks only finished games, best first."""

from __future__ import annotations

import pytest

from cluster.errors import PermissionDenied
from cluster.examples.leaderboard import DICE, Game, Leaderboard, Over


def test_the_best_of_all_games_are_shown_when_they_are_over() -> None:
    first = Game.simulate(by="ann@acme", key="first")
    second = first.beside(Game, by="bob@acme", key="second")
    thrown = {}
    for game, player in ((first, "ann@acme"), (second, "bob@acme")):
        assert game.aggregate(Leaderboard).value["games"] == len(thrown)
        thrown[game.key] = sum(game.visitor(player).throw() for _ in range(DICE))
    board = first.aggregate(Leaderboard).value
    assert {row["document"]: row["value"]["points"] for row in board["best"]} == thrown
    assert board["best"][0]["value"]["points"] == max(thrown.values())
    assert board["played"] == {"ann@acme": 1, "bob@acme": 1}


def test_only_the_player_throws_and_only_five_dice() -> None:
    game = Game.simulate(by="ann@acme")
    with pytest.raises(PermissionDenied):
        game.visitor("bob@acme").throw()
    for _ in range(DICE):
        game.visitor("ann@acme").throw()
    with pytest.raises(Over):
        game.visitor("ann@acme").throw()
