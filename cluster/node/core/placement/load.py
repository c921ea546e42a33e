"""Measures the size and load of the shards that this node leads, so that the placement controller can split them.

Size: a shard's checkpoints are rescanned once enough commands have run to change its size noticeably. A scan stops as soon as
it exceeds the split thresholds. An idle shard thus costs nothing, a small one costs little, and a very large one is only partly
read.

Load: the fraction of a CPU core that a shard's commands use. A split can move some of that work to a leader on another node.
The split point is estimated by sampling one log entry every few seconds, and only while the shard is busy.

Invariant: one shard is scanned at a time, at COUNT_BYTES per COUNT_EVERY_MS, and each for at most a third of the time. A
shard's reported weight changes only after a significant change.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.ids import ShardId
from cluster.router.routing import RoutingTable
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.split import find_split_point
from cluster.shard.messages.placement import Weight
from cluster.shard.model.entries import decode_entry
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.replica import ShardReplica
from cluster.shard.size_estimate import SizeEstimate

COUNT_BYTES = 32 * 1024
"""The bytes of checkpoints to read in one step, which takes a few milliseconds if they are small."""

COUNT_EVERY_MS = 60.0

COMMANDS_MIN = 64
COMMANDS_SHARE = 1 / 8
"""A shard is rescanned after this many commands per document, and after at least COMMANDS_MIN."""

REST_MS = 60_000.0
"""The minimum pause between two scans of a shard. The pause is also at least twice the duration of the previous scan."""

WINDOW_MS = 5_000.0
"""Load is measured over windows of this length."""

BUSY_SHARE = 1 / 4
"""A shard is busy once its load exceeds this fraction of the split threshold."""

CALM_SHARE = 0.8
"""A busy shard stays busy until its load falls below this fraction of the busy threshold."""

SAMPLED_MAX = 64
"""The approximate maximum number of commands sampled from one entry."""

ENTRY_BYTES = 1 << 20

SMALLER_PART_MIN = 0.25
"""A busy shard is not split if the smaller half would get less than this fraction of the load, because that would not help."""

REPORTED_CHANGE = 1 / 8
"""A change is reported if it exceeds this fraction of the split threshold."""


class LoadMeter:
    """Measures the size and CPU load of the shards that this node leads.

    changed: called when the size or load to report for a shard changes.
    """

    def __init__(self, routing: RoutingTable, rules: PlacementRules, changed: Callable[[ShardId], None]) -> None:
        self._routing = routing
        self._rules = rules
        self._changed = changed
        self._sizes = SizeCounter(rules)
        self._ran_ms: dict[ShardId, float] = {}
        """The time that each shard has spent in apply during the current window."""
        self._busy: dict[ShardId, _ShardLoad] = {}
        self._intervals: dict[ShardId, tuple[int, int]] = {}
        """The hash range of each measured shard. A split changes it and restarts the measurement."""
        self._reported: dict[ShardId, Weight] = {}
        self._window_began_ms = 0.0

    def weight(self, shard: ShardId) -> Weight | None:
        """Return the size and load to report for a shard, or None if it is neither large nor busy."""
        return self._reported.get(shard)

    def ran(self, shard: ShardId, for_ms: float) -> None:
        """Record the time spent applying a shard's commands."""
        self._ran_ms[shard] = self._ran_ms.get(shard, 0.0) + for_ms

    def look_at(self, replica: ShardReplica) -> None:
        """Start, continue or stop measuring a shard. Housekeeping calls this for each shard that was active."""
        owned = self._routing.map.get(replica.id)
        interval = (owned.start, owned.end) if owned is not None and replica.serves else (0, 0)
        if self._intervals.get(replica.id, interval) != interval or interval == (0, 0):
            self.forget(replica.id)
        if interval != (0, 0):
            self._intervals[replica.id] = interval
            self._sizes.look_at(replica)

    def forget(self, shard: ShardId) -> None:
        """Discard a shard's measurements after a leader change or a split."""
        self._sizes.forget(shard)
        self._busy.pop(shard, None)
        self._intervals.pop(shard, None)
        if self._reported.pop(shard, None) is not None:
            self._changed(shard)

    def tick(self, replicas: dict[ShardId, ShardReplica], now_ms: float) -> None:
        """Continue the size scan, and compute the load at the end of each window."""
        counted = self._sizes.tick(now_ms)
        if counted is not None and counted[0] in self._intervals:
            shard, estimate = counted
            start, end = self._intervals[shard]
            divisible = end - start > 1 and estimate.documents > 1
            at = estimate.middle(start, end).at if divisible else 0
            self._report(shard, replace(self._before(shard), documents=estimate.documents, bytes=estimate.bytes, at=at))
        if now_ms >= self._window_began_ms + WINDOW_MS:
            ran = self._ran_ms
            self._ran_ms = {}
            if ran or self._busy:
                self._measure_load(replicas, ran, now_ms)
            self._window_began_ms = now_ms

    # -- load --------------------------------------------------------------------------------------------------------

    def _measure_load(self, replicas: dict[ShardId, ShardReplica], ran: dict[ShardId, float], now_ms: float) -> None:
        """Update the busy shards from `ran`, the apply time of each shard in the window that is ending."""
        window_ms = now_ms - self._window_began_ms
        busy_from = BUSY_SHARE * self._rules.split_load
        for shard in list(self._busy):
            if shard not in self._intervals or ran.get(shard, 0.0) < CALM_SHARE * busy_from * window_ms:
                del self._busy[shard]
                if shard in self._reported:
                    self._report(shard, replace(self._reported[shard], load_permille=0, load_at=0, hottest=""))

        for shard, ran_ms in ran.items():
            if shard not in self._busy and busy_from and ran_ms >= busy_from * window_ms and shard in self._intervals:
                self._busy[shard] = _ShardLoad(self._window_began_ms)
            busy = self._busy.get(shard)
            if busy is not None and shard in replicas:
                busy.ran_ms += ran_ms
                busy.lowest = min(busy.lowest, ran_ms / window_ms)
                _sample(replicas[shard], busy.sampled)
                if now_ms - busy.since_ms >= self._rules.split_load_after_ms:
                    self._report_load(shard, busy, now_ms)
                    self._busy[shard] = _ShardLoad(now_ms)

    def _report_load(self, shard: ShardId, busy: _ShardLoad, now_ms: float) -> None:
        start, end = self._intervals[shard]
        load = min(busy.ran_ms / (now_ms - busy.since_ms), 2 * busy.lowest)  # a short spike must not dominate minutes of load
        at = 0
        hottest = ""
        if busy.sampled and end - start > 1:
            middle = find_split_point([(key_hash(*name), count) for name, count in busy.sampled.items()], start, end)
            at = middle.at if middle.smaller >= SMALLER_PART_MIN else 0
            hottest = "/".join(busy.sampled.most_common(1)[0][0])
        self._report(shard, replace(self._before(shard), load_permille=round(1000 * load), load_at=at, hottest=hottest))

    # -- reports -----------------------------------------------------------------------------------------------------

    def _before(self, shard: ShardId) -> Weight:
        """Return the weight that was last reported for a measured shard."""
        return self._reported.get(shard) or Weight(self._intervals[shard][1])

    def _report(self, shard: ShardId, weight: Weight) -> None:
        if self._is_news(self._before(shard), weight):
            self._reported[shard] = weight
            self._changed(shard)

    def _is_news(self, before: Weight, now: Weight) -> bool:
        rules = self._rules
        return (
            abs(now.bytes - before.bytes) > REPORTED_CHANGE * rules.split_bytes
            or abs(now.documents - before.documents) > REPORTED_CHANGE * rules.split_documents
            or (now.bytes > rules.split_bytes) != (before.bytes > rules.split_bytes)
            or (now.bytes > rules.split_bytes and bool(now.at) != bool(before.at))
            or (now.documents > rules.split_documents) != (before.documents > rules.split_documents)
            or abs(now.load_permille - before.load_permille) > REPORTED_CHANGE * 1000 * rules.split_load
            or bool(now.load_at) != bool(before.load_at)
        )


@dataclass(slots=True)
class _ShardLoad:
    """The load measurements of a shard whose CPU usage is high enough to consider a split.

    ran_ms: the time spent applying the shard's log since `since_ms`.
    lowest: the lowest fraction of a core that the shard used in any measurement interval.
    sampled: the number of sampled commands per document.
    """

    since_ms: float
    ran_ms: float = 0.0
    lowest: float = 1.0
    sampled: Counter[tuple[str, str]] = field(default_factory=Counter)


def _sample(replica: ShardReplica, sampled: Counter[tuple[str, str]]) -> None:
    """Sample commands from the last applied entry, and count them by document."""
    with contextlib.suppress(ClusterError, KeyError):  # the entry was compacted, or has no commands
        for run in replica.raft.entries(replica.applied, replica.applied, ENTRY_BYTES):
            for payload in run.payloads[:1]:
                commands = decode_entry(payload).commands if payload else []
                step = len(commands) // SAMPLED_MAX + 1
                sampled.update([(command.space, command.key) for command in commands[::step]])


class SizeCounter:
    """Incrementally scans the shards that this node leads, one at a time, to count their documents and bytes.

    A shard stays in the queue until its scan completes.
    """

    def __init__(self, rules: PlacementRules) -> None:
        self._rules = rules
        self._last: dict[ShardId, _Count] = {}
        self._waiting: dict[ShardId, ShardReplica] = {}
        self._running: _RunningCount | None = None
        self._due_ms = 0.0

    def look_at(self, replica: ShardReplica) -> None:
        """Queue a shard if enough commands have run since its last scan. It is queued now because it may be idle later."""
        last = self._last.get(replica.id)
        if last is None:
            last = self._last[replica.id] = _Count()
        needed = max(COMMANDS_MIN, last.documents * COMMANDS_SHARE)
        if replica.commands_run - last.commands >= needed:
            self._waiting[replica.id] = replica

    def forget(self, shard: ShardId) -> None:
        """Discard a shard's counts after a leader change or a split."""
        self._last.pop(shard, None)
        self._waiting.pop(shard, None)
        if self._running is not None and self._running.replica.id == shard:
            self._running = None

    def tick(self, now_ms: float) -> tuple[ShardId, SizeEstimate] | None:
        """Scan the next checkpoints if a step is due. Returns the result when a shard's scan completes."""
        if now_ms < self._due_ms or not self._waiting:
            return None

        self._due_ms = now_ms + COUNT_EVERY_MS
        if self._running is None:
            rested = next((shard for shard in self._waiting if now_ms >= self._last[shard].rest_ends_ms), None)
            if rested is None:
                return None
            self._running = _RunningCount(self._waiting[rested], now_ms)

        replica = self._running.replica
        estimate = self._running.estimate
        records = []
        with contextlib.suppress(ClusterError):  # a corrupt checkpoint is reported when it is actually needed
            records = replica.stored.read(replica.cache.generation, estimate.after, COUNT_BYTES)
        estimate.take(records)
        enough = estimate.bytes > self._rules.split_bytes or estimate.documents > self._rules.split_documents
        if not estimate.complete and not (enough and estimate.documents > 1):  # a single document cannot be split
            return None

        rest_ms = max(REST_MS, 2 * (now_ms - self._running.began_ms))
        self._last[replica.id] = _Count(replica.commands_run, estimate.documents, now_ms + rest_ms)
        del self._waiting[replica.id]
        self._running = None
        return replica.id, estimate


@dataclass(slots=True)
class _Count:
    """The result of a shard's latest size scan.

    commands: the number of commands that the shard had run at the time of the scan.
    rest_ends_ms: the earliest time for the next scan.
    """

    commands: int = 0
    documents: int = 0
    rest_ends_ms: float = 0.0


@dataclass(slots=True)
class _RunningCount:
    """A size scan of one shard that is in progress."""

    replica: ShardReplica
    began_ms: float
    estimate: SizeEstimate = field(default_factory=SizeEstimate)
