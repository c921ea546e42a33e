"""The workload `background-upgrade`, in which a query starts the upgrade of many small, idle documents in both shards."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Final

from chaos.bench.measuring import RunFailed
from chaos.bench.pauses.workloads import fill
from chaos.live.processes import LiveCluster
from cluster.client import Client
from cluster.documents.deploy.bundle import from_source

SPACE: Final = "parcels"
DOCUMENTS = 50_000
POLL_S: Final = 0.5

_SOURCE: Final = """
from moot import Aggregate, Command, Document, Record, anyone, field, measure, on, read

class Row(Record):
    version: int

class Parcel(Document, version={version}):
    gate = anyone
    history: list[str] = field.public()
{hooks}
    @read.export
    def row(self) -> Row:
        return Row({version})

class Totals(Aggregate, source=Parcel.row):
    gate = anyone
    versions = measure.sum("version")
"""
_HOOK: Final = """
    @on.upgrade(since={since})
    def leave_{since}(self, ctx: Command) -> None:
        self.history.append("left version {since}")
"""


async def background_upgrade(live: LiveCluster, client: Client) -> Iterator[Callable[[], Awaitable[None]]]:
    """Create the documents. Each operation deploys the next version, and lasts until all of them have it."""
    await _deploy(live, 1)
    await fill(lambda number: client.create(SPACE, f"p{number}"), DOCUMENTS)
    return (partial(_upgrade_all, live, client, version) for version in itertools.count(2))


async def _deploy(live: LiveCluster, version: int) -> None:
    hooks = "".join(_HOOK.format(since=since) for since in range(1, version))
    await live.deploy_bundle(SPACE, from_source(_SOURCE.format(version=version, hooks=hooks)).encode())


async def _upgrade_all(live: LiveCluster, client: Client, version: int) -> None:
    await _deploy(live, version)
    while not (counted := await client.aggregate(SPACE, "Totals")).complete:  # noqa: ASYNC110 - a watch would add work
        await asyncio.sleep(POLL_S)
    if counted.value["versions"] != version * DOCUMENTS:
        raise RunFailed(f"not every document was upgraded to version {version}")
