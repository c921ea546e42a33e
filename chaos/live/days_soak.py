"""A soak test that cycles through the scenarios of `days.py` in one cluster for minutes or hours, with many viewers connected.

No client may wait for more than a second unless a fault explains it, and no node may leak memory or file descriptors. The first
node is occasionally paused but never restarted, so it shows the resource usage of a long-lived process.
"""

from __future__ import annotations

import asyncio
import itertools
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from chaos.live.days import RUN, SETTINGS, SHARDS
from chaos.live.pauses import Fault, Pause, explanation, merged
from chaos.live.processes import LiveCluster, NotReached
from chaos.live.tasks import every_second
from chaos.live.usage import Sample, Trend, sample, trends
from chaos.live.viewer_workload import TALLY, ViewerWorkload
from chaos.live.viewers import KEY, SPACE, StallDetector
from chaos.sim.days import ZONES, MembershipScenario
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed

FROZEN_S: Final = 2.0
REST_S: Final = 25.0
"""The fault-free interval between two faults, in which unexplained pauses can be detected."""
SAMPLE_S: Final = 10.0


@dataclass(slots=True)
class Report:
    """The result of a soak test.

    stories: the number of runs of each scenario.
    stalls: the intervals in which the writers' process or the viewers' process was itself stalled.
    """

    began_s: float
    viewers: int
    lasted_s: float = 0.0
    stories: Counter[str] = field(default_factory=Counter)
    acknowledged: int = 0
    faults: list[Fault] = field(default_factory=list)
    stalls: dict[str, list[Fault]] = field(default_factory=dict)
    pauses: list[Pause] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    failure: str = ""

    @property
    def trends(self) -> list[Trend]:
        """The resource usage trends of the long-lived processes."""
        return trends(self.samples)

    @property
    def unexplained(self) -> list[Pause]:
        """The pauses that no fault explains."""
        return [pause for pause in merged(self.pauses) if not self._explanation(pause)]

    def _explanation(self, pause: Pause) -> str:
        return explanation(pause, self.faults, self.stalls.get(pause.who, []))

    @property
    def passed(self) -> bool:
        """Whether all checks passed."""
        return not self.failure and not self.unexplained and all(trend.flat for trend in self.trends)

    def row(self) -> dict[str, Any]:
        """Return the report as a dictionary with stable keys. Times are in seconds since the start."""
        return {
            "passed": self.passed,
            "failure": self.failure,
            "seconds": round(self.lasted_s),
            "viewers": self.viewers,
            "acknowledged": self.acknowledged,
            "stories": dict(self.stories),
            "faults": [{"what": each.what, **self._times(each)} for each in self.faults],
            "stalls": {who: [self._times(each) for each in stalls] for who, stalls in self.stalls.items()},
            "pauses": [
                {"who": each.who, "count": each.count, **self._times(each), "explained_by": self._explanation(each)}
                for each in merged(self.pauses)
            ],
            "nodes": [{**asdict(trend), "flat": trend.flat} for trend in self.trends],
            "samples": [{**asdict(each), "at_s": round(each.at_s - self.began_s)} for each in self.samples],
        }

    def _times(self, each: Fault | Pause) -> dict[str, float]:
        return {"at_s": round(each.began_s - self.began_s, 1), "lasted_s": round(each.ended_s - each.began_s, 2)}


async def soak(
    stories: list[MembershipScenario], folder: Path, seconds: float, viewers: int, on_second: Callable[[], None]
) -> Report:
    """Cycle through the scenarios for about `seconds` in a new cluster under `folder`. `on_second` is called every second."""
    report = Report(time.monotonic(), viewers)
    live = LiveCluster(folder, 3, shards=SHARDS, settings=SETTINGS, zones=list(ZONES))
    stalls = StallDetector()
    try:
        async with live:
            await live.deploy(SPACE, TALLY)
            async with ViewerWorkload(live, viewers) as audience:
                report.began_s = time.monotonic()
                observing = [
                    asyncio.create_task(each)
                    for each in (_sample(live, audience, report), stalls.run(), every_second(on_second))
                ]
                try:
                    await _run(live, audience, stories, report, report.began_s + seconds)
                    report.acknowledged = await audience.verify()
                finally:
                    for task in observing:
                        task.cancel()
                    report.pauses = audience.pauses
                    report.faults = live.faults
                    report.stalls = {"writers": stalls.found, "viewers": audience.crowd.stalls}
    except (NotReached, ClusterError, CommandFailed) as error:
        report.failure = str(error)
    report.lasted_s = time.monotonic() - report.began_s
    return report


async def _run(
    live: LiveCluster, audience: ViewerWorkload, stories: list[MembershipScenario], report: Report, until_s: float
) -> None:
    for story in itertools.cycle(stories):
        await RUN[story](live, audience, live.nodes[1:])
        await live.healthy()
        await audience.flows()
        report.stories[story.value] += 1
        await asyncio.sleep(REST_S)
        await live.freeze(await live.leader_of(SPACE, KEY), FROZEN_S)
        await live.healthy()
        await audience.flows()
        if time.monotonic() >= until_s:
            return
        await asyncio.sleep(REST_S)


async def _sample(live: LiveCluster, audience: ViewerWorkload, report: Report) -> None:
    """Sample the resource usage of all processes every SAMPLE_S."""
    while True:
        await audience.look()
        for node in live.nodes:
            process = live.local.process(node)
            if process is None:
                continue
            try:
                metrics = (await live.ask(node, "GetCounters")).metrics
            except ClusterError:  # the node is paused or exiting
                continue
            clients, storage_bytes = audience.crowd.at.get(node.address, 0), round(metrics["moot_storage_memory_bytes"])
            seen = sample(node.node_id, process, clients, storage_bytes, time.monotonic())
            if seen:
                report.samples.append(seen)
        await asyncio.sleep(SAMPLE_S)


def run_soak(stories: list[MembershipScenario], seconds: float, viewers: int, on_second: Callable[[], None]) -> dict[str, Any]:
    """Run `soak` in a temporary directory. Returns its report as a dictionary."""
    with tempfile.TemporaryDirectory(prefix="moot-soak-") as folder:
        return asyncio.run(soak(stories, Path(folder) / "cluster", seconds, viewers, on_second)).row()
