"""Intervals, rates and bounds of archiving."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ArchiveConfig:
    """every_ms: time between two objects with log entries. object_bytes: payloads or records in one object, at most.
    backlog_bytes: what a node keeps for the archive beyond what it keeps anyway.
    base_commands, base_every_ms: a shard gets a new base after so many commands, and after this time if it has changed.
    base_bytes_per_second: how fast a node reads records for bases. The default takes about a twentieth of a core.
    file_bytes_per_second: how fast large files are shipped, and come back after a restore unless somebody waits for them.
    cold_after_ms: documents that nobody used for so long leave the disks; 0 for never. cold_bytes_min: smaller records stay, as
    a stub would need as much room.
    kept_ms: the archive deletes what is older. address: of the store, the same on all nodes.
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
        """How often a node checks that the store is the same archive and has its objects: by default once a minute."""
        return min(60_000.0, max(1_000.0, 12 * self.every_ms))
