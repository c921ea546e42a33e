"""Tests that the walk-through of docs/regions.md works from a wheel, and loses none of the writes of a concurrent client."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from chaos.live.tasks import meanwhile
from cluster.client import Client, connect
from cluster.errors import OutcomeUnknown, RetryableError
from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.ports import PORT_STEP, SEARCH_PORTS, is_free
from tests.cli.terminal import until
from tests.manual.pages import ROOT, blocks
from tests.smoke.shell import TEST_TIMEOUT_S, TIMEOUT_S, Shell, WheelShell

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(TEST_TIMEOUT_S)]

START, CUT, STATUS, HEAL, GROW, STOP = (block.text for block in blocks(ROOT / "docs/regions.md") if block.language == "sh")
PORTS = 6 * PORT_STEP


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[WheelShell]:
    with closing(WheelShell(tmp_path)) as shell:
        shell.install()
        yield shell


class Writer:
    """A client that increments a counter, and records the totals that were acknowledged."""

    def __init__(self, client: Client) -> None:
        self.totals: list[int] = []
        self._client = client
        self._progress = asyncio.Event()

    async def run(self) -> None:
        while True:
            with suppress(OutcomeUnknown, RetryableError):
                self.totals.append((await self._client.send("counter", "load", "add")).value)
                self._progress.set()

    async def advance(self) -> None:
        """Wait for a write that begins after this call."""
        for _ in range(2):
            self._progress.clear()
            await asyncio.wait_for(self._progress.wait(), TIMEOUT_S)


async def test_writes_survive_a_cut_and_growth(shell: Shell) -> None:
    async def paste(block: str) -> str:
        return await asyncio.to_thread(shell.paste, block)

    port = next(first for first in SEARCH_PORTS[::PORTS] if all(map(is_free, range(first, first + PORTS))))
    await paste(START.replace("moot up", f"moot up --port {port}"))
    addresses = LocalCluster.open(shell.directory / ".moot").addresses
    async with connect(*addresses, principal="ann@acme", in_order=True) as client:  # it begins in the region that is cut off
        await client.create("counter", "load")
        writer = Writer(client)
        async with meanwhile(writer.run()):
            await writer.advance()
            await paste(CUT)
            await writer.advance()
            assert "region a (n1) is cut off" in (await asyncio.to_thread(shell.run, STATUS)).out
            await paste(HEAL)
            await writer.advance()
            await paste(GROW)
            await writer.advance()

    nodes = json.loads(await paste("moot nodes --json"))["nodes"]
    assert [(row["state"], row["labels"]["region"]) for row in nodes] == [("alive", region) for region in "abcabc"]
    assert writer.totals == sorted(set(writer.totals)), "a lost write would repeat a total"
    for address in LocalCluster.open(shell.directory / ".moot").addresses:
        async with connect(address, principal="ann@acme") as client:
            assert (await client.read("counter", "load")).value["total"] >= writer.totals[-1]
            assert (await client.read("counter", "visits")).value["total"] == (START + CUT).count("moot doc send")

    await paste(STOP)
    until(shell.processes, lambda left: not left)
