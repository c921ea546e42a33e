"""Tests the admission of uploads at their exact limits, the order of their chunks, and the checks of references to them."""

import json
import math

import pytest

from cluster.documents.state.values.blob import BLOB_BYTES_MAX, UPLOAD_DIGITS
from cluster.errors import FileGone, InvalidPayload, InvalidRequest, Overloaded, StorageFull, TooLarge, Unavailable, UploadLost
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.files import state, uploads
from cluster.shard.files.references import BYTES_PER_STEP, FROM_ARCHIVE_MS, SOON_MS, UploadedFiles
from cluster.shard.files.uploads import PAUSE_MS_MAX, REPLACED_QUOTAS, RESERVED_SLOTS, STALLED_MS, UPLOADS_MAX
from cluster.shard.messages.files import Hold
from cluster.shard.model.entries import importer_of
from cluster.shard.model.settings import SpaceSettings
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.files.file_node import HOLD_MS, NAME, FileNode, hash_of, hold_of
from tests.node.core.snapshot.stubs import Stub

SIZE = BLOB_BYTES_MAX + 1
FILM = bytes(SIZE)
HASH = hash_of(FILM)


class Leader(FileNode):
    """A leader whose voters answer as the test says, in a space with these settings."""

    def __init__(self, **limits):
        super().__init__()
        self.has_majority = self.is_unknown = False
        self.admissions, self.steps = [], []
        self.blobs = Stub(takes_files=True, files={})
        voters = Stub(hold=lambda upload: self.has_majority, do_not_know=lambda upload: self.is_unknown)
        usage = Stub(check=self.admissions.append, charge_read=lambda space, key, who, steps: self.steps.append(steps))
        settings = Stub(by_space={"album": SpaceSettings("album", **limits)})
        self.shard = UploadedFiles(self.files, self.uploads, usage, settings, voters)

    def send(self, upload="u", offset=-1, data=b"", *, size=SIZE, who="alice", key="a", now_ms=0):
        operation = Operation(1, Kind.UPLOAD, "album", key, who, upload, data, epoch=7, index=offset, credit=size)
        if who == importer_of("album"):
            return json.loads(self.shard.take_imported(operation, self.turn, now_ms))
        return json.loads(self.shard.take(Stub(instance=Stub(blobs=self.blobs)), operation, self.turn, now_ms))

    def refuse(self, error, *arguments, **options):
        with pytest.raises(error):
            self.send(*arguments, **options)

    def count_rows(self):
        self.end_turn()
        return super().count_rows()


@pytest.mark.parametrize("who", ["alice", importer_of("album")])
def test_an_upload_takes_each_chunk_once_and_ends_when_a_majority_has_it(who):
    leader, head = Leader(), FILM[:PART_BYTES]
    assert leader.send(who=who) == {"upload": "u"}
    leader.refuse(UploadLost, "u", 1, head, who=who)
    leader.refuse(UploadLost, "u", 0, head, who="mallory", size=2 * SIZE)
    leader.refuse(UploadLost, "v", 0, head, who=who)
    leader.refuse(InvalidRequest, "u", 0, head[1:], who=who)

    leader.steps.clear()
    for offset, data in [(0, head), (-1, b""), (0, head), (PART_BYTES, b"\0"), (-1, b"")]:
        assert leader.send("u", offset, data, who=who) == {"upload": "u"}
    assert leader.files.holds == {"u": Hold("u", *NAME, who, HASH, SIZE, 7 + HOLD_MS)}
    assert (leader.turn.files_kept, list(leader.files.wanted), len(leader.uploads)) == (["u"], [(NAME, "u")], 0)

    leader.refuse(UploadLost, key="b")
    leader.refuse(Unavailable, "u", SIZE, who=who)
    leader.has_majority = True
    assert leader.send("u", SIZE, who=who) == {"hash": HASH, "size": SIZE, "upload": "u"}
    assert (leader.steps, len(leader.admissions)) == ([PART_BYTES // BYTES_PER_STEP] * 2 + [0], 4)


def test_a_leader_with_a_hold_but_no_file_does_not_vouch_for_it():
    leader = Leader()
    leader.files.keep(hold_of(FILM), leader.turn.batch)
    leader.send("u", PART_BYTES, b"\0")
    leader.is_unknown = True
    leader.refuse(UploadLost, "u", SIZE)
    assert (leader.turn.files_kept, leader.files.holds) == ([], {})


def test_an_upload_needs_a_large_file_disk_space_and_a_document_that_takes_it():
    leader = Leader(file_bytes_max=SIZE)
    leader.refuse(InvalidRequest, size=SIZE - 1)
    leader.refuse(TooLarge, size=SIZE + 1)
    leader.files.no_room = "full"
    leader.refuse(StorageFull)
    for leader.blobs in (Stub(takes_files=False), None):
        leader.refuse(InvalidRequest)
    assert leader.count_rows() == 0


def test_the_quota_of_a_document_counts_referenced_held_and_arriving_files():
    leader = Leader(files_bytes_max=4 * SIZE)
    leader.blobs.files = {"00": SIZE}
    leader.files.keep(Hold("h", *NAME, "bob", "01", SIZE, 0), leader.turn.batch)
    leader.send("v", who="carol")
    leader.send("w", key="b")
    leader.refuse(TooLarge, size=SIZE + 1)
    leader.send()

    rows = leader.count_rows()
    leader.refuse(TooLarge, "u", 0, FILM[:PART_BYTES], size=SIZE + 1)
    assert (len(leader.uploads), leader.count_rows()) == (2, rows - 1), "an upload that outgrows the quota is dropped"


def test_replaced_files_are_exempt_from_the_quota_up_to_a_limit():
    leader = Leader(files_bytes_max=2 * SIZE)
    leader.files.keep(Hold("h", *NAME, "bob", "01", (2 * REPLACED_QUOTAS + 1) * SIZE, 0), leader.turn.batch)
    leader.files.found_named({"01": 1})
    leader.refuse(TooLarge, size=SIZE + 1)
    leader.send()


@pytest.mark.parametrize("is_complete", [False, True])
def test_a_second_unreferenced_upload_leaves_half_of_the_quota_to_others(is_complete):
    leader = Leader(files_bytes_max=4 * SIZE)
    leader.files.keep(hold_of(FILM), leader.turn.batch) if is_complete else leader.send()
    leader.send("elsewhere", key="b")
    leader.refuse(TooLarge, "v", size=SIZE + 1)
    leader.send("v")


def test_the_unreferenced_bytes_of_a_principal_are_limited_across_documents(monkeypatch):
    monkeypatch.setattr(uploads, "UNNAMED_BYTES_MAX", 3 * SIZE + 1)
    leader = Leader()
    leader.files.keep(hold_of(FILM), leader.turn.batch)
    leader.send("v", key="b")
    leader.send("v", 0, FILM[:PART_BYTES], key="b", size=SIZE + 1)
    leader.refuse(TooLarge, "w", key="c", size=SIZE + 1)
    leader.send("w", key="c")
    leader.send("x", who=importer_of("album"), size=4 * SIZE)


def test_slots_are_reserved_for_first_uploads_which_also_evict_a_stalled_one():
    leader = Leader()
    for number in range(uploads.UPLOADS_OF_ONE_MAX):
        leader.send(f"a{number}", now_ms=1)
    leader.refuse(Overloaded)
    while len(leader.uploads) < UPLOADS_MAX - RESERVED_SLOTS:
        leader.send(f"b{len(leader.uploads)}", who=f"user{len(leader.uploads) // 2}", now_ms=2)
    leader.refuse(Overloaded, who="user10", now_ms=2 * STALLED_MS)

    while len(leader.uploads) < UPLOADS_MAX:
        leader.send(f"c{len(leader.uploads)}", who=f"user{len(leader.uploads)}", now_ms=2)
    leader.refuse(Overloaded, who="bob", now_ms=STALLED_MS)
    leader.send(who="bob", now_ms=STALLED_MS + 1)
    leader.refuse(UploadLost, "a0", 0, FILM[:PART_BYTES])
    assert len(leader.uploads) == leader.count_rows() == UPLOADS_MAX


def test_an_idle_upload_is_dropped_with_its_chunks():
    leader = Leader()
    leader.send("u")
    leader.send("v", now_ms=1)
    leader.send("u", 0, FILM[:PART_BYTES], now_ms=5)
    for now_ms, left in [(1 + PAUSE_MS_MAX, 1), (5 + PAUSE_MS_MAX, 0)]:
        assert leader.task.deadline_ms == now_ms
        leader.tick(now_ms)
        assert len(leader.uploads) == left
    assert (leader.count_rows(), leader.uploads.deadline_ms) == (0, math.inf)


@pytest.mark.parametrize(
    ("reference", "time_ms", "is_unknown", "error"),
    [
        ((HASH, SIZE, "u"), 999, False, Unavailable),
        ((HASH, SIZE, "u"), 1_000, False, UploadLost),
        ((HASH, SIZE, "u"), 0, True, UploadLost),
        ((HASH, SIZE + 1, "u"), 0, False, InvalidPayload),
        ((HASH, SIZE, "v"), 0, False, Unavailable),
        ((HASH, SIZE, "v"), 0, True, UploadLost),
    ],
)
def test_a_reference_needs_a_matching_hold_on_a_majority(reference, time_ms, is_unknown, error):
    leader = Leader()
    leader.files.keep(hold_of(FILM), leader.turn.batch)
    leader.is_unknown = is_unknown
    with pytest.raises(error):
        leader.shard.check(NAME, [reference], time_ms)
    assert list(leader.files.wanted) == [(NAME, reference[2])] * (error is Unavailable)


def test_a_copy_holds_its_files_on_a_majority_and_renews_an_expired_hold(monkeypatch):
    leader = Leader()

    def refuse_copy(error, time_ms, name=NAME):
        with pytest.raises(error):
            leader.shard.copy(name, "alice", {HASH: SIZE}, time_ms)
        leader.tick(0)

    refuse_copy(Unavailable, 5)
    refuse_copy(Unavailable, 6)
    ((upload, hold),) = leader.files.holds.items()
    assert (len(upload), hold) == (UPLOAD_DIGITS, hold_of(FILM, 5 + HOLD_MS, upload))
    leader.has_majority = True
    leader.shard.copy(NAME, "alice", {HASH: SIZE}, 4 + HOLD_MS)
    refuse_copy(Unavailable, 5 + HOLD_MS)
    assert leader.files.holds[upload].until_ms == 5 + 2 * HOLD_MS

    monkeypatch.setattr(state, "SOUGHT_MAX", 0)
    refuse_copy(Overloaded, 0, ("album", "b"))
    refuse_copy(Overloaded, 0, ("other", "a"))
    assert len(leader.files.holds) == 3
    leader.files.gone.add(HASH)
    refuse_copy(FileGone, 0)


def test_a_read_returns_a_chunk_or_says_when_to_retry():
    leader = Leader()

    def refuse_read(error, number=1):
        with pytest.raises(error) as raised:
            leader.shard.part(HASH, number)
        return raised.value.retry_after_ms

    assert (refuse_read(Unavailable), leader.files.read) == (SOON_MS, {})
    leader.files.away[HASH] = SIZE
    assert (refuse_read(Unavailable), list(leader.files.read)) == (FROM_ARCHIVE_MS, [HASH])
    leader.files.gone.add(HASH)
    refuse_read(FileGone)

    leader.store(FILM)
    assert leader.shard.part(HASH, 1) + leader.shard.part(HASH, 2) == FILM
    refuse_read(InvalidRequest, 0)
    refuse_read(InvalidRequest, 3)
    leader.corrupt_metadata(HASH)
    assert (refuse_read(Unavailable), list(leader.files.damaged)) == (SOON_MS, [HASH])
