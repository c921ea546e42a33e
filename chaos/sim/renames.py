"""An operator that deploys versions which rename and swap fields, and rolls them back, during faults.

Only some documents are used between two steps, so a rollback finds documents at several withdrawn versions. Each version arms
an alarm that the earlier ones lack, so these documents revert only if the rollback cancels it.
"""

from __future__ import annotations

import asyncio
import base64
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.renames import check_values
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.documents.deploy.bundle import from_source
from cluster.errors import DocumentExists
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

RENAMES: Final = 0.08
"""The share of seeds with this workload."""
SPACE: Final = "renamed"
OPERATOR: Final = "renamer@sim"
DOCUMENTS: Final = 4
STEPS: Final = 6

LINE: Final = (("left", "right"), ("top", "right"), ("right", "top"), ("left", "top"))
"""What each version calls the two fields: after a rename, a swap, and a rename to a name that was used before."""

_SOURCE: Final = """from datetime import timedelta
from moot import Command, Document, Record, anyone, field, on

class Pair(Record):
{fields}

class Renamed(Document, version={version}):
    gate = anyone
    pairs: list[Pair] = field.public()
{fields}

    @on.construct
    def begin(self, ctx: Command, number: int) -> None:
        self.{first} = number
        self.{second} = -number
        self.pairs.append(Pair({first}=number, {second}=-number))
        ctx.after(timedelta(days=300), self.remind_0, id="first")

    @on.message
    def recall(self, ctx: Command) -> list[int]:
        kept = ctx.cancel("first")
        ctx.after(timedelta(days=300), self.remind_0, id="first")
        ctx.after(timedelta(days=300), self.remind_{depth}, id="of version {version}")
        return [self.{first}, self.{second}, self.pairs[0].{first}, self.pairs[0].{second}, kept]
"""
_ALARM: Final = """
    @on.alarm
    def remind_{}(self, ctx: Command) -> None:
        self.pairs.clear()
"""


def bundle_at(depth: int) -> bytes:
    """Return the code with the names `LINE[depth]`."""
    first, second = LINE[depth]
    options = ["" if old == new else f", was={old!r}" for old, new in zip(LINE[max(depth - 1, 0)], LINE[depth], strict=True)]
    fields = "\n".join(f"    {name}: int = field.public(0{was})" for name, was in zip(LINE[depth], options, strict=True))
    source = _SOURCE.format(version=depth + 1, depth=depth, fields=fields, first=first, second=second)
    return from_source(source + "".join(map(_ALARM.format, range(depth + 1)))).encode()


class Renamer(Observer):
    """A simulated operator that walks up and down `LINE`, if the scenario enables it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.renames
        self._source = world.streams.named("renames")
        self._loop = world.new_loop()

    def begin(self) -> None:
        self._loop.begin(self._walk())

    def unfinished(self) -> list[str]:
        return ["fields are still being renamed"] if self._loop.busy else []

    async def _walk(self) -> None:
        numbers = range(1, DOCUMENTS + 1)
        await asyncio.gather(*[self._send(Kind.CREATE, number, "", number=number) for number in numbers])

        top = len(LINE) - 1
        depth = 0
        for deployments in range(1, STEPS + 1):
            if depth == top or (depth and deployments > 2 and self._source.random() < 0.7):
                depth -= 1
                await self._operate("rollback", space=SPACE, expected=deployments, returns=True, cancels=True)
                self.world.marks["renames_rolled_back"] += 1
            else:
                depth += 1
                bundle = base64.b64encode(bundle_at(depth)).decode()
                await self._operate("deploy", space=SPACE, expected=deployments, bundle=bundle)
            await asyncio.sleep(self._source.uniform(0.0, SAFETY_MS / 1000 / STEPS))
            await asyncio.gather(*map(self._recall, self._source.sample(numbers, DOCUMENTS // 2)))
        await asyncio.gather(*map(self._recall, numbers))

    async def _recall(self, number: int) -> None:
        reply = await self._send(Kind.SEND, number, "recall")
        check_values(f"{SPACE}/r{number}", number, msgspec.json.decode(reply.payload))

    async def _operate(self, channel: str, /, **request: object) -> None:
        answer: asyncio.Future[Reply] = self._loop.create_future()
        self.world.operate(channel, Kind.SEND, msgspec.json.encode(request), answer.set_result)
        # A retry is rejected if an earlier attempt succeeded but its response was lost.
        if (failure := (await answer).failure) is not None and "deployed to this space meanwhile" not in failure.message:
            raise Violation("renames", f"{channel} of {SPACE}: {failure.message}")

    async def _send(self, kind: Kind, document: int, channel: str, /, **payload: object) -> Reply:
        """Send a command until it succeeds. Repeating these commands changes nothing."""
        while True:
            answer: asyncio.Future[Reply] = self._loop.create_future()
            operation = Operation(0, kind, SPACE, f"r{document}", OPERATOR, channel, msgspec.json.encode(payload))
            UnaryCall(self.world, self._source, operation, answer.set_result).start()
            reply = await answer
            if reply.failure is None or reply.failure.reason == DocumentExists.reason:
                return reply
            await asyncio.sleep(0.05)
