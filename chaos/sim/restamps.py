"""An operator that finishes an upgrade during faults, while clients use code that an earlier release has stored.

One document cannot be upgraded, so it is suspended until its owner deploys a working hook. All others must serve throughout.
In the end, every acknowledged addition, every message between documents and every alarm has counted exactly once.
"""

from __future__ import annotations

import asyncio
import base64
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.suspension import CHECKER
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.admin_calls import AdminCalls
from cluster.documents.deploy.bundle import from_source
from cluster.errors import ClusterError, DocumentSuspended, OutcomeUnknown
from cluster.foundation.session.identity import IDENTITY_BYTES
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

RESTAMPS: Final = 0.1
"""The share of seeds with this workload."""
SPACE: Final = "stored"
USER: Final = "user@sim"
STUCK: Final = "stuck"
KEYS: Final = ("s0", "s1", "s2", STUCK)
CLIENTS: Final = 2
WRITES: Final = 10
PAUSE_S: Final = SAFETY_MS / 1000 / WRITES
STAMPS: Final = ((4, None), (5, b"0.5"), (6, None), (7, b"0.7"), (8, b"0.8"))
"""The formats and markers that can be restamped."""

_SOURCE: Final = """from datetime import timedelta
from moot import Command, Document, anyone, field, on

class Stored(Document, space="stored", version={version}):
    gate = anyone
    count: int = field.public(0)
    rung: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> None:
        self.count += 1
        ctx.after(timedelta(milliseconds=700), self.ring)

    @on.message
    def pass_on(self, ctx: Command, to: str) -> None:
        ctx.send(Stored.add, to)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.rung += 1
"""
_FAILING_HOOK: Final = """
    @on.upgrade(since=1)
    def convert(self, ctx: Command) -> None:
        if ctx.key == "stuck":
            raise ValueError("this document cannot be converted")
"""


def bundle_of(version: int, stamp: tuple[int, bytes | None] | None = STAMPS[2]) -> bytes:
    """Return a version as an earlier release stored it, with a hook that fails. Without a stamp, it is new and has no hook."""
    source = _SOURCE.format(version=version)
    if stamp is None:
        return from_source(source).encode()
    code = from_source(source + _FAILING_HOOK * (version > 1))
    return replace(code, format=stamp[0], marker=stamp[1]).encode()


class Restamper(Observer):
    """The simulated operator and clients, if the scenario enables them."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.restamps
        self._source = world.streams.named("restamps")
        self._calls = AdminCalls(world, self._source)
        self._calls.loop.handled = ()
        self._added: Counter[str] = Counter()
        self._doubted: Counter[str] = Counter()
        """The additions whose outcome is unknown."""
        self._awaited = "the documents of the earlier release"

    def begin(self) -> None:
        self._calls.loop.begin(self._run())

    def unfinished(self) -> list[str]:
        return [f"restamping waits for {self._awaited}"] if self._calls.loop.busy else []

    async def _run(self) -> None:
        for key in KEYS:
            await self._ask(Kind.CREATE, key, "")
        deployments = await self._deploy_as_earlier_release()

        self._awaited = "finish-upgrade and the clients"
        await asyncio.gather(self._finish(), *[self._write() for _ in range(CLIENTS)])

        self._awaited = "a suspension"
        while not _is_suspended(await self._ask(Kind.READ, STUCK, "")):  # noqa: ASYNC110 - a lagging leader may serve it
            await asyncio.sleep(0.1)
        self.world.marks["documents_suspended"] += 1
        await self._add(KEYS[0], STUCK)

        await self._operate("deploy", expected=deployments + 1, bundle=base64.b64encode(bundle_of(4, None)).decode())
        for key in KEYS:
            await self._await_counts(key)

    async def _deploy_as_earlier_release(self) -> int:
        """Deploy a second version, and perhaps roll back a third. Return the number of the space's deployments."""
        stamp = self._source.choice(STAMPS)
        await self._operate("deploy", expected=1, bundle=base64.b64encode(bundle_of(2, stamp)).decode())
        if self._source.random() < 0.5:
            return 2
        await self._operate("deploy", expected=2, bundle=base64.b64encode(bundle_of(3, stamp)).decode())
        await self._add(KEYS[0], KEYS[0])
        await self._operate("rollback", expected=3, returns=True)
        return 4

    async def _finish(self) -> None:
        await asyncio.sleep(self._source.uniform(0.0, SAFETY_MS / 2000))
        while True:
            try:
                await self._calls.admin("FinishUpgrade")
                break
            except ClusterError as error:
                if f"space {SPACE}:" in error.message:
                    raise Violation(CHECKER, error.message) from None
            await asyncio.sleep(0.1)
        self.world.marks["spaces_restamped"] += 1

    async def _write(self) -> None:
        for _ in range(WRITES):
            await asyncio.sleep(self._source.uniform(0.0, 2 * PAUSE_S))
            await self._add(self._source.choice(KEYS), self._source.choice(KEYS))

    async def _add(self, key: str, to: str) -> None:
        """Add to the document `to`, through a message from `key` if that is another one."""
        if key == to:
            reply = await self._ask(Kind.SEND, key, "add")
        else:
            reply = await self._ask(Kind.SEND, key, "pass_on", to=to)

        if reply.failure is None:
            self._added[to] += 1
        elif _is_suspended(reply) and key != STUCK:
            raise Violation(CHECKER, f"{SPACE}/{key} is suspended, although it can be upgraded")
        elif reply.failure.applied == "unknown" or reply.failure.reason == OutcomeUnknown.reason:
            self._doubted[to] += 1

    async def _await_counts(self, key: str) -> None:
        """Wait until a document has all its additions and alarms."""
        least = self._added[key]
        while True:
            reply = await self._ask(Kind.READ, key, "")
            found = msgspec.json.decode(reply.payload) if reply.failure is None else None
            self._awaited = f"{least} additions and alarms of {key}, which has {found or reply.failure}"
            if found and max(found.values()) > least + self._doubted[key]:
                raise Violation(CHECKER, f"{SPACE}/{key} has {found} after {least} additions")
            if found and least <= found["count"] == found["rung"]:
                return
            await asyncio.sleep(0.2)

    async def _ask(self, kind: Kind, key: str, channel: str, /, **payload: object) -> Reply:
        operation = Operation(0, kind, SPACE, key, USER, channel)
        if kind is not Kind.READ:
            operation.payload = msgspec.json.encode(payload)
            operation.session = self._source.randbytes(IDENTITY_BYTES)
        return await self._calls.ask(operation, 0.0)

    async def _operate(self, channel: str, /, **request: object) -> None:
        answer: asyncio.Future[Reply] = self._calls.loop.create_future()
        self.world.operate(channel, Kind.SEND, msgspec.json.encode({"space": SPACE, **request}), answer.set_result)
        # A retry is rejected if an earlier attempt succeeded but its response was lost.
        if (failure := (await answer).failure) is not None and "deployed to this space meanwhile" not in failure.message:
            raise Violation(CHECKER, f"{channel} of {SPACE}: {failure.message}")


def _is_suspended(reply: Reply) -> bool:
    return reply.failure is not None and reply.failure.reason == DocumentSuspended.reason
