"""Measures how large and how busy the shards are that this node leads. The placement controller splits those that are too large
or too busy.

Size: the records of a shard are counted again when enough commands ran since the last count to change it noticeably. The count
stops as soon as it is above the limits of the placement rules. So an idle shard costs nothing, a small shard costs little, and
only a part of a very large shard is read.

Load: the share of a core that a shard's commands take. A split can move this work to a leader on another node. Where to split a
busy shard is estimated from samples of its commands: one log entry every few seconds, and only while the shard is busy.

Invariant: one shard is counted at a time, COUNT_BYTES every COUNT_EVERY_MS, and each shard for at most a third of the time.
What is reported about a shard changes only when the shard changed a lot.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import ClusterError
from cluster.ids import ShardId
from cluster.placement.rules import PlacementRules
from cluster.router import Router
from cluster.shard.messages.placement import Weight
from cluster.shard.model.entries import decode_entry
from cluster.shard.replica import ShardReplica
from cluster.shard.size_estimate import SizeEstimate
from cluster.shardmap.hashing import key_hash
from cluster.shardmap.split import find_split_point

COUNT_BYTES = 128 * 1024
"""Records read at a time. This takes a millisecond or two."""

COUNT_EVERY_MS = 250.0

COMMANDS_MIN = 64
COMMANDS_SHARE = 1 / 8
"""A shard is counted again after this many commands per document, and at least COMMANDS_MIN."""

REST_MS = 60_000.0
"""Shortest time between two counts of a shard. It is longer if the last count took more than half of this."""

WINDOW_MS = 5_000.0
"""Load is measured over windows of this length."""

BUSY_SHARE = 1 / 4
"""A shard is busy once its load is above this share of the load that is too much."""

CALM_SHARE = 0.8
"""A busy shard stays busy until its load is below this share of the load that made it busy."""

SAMPLED_MAX = 64
"""Commands sampled from one entry, about."""

ENTRY_BYTES = 1 << 20

SMALLER_PART_MIN = 0.25
"""A busy shard is not split if the smaller part would have less than this share of its load: that would not help."""

REPORTED_CHANGE = 1 / 8
"""A change is reported if it is larger than this share of the limit in the placement rules."""


class LoadMeter:
    """Measures the shards of one node. changed: called when a shard has something new to report."""

    def __init__(self, router: Router, rules: PlacementRules, changed: Callable[[ShardId], None]) -> None:
        self._router = router
        self._rules = rules
        self._changed = changed
        self._sizes = SizeCounter(rules)
        self._ran_ms: dict[ShardId, float] = {}
        """How long each shard's commands ran in the present window."""
        self._busy: dict[ShardId, _Busy] = {}
        self._intervals: dict[ShardId, tuple[int, int]] = {}
        """The key hashes that each measured shard owns. After a split, the shard is measured anew."""
        self._reported: dict[ShardId, Weight] = {}
        self._window_began_ms = 0.0

    def weight(self, shard: ShardId) -> Weight | None:
        """What to report about a shard; None if it is neither large nor busy."""
        return self._reported.get(shard)

    def ran(self, shard: ShardId, for_ms: float) -> None:
        """Commands of a shard were applied."""
        self._ran_ms[shard] = self._ran_ms.get(shard, 0.0) + for_ms

    def look_at(self, replica: ShardReplica) -> None:
        """Start, go on, or stop measuring a shard. Called at the housekeeping of each shard that did something."""
        owned = self._router.map.get(replica.id)
        interval = (owned.start, owned.end) if owned is not None and replica.serves else (0, 0)
        if self._intervals.get(replica.id, interval) != interval or interval == (0, 0):
            self.forget(replica.id)
        if interval != (0, 0):
            self._intervals[replica.id] = interval
            self._sizes.look_at(replica)

    def forget(self, shard: ShardId) -> None:
        """The shard has another leader, or was split: drop what was measured."""
        self._sizes.forget(shard)
        self._busy.pop(shard, None)
        self._intervals.pop(shard, None)
        if self._reported.pop(shard, None) is not None:
            self._changed(shard)

    def tick(self, replicas: dict[ShardId, ShardReplica], now_ms: float) -> None:
        """Count the next records, and measure load at the end of each window. Called every turn."""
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
        """ran: how long each shard's commands ran in the window that ends now."""
        window_ms = now_ms - self._window_began_ms
        busy_from = BUSY_SHARE * self._rules.split_load
        for shard in list(self._busy):
            if shard not in self._intervals or ran.get(shard, 0.0) < CALM_SHARE * busy_from * window_ms:
                del self._busy[shard]
                if shard in self._reported:
                    self._report(shard, replace(self._reported[shard], load_permille=0, load_at=0, hottest=""))
        for shard, ran_ms in ran.items():
            if shard not in self._busy and busy_from and ran_ms >= busy_from * window_ms and shard in self._intervals:
                self._busy[shard] = _Busy(self._window_began_ms)
            busy = self._busy.get(shard)
            if busy is not None and shard in replicas:
                busy.ran_ms += ran_ms
                busy.lowest = min(busy.lowest, ran_ms / window_ms)
                _sample(replicas[shard], busy.sampled)
                if now_ms - busy.since_ms >= self._rules.split_load_after_ms:
                    self._report_load(shard, busy, now_ms)
                    self._busy[shard] = _Busy(now_ms)

    def _report_load(self, shard: ShardId, busy: _Busy, now_ms: float) -> None:
        start, end = self._intervals[shard]
        load = min(busy.ran_ms / (now_ms - busy.since_ms), 2 * busy.lowest)  # a short peak must not count for minutes
        at = 0
        hottest = ""
        if busy.sampled and end - start > 1:
            middle = find_split_point([(key_hash(*name), count) for name, count in busy.sampled.items()], start, end)
            at = middle.at if middle.smaller >= SMALLER_PART_MIN else 0
            hottest = "/".join(busy.sampled.most_common(1)[0][0])
        self._report(shard, replace(self._before(shard), load_permille=round(1000 * load), load_at=at, hottest=hottest))

    # -- reports -----------------------------------------------------------------------------------------------------

    def _before(self, shard: ShardId) -> Weight:
        """What was last reported about a measured shard."""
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
class _Busy:
    """What was measured of a busy shard.

    ran_ms: how long its commands ran since `since_ms`. lowest: the smallest share of a core that they took in any window.
    sampled: number of sampled commands per document.
    """

    since_ms: float
    ran_ms: float = 0.0
    lowest: float = 1.0
    sampled: Counter[tuple[str, str]] = field(default_factory=Counter)


def _sample(replica: ShardReplica, sampled: Counter[tuple[str, str]]) -> None:
    """Count the documents of some commands in the entry that was applied last."""
    with contextlib.suppress(ClusterError, KeyError):  # the entry was compacted away, or has no commands
        for run in replica.raft.entries(replica.applied, replica.applied, ENTRY_BYTES):
            for payload in run.payloads[:1]:
                commands = decode_entry(payload).commands if payload else []
                step = len(commands) // SAMPLED_MAX + 1
                sampled.update([(command.space, command.key) for command in commands[::step]])


class SizeCounter:
    """Counts the documents and bytes of the shards of one node, one shard after the other. Each stays queued meanwhile."""

    def __init__(self, rules: PlacementRules) -> None:
        self._rules = rules
        self._last: dict[ShardId, _Count] = {}
        self._waiting: dict[ShardId, ShardReplica] = {}
        self._running: _RunningCount | None = None
        self._due_ms = 0.0

    def look_at(self, replica: ShardReplica) -> None:
        """Queue a shard if enough commands ran since it was last counted. It may be idle when its rest ends."""
        last = self._last.get(replica.id)
        if last is None:
            last = self._last[replica.id] = _Count()
        needed = max(COMMANDS_MIN, last.documents * COMMANDS_SHARE)
        if replica.commands_run - last.commands >= needed:
            self._waiting[replica.id] = replica

    def forget(self, shard: ShardId) -> None:
        """The shard has another leader, or was split: its counts are void."""
        self._last.pop(shard, None)
        self._waiting.pop(shard, None)
        if self._running is not None and self._running.replica.id == shard:
            self._running = None

    def tick(self, now_ms: float) -> tuple[ShardId, SizeEstimate] | None:
        """Count the next records, if it is time. Returns the result when a shard's count is finished."""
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
        with contextlib.suppress(ClusterError):  # whatever needs an unreadable record will report it
            records = replica.stored.read(replica.cache.generation, estimate.after, COUNT_BYTES)
        estimate.take(records)
        enough = estimate.bytes > self._rules.split_bytes or estimate.documents > self._rules.split_documents
        if not estimate.complete and not (enough and estimate.documents > 1):  # one document has no middle
            return None
        rest_ms = max(REST_MS, 2 * (now_ms - self._running.began_ms))
        self._last[replica.id] = _Count(replica.commands_run, estimate.documents, now_ms + rest_ms)
        del self._waiting[replica.id]
        self._running = None
        return replica.id, estimate


@dataclass(slots=True)
class _Count:
    """A shard's last count. commands: how many had run by then. The shard is not counted again before `rest_ends_ms`."""

    commands: int = 0
    documents: int = 0
    rest_ends_ms: float = 0.0


@dataclass(slots=True)
class _RunningCount:
    replica: ShardReplica
    began_ms: float
    estimate: SizeEstimate = field(default_factory=SizeEstimate)
