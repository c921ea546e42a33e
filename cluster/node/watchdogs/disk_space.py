"""Monitors free disk space, and restricts the node's writes in stages as the disk fills up.

- Below `disk_free_bytes_min`, the node rejects commands (`cluster.node.core.clients.routes`), gives up leadership
  (`cluster.shard.placement.leaders`) and truncates its logs (`cluster.node.core.retention.log_age`). The storage engine
  reclaims the space of deleted data (`RocksEngine.reclaim`).
- Below twice the reserve, the node also rejects snapshots and proposes no commands (`DiskPressure.set_room`). It accepts
  entries only if a shard needs them, and only for a fraction of the free space at a time (`DiskPressure.take_entries`).
- Below half the reserve, the node accepts no entries with commands, and applies commands only if a client needs them.
- If a write does not fit, the storage engine writes to the disk reserve, which is enough for votes
  (`cluster.shard.storage.reserve_log`).

Free space includes the disk reserve. Reads continue at every stage. If the reserve also fills up, the node stops, and restarts
when space is available (`cluster.cli.node.process`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

from cluster.ids import NodeId
from cluster.shard.storage.rocks import MIB, RocksSettings

RESERVE_BYTES_MAX: Final = 128 * MIB
"""The maximum size of the write-ahead logs, whose contents a recovery moves to table files."""
MEMTABLE_SHARE: Final = 1 / 16
"""The maximum size of the memtables, as a fraction of the disk."""
MEMTABLE_BYTES_MIN: Final = 8 * MIB
TIDY_SHARE: Final = 5 / 4
"""Below this multiple of the reserve, the node does not reclaim space, because the writes that this requires might not fit."""
TIDY_AFTER_MS: Final = 1_000.0
"""How long space must be low before the node reclaims any. A program that is still filling the disk would use up the space that
reclaiming needs.
"""
ENTRIES_SHARE: Final = 1 / 8
"""The budget for entries between two checks of an exhausted disk, as a fraction of the free space above half the reserve.
Applying those entries later takes the same amount again.
"""
LOOK_EVERY_MS: Final = 50.0
LOOK_EVERY_BYTES: Final = MIB // 2
"""Free space is checked after `LOOK_EVERY_MS` or after this many written bytes. RocksDB preallocates several megabytes of its
log, which leaves space for in-flight writes if the node notices early that another program has filled the disk.
"""


def reserve_bytes(free_bytes_min: int) -> int:
    """Return the size of a node's disk reserve."""
    return min(RESERVE_BYTES_MAX, free_bytes_min // 4)


def engine_settings(free_bytes_min: int, disk_bytes: int, open_files_max: int) -> RocksSettings:
    """Return the storage engine settings for a disk of this size."""
    usual = RocksSettings()
    memtables = min(usual.memtable_bytes, max(MEMTABLE_BYTES_MIN, int(disk_bytes * MEMTABLE_SHARE)))
    return RocksSettings(
        reserve_bytes=reserve_bytes(free_bytes_min),
        memtable_bytes=memtables,
        wal_bytes_max=usual.wal_bytes_max * memtables // usual.memtable_bytes,
        open_files_max=open_files_max,
    )


class DiskSpace:
    """A monitor of free disk space that decides what the node may still write.

    room: measures the free space; see `RocksEngine.room`.
    free_bytes_min: the setting `disk_free_bytes_min`.
    reclaim: frees space; see `RocksEngine.reclaim`.
    scrub: called while there is enough space; see `RocksEngine.scrub`.
    refusal: why commands are being rejected, or empty.
    exhausted: why the node has stopped appending to its logs, or empty.
    entries_bytes: while `exhausted` is set, how many bytes of log entries the node may still append before it next checks the
    disk. This allowance is only for entries that shards cannot do without.
    may_tidy: whether space is low, but sufficient for the writes that are needed to free more space.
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
        """Since when space has been low, but sufficient to reclaim more."""

    def wrote(self, count: int) -> None:
        """Count written bytes toward the next check."""
        self._written += count

    def advertised_mib(self, free_mib: int | None) -> int | None:
        """Return the free space to gossip. Peers infer from it whether this node accepts commands, so the rounded value is
        clamped to agree with the node's behaviour.
        """
        if free_mib is None:
            return None
        least = self._free_bytes_min // MIB
        return min(free_mib, max(0, least - 1)) if self.refusal else max(free_mib, least)

    def is_due(self, now_ms: float) -> bool:
        """Whether enough bytes were written, or enough time has passed, for another check."""
        return self._written >= LOOK_EVERY_BYTES or now_ms - self._looked_ms > LOOK_EVERY_MS

    def look(self, now_ms: float) -> None:
        """Measure the free space, and reclaim some if it is low. If the measurement fails, keep the previous state."""
        self._looked_ms = now_ms
        self._written = 0
        with contextlib.suppress(OSError):
            room = self._room(now_ms)
            least = self._free_bytes_min
            full = (
                f"node {self._node} has only {room} bytes of free disk space; it rejects commands until {least} bytes are free"
            )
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
