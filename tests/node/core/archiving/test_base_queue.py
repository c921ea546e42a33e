"""Tests for the order in which shards get base backups, and for the cost of scheduling many of them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.ids import LogIndex, ShardId
from cluster.node.core.archiving.base_queue import BaseQueue
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.clocks import Clocks
from cluster.shard.archive_progress import ArchiveProgress, Backlog, LogHold

DAY_MS = 86_400_000
NOW_MS = 10 * DAY_MS


class Shards:
    """Replicas that lead, as far as the queue looks at them. Wall clock and monotonic clock show the same."""

    def __init__(self) -> None:
        self.replicas: dict = {}
        self.queue = BaseQueue(Clocks(), ArchiveConfig(base_commands=1_000, base_every_ms=DAY_MS))

    def add(
        self, shard: int, *, base: int = 0, based_ms: int = NOW_MS, applied: int = 100, commands: int = 0, in_use: bool = False
    ):  # type: ignore[no-untyped-def]
        archived = ArchiveProgress(0, LogIndex(applied), LogIndex(base), based_ms)
        replica = SimpleNamespace(id=ShardId(shard), serves=True, applied=applied, commands_run=commands)
        replica.cache, replica.archive = [shard] * in_use, LogHold(archived, Backlog())
        replica.time_at = lambda now_ms, wall_ms: wall_ms
        self.replicas[shard] = replica
        self.queue.look_at(replica, NOW_MS)
        return replica

    def take(self, now_ms: float = NOW_MS) -> int | None:
        found = self.queue.take(self.replicas, now_ms, lambda: False)
        return None if found is None else found.id


def test_shards_without_a_base_come_first_and_active_ones_first_among_them() -> None:
    shards = Shards()
    shards.add(1, base=50, based_ms=NOW_MS - DAY_MS)
    shards.add(2, base=50, commands=1_000)
    shards.add(3)
    shards.add(4, in_use=True)
    assert [shards.take() for _ in range(5)] == [4, 3, 1, 2, None]


def test_a_shard_that_comes_into_use_overtakes_the_others() -> None:
    shards = Shards()
    first, second = shards.add(1), shards.add(2)
    second.cache.append("a document")
    shards.queue.look_at(second, NOW_MS)
    assert [shards.take() for _ in range(3)] == [second.id, first.id, None]


def test_a_shard_is_due_a_day_after_its_base_if_it_has_changed() -> None:
    shards = Shards()
    shards.add(1, base=100, applied=100)
    assert shards.queue.deadline_ms == float("inf")
    changed = shards.add(2, base=50)
    assert shards.queue.deadline_ms == NOW_MS + DAY_MS
    assert shards.take() is None
    changed.archive.archived = ArchiveProgress(0, LogIndex(100), LogIndex(90), NOW_MS + 5)
    assert shards.take(NOW_MS + DAY_MS) is None, "another node has written one meanwhile"
    assert shards.take(NOW_MS + DAY_MS + 5) == 2


def test_a_base_started_with_clocks_far_ahead_does_not_delay_the_next() -> None:
    shards = Shards()
    shards.add(1, base=50, based_ms=NOW_MS + 365 * DAY_MS)
    assert shards.take() == 1


def test_a_busy_shard_does_not_keep_others_waiting() -> None:
    """It needs a new base as soon as it has one. Shard 2 became due a little later than its second."""
    shards = Shards()
    busy = shards.add(1, base=50, commands=1_000)
    shards.add(2, base=50, based_ms=NOW_MS - DAY_MS + 5)
    taken = []
    for now_ms in range(NOW_MS, NOW_MS + 40, 10):
        taken.append(shards.take(now_ms))
        shards.queue.look_at(busy, now_ms + 1)
    assert taken == [1, 1, 2, 1]


def test_a_postponed_shard_waits() -> None:
    shards = Shards()
    shards.add(1)
    late = shards.replicas[shards.take()]
    shards.queue.postpone(late, NOW_MS, 500)
    assert shards.take(NOW_MS + 499) is None
    assert shards.take(NOW_MS + 500) == 1
    shards.queue.look_at(late, NOW_MS + 501)
    assert shards.take(NOW_MS + 501) == 1


@pytest.mark.slow
def test_thousands_of_shards_that_lost_leadership_are_dropped_in_slices() -> None:
    shards = Shards()
    for shard in range(16_384):
        shards.add(shard).serves = False
    shards.add(20_000, base=50, commands=1_000)
    looks = 0

    def expired() -> bool:
        nonlocal looks
        looks += 1
        return looks % 1_000 == 0

    slices = 1
    while shards.queue.take(shards.replicas, NOW_MS, expired) is None:
        slices += 1
    assert slices == 17
