"""Runs a soak test on three nodes and two routers. The first node and the first router are never restarted."""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from chaos.live import usage
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, NotReached
from chaos.live.soak import time_lapse
from chaos.live.soak.records import Ending, Injected, Plan, Record, Sample, Usage, append
from chaos.live.soak.verdict import SAMPLE_S
from chaos.live.soak.workload import MIX, Workload
from chaos.live.tasks import every_second, first_of
from cluster.command_errors import CommandFailed, WrongUsage
from cluster.errors import ClusterError
from cluster.local.local_cluster import LocalNode

ROUTERS: Final = 2
SURVIVORS: Final = ["n1", "r1"]
OUTAGE_S: Final = 3.0
"""Long enough for an election."""
REST_S: Final = 45.0
"""The interval between faults. A short run reduces it, to include every kind of fault."""


def run_soak(folder: Path, seconds: float, rate: float, on_second: Callable[[], None]) -> Path:
    """Run a soak test in a new directory, and return the file of its records. Raises WrongUsage."""
    try:
        folder.mkdir(parents=True)
    except OSError as error:
        raise WrongUsage(f"cannot create {folder}: {error.strerror}", next_step="name a new directory: --output DIR") from None
    path = folder / "samples.jsonl"
    save = partial(append, path)
    plan = Plan({kind: share * rate for kind, share in MIX.items()}, SURVIVORS)
    save(plan)

    async def run(cluster: Path, launcher: HookedLauncher) -> int:
        live = LiveCluster(cluster)
        live.local.launcher = launcher
        async with live:
            await live.start_routers(ROUTERS)
            async with Workload(live) as load:
                soak = _Soak(live, load, seconds, save)
                await first_of([load.run(plan.rates), soak.run(), every_second(on_second)])
                return await load.verify()

    try:
        with closing(HookedLauncher(folder.absolute() / "site", [time_lapse.apply])) as launcher:
            save(Ending(verified=asyncio.run(run(folder.absolute() / "cluster", launcher))))
    except* (NotReached, ClusterError, CommandFailed) as errors:
        first = errors.exceptions[0]
        save(Ending(failure=str(first) or repr(first)))
    return path


class _Soak:
    """The faults and samples of one run."""

    def __init__(self, live: LiveCluster, load: Workload, seconds: float, save: Callable[[Record], None]) -> None:
        self._live = live
        self._load = load
        self._seconds = seconds
        self._save = save
        self._began_s = time.monotonic()

    @property
    def _now_s(self) -> float:
        return round(time.monotonic() - self._began_s, 1)

    async def run(self) -> None:
        await first_of([self._inject_faults(), self._keep_sampling()])
        self._sample()

    async def _inject_faults(self) -> None:
        """Inject one fault at a time, and return when the time is up."""
        live = self._live
        freeze = partial(live.freeze, seconds=OUTAGE_S)
        faults: list[tuple[Callable[[LocalNode], Awaitable[object]], str]]
        faults = [(live.kill, "n2"), (live.kill, "r2"), (freeze, "n1"), (live.stop, "n3"), (freeze, "r1"), (live.kill, "n3")]
        rest_s = min(REST_S, self._seconds / len(faults) / 2)
        for inject, name in itertools.cycle(faults):
            await asyncio.sleep(min(rest_s, self._seconds - self._now_s))
            for server in live.local.servers:
                live.process(server)  # otherwise, the next restart would hide a crash
            if (at_s := self._now_s) >= self._seconds:
                return
            await inject(victim := live.local.find(name))
            if name not in SURVIVORS:
                await asyncio.sleep(OUTAGE_S)
                live.local.start(victim)
            if victim.is_router:
                await live.start_routers(ROUTERS)
            await live.healthy()
            self._save(Injected(at_s, live.faults[-1].what))

    async def _keep_sampling(self) -> None:
        while True:
            await asyncio.sleep(SAMPLE_S)
            self._sample()

    def _sample(self) -> None:
        local, processes = self._live.local, {}
        for server in local.servers:
            process = local.process(server)
            if process and (seen := usage.sample(server.node_id, process, clients=0, storage_bytes=0, at_s=self._now_s)):
                processes[server.node_id] = Usage(seen.pid, seen.memory_bytes, seen.files, round(seen.cpu_s, 2))
        disks = {node.node_id: _disk_bytes(local.data_path(node)) for node in local.nodes}
        self._save(Sample(self._now_s, processes, disks, *self._load.drain(), os.getloadavg()[0]))


def _disk_bytes(folder: Path) -> int:
    """Return the size of a data directory, without the fixed reserve and RocksDB's diagnostic logs, which rotate."""
    total = 0
    for path in folder.rglob("*"):
        if not path.name.startswith(("RESERVE", "LOG")):
            with suppress(FileNotFoundError):
                total += path.stat().st_size
    return total
