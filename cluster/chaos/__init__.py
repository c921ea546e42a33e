"""Chaos tests for document types. You declare user actions and invariants, and Moot checks them while it injects faults.

    class Table(Chaos[Cards]):
        @rule
        async def draw(self, me: Actor) -> None:
            await me.draw()

        @invariant
        def no_card_is_dealt_twice(self, game: Cards) -> None:
            assert len(game.stock) == len(set(game.stock))

    def test_cards(chaos: RunChaos) -> None:
        chaos(Table)

declaration.py  the test base class, its decorators, and the parsed declaration
actor.py        the simulated users of a run, and the record of their calls

This package only declares tests. `chaos.authored` runs them.
"""

from cluster.chaos.actor import Actor, Call, Run
from cluster.chaos.declaration import Chaos, Silent, answers, eventually, invariant, rule, shown
from cluster.foundation.guests import guest_named

__all__ = ["Actor", "Call", "Chaos", "Run", "Silent", "answers", "eventually", "guest_named", "invariant", "rule", "shown"]
