"""Tests that deleted keys and values leave every file of a store that stays open."""

import time
from contextlib import closing

import pytest

from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from tests.erasure.search import check_absent, check_present
from tests.erasure.words import Word
from tests.seeds import chance


def store(engine, family, key, value):
    batch = Batch()
    batch.delete(family, key) if value is None else batch.put(family, key, value)
    engine.write(batch)
    engine.flush()


def test_a_deleted_key_leaves_the_manifest_of_an_idle_store_and_never_enters_its_log(tmp_path):
    word = Word.draw(chance(), "key")
    key = word.text.encode()
    with closing(RocksEngine.open(tmp_path)) as engine:
        store(engine, Family.RECORDS, key, b"value")
        check_present(tmp_path, "MANIFEST-*", [word])
        store(engine, Family.RECORDS, key, None)
        engine.scrub_now(Family.RECORDS, key, key)
        engine.begin_flush()
        engine.flush()
        engine.room(0)
        check_absent(tmp_path, [word])


def test_a_scrub_drops_a_deleted_key_whose_value_never_reached_a_table(tmp_path):
    word = Word.draw(chance(), "hash of a file")
    with closing(RocksEngine.open(tmp_path)) as engine:
        batch = Batch()
        batch.delete(Family.BUNDLES, word.text.encode())
        batch.delete_range(Family.BUNDLES, b"\0", b"\1")
        engine.write(batch)
        engine.scrub(0)
        engine._reclaimer.join()
        store(engine, Family.META, b"later", b"write")
        engine.room(0)
        check_absent(tmp_path, [word])


@pytest.mark.slow
def test_an_overwritten_value_expires_from_an_idle_family(tmp_path):
    word = Word.draw(chance(), "value")
    with closing(RocksEngine.open(tmp_path)) as engine:
        store(engine, Family.RECORDS, b"key", word.text.encode())
        engine.scrub_now(Family.RECORDS, b"a", b"z")
        engine._families[Family.RECORDS].set_options({"ttl": "1"})
        store(engine, Family.RECORDS, b"key", b"overwritten")
        expired_s = int(time.time()) + 2  # RocksDB reads the real clock, in whole seconds
        while time.time() < expired_s:
            time.sleep(0.05)
        engine.room(0)
        check_present(tmp_path, "*.sst", [word])
        engine.begin_flush()
        check_absent(tmp_path, [word])


def test_a_start_deletes_only_the_old_logs_that_have_keys(tmp_path):
    (tmp_path / "LOG.old.1").write_text("[records] Manual compaction from level-0 to level-6 from '7A6F65' .. '7A6F65'")
    (tmp_path / "LOG.old.2").write_text("[WARN] Stalling writes")
    RocksEngine.open(tmp_path).close()
    assert [log.name for log in tmp_path.glob("LOG.old.*")] == ["LOG.old.2"]
