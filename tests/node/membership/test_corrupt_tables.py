"""Tests for a corrupt block in a table file.

The store still opens, so the node must avoid crashing at that block on every start.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from cluster.errors import StorageDamaged
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership.data_directory import CORRUPT_FILE, DAMAGED, STORE
from cluster.node.node import Node
from cluster.shard.map.map import bootstrap
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.storage.bundles import note_named
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import boot, configured


async def with_damaged_table(path: Path, family: Family, nodes: int) -> NodeConfig:
    """The first of so many nodes. One bit is wrong in a table file of this family."""
    ports = choose_ports(nodes, 3)
    listed = tuple(InitialNode(NodeId(f"n{number}"), "127.0.0.1", *each) for number, each in enumerate(ports, 1))
    config = configured(path, "n1", ports[0], initial_nodes=listed, replication_factor=3 if nodes == 3 else 1)
    await boot(config)
    engine, batch = RocksEngine.open(path / STORE), Batch()
    for number in range(2_000):
        name = hashlib.sha256(b"%d" % number).digest()
        if family is Family.BUNDLES:
            note_named(batch, name)
        else:
            batch.put(family, b"\xff" + name, name)
    engine.write(batch)
    engine.flush()
    engine.close()
    table = max((path / STORE).glob("*.sst"), key=lambda file: file.stat().st_size)
    data = bytearray(table.read_bytes())
    data[len(data) // 2] ^= 1
    table.write_bytes(data)
    return config


async def begins_blank(config: NodeConfig) -> bool:
    await boot(config)
    engine = RocksEngine.open(Path(config.data_dir) / STORE)
    blank = node_metadata.is_blank(engine)
    engine.close()
    return blank


@pytest.mark.parametrize("nodes", [3, 1])
async def test_a_store_that_fails_a_start_is_replaced_at_the_next_if_others_have_copies(tmp_path: Path, nodes: int) -> None:
    config = await with_damaged_table(tmp_path / "d", Family.BUNDLES, nodes)
    node = Node(config)
    with pytest.raises(StorageDamaged):
        await node.start()
    node.storage.engine.close()
    assert await begins_blank(config) == (tmp_path / "d" / DAMAGED).exists() == (nodes == 3)
    notes = [tmp_path / "d" / store / CORRUPT_FILE for store in (STORE, DAMAGED)]
    assert not any(note.exists() for note in notes), "it counts for one start, also if somebody moves the store back"


@pytest.mark.slow
async def test_a_store_whose_compaction_meets_damage_is_replaced_at_the_next_start(tmp_path: Path) -> None:
    """RocksDB takes no write after that. It tries the same compaction when it is opened again."""
    config = await with_damaged_table(tmp_path / "d", Family.HISTORY, 3)
    node = Node(config)
    await node.start()
    batch = Batch()
    batch.delete_range(Family.HISTORY, b"\xff", b"\xff\xff")  # as when the replica is replaced
    node.storage.engine.write(batch)
    node.storage.engine._compact(Family.HISTORY, [(b"\xff", b"\xff\xff")])
    node.core.replica_set.save_records(None)
    node.loop.wake()
    with pytest.raises(StorageDamaged):
        await asyncio.wait_for(node.wait(), 20)
    with suppress(StorageDamaged):
        await node.stop()
    with suppress(StorageDamaged):
        node.storage.engine.close()
    gc.enable()
    assert await begins_blank(config)


@pytest.mark.slow
@pytest.mark.parametrize("copies", [3, 1])
async def test_a_store_with_the_only_copy_of_a_shard_stays(tmp_path: Path, copies: int) -> None:
    """So it is with one replica for each shard, and for a while after a recovery or a restore."""
    config = await with_damaged_table(tmp_path / "d", Family.BUNDLES, 3)
    shard_map = bootstrap([each.node_id for each in config.initial_nodes], 3, copies)
    engine = RocksEngine.open(tmp_path / "d" / STORE)
    node_metadata.keep_directory(engine, msgspec.msgpack.encode(ClusterMetadata(1, shard_map.state)))
    engine.close()
    node = Node(config)
    with pytest.raises(StorageDamaged):
        await node.start()
    node.storage.engine.close()
    assert await begins_blank(config) == (tmp_path / "d" / DAMAGED).exists() == (copies == 3)
    assert not (tmp_path / "d" / STORE / CORRUPT_FILE).exists()
