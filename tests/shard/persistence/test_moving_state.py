"""Tests that pending work, files, code and history stay consistent when checkpoints are replaced, moved or parked."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.documents.runtime import DELETE_CHANNEL
from cluster.errors import InvalidName
from cluster.errors.not_ready import DocumentParked
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Configuration, SnapshotMeta
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import CommandKind, FirstRow, Isolation, decode_first_row, encode_row
from cluster.shard.model.parked import CommandLocation, ParkedState
from cluster.shard.model.purge_summary import PurgeBounds
from cluster.shard.persistence import cache as caching
from cluster.shard.persistence import split_data
from cluster.shard.persistence.changed_documents import ChangedDocuments
from cluster.shard.persistence.snapshot import MissingHistory, ShardMetadata
from cluster.shard.persistence.split_data import GENERATION, NO_HEIR
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.seeds import chance
from tests.shard.apply.operations import erase, offloaded
from tests.shard.parts import SHARD, TALLY
from tests.shard.persistence.disk import HASHES, KEYS, Disk, name
from tests.shard.storage.rows import all_rows

CHILD, ALL_BYTES = SHARD + 1, 1 << 20
FILE = "ab" * 32


def make_tombstone(**fields):
    disk = Disk("a")
    disk.apply(disk.command(CommandKind.DELETE, "a", DELETE_CHANNEL))
    return msgspec.msgpack.encode(replace(decode_record(disk.live("a").record()), **fields))


def list_ended(records, generation=0):
    return records.list_ended("tally", generation, b"", 99, 99)


def list_histories(history):
    return [key for key in KEYS if history.first(name(key))]


def clean_up(disk, may_delete=True):
    for _ in range(30):
        if disk.stored.clears:
            with disk.batch() as batch:
                disk.stored.clear_away(batch, lambda: may_delete)


def split(disk, heir=CHILD, at=HASHES[3]):
    with disk.batch() as batch:
        disk.stored.narrow((0, at), heir, disk.index, batch)
    return disk.stored.leaving


def lose_history(disk, key, index, before=(1, 1)):
    with disk.batch() as batch:
        disk.stored.replace_history(name(key), Isolation(index, 0, "tally", key, "", before, 0), disk.index, batch)


def truncate(disk, key):
    """Turn a document's only history row into the start of a truncated history that depends on its checkpoint."""
    row = disk.history.first(name(key))
    body = encode_row(FirstRow(*msgspec.structs.astuple(decode_first_row(row.body))[:11], record=b""))
    with disk.batch() as batch:
        disk.history.append(batch, name(key), *row.first, row.count, body)


# -- the cache -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True])
def test_the_index_of_pending_work_follows_adoptions_and_purges(restarts):
    disk = Disk("a")
    for ended_ms in 5, 7:
        with disk.batch() as batch:
            disk.cache.adopt(name("a"), make_tombstone(ended_ms=ended_ms), batch)
        disk = disk.restart() if restarts else disk
        assert len(list_ended(disk.records)) == 1

    with disk.batch() as batch:
        for key in "ax":
            assert not disk.cache.purge(name(key), 9, batch).alive
    assert (list_ended(disk.records), disk.cache.ended) == ([], [name("a")])


@pytest.mark.parametrize("event", ["save", "adopt", "purge", "split"])
def test_a_file_that_only_a_command_has_named_is_retained_until_the_checkpoint_is_replaced(event):
    disk = Disk("a")
    disk.change("a")
    with disk.batch() as batch:
        disk.cache.name_files(disk.live("a"), {FILE: 9}, batch)
    assert (disk.stored.names_file(FILE), list(disk.files.doubtful)) == (True, [])

    with disk.batch() as batch:
        match event:
            case "save":
                disk.cache.save_all(batch)
            case "adopt":
                disk.cache.adopt(name("a"), disk.live("a").record(), batch)
            case "purge":
                disk.cache.purge(name("a"), 9, batch)
            case "split":
                disk.stored.narrow((0, 1), NO_HEIR, 2, batch)
    assert (disk.restart().stored.named_files(b"", 9)[0], list(disk.files.doubtful)) == ({}, [FILE])


def test_an_adoption_repairs_a_corrupt_checkpoint():
    disk = Disk("a").restart()
    body = disk.cache.record(name("a"))
    disk.corrupt(Family.RECORDS, lambda *_: True)
    with disk.batch() as batch:
        disk.cache.adopt(name("a"), body, batch)
    assert disk.cache.read_checkpoint(name("a")) == body


@pytest.mark.parametrize("is_doubted", [False, True])
def test_a_parked_document_holds_the_log_and_returns_from_its_checkpoint(is_doubted):
    disk = Disk("ab")
    disk.change("ab")
    cache, parked = disk.cache, ParkedState(name("a"), CommandLocation(9, 0), None, 9)
    if is_doubted:
        cache.unready.hold(name("a"), doubted=True)
    cache.park(parked)
    assert (disk.list_unsaved(), cache.oldest_unsaved(), cache.size_bytes) == (["b"], 2, disk.live("b").weighed_bytes)
    with disk.batch() as batch:
        assert [cache.save_some(through, batch) for through in (1, 2, 3)] == [True, False, False]
    assert (cache.oldest_unsaved(), list(cache.unready.held)) == (2, [name("a")])
    with pytest.raises(DocumentParked):
        disk.live("a")

    assert cache.load_parked(parked, Lineage((2,))).epoch > 1
    parked.live = cache.load_parked(parked, Lineage())
    assert cache.peek_with_stubs("tally", "a") is parked.live
    cache.unpark(parked)
    assert (disk.live("a") is parked.live, parked.live.index, cache.oldest_unsaved()) == (True, 1, None)
    assert bool(cache.unready.held) == is_doubted


def test_a_checkpoint_is_due_exactly_when_the_commands_reach_the_minimum_and_its_own_size(monkeypatch):
    for minimum in 1, 5_000:
        monkeypatch.setattr(caching, "CHECKPOINT_BYTES_MIN", minimum)
        disk = Disk("a")
        sizes = max(minimum, disk.live("a").record_bytes()) - 1, 1
        assert [disk.cache.note_change(disk.live("a"), 2, size, existence_touched=False) for size in sizes] == [False, True]

        disk.save_all()
        assert not disk.cache.note_change(disk.live("a"), 3, 1, existence_touched=False)


# -- snapshots and history -------------------------------------------------------------------------------------------


def test_received_checkpoints_have_their_pending_work_indexed_and_their_code_requested():
    disk, living = Disk(), Disk("a").live("a").record()
    pieces = [(b"tally\0a", living), (b"tally\0b", make_tombstone(ended_ms=5, code_hash=b"gone")), (b"tally\0c", b"rot")]
    with disk.turn() as turn:
        disk.stored.begin(5, turn)
        disk.stored.write(pieces, 5, turn)
    assert (len(list_ended(disk.records, 1)), disk.programs.named, disk.stored.read(1, b"", ALL_BYTES)) == (1, {TALLY}, pieces)


@pytest.mark.parametrize("doubt", [None, "sender", "timeline", "earlier gap", "restart", "rewound"])
def test_only_the_changed_documents_lack_history_if_the_snapshot_is_comparable(doubt):
    sender, disk = Disk("abc"), Disk("abc")
    sender.change("b")
    sender.save_all()
    if doubt == "earlier gap":
        lose_history(disk, "a", 1)
    with disk.turn() as turn:
        disk.stored.begin(2, turn, 1)
        disk.stored.write(sender.stored.read(0, b"", ALL_BYTES), 2, turn, doubted=doubt == "sender")

    disk = disk.restart() if doubt == "restart" else disk
    meta = SnapshotMeta(2, 1, Configuration((1,), recovered=(2,) * (doubt == "timeline")))
    with disk.turn() as turn:
        disk.stored.switch(meta, ShardMetadata(), applied=int(doubt != "rewound"), resets_log=False, turn=turn)
    assert (disk.stored.changed and disk.stored.changed.list_after(b"")) == (None if doubt else [b"tally\0b"])
    assert (disk.stored.lacking.first, disk.log.last_index) == (int(doubt not in ("earlier gap", "rewound")), 0)

    with disk.turn() as turn:
        disk.stored.history_complete(turn)
    assert disk.stored.changed is None


def test_an_isolation_cuts_the_history_and_a_peer_restores_it():
    disk = Disk("ab")
    disk.change("aab")
    rows = all_rows(disk.history)
    lose_history(disk, "a", 3, before=(1, 2))
    assert (all_rows(disk.history), disk.stored.lacking) == (rows[:2] + rows[3:], MissingHistory(2, 4, b""))

    disk.stored.asked_in_vain = True
    with disk.turn() as turn:
        with pytest.raises(InvalidName):
            disk.stored.write_history([rows[2], (b"tally", b"")], b"x", turn)
        disk.stored.write_history([], b"a", turn)
        assert not disk.stored.expects_history
        disk.stored.write_history(rows[2:3], rows[2][0], turn)
    assert (all_rows(disk.history), disk.restart().stored.lacking.after) == (rows, rows[2][0])
    assert (disk.stored.expects_history, disk.programs.named, disk.stored.old_history) == (True, {TALLY}, None)


def test_a_peer_receives_the_requested_rows_the_one_before_them_and_every_erasure():
    disk, peer = Disk("abc"), Disk("abc")
    disk.apply(erase(disk))
    disk.change("bbbb")
    erasure, *rows = all_rows(disk.history)
    peer.stored.lacking = MissingHistory(3, 5, b"")
    pieces, after, _ = disk.stored.read_history(peer.stored.lacking, ALL_BYTES)
    assert [piece for piece in pieces if piece != rows[-1]] == [erasure, *rows[1:4]]

    with peer.turn() as turn:
        peer.stored.write_history(pieces, after, turn)
    first, *later = all_rows(peer.history)
    assert (first[0], later) == (erasure[0], [rows[0], *rows[2:4], rows[-1]])


def test_an_earlier_row_is_stored_only_to_begin_a_history_that_the_shard_owns():
    sender, disk = Disk(KEYS[:3]), Disk(KEYS[:1])
    own = all_rows(disk.history)
    disk.cache.narrow((0, HASHES[2]))
    disk.stored.lacking = MissingHistory(1, 9, b"")
    with disk.turn() as turn:
        disk.stored.write_history(all_rows(sender.history), b"x", turn)
    assert (list_histories(disk.history), own[0] in all_rows(disk.history)) == (KEYS[:2], True)


def test_a_received_history_that_depends_on_its_checkpoint_marks_the_replica_as_truncated():
    sender, disk = Disk("a"), Disk("a")
    truncate(sender, "a")
    disk.stored.lacking = MissingHistory(0, 9, b"")
    with disk.turn() as turn:
        disk.stored.write_history(all_rows(sender.history), b"x", turn)
    assert disk.restart().stored.old_history is not None


def test_the_floors_of_a_snapshot_are_swept_again_whenever_history_arrives():
    disk = Disk("a")
    with disk.batch() as batch:
        for space in "ba":
            disk.stored.adopt_purges({space: PurgeBounds(3)}, {}, batch)
        assert disk.cache.purged.unswept == ("a", "b")
        disk.cache.note_purged(replace(disk.cache.purged, unswept=()), batch)
    lose_history(disk, "a", 1)
    assert disk.restart().cache.purged.unswept == ("a", "b")


# -- splits ----------------------------------------------------------------------------------------------------------


def test_a_child_gets_the_current_state_of_exactly_its_documents_whenever_they_change(monkeypatch):
    source, tombstone = chance(), make_tombstone(ended_ms=5)
    monkeypatch.setattr(split_data, "CHANGED_FEW", 1)
    for _ in range(10):
        monkeypatch.setattr(split_data, "SLICE_ROWS", source.randint(1, 6))
        disk = Disk(KEYS)
        disk.cache.narrow((0, HASHES[5]))
        disk.change(KEYS[2:3])
        target = disk.records.beside(CHILD)
        with disk.batch() as batch:
            target.put(batch, GENERATION, name("of an earlier attempt"), tombstone)

        staging, purged = disk.stored.prepare(Split(SHARD, HASHES[2], CHILD)), set()
        while not staging.ready:
            with disk.batch() as batch:
                staging.step(batch)
            key = source.choice(KEYS[:5])
            with disk.batch() as batch:
                match source.randrange(6) if disk.live(key).alive else None:
                    case 0:
                        purged.add(key)
                        disk.cache.purge(name(key), disk.index, batch)
                    case 1:
                        disk.cache.adopt(name(key), tombstone, batch)
                    case 2 | 3:
                        disk.change([key])
        assert len(staging.changed) <= 1

        with disk.batch() as batch:
            staging.finish(batch)
        expected = {key: disk.live(key).record() for key in KEYS[2:5] if key not in purged}
        assert {keys.document_of(each).key: body for each, body in target.walk(GENERATION, b"")} == expected
        assert len(list_ended(target, GENERATION)) == sum(decode_record(body).ended_ms > 0 for body in expected.values())


@pytest.mark.parametrize("heir", [CHILD, NO_HEIR])
def test_history_that_no_child_inherits_waits_until_it_may_be_deleted(heir):
    disk = Disk(KEYS)
    with disk.batch() as batch:
        disk.cache.adopt(name(KEYS[4]), make_tombstone(ended_ms=5), batch)
    disk.cache.narrow((0, HASHES[5]))
    leaving = split(disk, heir)
    clean_up(disk, may_delete=False)
    assert (leaving.waits, leaving.given, KEYS[5] in list_histories(disk.history)) == (True, False, True)

    clean_up(disk)
    assert (leaving.waits, leaving.damaged, list_histories(disk.history), list_ended(disk.records)) == (
        False,
        False,
        KEYS[:3],
        [],
    )
    assert list_histories(disk.history.beside(heir)) == (KEYS[3:5] if heir else [])
    assert {keys.document_of(each).key for each, _ in disk.records.walk(0, b"")} == set(KEYS[:3])


@pytest.mark.parametrize(("whose", "row"), [("parent", 0), ("parent", 1), ("child", 0)])
def test_unreadable_history_is_not_handed_over_and_is_reported(whose, row):
    disk = Disk(KEYS[3:4])
    disk.change(KEYS[3:4])
    rows, theirs = all_rows(disk.history), disk.history.beside(CHILD)
    before = {key for key, _ in disk.engine.scan(Family.HISTORY, b"", b"\xff")}
    if whose == "child":
        with disk.batch() as batch:
            theirs.put_named(batch, *rows[0])
    disk.corrupt(Family.HISTORY, lambda key, _: key.endswith(rows[row][0]) and (key in before) == (whose == "parent"))

    leaving = split(disk)
    clean_up(disk)
    assert (leaving.damaged, disk.stored.clears, all_rows(disk.history)) == (True, False, [])
    assert all_rows(theirs, rows[0][0] if whose == "child" else b"") == [rows[1 - row]] * (whose == "parent")


@pytest.mark.parametrize("checkpoint", ["current", "later", "cold"])
def test_a_truncated_history_takes_along_the_checkpoint_that_it_starts_from(checkpoint):
    disk = Disk("a")
    truncate(disk, "a")
    record = disk.live("a").record()
    if checkpoint != "current":
        disk.replay(disk.add("a", 1) if checkpoint == "later" else offloaded(disk)[0])
        disk.save_all()

    split(disk, at=1)
    clean_up(disk)
    first = decode_first_row(disk.history.beside(CHILD).first(name("a")).body)
    assert first.record == (record if checkpoint == "current" else b"")


def test_a_child_learns_up_to_which_entry_the_history_has_no_gaps():
    disk = Disk(KEYS)
    disk.change(KEYS)
    lose_history(disk, KEYS[0], 3)
    disk.stored.prepare(Split(SHARD, HASHES[3], CHILD))
    leaving = split(disk)
    assert (leaving.heir.whole_through, leaving.gaps_through, leaving.end, disk.cache.on_change) == (2, 7, HASH_SPACE, None)

    with disk.turn() as turn:
        disk.stored.history_complete(turn)
    assert split(disk, at=HASHES[1]).heir.whole_through == 2


def test_a_corrupt_checkpoint_that_a_truncated_history_starts_from_is_reported():
    disk = Disk("a")
    truncate(disk, "a")
    disk.corrupt(Family.RECORDS, lambda key, _: key.endswith(b"tally\0a"))
    cleanup = split(disk, at=1)
    with disk.batch() as batch:
        cleanup.step(0, (0, 1), disk.cache.indexer, batch, lambda: True)
    assert cleanup.damaged


def test_another_gap_in_the_history_outdates_the_list_of_changed_documents():
    disk = Disk("a")
    disk.change("a")
    disk.stored.changed = ChangedDocuments(1)
    lose_history(disk, "a", 2)
    assert disk.stored.changed is None
