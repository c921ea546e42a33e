"""Runs the operational scenarios of `chaos.sim.days` on real nodes, which also exercises sockets, disks and the kernel.

Clients write continuously. At the end, each acknowledged write must appear in its ledger exactly once and in order.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Protocol

from chaos.checkers.availability import Availability
from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster, NotReached, until
from chaos.sim.days import MEANING, NODES_AT_START, ZONES, MembershipScenario
from chaos.sim.days_batch import figures
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed
from cluster.tools.local.local_cluster import LocalNode
from cluster.v1 import admin_pb2

SHARDS = 2
SETTINGS: dict[str, str | int] = {
    "placement_dead_after_ms": 3_000,
    "placement_warm_up_ms": 2_000,
    "placement_balance_after_ms": 3_000,
}
"""Shorter than the defaults, with which a scenario would take minutes."""
WITHIN_S = 120.0


async def decommission(live: LiveCluster, node: LocalNode) -> None:
    """Decommission a node, alive or dead. Returns when the cluster has removed it and its process has ended."""

    async def removed() -> Any:
        standing = admin_pb2.NODE_STANDING_DECOMMISSIONING
        others = [other for other in live.running() if other is not node]
        answer = await live.ask(others[0], "ChangeStanding", node_id=node.node_id, standing=standing)
        return answer.standing == admin_pb2.NODE_STANDING_REMOVED and live.local.state(node) == "stopped"

    await until(removed, f"{node.node_id} is removed", WITHIN_S)
    live.local.forget(node)


async def settled(live: LiveCluster) -> None:
    """Wait until placement has nothing left to do."""

    async def is_settled() -> Any:
        return (await live.ask(live.running()[0], "ExplainPlacement")).settled

    await until(is_settled, "the replicas are where they should be", WITHIN_S)


class RunningWorkload(Protocol):
    """A workload that runs during a scenario and can wait for its clients to make progress."""

    async def flows(self) -> None:
        """Wait until every client has made progress."""


async def _grow(live: LiveCluster, load: RunningWorkload, nodes: list[LocalNode]) -> None:
    leaving = nodes[:2]
    for _ in leaving:
        await live.add()
    for node in leaving:
        await decommission(live, node)
        await load.flows()


async def _replace(live: LiveCluster, load: RunningWorkload, nodes: list[LocalNode]) -> None:
    dead = nodes[-1]
    await live.kill(dead)
    await load.flows()
    await live.add()
    await decommission(live, dead)


async def _lose_zone(live: LiveCluster, load: RunningWorkload, nodes: list[LocalNode]) -> None:
    await settled(live)
    dead = [node for place, node in enumerate(nodes) if ZONES[place % len(ZONES)] == ZONES[0]]
    await asyncio.gather(*(live.kill(node) for node in dead))
    await load.flows()
    live.start_all()


async def _roll(live: LiveCluster, _: RunningWorkload, nodes: list[LocalNode]) -> None:
    for node in nodes:
        await live.stop(node)
        live.local.start(node)
        await live.healthy()


RUN: dict[MembershipScenario, Callable[[LiveCluster, RunningWorkload, list[LocalNode]], Awaitable[None]]] = {
    MembershipScenario.GROW: _grow,
    MembershipScenario.REPLACE: _replace,
    MembershipScenario.ZONE: _lose_zone,
    MembershipScenario.ROLL: _roll,
}
"""The function that runs each scenario on some of a cluster's nodes."""


async def run_story(story: MembershipScenario, folder: Path) -> Availability:
    """Run a scenario in a new cluster under `folder`. Returns the write availability.

    Raises NotReached if a write was lost, duplicated or reordered, or if the cluster did not reach an expected state in time.
    """
    zones = [ZONES[place % len(ZONES)] for place in range(NODES_AT_START[story])]
    live = LiveCluster(folder, NODES_AT_START[story], shards=SHARDS, settings=SETTINGS, zones=zones)
    async with live:
        await live.deploy("ledger", LEDGER)
        async with Load(live, ["steady", "calm"]) as load:
            await RUN[story](live, load, list(live.nodes))
            await live.healthy()
            await load.flows()
            found = load.availability
            await load.settle()
            await load.verify()
    return found


def run_stories(stories: list[MembershipScenario], on_story: Callable[[], None]) -> list[dict[str, Any]]:
    """Run each scenario once, calling `on_story` after each. Returns rows in the format of `chaos.sim.days_batch`."""
    rows = []
    for story in stories:
        found, failures = [], []
        with tempfile.TemporaryDirectory(prefix="moot-days-") as folder:
            try:
                found.append(asyncio.run(run_story(story, Path(folder) / "cluster")))
            except (NotReached, ClusterError, CommandFailed) as error:
                replay = f"moot chaos days --story {story.value} --live"
                failures.append({"seed": None, "checker": "live", "what": str(error), "replay": replay})
        what = {"story": story.value, "what": MEANING[story], "runs": 1}
        rows.append({**what, "alone": figures(found), "beside_faults": figures([]), "failures": failures})
        on_story()
    return rows
