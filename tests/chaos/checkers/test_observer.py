"""Tests that each observer of a simulated run receives the events for which it has methods."""

from __future__ import annotations

import pytest

from chaos.checkers.observer import Observer, by_event
from chaos.sim.scenario import draw
from chaos.sim.world import World


@pytest.mark.slow
def test_the_world_lists_each_of_its_observers_once() -> None:
    """One that is not listed would check nothing, and nobody would notice."""
    world = World(draw(1))
    listed = world._observers()
    assert len(set(listed)) == len(listed)
    assert {name for name, part in vars(world).items() if isinstance(part, Observer) and part not in listed} == set()


def test_an_event_goes_to_the_needed_observers_that_implement_it() -> None:
    class Beginner(Observer):
        def begin(self) -> None: ...

    first, deaf, unneeded, last = Beginner(None), Observer(None), Beginner(None), Beginner(None)
    unneeded.needed = False
    observers = by_event([first, deaf, unneeded, last])
    assert observers[Observer.begin] == [first, last]
    assert observers[Observer.finished] == []
