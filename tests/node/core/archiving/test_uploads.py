"""Tests for the queues of requests to the object store: retries, cancellation, pauses and conflicts."""

import math

import pytest

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import EARLIER_CLUSTER, Uploads
from cluster.shard.archive.names import CODE, FILES, IDENTITY, LOGS, NODES
from cluster.shard.archive.objects import Download, Upload


def start(*names):
    """Return a queue with these uploads, and the list of those that have succeeded."""
    uploads, stored = Uploads(), []
    for name in names:
        uploads.add(Upload(name, bytes), lambda now_ms, name=name: stored.append(name))
    return uploads, stored


def take(queue):
    return [request.name for request in queue.take()]


def test_failed_uploads_share_a_backoff_that_doubles_up_to_a_minute_and_ends_with_a_success():
    uploads, stored = start("a", "b")
    now_ms = 0
    for pause_ms in (1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000):
        assert take(uploads) == ["a", "b"]
        assert uploads.deadline_ms == math.inf
        uploads.on_failed("a", "away", now_ms)
        uploads.on_failed("b", "away", now_ms + 1)
        now_ms += pause_ms
        uploads.tick(now_ms - 1)
        assert not take(uploads)
        assert (uploads.trouble, uploads.deadline_ms) == ("away", now_ms)
        uploads.tick(now_ms)

    uploads.on_stored("a", now_ms)
    assert stored == ["a"]
    assert not uploads.trouble
    uploads.on_failed("b", "away", now_ms)
    assert uploads.deadline_ms == now_ms + 1_000


def test_a_dropped_upload_is_neither_sent_nor_retried_nor_reported():
    uploads, stored = start("x/failed", "x/in flight", "y/failed")
    take(uploads)
    uploads.on_failed("x/failed", "away", 0)
    uploads.on_failed("y/failed", "away", 0)
    uploads.add(Upload("x/queued", bytes), stored.append)
    uploads.drop("x/")
    uploads.on_stored("x/in flight", 0)
    uploads.on_failed("x/in flight", "away", 0)
    assert not take(uploads)
    assert not stored
    assert not uploads.trouble

    uploads.add(Upload("x/failed", bytes), stored.append)
    uploads.tick(1_000)
    assert take(uploads) == ["x/failed", "y/failed"]


def test_a_pause_admits_only_registrations_and_repeats_only_what_was_in_flight():
    uploads, stored = start("in flight", "failed before", "failed later")
    take(uploads)
    uploads.on_failed("failed before", "away", 0)
    for name in ("queued", f"{NODES}n1"):
        uploads.add(Upload(name, bytes), lambda now_ms, name=name: stored.append(name))
    uploads.pause()
    uploads.on_failed("failed later", "away", 0)
    uploads.on_stored("in flight", 0)
    uploads.tick(1_000)
    assert take(uploads) == [f"{NODES}n1"]
    assert not stored

    uploads.resume()
    names = take(uploads)
    for name in names:
        uploads.on_stored(name, 1_000)
    assert stored == names == ["queued", "in flight", "failed before", "failed later"]
    assert not take(uploads)


@pytest.mark.parametrize("name", [f"{CODE}00", f"{FILES}00"])
def test_a_conflicting_bundle_or_file_is_retried_until_the_operator_deletes_it(name):
    uploads, stored = start(name)
    take(uploads)
    uploads.tick(500)
    uploads.taken_by_another(name)

    assert name in uploads.trouble
    assert uploads.deadline_ms == 1_500
    assert not uploads.ended
    assert not stored


@pytest.mark.parametrize(("name", "why"), [(f"{LOGS}a", "data directory"), (f"{NODES}n1", EARLIER_CLUSTER)])
def test_a_conflict_under_a_name_of_this_node_ends_archiving(name, why):
    uploads, stored = start(name, "failed", IDENTITY)
    uploads.on_failed("failed", "away", 0)
    uploads.taken_by_another(IDENTITY)
    uploads.taken_by_another(name)
    uploads.on_stored("failed", 0)
    assert why in uploads.ended
    assert stored == [IDENTITY]
    assert not uploads.outgoing
    assert uploads.deadline_ms == math.inf

    uploads.add(Upload("later", bytes), stored.append)
    assert not take(uploads)


def test_downloads_of_one_object_in_one_archive_share_a_request():
    downloads, arrived = Downloads(), []
    own, origin = Download("a", bytes), Download("a", bytes, "origin")
    for download in (own, own, origin):
        downloads.add(download, lambda content, now_ms: arrived.append(content))
    assert downloads.take() == [own, origin]
    assert not downloads.take()

    downloads.drop("a", "origin")
    assert downloads.wants(own)
    assert not downloads.wants(origin)
    for download in (own, own, origin):
        downloads.deliver(download, "content", 0)
    assert arrived == ["content", "content"]
    assert not downloads.wants(own)


@pytest.mark.parametrize(("every_ms", "check_ms"), [(10, 1_000), (100, 1_200), (10_000, 60_000)])
def test_the_archive_is_checked_every_twelve_intervals_within_limits(every_ms, check_ms):
    assert ArchiveConfig(every_ms=every_ms).check_every_ms == check_ms
