"""Tests for a replica's stored state as a whole: incoming snapshots, missing history, and what a restart remembers."""

import pytest

from cluster.errors import InvalidName
from cluster.ids import ShardId
from cluster.raft.messages import Configuration, SnapshotMeta
from cluster.shard.apply import purges
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.purge_summary import PurgeBounds, PurgeRecord
from cluster.shard.persistence import snapshot
from cluster.shard.persistence.cache import read_purged
from cluster.shard.persistence.snapshot import MissingHistory, PartialSnapshot, ShardMetadata
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.seeds import chance
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import HASHES, KEYS, Disk, name
from tests.shard.storage.rows import all_rows

CHILD = ShardId(2)
ALL_BYTES = 1 << 20


def install(disk, index, *, applied, through=0):
    meta = SnapshotMeta(index, 1, Configuration((1,)))
    with disk.turn() as turn:
        disk.stored.begin(index, turn, applied)
        disk.stored.write([], through, turn)
        disk.stored.switch(meta, ShardMetadata(500), applied=applied, resets_log=True, turn=turn)


def list_histories(history):
    return [key for key in KEYS if history.first(name(key))]


def test_a_transfer_resumes_after_any_restart_and_ends_with_the_senders_state():
    source = chance()
    for _ in range(12):
        sender, receiver = Disk(KEYS), Disk(KEYS)
        sender.change(source.choices(KEYS, k=8))
        sender.save_all()
        with receiver.turn() as turn:
            receiver.stored.begin(5, turn, 1)
        point, through, ends, doubted, after = 5, 5, set(), False, b""

        while pieces := sender.stored.read(0, after, 1):
            lowered, applied, end = source.randint(3, 7), source.randrange(12), source.choice((0, 0, 70, 90))
            doubts = source.random() < 0.15
            with receiver.turn() as turn:
                receiver.stored.lower(lowered, turn)
                receiver.stored.write(pieces, applied, turn, end, doubts)
            receiver = receiver.restart() if source.random() < 0.3 else receiver
            point, ends, doubted, after = min(point, lowered), ends | {end} - {0}, doubted or doubts, pieces[-1][0]
            through = max(through, applied, sender.live(keys.document_of(after).key).applied_through)
            assert receiver.stored.partial == PartialSnapshot(1, point, through, after, min(ends, default=0), doubted)

        with receiver.turn() as turn:
            meta = SnapshotMeta(point, 1, Configuration((1,)))
            receiver.stored.switch(meta, ShardMetadata(500), applied=1, resets_log=True, turn=turn)
        receiver = receiver.restart()
        assert (receiver.stored.partial, receiver.stored.lacking) == (None, MissingHistory(1, through, b"", 500))
        assert (receiver.log.last_index, receiver.stored.replay_point, receiver.stored.metadata().now_ms) == (point, point, 500)
        assert receiver.stored.read(1, b"", ALL_BYTES) == sender.stored.read(0, b"", ALL_BYTES)
        assert receiver.stored.read(0, b"", ALL_BYTES) == [], "the previous generation is erased"
        assert (receiver.stored.ahead_of_log, receiver.cache.awaits_history) == (True, True)

        while (page := sender.stored.read_history(receiver.stored.lacking, 300))[1]:
            with receiver.turn() as turn:
                receiver.stored.write_history(page[0], page[1], turn)
        with receiver.turn() as turn:
            receiver.stored.history_complete(turn)
        assert all_rows(receiver.history) == all_rows(sender.history)
        assert not any([receiver.cache.awaits_history, receiver.stored.ahead_of_log, receiver.restart().stored.lacking])


@pytest.mark.parametrize("names", [[b"tally\0b"], [b"tally\0d", b"tally\0c"], [b"tally\0c", b"tally\0c"], [b"tallyc"]])
def test_checkpoints_with_invalid_or_unordered_names_change_nothing(names):
    disk = Disk()
    with disk.turn() as turn:
        disk.stored.begin(5, turn)
        disk.stored.write([], 5, turn, last_name=b"tally\0b")

    with disk.turn() as turn, pytest.raises(InvalidName):
        disk.stored.write([(each, b"") for each in names], 9, turn)
    assert (disk.stored.partial, disk.stored.read(1, b"", ALL_BYTES)) == (PartialSnapshot(1, 5, 5, b"tally\0b"), [])


@pytest.mark.parametrize("starts_over", [False, True])
def test_only_owned_checkpoints_are_stored_and_an_abandoned_transfer_leaves_none(starts_over):
    disk, pieces = Disk(), Disk(KEYS).stored.read(0, b"", ALL_BYTES)
    disk.cache.narrow((0, HASHES[1]))
    with disk.turn() as turn:
        disk.stored.begin(5, turn)
        disk.stored.write(pieces, 5, turn, owned=(HASHES[2], HASHES[4]))
    assert {keys.document_of(each).key for each, _ in disk.stored.read(1, b"", ALL_BYTES)} == {KEYS[0], *KEYS[2:4]}

    with disk.turn() as turn:
        disk.stored.begin(6, turn) if starts_over else disk.stored.give_up(turn)
    assert disk.stored.read(1, b"", ALL_BYTES) == []
    assert disk.restart().stored.partial == (PartialSnapshot(1, 6, 6, b"") if starts_over else None)


@pytest.mark.parametrize(("asked", "left"), [((0, 99), (3, 10)), ((4, 5), (4, 5)), ((5, 5), None), ((10, 99), None)])
def test_the_missing_range_can_be_extended_and_narrowed(asked, left):
    disk = Disk()
    install(disk, 4, applied=3, through=9)
    assert [disk.stored.lacks_only_older(before_ms) for before_ms in (500, 501)] == [False, True]
    arrivals = disk.stored.history_arrivals

    with disk.turn() as turn:
        disk.stored.lack_next(turn)
        disk.stored.lack_only(*asked, turn)
    assert disk.restart().stored.lacking == (left and MissingHistory(*left, b"", 500))
    assert disk.stored.lacks_only_older(501) == disk.stored.expects_history == bool(left)
    assert disk.stored.history_arrivals > arrivals


@pytest.mark.parametrize(("replayed", "fuzzy_through"), [(2, 3), (3, 0)])
def test_a_restart_remembers_the_replay_after_a_snapshot_although_the_history_is_complete(replayed, fuzzy_through):
    disk = Disk()
    install(disk, 1, applied=0, through=3)
    with disk.turn() as turn:
        disk.stored.adopt_purges({"tally": PurgeBounds(1)}, {}, turn.batch)
        disk.stored.history_complete(turn)
    disk.apply(disk.create("a"))
    disk.apply(purges.command(name("a")))
    with disk.batch() as batch:
        disk.records.put_written_through(batch, replayed)
    assert disk.restart().stored.fuzzy_through == fuzzy_through


def test_unreadable_notes_fall_back_to_the_safe_assumption():
    disk = Disk("a")
    install(disk, 4, applied=3)
    with disk.turn() as turn:
        disk.stored.begin(7, turn)
        disk.stored.note_damage("a bad block", turn.batch)
        disk.stored.note_archived(ArchiveProgress(through=3), turn.batch)
        disk.stored.note_cut(turn.batch)
        disk.stored.note_copied(2, turn.batch)
        disk.stored.narrow((0, 9), CHILD, 4, turn.batch)
    intact = disk.restart().stored
    assert (intact.damaged, intact.read_archive_progress().through, intact.leaving.heir.shard) == ("a bad block", 3, CHILD)
    assert None not in (disk.stored.old_history, intact.old_history)
    assert (intact.copied_through, intact.fuzzy_through) == (2, 4)

    kinds = keys.SHARD_PARTIAL, keys.SHARD_LACKING, keys.SHARD_DAMAGED, keys.SHARD_ARCHIVED, keys.SHARD_CUT, keys.SHARD_LEAVING
    for family in Family:
        disk.corrupt(family, lambda key, _: key in [keys.shard_meta(SHARD, kind) for kind in (*kinds, keys.SHARD_COPIED)])
    stored = disk.restart().stored
    assert stored.copied_through == 4
    assert (stored.partial, stored.lacking, stored.leaving.heir) == (None, MissingHistory(0, 4, b""), SplitChild(NO_HEIR, 0))
    assert stored.read_archive_progress() == ArchiveProgress()
    assert stored.damaged not in ("", "a bad block")
    assert stored.old_history is not None
    assert not stored.lacks_only_older(1e15), "the age of the missing history is unknown"


def test_reading_intact_history_skips_exactly_the_corrupt_rows():
    disk = Disk("abc")
    rows = all_rows(disk.history)
    disk.corrupt(Family.HISTORY, lambda key, _: key.endswith(rows[1][0]))

    assert not disk.stored.has_corrupt_history
    found, after = [], b""
    for _ in rows:
        page, after, _ = disk.stored.read_intact_history(MissingHistory(0, 9, after), 4096)
        found += page
    assert (found, disk.stored.has_corrupt_history) == ([rows[0], rows[2]], True)


@pytest.mark.parametrize("heir", [CHILD, NO_HEIR])
@pytest.mark.parametrize("is_cut", [False, True])
def test_a_child_inherits_the_purge_floors_and_the_mark_of_truncated_history(heir, is_cut):
    disk, floors, erased = Disk(), {"tally": PurgeBounds(3)}, {"tally": bytes(8)}
    with disk.batch() as batch:
        disk.cache.note_purged(PurgeRecord(floors, through=2, erased=erased), batch)
        if is_cut:
            disk.stored.note_cut(batch)
        disk.stored.narrow((0, HASHES[3]), heir, 7, batch)

    beside = disk.records.beside(heir)
    assert read_purged(beside) == (PurgeRecord(floors, erased=erased) if heir == CHILD else PurgeRecord())
    assert (beside.transfer_note(keys.SHARD_CUT) is not None) == (is_cut and heir == CHILD)
    assert disk.restart().stored.leaving.heir == SplitChild(heir, HASH_SPACE, 7)


def test_a_snapshot_adds_its_markers_except_those_of_deleted_spaces():
    disk, (a, b) = Disk(), (b"a" * 8, b"b" * 8)
    with disk.batch() as batch:
        disk.cache.note_purged(PurgeRecord(erased={"tally": a, "gone": a}), batch)
        disk.stored.adopt_purges({"gone": PurgeBounds(deleted=True)}, {"tally": a + b}, batch)
    assert read_purged(disk.records).erased == {"tally": a + b}


def test_a_base_erases_the_parents_history_in_slices_and_spares_that_of_the_child(monkeypatch):
    monkeypatch.setattr(snapshot, "ERASED_MAX", 2)
    disk = Disk(KEYS)
    with disk.batch() as batch:
        disk.stored.narrow((0, HASHES[3]), CHILD, 1, batch)
        assert not disk.stored.has_stale_history
        disk.stored.erase_own_history(SHARD, HASHES[3], batch)
    assert disk.restart().stored.has_stale_history

    for _ in KEYS:
        if disk.stored.has_stale_history:
            with disk.batch() as batch:
                disk.stored.erase_stale_history(SHARD, batch)
    assert (list_histories(disk.history), disk.restart().stored.has_stale_history) == (KEYS[3:], False)

    while disk.stored.clears:
        with disk.batch() as batch:
            disk.stored.clear_away(batch, lambda: False)
    assert (list_histories(disk.history), list_histories(disk.history.beside(CHILD))) == ([], KEYS[3:])
    assert (disk.records.interval, disk.restart().stored.leaving) == (None, None)


@pytest.mark.parametrize("has_split", [False, True])
def test_a_base_that_covers_the_child_erases_all_history_and_cancels_the_handover(has_split):
    disk = Disk(KEYS)
    with disk.batch() as batch:
        if has_split:
            disk.stored.narrow((0, HASHES[3]), CHILD, 1, batch)
        disk.stored.erase_own_history(SHARD, HASHES[3] + 1, batch)
    assert (list_histories(disk.history), disk.stored.leaving, disk.restart().stored.leaving) == ([], None, None)
