"""Measures the goodput of an overloaded cluster, and its recovery time.

First, thousands of users send a cheap message simultaneously. Then an open-loop workload sends expensive messages, first at the
leader's capacity and then at three times that rate. Finally, another user measures how soon the latency returns to normal.

`python -m chaos.bench.overload` is the load generator. It reads a `Job` as JSON from stdin and prints a `Report`.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, do_job, generate
from chaos.documents import work
from chaos.live.processes import LiveCluster
from cluster.client import Client, connect
from cluster.errors import ClusterError, Overloaded

SPACE: Final = "work"
KEY: Final = "all"
BEFORE_S: Final = 4.0
"""The duration of the closed-loop capacity measurement."""
TIMES: Final = 3
"""The offered load, as a multiple of the capacity."""
GOOD_S: Final = 10.0
"""The maximum latency for a response to count as goodput."""
NORMAL_S: Final = 1.0
"""The latency below which the cluster counts as recovered."""
LOOKS_S: Final = 40.0
PROBE_STEPS: Final = 200_000
"""The steps of the message that calibrates the time per step. Its execution takes much longer than a round trip."""
TICK_S: Final = 0.02


@dataclass(slots=True)
class Job:
    """The parameters of one run of the overload generator.

    at_once: the number of users in the initial burst.
    users: the number of users in the sustained load.
    work_ms: the execution time of each message in the sustained load.
    seconds: the duration of the phase that overloads the cluster. The phase that loads it just to capacity lasts half as long.
    """

    addresses: list[str]
    at_once: int
    users: int
    work_ms: float
    seconds: float


@dataclass(slots=True)
class RateResult:
    """The outcome of offering messages at a fixed rate of `per_s`.

    good_per_s: the goodput. It counts the successful responses that took at most GOOD_S and arrived before the load ended.
    longest_s: the longest time until a message succeeded or finally failed.
    """

    per_s: float
    good_per_s: float
    longest_s: float
    overloaded: int
    outcome_unknown: int
    other_errors: int


@dataclass(slots=True)
class Report:
    """The result of one round of the overload benchmark.

    at_once_s: the time until all messages of the initial burst completed.
    at_once_refused, at_once_lost: how many messages of that burst failed with Overloaded and with other errors, respectively.
    usual, crowd: the outcomes at capacity and under overload.
    kept: the goodput (rate of timely, successful responses) under overload, as a fraction of the goodput at capacity.
    normal_s: the time from the end of the overload until the latency was normal, or None if that took longer than `LOOKS_S`.
    """

    at_once_s: float
    at_once_refused: int
    at_once_lost: int
    usual: RateResult
    crowd: RateResult
    kept: float
    normal_s: float | None


async def bench_overload(
    folder: Path,
    say: ProgressCallback,
    *,
    rounds: int,
    at_once: int,
    users: int = 200,
    work_ms: float = 10.0,
    seconds: float = 15.0,
) -> list[dict[str, Any]]:
    """Run the benchmark in an empty directory. Returns a report for each round."""
    found = []
    for number in range(1, rounds + 1):
        below = folder / str(number)
        below.mkdir()
        async with LiveCluster(below, 3) as live:
            await live.deploy(SPACE, Path(work.__file__))
            say(f"round {number}: {at_once:,} users at once, then {users} who ask for {TIMES} times what is possible")
            job = Job(live.addresses, at_once, users, work_ms, seconds)
            found.append(await asyncio.to_thread(generate, job))
    return found


class _SimulatedUsers:
    """The simulated users of the overload benchmark, who share one connection."""

    def __init__(self, client: Client, job: Job) -> None:
        self._client = client
        self._job = job
        self._users = [client.acting_as(f"u{number}@bench") for number in range(job.users)]
        self._steps = 0

    async def _work(self, user: Client, steps: int) -> None:
        await user.send(SPACE, KEY, "work", {"steps": steps})

    async def at_once(self) -> tuple[float, int, int]:
        """Send a cheap message from every user simultaneously. Returns the duration and the numbers rejected and failed."""
        everybody = [self._client.acting_as(f"v{number}@bench") for number in range(self._job.at_once)]
        began_s = time.perf_counter()
        ended = await asyncio.gather(*(self._work(user, 0) for user in everybody), return_exceptions=True)
        took_s, refused = time.perf_counter() - began_s, sum(isinstance(each, Overloaded) for each in ended)
        return took_s, refused, sum(isinstance(each, ClusterError) for each in ended) - refused

    async def measure(self) -> float:
        """Calibrate a message that takes `work_ms`, and return how many of them the leader executes per second."""
        takes_s = await self._takes_s(PROBE_STEPS) - await self._takes_s(0)
        self._steps = steps = min(PROBE_STEPS, round(PROBE_STEPS * self._job.work_ms / 1e3 / max(1e-3, takes_s)))
        done, ends_s = 0, time.perf_counter() + BEFORE_S

        async def again(user: Client) -> None:
            nonlocal done
            while time.perf_counter() < ends_s:
                await self._work(user, steps)
                done += 1

        await asyncio.gather(*map(again, self._users[:16]))
        return done / BEFORE_S

    async def _takes_s(self, steps: int) -> float:
        took = []
        for _ in range(7):
            began_s = time.perf_counter()
            await self._work(self._users[0], steps)
            took.append(time.perf_counter() - began_s)
        return min(took)

    async def offer(self, per_s: float, seconds: float) -> tuple[RateResult, asyncio.Future[Any]]:
        """Send `per_s` messages per second without waiting for responses.

        Returns the outcome so far, and a future that completes after the last response. The outcome's error counts and latency
        are final only then.
        """
        offered = RateResult(per_s, 0.0, 0.0, 0, 0, 0)
        good, numbers = 0, count()

        async def send() -> None:
            nonlocal good
            began_s = time.perf_counter()
            try:
                await self._work(self._users[next(numbers) % len(self._users)], self._steps)
                good += time.perf_counter() - began_s < GOOD_S
            except Overloaded:
                offered.overloaded += 1
            except ClusterError as error:
                offered.outcome_unknown += error.reason == "OUTCOME_UNKNOWN"
                offered.other_errors += error.reason != "OUTCOME_UNKNOWN"
            offered.longest_s = max(offered.longest_s, time.perf_counter() - began_s)

        began_s = time.perf_counter()
        tasks: list[asyncio.Future[None]] = []
        while (passed_s := time.perf_counter() - began_s) < seconds:
            tasks += [asyncio.ensure_future(send()) for _ in range(int(passed_s * per_s) - len(tasks))]
            await asyncio.sleep(TICK_S)
        offered.good_per_s = good / passed_s
        return offered, asyncio.gather(*tasks)

    async def normal_after(self) -> float | None:
        """Return the time until another user's message has normal latency again, or None on timeout."""
        late, began_s = self._client.acting_as("late@bench"), time.perf_counter()
        while (passed_s := time.perf_counter() - began_s) < LOOKS_S:
            try:
                await self._work(late, 0)
            except ClusterError:
                continue
            if time.perf_counter() - began_s - passed_s < NORMAL_S:
                return passed_s
        return None


async def run(job: Job) -> Report:
    """Run all phases of one round."""
    async with connect(*job.addresses, principal="boss@bench") as client:
        await client.create(SPACE, KEY)
        crowd = _SimulatedUsers(client, job)
        at_once = await crowd.at_once()
        capacity = await crowd.measure()
        usual, answered = await crowd.offer(capacity, job.seconds / 2)
        await answered
        many, answered = await crowd.offer(TIMES * capacity, job.seconds)
        normal_s = await crowd.normal_after()
        await answered
        kept = many.good_per_s / max(usual.good_per_s, 0.1)
        return Report(*at_once, usual, many, kept, normal_s)


if __name__ == "__main__":
    do_job(Job, run)
