"""Measures a document's latency while other documents in its shard run endless code: `moot bench runaways`.

Step metering is disabled, so only the time and memory guard stops the runaway code. One client sends continuously to the
healthy neighbour while another triggers the runaways sequentially.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from chaos.bench import runaway_document
from chaos.bench.measuring import ProgressCallback, RunFailed
from chaos.live.processes import LiveCluster
from cluster.client import Client
from cluster.errors import BudgetExceeded, PermissionDenied
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import describe_exit
from cluster.tools.status.status import overview_data

SPACE: Final = "bug"
NEIGHBOUR: Final = ("counter", "neighbour")
SETTINGS: Final[dict[str, str | int]] = {"meter_hook": 1, "placement": "off"}
PAUSE_S: Final = 0.02
"""The interval between messages to the neighbour."""
_SHOWN: Final = {"view": "summary", "field policy": "total", "row policy": "rows", "gate": "summary"}
"""The member of the view that each kind of read guards or computes."""


class Case(NamedTuple):
    """One case of the benchmark for non-terminating document code.

    It names a function in `runaway_document.BUGS`, and the place in the document that calls that function.
    """

    name: str
    place: str

    @property
    def key(self) -> str:
        return f"{self.name}-{self.place.replace(' ', '-')}"


def _cases() -> list[Case]:
    """Every interruptible bug as a handler, and those that only read also as a view or a policy."""
    bugs = [name for name in runaway_document.BUGS if name != "stick_in_c"]
    reading = bugs[: bugs.index("write_field")]
    policies = itertools.cycle(("field policy", "row policy", "gate"))
    return [
        *[Case(name, "handler") for name in bugs],
        *[Case(name, "view") for name in reading[4:]],
        *[Case(name, next(policies)) for name in reading[:15]],
    ]


CASES: Final = _cases()


async def bench_unmetered_runaways(folder: Path, say: ProgressCallback, *, count: int) -> dict[str, Any]:
    """Run `count` of the CASES in an empty directory, with the default limits. Raises RunFailed."""
    async with LiveCluster(folder, shards=1, settings=SETTINGS) as live:
        await prepare(live)
        rows = await run_away(live, [CASES[place * len(CASES) // count] for place in range(count)], say)
    return {"runaways": rows, "longest_wait_ms": max(row["wait_ms"] for row in rows)}


async def prepare(live: LiveCluster) -> None:
    """Deploy both document types, and create the neighbour."""
    await live.deploy(SPACE, Path(runaway_document.__file__))
    await live.deploy(NEIGHBOUR[0], example("counter"))
    async with live.client() as client:
        await client.create(*NEIGHBOUR)


async def run_away(live: LiveCluster, cases: Sequence[Case], say: ProgressCallback) -> list[dict[str, Any]]:
    """Trigger each runaway. Returns how each was stopped, and the neighbour's highest latency in the meantime.

    Raises RunFailed if a runaway is not stopped, a node exits, or a shard halts.
    """
    rows = []
    async with live.client() as author, live.client() as neighbour, live.client(principal=runaway_document.VICTIM) as victim:
        for number, case in enumerate(cases, 1):
            say(f"runaway {number}/{len(cases)}: {case.name} in a {case.place}")
            await author.create(SPACE, case.key, case._asdict())
            ended = asyncio.ensure_future(_trigger(victim, case))
            try:
                wait_s = await _longest_wait(neighbour, ended)
            finally:
                ended.cancel()
            rows.append({**case._asdict(), "ended": ended.result(), "wait_ms": round(wait_s * 1000)})
            if dead := describe_exit(live.local):
                raise RunFailed(f"{case.key} ended a node: {dead}")
    if halted := (await overview_data([live.place(node) for node in live.nodes]))["halted"]:
        raise RunFailed(f"shard {halted[0]['shard']} has halted on {halted[0]['node_id']}: {halted[0]['cause']}")
    return rows


async def _trigger(client: Client, case: Case) -> str:
    """Run one case. Returns the limit that ended a handler, `denied` for a gate, or `hidden` for a view or a field."""
    try:
        if case.place == "handler":
            await client.send(SPACE, case.key, "run", {})
        elif not (await client.read(SPACE, case.key)).value.get(_SHOWN[case.place]):
            return "hidden"
    except BudgetExceeded as error:
        return error.details["limit"]
    except PermissionDenied:
        return "denied"
    raise RunFailed(f"{case.key} was answered without an error")


async def _longest_wait(client: Client, ended: asyncio.Future[str]) -> float:
    """Send to the neighbour until the runaway has ended, and once more."""
    longest_s = 0.0
    while True:
        is_last, began_s = ended.done(), time.perf_counter()
        await client.send(*NEIGHBOUR, "add", {"amount": 1})
        longest_s = max(longest_s, time.perf_counter() - began_s)
        if is_last:
            return longest_s
        await asyncio.wait([ended], timeout=PAUSE_S)
