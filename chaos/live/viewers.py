"""A subprocess that runs many viewers of one document, each with its own session. `ViewerProcess` starts and queries it.

The document changes at a fixed interval, so a longer gap between updates means that the viewer was delayed. The viewers run in
a separate process because a thousand reconnecting sessions keep it busy for seconds, which must not delay the writers.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter, deque
from collections.abc import Sequence
from typing import Final

import msgspec

from chaos.live.pauses import PAUSE_S, Fault, Pause, merged
from chaos.live.processes import NotReached, turned
from chaos.live.tasks import end
from cluster.client import Client, connect
from cluster.ids import Position

SPACE: Final = "tally"
KEY: Final = "stage"
OPENING_S: Final = 0.01
"""The interval between new viewers during startup."""
RENEW_S: Final = 2.0
"""The interval at which the oldest viewer is replaced by a new one."""
TICK_S: Final = 0.1
LINE_BYTES_MAX: Final = 64 * 1024 * 1024


class ViewerReport(msgspec.Struct):
    """A status report from the subprocess that runs the viewers of a soak test.

    number: the highest number that all viewers have seen.
    at: the number of viewers on each gateway.
    pauses, stalls: the viewers' long waits and the stalls of the subprocess itself, since the previous report.
    error: the first error that a viewer received.
    """

    number: int
    at: dict[str, int]
    pauses: list[Pause]
    stalls: list[Fault]
    error: str


class StallDetector:
    """A detector for stalls of the measuring process itself, during which its latency measurements are unreliable."""

    def __init__(self) -> None:
        self.found: list[Fault] = []

    async def run(self) -> None:
        """Observe until cancelled."""
        before_s = time.monotonic()
        while True:
            await asyncio.sleep(TICK_S)
            now_s = time.monotonic()
            if now_s - before_s > PAUSE_S / 2:
                self.found.append(Fault("the measuring process stalled", before_s, now_s))
            before_s = now_s


class Viewer:
    """A client that watches a document that changes every `pace_s` seconds, and records late updates.

    seen: the last number that it received.
    pauses: the list to which it appends each unusually long wait for an update.
    """

    def __init__(self, addresses: Sequence[str], number: int, pace_s: float, pauses: list[Pause]) -> None:
        self._addresses = addresses
        self._pace_s = pace_s
        self._name = f"viewer-{number}@chaos"
        self._client: Client | None = None
        self._pauses = pauses
        self.seen = 0
        self.task = asyncio.create_task(self._run())

    @property
    def address(self) -> str:
        """The address of its current gateway, or an empty string if it is not connected."""
        return self._client.address if self._client is not None else ""

    async def _run(self) -> None:
        """Watch until cancelled. Raises NotReached if the view moves backwards, and ClusterError if the watch ends."""
        position, before_s = Position(0, -1), time.monotonic() + self._pace_s
        connecting = connect(*self._addresses, principal=self._name, open_timeout_ms=20_000, in_order=True)
        async with connecting as self._client, self._client.watch(SPACE, KEY) as watch:
            async for change in watch:
                number, now_s = change.view["last"].get(KEY, 0), time.monotonic()
                if change.position < position or number < self.seen:
                    raise NotReached(f"a viewer received {number} at {change.position} after {self.seen} at {position}")
                if now_s - before_s > self._pace_s + PAUSE_S:
                    self._pauses.append(Pause("viewers", before_s + self._pace_s, now_s))
                position, before_s, self.seen = change.position, now_s, number


async def _serve(count: int, pace_s: float) -> None:
    """Read lines of gateway addresses from stdin until EOF, and respond to each with a `ViewerReport` line."""
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    addresses: list[str] = msgspec.json.decode(await reader.readline())
    pauses: list[Pause] = []
    stalls = StallDetector()
    viewers: deque[Viewer] = deque()
    error = ""

    def welcome(number: int) -> None:
        viewers.append(Viewer(turned(addresses, number), number, pace_s, pauses))

    async def renew() -> None:
        for number in range(count):
            welcome(number)
            await asyncio.sleep(OPENING_S)
        number = count
        while True:
            await asyncio.sleep(RENEW_S)
            welcome(number)
            number += 1
            await end([viewers.popleft().task])

    tasks = [asyncio.create_task(renew()), asyncio.create_task(stalls.run())]
    while line := await reader.readline():
        addresses = msgspec.json.decode(line)
        for viewer in viewers:
            if viewer.task.done() and not error:
                error = str(viewer.task.exception() or "a watch has ended")
        lowest = min((viewer.seen for viewer in viewers), default=0) if len(viewers) >= count else 0
        seen = ViewerReport(lowest, dict(Counter(viewer.address for viewer in viewers)), merged(pauses), stalls.found, error)
        sys.stdout.buffer.write(msgspec.json.encode(seen) + b"\n")
        sys.stdout.buffer.flush()
        pauses.clear()
        stalls.found = []
    for task in (*tasks, *(viewer.task for viewer in viewers)):
        task.cancel()


class ViewerProcess:
    """A handle on the subprocess that runs the viewers of a soak test. Use it with `async with`.

    pauses, stalls: the viewers' long waits and the stalls of the subprocess itself, as reported so far.
    at: the number of viewers on each gateway in the latest report.
    """

    def __init__(self, count: int, pace_s: float, addresses: Sequence[str]) -> None:
        self._count = count
        self._pace_s = pace_s
        self._addresses = addresses
        self._process: asyncio.subprocess.Process | None = None
        self._asking = asyncio.Lock()
        self.pauses: list[Pause] = []
        self.stalls: list[Fault] = []
        self.at: dict[str, int] = {}

    async def __aenter__(self) -> ViewerProcess:
        self._process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", __name__, str(self._count), str(self._pace_s)),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=LINE_BYTES_MAX,
        )
        self._send(self._addresses)
        return self

    async def __aexit__(self, *error: object) -> None:
        assert self._process is not None
        self._process.kill()
        await self._process.wait()

    def _send(self, addresses: Sequence[str]) -> asyncio.StreamReader:
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(msgspec.json.encode(addresses) + b"\n")
        return self._process.stdout

    async def ask(self, addresses: Sequence[str]) -> int:
        """Return the highest number that all viewers have seen. `addresses` lists the gateways for new viewers.

        Raises NotReached if a viewer has received an error.
        """
        async with self._asking:
            line = await self._send(addresses).readline()
        if not line:
            raise NotReached("the process of the viewers has ended")
        seen = msgspec.json.decode(line, type=ViewerReport)
        self.pauses += seen.pauses
        self.stalls += seen.stalls
        self.at = seen.at
        if seen.error:
            raise NotReached(f"an error has reached a viewer: {seen.error}")
        return seen.number


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), float(sys.argv[2])))
