"""The base class of the interfaces of `moot bench features`, and both Python clients.

An interface has a coroutine method for each verb that it offers. All arguments and results are JSON values.

create(space, key, content)           creates a ticket
send(space, key, channel, payload)    sends a message
read(space, key)                      returns the revision and the number of comments
watch(space, key)                     opens the interface's one watch
see()                                 returns the next revision that the watch delivers
find(space, start, limit)             returns the keys in a page of the index `Board.queue`
answer(space, key, value)             answers the next ask, and returns its request
upload(space, key, path)              returns the hash that the leader has computed
import_rows(space, path)              imports JSON Lines
export(space, path)                   returns the number of exported documents
deploy(space, path)                   deploys built code
total(space)                          returns the sum of all revisions, once all documents are upgraded
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple

from chaos.bench.load import PRINCIPAL
from chaos.live.processes import until
from cluster import sync
from cluster.client import Settings, connect
from cluster.documents.deploy.bundle import from_path

TIMEOUT_S: Final = 120
MEDIA_TYPE: Final = "application/octet-stream"

Json = dict[str, Any]

_CONNECT: Final[Json] = {
    "principal": PRINCIPAL,
    "settings": Settings(operation_timeout_ms=1000 * TIMEOUT_S),
    "call_timeout_ms": 1000 * TIMEOUT_S,
}
"""The timeouts are long, because the first use of a TypeScript document waits until the nodes have compiled its engine."""


class Step(NamedTuple):
    """A call of a verb, and its expected result."""

    verb: str
    arguments: tuple[Any, ...]
    expected: Any = None


class Ran(NamedTuple):
    """The results of some steps, their duration, and the client's CPU time."""

    results: list[Any]
    wall_s: float
    cpu_s: float


class Interface:
    """A way to use a cluster through the node at `address`. `folder` is for its files."""

    starts_processes: ClassVar = False
    """Whether each operation starts a process, so that one is enough and none warms up another."""

    def __init__(self, address: str, folder: Path) -> None:
        self._address = address
        self._folder = folder
        self._streams = AsyncExitStack()

    async def open(self, exits: AsyncExitStack) -> None:
        """Connect, and register with `exits` what disconnects."""

    async def close_streams(self) -> None:
        """End the watch and the stream of asks."""
        await self._streams.aclose()

    @classmethod
    def offers(cls, verb: str) -> bool:
        """Whether the interface has this verb."""
        return hasattr(cls, verb)

    def cpu_s(self) -> float:
        """The client's CPU time so far."""
        return time.process_time()

    async def run(self, steps: Sequence[Step]) -> Ran:
        """Run steps one after another."""
        before_s = self.cpu_s()
        began_s = time.perf_counter()
        results = [await getattr(self, step.verb)(*step.arguments) for step in steps]
        return Ran(results, time.perf_counter() - began_s, self.cpu_s() - before_s)


def outline(view: Any) -> list[int]:
    """The result of `read` for a ticket in JSON."""
    return [view["revision"], len(view["comments"])]


def revision_in(view: Json | None, patch: list[Json] | None) -> Any:
    """The revision in a watch's update, or None if it has not changed."""
    if view is not None:
        return view["revision"]
    return next((change["value"] for change in patch or () if change["path"] == "/revision"), None)


class AsyncClient(Interface):
    """The asyncio client. It is also the reference interface, which prepares and checks the trials of all others."""

    async def open(self, exits: AsyncExitStack) -> None:
        self.client = await exits.enter_async_context(connect(self._address, **_CONNECT))
        self._asks: Any = None

    async def close_streams(self) -> None:
        await super().close_streams()
        self._asks = None

    async def create(self, space: str, key: str, content: Json) -> None:
        await self.client.create(space, key, content)

    async def send(self, space: str, key: str, channel: str, payload: Json) -> None:
        await self.client.send(space, key, channel, payload)

    async def read(self, space: str, key: str) -> list[int]:
        return outline((await self.client.read(space, key)).value)

    async def watch(self, space: str, key: str) -> None:
        self._changes: Any = await self._streams.enter_async_context(self.client.watch(space, key))

    async def see(self) -> Any:
        return (await anext(self._changes)).view["revision"]

    async def find(self, space: str, start: int, limit: int) -> list[str]:
        return [row["document"] for row in (await self.client.find(space, "Board.queue", start=start, limit=limit)).rows]

    async def answer(self, space: str, _key: str, value: str) -> Any:
        if self._asks is None:
            asks: Any = aiter(self.client.asks(space))
            self._asks = await self._streams.enter_async_context(aclosing(asks))
        ask = await anext(self._asks)
        await ask.answer(value)
        return ask.request

    async def upload(self, space: str, key: str, path: str) -> str:
        return (await self.client.upload(space, key, path, MEDIA_TYPE)).hash

    async def deploy(self, space: str, path: str) -> None:
        await self.client.admin("DeploySpace", space=space, bundle=from_path(Path(path)).encode())

    async def total(self, space: str) -> Any:
        async def probe() -> Any:
            counted = await self.client.aggregate(space, "Board")
            return counted.complete and counted.value

        return (await until(probe, f"all documents of {space} are upgraded", TIMEOUT_S, exact=True))["revisions"]


class BlockingClient(Interface):
    """The synchronous client. It blocks the benchmark's event loop, which has nothing else to do."""

    async def open(self, exits: AsyncExitStack) -> None:
        self._client = exits.enter_context(sync.connect(self._address, **_CONNECT))
        self._asks: Iterator[sync.Ask] | None = None

    async def close_streams(self) -> None:
        await super().close_streams()
        self._asks = None  # an abandoned iterator closes itself

    async def create(self, space: str, key: str, content: Json) -> None:
        self._client.create(space, key, content)

    async def send(self, space: str, key: str, channel: str, payload: Json) -> None:
        self._client.send(space, key, channel, payload)

    async def read(self, space: str, key: str) -> list[int]:
        return outline(self._client.read(space, key).value)

    async def watch(self, space: str, key: str) -> None:
        self._changes: Any = self._streams.enter_context(self._client.watch(space, key))

    async def see(self) -> Any:
        return self._changes.next(TIMEOUT_S).view["revision"]

    async def find(self, space: str, start: int, limit: int) -> list[str]:
        return [row["document"] for row in self._client.find(space, "Board.queue", start=start, limit=limit).rows]

    async def answer(self, space: str, _key: str, value: str) -> Any:
        if self._asks is None:
            self._asks = self._client.asks(space)
        ask = next(self._asks)
        ask.answer(value)
        return ask.request

    async def upload(self, space: str, key: str, path: str) -> str:
        return self._client.upload(space, key, path, MEDIA_TYPE).hash

    async def deploy(self, space: str, path: str) -> None:
        self._client.admin("DeploySpace", space=space, bundle=from_path(Path(path)).encode())
