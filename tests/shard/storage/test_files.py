"""Tests that the incremental scan for orphaned chunks of large files finds only orphans."""

from __future__ import annotations

from itertools import islice

import pytest

from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.files import RECEIPT_BYTES, FileStore, StoredFile
from cluster.shard.storage.memory import MemoryEngine


def receipt(number):
    return number.to_bytes(RECEIPT_BYTES, "big")


def hash_of(number):
    """Later files sort first, where a search has already been."""
    return f"{100 - number:064x}"


class Disk:
    """Has the files 1 to 3, each of one part. The second one has lost its note."""

    def __init__(self):
        self.engine = MemoryEngine()
        self.store = FileStore(self.engine)
        for number in (1, 2, 3):
            self.begin(number)
            self.complete(number)
        self.lose_note(2)

    def write(self, change, *arguments):
        batch = Batch()
        change(batch, *arguments)
        self.engine.write(batch)
        self.store.clear_pending()

    def begin(self, number):
        self.write(self.store.begin, receipt(number))
        self.write(self.store.put_part, receipt(number), 0, b"x")

    def complete(self, number):
        self.write(self.store.complete, hash_of(number), StoredFile(receipt(number), 1))

    def lose_note(self, number):
        self.engine.corrupt(Family.BUNDLES, keys.file_whole(hash_of(number)), b"rotten")
        self.write(self.store.erase, hash_of(number))

    def search(self):
        self.write(self.store.erase_orphans, (yield from self.store.find_orphans()))

    def restart(self):
        self.store = FileStore(self.engine)
        self.write(self.store.recover)

    def parts(self):
        return [number for number in range(10) if self.engine.get(Family.BUNDLES, keys.file_part(receipt(number), 0))]


def test_erasing_an_absent_file_does_not_store_its_hash():
    batch = Batch()
    assert Disk().store.erase(batch, hash_of(9)) == 0
    assert batch.operations == []


@pytest.mark.parametrize("steps", range(8))
def test_files_that_arrive_during_a_search_stay(steps):
    disk = Disk()
    disk.begin(4)
    search = disk.search()
    list(islice(search, steps))
    disk.complete(4)
    disk.begin(5)
    disk.complete(5)
    disk.begin(6)
    list(search)
    assert disk.parts() == [1, 3, 4, 5, 6]
    disk.restart()
    assert (disk.parts(), disk.store.has_orphans) == ([1, 3, 4, 5], False)


@pytest.mark.parametrize("steps", range(1, 7))
def test_a_note_lost_during_a_search_triggers_another_search_even_after_a_restart(steps):
    disk = Disk()
    search = disk.search()
    list(islice(search, steps))
    disk.lose_note(3)
    list(search)
    disk.restart()
    assert disk.store.has_orphans
    list(disk.search())
    assert disk.parts() == [1]
