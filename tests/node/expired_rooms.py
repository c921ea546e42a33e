"""Measures a real node's memory and disk while waves of rooms are created, expire and are purged.

    python -m tests.node.expired_rooms [ROOMS [WAVES]]

Retention periods cannot be configured below a day, so a `sitecustomize` module shortens them in the node's process, together
with the interval of compaction.
"""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from chaos.checkers.endings import SPACE
from chaos.live.processes import LiveCluster, deploy_to, until
from chaos.sim.endings import SOURCE
from cluster.client import Client
from cluster.documents.deploy.bundle import from_path
from cluster.errors import UnknownDocument

AT_ONCE = 200
KEPT_S = 2
SHRINK_S = 15
SHORTENED = f"""
from cluster.node.core.config import CoreConfig
from cluster.node.assembly import core
from cluster.shard.storage import rocks

short = dict.fromkeys(("history_ms", "tombstones_kept_ms", "log_kept_ms"), {KEPT_S * 1000})
core.CoreConfig = lambda *given, **named: CoreConfig(*given, **named | short)
rocks.SHRINK_PAUSE_MS = {SHRINK_S * 1000}
"""


def report(cluster: LiveCluster, folder: Path, moment: str) -> None:
    """Print the sizes in MiB. The disk reserve is left out, because its size is fixed."""
    sizes = dict.fromkeys((".log", ".sst", ""), 0.0)
    for path in next(folder.rglob("CURRENT")).parent.iterdir():
        if path.suffix == ".wal":  # a hard link to a log
            continue
        with suppress(FileNotFoundError):
            sizes[path.suffix if path.suffix in sizes else ""] += 0 if path.name == "RESERVE" else path.stat().st_size / 2**20
    resident = cluster.process(cluster.nodes[0]).memory_info().rss / 2**20
    parts = f"write-ahead log {sizes['.log']:.1f}, tables {sizes['.sst']:.1f}"
    print(f"{moment:16} RSS {resident:6.1f}   disk {sum(sizes.values()):6.1f} ({parts})", flush=True)


async def play(client: Client, key: str) -> None:
    await client.create(SPACE, key)
    async with client.watch(SPACE, key) as watch:
        await anext(watch)
        await client.send(SPACE, key, "cheer")


async def await_purge(client: Client, last: str) -> None:
    async def is_purged() -> bool:
        try:
            await client.read(SPACE, last)
        except UnknownDocument:
            return True
        return False

    await until(is_purged, f"the purge of {last}")
    await asyncio.sleep(4 * KEPT_S + SHRINK_S)  # other shards purge, logs are truncated, and the engine shrinks
    assert [key async for key, _ in client.list(SPACE)] == []
    assert (await client.aggregate(SPACE, "Parties")).documents == 0


async def measure(folder: Path, rooms: int = 10_000, waves: int = 3) -> None:
    (folder / "sitecustomize.py").write_text(SHORTENED)
    os.environ["PYTHONPATH"] = os.pathsep.join([str(folder), *sys.path])
    async with LiveCluster(folder / "cluster", 1) as cluster:
        await deploy_to([cluster.place(cluster.nodes[0])], cluster.client(), SPACE, from_path(SOURCE).encode())
        report(cluster, folder, "before")
        for wave in range(1, waves + 1):
            keys = [f"room{wave}-{number}" for number in range(rooms)]
            async with cluster.client() as client:
                for start in range(0, rooms, AT_ONCE):
                    await asyncio.gather(*(play(client, key) for key in keys[start : start + AT_ONCE]))
                alive = (await client.aggregate(SPACE, "Parties")).documents
                report(cluster, folder, f"{alive} rooms")
                await await_purge(client, keys[-1])
            report(cluster, folder, f"after wave {wave}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(measure(Path(directory), *map(int, sys.argv[1:])))
