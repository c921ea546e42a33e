"""Tests for real nodes whose disks fill up: reads continue, no acknowledged write is lost, and no manual restart is needed."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.live.full_disks import fill_disks
from chaos.live.processes import LiveCluster, until
from chaos.live.small_disks import SmallDisk, small_disks
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.session.client_events import Settings
from cluster.shard.storage.reserve import RESERVE_FILE
from cluster.tools.local.examples import example
from tests.cli.terminal import called
from tests.end_to_end.clusters import run_moot

MIB = 1 << 20
DISK_MIB = 64
PATIENT = Settings(operation_timeout_ms=120_000)


@pytest.fixture
def live(folder: Path) -> LiveCluster:
    """A cluster that is not started."""
    return LiveCluster(folder, shards=2, settings={"disk_free_bytes_min": 32 * MIB})


@pytest.fixture
def disks(live: LiveCluster) -> Iterator[list[SmallDisk]]:
    """A separate disk for each node."""
    try:
        with small_disks(live, DISK_MIB * MIB) as mounted:
            yield mounted
    except CommandFailed as refused:  # only from mounting: pytest does not throw a test's errors into its fixtures
        pytest.skip(str(refused))


async def test_full_disks_stop_only_writes_and_the_cluster_recovers(live: LiveCluster, disks: list[SmallDisk]) -> None:
    async def all_take_no_commands() -> bool:
        said = (await run_moot(live, "status")).json
        return sum(
            finding["about"] == "disk" and finding["severity"] == "error" for finding in said.get("findings", ())
        ) == len(disks)

    async def have_reserves() -> bool:
        return all((disk.path / "store" / RESERVE_FILE).exists() for disk in disks)

    async def all_wait_for_room() -> bool:
        return all("will restart when space is available" in live.local.log_path(node).read_text() for node in live.nodes)

    async def check_total(total: int) -> None:
        assert (await client.read("counter", "a")).value["total"] == total

    async with live, live.client(settings=PATIENT) as client:
        await live.deploy("counter", example("counter"))
        await client.create("counter", "a")
        assert (await client.send("counter", "a", "add", {"amount": 1})).value == 1
        await until(have_reserves, "all nodes have a reserve")
        for disk in disks:
            disk.leave(MIB)  # for votes: there may be an election at any moment
        await until(all_take_no_commands, "all disks are full")
        refused = asyncio.ensure_future(client.send("counter", "a", "add", {"amount": 1}))
        await check_total(1)
        assert await have_reserves(), "nothing needs them yet"
        for disk in disks:
            disk.fill()
        await check_total(1)

        await live.kill_all()
        live.start_all()
        await check_total(1)

        await live.kill_all()
        for disk in disks:
            (disk.path / "store" / RESERVE_FILE).unlink(missing_ok=True)
            disk.fill()  # nothing can start now
        live.start_all()
        await until(all_wait_for_room, "all nodes wait")
        assert not refused.done()
        for disk in disks:
            disk.empty()
        assert (await refused).value == 2
        await until(have_reserves, "the reserves are made anew")
        await live.healthy()
        await check_total(2)


@pytest.mark.extended
async def test_writers_and_another_program_fill_the_disks_in_turn(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One round of `moot chaos disks`. It also judges how long reads stood still, which depends on the machine."""
    monkeypatch.setattr("chaos.live.full_disks.FULL_S", 2.0)
    try:
        found = await fill_disks(folder, 200 * MIB, 0.0, lambda: None)
    except CommandFailed as refused:
        pytest.skip(str(refused))
    assert (found.failure, found.lost) == ("", [])
    assert found.refused > 0
    assert found.acknowledged > 0
    assert len(found.writes_after_s) == 3, "writes were taken again after each kind of fault"


def test_without_the_right_to_mount_disks_nothing_is_started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    refuses = tmp_path / "mount"
    refuses.write_text("#!/bin/sh\necho must be superuser >&2\nexit 32\n")
    refuses.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    refused = called("chaos", "disks", cwd=tmp_path)
    assert refused.code == Exit.OPERATOR
    for told in ("must be superuser", "nothing was started", "unshare --map-root-user --mount moot chaos disks"):
        assert told in " ".join(refused.err.split())
