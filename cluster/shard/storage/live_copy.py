"""Copies an open RocksDB directory as a crash of the process would leave it.

RocksDB's own checkpoint flushes the memtables, which can start a compaction. If that reads a corrupt block, the checkpoint
fails and the database rejects all further writes.

Invariant: the source is only read.
"""

from __future__ import annotations

import os
import shutil
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from cluster.foundation.durable_files import FULL, replace_file, replacing
from cluster.shard.storage.wal.recovery import walk_log

ATTEMPTS: Final = 3


def copy_live(source: Path, target: Path) -> bool:
    """Durably copy a database to a new directory.

    Returns False, and leaves no copy, if a write-ahead log is corrupt, the tables keep changing, or a file operation fails.
    Raises OSError if the disk is full, because falling back to a flush would then make the database reject writes.
    """
    for _ in range(ATTEMPTS):
        target.mkdir()
        try:
            if _copy_files(source, target) and all(map(_is_intact, target.glob("*.log"))):
                return True
        except OSError as error:
            if error.errno in FULL:
                shutil.rmtree(target)
                raise
        shutil.rmtree(target)
    return False


def _copy_files(source: Path, target: Path) -> bool:
    """Link the tables, and copy the logs and the manifest. Returns False if a flush or compaction has ended meanwhile."""
    manifest = _manifest_files(source)
    for table in list(source.glob("*.sst")):
        os.link(table, target / table.name)
    with ExitStack() as opened:
        logs = {each.name: opened.enter_context(each.open("rb")) for each in list(source.glob("*.log"))}
        if _manifest_files(source) != manifest:
            return False
        for name, log in logs.items():  # an open log stays readable if RocksDB deletes it
            with replacing(target / name) as copy:
                shutil.copyfileobj(log, copy)
    for name, data in manifest.items():
        replace_file(target / name, data)
    return True


def _is_intact(log: Path) -> bool:
    """Whether every record is complete and has a valid checksum."""
    return walk_log(log.read_bytes(), synced=-1).broken is None


def _manifest_files(directory: Path) -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in (directory / "CURRENT", *directory.glob("MANIFEST-*"))}
