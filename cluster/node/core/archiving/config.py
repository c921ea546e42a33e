"""The intervals, rates and limits of archiving."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ArchiveConfig:
    """A node's settings for continuous backup and cold storage.

    every_ms: the interval between two uploads of new log entries.
    object_bytes: the size limit for the entries or checkpoints in one object.
    backlog_bytes: the maximum size of the log entries that a node retains only because they are not archived yet.
    base_commands, base_every_ms: a shard gets a new base after `base_commands` commands. If the shard has changed at all, it
    also gets one after `base_every_ms`.
    base_bytes_per_second: the rate at which checkpoints are read for bases. The default uses about 5% of a core.
    file_bytes_per_second: the rate limit for uploading large files. It also applies to downloading a file, unless a client is
    waiting for that file.
    cold_after_ms: the idle time after which a document is offloaded; 0 disables offloading.
    cold_bytes_min: the smallest checkpoint that is offloaded. A smaller one would save no disk space, because an offloaded
    checkpoint is replaced by a stub.
    kept_ms: the retention period of the archive.
    address: the address of the object store, which must be the same on all nodes.
    """

    every_ms: float = 5_000.0
    object_bytes: int = 4 * 1024 * 1024
    backlog_bytes: int = 1024 * 1024 * 1024
    base_commands: int = 1_000_000
    base_every_ms: float = 24 * 3600 * 1000.0
    base_bytes_per_second: int = 4 * 1024 * 1024
    file_bytes_per_second: int = 16 * 1024 * 1024
    cold_after_ms: float = 0.0
    cold_bytes_min: int = 4 * 1024
    kept_ms: float = math.inf
    address: str = ""

    @property
    def check_every_ms(self) -> float:
        """The interval between checks of the archive's id and objects: one minute by default."""
        return min(60_000.0, max(1_000.0, 12 * self.every_ms))
