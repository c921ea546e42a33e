"""Helpers for album documents with large files in a cluster with an archive."""

from __future__ import annotations

from typing import Any

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.names import FILES
from cluster.shard.files.state import HOLD_MS
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.archiving.store import Store
from tests.node.core.files.album import film, hang, opened, uploaded
from tests.node.core.world import Client, World

CLUSTER = bytes.fromhex("0123456789abcdef" * 2)
EVERY_MS = 100.0


def archived(*, uploads_kept_ms: int = HOLD_MS, **more: Any) -> tuple[World, Store, Client]:
    archive = ArchiveConfig(every_ms=EVERY_MS, **({"base_every_ms": 500.0} | more))
    config = CoreConfig(archive=archive, uploads_kept_ms=uploads_kept_ms)
    world, client = opened(core=config, cluster_id=CLUSTER)
    return world, Store(world), client


def hung(client: Client, seed: int = 1, key: str = "wall", size: int = 3 * PART_BYTES // 2) -> tuple[str, bytes]:
    """The hash and the bytes of a film in an album."""
    data = film(seed, size)
    sent = uploaded(client, key, data)
    assert hang(client, key, f"film{seed}", sent).failure is None
    return sent["hash"], data


def names(store: Store, hash: str = "") -> list[str]:
    return store.names(f"{FILES}{hash}")
