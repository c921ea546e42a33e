"""Kills and replaces routers while clients write and watch through them: `moot chaos routers`.

After each kill, every writer and watch must continue on a router, the cluster must be healthy, and each member must list only
the original members and the running routers. At the end, the ledgers must contain every write exactly once.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import LiveCluster, NotReached, until
from cluster.errors import ClusterError
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.status.findings import SLOW
from cluster.tools.status.status import overview_data

ROUTERS: Final = 3
KEYS: Final = ["a", "b", "c", "d"]


@dataclass(slots=True)
class Report:
    """The result of a run.

    acknowledged: the number of verified writes.
    longest_pause_ms: the longest time in which a ledger acknowledged no write.
    failure: the first check that failed, or empty.
    """

    kills: int = 0
    acknowledged: int = 0
    longest_pause_ms: int = 0
    failure: str = ""


def run_routers(kills: int, on_kill: Callable[[], None], *, secure: bool) -> Report:
    """Run `kill_routers` on a temporary cluster of three nodes."""

    async def run(folder: Path) -> Report:
        async with LiveCluster(folder, secure=secure) as live:
            return await kill_routers(live, kills, on_kill)

    with tempfile.TemporaryDirectory(prefix="moot-routers-") as folder:
        return asyncio.run(run(Path(folder) / "cluster"))


async def kill_routers(live: LiveCluster, kills: int, on_kill: Callable[[], None] = lambda: None) -> Report:
    """Start routers in front of a cluster, and kill and replace one of them `kills` times."""
    report = Report()
    try:
        await live.deploy(SPACE, LEDGER)
        routers = {router.address: router for router in await live.start_routers(ROUTERS)}
        await until(lambda: _is_healthy(live), "a healthy cluster")
        async with Load(live, KEYS) as load:
            while report.kills < kills:
                if not set(load.gateways) <= routers.keys():
                    raise NotReached(f"a client has left the routers: {load.gateways}")
                await live.kill(routers[load.gateways[report.kills % len(load.gateways)]])
                await _check_members(live)
                await live.start_routers(ROUTERS)
                await load.flows(more=4)
                await load.watches_advance()
                report.kills += 1
                on_kill()
            await _check_members(live)
            await load.settle()
            report.acknowledged, report.longest_pause_ms = await load.verify(), round(load.longest_pause_ms)
    except (NotReached, ClusterError) as error:
        report.failure = str(error)
    return report


async def _is_healthy(live: LiveCluster) -> bool:
    return not await _problem(live)


async def _problem(live: LiveCluster) -> str:
    """Return why `moot status` does not report a healthy cluster, or "". Slowness reflects the test machine, and is ignored."""
    status = await overview_data([live.place(node) for node in live.nodes])
    errors = [each for each in status.get("findings", ()) if each["severity"] == "error"]
    if status["healthy"] or {each["about"] for each in errors} == {SLOW}:
        return ""
    return f"the cluster is {status['state']}: {errors}"


async def _check_members(live: LiveCluster) -> None:
    """Raise NotReached unless the cluster is healthy, has not grown, and forgets the routers that were killed."""
    if problem := await _problem(live):
        raise NotReached(problem)
    running = [router.node_id for router in live.local.routers if live.local.process(router) is not None]

    async def lists_running(node: LocalNode) -> bool:
        listed = await live.ask(node, "ListNodes")
        if len(listed.nodes) != len(live.nodes):
            raise NotReached(f"the registry has changed: {[each.node_id for each in listed.nodes]}")
        return [each.name for each in listed.routers] == running

    for node in live.nodes:
        await until(partial(lists_running, node), f"{node.node_id} lists exactly {', '.join(running)}")
