"""Tests for real nodes whose wall clocks are wrong."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from chaos.live.history import wall_clock
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, until
from cluster.client import Client
from cluster.foundation.command_errors import Exit
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import LocalNode
from tests.cli.terminal import Finished, called

HOUR_S = 3600


@pytest.fixture(autouse=True)
def _settable_clocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with closing(HookedLauncher(tmp_path / "site", [wall_clock.install])) as own:
        monkeypatch.setattr("cluster.tools.local.local_cluster.LAUNCHER", own)
        yield


def set_clock(live: LiveCluster, node: LocalNode, ahead_s: int) -> None:
    wall_clock.set_ahead(live.local.directory(node), ahead_s)


async def moot(live: LiveCluster, *arguments: str) -> Finished:
    return await asyncio.to_thread(called, *arguments, "--json", "--data", str(live.local.folder), cwd=live.local.folder)


async def finding(live: LiveCluster, words: str) -> dict[str, str] | None:
    found = (await moot(live, "status")).json.get("findings", ())
    return next((each for each in found if words in each["text"]), None)


async def times_of(client: Client) -> list[int]:
    history = await client.admin("ReadHistory", document={"space": "counter", "key": "a"}, limit=1000)
    return [command.time_ms for command in history.commands]


@pytest.mark.extended
async def test_nodes_with_wrong_clocks_are_reported_lead_nothing_and_recover(folder: Path) -> None:
    async with LiveCluster(folder, 3, shards=3, secure=True) as live:
        first, _, wrong = live.nodes
        await live.deploy("counter", example("counter"))

        async def leaders() -> set[str]:
            return {shard.leader for shard in (await live.ask(first, "ListShards")).shards}

        async def right_ones_lead() -> bool:
            return await leaders() <= {"n1", "n2"}

        # One machine starts an hour ahead, so the others drop its gossip.
        await live.stop(wrong)
        set_clock(live, wrong, HOUR_S)
        live.start_all()
        named = await until(lambda: finding(live, "n3: its clock is 60 min ahead"), "status names the clock")
        assert named["next"].startswith("set it")

        async def logged() -> bool:
            return "60 min ahead of" in live.local.log_path(wrong).read_text()

        await until(logged, "the machine itself names its clock")
        await until(right_ones_lead, "n3 leads nothing")
        assert not any("the clock of this machine" in live.local.log_path(node).read_text() for node in live.nodes[:2])
        set_clock(live, wrong, 0)
        await live.healthy()

        # All clocks are ahead for a moment, and documents keep that time.
        async with live.client(first) as client:
            await client.create("counter", "a")
            for node in live.nodes:
                set_clock(live, node, 60)

            async def stamped_ahead() -> bool:
                await client.send("counter", "a", "add")
                times = await times_of(client)
                return times[-1] - times[0] > 50_000

            await until(stamped_ahead, "a command has the later time")
            for node in live.nodes:
                set_clock(live, node, 0)
            await until(lambda: finding(live, "document time is"), "status says that documents are ahead")
            assert (await moot(live, "shards", "time", "--speed", "50")).code == Exit.DONE

            async def at_half_speed() -> bool:
                told = [await live.ask(node, "GetStatus") for node in live.nodes]  # each tells of what it leads
                return any(30_000 < each.documents_ahead_ms > each.documents_right_in_ms / 2.1 for each in told)

            await until(at_half_speed, "documents are right after twice the time that they are ahead")
            await client.send("counter", "a", "add")
            times = await times_of(client)
    assert times == sorted(times)
