"""Tests that copying a shard's keys to another ID recomputes checksums without masking corruption."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext, suppress

import pytest

from chaos.sim.disk import Disk
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, ReplicaId, ShardId, Term
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Run
from cluster.shard.faults.salvage import Salvage, read_salvage
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.log import ShardLog
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.shard_copy import copy_shard

SHARD, NEIGHBOUR = ShardId(1), ShardId(2)
FIRST = Configuration(())


def test_a_copy_has_the_intact_and_the_corrupt_values_of_one_shard() -> None:
    engine, batch, target = MemoryEngine(), Batch(), keys.aside(SHARD)
    for family, prefix in keys.shard_prefixes(SHARD) + keys.shard_prefixes(NEIGHBOUR):
        batch.put(family, prefix + b"sound", keys.seal(family, prefix + b"sound", prefix))
        batch.put(family, prefix + b"damaged", keys.seal(family, prefix + b"damaged", b"a")[:-1] + b"b")
    engine.write(batch)
    slices = list(copy_shard(engine, SHARD, target))
    assert sum(len(each.operations) for each in slices) == len(batch.operations) // 2
    for each in slices:
        engine.write(each)
    for (family, old), (_, new) in zip(keys.shard_prefixes(SHARD), keys.shard_prefixes(target), strict=True):
        (damaged, sound) = engine.scan(family, new, keys.after_prefix(new))
        assert keys.unseal(family, *sound) == old
        with pytest.raises(StorageDamaged):
            keys.unseal(family, *damaged)


def test_a_copy_has_the_values_around_an_unreadable_block_and_is_marked_as_damaged() -> None:
    disk, batch, target = Disk(lambda *_: None), Batch(), keys.aside(SHARD)
    old, new = (keys.checkpoints_prefix(shard, 0) for shard in (SHARD, target))
    for number in range(200):
        batch.put(Family.RECORDS, old + bytes([number]), b"")
    disk.write(batch)
    disk.unreadable = Family.RECORDS, old + bytes([100])
    with pytest.raises(StorageDamaged):
        list(map(disk.write, copy_shard(disk, SHARD, target)))
    copied = [key[-1] for key, _ in disk.scan(Family.RECORDS, new, keys.after_prefix(new))]
    assert copied == [number for number in range(200) if number != 100]
    assert disk.get(Family.META, keys.shard_meta(target, keys.SHARD_DAMAGED)) is not None


@pytest.mark.parametrize(("unreadable", "is_marked"), [(100, False), (200, True)])
def test_an_unreadable_log_block_marks_a_copy_only_if_it_hides_the_end(unreadable: int, is_marked: bool) -> None:
    disk, batch, target = Disk(lambda *_: None), Batch(), keys.aside(SHARD)
    for index in range(1, 201):
        batch.put(Family.LOG, keys.log_entry(SHARD, index), b"")
    disk.write(batch)
    disk.unreadable = Family.LOG, keys.log_entry(SHARD, unreadable)
    with pytest.raises(StorageDamaged) if is_marked else nullcontext():
        list(map(disk.write, copy_shard(disk, SHARD, target)))
    assert disk.get(Family.LOG, keys.log_entry(target, unreadable)) is None
    assert (disk.get(Family.META, keys.shard_meta(target, keys.SHARD_DAMAGED)) is not None) == is_marked


class TwoHoles(Disk):
    """A disk on which two blocks of the log are unreadable."""

    def scan(self, family: Family, start: bytes, end: bytes, **options: int) -> Iterator[tuple[bytes, bytes]]:
        for key, value in super().scan(family, start, end, **options):
            if family is Family.LOG and key in (keys.log_entry(SHARD, 10), keys.log_entry(SHARD, 190)):
                raise StorageDamaged("a block is corrupt")
            yield key, value


def _fill(disk: Disk) -> Disk:
    """Store 200 entries, of which the checkpoints include 50."""
    batch, run = Batch(), Run(LogIndex(1), Term(1), [b""] * 200)
    ShardLog.open(disk, SHARD).persist(batch, Persist(Term(1), 0, HardState(Term(1), ReplicaId(0)), None, [run], None))
    CheckpointStore(disk, SHARD).put_written_through(batch, LogIndex(50))
    disk.write(batch)
    return disk


def _check_copy(disk: Disk) -> None:
    original = read_salvage(disk, SHARD, FIRST)
    assert isinstance(original, Salvage)
    with suppress(StorageDamaged):
        list(map(disk.write, copy_shard(disk, SHARD, keys.aside(SHARD))))
    copy = read_salvage(disk, keys.aside(SHARD), FIRST)
    assert isinstance(copy, Salvage), copy
    assert copy.last_index == original.last_index


def test_an_unreadable_block_of_an_unfinished_snapshot_leaves_the_copy_usable() -> None:
    disk, batch, document = _fill(Disk(lambda *_: None)), Batch(), DocumentId("space", "key")
    CheckpointStore(disk, SHARD).put(batch, 1, document, b"of the next generation")
    CheckpointStore(disk, SHARD).put_transfer_note(batch, keys.SHARD_PARTIAL, b"progress")
    disk.write(batch)
    disk.unreadable = Family.RECORDS, keys.checkpoint(keys.checkpoints_prefix(SHARD, 1), document)
    _check_copy(disk)
    assert CheckpointStore(disk, keys.aside(SHARD)).transfer_note(keys.SHARD_PARTIAL) is None


def test_the_entries_between_two_unreadable_blocks_are_copied() -> None:
    _check_copy(_fill(TwoHoles(lambda *_: None)))
