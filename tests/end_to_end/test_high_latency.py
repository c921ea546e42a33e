"""Tests that `moot status` names the senders whose work causes high latency, and reports healthy again afterward."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.client import connect
from cluster.documents.deploy.bundle import from_source
from cluster.errors import BudgetExceeded, Overloaded
from cluster.shard.model.usage import MESSAGE_STEPS
from tests.end_to_end.clusters import run_moot

BURN = """
from cluster import Command, Document, anyone, field, on

class Burn(Document, on_missing="create"):
    gate = anyone
    done: int = field.public(0)

    @on.message
    def spin(self, ctx: Command) -> None:
        while True:
            self.done += 1
"""
STEPS_MAX = 200_000
SENDERS = 24
HOT = {"space": "burn", "key": "hot"}


@pytest.mark.extended
async def test_status_names_the_senders_that_cause_high_latency_until_it_ends(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 1, shards=2) as live:
        await live.deploy_bundle("burn", from_source(BURN).encode())
        limits = ("--set", f"steps_max={STEPS_MAX}", "--reason", "so that a test can be quick")
        assert (await run_moot(live, "space", "settings", "burn", *limits)).code == 0
        reached = 0
        greedy = True

        async def burn(eve: connect) -> None:
            nonlocal reached
            while greedy:
                try:
                    await eve.send("burn", "hot", "spin")
                except BudgetExceeded:
                    reached += 1
                except Overloaded as busy:
                    await asyncio.sleep(busy.retry_after_ms / 1000)

        async def status() -> dict[str, Any]:
            found: dict[str, Any] = (await run_moot(live, "status")).json
            return found

        async def blamed() -> dict[str, Any] | None:
            found = await status()
            return found if any(each["text"].startswith("latency is high") for each in found.get("findings", ())) else None

        async with live.client(principal="eve@acme") as eve:
            senders = [asyncio.create_task(burn(eve)) for _ in range(SENDERS)]
            found = await until(blamed, "status says that latency is high", 120.0)
            greedy = False
            await asyncio.gather(*senders)
        assert (found["state"], found["healthy"]) == ("degraded", False)
        (slow,) = [each for each in found["findings"] if each["text"].startswith("latency is high")]
        assert (slow["about"], slow["severity"]) == ("slow", "error")
        assert "goes to burn/hot, sent by eve@acme" in slow["text"]
        assert "moot space settings burn" in slow["next"]
        most = max(found["recent_work"], key=lambda row: row["busy_ms"])
        assert (most["documents"][0]["name"], most["spaces"][0]["name"], most["principals"][0]["name"]) == (
            "burn/hot",
            "burn",
            "eve@acme",
        )

        top = (await run_moot(live, "top")).json
        shard = (await live.ask(live.nodes[0], "Where", document=HOT)).shard.shard_id
        assert [top[kind][0]["name"] for kind in ("documents", "principals", "shards")] == ["burn/hot", "eve@acme", str(shard)]

        async def healthy() -> bool:
            return bool((await status())["healthy"])

        await until(healthy, "status is healthy again", 120.0)
        used = (await run_moot(live, "space", "usage", "burn")).json
        created = MESSAGE_STEPS
        steps = {each["name"]: each["steps"] for each in used["principals"]}
        assert steps["eve@acme"] == created + reached * (STEPS_MAX + MESSAGE_STEPS)
