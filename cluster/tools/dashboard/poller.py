"""Polls a cluster's status and counters every second, and keeps five minutes of samples.

Rates and percentiles are computed from consecutive responses of a node, so restarting the dashboard or a node loses one sample.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from cluster.errors import ClusterError, OutcomeUnknown, Unavailable
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import Row
from cluster.tools.status.status import Processes, overview_data

ROUND_S: Final = 1.0
SAMPLES_KEPT: Final = 300
SHARDS_PER_SECOND: Final = 2_000
"""A node scans all its shards to report its status, so clusters with more shards than this are polled less often."""
COUNTERS_TIMEOUT_S: Final = 1.0
ROUTES_KEPT_S: Final = 10.0
"""How long an unresponsive node's address is retried before the addresses are resolved again."""
ASK_AGAIN_S: Final = 60.0
"""The delay before polling a node again that rejected the counters call or does not implement it."""

REFUSED: Final = "moot_calls_refused_total"


@dataclass(frozen=True, slots=True)
class _CounterSnapshot:
    """A snapshot of one node's cumulative counters.

    at_s: when the snapshot was taken, by time.monotonic().
    calls: a latency histogram, which maps each bucket's upper bound in microseconds to its count.
    """

    at_s: float
    generation: int
    calls: Mapping[int, int]
    metrics: Mapping[str, float]


class MetricsPoller:
    """A poller that collects a cluster's status and metrics for the dashboard.

    routes: returns the seed gateways. It is called every round, because the gateways of a local cluster can change.
    local: the node processes, if the cluster runs on this machine.
    changed: called when new data is available.
    looking: returns whether any browser has the dashboard open.
    status: the latest status, in the format of `moot status --json`.
    is_current: whether `status` is still being refreshed. If not, it may be hours old.
    samples: the retained samples, oldest first.
    sampled: the total number of samples taken.
    """

    def __init__(
        self,
        routes: Callable[[], Sequence[NodeRoute]],
        local: Processes | None,
        changed: Callable[[], None],
        looking: Callable[[], bool],
    ) -> None:
        self.routes = routes
        self._local = local
        self._changed = changed
        self._looking = looking
        self.status: Row = {}
        self.is_current = False
        self.samples: deque[Row] = deque(maxlen=SAMPLES_KEPT)
        self.sampled = 0
        self._routes_by_node: dict[str, NodeRoute] = {}
        self._routes_until_s = 0.0
        self._counted: dict[str, _CounterSnapshot] = {}
        self._mute: dict[str, tuple[float, str]] = {}
        """The nodes whose counters are temporarily not polled, each with the end of the pause and its reason."""

    async def follow_status(self) -> None:
        """Poll the status indefinitely, skipping rounds while no browser has the dashboard open."""
        while True:
            began_s = time.monotonic()
            if self._looking() or not self.status:
                self.status = await overview_data(self.routes(), self._local)
                self.is_current = True
                self._changed()
            else:
                self.is_current = False
            await self._rest(began_s)

    async def follow_counters(self) -> None:
        """Poll the counters indefinitely, so that a newly opened dashboard can show recent history."""
        while True:
            began_s = time.monotonic()
            await self._sample()
            self._changed()
            await self._rest(began_s)

    async def _rest(self, began_s: float) -> None:
        round_s = max(ROUND_S, self.status.get("shards_total", 0) / SHARDS_PER_SECOND)
        await asyncio.sleep(max(0.1, began_s + round_s - time.monotonic()))

    async def find_gateway(self) -> NodeRoute:
        """Return a responsive node. Raises ClusterError if there is none."""
        heard = [self._routes_by_node[node] for node in self._counted if node in self._routes_by_node]
        return heard[0] if heard else next(iter((await gateways(self.routes())).values()))

    # -- counters ----------------------------------------------------------------------------------------------------

    async def _sample(self) -> None:
        routes = await self._find_routes()
        answers = await asyncio.gather(*(self._count(node, route) for node, route in routes.items()))

        rows: dict[str, Row] = {}
        calls: dict[int, int] = {}
        for node, now in zip(routes, answers, strict=True):
            before = self._counted.pop(node, None)
            if now is None:
                continue
            self._counted[node] = now
            if before is None or before.generation != now.generation:
                continue

            more = {below: count - before.calls.get(below, 0) for below, count in now.calls.items()}
            refused = now.metrics.get(REFUSED, 0.0) - before.metrics.get(REFUSED, 0.0)
            past_s = now.at_s - before.at_s
            rows[node] = {"calls": sum(more.values()) / past_s, "refused": refused / past_s, **_percentiles(more)}
            for below, count in more.items():
                calls[below] = calls.get(below, 0) + count

        total = {name: sum(row[name] for row in rows.values()) if rows else None for name in ("calls", "refused")}
        silent = {node: why for node, (_, why) in self._mute.items() if node in routes}
        at_ms = time.time_ns() // 1_000_000
        self.sampled += 1
        self.samples.append({"at_ms": at_ms, **total, **_percentiles(calls), "nodes": rows, "silent": silent})

    async def _find_routes(self) -> Mapping[str, NodeRoute]:
        """Return the gateway address of each node, refreshing the list if necessary."""
        nodes = {row["node_id"] for row in self.status.get("nodes", ())} | self._routes_by_node.keys()
        if not self._routes_by_node or (
            nodes - self._counted.keys() - self._mute.keys() and time.monotonic() >= self._routes_until_s
        ):
            self._routes_until_s = time.monotonic() + ROUTES_KEPT_S
            try:
                self._routes_by_node = await gateways(self.routes())
            except ClusterError:
                self._routes_by_node = {}
        return self._routes_by_node

    async def _count(self, node: str, route: NodeRoute) -> _CounterSnapshot | None:
        until_s, _ = self._mute.get(node, (0.0, ""))
        if time.monotonic() < until_s:
            return None
        self._mute.pop(node, None)
        try:
            answer = await ask_one(route, "GetCounters", timeout_s=COUNTERS_TIMEOUT_S)
        except (Unavailable, OutcomeUnknown):
            return None
        except ClusterError as error:
            self._mute[node] = time.monotonic() + ASK_AGAIN_S, error.message
            return None
        calls = {each.at_most_us: each.count for each in answer.calls}
        return _CounterSnapshot(time.monotonic(), answer.boot_generation, calls, dict(answer.metrics))


def _percentiles(calls: Mapping[int, int]) -> Row:
    return {"p50_ms": percentile(calls, 0.5), "p99_ms": percentile(calls, 0.99)}


def percentile(calls: Mapping[int, int], share: float) -> float | None:
    """Return a latency quantile of the histogram in milliseconds; None if the histogram is empty."""
    wanted = share * sum(calls.values())
    for at_most_us in sorted(calls):
        wanted -= calls[at_most_us]
        if calls[at_most_us] and wanted <= 0:
            return at_most_us / 1000
    return None
