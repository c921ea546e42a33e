"""Runs the comparison. Each round measures every system on fresh servers, and every second round reverses the order."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from chaos.bench.h2load import ToolMissing
from chaos.bench.measuring import ProgressCallback, RunFailed, machine
from chaos.bench.peers.programs import Programs
from chaos.bench.peers.server import ServerFailed
from chaos.bench.rooms.generator import LoadGenerator, Step, load_generator
from chaos.bench.rooms.search import next_rate
from chaos.bench.rooms.summary import Run, summarize
from chaos.bench.rooms.systems import Server, System, leader_addresses, leaders_of
from cluster.errors import ClusterError
from cluster.node.watchdogs.open_files import raise_limit

SETTLING_PER_S: Final = 100
"""Gateways redirect pages only while they forward messages. This rate is too low to make shards split or move."""
SETTLING_POLL_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Workload:
    """The load of one run.

    rates: the offered rates in ascending order, in messages per second over all rooms.
    finer_rates: the rates among which the sustained rate is searched, in ascending order.
    seconds: the duration of the warm-up and of each measurement.
    settle_s: the longest wait for a cluster to redirect all players to the leaders of their rooms.
    round_robin: whether players connect to the nodes in turn, instead of to the leaders of their rooms.
    """

    rooms: int
    members: int
    rates: Sequence[int]
    finer_rates: Sequence[int]
    seconds: float
    settle_s: float
    round_robin: bool

    @property
    def keys(self) -> list[str]:
        """The keys of the rooms."""
        return [f"r{number}" for number in range(self.rooms)]


async def bench_rooms(
    folder: Path, say: ProgressCallback, *, programs: Path, systems: Mapping[str, System], workload: Workload, rounds: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `programs` is the installation directory for workerd."""
    if (node := shutil.which("node")) is None:
        raise ToolMissing("the load generator needs Node.js 20 or later, but `node` is not in PATH")
    installed = Programs(programs, say)
    versions = {name: await system.version(folder, installed) for name, system in systems.items()}
    raise_limit()  # workerd inherits it, and needs a socket per player and several files per room
    runs = []
    for number in range(1, rounds + 1):
        for name, system in list(systems.items())[:: 1 if number % 2 else -1]:
            say(f"round {number}/{rounds}: {name}")
            try:
                with tempfile.TemporaryDirectory(dir=folder) as own:
                    async with system.start(Path(own), installed) as servers, load_generator(node) as load:
                        await load.join(system.protocol, await _addresses(servers, workload), workload.keys, workload.members)
                        at_leader = await _settle(load, servers, workload, say)
                        runs.append(Run(name, number, at_leader, await _climb(load, servers, workload, say)))
            except (RunFailed, ServerFailed, ClusterError) as error:
                raise RunFailed(f"{name}, round {number}: {error}") from None
    return {"rounds": rounds, **asdict(workload), **machine(), "versions": versions, **summarize(runs)}


async def _addresses(servers: Sequence[Server], workload: Workload) -> list[str]:
    """Return the addresses to which the players connect in turn."""
    if workload.round_robin:
        return [server.address for server in servers]
    return await leader_addresses(servers, workload.keys, workload.members)


async def _settle(load: LoadGenerator, servers: Sequence[Server], workload: Workload, say: ProgressCallback) -> float:
    """Wait until all players are connected to the leaders of their rooms, or time is up. Returns the percentage that are."""
    if len(servers) == 1:
        return 100.0
    deadline = time.monotonic() + workload.settle_s
    players = await load.warm(SETTLING_PER_S, 0)
    while True:
        leaders = await leaders_of(workload.keys, servers)
        settled = sum(leaders[key] == address for key, address in players)
        say(f"  {settled:,} of {len(players):,} players are connected to their room's leader")
        if settled == len(players) or time.monotonic() >= deadline:
            return 100 * settled / len(players)
        players = await load.warm(SETTLING_PER_S, min(SETTLING_POLL_S, workload.settle_s))


async def _climb(load: LoadGenerator, servers: Sequence[Server], workload: Workload, say: ProgressCallback) -> list[Step]:
    """Warm up, then measure the rates that `next_rate` chooses."""
    await load.warm(workload.rates[0], workload.seconds)
    steps: list[Step] = []
    while rate := next_rate(workload.rates, workload.finer_rates, steps):
        step = await load.measure(rate, workload.seconds, [server.pid for server in servers])
        steps.append(step)
        say(f"  {rate:,}/s offered, {step.delivered_per_s:,.0f}/s delivered, p99 {step.p99_ms:,.0f} ms")
    return steps
