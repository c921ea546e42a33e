"""Tests for the tricks example: a game written as a single loop."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest

from cluster.chaos import Actor, Chaos, Run, answers, eventually, invariant, rule, shown
from cluster.examples.tricks import PACK, Full, NotYours, Tricks
from cluster.pytest_plugin import RunChaos
from cluster.simulate import Simulation, Visitor
from tests.examples.upsets import Upset, restart

NAMES = ("ann@acme", "ben@acme", "eve@acme")


def begun(upset: Upset) -> tuple[Simulation, list[Visitor]]:
    game = Tricks.simulate(by=NAMES[0])
    players = [game.visitor(name) for name in NAMES]
    for player in players:
        player.sit()
        upset(game, Tricks)
    return game, players


def hand(player: Visitor) -> list[int]:
    return list(player.view()["hands"][player.who]["cards"])


@pytest.mark.slow
def test_a_game_can_be_played_to_its_end(upset: Upset) -> None:
    game, players = begun(upset)
    screens = [player.watch() for player in players]
    for number, turn in enumerate(players, 1):
        assert [player for player in players if player.asks()] == [turn]
        (ask,) = turn.asks()
        ask.answer("lowest")
        for screen, player in zip(screens, players, strict=True):
            upset(game, Tricks)
            (ask,) = player.asks()
            assert ask.request == {"goal": "lowest"}
            with pytest.raises(NotYours):
                ask.answer(next(card for card in PACK if card not in hand(player)))
            (ask,) = player.asks()
            ask.answer(hand(player)[0])
            assert set(screen.view["hands"]) == {player.who}
        assert sum(game.state["tricks"].values()) == number
    assert game.state["winner"] in NAMES
    assert game.replay().equal


def test_a_player_who_does_not_answer_plays_the_lowest_card() -> None:
    game, players = begun(restart)
    with pytest.raises(Full):
        players[0].sit()
    for _ in range(9):
        game.advance(timedelta(minutes=1))
        game.restart()
    assert game.state["winner"] is not None
    assert [len(hand(player)) for player in players] == [1, 1, 1]
    assert game.replay().equal


class Table(Chaos[Tricks]):
    actors = NAMES
    lasts = timedelta(minutes=30)
    begun: datetime | None = None

    @rule
    async def sit(self, me: Actor) -> None:
        await me.sit()

    @answers(NAMES[0])
    def ann(self, request: dict[str, object]) -> object:
        return "lowest" if "round" in request else 5  # mostly refused: then time runs out

    @answers(NAMES[1])
    def ben(self, request: dict[str, object]) -> object:
        return self.ann(request)

    @invariant
    def no_card_is_in_two_hands(self, game: Tricks) -> None:
        cards = [card for hand in game.hands for card in hand.cards]
        assert len(cards) == len(set(cards))
        assert sum(game.tricks.values()) <= 3

    @shown
    def nobody_sees_the_cards_of_others(self, me: Actor, view) -> None:
        assert set(view["hands"]) <= {me.who}
        if len(view["tricks"]) == 3:
            self.begun = self.begun or me.now

    @eventually
    def somebody_wins(self, game: Tricks, run: Run) -> None:
        """A game takes nine minutes at most. Faults may keep the last seat free until less is left."""
        if self.begun is not None and run.actors[0].now - self.begun > timedelta(minutes=10):
            assert game.winner


@pytest.mark.extended
def test_a_game_ends_whatever_fails(chaos: RunChaos) -> None:
    chaos(Table)
