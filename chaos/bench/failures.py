"""`moot bench failures`: checks that failed requests and reset connections leave the memory of a secure cluster flat."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from websockets.exceptions import WebSocketException

from chaos.bench.measuring import ProgressCallback, machine
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import WITHIN_S, LiveCluster
from chaos.live.soak import time_lapse
from chaos.live.soak.failures import Failures, open_metrics_ports
from chaos.live.soak.verdict import ALLOWED, ERROR_SHARE_MAX
from cluster.errors import OutcomeUnknown, RetryableError

ROUNDS: Final = 10
WARM_UP_ROUNDS: Final = 5
"""A node's bounded tables, such as those of sessions and handler errors, take about 60,000 failures to fill."""
CLIENTS: Final = 48
GROWTH_SHARE_MAX: Final = ALLOWED["memory (MiB)"][0]


async def bench_failures(folder: Path, say: ProgressCallback, *, failures: int, nodes: int) -> dict[str, Any]:
    """Run the benchmark in an empty directory. The nodes have the soak test's small caches, which fill during the warm-up."""
    live = LiveCluster(folder / "cluster", nodes, shards=1, http=True, secure=True)
    metrics_ports = open_metrics_ports(live)
    errors: Counter[str] = Counter()

    with closing(HookedLauncher(folder / "site", [time_lapse.apply])) as live.local.launcher:
        async with live:
            await live.start_routers(1)
            servers = live.local.servers
            rows: list[dict[str, Any]] = [{"server": server.node_id, "mib": []} for server in servers]
            async with Failures(live, servers, metrics_ports) as load:
                for done in range(ROUNDS):
                    numbers = iter(range(failures * done // ROUNDS, end := failures * (done + 1) // ROUNDS))
                    await asyncio.gather(*(_cause_all(load, numbers, errors) for _ in range(CLIENTS)))
                    for server, row in zip(servers, rows, strict=True):
                        row["full_collections"] = int((await load.read_metrics(server))["moot_full_collections_total"])
                        row["mib"].append(round(live.process(server).memory_info().rss / 2**20, 1))
                    say(f"{end:,} failures: " + ", ".join(f"{row['server']} {row['mib'][-1]} MiB" for row in rows))

    problems = [problem for row in rows for problem in find_problems(**row)]
    if errors.total() > ERROR_SHARE_MAX * failures:
        problems.append(f"{errors.total():,} requests ended in an unintended error, mostly {errors.most_common(1)[0][0]}")
    return {"failures": failures, **machine(), "servers": rows, "transient_errors": errors.total(), "problems": problems}


def find_problems(server: str, mib: list[float], full_collections: int) -> Iterator[str]:
    """Yield the signs of a leak in a server. mib: its resident memory after each round."""
    if mib[-1] > (warm := mib[WARM_UP_ROUNDS - 1]) * (1 + GROWTH_SHARE_MAX):
        yield f"{server} grew from {warm} to {mib[-1]} MiB after the warm-up"
    if full_collections:
        yield f"{server} paused for a full garbage collection"


async def _cause_all(load: Failures, numbers: Iterator[int], errors: Counter[str]) -> None:
    for number in numbers:
        try:
            async with asyncio.timeout(WITHIN_S):
                await load.cause(number)
        except (RetryableError, OutcomeUnknown, OSError, WebSocketException) as error:
            errors[repr(error)] += 1
