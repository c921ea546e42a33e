"""Tests for audits and scrubbing: which objects they sample, and what follows when one is missing, corrupt or unavailable."""

import math

import pytest

from cluster.node.core.archiving.audit import Auditor, first_of_days
from cluster.node.core.archiving.scrub import Scrubber
from cluster.shard.archive.bases import BaseEnd, encode_end, encode_records
from cluster.shard.archive.files import FileName
from cluster.shard.archive.logs import encode_log
from cluster.shard.archive.names import BASES, DAY_MS, FILES, LOGS, PACKS, BaseName, log_name
from cluster.shard.archive_progress import ArchiveProgress
from tests.node.core.archiving.stub_node import CLUSTER, START_MS, Node

OBJECTS = ["/000000", "/000001", "/end", PACKS, "-0000000001", "-0000000002"]
"""A part of the name of each object of a shard: checkpoints, the manifest, a pack and two log objects."""


def name_log(number, node="n1", day=0):
    return log_name(START_MS + day * DAY_MS, node, 1, number)


def archive(node, replica, packs=1):
    """Put a shard's base, packs and logs into the store."""
    base, logs = BaseName(replica.id, 0, 5, "n1", 1, 1), [name_log(number, f"s{replica.id}") for number in (1, 2)]
    names = tuple(node.put_pack(100 * (replica.id + 1) + number) for number in range(packs))
    end = BaseEnd(2, 1, 5, 0, 0, 1, (), names, codes=(b"code",))
    node.store.objects |= {base.records(number): encode_records(CLUSTER, 1, base, number, []) for number in (0, 1)}
    node.store.objects |= {base.end: encode_end(CLUSTER, 1, base, end), **dict.fromkeys(logs, encode_log(CLUSTER, 1, []))}
    replica.set_progress(base=5, base_folder=base.folder, days=(logs[0],), logs=(logs[1],), files_checked=True)


def start(*shards, packs=1):
    """Return a node that has begun to lead these archived shards, its first replica, and its auditor."""
    node = Node(*shards or [1])
    node.intact, node.lost, node.required = [], [], []

    def start_over(replica, now_ms):
        node.lost.append(replica.id)
        replica.archive.archived = ArchiveProgress(refills=replica.progress.refills + 1)

    calls = (lambda replica, audited: node.intact.append(replica.id), start_over, node.required.extend)
    auditor = Auditor(node, node.files, node.downloads, *calls)
    for replica in node.replicas.values():
        archive(node, replica, packs)
        auditor.look_at(replica)
    return node, next(iter(node.replicas.values())), node.drive(auditor, lambda: auditor.tick(node.now_ms))


def find(node, part):
    return next(name for name in node.store.objects if part in name)


def test_a_shard_passes_one_audit_in_each_term():
    node, replica, auditor = start()
    for terms in (1, 2):
        assert not auditor.has_passed(replica)
        for _ in range(2):
            auditor.look_at(replica)
            node.run()
        assert auditor.has_passed(replica)
        assert node.intact == [1] * terms
        assert node.required == [b"code"] * terms
        replica.elect()


@pytest.mark.parametrize("part", OBJECTS)
def test_a_missing_object_makes_its_shard_start_over_and_all_shards_are_audited_again(part):
    node, replica, auditor = start(1, 2, 3, 4, 5)
    node.run()
    del node.store.objects[find(node, part)]
    node.intact.clear()
    auditor.begin_round()
    node.hang(f"{BASES}00005-")
    node.run()
    assert node.lost == [1]
    assert not auditor.has_passed(node.replicas[5])

    node.hang()
    node.run()
    assert set(node.intact) == set(node.replicas)
    assert auditor.has_passed(replica)


def test_four_audits_run_at_once_and_rounds_rotate_over_the_shards_still_led():
    node, _, auditor = start(*range(1, 8))
    node.hang(BASES)
    node.tick()
    assert len(node.downloads.outgoing) == 4 * 3
    assert auditor.deadline_ms == math.inf
    node.hang()
    node.run()

    node.replicas[2].serves = False
    del node.replicas[3]
    for audited in ([1, 4], [5, 6, 7, 1], [4, 5, 6, 7]):
        node.intact.clear()
        auditor.begin_round()
        node.run()
        assert node.intact == audited


def test_audits_rotate_over_packs_and_over_the_files_that_are_flagged_as_archived():
    node, replica, auditor = start(packs=3)
    flagged = sorted(node.put_file(bytes([number]), archived=True) for number in range(3))
    node.store.objects |= {str(FileName(hash, 0, "2023-01-01")): b"" for hash in flagged}
    replica.stored.files = [*flagged, node.put_file(b"not archived"), "ff" * 32]
    for _ in range(3):
        auditor.begin_round()
        node.run()
    assert [name for name in node.asked if FILES in name] == [f"{FILES}{hash}/" for hash in flagged]
    assert node.take_asked(PACKS) == [f"{name}?" for name in reversed(node.store.names(PACKS))]
    assert not node.lost

    del node.store.objects[find(node, flagged[0])]
    for checked, damaged, lost in [(False, set(), []), (True, {"files"}, []), (True, set(), [1])]:
        replica.set_progress(files_checked=checked)
        replica.stored.damaged = damaged
        for _ in range(3):
            auditor.begin_round()
            node.run()
        assert node.lost == lost


@pytest.mark.parametrize("overflowed", [False, True])
def test_an_audit_that_fails_is_reported_and_retried_after_a_second(overflowed):
    node, replica, auditor = start()
    assert not auditor.trouble
    replica.set_progress(logs_dropped=overflowed)
    replica.elect()
    auditor.look_at(replica)
    node.fail_reads(LOGS)
    node.run(500)
    node.fail_reads()
    node.run(499)
    assert auditor.trouble == "away"
    assert not auditor.has_passed(replica)
    assert not node.lost

    node.run(1)
    assert not auditor.trouble
    assert auditor.has_passed(replica)
    assert node.lost == [1] * overflowed


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("event", ["deposed", "elected", "started over", "reopened"])
def test_the_result_of_an_outdated_audit_is_ignored(event, is_running):
    node, replica, auditor = start()
    node.store.objects.clear()
    if is_running:
        node.tick()
    replica.serves = event != "deposed"
    replica.archive.archived = ArchiveProgress(refills=event == "started over")
    if event == "elected":
        replica.elect()
    if event == "reopened":
        node.replicas[1] = Node(1).replicas[1]
    node.run()

    assert not node.lost
    assert node.intact == [1] * (event != "deposed")
    assert auditor.deadline_ms == math.inf
    assert bool(node.asked) == (is_running or event == "reopened")


def test_a_deposed_leader_reports_no_trouble():
    node, replica, auditor = start()
    node.fail_reads(LOGS)
    node.tick()
    replica.serves = False
    node.run()

    assert not auditor.trouble


def store_log(node, auditor, number):
    node.store.objects[name_log(number)] = b""
    auditor.log_stored(name_log(number))


def list_checked_logs(node, auditor):
    """Return the numbers of the node's own log objects that a round checks."""
    node.run()
    node.take_asked()
    auditor.begin_round()
    node.run()
    return [int(name[-11:-1]) for name in node.take_asked(LOGS) if "/n1-" in name]


def test_a_log_object_is_checked_until_it_is_found_after_its_successor_was_stored():
    node, _, auditor = start()
    for number in (1, 2):
        store_log(node, auditor, number)
    assert list_checked_logs(node, auditor) == [2] == list_checked_logs(node, auditor)

    auditor.begin_round()
    store_log(node, auditor, 3)
    assert list_checked_logs(node, auditor) == [2, 3], "the first request predates the successor"

    node.fail_reads("/n1-")
    store_log(node, auditor, 4)
    assert list_checked_logs(node, auditor) == [3, 4]
    assert not node.lost


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_missing_log_object_makes_all_shards_led_here_start_over_once(is_replaced):
    node, _, auditor = start(1, 2, 3)
    node.run()
    node.replicas[2].serves = False
    for number in (1, 2, 3):
        auditor.log_stored(name_log(number))
    if is_replaced:
        auditor.start_over()

    assert list_checked_logs(node, auditor) == []
    assert node.lost == ([] if is_replaced else [1, 3])


def test_progress_lists_the_first_and_newest_log_objects_and_those_in_doubt():
    node, _, auditor = start()
    for number in (1, 2, 3):
        store_log(node, auditor, number)
    node.run()
    logs = (name_log(1), name_log(7, "n2"), name_log(2), name_log(3))
    progress = auditor.with_log(ArchiveProgress(logs=logs, days=(name_log(1),)), name_log(4))
    assert progress == ArchiveProgress(logs=(*logs[:2], name_log(3), name_log(4)), days=(name_log(1),))

    for number in range(20):
        progress = auditor.with_log(progress, newest := name_log(1, f"m{number}", day=1))
        assert (len(progress.logs), progress.logs_dropped) == (min(16, number + 5), number + 5 > 16)
        assert (progress.logs[0], progress.logs[-1], progress.days) == (logs[0], newest, (logs[0], name_log(1, "m0", day=1)))
    assert auditor.with_log(ArchiveProgress(logs_dropped=True), newest).logs_dropped
    assert first_of_days(name_log(1, day=day) for day in range(20)) == tuple(name_log(1, day=d) for d in (0, *range(5, 20)))


def start_scrubbing(*shards):
    node, replica, _ = start(*shards)
    return node, replica, Scrubber(node, node.downloads, lambda replica, now_ms: node.lost.append(replica.id))


@pytest.mark.parametrize("part", OBJECTS)
def test_scrubbing_reads_every_object_of_the_shards_led_here_in_rotation(part):
    node, _, scrubber = start_scrubbing(1, 2, 3, 4)
    node.store.objects[find(node, part)] = b"corrupt"
    node.replicas[3].serves = False
    node.replicas[4].set_progress(base=0)
    for rounds in range(1, 11):
        scrubber.begin_round(0)
        scrubber.begin_round(0)
        node.serve()
        assert len(node.asked) == rounds

    assert node.lost == [1] * (5 if part == "/end" else 1)


def test_a_node_that_restarts_often_still_scrubs_every_object():
    node, _, _ = start_scrubbing()
    node.store.objects[find(node, PACKS)] = b"corrupt"
    for now_ms in range(5):
        Scrubber(node, node.downloads, lambda replica, now_ms: node.lost.append(replica.id)).begin_round(now_ms)
        node.serve()

    assert node.lost == [1]


@pytest.mark.parametrize("event", ["unavailable", "started over", "removed"])
def test_scrubbing_reports_only_corruption_that_still_matters(event):
    node, _, scrubber = start_scrubbing(3, 2, 1)
    replica = node.replicas[1]
    node.store.objects.clear()
    scrubber.begin_round(0)
    node.fail_reads(*[BASES] * (event == "unavailable"))
    replica.set_progress(refills=event == "started over")
    if event == "removed":
        del node.replicas[1]
    node.serve()

    node.replicas[2].serves = False
    del node.replicas[3]
    scrubber.begin_round(0)
    assert not node.lost
    assert not node.downloads.outgoing


def test_a_base_that_no_longer_counts_is_not_audited():
    node, replica, auditor = start()
    node.run()
    replica.set_progress(base=0)
    del node.store.objects[find(node, "/end")]
    auditor.begin_round()
    node.run()

    assert node.intact == [1, 1]
