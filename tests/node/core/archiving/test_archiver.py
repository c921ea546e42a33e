"""Tests for the coordination of archiving on one node: the progress that it records, reports and distrusts."""

import math
from itertools import count
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.ids import DocumentId
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.shard.archive.names import BASES, CODE, DAY_MS, FILES, IDENTITY, LOGS, NODES, PACKS
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.messages.ready import ArchivedItem
from cluster.shard.model.entries import CommandKind
from tests.node.core.archiving.stub_node import CHAIN, SPLIT, START_MS, Node, make_command, make_entry, make_row

ENTRY = make_entry(make_command())
CHECK_MS = 1_200
CHECKS_MS = 4 * CHECK_MS


def boot(node, number=1, **config):
    """Start a process on a node, with the progress on its disk."""
    ids = count(number * 100)
    config = ArchiveConfig(every_ms=100, **config)
    archiver = Archiver(node, node.files, config, number, node.bundles.get, lambda size: next(ids).to_bytes(size, "big"))
    node.uploads, node.downloads, node.in_flight = archiver.uploads, archiver.downloads, []
    node.archiver = node.drive(archiver, lambda: archiver.tick(node.now_ms))
    for replica in node.replicas.values():
        replica.archive = None
        archiver.look_at(replica, node.now_ms)
    return archiver


def start(*, runs=True, **config):
    """Return a node that leads three shards with three entries each, the replica of shard 1, and the archiver."""
    node = Node(0, 1, 2)
    for replica in node.replicas.values():
        replica.commit(b"", ENTRY, ENTRY)
    archiver = boot(node, **config)
    if runs:
        node.run(CHECK_MS)
        assert list_restorable(node) == [0, 1, 2]
    return node, node.replicas[1], archiver


def commit(node, replica, *payloads):
    replica.commit(*payloads)
    node.archiver.look_at(replica, node.now_ms)


def list_restorable(node):
    """Return the restorable shards, after checking that the progress of each shard led here is stored and reported."""
    told = {shard: progress for peer, item in node.sent if isinstance(item, ArchivedItem) for shard, progress in item.shards}
    for replica in node.archiver.restorable:
        assert replica.progress == replica.stored.progress
        assert replica.progress.continues(told[replica.id])
        assert replace(told[replica.id], logs=()) == replace(replica.progress, logs=())
    assert {peer for peer, _ in node.sent} <= {"n2"}
    return [replica.id for replica in node.archiver.restorable]


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("hanging", [NODES, LOGS, BASES, CODE])
def test_no_shard_is_restorable_until_every_kind_of_object_is_confirmed(hanging, is_late):
    node, replica, archiver = start(runs=False)
    node.is_late = is_late
    node.hang(hanging)
    node.run(500)
    assert not archiver.restorable
    assert archiver.owns_archive == (hanging in (BASES, CODE))

    node.hang()
    node.run(500)
    assert list_restorable(node) == [0, 1, 2]
    assert not archiver.without_base
    assert not archiver.cut
    assert not archiver.gaps
    assert (replica.progress.through, replica.progress.base) == (3, 3)
    assert archiver.lag_ms(node.now_ms) == 0
    assert not replica.progress.marks


@pytest.mark.parametrize("failing", [IDENTITY, LOGS, "/end"])
def test_a_failed_read_is_reported_until_it_succeeds(failing):
    node, _, archiver = start(runs=False)
    node.fail_reads(failing)
    node.run(2 * CHECK_MS)
    assert archiver.trouble == "away"

    node.fail_reads()
    node.run(1_000)
    assert not archiver.trouble


def test_a_new_leader_is_restorable_only_after_an_audit_and_an_entry_of_its_term():
    node, replica, _ = start()
    replica.elect()
    commit(node, replica)
    node.run(200)
    assert list_restorable(node) == [0, 2]

    node.hang("/end")
    replica.elect()
    commit(node, replica, b"")
    node.run(200)
    assert list_restorable(node) == [0, 2]
    node.hang()
    node.run()
    assert list_restorable(node) == [0, 1, 2]

    replica.cache.interval, node.replicas[2].serves = (0, 1), False
    assert list_restorable(node) == [0]


@pytest.mark.parametrize("change", ["codes", "isolated", "hosts"])
def test_the_system_shard_is_restorable_once_the_metadata_that_a_restore_needs_is_archived(change):
    node, _, _ = start()
    node.metadata.current = replace(node.metadata.current, version=2, **{} if change == "codes" else {change: ("new",)})
    node.metadata.codes = {b"new"} if change == "codes" else set()
    commit(node, node.replicas[1], *[ENTRY] * 5)
    commit(node, node.replicas[0], ENTRY)
    assert (0 in list_restorable(node)) == (change == "hosts")

    node.run(100)
    commit(node, node.replicas[0], ENTRY)
    assert 0 in list_restorable(node)


def test_a_bundle_that_missed_its_log_object_is_uploaded_when_it_arrives():
    node, replica, _ = start()
    commit(node, replica, make_entry(make_command(CommandKind.CREATE, code=b"new")))
    node.run(10_100)
    assert replica.progress.through == 4
    assert not list_restorable(node)

    node.bundles[b"new"] = b"bundle"
    node.run(CHECK_MS)
    assert list_restorable(node) == [0, 1, 2]


@pytest.mark.parametrize(("age_ms", "is_corrupt", "lag_ms"), [(700, False, 700), (-700, False, 0), (700, True, 0)])
def test_the_lag_is_the_age_of_the_oldest_unarchived_command_of_a_shard_led_here(age_ms, is_corrupt, lag_ms):
    node, replica, archiver = start()
    replica.raft.damaged = {6} if is_corrupt else set()
    commit(node, replica, b"", SPLIT, make_entry(at_ms=START_MS + CHECK_MS - age_ms), ENTRY)
    archiver.look_at(replica, node.now_ms + 30)
    assert archiver.lag_ms(node.now_ms + 50) == lag_ms + 50

    replica.serves = False
    assert archiver.lag_ms(node.now_ms + 50) == 0


@pytest.mark.parametrize(("limit", "released"), [(12, []), (11, [1]), (8, [1]), (7, [1, 2]), (2, [0, 1, 2])])
def test_an_excessive_backlog_releases_the_longest_logs_down_to_three_quarters_of_the_limit(limit, released):
    size = Node(1).replicas[1].log_size.add(1, len(ENTRY))
    node, _, archiver = start(backlog_bytes=limit * size)
    node.hang(LOGS)
    for shard, entries in [(0, 2), (1, 6), (2, 4)]:
        commit(node, node.replicas[shard], *[ENTRY] * entries)
    node.run()

    assert archiver.cut == released
    assert not any(replica.progress.gap for replica in node.replicas.values())


def test_a_shard_that_is_released_before_it_has_shipped_anything_has_a_gap_until_its_first_base():
    node, replica, archiver = start(runs=False, backlog_bytes=0)
    commit(node, replica, ENTRY)
    node.hang(BASES)
    node.run(500)
    assert archiver.cut == [1]
    assert replica.stored.progress.gap

    node.hang()
    node.run(500)
    assert not archiver.cut
    assert not archiver.gaps


@pytest.mark.parametrize(("cut", "has_gap"), [(3, False), (4, True), (6, True)])
def test_a_gap_is_counted_and_reported_until_a_later_base(cut, has_gap):
    node, replica, archiver = start()
    commit(node, replica, ENTRY, ENTRY, ENTRY)
    replica.raft.snapshot.index = cut
    node.hang(BASES)
    for _ in range(2):
        assert archiver.cut == archiver.without_base == [1] * has_gap
        assert not archiver.without_packs
        node.run(100)
    assert archiver.gaps == has_gap
    assert replica.progress.through == 6

    node.hang()
    node.run(100)
    assert list_restorable(node) == [0, 1, 2]
    assert not archiver.cut
    assert replica.progress.base == (6 if has_gap else 3)


def test_a_gap_invalidates_the_base_that_is_being_written():
    node, replica, _ = start(base_commands=3)
    node.hang(BASES, LOGS)
    commit(node, replica, ENTRY, ENTRY, ENTRY)
    node.run(100)
    commit(node, replica, ENTRY, ENTRY)
    replica.raft.snapshot.index = 7
    node.hang(BASES)
    node.run(200)
    node.hang()
    node.run(100)

    assert replica.progress.base == 8


def test_bases_follow_the_number_of_commands_across_restarts():
    node, replica, _ = start(base_commands=4)
    for last, base in [(6, 3), (7, 7), (10, 7)]:
        commit(node, replica, *[ENTRY] * (last - replica.applied))
        node.run(100)
        assert replica.progress.base == base

    boot(node, 2, base_commands=4)
    node.run(100)
    assert replica.progress.base == 7
    assert list_restorable(node) == [0, 1, 2]
    commit(node, replica, ENTRY)
    node.run(100)
    assert replica.progress.base == 11


def test_audits_track_only_log_objects_after_the_base_and_the_newest_once_they_have_passed():
    node, replica, _ = start(base_commands=4)
    node.take_asked()
    for _ in range(3):
        commit(node, replica, ENTRY)
        node.run(100)
    logs = [name for name in node.take_asked(LOGS) if not name.endswith("?")]
    node.run(CHECK_MS)
    assert (replica.stored.progress.days, replica.stored.progress.logs) == ((logs[0],), (logs[2],))

    commit(node, replica, ENTRY)
    node.run(200)
    assert replica.progress.base == 7
    assert not replica.progress.audited_logs


@pytest.mark.parametrize("event", ["heal", "unsafe isolation"])
def test_a_base_from_before_a_heal_or_an_unsafe_isolation_is_replaced(event):
    node, replica, archiver = start()
    replica.isolations.unsafe_at = 4 if event != "heal" else 0
    commit(node, replica, make_entry(make_command(CommandKind.HEAL)) if event == "heal" else ENTRY)
    assert archiver.without_base == [1] * (event != "heal")

    node.run(100)
    assert replica.progress.base == 4
    assert list_restorable(node) == [0, 1, 2]


@pytest.mark.parametrize(("cut", "had_gap", "has_gap"), [(3, False, False), (4, False, True), (0, True, True)])
def test_a_new_timeline_starts_without_progress_and_inherits_a_gap(cut, had_gap, has_gap):
    node, replica, archiver = start()
    node.hang(LOGS)
    commit(node, replica, ENTRY)
    node.run(100)
    replica.set_progress(gap=had_gap, foreign=b"other")
    replica.raft.snapshot.index = cut
    replica.raft.configure(recovered=(5,), inherited=4)
    commit(node, replica, b"")
    assert replica.progress == ArchiveProgress(1, archive=archiver.identity.id, gap=has_gap, foreign=b"other")
    assert replica.archive.fork == 5

    node.hang(BASES)
    node.serve()
    assert replica.progress.through == 0, "the object in flight is of the previous timeline"
    node.run(200)
    assert (replica.progress.through, replica.progress.gap, archiver.gaps) == (5, has_gap, 0)


def fill(node, replica):
    """Give a shard a document, a bundle and a large file, and archive them with a new base."""
    node.bundles[b"code"] = b"bundle"
    replica.put("a", code_hash=b"code")
    replica.stored.files = [node.put_file(b"photo")]
    replica.isolations.unsafe_at = replica.applied + 1
    replica.elect()
    commit(node, replica, ENTRY)
    node.run(CHECK_MS)


def is_history_archived(node, replica):
    for index in (1, 2):
        node.put_row(replica, "a", (1, index), make_row())
    store, document = replica.stored.history, DocumentId("s", "a")
    return node.archiver.history.has(store, START_MS, document, store.last(document))


@pytest.mark.parametrize("cut", [0, 2])
@pytest.mark.parametrize("lost", ["everything", "corrupt", "/end", FILES])
def test_a_leader_starts_over_when_the_store_loses_an_object(lost, cut):
    node, replica, archiver = start()
    fill(node, replica)
    assert not is_history_archived(node, replica)
    assert node.serve()
    assert is_history_archived(node, replica)
    before, replica.raft.snapshot.index = replica.progress, cut
    if lost == "corrupt":
        node.store.objects[f"{before.base_folder}000000"] = b"corrupt"
    for name in [name for name in node.store.objects if lost == "everything" or lost in name]:
        del node.store.objects[name]
    node.hang("-000005/", "-000006/", "-000007/", "-000008/")
    node.run(CHECKS_MS)
    assert 1 in archiver.without_base
    assert (1 in archiver.cut) == (cut > 0 and lost != "everything")
    assert not replica.progress.files_checked
    assert replica.progress.refills == before.refills + 1

    node.hang()
    node.run(CHECK_MS)
    assert list_restorable(node) == [0, 1, 2]
    assert replica.progress.files_checked
    assert not archiver.gaps
    assert all(map(node.store.names, (FILES, CODE)))
    assert not is_history_archived(node, replica)
    assert (archiver.identity.id == before.archive) == (lost != "everything")


def test_a_log_object_from_before_starting_over_does_not_skip_the_entries_before_it():
    node, replica, _ = start()
    node.hang("-0000000002")
    commit(node, replica, ENTRY)
    node.run(100)
    del node.store.objects[f"{replica.progress.base_folder}end"]
    node.run(CHECK_MS)
    node.hang("-0000000003")
    node.run(100)
    assert replica.progress.through == 0

    node.hang()
    node.run(100)
    assert replica.progress.through == 4
    assert list_restorable(node) == [0, 1, 2]


@pytest.mark.parametrize(("age_ms", "is_rechecked"), [(DAY_MS // 2 - 101, False), (DAY_MS // 2 - 100, True)])
def test_files_are_verified_again_after_entries_were_half_a_day_late(age_ms, is_rechecked):
    node, replica, _ = start()
    fill(node, replica)
    node.hang(BASES)
    commit(node, replica, make_entry(at_ms=START_MS + int(node.now_ms) - age_ms))
    node.run(100)
    assert (replica.progress.base, replica.progress.files_checked) == ((0, False) if is_rechecked else (4, True))

    node.hang()
    node.run(100)
    assert replica.progress.files_checked
    assert list_restorable(node) == [0, 1, 2]


def test_a_pack_that_a_client_finds_missing_is_reported_until_it_is_back():
    node, replica, archiver = start()
    pack = node.put_pack(1)
    replica.put("a", pack=pack)
    replica.cache["a"], body = SimpleNamespace(pack=pack, chain=CHAIN), node.store.objects.pop(pack)
    for _ in range(2):
        replica.cache.wanted["s", "a"] = None
        commit(node, replica)
        node.run(100)
        assert archiver.without_packs == [1]
        assert replica.progress.refills == 2
        assert "a" in replica.cold.failed

    node.store.objects[pack] = body
    node.run(CHECKS_MS)
    assert not archiver.without_packs


def test_an_archiver_that_has_ended_still_loads_documents_and_files():
    node, replica, archiver = start()
    archiver.uploads.end("ended")
    node.hang(PACKS)
    replica.cache["a"], replica.cache.wanted = SimpleNamespace(pack=f"{PACKS}a"), {("s", "a"): None}
    node.files.away["00" * 32] = 1
    node.files.note_references(("s", "a"), {"00" * 32: 1})
    commit(node, replica, ENTRY)
    node.run(5_000)
    assert list(replica.cold.failed) == ["a"]
    assert node.files.not_archived
    assert not node.files.named_now
    assert archiver.ended == "ended"
    assert not archiver.owns_archive
    assert not archiver.restorable

    replica.cold.commands, replica.health.may_propose = [make_command(key="b")], False
    commit(node, replica)
    assert "b" in replica.cold.failed


def test_documents_are_offloaded_only_while_all_peers_report_this_archive():
    node, replica, archiver = start(cold_after_ms=1_600, cold_bytes_min=0)
    replica.put("a")
    for peer, archive, is_other in [("n2", archiver.identity.id, False), ("n3", b"", False), ("n3", b"other", True)]:
        archiver.on_item(peer, ArchivedItem([], archive), node.now_ms)
        node.run(500)
        assert archiver.uses_other_archive(peer) == is_other
        assert not replica.cold.commands
    archiver.on_item("n3", ArchivedItem([], archiver.identity.id), node.now_ms)
    archiver.on_disconnect("n2")
    node.run(100)
    assert not replica.cold.commands

    archiver.on_item("n2", ArchivedItem([], archiver.identity.id), node.now_ms)
    node.run(100)
    assert len(replica.cold.commands) == 1


def follow(**config):
    """Like `start`, but n2 has taken over shard 1."""
    node, replica, archiver = start(**config)
    replica.serves, replica.leader_node = False, "n2"
    node.sent.clear()
    return node, replica, archiver


@pytest.mark.parametrize("cold_ms", [0, 1e9])
@pytest.mark.parametrize(("sender", "through", "adopted"), [("n2", 4, 4), ("n2", 2, 3), ("n3", 4, 3)])
def test_a_follower_adopts_only_newer_progress_from_its_leader(sender, through, adopted, cold_ms):
    node, replica, archiver = follow(cold_after_ms=cold_ms)
    progress = replace(replica.progress, through=through)
    replica.set_progress(foreign=b"other")
    archiver.on_item(sender, ArchivedItem([(9, progress), (1, progress)], progress.archive), node.now_ms)

    assert (replica.progress.through, replica.progress.foreign) == (adopted, b"other")
    assert node.sent == [("n2", ArchivedItem([], archiver.identity.id))] * (sender == "n2" and cold_ms > 0)
    assert archiver.identity.deadline_ms > node.now_ms


@pytest.mark.parametrize(
    ("cut", "fields", "has_gap"),
    [(2, {}, True), (0, {}, False), (2, {"through": 3}, False), (2, {"base": 3}, False), (2, {"archive": b"other"}, False)],
)
def test_a_follower_with_a_shorter_log_notes_a_gap_when_its_leader_starts_over(cut, fields, has_gap):
    node, replica, archiver = follow()
    replica.raft.snapshot.index = cut
    progress = replace(ArchiveProgress(archive=archiver.identity.id, refills=2), **fields)
    archiver.on_item("n2", ArchivedItem([(1, progress)], progress.archive), node.now_ms)

    assert replica.stored.progress == replace(progress, gap=has_gap)
    assert not archiver.cut
    assert not archiver.without_base
    assert (archiver.identity.deadline_ms == node.now_ms) == ("archive" in fields)


@pytest.mark.parametrize(("cut", "has_gap"), [(3, False), (4, True)])
def test_a_return_to_an_earlier_archive_has_a_gap_if_the_log_was_truncated_beyond_it(cut, has_gap):
    node, replica, _ = start()
    replica.commit(ENTRY, ENTRY)
    replica.raft.snapshot.index = cut
    replica.stored.progress = ArchiveProgress(through=5, base=5, archive=b"other", gap=True)
    replica.archive = None
    assert not node.archiver.cut, "a replica that was just opened has no progress yet"
    archiver = boot(node, 2)
    assert not archiver.without_base
    assert not archiver.cut

    node.hang(BASES)
    node.run(100)
    assert archiver.cut == [1] * has_gap
    assert archiver.without_base == [1]


@pytest.mark.parametrize("leads", [False, True])
def test_a_different_history_is_recorded_and_reported_to_the_followers(leads):
    node, replica, _ = start()
    archive, replica.serves = replica.progress.archive, leads
    replica.raft.log[2], replica.stored.progress = (1, make_entry(at_ms=1)), ArchiveProgress()
    node.sent.clear()
    archiver, replica.applied = boot(node, 2), 2
    node.run()
    assert not archiver.uploads.ended

    replica.applied = 3
    archiver.look_at(replica, node.now_ms)
    assert archiver.ended
    assert replica.stored.progress.foreign == archive
    assert [item.shards for _, item in node.sent] == [[(1, replica.progress)]] * leads


@pytest.mark.parametrize(
    ("voters", "outgoing", "silent", "outcome"),
    [
        ((1, 2, 3), (), set(), "replaced"),
        ((1, 2, 3), (), {"n3"}, "waits"),
        ((1, 2, 3), (1, 2), set(), "waits"),
        ((1, 2), (), set(), "released"),
    ],
)
def test_an_unreadable_entry_is_left_to_the_other_voters_if_they_can_have_a_quorum(voters, outgoing, silent, outcome):
    node, replica, archiver = start()
    node.connected, node.liveness.silent = {"n2", "n3"}, silent
    replica.raft.configure(voters=voters, outgoing=outgoing)
    commit(node, replica, ENTRY)
    replica.raft.damaged = {4}
    node.run(100)

    assert len(replica.faults) == len(node.changed) == (outcome == "replaced")
    assert archiver.cut == [1] * (outcome == "released")


def test_a_failed_upload_is_reported_and_retried_after_a_second():
    node, replica, archiver = start()
    node.store.refuses = lambda name: True
    commit(node, replica, ENTRY)
    node.run(1_099)
    assert archiver.trouble == "away"

    node.store.refuses = lambda name: False
    node.run(1)
    assert replica.progress.through == 4


def test_commands_that_run_during_a_base_count_toward_the_next():
    node, replica, _ = start(base_commands=4)
    node.hang(BASES)
    commit(node, replica, *[ENTRY] * 4)
    node.run(100)
    commit(node, replica, *[ENTRY] * 4)
    node.run(100)
    assert not node.archiver.cut

    node.hang()
    node.run(100)
    assert replica.progress.base == 11


def test_a_base_that_includes_later_entries_hurries_their_upload():
    node, replica, _ = start(base_commands=1)
    commit(node, replica, ENTRY)
    node.tick()
    commit(node, replica, ENTRY)
    replica.put("a", applied_through=5)
    node.hang("000000000005-")
    node.run()

    assert (replica.progress.base, replica.progress.through, len(replica.progress.logs)) == (4, 5, 1)


def test_replicas_are_examined_in_slices_once_the_archive_is_known():
    node, _, archiver = start(runs=False)
    node.is_late = True
    for _ in range(20):
        if archiver.identity.id:
            break
        node.serve()
        node.tick()

    assert [replica.progress.refills for replica in node.replicas.values()].count(1) == 1
    assert archiver.deadline_ms == -math.inf
