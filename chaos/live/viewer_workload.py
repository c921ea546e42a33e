"""The workload of a soak test: a few slow writers and many viewers. Every client records each wait longer than PAUSE_S.

The writers are open-loop: they send at a fixed rate without waiting for responses. A delayed write is therefore detected even
if it is the only one.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from chaos.live import tally
from chaos.live.pauses import PAUSE_S, Pause
from chaos.live.processes import WITHIN_S, LiveCluster, NotReached, until
from chaos.live.viewers import KEY, SPACE, ViewerProcess
from chaos.live.workload import LiveWorkload
from cluster.client import Client, PendingAnswer
from cluster.foundation.session.client_events import Settings

TALLY: Final = Path(tally.__file__)
WRITERS: Final = {KEY: 5.0, "steady": 0.4, "calm": 0.4}
"""The key of each document, and the seconds between the messages of its writer. All viewers watch the first."""
PATIENT: Final = Settings(operation_timeout_ms=60_000)
LOOK_S: Final = 0.5


class Writer:
    """An open-loop client that sends the numbers 1, 2, 3 and so on to one document at a fixed rate.

    sent: the last number sent.
    answered: the last number acknowledged.
    """

    def __init__(self, client: Client, key: str, pace_s: float, pauses: list[Pause]) -> None:
        self._client = client
        self._pace_s = pace_s
        self._pauses = pauses
        self._pending: deque[tuple[float, PendingAnswer]] = deque()
        self._arrived = asyncio.Event()
        self.key = key
        self.sent = 0
        self.answered = 0
        self.stopping = False

    async def run(self) -> None:
        """Write until `stopping` is set, and return when all writes are acknowledged. Raises ClusterError."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._send())
            group.create_task(self._read())

    async def _send(self) -> None:
        next_s = time.monotonic()
        while not self.stopping:
            self.sent += 1
            pending = self._client.send_nowait(SPACE, self.key, "count", {"number": self.sent})
            self._pending.append((time.monotonic(), pending))
            self._arrived.set()
            next_s = max(next_s + self._pace_s, time.monotonic())
            await asyncio.sleep(next_s - time.monotonic())
        self._arrived.set()

    async def _read(self) -> None:
        while not self.stopping or self._pending:
            self._arrived.clear()
            while self._pending:
                began_s, pending = self._pending[0]
                await pending
                self._pending.popleft()
                self.answered += 1
                if time.monotonic() - began_s > PAUSE_S:
                    self._pauses.append(Pause("writers", began_s, time.monotonic()))
            if not self.stopping:
                await self._arrived.wait()


class ViewerWorkload(LiveWorkload):
    """The writers and viewers of a soak test, which run for the duration of an `async with` block.

    writers: maps the key of each document to the seconds between the messages of its writer.
    """

    def __init__(self, live: LiveCluster, viewers: int, writers: Mapping[str, float] = WRITERS) -> None:
        super().__init__(live)
        self._paces = writers
        self._writers: list[Writer] = []
        self._pauses: list[Pause] = []
        self.crowd = ViewerProcess(viewers, writers[KEY], live.addresses)

    async def _begin(self) -> None:
        for key, pace_s in self._paces.items():
            client = await self._connect(f"{key}@chaos", PATIENT)
            await client.create(SPACE, key)
            self._writers.append(Writer(client, key, pace_s, self._pauses))
            self._start(self._writers[-1].run())
        await self._stack.enter_async_context(self.crowd)
        await self.flows()
        self._pauses.clear()
        self.crowd.pauses.clear()

    @property
    def pauses(self) -> list[Pause]:
        """All waits so far."""
        return self._pauses + self.crowd.pauses

    async def look(self) -> int:
        """Return the highest number that every viewer has seen. Raises NotReached if a client has received an error."""
        for task in self._tasks:
            error = task.done() and task.exception()
            if error:
                raise NotReached(f"an error has reached a writer: {error}") from error
        return await self.crowd.ask([node.address for node in self._live.running()])

    async def flows(self) -> None:
        """Wait until every writer has a new acknowledgement and every viewer has seen a new number. Raises NotReached."""
        wanted = {writer.key: writer.sent + 1 for writer in self._writers}

        async def probe() -> bool:
            await asyncio.sleep(LOOK_S)
            seen = await self.look()
            return all(writer.answered >= wanted[writer.key] for writer in self._writers) and seen >= wanted[KEY]

        await until(probe, "every writer has its responses and every viewer is up to date", WITHIN_S)

    async def verify(self) -> int:
        """Stop writing. Verify that every document received each number once and in order, and that every viewer saw the last.

        Returns the number of acknowledged writes. Raises NotReached or ClusterError.
        """
        for writer in self._writers:
            writer.stopping = True
        await asyncio.gather(*self._tasks)
        async with self._live.client(*self._live.running()) as client:
            for writer in self._writers:
                view = (await client.read(SPACE, writer.key)).value
                if view["wrong"] or view["last"] != {writer.key: writer.answered}:
                    raise NotReached(f"{writer.key} shows {view} after {writer.answered} acknowledged messages")

        async def probe() -> bool:
            await asyncio.sleep(LOOK_S)
            return await self.look() == self._writers[0].answered

        await until(probe, "every viewer has seen the last message", WITHIN_S)
        return sum(writer.answered for writer in self._writers)
