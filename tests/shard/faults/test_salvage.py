"""Tests for what a salvage keeps of a replica with a corrupt log, on logs and checkpoints that are written directly."""

import pytest
from msgspec.msgpack import decode, encode

from cluster.ids import DocumentId
from cluster.raft import configuration
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Run, SnapshotMeta
from cluster.shard.faults.salvage import Salvage, Unsalvageable, read_salvage
from cluster.shard.map.map import Split
from cluster.shard.model.document import CheckpointHead
from cluster.shard.model.entries import Entry, SplitEntry, encode_entry, encode_split
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.persistence.snapshot import MissingHistory, ShardMetadata
from cluster.shard.persistence.split_data import SplitChild
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.log import ShardLog
from cluster.shard.storage.memory import MemoryEngine
from tests.seeds import chance

SHARD, DOCUMENT, LAST, STORED_MS = 1, DocumentId("tally", "a"), 9, 30
CONFIGURATIONS = {0: Configuration((1,)), 3: Configuration((1, 2)), 7: Configuration((1, 2, 3), recovered=(7,), lines=(4,))}
SPLITS = {index: SplitEntry(1, Split(SHARD, 100 - index, index), 100, Configuration((1,))) for index in (4, 8)}
TIMES_MS = {2: 20, 5: 50, 9: 90}
PAYLOADS = {
    1: b"",
    6: b"",
    **{index: configuration.encode(each) for index, each in CONFIGURATIONS.items() if index},
    **{index: encode_split(each) for index, each in SPLITS.items()},
    **{index: encode_entry(Entry(1, now_ms, bytes(32), [])) for index, now_ms in TIMES_MS.items()},
}


def term_of(index):
    return 0 if not index else 1 if index < 6 else 2


class Disk:
    """A stopped replica with nine entries. All checkpoints include entry `applied`, and that of one document entry `saved`."""

    def __init__(self, applied, saved=0, corrupt=(), truncated=False, epoch=1):
        self.engine, batch = MemoryEngine(), Batch()
        self.records, self.history = CheckpointStore(self.engine, SHARD), HistoryStore(self.engine, SHARD)
        runs = [Run(index, term_of(index), [PAYLOADS[index]]) for index in range(1, LAST + 1)]
        snapshot = SnapshotMeta(3, 1, CONFIGURATIONS[3], 3) if truncated else None
        ShardLog.open(self.engine, SHARD).persist(batch, Persist(3, 0, HardState(3, 2, (3, 7)), None, runs, snapshot))
        self.records.put_metadata(batch, encode(ShardMetadata(STORED_MS)))
        self.records.put_written_through(batch, applied)
        self.records.put_newest_saved(batch, saved)
        self.records.put(batch, 0, DOCUMENT, encode(CheckpointHead(1, saved, epoch, 2, True, "", b"")))
        for index in range(1, 5):
            self.history.append(batch, DOCUMENT, epoch, index, 1, b"row")
        self.engine.write(batch)
        for index in corrupt:
            self.engine.corrupt(Family.LOG, keys.log_entry(SHARD, index), b"rotten")

    def rot(self, kind):
        self.note(kind, b"")
        self.engine.corrupt(Family.META, keys.shard_meta(SHARD, kind), b"rotten")

    def note(self, kind, body):
        batch = Batch()
        self.records.put_transfer_note(batch, kind, body)
        self.engine.write(batch)

    def read(self):
        return read_salvage(self.engine, SHARD, CONFIGURATIONS[0])

    def repair(self):
        batch = Batch()
        self.read().write(batch)
        self.engine.write(batch)
        return ShardLog.open(self.engine, SHARD)


def test_a_salvage_keeps_the_intact_entries_around_the_checkpoints():
    random = chance()
    for _ in range(80):
        start = random.choice([0, 3])
        applied = random.randint(start, LAST)
        saved, has_vote = max(1, random.choice([applied, random.randint(applied, LAST + 1)])), random.random() < 0.8
        corrupt = set(random.sample(range(start + 1, LAST + 1), random.randint(0, 2)))
        disk, case = Disk(applied, saved, corrupt, truncated=bool(start)), (start, applied, saved, has_vote, corrupt)
        if not has_vote:
            disk.rot(keys.SHARD_HARD_STATE)
        last = min([LAST, *[index - 1 for index in corrupt if index > applied]])
        intact = set(range(start + 1, last + 1)) - corrupt
        configured = [index for index in CONFIGURATIONS if index == start or index in intact]

        salvage = disk.read()
        if not last or (saved > last and not applied):
            assert isinstance(salvage, Unsalvageable), case
            continue
        assert (salvage.applied, salvage.saved <= max(saved, applied)) == (applied, True), case
        assert (salvage.last_index, salvage.last_term) == (last, term_of(last)), case
        assert salvage.damaged_through == (LAST if last < LAST else 0), case
        assert salvage.configuration == CONFIGURATIONS[configured[-1]], case
        assert salvage.splits == [(each, index) for index, each in SPLITS.items() if applied < index and index in intact], case
        assert salvage.time_ms == max([STORED_MS, *[TIMES_MS.get(index, 0) for index in intact if index <= applied]]), case
        assert salvage.is_lossless == (has_vote and bool(corrupt) and saved <= last == LAST and not corrupt & {3, 7}), case
        commands = {index: b"" if index in CONFIGURATIONS else PAYLOADS[index] for index in range(applied + 1, last + 1)}
        runs = [Run(index, term_of(index), [payload]) for index, payload in commands.items()]
        assert salvage.read_unapplied(last) == (term_of(applied), runs), case

        log = disk.repair()
        cut = applied if saved > last else max([start, *[index for index in corrupt if index <= applied]])
        at_cut = max(index for index in configured if index <= cut)
        assert list(log.checked_entries()) == [(index, PAYLOADS[index]) for index in range(cut + 1, last + 1)], case
        assert not cut or log.snapshot == SnapshotMeta(cut, term_of(cut), CONFIGURATIONS[at_cut], at_cut), case
        later = tuple([index for index in configured if index > cut])
        assert log.hard_state == (HardState(3, 2, later) if has_vote else HardState(2, 0, later)), case
        assert disk.read().history_gap == ((last, saved) if saved > last else (0, 0)), case
        assert decode(disk.records.metadata(), type=ShardMetadata).now_ms == salvage.time_ms, case


@pytest.mark.parametrize(("corrupt", "rows"), [(2, 4), (6, 2)], ids=["lossless", "lossy"])
def test_only_a_lossy_salvage_deletes_the_indexes_and_the_history_beyond_the_checkpoints(corrupt, rows):
    disk, batch = Disk(5, 5, [corrupt]), Batch()
    indexed = keys.waits_indexes(SHARD, 0) + b"row"
    batch.put(Family.WAITS, indexed, b"")
    disk.engine.write(batch)

    disk.repair()

    assert disk.history.last(DOCUMENT).last == (1, rows)
    assert (disk.engine.get(Family.WAITS, indexed) is not None) == (rows == 4)


def test_checkpoints_beyond_the_end_of_the_log_replace_it():
    disk = Disk(12, 12)
    assert (disk.read().last_index, disk.read().last_term, disk.read().read_unapplied(12)) == (12, 2, (2, []))

    log = disk.repair()
    assert (log.snapshot.index, log.snapshot.term, log.last_index) == (12, 2, 12)


@pytest.mark.parametrize(("first", "gap"), [(2, (2, 8)), (7, (5, 8))])
def test_a_salvage_widens_an_earlier_gap_in_the_history(first, gap):
    disk = Disk(4, 8, [6])
    disk.note(keys.SHARD_LACKING, encode(MissingHistory(first, 8, b"")))
    assert disk.read().history_gap == (first, 8)

    disk.repair()
    assert disk.read().history_gap == gap


def test_a_replica_without_checkpoints_has_no_gap_in_its_history():
    disk = Disk(0)
    disk.repair()
    assert disk.records.transfer_note(keys.SHARD_LACKING) is None

    disk.rot(keys.SHARD_LACKING)
    disk.repair()
    assert disk.records.transfer_note(keys.SHARD_LACKING) is None


def test_unreadable_notes_do_not_prevent_a_salvage():
    disk, child = Disk(4, 5), SplitChild(2, 100, 3)
    assert (disk.read().leaving, disk.read().archived) == (None, None)
    disk.note(keys.SHARD_LEAVING, encode(child))
    assert disk.read().leaving == child

    for kind in (keys.SHARD_LEAVING, keys.SHARD_ARCHIVED, keys.SHARD_LACKING):
        disk.rot(kind)
    assert (disk.read().leaving, disk.read().archived, disk.read().history_gap) == (None, None, (0, 5))

    disk.repair()
    assert decode(disk.records.transfer_note(keys.SHARD_LACKING), type=MissingHistory) == MissingHistory(0, 5, b"")


@pytest.mark.parametrize(
    ("kind", "timeline", "log_unreadable"),
    [
        (keys.SHARD_ISOLATIONS, 4, False),
        (keys.SHARD_AMNESIA, 4, False),
        (keys.SHARD_PURGED, 4, False),
        (keys.SHARD_GENERATION, 4, False),
        (keys.SHARD_SNAPSHOT, 0, True),
    ],
)
def test_a_replica_with_corrupt_metadata_is_described_from_what_is_readable(kind, timeline, log_unreadable):
    disk = Disk(4, 5)
    disk.rot(kind)

    remains = disk.read()
    assert remains == Unsalvageable(remains.why, timeline, LAST, log_unreadable)


@pytest.mark.parametrize(
    ("disk", "expected"),
    [((4, 5), (4, 9, False)), ((4, 5, [7]), (0, 9, True)), ((4, 12), (4, 12, True)), ((11, 5), (4, 11, True))],
)
def test_a_replica_that_was_marked_as_damaged_stays_unsalvageable(disk, expected):
    disk = Disk(*disk)
    disk.note(keys.SHARD_DAMAGED, b"it was outvoted")

    assert disk.read() == Unsalvageable("it was outvoted", *expected)


def test_checkpoints_of_a_later_timeline_need_the_entry_that_began_it():
    epoch = 4 * EPOCHS_SKIPPED + 1
    assert isinstance(Disk(4, 8, [9], epoch=epoch).read(), Salvage)

    remains = Disk(4, 8, [7], epoch=epoch).read()
    assert remains == Unsalvageable(remains.why, 4, LAST, log_unreadable=True)


def test_a_log_whose_first_entry_is_corrupt_does_not_pass_for_an_empty_one():
    assert "the first entry" in Disk(0, corrupt=[1]).read().why


def test_an_unopenable_log_never_counts_as_empty():
    engine, batch = MemoryEngine(), Batch()
    batch.put(Family.META, keys.shard_meta(SHARD, keys.SHARD_SNAPSHOT), b"rotten")
    engine.write(batch)

    remains = read_salvage(engine, SHARD, CONFIGURATIONS[7])
    assert remains == Unsalvageable(remains.why, 4, 1, log_unreadable=True)


@pytest.mark.parametrize(("disk", "expected"), [((4, 5), (4, 9, False)), ((4, 8, [6]), (0, 8, True))])
def test_a_salvage_that_turns_out_to_be_corrupt_keeps_its_extent(disk, expected):
    assert Disk(*disk).read().as_corrupt("a bad checkpoint") == Unsalvageable("a bad checkpoint", *expected)
