"""Measures the cells of `chaos.runaways` on three real nodes with default limits: `moot bench runaways --trigger`.

Waits are measured in the CPU time of the shard's leader, so other load on the machine does not change them.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s
from chaos.bench.runaway_clients import LiveClients, write_webhook_secrets
from chaos.live.processes import LiveCluster
from chaos.runaways import subjects
from chaos.runaways.bundles import bundle_of
from chaos.runaways.cells import Cell
from chaos.runaways.recipes import NEIGHBOUR_KEY, OTHER_SPACE, PROBES, SPACE, Probe, play
from cluster.client import Client
from cluster.documents.runtime import Settings as Limits
from cluster.errors import BudgetExceeded, ClusterError
from cluster.foundation.session.client_events import Settings
from cluster.foundation.session.operations import Kind
from cluster.tools.local.local_cluster import describe_exit

GAUGE_SPACE: Final = "gauge"
PAUSE_S: Final = 0.1
"""The pause between a neighbour's reply and its next request."""
PATIENCE_S: Final = 60.0
"""A neighbour gives up after this long, and its wait so far is reported."""
PATIENT: Final = Settings(operation_timeout_ms=600_000, reply_timeout_ms=300_000, lost_reply_ms=600_000)

CpuTime = Callable[[], float]


async def bench_runaways(folder: Path, say: ProgressCallback, *, cells: Sequence[Cell], seconds: float) -> dict[str, Any]:
    """Measure each cell for `seconds` on a new cluster. Raises RunFailed if a node exits or a neighbour gets an error."""
    rows = []
    for number, cell in enumerate(cells, 1):
        say(f"cell {number}/{len(cells)}: {cell}")
        settings = {"placement": "off", "webhook_secrets": str(write_webhook_secrets(folder))}
        async with LiveCluster(folder / "cluster", shards=1, settings=settings, http=True) as live:
            try:
                rows.append(await _measure(live, cell, seconds))
            except ClusterError as error:
                raise RunFailed(f"{cell}: {describe_exit(live.local) or error}") from error
            if dead := describe_exit(live.local):
                raise RunFailed(f"{cell} ended a node: {dead}")
        shutil.rmtree(folder / "cluster")
    longest = {f"longest_{key}": max(row[key] for row in rows) for key in ("wait_ms", "wait_budgets")}
    return {"runaways": rows, **longest}


async def _measure(live: LiveCluster, cell: Cell, seconds: float) -> dict[str, Any]:
    code = partial(bundle_of, cell.code, cell.bug_steps(Limits().steps_max))
    await live.deploy_bundle(SPACE, code())
    await live.deploy_bundle(OTHER_SPACE, bundle_of(subjects.HEALTHY))
    await live.deploy_bundle(GAUGE_SPACE, bundle_of(getattr(subjects.HANDLERS, cell.language)))
    leader = await live.leader_of(SPACE, NEIGHBOUR_KEY)
    cpu_time = partial(cpu_s, live.process(leader))
    async with live.client(leader, settings=PATIENT) as others, live.client(leader, settings=PATIENT) as client:
        budget_s = await _budget_s(others, cpu_time)
        for probe in PROBES.values():
            await _ask(others, probe)
        with contextlib.closing(LiveClients(live, leader, client, partial(code, version=2))) as clients:
            await play(clients, cell.trigger.recipe, cell.runs)
            began_s, ends_s = cpu_time(), time.monotonic() + seconds + cell.trigger.delay_ms / 1000
            waits_s = await asyncio.gather(*(_longest_wait(others, probe, cpu_time, ends_s) for probe in PROBES.values()))
            spent_s = cpu_time() - began_s
    return {
        "name": "slow loop" if cell.trigger.fits else "endless loop",
        "place": cell.name,
        "ended": "finished" if cell.trigger.fits else "steps",
        "language": cell.language,
        "runs": cell.runs,
        "budget_ms": round(budget_s * 1000),
        "spent_budgets": round(spent_s / budget_s, 1),
        "wait_ms": round(max(waits_s) * 1000),
        "wait_budgets": round(max(waits_s) / budget_s, 2),
    }


async def _budget_s(client: Client, cpu_time: CpuTime) -> float:
    """The leader's CPU time for one run that exhausts its budget."""
    spent_s = []
    for key in ("cold", "warm"):  # the first run also loads the code
        began_s = cpu_time()
        with contextlib.suppress(BudgetExceeded):
            await client.send(GAUGE_SPACE, key, "run")
        spent_s.append(cpu_time() - began_s)
    return min(spent_s)


async def _longest_wait(client: Client, probe: Probe, cpu_time: CpuTime, ends_s: float) -> float:
    """Repeat a neighbour's request until `ends_s`. Returns the most CPU time that the leader used during one."""
    longest_s = 0.0
    while time.monotonic() < ends_s:
        began_s = cpu_time()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(_ask(client, probe), PATIENCE_S)
        longest_s = max(longest_s, cpu_time() - began_s)
        await asyncio.sleep(PAUSE_S)
    return longest_s


async def _ask(client: Client, probe: Probe) -> None:
    document = client.acting_as(probe.who).document(probe.space, NEIGHBOUR_KEY)
    if probe.kind is Kind.WATCH:
        async with document.watch() as watch:
            await anext(watch)
    else:
        await (document.send("add") if probe.kind is Kind.SEND else document.read())
