"""The backlog of the workload `background-upgrade`: many small, idle documents in both shards, whose upgrade a query starts.

All runs share one backlog. A restart suspends its upgrade until the next query.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

from chaos.bench.measuring import ProgressCallback, RunFailed
from chaos.bench.pauses.workloads import PATIENT, fill
from chaos.live.processes import LiveCluster, until
from cluster.client import Client
from cluster.documents.deploy.bundle import from_source

SPACE: Final = "parcels"
DOCUMENTS = 50_000
REPORTED_EVERY: Final = 10_000

_SOURCE: Final = """
from moot import Aggregate, Command, Document, Record, anyone, field, measure, on, read

class Row(Record):
    upgraded: int

class Parcel(Document, version={version}):
    gate = anyone
    history: list[str] = field.public()
{hook}
    @read.export
    def row(self) -> Row:
        return Row(len(self.history))

class Totals(Aggregate, source=Parcel.row):
    gate = anyone
    upgraded = measure.sum("upgraded")
"""
_HOOK: Final = """
    @on.upgrade(since=1)
    def note_upgrade(self, ctx: Command) -> None:
        self.history.append("left version 1")
"""


async def create_backlog(live: LiveCluster, say: ProgressCallback) -> None:
    """Create the documents, and deploy their next version."""

    async def create(number: int) -> None:
        if number % REPORTED_EVERY == 0:
            say(f"creating documents: {number:,} of {DOCUMENTS:,}")
        await client.create(SPACE, f"p{number}")

    await live.deploy_bundle(SPACE, from_source(_SOURCE.format(version=1, hook="")).encode())
    async with live.client(settings=PATIENT) as client:
        await fill(create, DOCUMENTS)
    await live.deploy_bundle(SPACE, from_source(_SOURCE.format(version=2, hook=_HOOK)).encode())


async def start_upgrades(live: LiveCluster, client: Client) -> None:
    """Query the space, and wait for its first upgrades. Raises RunFailed if they were already running."""

    async def has_advanced() -> bool:
        return await _count_upgraded(client) > before

    status = await live.ask(live.nodes[0], "GetStatus")
    if any(each.space == SPACE for each in status.upgrades):
        raise RunFailed("documents were upgraded while the neighbours were measured alone")
    before = await _count_upgraded(client)
    await until(has_advanced, "the upgrades have started")


async def measure_rate(client: Client, seconds: float) -> float:
    """Return the upgrades per second in the next `seconds`. Raises RunFailed if there are none, or the backlog ends."""
    before = await _count_upgraded(client)
    began_s = time.monotonic()
    await asyncio.sleep(seconds)
    upgraded = await _count_upgraded(client) - before
    if not upgraded:
        raise RunFailed(f"no document was upgraded in {seconds:g} s")
    return upgraded / (time.monotonic() - began_s)


async def _count_upgraded(client: Client) -> int:
    counted = await client.aggregate(SPACE, "Totals")
    if counted.complete:
        raise RunFailed(f"all {DOCUMENTS:,} documents were upgraded before the last run ended; lower --seconds or --repeat")
    return int(counted.value["upgraded"])
