"""A measurement of the disk space that idle documents occupy: `python -m tests.node.core.archiving.idle_disk_usage`.

Three nodes in this process store documents of 20 KiB, each written by one command. The archive is in memory, and days are
scaled down to seconds.
"""

from __future__ import annotations

import base64
import random
from pathlib import Path

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.storage.engine import Family
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.archiving.store import SMALL, Store
from tests.node.core.world import World

DOCUMENTS = 500
RANDOM_BYTES = 15 * 1024
"""In base64 they are 20 KiB."""


def measure() -> None:
    """Print how many bytes of keys and values one node has in the end, for each document and family."""
    archive = ArchiveConfig(every_ms=100, base_every_ms=1_000, cold_after_ms=3_000, base_bytes_per_second=1 << 30)
    core = CoreConfig(history_ms=2_000, archive=archive)
    world = World(shards=1, core=core, compaction=SMALL, loader=lambda node: AnyLoader())
    client, store, source = world.start(), Store(world), random.Random(1)
    code = bundle.from_path(Path(cluster.examples.__file__).parent / "counter.py").encode()
    world.tell_system("deploy", {"space": "counter", "bundle": base64.b64encode(code).decode()})
    for number in range(DOCUMENTS):
        key, value = f"customer-{number:06}", base64.b64encode(source.randbytes(RANDOM_BYTES)).decode()
        assert client.insist(Kind.CREATE, key, space="counter").failure is None
        assert client.insist(Kind.SEND, key, "put", {"value": value}, space="counter").failure is None
        store.run(10)
    store.run(30_000)
    print(sizes(world))


def sizes(world: World) -> dict[str, int]:
    """Bytes for each document."""
    engine, found = next(iter(world.nodes.values())).engine, {}
    for family in (Family.RECORDS, Family.HISTORY, Family.WAITS):
        pairs = [pair for pair in engine.scan(family, b"", b"\xff" * 64) if b"customer-" in pair[0]]
        found[family.value] = round(sum(len(key) + len(value) for key, value in pairs) / DOCUMENTS)
    return found


if __name__ == "__main__":
    ClusterMetadata.upgraded = True  # type: ignore[misc, assignment]
    history.EVERY_MS = 1_000.0  # type: ignore[misc]
    measure()
