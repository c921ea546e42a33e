"""Runs seeds of the simulator without the scripts that were written for a fix."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack
from unittest.mock import patch

from chaos.detection.journal import Journal
from chaos.plans.disasters import Scripted
from chaos.sim import batch
from chaos.sim.report import verdict
from chaos.sim.run import run
from chaos.sim.scenario import Scenario


def suite_named(name: str) -> batch.Suite:
    """The suite of an episode or a search."""
    suite: batch.Suite = batch.SCRIPTED.get(name) or getattr(batch, name.upper())
    return suite


def run_seeds(suite: batch.Suite, seeds: Iterable[int], journal: Journal, without: tuple[str, ...]) -> bool:
    """Run seeds until one fails, and return whether all passed. without: episodes to skip, and functions to disable."""
    with ExitStack() as stack:
        for name in without:
            if name.startswith("chaos."):
                stack.enter_context(patch(name))
        for seed in seeds:
            if str(seed) in journal.earlier or not episodes_of(scenario := suite.draw(seed)).isdisjoint(without):
                continue
            journal.start(seed)
            if (outcome := run(scenario)).failed:
                print(*episodes_of(scenario), verdict(outcome))
                return False
    return True


def episodes_of(scenario: Scenario) -> set[str]:
    disasters = () if scenario.disasters is None else scenario.disasters.disasters
    return {each.episode for each in disasters if isinstance(each, Scripted)}
