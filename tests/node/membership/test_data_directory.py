"""Tests for a node's data directory: its identity, and its handling when the whole store is corrupt."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from cluster.errors import StorageDamaged, WrongCluster
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership.data_directory import DAMAGED, STORE, open_directory
from cluster.shard.indexes import validity
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.format import begin_boot
from cluster.shard.storage.rocks import RocksEngine, RocksSettings
from tests.upgrade.searched_notes import files_with

CLUSTER, NODE = b"c" * 16, NodeId("n1")
SETTINGS = RocksSettings()


def opened(path: Path, *, replaceable: bool = True) -> tuple[RocksEngine, int]:
    engine, identity = open_directory(path, SETTINGS, CLUSTER, NODE, replaceable=replaceable)
    return engine, identity.boot_generation


def boot(path: Path, *, replaceable: bool = True) -> tuple[bytes, int, bool]:
    """Open and close; the directory's name, its boot generation, and whether it is blank."""
    engine, generation = opened(path, replaceable=replaceable)
    found = (node_metadata.own_store(engine, lambda size: b"?" * size), generation, node_metadata.is_blank(engine))
    engine.close()
    return found


def copy_as_a_kill_leaves_it(path: Path, copy: Path) -> None:
    """Copy a directory whose store is open, because closing would tidy up. The engine may delete an old file meanwhile."""
    for _ in range(9):
        try:
            shutil.copytree(path, copy)
        except shutil.Error:
            shutil.rmtree(copy)
        else:
            return
    shutil.copytree(path, copy)


def damage_log(path: Path) -> None:
    """Bits flip in the middle of the write-ahead log."""
    engine, _ = opened(path)
    for number in range(50):
        batch = Batch()
        batch.put(Family.RECORDS, b"key%03d" % number, b"value" * 20)
        engine.write(batch)
        engine.sync()
    copy = path.with_name("copy")
    copy_as_a_kill_leaves_it(path, copy)
    engine.close()
    shutil.rmtree(path)
    copy.rename(path)
    log = max((path / STORE).glob("*.log"))
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 0x40
    log.write_bytes(data)


def test_a_directory_keeps_its_name_and_counts_its_boots(tmp_path: Path) -> None:
    name, first, blank = boot(tmp_path / "d")
    assert boot(tmp_path / "d") == (name, first + 1, False)
    assert not blank


@pytest.mark.slow
def test_a_damaged_store_is_set_aside_and_the_node_begins_blank_under_its_name_in_a_later_boot(tmp_path: Path) -> None:
    """It must not vote as if it remembered, and need not pass for somebody else (trap 11)."""
    path = tmp_path / "d"
    name, before, _ = boot(path)
    damage_log(path)
    again, generation, blank = boot(path)
    assert (again, blank) == (name, True)
    assert generation > before + 1, "no boot generation is used twice"
    assert (path / DAMAGED / "CURRENT").exists(), "nothing is deleted"
    assert boot(path) == (name, generation + 1, True)


@pytest.mark.slow
def test_a_second_corrupt_store_needs_an_operator(tmp_path: Path) -> None:
    """Each store that is set aside takes room, and a disk that does it twice should not be trusted a third time."""
    path = tmp_path / "d"
    boot(path)
    damage_log(path)
    boot(path)
    damage_log(path)
    with pytest.raises(StorageDamaged, match="earlier corrupt store"):
        opened(path)
    shutil.rmtree(path / DAMAGED)
    assert boot(path)[2]


def test_corruption_stays_an_error_if_no_other_node_has_the_data(tmp_path: Path) -> None:
    path = tmp_path / "d"
    boot(path)
    damage_log(path)
    with pytest.raises(StorageDamaged):
        opened(path, replaceable=False)
    assert not (path / DAMAGED).exists()


@pytest.mark.parametrize("emptied", [True, False])
def test_a_missing_store_is_an_error_if_no_other_node_has_the_data(tmp_path: Path, emptied: bool) -> None:
    """A node that began empty would wait for ever to be told what it had."""
    path = tmp_path / "d"
    boot(path)
    shutil.rmtree(path / STORE)
    if emptied:
        (path / STORE).mkdir()
    with pytest.raises(StorageDamaged, match="is missing"):
        opened(path, replaceable=False)
    assert [each.name for each in (path / STORE).glob("*")] == []


def test_what_the_node_remembers_of_itself_and_its_peers_is_part_of_the_store(tmp_path: Path) -> None:
    """Peers whose directories it no longer knows could be anybody."""
    path = tmp_path / "d"
    engine, _ = opened(path)
    batch = Batch()
    node_metadata.remember_store(batch, NodeId("n2"), b"x" * 16)
    key = next(key for _, key, _, _ in batch.operations)
    batch.put(Family.META, key, b"rotten")
    engine.write(batch)
    engine.close()
    assert boot(path)[2]


@pytest.mark.parametrize("crash_after", ["set aside", "empty store", "marked blank"])
def test_an_interrupted_reset_is_repeated(tmp_path: Path, crash_after: str) -> None:
    path = tmp_path / "d"
    name, generation, _ = boot(path)
    (path / STORE).rename(path / DAMAGED)
    if crash_after != "set aside":
        engine = RocksEngine.open(path / STORE, SETTINGS)
        if crash_after == "marked blank":
            node_metadata.start_over(engine, name)
        engine.close()
    assert boot(path) == (name, generation + 1, True)


def test_a_wiped_directory_has_another_name_and_is_not_blank(tmp_path: Path) -> None:
    """Decision 0010: nothing tells it from a new one, so peers must."""
    path = tmp_path / "d"
    name, _, _ = boot(path)
    shutil.rmtree(path)
    again, generation, blank = boot(path)
    assert again != name
    assert (generation, blank) == (1, False)


def test_the_identity_of_another_node_does_not_justify_an_empty_store(tmp_path: Path) -> None:
    path = tmp_path / "d"
    boot(path)
    with pytest.raises(WrongCluster):
        open_directory(path, SETTINGS, CLUSTER, NodeId("n2"), replaceable=True)
    shutil.rmtree(path / STORE)
    engine, identity = open_directory(path, SETTINGS, CLUSTER, NodeId("n2"), replaceable=True)
    assert not node_metadata.is_blank(engine)
    assert identity.boot_generation == 1
    engine.close()


@pytest.mark.slow
def test_a_log_that_ends_cleanly_below_what_was_durable_is_damage(tmp_path: Path) -> None:
    """Traps 11 and 14: such an end looks like one that a crash tore, and votes may have been behind it."""
    path = tmp_path / "store"
    engine = RocksEngine.open(path, SETTINGS)
    ends = []
    for number in range(40):
        batch = Batch()
        batch.put(Family.META, keys.shard_meta(1, number % 3 + 1), b"vote %d" % number)  # type: ignore[arg-type]
        engine.write(batch)
        engine.sync()
        ends.append(max(path.glob("*.log")).stat().st_size)
    copy = tmp_path / "copy"
    copy_as_a_kill_leaves_it(path, copy)
    engine.close()
    whole = RocksEngine.open(Path(shutil.copytree(copy, tmp_path / "whole")), SETTINGS)
    whole.close()
    for cut in (ends[-2], ends[20], ends[0]):
        short = Path(shutil.copytree(copy, tmp_path / f"short-{cut}"))
        log = max(short.glob("*.log"))
        log.write_bytes(log.read_bytes()[:cut])
        with pytest.raises(StorageDamaged, match="was synced"):
            RocksEngine.open(short, SETTINGS)


WORD = "zqxjvkw"
GENERATIONS = [(1, 0), (1, 255), (keys.aside(1), 0), (keys.SHARD_MAX - 1, 3)]
POSTINGS = [keys.waits_indexes(*each) + WORD.encode() for each in GENERATIONS]
TIMERS = [keys.waits_due(*each) for each in GENERATIONS]


def store_postings(path):
    """The word ends up in a table file's last key, which RocksDB copies into other files."""
    with closing(opened(path)[0]) as engine:
        batch = Batch()
        for key in POSTINGS + TIMERS:
            batch.put(Family.WAITS, key, b"")
        engine.write(batch)
        engine.flush()
    assert any(name.startswith("MANIFEST") for name in files_with(path / STORE, WORD))


def waiting(engine):
    return [key for key, _ in engine.scan(Family.WAITS, b"", keys.WAITS_END)]


@pytest.mark.slow
@pytest.mark.parametrize("change", [None, "release", "INDEX_FORMAT", "TERMS_VERSION"])
def test_indexes_survive_a_restart_only_if_the_last_process_maintained_them(tmp_path, monkeypatch, change):
    store_postings(tmp_path)
    if change == "release":
        with closing(RocksEngine.open(tmp_path / STORE)) as engine:
            begin_boot(engine, CLUSTER, NODE)
    elif change:
        monkeypatch.setattr(validity, change, 0)

    with closing(opened(tmp_path)[0]) as engine:
        assert waiting(engine) == (TIMERS if change else sorted(TIMERS + POSTINGS))
        engine.scrub(0)
        if change:
            engine._reclaimer.join()
    boot(tmp_path)
    assert bool(files_with(tmp_path / STORE, WORD)) == (not change)


def test_a_compaction_does_not_log_a_deleted_word(tmp_path):
    store_postings(tmp_path)
    with closing(opened(tmp_path)[0]) as engine:
        batch = Batch()
        for key in POSTINGS:
            batch.delete(Family.WAITS, key)
        engine.write(batch)
        engine._shrink()
    boot(tmp_path)
    assert files_with(tmp_path / STORE, WORD) == []
