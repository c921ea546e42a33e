"""Knows how much room the disk has, and what this node may still write.

    room < disk_free_bytes_min    The node refuses commands (`cluster.core.clients.routes`), and `cluster.placement.leaders`
                                  gives its leaderships to others. It cuts its logs (`cluster.core.replicas.log_retention`),
                                  and the
                                  storage engine gives back the room of what is deleted (`RocksEngine.reclaim`).
    room < 2 * the reserve        It takes no snapshots either, proposes no commands (`NodeCore.set_room`), and takes entries
    only
                                  if a shard needs them, a part of the room at a time (`NodeCore.take_entries`).
    room < the reserve / 2        It takes no commands in entries, and applies none unless a client needs that.
    a write does not fit          The storage engine writes to its reserve, which is enough for votes
                                  (`cluster.storage.reserve_log`).

The room includes the reserve. Reads go on all the time. If the reserve is full too, the node ends, and begins again when there
is room (`cluster.cli.node_process`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

from cluster.ids import NodeId
from cluster.storage.rocks import MIB, RocksSettings

RESERVE_BYTES_MAX: Final = 128 * MIB
"""As much as the write-ahead logs may take: a recovery moves what they hold to table files."""
MEMTABLE_SHARE: Final = 1 / 16
"""Memtables take at most this share of the disk."""
MEMTABLE_BYTES_MIN: Final = 8 * MIB
TIDY_SHARE: Final = 5 / 4
"""With less than so many times the reserve, nothing is written to make room: it might not fit."""
TIDY_AFTER_MS: Final = 1_000.0
"""Nor before the disk was short of room for so long. Another program that is just filling it would take what that needs."""
ENTRIES_SHARE: Final = 1 / 8
"""A node without room takes entries for this share of what it has beyond half of its reserve, until it looks again. Some looks
later, to apply them takes as much again.
"""
LOOK_EVERY_MS: Final = 50.0
LOOK_EVERY_BYTES: Final = MIB // 2
"""The disk is looked at again after this time, or after this many written bytes. RocksDB allocates some megabytes of its log
beforehand. A node that notices in time that another program has filled the disk still has them for what is on its way.
"""


def reserve_bytes(free_bytes_min: int) -> int:
    """The size of the reserve of a node."""
    return min(RESERVE_BYTES_MAX, free_bytes_min // 4)


def engine_settings(free_bytes_min: int, disk_bytes: int, open_files_max: int) -> RocksSettings:
    """The settings of the storage engine for a disk of this size."""
    usual = RocksSettings()
    memtables = min(usual.memtable_bytes, max(MEMTABLE_BYTES_MIN, int(disk_bytes * MEMTABLE_SHARE)))
    return RocksSettings(
        reserve_bytes=reserve_bytes(free_bytes_min),
        memtable_bytes=memtables,
        wal_bytes_max=usual.wal_bytes_max * memtables // usual.memtable_bytes,
        open_files_max=open_files_max,
    )


class DiskSpace:
    """What the disk has room for. room: measures it; see `RocksEngine.room`. free_bytes_min: the setting. reclaim: makes more
    of it; see `RocksEngine.reclaim`. scrub: is called while there is enough; see `RocksEngine.scrub`.

    refusal: why commands are refused now; empty while there is room. exhausted: why nothing is logged any more, else empty.
    entries_bytes: how much is logged then nevertheless, before the next look, because shards need it. may_tidy: whether there
    is too little room, but enough to write what makes more.
    """

    def __init__(
        self,
        node: NodeId,
        room: Callable[[float], int],
        free_bytes_min: int,
        reclaim: Callable[[float], None] = lambda now_ms: None,
        scrub: Callable[[float], None] = lambda now_ms: None,
    ) -> None:
        self._node = node
        self._room = room
        self._free_bytes_min = free_bytes_min
        self._reclaim = reclaim
        self._scrub = scrub
        self._looked_ms = float("-inf")
        self._written = 0
        self.refusal = ""
        self.exhausted = ""
        self.entries_bytes = 0
        self.may_tidy = False
        self._short_ms: float | None = None
        """Since when there is too little room, but enough to make more."""

    def wrote(self, count: int) -> None:
        """Count bytes that were written."""
        self._written += count

    def told_mib(self, free_mib: int | None) -> int | None:
        """What other nodes are told of a measured figure. They judge by it whether this node takes commands, so a rounded one
        may not contradict what it does.
        """
        if free_mib is None:
            return None
        least = self._free_bytes_min // MIB
        return min(free_mib, max(0, least - 1)) if self.refusal else max(free_mib, least)

    def is_due(self, now_ms: float) -> bool:
        """Whether so much was written, or so much time has passed, that the disk must be looked at again."""
        return self._written >= LOOK_EVERY_BYTES or now_ms - self._looked_ms > LOOK_EVERY_MS

    def look(self, now_ms: float) -> None:
        """Measure the room, and make more if it is too little. If the disk does not tell, everything is as before."""
        self._looked_ms, self._written = now_ms, 0
        with contextlib.suppress(OSError):
            room, least = self._room(now_ms), self._free_bytes_min
            full = f"node {self._node} has {room} bytes of disk left; it takes commands again above {least}"
            self.refusal = full if room < least else ""
            reserve = reserve_bytes(least)
            self.exhausted = full if room < 2 * reserve else ""
            self.entries_bytes = int(ENTRIES_SHARE * max(0, room - reserve // 2))
            if not TIDY_SHARE * reserve <= room < least:
                self._short_ms = None
            elif self._short_ms is None:
                self._short_ms = now_ms
            self.may_tidy = self._short_ms is not None and now_ms - self._short_ms >= TIDY_AFTER_MS
        if self.may_tidy:
            self._reclaim(now_ms)
        elif not self.refusal:
            self._scrub(now_ms)
