"""Tests that a node's data and secrets are unreadable to other local users and are ignored by git."""

from __future__ import annotations

import os

import pytest

from cluster.foundation.private_directories import keep_private
from cluster.ids import NodeId
from cluster.node.archive.object_store import ObjectStore
from cluster.node.membership.data_directory import open_directory
from cluster.shard.storage.rocks import RocksSettings


@pytest.fixture(autouse=True)
def open_umask():
    """As the machine of somebody who never thought of it."""
    before = os.umask(0)
    yield
    os.umask(before)


def open_to_others(folder):
    """What group and others may do something with."""
    return {path.name for path in [folder, *folder.rglob("*")] if path.lstat().st_mode & 0o077}


def test_a_data_directory_of_an_earlier_release_gets_stricter_permissions(tmp_path):
    folder = tmp_path / "n1"
    (folder / "store").mkdir(parents=True)
    (folder / "store" / "LOG.old.1").write_text("what somebody wrote")
    assert open_to_others(folder) == {"n1", "store", "LOG.old.1"}
    engine, _ = open_directory(folder, RocksSettings(), b"c" * 16, NodeId("n1"), replaceable=False)
    engine.close()
    engine, _ = open_directory(folder, RocksSettings(), b"c" * 16, NodeId("n1"), replaceable=False)
    closed = {path.name for path in folder.rglob("*")} - open_to_others(folder)
    engine.close()
    assert {"store", "LOG.old.1", "IDENTITY", "FORMAT", ".gitignore"} <= closed
    assert folder.stat().st_mode & 0o777 == 0o700


def test_archive_contents_are_private_and_the_directory_keeps_the_mode_its_owner_set(tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "c1").mkdir()
    ObjectStore(str(tmp_path), "c1").create("log/1", b"first")
    assert open_to_others(tmp_path) == {tmp_path.name}


def test_foreign_files_in_a_directory_keep_their_permissions(tmp_path):
    (tmp_path / "notes.txt").write_text("")
    (tmp_path / "node-1").mkdir()
    keep_private(tmp_path, ["node-*"])
    assert open_to_others(tmp_path) == {"notes.txt"}
    assert not (tmp_path / ".gitignore").exists()


def test_links_are_not_followed(tmp_path):
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "elsewhere" / "photo").write_text("")
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "node-1").symlink_to(tmp_path / "elsewhere")
    keep_private(tmp_path / "own", ["node-*"])
    assert (tmp_path / "elsewhere" / "photo").stat().st_mode & 0o777 == 0o666
