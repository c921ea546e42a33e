"""Tests for the cards example, a game of Crazy Eights."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.examples.cards import Cards, DoesNotFit, NoSuchCard, NotNow, NotYourTurn, Winners
from cluster.pytest_plugin import RunChaos
from cluster.simulate import Simulation, Visitor
from tests.examples.players import NAMES, Table, fits


@pytest.mark.extended
def test_a_game_keeps_its_rules_and_its_secrets(chaos: RunChaos) -> None:
    chaos(Table)


def dealt(seed: int) -> tuple[Simulation, list[Visitor]]:
    game = Cards.simulate(by=NAMES[0], seed=seed)
    players = [game.visitor(name) for name in NAMES]
    for player in players[1:]:
        player.sit()
    players[0].deal()
    return game, players


def hand(player: Visitor) -> list[dict[str, Any]]:
    return [held["card"] for held in player.view()["hands"].values()]


def turn(player: Visitor) -> None:
    view = player.view()
    card = next((card for card in hand(player) if fits(card, view)), None)
    if card is None:
        player.draw()
    else:
        player.play(**card, call="hearts" if card["rank"] == "8" else None)


@pytest.mark.parametrize("seed", range(4))
def test_a_game_can_be_played_to_its_end(seed: int) -> None:
    game, players = dealt(seed)
    number = 0
    while players[0].view()["winner"] is None:
        turn(players[number % 4])
        number += 1
        assert number < 400
    view = players[0].view()
    assert view["winner"] == NAMES[(number - 1) % 4]
    assert view["counts"][view["winner"]] == 0
    assert view["counts"] == {player.who: len(hand(player)) for player in players}
    with pytest.raises(NotNow):
        players[number % 4].draw()
    game.restart()
    assert players[0].view() == view
    assert game.aggregate(Winners, by=NAMES[0]).value == {"games": {view["winner"]: 1}}


def test_moves_against_the_rules_are_refused() -> None:
    game = Cards.simulate(by=NAMES[0])
    ann, ben = game.visitor(NAMES[0]), game.visitor(NAMES[1])
    with pytest.raises(NotNow):
        ann.deal()
    with pytest.raises(NotNow):
        ann.draw()
    ben.sit()
    with pytest.raises(NotNow):
        ben.sit()
    with pytest.raises(NotNow):
        game.visitor("eve@acme").deal()
    ben.deal()
    with pytest.raises(NotNow):
        game.visitor("eve@acme").sit()
    with pytest.raises(NotYourTurn):
        ben.draw()
    of_ben = hand(ben)[0]
    with pytest.raises(NoSuchCard):
        ann.play(**of_ben)
    view = ann.view()
    misfits = [card for card in hand(ann) if not fits(card, view)]
    assert misfits
    with pytest.raises(DoesNotFit):
        ann.play(**misfits[0])
    assert ann.view() == view


def test_played_cards_are_drawn_again_when_the_stock_is_empty() -> None:
    """Without them, nobody might have a card that fits, for ever."""
    _, players = dealt(0)
    moves = 0
    while sum(players[0].view()["counts"].values()) == 20 + moves:  # until somebody has played a card
        turn(players[moves % 4])
        moves += 1
    for number in range(moves, moves + 40):
        players[number % 4].draw()
    cards = [(card["rank"], card["suit"]) for card in (players[0].view()["top"], *(c for p in players for c in hand(p)))]
    assert len(cards) == len(set(cards)) == 52
