"""Tests that transfers between purse documents on real nodes conserve the total while leaders are killed.

`TRANSFERS=10000 pytest tests/end_to_end/test_escrow.py` takes longer, and kills more leaders.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

import chaos.documents.purse
from chaos.live.processes import LiveCluster, until
from cluster.client import Client, Settings
from tests.end_to_end.clusters import run_moot

PATIENT = Settings(operation_timeout_ms=60_000)
TRANSFERS = int(os.environ.get("TRANSFERS", "120"))
PER_LEADER = 60
"""After so many transfers a leader is killed."""
PURSES = [f"escrow-{number}" for number in range(6)]


@pytest.mark.timeout(600 + TRANSFERS)
@pytest.mark.extended
async def test_no_coin_is_lost_or_made_while_leaders_are_killed(live: LiveCluster) -> None:
    await live.deploy("purse", Path(chaos.documents.purse.__file__))
    async with live.client(settings=PATIENT) as client:
        await asyncio.gather(*(client.create("purse", key) for key in PURSES))
        for first in range(0, TRANSFERS, PER_LEADER):
            paying = [asyncio.ensure_future(_pay(client, number)) for number in range(first, first + PER_LEADER)]
            await live.kill(await live.leader_of("purse", PURSES[first // PER_LEADER % len(PURSES)]))
            await asyncio.gather(*paying)
            live.start_all()
            await live.healthy()
        views = await until(lambda: _settled(client), "that nothing is on its way")
    assert sum(view["coins"] for view in views) == 1_000 * len(PURSES)
    replayed = await run_moot(live, "doc", "replay", f"purse/{PURSES[0]}")
    assert replayed.json["equal"]


async def _pay(client: Client, number: int) -> None:
    """One purse pays another one. An odd number of coins is refused, and comes back."""
    payer, payee = PURSES[number % len(PURSES)], PURSES[(number * 5 + 1) % len(PURSES)]
    await client.send("purse", payer, "pay", {"keys": [payee], "coins": number % 40 + 1})


async def _settled(client: Client) -> list[dict[str, Any]] | None:
    """The views of all purses once nothing is on its way."""
    for _ in range(2):  # in the first round, coins may reach a purse after it was read
        views = [(await client.read("purse", key)).value for key in PURSES]
        if any(view["away"] for view in views):
            return None
    return views
