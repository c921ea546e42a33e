"""An author who hides a field during faults, while clients read it with every consistency, also through a link.

One document cannot be upgraded. Once the deployment is in effect (`chaos.checkers.newest_code`), no reply may have the field's
value. In the end, the author fixes the hook, and every document must serve again.
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.newest_code import deployment_in_effect
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.admin_calls import AdminCalls
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.errors import DocumentSuspended
from cluster.foundation.session.identity import IDENTITY_BYTES
from cluster.foundation.session.operations import Consistency, Kind, Operation, Reply
from cluster.ids import Name

if TYPE_CHECKING:
    from chaos.sim.world import World

HIDES_FIELDS: Final = 0.1
"""The share of seeds with this workload."""
CHECKER: Final = "hidden_fields"
SPACE: Final = "wallets"
LINKING_SPACE: Final = "displays"
STUCK: Final = (SPACE, "stuck")
DOCUMENTS: Final = (STUCK, *[(SPACE, key) for key in "abcde"], (LINKING_SPACE, "a"), (LINKING_SPACE, "stuck"))
"""A link has its source upgraded at once, so most wallets have none."""
SECRET: Final = b"47114711"
READS: Final = 24

_SOURCE: Final = """from moot import Command, Document, Record, anyone, field, link, on, read

class Card(Record):
    pin: int = field.{marker}(0)

class Wallet(Document, space="wallets", version={version}):
    gate = anyone
    card: Card | None = field.public(None)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.card = Card(47114711)

    @on.message
    def show(self, ctx: Command) -> Card | None:
        return self.card

    @read.export
    def shared(self) -> Card | None:
        return self.card
{hook}
class Display(Document, space="displays"):
    gate = anyone
    key: str = field.private("")
    wallet = link(Wallet.shared, key=lambda self: self.key)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.key = ctx.key

    @read.view
    def card(self) -> Card | None:
        return self.wallet.value
"""
_FAILING_HOOK: Final = """
    @on.upgrade(since=1)
    def convert(self, ctx: Command) -> None:
        if ctx.key == "stuck":
            raise ValueError("this document cannot be converted")
"""


def bundle_of(version: int, cls: str = "Wallet") -> bytes:
    """Return a version. The second hides the field and has a hook that fails, and the third has no hook."""
    marker = "public" if version == 1 else "private"
    code = from_source(_SOURCE.format(version=version, marker=marker, hook=_FAILING_HOOK * (version == 2)))
    return replace(code, entry=f"{code.entry}:{cls}").encode()


class FieldHider(Observer):
    """The simulated author and clients, if the scenario enables them."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.hides_fields
        self._source = world.streams.named("hidden_fields")
        self._calls = AdminCalls(world, self._source)
        self._calls.loop.handled = ()
        self._awaited = "the documents"

    def begin(self) -> None:
        self._calls.loop.begin(self._run())

    def unfinished(self) -> list[str]:
        return [f"hiding a field waits for {self._awaited}"] if self._calls.loop.busy else []

    async def _run(self) -> None:
        await asyncio.gather(*[self._ask(name, Kind.CREATE) for name in DOCUMENTS])
        await asyncio.gather(*[self._ask(name, Kind.READ) for name in DOCUMENTS])

        self._awaited = "the deployment and the reads"
        await self._deploy(2)
        await asyncio.gather(*[self._read() for _ in range(READS)])

        await self._deploy(3)
        for name in DOCUMENTS:
            self._awaited = f"{'/'.join(name)} to serve again"
            while (reply := await self._ask(name, Kind.READ)).failure is not None or SECRET in reply.payload:
                self._awaited = f"{'/'.join(name)} to serve again, instead of: {reply.failure or repr(bytes(reply.payload))}"
                await asyncio.sleep(0.2)

    async def _read(self) -> None:
        await asyncio.sleep(self._source.uniform(0.0, SAFETY_MS / 2000))
        name = self._source.choice(DOCUMENTS)
        codes = [code_hash(bundle_of(version)) for version in (1, 2)]
        before = deployment_in_effect(self.world, codes, name)
        if name[0] == SPACE and self._source.random() < 0.25:
            reply = await self._ask(name, Kind.SEND, "show")
        else:
            reply = await self._ask(name, Kind.READ, consistency=self._source.choice(list(Consistency)))

        if reply.failure is not None and reply.failure.reason == DocumentSuspended.reason and name != STUCK:
            raise Violation(CHECKER, f"{'/'.join(name)} is suspended, although it needs no hook")
        if before is None or before != deployment_in_effect(self.world, codes, name):
            return
        if SECRET in reply.payload:
            raise Violation(CHECKER, f"{'/'.join(name)} shows a field that the deployed code hides: {bytes(reply.payload)!r}")
        self.world.marks["reads_of_hidden_fields"] += 1

    async def _ask(self, name: Name, kind: Kind, channel: str = "", consistency: int = Consistency.LINEARIZABLE) -> Reply:
        operation = Operation(0, kind, *name, "user@sim", channel, consistency=consistency)
        if kind is not Kind.READ:
            operation.payload = b"{}"
            operation.session = self._source.randbytes(IDENTITY_BYTES)
        return await self._calls.ask(operation, 0.0)

    async def _deploy(self, version: int) -> None:
        answer: asyncio.Future[Reply] = self._calls.loop.create_future()
        request = {"space": SPACE, "bundle": base64.b64encode(bundle_of(version)).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(request), answer.set_result)
        if (failure := (await answer).failure) is not None:
            raise Violation(CHECKER, f"deployment of {SPACE}: {failure.message}")
