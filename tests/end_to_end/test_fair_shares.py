"""Tests that a client whose messages always exhaust their budget does not starve another client of a real node."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from chaos.documents import work
from chaos.live.processes import LiveCluster
from cluster.errors import BudgetExceeded, Overloaded
from cluster.foundation.session.client_events import Settings

PATIENT = Settings(operation_timeout_ms=120_000)
ENDLESS = {"steps": 1_000_000_000}
SPINS = 24
MESSAGES = 4


@pytest.mark.extended
async def test_a_client_that_always_exhausts_its_budget_does_not_starve_others(folder: Path) -> None:
    """Four messages of another user wait for a few of the endless ones, and not for all that were there before."""
    async with LiveCluster(folder, 1, shards=1) as live:
        await live.deploy("work", Path(work.__file__))
        async with (
            live.client(principal="greedy@acme", settings=PATIENT) as greedy,
            live.client(principal="ann@acme", settings=PATIENT) as ann,
        ):
            await ann.create("work", "all")
            with pytest.raises(BudgetExceeded):
                await greedy.send("work", "all", "work", ENDLESS)
            before = (await ann.read("work", "all")).position.index
            # Nothing waits in between: the node would go on for as long as this process waits for a processor.
            spins = [greedy.send_nowait("work", "all", "work", ENDLESS) for _ in range(SPINS)]
            answers = await asyncio.gather(*[ann.send_nowait("work", "all", "work") for _ in range(MESSAGES)])
            ran = answers[-1].position.index - before - MESSAGES
            ended = await asyncio.gather(*spins, return_exceptions=True)
    assert [answer.value for answer in answers] == [1, 2, 3, 4]
    assert ran <= 3 * MESSAGES
    assert {type(each) for each in ended} <= {BudgetExceeded, Overloaded}, "each outcome is known"
