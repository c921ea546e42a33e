"""Tests that the search for erased words sees what RocksDB's own readers do not show."""

from contextlib import closing

import pytest

from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from tests.erasure.contents import contents_of


@pytest.mark.parametrize("family", [Family.META, Family.LOG, Family.BUNDLES], ids=["plain", "lz4", "zstd"])
def test_tables_give_up_their_values_and_deleted_keys_and_the_manifest_their_bounds(tmp_path, family):
    values = {b"key-%04d" % number: b"%d bottles, " % number * 30 for number in range(500)}
    batch = Batch()
    for key, value in values.items():
        batch.put(family, key, value)
    batch.delete(family, b"key-deleted")
    batch.delete_range(family, b"range-from", b"range-to")
    with closing(RocksEngine.open(tmp_path)) as engine:
        engine.write(batch)
        engine.flush()

    tables = b"".join(map(contents_of, tmp_path.glob("*.sst")))
    assert [each for each in [*values, *values.values(), b"key-deleted", b"range-from"] if each not in tables] == []
    assert b"range-to" in b"".join(map(contents_of, tmp_path.glob("MANIFEST-*")))
