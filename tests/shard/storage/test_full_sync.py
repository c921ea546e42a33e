"""Tests that writes reach the drive on macOS, where fsync does not suffice. A substitute plays that system's `fcntl`."""

import errno
import os
import re
from types import SimpleNamespace

import pytest

from cluster.errors import SyncFailed
from cluster.foundation import durable_files
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine, RocksSettings
from tests.manual.pages import ROOT

F_FULLFSYNC = 51


@pytest.fixture
def macos(monkeypatch):
    """The system calls so far. `on_full_sync` runs during each full sync."""
    system = SimpleNamespace(calls=[], on_full_sync=lambda: None)

    def fcntl(descriptor, command):
        os.fstat(descriptor)
        assert command == F_FULLFSYNC
        system.calls.append("full")
        system.on_full_sync()

    monkeypatch.setattr(durable_files, "_macos_fcntl", SimpleNamespace(fcntl=fcntl, F_FULLFSYNC=F_FULLFSYNC))
    monkeypatch.setattr(os, "fsync", lambda descriptor: system.calls.append("plain"))
    monkeypatch.delattr(os, "fdatasync", raising=False)
    return system


@pytest.fixture
def engine(macos, tmp_path):
    opened = RocksEngine.open(tmp_path, RocksSettings(reserve_bytes=1 << 16))
    batch = Batch()
    batch.put(Family.RECORDS, b"key", b"value")
    opened.write(batch)
    macos.calls.clear()
    yield opened
    opened.close()


def fail_with(number):
    def fail():
        raise OSError(number, os.strerror(number))

    return fail


@pytest.mark.parametrize("is_full", [False, True], ids=["log", "reserve"])
def test_a_sync_flushes_the_drive_once_and_its_failure_is_final(macos, engine, is_full):
    if is_full:
        engine._begin_reserve_log()
        macos.calls.clear()
    engine.sync()
    assert macos.calls == ["full"]

    macos.on_full_sync = fail_with(errno.EIO)
    for _ in range(2):
        with pytest.raises(SyncFailed):
            engine.sync()
    assert macos.calls == ["full"] * 2


def test_a_log_outlasts_the_flush_of_the_table_files_that_replace_it(macos, engine, tmp_path):
    (link,) = tmp_path.glob("*.wal")
    existed = []
    macos.on_full_sync = lambda: existed.append(link.exists())
    engine.flush()
    engine.room(0)
    assert (existed, link.exists()) == ([True], False)


def test_a_file_system_without_a_full_sync_gets_a_plain_one(macos, tmp_path):
    macos.on_full_sync = fail_with(errno.ENOTSUP)
    durable_files.replace_file(tmp_path / "file", b"content")
    assert macos.calls == ["full", "plain"] * 2


def test_one_function_syncs_all_files():
    callers = [each.name for each in ROOT.glob("cluster/**/*.py") if re.search(rb"\bos\.f(data)?sync\b", each.read_bytes())]
    assert callers == ["durable_files.py"]
