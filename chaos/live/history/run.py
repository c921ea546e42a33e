"""One run: records a history on a temporary cluster under faults, exports it, checks it, and writes the report."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Final

from chaos.live.authored.network import Network
from chaos.live.history import append_list, stale_reads, wall_clock
from chaos.live.history.callers import SPACE
from chaos.live.history.check import check
from chaos.live.history.clients import Clients
from chaos.live.history.exports import elle_lines, porcupine_lines
from chaos.live.history.nemesis import Nemesis
from chaos.live.history.porcupine_check import ask_porcupine
from chaos.live.history.report import page
from chaos.live.history.result import Recording, Result
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, NotReached
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed

NODES: Final = 4
"""One more than a shard has replicas, so that a replica always has somewhere to move."""
SHARDS: Final = 2
REPORT: Final = "report.html"
PORCUPINE: Final = "porcupine.jsonl"
ELLE: Final = "elle.edn"


def run_history(out: Path, seconds: float, tell: Callable[[str], None], *, planted: bool, porcupine: str | None) -> Result:
    """Run the test, and write the exports, the report and the nodes' logs to the directory `out`.

    tell: prints one line.
    planted: whether the nodes serve stale reads.
    porcupine: the program built from porcupine/, if it is installed.
    """
    hooks = [wall_clock.install, *([stale_reads.plant] if planted else [])]
    with (
        tempfile.TemporaryDirectory(prefix="moot-history-") as folder,
        closing(HookedLauncher(Path(folder, "site"), hooks)) as launcher,
    ):
        # Automatic placement would undo the moves.
        live = LiveCluster(Path(folder, "cluster"), NODES, shards=SHARDS, settings={"placement": "off"})
        live.local.launcher = launcher
        recording = asyncio.run(_record(live, seconds, tell, planted=planted))
        for node in live.nodes:
            if (log := live.local.log_path(node)).exists():
                (out / f"{node.node_id}.log").write_bytes(log.read_bytes())
    for name, lines in ((PORCUPINE, porcupine_lines), (ELLE, elle_lines)):
        with open(out / name, "w", encoding="utf-8") as file:
            file.writelines(lines(recording.history))
    result = Result(recording, check(recording.history), ask_porcupine(porcupine, out / PORCUPINE) if porcupine else None)
    (out / REPORT).write_text(page(result), "utf-8")
    return result


async def _record(live: LiveCluster, seconds: float, tell: Callable[[str], None], *, planted: bool) -> Recording:
    source = Random()  # no seed could repeat the timing of real processes
    network, clients = Network(live.local, source), Clients(live, source)
    nemesis = Nemesis(live, network, clients, source, tell)
    breakdown = ""
    try:
        async with network, live:
            await live.deploy(SPACE, Path(append_list.__file__))
            async with clients:
                await nemesis.run(seconds)
                await clients.finish()
    except (NotReached, ClusterError, CommandFailed) as error:
        breakdown = str(error)
    return Recording(planted, clients.names, clients.history, nemesis.injections, breakdown)
