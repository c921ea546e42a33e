"""A program that deletes `*.log` files never costs a synced write, whatever the engine is doing at the time."""

import errno
import os
import random
import shutil
from contextlib import suppress

import pytest

from cluster.errors import StorageError
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from tests.seeds import thinned

FAMILIES = (Family.LOG, Family.RECORDS)


class Store:
    """An engine, the keys that it has synced, and the things that can happen to it."""

    def __init__(self, root):
        self.path = root / "0"
        self.engine = RocksEngine.open(self.path)
        self.keys = []

    def write(self):
        batch = Batch()
        self.keys.append(b"key%04d" % len(self.keys))
        for family in FAMILIES:
            batch.put(family, self.keys[-1], b"v")
        self.engine.write(batch)
        self.engine.sync()

    def idle(self):
        self.engine.room(0.0)

    def switch_log(self):
        self.engine.flush(FAMILIES[:1])

    def flush(self):
        self.engine.flush()

    def clean(self):
        for log in self.path.glob("*.log"):
            log.unlink(missing_ok=True)

    def rotate(self):
        for log in list(self.path.glob("*.log")):
            log.rename(log.with_suffix(".log.1"))
            log.touch()

    def stop(self):
        self.engine.close()

    def crash(self):
        self.engine._database.cancel_all_background(True)  # the files must not change during the copy
        image = self.path.with_name(str(int(self.path.name) + 1))
        image.mkdir()
        for file in list(self.path.iterdir()):
            with suppress(FileNotFoundError):  # RocksDB is still deleting obsolete files
                shutil.copy(file, image)
        with suppress(StorageError):
            self.engine.close()
        self.path = image

    def start(self):
        self.engine = RocksEngine.open(self.path)
        for family in FAMILIES:
            assert [key for key, _ in self.engine.scan(family, b"key", b"kez")] == self.keys, "every key was synced"

    def run(self, steps):
        for step in steps.split():
            getattr(self, step)()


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
