"""Controls the load generator, load.mjs, and measures the CPU time that its load costs."""

from __future__ import annotations

import asyncio
import json
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import psutil

import cluster
from chaos.bench.measuring import RunFailed, percentile
from chaos.bench.peers.load import precise_cpu_s

PROGRAM: Final = Path(__file__).with_name("load.mjs")
BROWSER_CLIENT: Final = Path(cluster.__file__).parent / "router" / "static" / "moot"
LEAD_IN_S: Final = 0.5
"""How long a rate is offered before it is measured, so that the measurement does not start with empty queues."""
STALL_S: Final = 60.0
"""Outstanding messages count as lost if none arrives for this long."""
DELIVERED_SHARE_MIN: Final = 0.9
P99_MS_MAX: Final = 100
REPORT_BYTES_MAX: Final = 1 << 30


@dataclass(frozen=True, slots=True)
class Step:
    """The measurement of one offered rate.

    p50_ms, p99_ms: the latency from a message's scheduled time until another member of its room has it.
    cpu_us, generator_cpu_us: the CPU time per delivered message, of all servers and of the generator.
    lag_p99_ms: how far the generator was behind its schedule.
    redirects: the number of players that were sent to another node during the measurement.
    """

    offered_per_s: int
    delivered_per_s: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    generator_cpu_us: float
    lag_p99_ms: float
    redirects: int

    @property
    def overloaded(self) -> bool:
        """Whether the system clearly failed to keep up."""
        return self.delivered_per_s < DELIVERED_SHARE_MIN * self.offered_per_s

    @property
    def sustained(self) -> bool:
        """Whether the system delivered the rate with a p99 latency under P99_MS_MAX."""
        return not self.overloaded and self.p99_ms < P99_MS_MAX


class LoadGenerator:
    """A running load generator. Its methods raise RunFailed if a player receives a wrong value or misses one."""

    def __init__(self, process: Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        self._pid = process.pid
        self._commands, self._reports, self._errors = process.stdin, process.stdout, process.stderr

    async def join(self, protocol: str, addresses: Sequence[str], keys: Sequence[str], members: int) -> None:
        """Connect the players of all rooms to the addresses round-robin, and create each player's row."""
        self._send("join", protocol=protocol, addresses=addresses, keys=keys, members=members)
        await self._receive()

    async def warm(self, rate: int, seconds: float) -> list[tuple[str, str]]:
        """Offer a rate without measuring it. Returns each player's room and current server address."""
        self._send("warm", rate=rate, seconds=seconds)
        return [(key, address) for key, address in await self._receive()]

    async def measure(self, rate: int, seconds: float, pids: Sequence[int]) -> Step:
        """Offer a rate, and wait until all messages have arrived. `pids` lists the servers' processes."""
        self._send("measure", rate=rate, lead_in_s=min(LEAD_IN_S, seconds), seconds=seconds)
        before, after = await self._totals(pids), await self._totals(pids)
        change = {name: after[name] - before[name] for name in before}
        samples = await self._receive()
        latencies_ms = sorted(samples["latencies_ms"])
        return Step(
            offered_per_s=rate,
            delivered_per_s=1000 * change["delivered"] / change["at_ms"],
            p50_ms=percentile(latencies_ms, 50),
            p99_ms=percentile(latencies_ms, 99),
            cpu_us=1e6 * change["cpu_s"] / change["delivered"],
            generator_cpu_us=1e6 * change["generator_cpu_s"] / change["delivered"],
            lag_p99_ms=percentile(sorted(samples["lags_ms"]), 99),
            redirects=change["redirects"],
        )

    async def latencies_ms(self, rate: int, seconds: float) -> list[float]:
        """Offer a rate, and return the latency of each message to each other member of its room."""
        self._send("measure", rate=rate, lead_in_s=0, seconds=seconds)
        _before, _after, samples = [await self._receive() for _ in range(3)]
        return list(samples["latencies_ms"])

    async def _totals(self, pids: Sequence[int]) -> dict[str, Any]:
        totals = await self._receive()
        try:
            return {**totals, "cpu_s": precise_cpu_s(pids), "generator_cpu_s": precise_cpu_s([self._pid])}
        except (OSError, psutil.Error):
            raise await self._failure() from None

    def _send(self, command: str, **options: object) -> None:
        if not self._commands.is_closing():  # otherwise the generator has exited, and `_receive` reports why
            self._commands.write(json.dumps({"command": command, "stall_s": STALL_S, **options}).encode() + b"\n")

    async def _receive(self) -> Any:
        line = await self._reports.readline()
        if not line.endswith(b"\n"):
            raise await self._failure()
        return json.loads(line)

    async def _failure(self) -> RunFailed:
        """Let the generator exit, and return its reason."""
        self._commands.close()
        _, reason = await asyncio.gather(self._reports.read(), self._errors.read())
        return RunFailed(reason.decode(errors="replace").strip()[-600:] or "a server or the load generator was killed")


@asynccontextmanager
async def load_generator(node: str, program: Path = PROGRAM) -> AsyncIterator[LoadGenerator]:
    """Run the load generator for the duration of an `async with` block. `node` is the Node.js executable."""
    command = node, program, BROWSER_CLIENT.as_uri()
    # It gets its own session like the servers, because Linux divides CPU time between sessions.
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, limit=REPORT_BYTES_MAX, start_new_session=True
    )
    try:
        yield LoadGenerator(process)
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()
