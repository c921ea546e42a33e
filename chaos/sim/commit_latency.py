"""A phase that checks that a leader waits only for its fastest quorum, while links and disks change their speed.

In each round, a random majority of the voters is fast, and each of the others has a slow link or a slow disk. They are slower
by less than `standby_delay_ms`, so no timeout corrects a leader that waits for them.
"""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.gateway_partition import NAME, leader_and_gateway
from cluster.foundation.session.operations import Kind

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

COMMITS_TIMED: Final = 0.3
"""The share of seeds that run this phase, among those with fast disks and handlers."""
FAST_MS: Final = 0.3
"""The average duration of a fast sync, and the one-way delay of a fast link."""
SLOW_MS: Final = (5.0, 7.0)
"""The range of what a slow link or disk adds to a response."""
LATE_MS: Final = 30.0
COMMIT_MS_MAX: Final = 4.5
"""Enough for a fast round trip, two fast syncs, and the turns between them."""
PAUSES_MS: Final = (2.0, 30.0, 120.0)
"""The pause between writes in each round, so that a batch has many entries, two, or one."""
WRITES: Final = 5
"""The check uses the median of this many writes, because a checkpoint may delay one."""
WRITE_TIMEOUT_MS: Final = 1_000.0
FIRST_NUMBER: Final = 2_600_000
"""The first number that this phase appends to the ledger."""


class _Disturbed(Exception):
    """The end of a measurement whose shard has changed its leader or members, or takes no writes."""


class _TimedShard:
    """A shard whose commits are timed at its leader, from the append of an entry on."""

    def __init__(self, world: World, leader: SimulatedNode) -> None:
        shard = leader.core.routing.shard_of(*NAME)
        self._world, self._leader = world, leader
        self._raft = leader.core.replicas[shard].raft
        self._leadership = (self._raft.term, self._raft.configuration)
        self._voters = [
            node
            for node in world.running()
            if shard in node.core.replicas and node.core.replicas[shard].raft.replica in self._raft.configuration.voters
        ]
        self._source = world.streams.named("commit latency")
        self._numbers = itertools.count(FIRST_NUMBER)

    def run_round(self, pause_ms: float, *, slow_leader: bool) -> None:
        """Check the latency with a new fastest quorum, and again after one of its members was late once."""
        followers = [node for node in self._voters if node is not self._leader]
        self._source.shuffle(followers)
        by_speed = [*followers, self._leader] if slow_leader else [self._leader, *followers]
        fast = by_speed[: len(by_speed) // 2 + 1]
        with self._slowed_except(fast):
            self._check(pause_ms, "the fastest quorum changed")

            late = fast[-1]
            late.sync_slow_ms = LATE_MS
            self._time_write(0.0)
            late.sync_slow_ms = 0.0
            self._world.run_until(self._world.now_ms + LATE_MS + pause_ms)
            self._check(pause_ms, f"{late.name} was late once")

    @contextmanager
    def _slowed_except(self, fast: list[SimulatedNode]) -> Iterator[None]:
        links = self._world.network.links
        delays_ms = {pair: link.delay_ms for pair, link in links.items()}
        for link in links.values():
            link.delay_ms = FAST_MS

        for node in [each for each in self._voters if each not in fast]:
            if node is self._leader or self._source.random() < 0.5:
                node.sync_slow_ms = self._source.uniform(*SLOW_MS)
            else:
                links[self._leader.name, node.name].delay_ms += self._source.uniform(*SLOW_MS)
        self._world.note("fault", self._leader.name, f"has the fastest quorum {', '.join(node.name for node in fast)}")

        try:
            yield
        finally:
            for node in self._voters:
                node.sync_slow_ms = 0.0
            for pair, delay_ms in delays_ms.items():
                links[pair].delay_ms = delay_ms

    def _check(self, pause_ms: float, change: str) -> None:
        noticed_ms = self._world.now_ms + self._world.scenario.limits.notice_after_ms
        while self._world.now_ms < noticed_ms:
            self._time_write(pause_ms)

        median_ms = statistics.median(self._time_write(pause_ms) for _ in range(WRITES))
        if median_ms > COMMIT_MS_MAX:
            raise Violation(
                "commit latency",
                f"after {change}, {self._leader.name} takes {median_ms:.1f} ms to commit writes that are {pause_ms:.0f} ms "
                f"apart, but a quorum of its {len(self._voters)} voters needs at most {COMMIT_MS_MAX} ms",
            )

    def _time_write(self, pause_ms: float) -> float:
        """Write once, and then pause. Returns the commit latency."""
        world, raft = self._world, self._raft
        index, payload = raft.last_index + 1, b'{"number":%d}' % next(self._numbers)
        world.clients[0].perform(ScheduledOperation(SAFETY_MS, 0, Kind.SEND, *NAME, "append", payload))
        if not world.run_until(world.now_ms + WRITE_TIMEOUT_MS, lambda: raft.last_index >= index, every_ms=0.0):
            raise _Disturbed

        appended_ms = world.now_ms
        world.run_until(appended_ms + WRITE_TIMEOUT_MS, lambda: raft.commit_index >= index, every_ms=0.0)
        latency_ms = world.now_ms - appended_ms
        if (raft.term, raft.configuration) != self._leadership:
            raise _Disturbed

        world.run_until(world.now_ms + pause_ms)
        return latency_ms


def time_commits(world: World) -> None:
    """Run a round for each rate of writes, and one with a slow leader. Does nothing if a node is missing. Raises Violation."""
    pair = leader_and_gateway(world)
    if pair is None:
        return
    shard = _TimedShard(world, pair[0])
    try:
        for pause_ms in PAUSES_MS:
            shard.run_round(pause_ms, slow_leader=False)
        shard.run_round(max(PAUSES_MS), slow_leader=True)
    except _Disturbed:
        return
    world.marks["commits_timed"] += 1
