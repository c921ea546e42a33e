"""The mixed load of the soak test. Its live data has a constant size, so any growth is the cluster's own.

The load is open-loop: operations start at a fixed rate, however long earlier ones take.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import time
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, ClassVar, Final

from websockets.asyncio.client import connect as connect_websocket
from websockets.exceptions import WebSocketException
from websockets.typing import Subprotocol

from chaos.live.processes import PRINCIPAL, LiveCluster, NotReached, turned, until
from chaos.live.soak import room
from chaos.live.viewer_workload import PATIENT, TALLY
from chaos.live.workload import LiveWorkload
from cluster.client import Client, connect
from cluster.errors import ClusterError, OutcomeUnknown, Unavailable
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity

MIX: Final = {
    "message": 0.5,
    "read": 0.195,
    "failure": 0.15,
    "watch": 0.05,
    "websocket": 0.05,
    "room": 0.025,
    "aggregate": 0.025,
    "file": 0.005,
}
"""The share of each kind of operation."""
TALLIES: Final = "tally"
ROOMS: Final = "room"
KEYS: Final = [f"tally-{number}" for number in range(7)]
PADDING_BYTES: Final = 256
"""Enough random bytes per message that an untruncated log or history exceeds the allowed growth of the disk."""
FILE_BYTES: Final = (20_000, 270_000)
"""The sizes of a file that is stored in its document, and of one that is stored outside it."""
TIMEOUT_S: Final = 25.0
"""Shorter than a room's lifetime, so that no room expires during an operation."""
EXPIRED_S: Final = 300
"""The age by which a room must have expired, even if faults have delayed that."""

Operation = Callable[[int], Awaitable[float | None]]
"""Takes a serial number. An operation that lingers after its response returns the time of that response."""


def check_tally(key: str, view: dict[str, Any], acknowledged: int) -> None:
    """Raise NotReached unless a tally has received all acknowledged messages, once and in order."""
    if view["wrong"] or view["last"].get(key, 0) < acknowledged:
        raise NotReached(f"{key} shows {view} after {acknowledged} acknowledged messages")


class Workload(LiveWorkload):
    """The clients of a soak test. Each tally has a permanent session that writes and watches, and others come and go."""

    _TIMEOUTS_S: ClassVar[dict[str, float | None]] = {"message": None}
    """The timeouts that differ from TIMEOUT_S. A write without one must never fail, because its session hides every fault."""

    def __init__(self, live: LiveCluster) -> None:
        super().__init__(live)
        self._clients: dict[str, Client] = {}
        self._sent: Counter[str] = Counter()
        self._acknowledged: Counter[str] = Counter()
        self._seen: Counter[str] = Counter()
        self._latencies_ms: dict[str, list[float]] = defaultdict(list)
        self._created_s: deque[float] = deque()
        self._errors: list[str] = []

    async def _begin(self) -> None:
        await self._live.deploy(ROOMS, Path(room.__file__))
        await self._live.deploy(TALLIES, TALLY)
        for number, key in enumerate(KEYS):
            self._clients[key] = await self._connect(f"{key}@chaos", PATIENT, first=number)
            await self._clients[key].create(TALLIES, key)
            self._start(self._follow(key))

    def _operations(self) -> dict[str, Operation]:
        return {
            "message": self._message,
            "read": self._read,
            "watch": self._watch,
            "websocket": self._websocket,
            "room": self._room,
            "aggregate": self._aggregate,
            "file": self._file,
        }

    async def run(self, rates: dict[str, float], cause_failure: Operation) -> None:
        """Start operations at these rates until cancelled. Raises an ExceptionGroup if a check fails."""
        operations = self._operations() | {"failure": cause_failure}

        async def repeat(kind: str, phase: float) -> None:
            began_s = time.monotonic()
            for number in itertools.count():
                await asyncio.sleep(began_s + (number + phase) / rates[kind] - time.monotonic())
                group.create_task(self._measure(kind, operations[kind], number))

        async with asyncio.TaskGroup() as group:
            for index, kind in enumerate(rates):
                group.create_task(repeat(kind, index / len(rates)))

    def drain(self) -> tuple[dict[str, list[float]], list[str]]:
        """Return the latencies and transient errors since the previous call, or raise the error of a permanent watch."""
        self.raise_errors()
        drained = self._latencies_ms, self._errors
        self._latencies_ms, self._errors = defaultdict(list), []
        return drained

    async def verify(self) -> int:
        """Check that the tallies and their watches show all acknowledged messages, and return their number."""
        for number in range(len(KEYS)):
            await self._read(number)

        async def caught_up() -> bool:
            self.raise_errors()
            return self._seen >= self._acknowledged

        await until(caught_up, "every permanent watch has seen the last message")
        return self._acknowledged.total()

    async def _measure(self, kind: str, operation: Operation, number: int) -> None:
        began_s = time.monotonic()
        timeout_s = self._TIMEOUTS_S.get(kind, TIMEOUT_S)
        try:
            async with asyncio.timeout(timeout_s):
                answered_s = await operation(number) or time.monotonic()
        except (ClusterError, OSError, WebSocketException) as error:
            transient = not isinstance(error, ClusterError) or error.retryable or isinstance(error, OutcomeUnknown)
            description = f"{kind} {number}: {type(error).__name__}: {error}"
            if timeout_s is None or not transient:
                raise NotReached(description) from error
            self._errors.append(description)
        else:
            self._latencies_ms[kind].append(round((answered_s - began_s) * 1000, 2))

    def _visitor(self, number: int) -> connect:
        return self._live.client(*turned(self._live.gateways, number))

    async def _follow(self, key: str) -> None:
        async with self._clients[key].watch(TALLIES, key) as watch:
            async for change in watch:
                check_tally(key, change.view, self._seen[key])
                self._seen[key] = change.view["last"].get(key, 0)

    async def _message(self, number: int) -> None:
        key = _key(number)
        sent = self._sent[key] = self._sent[key] + 1
        await self._clients[key].send(TALLIES, key, "count", {"number": sent, "padding": os.urandom(PADDING_BYTES).hex()})
        self._acknowledged[key] = max(self._acknowledged[key], sent)

    async def _read(self, number: int) -> None:
        key, other = _key(number), self._clients[_key(number + 1)]
        acknowledged = self._acknowledged[key]
        check_tally(key, (await other.read(TALLIES, key)).value, acknowledged)
        if other.address in self._live.addresses:
            raise NotReached(f"a client has left the routers for {other.address}")

    async def _watch(self, number: int) -> float:
        """Watch for one change in a permanent session, where no disconnect cleans up after the watch."""
        async with self._clients[_key(number + 1)].watch(TALLIES, _key(number)) as watch:
            await anext(watch)
            answered_s = time.monotonic()
            await anext(watch)
        return answered_s

    async def _websocket(self, number: int) -> float:
        """Watch for two changes in a new session. Every third connection ends without a closing handshake."""
        running = [each for each in self._live.gateways if self._live.local.process(each)] or self._live.gateways
        url = f"ws://{running[number % len(running)].address}/-/session"
        request = {
            "open": {"session": new_identity(int(time.time() * 1000), os.urandom(RANDOM_BYTES)).hex()},
            "metadata": {"moot-principal": PRINCIPAL},
            "operations": [{"id": 1, "document": {"space": TALLIES, "key": _key(number)}, "watch": {"credit_bytes": 65_536}}],
        }
        arrivals: list[float] = []
        async with connect_websocket(url, subprotocols=[Subprotocol("moot.v1")], proxy=None) as socket:
            await socket.send(json.dumps(request))
            while len(arrivals) < 3:
                for event in json.loads(await socket.recv()).get("events", ()):
                    if error := event.get("delta", event.get("reply", {})).get("error"):
                        raise Unavailable(f"the watch has ended: {error}")
                    if "delta" in event:
                        arrivals.append(time.monotonic())
            if number % 3 == 0:
                socket.transport.abort()
        return arrivals[0]

    async def _create_room(self, client: Client, key: str) -> None:
        self._created_s.append(time.monotonic())
        await client.create(ROOMS, key)

    async def _room(self, number: int) -> None:
        key = f"room-{number}"
        async with self._visitor(number) as client:
            await self._create_room(client, key)
            async with client.watch(ROOMS, key) as watch:
                await anext(watch)
                await client.send(ROOMS, key, "cheer")
            if (view := (await client.read(ROOMS, key)).value)["cheers"] != 1:
                raise NotReached(f"{key} shows {view} after one acknowledged message")

    async def _aggregate(self, number: int) -> None:
        while self._created_s and self._created_s[0] < time.monotonic() - EXPIRED_S:
            self._created_s.popleft()
        rooms = (await self._clients[_key(number)].aggregate(ROOMS, "Rooms")).documents
        if rooms > len(self._created_s):
            raise NotReached(f"{rooms} rooms exist, but only {len(self._created_s)} were created in the last {EXPIRED_S} s")

    async def _file(self, number: int) -> None:
        key = f"files-{number}"
        async with self._visitor(number) as client:
            await self._create_room(client, key)
            for data in map(os.urandom, FILE_BYTES):
                file = await client.upload(ROOMS, key, data)
                await client.send(ROOMS, key, "share", {"file": file})
                if (await client.blob(ROOMS, key, file.hash)).data != data:
                    raise NotReached(f"the file of {key} differs from its upload")


def _key(number: int) -> str:
    return KEYS[number % len(KEYS)]
