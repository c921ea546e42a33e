"""Tests that indexes survive a restart only if the previous boot has maintained them."""

import pytest

from cluster.ids import ShardId
from cluster.shard.indexes import validity
from cluster.shard.indexes.store import IndexStore
from cluster.shard.indexes.validity import claim_indexes
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import Disk


@pytest.mark.parametrize(
    ("boot", "changed", "is_dropped"), [(6, "", False), (7, "", True), (6, "INDEX_FORMAT", True), (6, "TERMS_VERSION", True)]
)
def test_all_indexes_are_dropped_after_a_boot_that_ignored_them_or_a_change_of_format(boot, changed, is_dropped, monkeypatch):
    engine = MemoryEngine()
    assert not claim_indexes(engine, 5)
    stores = [IndexStore(*CheckpointStore(engine, ShardId(shard)).indexes(at)) for shard in (1, 2) for at in (0, 1)]
    batch = Batch()
    for store in stores:
        store.put(batch, b"name", b"value")
    engine.write(batch)

    if changed:
        monkeypatch.setattr(validity, changed, 999)
    assert claim_indexes(engine, boot) == is_dropped
    assert [store.get(b"name") for store in stores] == [b"" if is_dropped else b"value"] * 4
    assert not claim_indexes(engine, boot + 1)


def test_dropping_the_indexes_keeps_the_list_of_pending_work():
    disk = Disk("a")
    with disk.batch() as batch:
        disk.cache.name_files(disk.live("a"), {"f" * 64: 9}, batch)
        index = IndexStore(*CheckpointStore(disk.engine, SHARD).indexes(0))
        index.put(batch, b"name", b"value")
    validity.drop_indexes(disk.engine)
    assert (index.get(b"name"), disk.stored.names_file("f" * 64)) == (b"", True)
