"""Tests for FileReconciler: when holds end, which files are deleted and when, and how missing files are found."""

import math

import pytest

from cluster.node.core.files import reconciler as module
from cluster.node.core.files.reconciler import LEFT_MS, LOOK_MS
from cluster.shard.messages.files import HoldOverdue
from tests.node.core.files.file_node import HOLD_MS, FileNode, hash_of, hold_of
from tests.node.core.snapshot.stubs import Stub, raise_damage

FILM = b"film"
HASH = hash_of(FILM)


class Collector(FileNode):
    """A node that stores FILM."""

    def __init__(self):
        super().__init__()
        self.store(FILM)

    def tick(self, *times_ms):
        for now_ms in times_ms:
            self.task.reconciler.tick(now_ms)
            sent = self.end_turn()
        return sent

    def has_film_after(self, *times_ms):
        self.tick(*times_ms)
        return self.files.has(HASH)


@pytest.mark.parametrize("kept_by", ["nothing", "hold", "reference", "split"])
def test_a_doubted_file_is_deleted_by_the_second_scan_unless_it_is_needed(kept_by):
    node = Collector()
    node.add_replica(1)
    other = node.add_replica(2, *[FILM] * (kept_by in ("reference", "split")))
    other.stored.leaving = Stub() if kept_by == "split" else None
    assert node.task.deadline_ms == LEFT_MS
    if kept_by == "hold":
        node.files.keep(hold_of(FILM, 10 * LOOK_MS), node.turn.batch)

    node.files.doubt([(HASH, 4)], [])
    assert node.task.deadline_ms == 0
    assert (node.has_film_after(0, LOOK_MS - 1), node.task.deadline_ms) == (True, LOOK_MS)
    assert node.has_film_after(LOOK_MS) == (kept_by != "nothing")
    assert node.task.deadline_ms == (2 * LOOK_MS if kept_by in ("hold", "split") else LEFT_MS)


@pytest.mark.parametrize("event", ["nothing", "reference", "hold", "unsettled", "removal"])
def test_a_scan_in_slices_notices_what_happens_between_them(event):
    node = Collector()
    node.add_replica(1)
    node.add_replica(2)
    node.files.doubt([(HASH, 4)], [])
    node.tick(0)
    node.context.expired = True
    assert (node.has_film_after(LOOK_MS), node.task.busy) == (True, True)

    if event == "reference":
        node.files.need(HASH, 4)
    elif event == "hold":
        node.files.keep(hold_of(FILM), node.turn.batch)
    elif event == "removal":
        del node.context.replicas[2]
    node.is_unsettled = event == "unsettled"
    assert node.has_film_after(*[LOOK_MS] * 5) == (event not in ("nothing", "removal"))
    assert not node.task.busy


def test_the_files_of_a_replica_that_left_are_kept_for_an_hour():
    node = Collector()
    replica = node.add_replica(1, FILM)
    assert (node.has_film_after(LEFT_MS), node.task.deadline_ms) == (True, math.inf)

    del node.context.replicas[replica.id]
    node.files.replica_left = True
    assert node.task.deadline_ms == LEFT_MS + LOOK_MS
    assert (node.has_film_after(2 * LEFT_MS, 3 * LEFT_MS - 1), node.task.deadline_ms) == (True, 3 * LEFT_MS)
    assert (node.has_film_after(3 * LEFT_MS), node.count_rows()) == (False, 0)


@pytest.mark.parametrize("interruption", ["none", "reference", "unsettled"])
def test_while_replicas_keep_leaving_a_file_goes_after_an_hour_without_a_reference(interruption):
    node = Collector()
    node.files.replica_left = True
    assert node.has_film_after(LEFT_MS)

    if interruption == "reference":
        node.files.need(HASH, 4)
    node.is_unsettled = interruption == "unsettled"
    node.tick(LEFT_MS + LOOK_MS)
    node.is_unsettled, node.files.replica_left = False, True
    assert node.has_film_after(2 * LEFT_MS) == (interruption != "none")


def test_deletions_wait_while_the_disk_has_data_that_no_replica_covers():
    node = Collector()
    node.is_unsettled = True
    node.files.doubt([(HASH, 4)], [])
    assert node.has_film_after(0, LOOK_MS, 2 * LOOK_MS, 3 * LOOK_MS)

    node.is_unsettled = False
    assert not node.has_film_after(4 * LOOK_MS, 5 * LOOK_MS)


def test_a_full_scan_stops_the_search_for_files_that_nothing_references():
    node = Collector()
    node.files.lacking["00"] = node.files.away["01"] = 1
    node.tick(LEFT_MS, LEFT_MS + LOOK_MS, LEFT_MS + 2 * LOOK_MS)
    assert node.files.awaited_files() == []


@pytest.mark.parametrize(("is_named", "is_split", "stays"), [(True, False, True), (False, False, False), (True, True, False)])
def test_a_hold_ends_when_its_replica_has_applied_its_deadline(is_named, is_split, stays):
    node = Collector()
    replica = node.add_replica(1, *[FILM] * is_named, leads=True)
    replica.stored.leaving, replica.applied_ms = Stub() if is_split else None, LOOK_MS - 1
    node.files.keep(hold_of(FILM, LOOK_MS), node.turn.batch)
    node.tick(0, LOOK_MS, LOOK_MS + 1)
    assert (replica.proposed, list(node.files.holds)) == ([LOOK_MS], ["u"])

    replica.applied_ms = LOOK_MS
    node.tick(2 * LOOK_MS)
    assert (node.files.holds, HASH not in node.files.doubtful, node.files.replica_left) == ({}, stays, False)


@pytest.mark.parametrize("obstacle", ["none", "disconnected", "behind", "unhealthy"])
def test_only_a_follower_that_is_caught_up_reports_an_overdue_hold(obstacle):
    node = Collector()
    replica = node.add_replica()
    replica.applied -= obstacle == "behind"
    replica.health.may_propose = obstacle != "unhealthy"
    node.context.connected -= {"n2"} if obstacle == "disconnected" else set()
    node.files.keep(hold_of(FILM, 5), node.turn.batch)
    assert (node.tick(5), replica.proposed) == ([("n2", HoldOverdue(1, 5))] * (obstacle == "none"), [])


def test_a_leader_with_disk_space_ends_a_hold_that_is_overdue_by_its_own_clock():
    node = Collector()
    leader, follower = node.add_replica(1, leads=True), node.add_replica(2)
    for shard, now_ms, no_room in [(1, 4, ""), (1, 5, ""), (1, 6, "full"), (2, 7, ""), (3, 8, "")]:
        node.files.no_room = no_room
        node.task.reconciler.on_overdue("n2", HoldOverdue(shard, 5), now_ms)
    assert (leader.proposed, follower.proposed) == ([5], [])


@pytest.mark.parametrize(("early_ms", "is_unsettled"), [(0, False), (1, False), (0, True)])
def test_a_hold_without_a_replica_lasts_twice_as_long(early_ms, is_unsettled):
    node = Collector()
    node.is_unsettled = is_unsettled
    node.files.keep(hold_of(FILM, 5), node.turn.batch)
    node.tick(5 + HOLD_MS - early_ms)
    assert (bool(node.files.holds), node.files.doubtful) == (bool(early_ms) or is_unsettled, {})
    assert node.files.replica_left == (not early_ms)


@pytest.mark.parametrize(("has_failed", "is_unsettled"), [(True, True), (True, False), (False, True)])
def test_the_holds_of_a_failed_replica_stay_while_its_entries_are_unsettled(has_failed, is_unsettled):
    node = Collector()
    replica = node.add_replica()
    replica.applied_ms, replica.health.failed, node.is_unsettled = 1_000, has_failed, is_unsettled
    node.files.keep(hold_of(FILM), node.turn.batch)
    node.tick(0)
    assert bool(node.files.holds) == (has_failed and is_unsettled)


def test_a_hold_that_is_renewed_during_a_scan_stays():
    node = Collector()
    node.add_replica().applied_ms = 1_000
    for upload in "uv":
        node.files.keep(hold_of(FILM, upload=upload), node.turn.batch)
    node.context.expired = True
    node.tick(0)

    node.files.renew(hold_of(FILM, 2_000, "v"), node.turn.batch)
    node.tick(0, 0)
    assert node.files.holds == {"v": hold_of(FILM, 2_000, "v")}


def test_references_are_read_in_pages_to_find_the_missing_files(monkeypatch):
    monkeypatch.setattr(module, "ROWS_AT_ONCE", 2)
    node, missing = Collector(), [b"1", b"2", b"3", b"4"]
    node.add_replica(1, FILM, *missing)
    node.add_replica(2).stored.named_files = raise_damage
    node.files.keep(hold_of(FILM), node.turn.batch)
    node.files.unread, node.context.expired = dict.fromkeys([1, 2, 3]), True
    assert node.task.busy
    node.tick(0)
    assert 0 < len(node.files.lacking) <= 2

    node.tick(0, 0, 0, 0)
    assert (node.files.lacking, node.files.unread, node.files.unnamed) == ({hash_of(each): 1 for each in missing}, {}, {})


@pytest.mark.parametrize("restarts", [False, True])
def test_a_file_with_corrupt_metadata_is_fetched_again_and_its_chunks_are_deleted(restarts):
    node = Collector()
    node.add_replica(1, FILM)
    node.corrupt_metadata(HASH)
    if restarts:
        node.files.found_damaged(HASH, node.turn.batch)
        node.end_turn()
        node.start()
    else:
        node.files.note_damaged(HASH)
    assert node.task.busy

    node.tick(0, 1)
    assert (node.count_rows(), node.task.busy, node.files.lacking) == (0, False, {} if restarts else {HASH: 4})


def test_a_restart_deletes_the_chunks_of_unfinished_transfers():
    node = FileNode()
    receipt = node.files.new_receipt()
    node.files.store.begin(node.turn.batch, receipt)
    node.files.store.put_part(node.turn.batch, receipt, 0, FILM)
    node.end_turn()

    node.start()
    node.end_turn()
    assert node.count_rows() == 0
