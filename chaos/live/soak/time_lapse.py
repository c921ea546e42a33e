"""Makes nodes reach within minutes the steady state that normally takes days.

Retention periods cannot be configured below a day, the storage engine's caches take hours to fill, and the allocator's free
pages are released in large steps. Until then, a healthy node grows just like one that leaks. Shorter periods are unsafe in
production, so they are not settings: a hook applies them in the nodes' processes.
"""

from __future__ import annotations

from functools import partial
from typing import Final
from unittest.mock import patch

from cluster.node.assembly import core
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history
from cluster.node.watchdogs import disk_space, gc_schedule
from cluster.shard.storage import rocks
from cluster.shard.storage.rocks import MIB, RocksSettings

KEPT_MS: Final = 30_000


def apply() -> None:
    """Patch this process. Raises AttributeError if a patched name no longer exists."""
    short = dict.fromkeys(("history_ms", "tombstones_kept_ms", "log_kept_ms", "uploads_kept_ms"), KEPT_MS)
    small = partial(RocksSettings, block_cache_bytes=MIB, memtable_bytes=16 * MIB, wal_bytes_max=16 * MIB)
    patch.object(core, "CoreConfig", lambda *given, **named: CoreConfig(*given, **named | short)).start()
    patch.object(disk_space, "RocksSettings", small).start()
    patch.object(gc_schedule, "RELEASED_EVERY_BYTES", MIB)
    patch.object(history, "EVERY_MS", KEPT_MS).start()
    patch.object(rocks, "SHRINK_PAUSE_MS", KEPT_MS).start()
