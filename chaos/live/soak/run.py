"""Runs a soak test on three nodes and two routers. The first node and the first router are never restarted."""

from __future__ import annotations

import asyncio
import itertools
import math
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
from chaos.live.soak.failures import Failures, open_metrics_ports
from chaos.live.soak.library import LIBRARY_MIX, LibraryWorkload
from chaos.live.soak.records import FinalRecord, InjectedFault, Plan, Record, Sample, Usage, append
from chaos.live.soak.verdict import SAMPLE_S
from chaos.live.soak.workload import MIX, Workload
from chaos.live.tasks import every_second, first_of
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, WrongUsage
from cluster.tools.local.local_cluster import LocalNode

ROUTERS: Final = 2
SURVIVORS: Final = ["n1", "r1"]
OUTAGE_S: Final = 3.0
"""Long enough for an election."""
REST_S: Final = 45.0
"""The interval between faults. A short run reduces it, to include every kind of fault."""
CATCH_UP_S: Final = 600.0
FIXED_FILES: Final = ("RESERVE", "LOG")
"""The disk reserve, and RocksDB's diagnostic logs, which rotate. They would hide a slow growth."""


def run_soak(folder: Path, seconds: float, rate: float, on_second: Callable[[], None], *, cache_bytes_max: int = 0) -> Path:
    """Run a soak test in a new directory, and return the file of its records. Raises WrongUsage.

    cache_bytes_max: run at real size, with this cache and otherwise with default settings.
    """
    try:
        folder.mkdir(parents=True)
    except OSError as error:
        raise WrongUsage(f"cannot create {folder}: {error.strerror}", next_step="name a new directory: --output DIR") from None
    path = folder / "samples.jsonl"
    save = partial(append, path)
    mix = MIX | LIBRARY_MIX if cache_bytes_max else MIX
    plan = Plan({kind: share * rate for kind, share in mix.items()}, SURVIVORS, cache_bytes_max)
    save(plan)

    async def run(cluster: Path, launcher: HookedLauncher) -> int:
        live = LiveCluster(cluster, settings={"cache_bytes_max": cache_bytes_max} if cache_bytes_max else None, http=True)
        metrics_ports = open_metrics_ports(live)
        live.local.launcher = launcher
        async with live:
            await live.start_routers(ROUTERS)
            async with (
                LibraryWorkload(live, cache_bytes_max) if cache_bytes_max else Workload(live) as load,
                Failures(live, [live.local.find(name) for name in SURVIVORS], metrics_ports) as failures,
            ):
                soak = _Soak(live, load, seconds, save)
                await soak.prepare()
                await first_of([load.run(plan.rates, failures.cause), soak.run(), every_second(on_second)])
                verified = await load.verify()
                soak.sample()
                return verified

    try:
        with closing(HookedLauncher(folder.absolute() / "site", [] if cache_bytes_max else [time_lapse.apply])) as launcher:
            save(FinalRecord(verified=asyncio.run(run(folder.absolute() / "cluster", launcher))))
    except* (NotReached, ClusterError, CommandFailed) as errors:
        first = errors.exceptions[0]
        save(FinalRecord(failure=str(first) or repr(first)))
    return path


class _Soak:
    """The faults and samples of one run."""

    def __init__(self, live: LiveCluster, load: Workload, seconds: float, save: Callable[[Record], None]) -> None:
        self._live = live
        self._load = load
        self._seconds = seconds
        self._save = save
        self._library = load if isinstance(load, LibraryWorkload) else None
        self._began_s = self._ended_s = math.inf

    @property
    def _now_s(self) -> float:
        """The duration of the load so far. Writing and verifying the library take minutes, which do not count."""
        return round(max(0.0, min(time.monotonic(), self._ended_s) - self._began_s), 1)

    async def prepare(self) -> None:
        """Write the library, if there is one."""
        if self._library is not None:
            await first_of([self._fill(self._library), self._keep_sampling()])

    async def run(self) -> None:
        self._began_s = time.monotonic()
        await first_of([self._inject_faults(), self._keep_sampling()])
        self._ended_s = time.monotonic()

    async def _fill(self, library: LibraryWorkload) -> None:
        """Write the library. One node misses the second quarter of it, which is more than logs retain, and needs snapshots."""
        live, quarter = self._live, len(library.books) // 4
        await library.fill(library.books[:quarter])
        await live.kill(victim := live.local.find("n3"))
        await library.fill(library.books[quarter : 2 * quarter])
        live.local.start(victim)
        await library.fill(library.books[2 * quarter :])
        await live.healthy(CATCH_UP_S)
        self._save(InjectedFault(self._now_s, live.faults[-1].what))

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
            self._save(InjectedFault(at_s, live.faults[-1].what))

    async def _keep_sampling(self) -> None:
        while True:
            await asyncio.sleep(SAMPLE_S)
            self.sample()

    def sample(self) -> None:
        local, processes = self._live.local, {}
        for server in local.servers:
            process = local.process(server)
            if process and (seen := usage.sample(server.node_id, process, clients=0, storage_bytes=0, at_s=self._now_s)):
                processes[server.node_id] = Usage(
                    seen.pid, seen.memory_bytes, seen.files, round(seen.cpu_s, 2), usage.peak_bytes(seen.pid)
                )
        stored = None if self._library is None else self._library.stored
        ignored = FIXED_FILES if stored is None else ()
        disks = {node.node_id: _disk_bytes(local.data_path(node), ignored) for node in local.nodes}
        self._save(Sample(self._now_s, processes, disks, *self._load.drain(), os.getloadavg()[0], stored))


def _disk_bytes(folder: Path, ignored: tuple[str, ...]) -> int:
    """Return the size of a data directory, without the files whose names start with one of `ignored`."""
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            if not name.startswith(ignored) and not name.endswith(".wal"):  # a hard link to a log
                with suppress(FileNotFoundError):
                    total += Path(parent, name).stat().st_size
    return total
