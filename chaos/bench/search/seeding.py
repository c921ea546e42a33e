"""Fills a cluster with notes by copying one real checkpoint into its stopped nodes. The copies have no history."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec

from chaos.bench.search.corpus import Note
from chaos.live.processes import WITHIN_S, LiveCluster
from cluster.documents import canonical_json
from cluster.errors import Overloaded
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.shard.indexes.validity import drop_indexes
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import decode_record
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.rocks import RocksEngine

SPACE: Final = "wiki"
SOURCE: Final = Path(__file__).with_name("wiki.py")
BATCH_NOTES: Final = 1_000


async def seed(live: LiveCluster, notes: Iterator[Note]) -> None:
    """Store the notes in a new cluster whose nodes each have every shard, and leave the nodes stopped."""
    first = next(notes)
    await live.deploy(SPACE, SOURCE)
    async with live.client() as client:
        await client.create(SPACE, first.title, first._asdict())
    await live.converged(SPACE, first.title, 1)
    await asyncio.gather(*(live.ask(node, "Checkpoint") for node in live.nodes))
    shards = [each for each in (await live.ask(live.nodes[0], "ListShards")).shards if each.shard_id != SYSTEM_SHARD]

    def shard_of(document: DocumentId) -> ShardId:
        hashed = key_hash(*document)
        return next(ShardId(each.shard_id) for each in shards if each.hash_begin <= hashed < each.hash_end)

    await asyncio.to_thread(live.local.stop_all)
    with ExitStack() as stack:
        engines = [stack.enter_context(closing(RocksEngine.open(path))) for path in _store_paths(live)]
        _copy_checkpoint(engines, shard_of, DocumentId(SPACE, first.title), notes)
        for engine in engines:
            drop_indexes(engine)  # they lack the copies
            engine.sync()
            engine.flush()


def measure_disk(live: LiveCluster) -> int:
    """Flush the store of one stopped node, and return the bytes of its table files."""
    path = _store_paths(live)[0]
    with closing(RocksEngine.open(path)) as engine:
        engine.flush()
    return sum(file.stat().st_size for file in path.rglob("*.sst"))


def _store_paths(live: LiveCluster) -> list[Path]:
    return [live.local.data_path(node) / "store" for node in live.nodes]


def _copy_checkpoint(
    engines: list[RocksEngine], shard_of: Callable[[DocumentId], ShardId], first: DocumentId, notes: Iterator[Note]
) -> None:
    store = CheckpointStore(engines[0], shard_of(first))
    body = store.get(store.generation, first)
    assert body is not None, "every node has written the checkpoint"
    original = decode_record(body)
    state = msgspec.msgpack.decode(original.state)

    while some := list(islice(notes, BATCH_NOTES)):
        batch = Batch()
        for note in some:
            copy = msgspec.structs.replace(
                original,
                applied_through=1,  # the logs of other shards may be shorter than the original's
                state=msgspec.msgpack.encode(state | note._asdict()),
                shown=canonical_json.encode({"entry": note._asdict() | {"length": len(note.text)}}),
            )
            document = DocumentId(SPACE, note.title)
            store.beside(shard_of(document)).put(batch, store.generation, document, msgspec.msgpack.encode(copy))
        for engine in engines:
            _write_patiently(engine, batch)


def _write_patiently(engine: RocksEngine, batch: Batch) -> None:
    """Write a batch, waiting while RocksDB stalls writes for a flush or a compaction."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        try:
            return engine.write(batch)
        except Overloaded:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
