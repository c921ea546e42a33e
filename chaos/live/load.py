"""A continuous write workload that runs while a test disrupts the cluster, and verifies its writes afterwards.

Each writer appends its own sequence of numbers, pipelined, to ledgers (the simulator's document type). A ledger therefore shows
which writes were lost, duplicated or reordered. Any error that reaches a client also fails the test, because the cluster must
tolerate every fault that these tests inject.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from pathlib import Path
from typing import Any, Final

from chaos.checkers.availability import Availability, availability
from chaos.documents import ledger
from chaos.live.processes import WITHIN_S, LiveCluster, NotReached, until
from chaos.live.workload import LiveWorkload
from cluster.client import Client, PendingAnswer
from cluster.foundation.session.client_events import Settings

SPACE: Final = "ledger"
LEDGER: Final = Path(ledger.__file__)
WRITER_STEP: Final = 1_000_000
"""The numbers of each writer start at a multiple of this, which exceeds the number of writes in any run."""
PATIENT: Final = Settings(operation_timeout_ms=60_000)
PACE_S: Final = 0.08
"""The pause between a writer's rounds. It limits the workload to a few hundred messages per second, which leaves CPU time for
the test itself.
"""


class Load(LiveWorkload):
    """A write workload that runs for the duration of an `async with` block. Entering creates the ledger documents.

    keys: the keys of the ledgers. Every client writes to all of them.
    clients: the number of clients. Each prefers a different node.
    in_flight: the number of concurrent writes from one client to one ledger.
    """

    def __init__(self, live: LiveCluster, keys: list[str], *, clients: int = 3, in_flight: int = 2) -> None:
        super().__init__(live)
        self._keys = keys
        self._clients = clients
        self._in_flight = in_flight
        self._stopping = False
        self._connected: list[Client] = []
        self._writers: list[asyncio.Task[None]] = []
        self.acknowledged: dict[tuple[int, str], int] = {}
        self._awaited: dict[tuple[int, str], int] = {}
        """The acknowledgement counts that `flows` is waiting for. A writer below its count skips its pauses."""
        self._longest_ms = dict.fromkeys(keys, 0.0)
        self._answered_at = dict.fromkeys(keys, time.monotonic())
        self._views: dict[str, Any] = {}
        self._began_ms = 0.0
        self._acknowledged_ms: list[float] = [0.0]

    async def _begin(self) -> None:
        for number in range(self._clients):
            client = await self._connect(f"writer-{number}@chaos", PATIENT, first=number)
            self._connected.append(client)
            if number == 0:
                await asyncio.gather(*(client.create(SPACE, key) for key in self._keys))
            for key in self._keys:
                self.acknowledged[number, key] = 0
                self._writers.append(self._start(self._write(client, number, key)))
                if number == 0:
                    self._start(self._watch(client, key))
        await self.flows()
        self._longest_ms = dict.fromkeys(self._keys, 0.0)
        self._began_ms = time.monotonic() * 1000

    async def _write(self, client: Client, number: int, key: str) -> None:
        pending: deque[PendingAnswer] = deque()
        sent = 0
        while not self._stopping or pending:
            while len(pending) < self._in_flight and not self._stopping:
                sent += 1
                pending.append(client.send_nowait(SPACE, key, "append", {"number": number * WRITER_STEP + sent}))
            while pending:
                await pending.popleft()
                self.acknowledged[number, key] += 1
                self._note(key)
                if pending and not pending[0].done():
                    break
            if self.acknowledged[number, key] >= self._awaited.get((number, key), 0):
                await asyncio.sleep(PACE_S)

    async def _watch(self, client: Client, key: str) -> None:
        """Watch a ledger, and keep its newest entries."""
        async with client.watch(SPACE, key) as watch:
            async for change in watch:
                self._views[key] = change.view["entries"]

    def _note(self, key: str) -> None:
        now = time.monotonic()
        self._longest_ms[key] = max(self._longest_ms[key], (now - self._answered_at[key]) * 1000)
        self._answered_at[key] = now
        if now * 1000 - self._acknowledged_ms[-1] >= 1.0:
            self._acknowledged_ms.append(now * 1000)

    @property
    def longest_pause_ms(self) -> float:
        """The longest time in which no write to one of the ledgers was acknowledged."""
        return max(self._longest_ms.values())

    @property
    def availability(self) -> Availability:
        """The write availability since the writers started, across all ledgers."""
        return availability(self._acknowledged_ms, self._began_ms, time.monotonic() * 1000)

    async def flows(self, more: int = 20, timeout_s: float = WITHIN_S) -> None:
        """Wait until every writer gets `more` further acknowledgements. Raises NotReached, or the error of a client."""
        self._awaited = {writer: count + more for writer, count in self.acknowledged.items()}

        async def probe() -> bool:
            self.raise_errors()
            return all(self.acknowledged[writer] >= count for writer, count in self._awaited.items())

        await until(probe, "every writer has its responses", timeout_s)

    async def watches_advance(self) -> None:
        """Wait until each ledger's viewer has seen as many writes as have been acknowledged so far. Raises like `flows`."""
        counts = {key: sum(self.acknowledged[number, key] for number in range(self._clients)) for key in self._keys}

        async def probe() -> bool:
            self.raise_errors()
            return all(len(self._views.get(key, ())) > count for key, count in counts.items())

        await until(probe, "every watch has resumed")

    @property
    def gateways(self) -> list[str]:
        """The address of each client's current gateway. The first client is the viewer."""
        return [client.address for client in self._connected]

    async def settle(self) -> None:
        """Stop writing and wait for all responses. Raises a writer's error, if any."""
        self._stopping = True
        await asyncio.gather(*self._writers)

    async def verify(self) -> int:
        """Check after `settle` that each ledger has every acknowledged number once, in each writer's order, and that its viewer
        shows the same. Returns the number of acknowledged writes. Raises NotReached if something differs.
        """
        assert self._stopping, "the writers must have stopped"
        async with self._live.client(*self._live.running()) as client:
            for key in self._keys:
                entries = (await client.read(SPACE, key)).value["entries"]
                for number in range(self._clients):
                    first = number * WRITER_STEP
                    own = [entry - first for entry in entries if first < entry < first + WRITER_STEP]
                    expected = list(range(1, self.acknowledged[number, key] + 1))
                    if own != expected:
                        raise NotReached(_difference(f"ledger {key}, writer {number}", own, expected))
                await until(lambda key=key, entries=entries: self._shows(key, entries), f"the viewer of {key}")  # type: ignore[misc]
                assert len(entries) == 1 + sum(self.acknowledged[number, key] for number in range(self._clients))
        return sum(self.acknowledged.values())

    async def _shows(self, key: str, entries: list[int]) -> bool:
        return bool(self._views.get(key) == entries)


def _difference(what: str, found: list[int], expected: list[int]) -> str:
    at = next((at for at, (one, other) in enumerate(zip(found, expected, strict=False)) if one != other), None)
    at = min(len(found), len(expected)) if at is None else at
    return f"{what}: {len(found)} entries for {len(expected)} acknowledged; from index {at}: {found[at : at + 5]}"
