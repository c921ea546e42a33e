"""A program that deletes `*.log` files never costs a synced write, whatever the engine is doing at the time."""

import errno
import os
import random

import pytest

from cluster.errors import StorageFull
from tests.seeds import thinned
from tests.shard.storage.logged_store import Store


@pytest.mark.parametrize(
    "steps",
    [
        "clean write crash",
        "clean crash",
        "crash clean",
        "stop clean",
        "rotate write crash",
        "switch_log write clean crash",
        "switch_log clean write write crash",
        "flush clean idle crash",
        "flush clean stop",
    ],
)
def test_synced_writes_survive_a_cleaner(tmp_path, steps):
    Store(tmp_path).run(f"write {steps} start stop")


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(3), 3))
def test_synced_writes_survive_any_sequence(tmp_path, seed):
    running = ["write", "write", "idle", "switch_log", "flush", "clean"]
    steps = random.Random(seed).choices([*running * 3, "crash start", "crash clean start", "stop clean start"], k=60)
    Store(tmp_path).run(" ".join([*steps, "crash start stop"]))


@pytest.mark.parametrize("step", ["write", "idle"])
def test_without_hard_links_a_deleted_log_is_flushed(tmp_path, monkeypatch, step):
    def refuse(*_):
        raise OSError(errno.EPERM, "no hard links")

    monkeypatch.setattr(os, "link", refuse)
    Store(tmp_path).run(f"write clean {step} crash start stop")


def test_only_a_deletion_by_another_program_is_reported(tmp_path, caplog):
    store = Store(tmp_path)
    store.run("write switch_log write flush idle write stop start write crash start write")
    assert not caplog.messages
    store.run("clean idle")
    assert any(store.path.glob("*.log")), "an idle engine restores the log too"
    assert "exclude the data directory from log cleanup" in caplog.text
    store.stop()


def test_links_do_not_keep_obsolete_logs(tmp_path):
    store = Store(tmp_path)
    for steps in ("write flush idle", "write stop"):
        store.run(steps)
        assert [link.stat().st_size for link in store.path.glob("*.wal")] == [0], "they may hold erased data"


def test_a_checkpoint_is_complete_and_protected(tmp_path):
    store = Store(tmp_path)
    store.run("write clean")
    store.engine.checkpoint(tmp_path / "copy")
    store.path = tmp_path / "copy"
    store.run("stop clean start stop")


def test_a_log_has_a_link_from_its_creation_and_its_name_after_a_stop(tmp_path):
    store = Store(tmp_path)
    store.run("write stop start")
    log = max(store.path.glob("*.log"))
    assert log.with_suffix(".wal").samefile(log)

    store.run("flush idle clean stop")
    assert any(store.path.glob("*.log"))


def test_a_log_that_cannot_be_restored_keeps_the_engine_from_opening(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    store = Store(tmp_path)
    store.run("stop clean")
    monkeypatch.setattr(os, "link", refuse)
    with pytest.raises(StorageFull, match="cannot restore the write-ahead log"):
        store.start()


def test_an_engine_whose_directory_was_moved_repairs_nothing_at_the_old_path(tmp_path):
    store = Store(tmp_path)
    moved = store.path.rename(tmp_path / "moved")
    store.write()
    store.path.mkdir()
    foreign = store.path / "000900.wal"
    foreign.write_bytes(b"the log of another database")
    store.idle()
    assert (list(store.path.iterdir()), store.engine.log_deleted_ms) == ([foreign], 0)

    foreign.unlink()
    moved.replace(store.path)
    store.stop()
