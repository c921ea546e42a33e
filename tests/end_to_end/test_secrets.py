"""Tests for rotating a cluster's secrets and fencing a stolen node while a client writes."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path

import pytest

from chaos.live.load import LEDGER
from chaos.live.processes import LiveCluster, until
from cluster.client import Client, HandshakeFailed, connect
from cluster.errors import Unauthenticated
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import Finished, called


def patiently(file: Path) -> connect:
    """A client with a context file and long time limits, because the machine may be busy."""
    return connect(context=file, open_timeout_ms=20_000, call_timeout_ms=30_000)


@pytest.mark.extended
async def test_a_user_keeps_access_after_a_rotation_and_needs_a_new_file_after_a_theft(tmp_path: Path) -> None:
    acknowledged: list[int] = []

    async def moot(*arguments: str) -> Finished:
        return await asyncio.to_thread(called, *arguments, "--data", str(live.local.folder), cwd=tmp_path)

    async def write(client: Client) -> None:
        for number in itertools.count(1):
            await client.send("ledger", "a", "append", {"number": number})
            acknowledged.append(number)
            await asyncio.sleep(0.02)  # leaves the processor to the cluster

    async def goes_on() -> None:
        enough = len(acknowledged) + 10

        async def probe() -> bool:
            assert not writing.done()
            return len(acknowledged) >= enough

        await until(probe, "writes are acknowledged")

    async def file(name: str) -> Path:
        path = tmp_path / name

        async def made() -> bool:
            return (await moot("token", "create", "alice@staff", "--ttl", "1h", "--context", str(path))).code == Exit.DONE

        await until(made, f"the file {name}")
        return path

    async with LiveCluster(tmp_path / "cluster", 3, shards=1, secure=True, settings={"placement": "off"}) as live:
        await live.deploy("ledger", LEDGER)
        assert (await moot("authority", "add", "staff", "--cluster")).code == Exit.DONE
        old = await file("old.toml")
        async with patiently(old) as alice:
            await alice.create("ledger", "a", {"first": 0})
            writing = asyncio.create_task(write(alice))
            told: list[Finished] = []

            async def rotated() -> bool:
                """It is refused until the cluster knows the keys of all nodes."""
                told.append(await moot("secrets", "rotate", "--reason", "a year has passed"))
                return told[-1].code == Exit.DONE

            await until(rotated, "new secrets")
            assert "stay valid" in told[-1].out
            await goes_on()
            async with patiently(old) as again:
                assert await again.read("ledger", "a")

            shut_out = await moot("node", "distrust", "n3", "--reason", "stolen from the car")
            assert (shut_out.code, "stolen from the car" in shut_out.out) == (Exit.DONE, True)
            writing.cancel()
            await asyncio.wait([writing])
        with pytest.raises((HandshakeFailed, Unauthenticated)):
            async with patiently(old):
                pass

        async def n3_ended() -> bool:
            return live.local.state(live.nodes[2]) == "stopped"

        await until(n3_ended, "the stolen node stops")
        async with patiently(await file("new.toml")) as alice:
            await alice.send("ledger", "a", "append", {"number": 1_000_000})
            entries = (await alice.read("ledger", "a")).value["entries"]
            assert entries[: len(acknowledged) + 1] == [0, *acknowledged]
            assert entries[-1] == 1_000_000
