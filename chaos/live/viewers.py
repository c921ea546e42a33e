"""A process with many viewers of one document, each with a session of its own: `Crowd` runs it.

The document changes at a fixed pace. So whoever sees nothing for longer than that had to wait.
It is a process of its own because a thousand sessions that reconnect keep it busy for seconds, and others must not wait for it.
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
"""The time between two new viewers at the beginning."""
RENEW_S: Final = 2.0
"""So often the oldest viewer leaves and a new one comes."""
TICK_S: Final = 0.1
LINE_BYTES_MAX: Final = 64 * 1024 * 1024


class Seen(msgspec.Struct):
    """What the viewers say when they are asked.

    number: the last number that all of them were shown. at: how many are served by each gateway. pauses, stalls: since the
    last question. error: the first that reached a viewer.
    """

    number: int
    at: dict[str, int]
    pauses: list[Pause]
    stalls: list[Fault]
    error: str


class Stalls:
    """Notices when a process itself stood still. Then it cannot tell how long others took."""

    def __init__(self) -> None:
        self.found: list[Fault] = []

    async def run(self) -> None:
        """Observe until cancelled."""
        before_s = time.monotonic()
        while True:
            await asyncio.sleep(TICK_S)
            now_s = time.monotonic()
            if now_s - before_s > PAUSE_S / 2:
                self.found.append(Fault("the measuring process stood still", before_s, now_s))
            before_s = now_s


class Viewer:
    """Watches the document, which changes every `pace_s`. seen: the last number that it was shown.

    pauses: where it notes that it had to wait.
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
        """The gateway that serves it now. Empty while there is none."""
        return self._client.address if self._client is not None else ""

    async def _run(self) -> None:
        """Watch until cancelled. Raises NotReached if it is shown something old, ClusterError if the watch ends."""
        position, before_s = Position(0, -1), time.monotonic() + self._pace_s
        connecting = connect(*self._addresses, principal=self._name, open_timeout_ms=20_000, in_order=True)
        async with connecting as self._client, self._client.watch(SPACE, KEY) as watch:
            async for change in watch:
                number, now_s = change.view["last"].get(KEY, 0), time.monotonic()
                if change.position < position or number < self.seen:
                    raise NotReached(f"a viewer was shown {number} at {change.position} after {self.seen} at {position}")
                if now_s - before_s > self._pace_s + PAUSE_S:
                    self._pauses.append(Pause("viewers", before_s + self._pace_s, now_s))
                position, before_s, self.seen = change.position, now_s, number


async def _serve(count: int, pace_s: float) -> None:
    """Read lines with the addresses of the gateways, and answer each with a line of `Seen`. Ends with the input."""
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    addresses: list[str] = msgspec.json.decode(await reader.readline())
    pauses: list[Pause] = []
    stalls = Stalls()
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
        seen = Seen(lowest, dict(Counter(viewer.address for viewer in viewers)), merged(pauses), stalls.found, error)
        sys.stdout.buffer.write(msgspec.json.encode(seen) + b"\n")
        sys.stdout.buffer.flush()
        pauses.clear()
        stalls.found = []
    for task in (*tasks, *(viewer.task for viewer in viewers)):
        task.cancel()


class Crowd:
    """The process with the viewers, for `async with Crowd(count, pace_s, addresses) as crowd`.

    pauses, stalls: everything that it has told. at: how many viewers each gateway served at last.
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

    async def __aenter__(self) -> Crowd:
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
        """The last number that all viewers were shown. addresses: of the gateways for new viewers.

        Raises NotReached if an error has reached a viewer.
        """
        async with self._asking:
            line = await self._send(addresses).readline()
        if not line:
            raise NotReached("the process of the viewers has ended")
        seen = msgspec.json.decode(line, type=Seen)
        self.pauses += seen.pauses
        self.stalls += seen.stalls
        self.at = seen.at
        if seen.error:
            raise NotReached(f"an error has reached a viewer: {seen.error}")
        return seen.number


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), float(sys.argv[2])))
