"""An operator that exports a space during faults, and imports it into another space with the production code.

The first import is interrupted and then repeated. The target already has a different document under one of the keys, which must
be the only refusal and must stay unchanged.

The operator then spoils the imported documents and restores them: in a dry run, in a run that is interrupted, and in full.
"""

from __future__ import annotations

import asyncio
import io
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.transfers import check_export, check_numbers
from chaos.checkers.violation import Violation
from chaos.sim.admin_calls import AdminCalls
from cluster.errors import DocumentExists
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.exporting import export_space
from cluster.tools.transfer.importing import import_export
from cluster.tools.transfer.restoring import Restorer, Result, Snapshot, current_snapshot

if TYPE_CHECKING:
    from chaos.sim.world import World

TRANSFERS: Final = 0.08
"""The share of seeds with a transfer."""
SPACES: Final = ("parcel", "arrived")
DOCUMENTS: Final = 8
TAKEN: Final = "p1"
MISSING: Final = "missing"
OPERATOR: Final = "mover@sim"


class Transfers(Observer):
    """A simulated operator that moves the documents of one space to another, if the scenario enables it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.transfers
        self._source = world.streams.named("transfers")
        self._calls = AdminCalls(world, self._source)
        self._admin = self._calls.admin

    def begin(self) -> None:
        self._calls.loop.begin(self._transfer())

    def unfinished(self) -> list[str]:
        return ["a space is still being transferred"] if self._calls.loop.busy else []

    async def _transfer(self) -> None:
        source, target = SPACES
        numbers = {f"p{number}": number for number in range(1, DOCUMENTS + 1)}
        await asyncio.gather(self._pack(target, TAKEN, -1), *[self._pack(source, *each) for each in numbers.items()])
        await asyncio.sleep(self._source.choice((0.0, 1.5)))  # idle documents may become cold
        export = await self._export(source, numbers)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._import(target, export), self._source.expovariate(10.0))
        await asyncio.sleep(self._source.random())
        refused = await self._import(target, export)
        if [each.key for each in refused] != [TAKEN]:
            raise Violation("transfers", f"the import must refuse only {TAKEN}, but refused {refused}")
        await self._export(target, numbers | {TAKEN: -1})
        self.world.marks["transfers"] += 1
        await self._restore(target, numbers | {TAKEN: -1})

    async def _restore(self, space: str, numbers: dict[str, int]) -> None:
        """Spoil some documents and put them back. One more document is created from the state of another."""
        documents = [DocumentId(space, key) for key in numbers]
        snapshots = {each: await current_snapshot(self._admin, each) for each in documents}
        snapshots[DocumentId(space, MISSING)] = snapshots[documents[0]]
        spoiled = self._source.sample(sorted(numbers), DOCUMENTS // 2)
        await asyncio.gather(*[self._send(Operation(0, Kind.SEND, space, key, OPERATOR, "spoil", b"{}")) for key in spoiled])

        async def snapshot_of(document: DocumentId) -> Snapshot:
            return snapshots[document]

        def report(document: DocumentId, result: Result) -> None:
            if result.outcome == "failed" and document.key != MISSING:  # the interrupted run may still create that one
                raise Violation("transfers", f"{document} cannot be restored: {result.cause}")

        async def run(*, dry_run: bool) -> None:
            restorer = Restorer(self._admin, "spoiled", dry_run=dry_run, entropy=self._source.randbytes, without_alarms=True)
            await restorer.put_back_all(list(snapshots), snapshot_of, report)

        await run(dry_run=True)
        check_numbers(space, await self._exported(space), numbers | {key: -abs(numbers[key]) for key in spoiled})
        with suppress(TimeoutError):
            await asyncio.wait_for(run(dry_run=False), self._source.expovariate(10.0))
        await run(dry_run=False)
        check_numbers(space, await self._exported(space), numbers | {MISSING: numbers[documents[0].key]})
        self.world.marks["restored spaces"] += 1

    async def _pack(self, space: str, key: str, number: int) -> None:
        payload = msgspec.json.encode({"number": number, "after_ms": self._source.choice((1, 1, 1_000, 3_000))})
        for kind, channel, body in ((Kind.CREATE, "", b"{}"), (Kind.SEND, "pack", payload)):
            await self._send(Operation(0, kind, space, key, OPERATOR, channel, body))

    async def _send(self, operation: Operation) -> None:
        while True:
            failure = (await self._calls.ask(operation, 0.0)).failure
            if failure is None or failure.reason == DocumentExists.reason:
                return
            await asyncio.sleep(0.05)

    async def _exported(self, space: str) -> str:
        out = io.BytesIO()
        await export_space(self._admin, space, out, Report(lambda problem: None), self._source.randint(1, 4))
        return out.getvalue().decode()

    async def _export(self, space: str, numbers: dict[str, int]) -> str:
        check_export(space, export := await self._exported(space), numbers)
        return export

    async def _import(self, space: str, export: str) -> list[Problem]:
        text, refused = io.StringIO(export), list[Problem]()
        report = Report(refused.append)
        while True:
            await import_export(self._admin, space, text, verify(text), report, entropy=self._source.randbytes)
            if not report.consents.wanted:
                return refused
            report.consents.accepted.clear()
            report.consents.accept(report.consents.wanted)  # their alarms are overdue
