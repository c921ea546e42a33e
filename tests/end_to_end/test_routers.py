"""Tests for routers as real processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from chaos.live.routers import kill_routers

pytestmark = pytest.mark.slow


@pytest.mark.extended
async def test_routers_are_replaced_and_attach_to_members_that_join_or_restart(folder: Path) -> None:
    async with LiveCluster(folder, secure=True) as live:
        report = await kill_routers(live, 2)
        assert (report.failure, report.kills) == ("", 2)

        async def all_attached() -> bool:
            return all([len((await live.ask(node, "ListNodes")).routers) == 3 for node in live.running()])

        await live.add()
        await until(all_attached, "the routers attach to the new member")
        await live.kill_all()
        live.local.start(live.nodes[0])
        await live.start_routers(3)
        await until(all_attached, "the routers attach while the system shard is down")
        await live.kill(live.nodes[0])
        live.local.start(live.nodes[0])
        await until(all_attached, "the routers attach to the restarted member")
