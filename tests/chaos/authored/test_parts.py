"""Tests for chaos runs that include only a subset of their steps, which is how a failing run is minimized."""

from __future__ import annotations

from itertools import count

import pytest

from chaos.authored.coverage import labels_of
from chaos.sim import authored_parts as parts
from chaos.sim.authored_seeds import draw_authored, plan_of
from chaos.sim.run import run
from chaos.sim.scenario import Scenario
from chaos.sim.shrink import Shrinker
from cluster.chaos import Actor, Chaos, rule
from cluster.chaos.declaration import read_declaration
from tests.chaos.authored.planted import ChattyPlayers, Players
from tests.chaos.sim.scenarios import failing

pytestmark = pytest.mark.slow


def drawn(test: type[Chaos], seed: int = 2) -> Scenario:
    return draw_authored(seed, plan_of(read_declaration(test), seed))


def test_a_step_keeps_its_name_when_others_are_omitted() -> None:
    whole = drawn(Players)
    names = ["f1", "s3", "s40"]
    small = parts.only(whole, names)
    assert small.faults == (whole.faults[1],)
    assert small.authored.steps == (whole.authored.steps[3], whole.authored.steps[40])
    assert parts.names_of(parts.only(whole, ["nothing"]), whole) == ["nothing"]
    assert parts.names_of(small, whole) == names
    with pytest.raises(ValueError, match="seed 2 has no part 's999'"):
        parts.only(whole, ["s999"])


@pytest.mark.extended
def test_a_failing_run_is_minimized_and_its_step_names_reproduce_it() -> None:
    whole, _ = failing(drawn(ChattyPlayers, seed) for seed in count(1))
    small = Shrinker(whole, runs_max=60).shrink()
    assert small.outcome.checker == "cards_of_others_are_secret"
    assert len(small.scenario.authored.steps) <= 3
    assert small.scenario.faults == ()
    names = parts.names_of(small.scenario, whole)
    assert run(parts.only(drawn(ChattyPlayers, whole.seed), names)).trace == small.outcome.trace


def test_the_reachability_labels_of_a_test_are_read_from_its_source() -> None:
    class Ending(Players):
        @rule
        async def end(self, me: Actor) -> None:
            self.reached("the end")
            self.reached(f"{me.who} is there")

    assert labels_of(Ending) == {"the end"}
