"""The disasters of a drill. Each function causes one, shows `moot status`, and starts the repair.

Each returns the monotonic time up to which acknowledged commands must survive. Its docstring is printed as the heading.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import shlex
import shutil
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from chaos.live.drill.terminal import Terminal
from chaos.live.drill.writers import SETTINGS, SPACE, Writers
from chaos.live.processes import LiveCluster, NotReached, until
from chaos.live.tasks import meanwhile
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.status.status import overview_data

POISON: Final = "poison-of-the-drill"
"""The value of the nodes' `halt_hook` setting."""
Status = dict[str, Any]


@dataclass(slots=True)
class DrillContext:
    """The clusters, workload and terminal that the disasters of a recovery drill operate on.

    live: the cluster that is currently serving.
    spare: an empty single-node cluster that replaces `live` after a restore.
    patience_s: the timeout for recovering from one disaster.
    """

    live: LiveCluster
    spare: LiveCluster
    archive: Path
    writers: Writers
    terminal: Terminal
    patience_s: float

    async def until_status(self, what: str, holds: Callable[[Status], object]) -> Status:
        """Wait until a condition holds for `moot status --json`. Raises NotReached with the last findings."""
        status: Status = {}

        async def probe() -> bool:
            nonlocal status
            status = await overview_data([self.live.place(node) for node in self.live.running()])
            return bool(status["reachable"] and holds(status))

        try:
            await until(probe, what)
        except NotReached:
            findings = "; ".join(each["text"] for each in status.get("findings", ()))
            raise NotReached(
                f"`moot status` never reported that {what}; last findings: {findings or status.get('state')}"
            ) from None
        return status

    async def show_status(self) -> None:
        """Run `moot status` for the operator to read."""
        self.terminal.addresses = [node.address for node in self.live.running() or self.live.nodes]
        await self.terminal.run("moot status", (Exit.DONE, Exit.NO, Exit.UNREACHABLE))

    async def until_archived(self) -> float:
        """Wait until `moot status` reports that all commands so far are archived. Returns the time of the call."""
        began_s = asked_s = time.monotonic()

        def has_all(status: Status) -> bool:
            nonlocal asked_s
            archived_s, asked_s = asked_s - status["archive"]["lag_ms"] / 1000, time.monotonic()
            return archived_s >= began_s and not any(each["about"] == "archive" for each in status["findings"])

        await self.until_status("the archive is complete", has_all)
        return began_s

    async def destroy(self, nodes: list[LocalNode]) -> None:
        """Kill nodes, and delete their data."""
        for node in nodes:
            await self.live.kill(node)
        for node in nodes:
            await asyncio.to_thread(shutil.rmtree, self.live.local.data_path(node))


def _recommended(status: Status, pattern: str) -> list[str]:
    """Return the commands matching `pattern` that the findings recommend."""
    return [found[0] for each in status["findings"] if (found := re.search(pattern, each["next"]))]


async def halt(scene: DrillContext) -> float:
    """A poison command halts every replica that applies it, as a bug in Moot would."""
    live, key = scene.live, next(iter(scene.writers.acknowledged))
    pattern = r"moot shards isolate \d+ \d+ \d+"

    async def poison() -> None:
        with contextlib.suppress(ClusterError):
            async with live.client(settings=SETTINGS) as client:
                await client.send(SPACE, key, "write", {"number": 0, "note": POISON})

    async with meanwhile(poison()):
        status = await scene.until_status(
            "all replicas have halted", lambda status: len(_recommended(status, pattern)) == len(live.nodes)
        )
    await scene.show_status()
    await scene.terminal.repair(
        f"{_recommended(status, pattern)[0]} --reason drill", f"moot doc repair {SPACE}/{key} --thaw --reason drill"
    )
    return math.inf


async def archive(scene: DrillContext) -> float:
    """The archive is emptied while the cluster runs."""

    def ids(status: Status) -> set[str]:
        return {row["archive_id"] for row in status["archive"]["nodes"]}

    await scene.until_archived()
    before = ids(await scene.until_status("the archive has an id", ids))
    for folder in list(scene.archive.iterdir()):
        folder.rename(scene.archive.with_name(f"deleted-{folder.name}"))  # a rename is atomic even while the nodes are writing
    await scene.until_status("the archive has a new id", lambda status: ids(status).isdisjoint(before))
    await scene.show_status()
    scene.terminal.tell("No repair is needed: the nodes rebuild the archive automatically.")
    await scene.until_archived()
    await scene.terminal.run(f"moot backup verify {shlex.quote(str(scene.archive))}")
    return math.inf


async def majority(scene: DrillContext) -> float:
    """Two of three nodes are lost with their disks."""
    safe_s = await scene.until_archived()
    lost = scene.live.nodes[1:]
    await scene.destroy(lost)
    pattern = f"moot shards recover --lost {','.join(node.node_id for node in lost)}"

    def is_noticed(status: Status) -> bool:
        dead = [row for row in status["nodes"] if row["state"] == "dead"]
        return len(dead) == len(lost) and bool(_recommended(status, pattern))

    await scene.until_status("the majority is lost", is_noticed)
    await scene.show_status()
    await scene.terminal.repair(f"{pattern} --dry-run", f"{pattern} --unsafe --reason drill")
    return safe_s


async def everything(scene: DrillContext) -> float:
    """All nodes are lost with their disks."""
    safe_s = await scene.until_archived()
    await scene.destroy(scene.live.running())
    await scene.show_status()
    scene.live = live = scene.spare
    (node,) = live.nodes
    scene.terminal.addresses = live.addresses
    store, directory = (shlex.quote(str(path)) for path in (scene.archive, live.local.data_path(node)))
    await scene.terminal.repair(f"moot backup list {store}", f"moot backup restore {store} {directory}")

    async def is_restored() -> bool:
        return bool(live.local.cluster_id)  # a restore writes the cluster file last

    await until(is_restored, "the data directory is restored", scene.patience_s)
    scene.terminal.tell(f"The drill starts {node.node_id} on the restored directory.")
    live.local.start(node)
    await scene.until_status("alarms are held", lambda status: _recommended(status, "moot backup release"))
    await scene.show_status()
    await scene.terminal.repair("moot backup release")

    async def is_released() -> bool:
        return not (await live.ask(node, "GetStatus")).shards_closed

    await until(is_released, "alarms are released", scene.patience_s)
    return safe_s


DISASTERS: Final[dict[str, Callable[[DrillContext], Awaitable[float]]]] = {
    each.__name__: each for each in (halt, archive, majority, everything)
}
"""Ordered so that one cluster can go through all of them in sequence."""
