"""A measurement of a document's disk and memory usage, for docs/sizes.md: `python -m tests.end_to_end.sizes`.

One node stores documents with text from the manual, each written by one message. Disk usage is the size of the table files
after a compaction, per document. Memory usage is the growth of the process when all documents are read after a restart.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
from rocksdict import Rdict

from chaos.live.processes import LiveCluster
from cluster.client import Client
from cluster.documents.deploy.bundle import from_source
from cluster.shard.storage.engine import Family

SOURCE = """
from cluster import Command, Document, anyone, field, on


class Note(Document, on_missing="create"):
    gate = anyone
    text: str = field.public("")
    parts: list[str] = field.public()

    @on.message
    def write(self, ctx: Command, text: str = "", parts: list[str] | None = None) -> None:
        self.text, self.parts = text, parts or []
"""
MANUAL = " ".join(path.read_text() for path in sorted((Path(__file__).parents[2] / "docs").rglob("*.md")))
PART = 50
AT_ONCE = 100
KINDS = {
    "nothing": (10_000, 0, False),
    "100 characters": (10_000, 100, False),
    "1,000 characters": (10_000, 1_000, False),
    "1,000 characters in 20 texts": (10_000, 1_000, True),
    "10,000 characters": (3_000, 10_000, False),
}
"""Their number, their size, and whether it is divided."""


def messages(count: int, size: int, divided: bool) -> Iterator[tuple[str, dict[str, Any]]]:
    """The key of each document, and what is written to it."""
    source = random.Random(1)
    for number in range(count):
        at = source.randrange(len(MANUAL) - size)
        text = MANUAL[at : at + size]
        parts = [text[start : start + PART] for start in range(0, size, PART)]
        yield f"document-{number:06}", {"parts": parts} if divided else {"text": text}


async def each(calls: Iterator[Callable[[], Awaitable[object]]]) -> None:
    """Make all calls, some at a time."""

    async def some() -> None:
        for call in calls:
            await call()

    await asyncio.gather(*(some() for _ in range(AT_ONCE)))


async def measure(folder: Path, kind: tuple[int, int, bool]) -> dict[str, int]:
    """Bytes for each document."""
    count = kind[0]
    async with LiveCluster(folder, 1, shards=1) as live:
        await live.deploy_bundle("note", from_source(SOURCE, name="note").encode())
        async with live.client() as client:
            await each(writing(client, key, sent) for key, sent in messages(*kind))
        await live.stop(live.nodes[0])
        live.start_all()
        await live.healthy()
        process = psutil.Process(live.nodes[0].pid)
        async with live.client() as client:
            before = process.memory_info().rss
            await each(reading(client, key) for key, _ in messages(*kind))
            found = {"memory": (process.memory_info().rss - before) // count}
        store = live.local.data_path(live.nodes[0]) / "store"
    database = Rdict(str(store))
    for family in (Family.RECORDS, Family.HISTORY):
        tables = database.get_column_family(family.value)
        tables.flush()
        tables.compact_range(None, None)
        found[family.value] = int(tables.property_int_value("rocksdb.total-sst-files-size") or 0) // count
    database.close()
    return found


def writing(client: Client, key: str, sent: dict[str, Any]) -> Callable[[], Awaitable[object]]:
    return lambda: client.send("note", key, "write", sent)


def reading(client: Client, key: str) -> Callable[[], Awaitable[object]]:
    return lambda: client.read("note", key)


if __name__ == "__main__":
    for name, kind in KINDS.items():
        with tempfile.TemporaryDirectory() as folder:
            print(name, asyncio.run(measure(Path(folder) / "cluster", kind)), flush=True)
