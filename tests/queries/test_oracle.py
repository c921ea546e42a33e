"""Compares pages, measures, feeds and live queries with SQLite in generated runs of a simulated cluster."""

from __future__ import annotations

from contextlib import closing, nullcontext
from random import Random

import pytest

from chaos.sim.bounds import BOUNDS, TINY, Bound, bounded
from tests.queries.driver import Driver
from tests.queries.episodes import draw_episodes, erase_all
from tests.queries.model import Model
from tests.queries.notes import KEYS
from tests.queries.sites import Site
from tests.seeds import first_seed, named_seeds, share

pytestmark = pytest.mark.slow

SEEDS_IN_CI = 2
"""Two consecutive seeds have a run with an archive and one without."""
SEEDS_IN_FULL = 60
RARE_HISTORY_SCANS = Bound("node.core.retention.history", "EVERY_MS", 5_000)
"""The simulator scans histories continually, which takes time and affects no query."""


def chosen_seeds():
    """The seeds in `QUERY_SEEDS`, such as `7,100-199`, or else those of the tiers."""
    return named_seeds("QUERY_SEEDS") or share(range(first_seed(), first_seed() + SEEDS_IN_FULL), SEEDS_IN_CI)


def step_sizes(seed, random):
    """The limits of production, those of every simulator run, or many tiny ones too."""
    # With one upgrade per second, a note that was loaded for its upgrade would be cold again before its next turn.
    tiny = tuple(bound for bound in BOUNDS if random.random() < TINY and bound.name != "UPGRADED_AT_ONCE")
    return (nullcontext(), bounded((RARE_HISTORY_SCANS,)), bounded((RARE_HISTORY_SCANS, *tiny)))[seed % 3]


@pytest.mark.parametrize("seed", chosen_seeds())
def test_queries_answer_as_sqlite_does(seed):
    print(f"QUERY_SEEDS={seed} .venv/bin/pytest tests/queries")
    random, archives, purges = Random(seed), bool(seed & 1), bool(seed & 2)
    with step_sizes(seed, Random(f"bounds {seed}")), closing(Model()) as model:
        driver = Driver(random, Site(random, archives=archives, purges=purges), model)
        for key in KEYS:
            driver.put(key)
        driver.check()

        for episode in draw_episodes(seed, random, archives=archives):
            driver.write(2)
            random.choice(driver.mirrors).read_page()
            driver.write(2)
            driver.log(episode.__name__)
            episode(driver)
            driver.check()
            driver.site.world.boot_all()

        driver.check_unseen()
        erase_all(driver)
