"""Tests for FileFetcher: which peer it asks for which chunk, when it gives up on one, and what it leaves on disk."""

import math

import pytest

from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.files import fetcher as module
from cluster.node.core.files.fetcher import ANSWER_MS, AT_ONCE_MAX, PAUSE_MS
from cluster.shard.messages.files import HoldReply, PartReply, PartRequest
from cluster.shard.storage import keys
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.files.file_node import FileNode, hash_of, hold_of, part_of

SMALL, LARGE = b"film", b"".join(bytes([number]) * PART_BYTES for number in range(4)) + b"end"
HASH = hash_of(SMALL)


class Downloader(FileNode):
    def __init__(self, *missing):
        super().__init__()
        self.fetcher = self.task.fetcher
        for data in missing:
            self.files.need(hash_of(data), len(data))

    def tick(self, now_ms):
        self.fetcher.tick(now_ms)
        return self.end_turn()

    def deliver(self, source, data, /, number=0, now_ms=0, **changes):
        fields = {"hash": hash_of(data), "number": number, "size": len(data), "data": part_of(data, number)}
        self.fetcher.on_part(source, PartReply(**fields | changes), now_ms)
        return self.end_turn()

    def deny(self, source, now_ms=0):
        self.fetcher.on_part(source, PartReply(HASH, 0, 0, b""), now_ms)
        return self.end_turn()


def test_a_download_is_rate_limited_and_continues_at_another_peer_after_a_timeout():
    node, hash = Downloader(LARGE), hash_of(LARGE)
    assert node.fetcher.deadline_ms == -math.inf
    ((first, request),) = node.tick(0)
    (second,) = node.context.connected - {first}
    assert (request, node.fetcher.deadline_ms, node.count_rows()) == (PartRequest(hash, 0), ANSWER_MS, 1)

    assert node.deliver(second, LARGE) == node.deliver(first, LARGE, 1) == node.deliver(first, SMALL) == []
    assert node.deliver(first, LARGE, archived=True) == [(first, PartRequest(hash, 1))]
    assert node.tick(ANSWER_MS - 1) == []
    assert node.tick(ANSWER_MS) == [(second, PartRequest(hash, 1))]

    assert node.deliver(second, LARGE, 1, 9_000) == [(second, PartRequest(hash, 2))]
    assert node.deliver(second, LARGE, 2, 9_000) == [], "the burst is two chunks"
    assert node.fetcher.deadline_ms == pytest.approx(9_000, abs=1)
    assert node.tick(9_000) == []
    assert node.tick(node.fetcher.deadline_ms) == [(second, PartRequest(hash, 3))]
    assert node.fetcher.deadline_ms == pytest.approx(9_000 + ANSWER_MS, abs=1)

    node.deliver(second, LARGE, 3, 9_001)
    node.tick(node.fetcher.deadline_ms)
    assert node.deliver(second, LARGE, 4, 11_000) == []
    file = node.files.store.find(hash)
    assert b"".join(node.files.store.part(file, number) for number in range(5)) == LARGE
    assert (file.archived, node.fetcher.deadline_ms, node.count_rows()) == (True, math.inf, 6)


def test_a_promised_file_comes_first_from_its_leader_at_full_speed_and_is_confirmed_once():
    node, hold = Downloader(*[b"%d" % number for number in range(AT_ONCE_MAX + 1)]), hold_of(LARGE)
    for leader in ("n3", "n3", "n2"):
        node.fetcher.fetch(hold, leader)
    requests = node.tick(0)
    assert (requests[0], len(requests)) == (("n3", PartRequest(hold.hash, 0)), AT_ONCE_MAX)
    assert node.fetcher.deadline_ms == ANSWER_MS, "no slot is free"

    for number in range(4):
        assert node.deliver("n3", LARGE, number) == [("n3", PartRequest(hold.hash, number + 1))]
    confirmation = HoldReply(hold.space, hold.key, hold.upload, hold)
    assert node.deliver("n3", LARGE, 4) == [("n3", confirmation), ("n2", confirmation)]
    assert not node.files.store.find(hold.hash).archived
    assert node.fetcher.deadline_ms == -math.inf
    assert len(node.tick(0)) == 1


def test_downloads_are_spread_over_the_responsive_peers():
    films = [b"%d" % number for number in range(AT_ONCE_MAX)]
    assert {peer for peer, _ in Downloader(*films).tick(0)} == {"n2", "n3"}

    for silent, asked in [({"n2"}, {"n3"}), ({"n3"}, {"n2"}), ({"n2", "n3"}, {"n2", "n3"})]:
        node = Downloader(*films)
        node.context.silent = silent
        assert {peer for peer, _ in node.tick(0)} == asked


@pytest.mark.parametrize("has_archive", [False, True])
@pytest.mark.parametrize("denials", [0, 1, 2])
def test_a_file_is_gone_only_if_every_peer_denies_it_and_there_is_no_archive(denials, has_archive):
    node, denied = Downloader(SMALL), {"n1"}
    node.files.has_archive = has_archive
    sent = node.tick(0)
    for attempt, now_ms in enumerate((ANSWER_MS, 2 * ANSWER_MS)):
        ((peer, _),) = sent
        denied |= {peer} if attempt < denials else set()
        sent = node.deny(peer, now_ms) if attempt < denials else node.tick(now_ms)

    assert (sent, node.files.lacked_by, node.count_rows()) == ([], {HASH: denied}, 0)
    assert (HASH in node.files.gone) == (denials == 2 and not has_archive)
    assert (HASH in node.files.away) == (denials > 0 and has_archive)

    retry_ms = 2 * ANSWER_MS + PAUSE_MS
    assert (node.fetcher.deadline_ms, node.tick(retry_ms - 1)) == (retry_ms, [])
    assert len(node.tick(retry_ms)) == (0 if denials == 2 and has_archive else 1)


@pytest.mark.parametrize(("peers", "is_gone"), [([], True), (["n2"], False)])
def test_only_a_node_without_peers_gives_up_on_a_file_without_asking(peers, is_gone):
    node = Downloader(SMALL)
    node.context.peers[:] = peers
    node.context.connected.clear()
    assert node.tick(0) == []
    assert (HASH in node.files.gone, node.fetcher.deadline_ms, node.count_rows()) == (is_gone, PAUSE_MS, 0)


def test_a_file_that_a_leader_waits_for_is_not_declared_gone():
    node = Downloader()
    node.fetcher.fetch(hold_of(SMALL), "n2")
    node.tick(0)
    assert (len(node.deny("n2") + node.deny("n3")), node.files.gone) == (1, set())


def test_a_node_without_peers_does_not_declare_a_file_gone_that_a_leader_waits_for():
    node = Downloader()
    node.context.peers.clear()
    node.context.connected.clear()
    node.fetcher.fetch(hold_of(SMALL), "n2")
    assert (node.tick(0), node.files.gone) == ([], set())


def test_a_turn_tries_a_bounded_number_of_files(monkeypatch):
    monkeypatch.setattr(module, "BEGUN_MAX", 2)
    node = Downloader(b"1", b"2", b"3")
    node.context.connected.clear()
    node.tick(0)
    assert (len(node.files.lacked_by), node.fetcher.deadline_ms) == (2, -math.inf)


def test_a_leader_that_needs_a_file_cancels_earlier_denials_and_the_pause():
    node, hold = Downloader(), hold_of(SMALL)
    node.fetcher.ask_anew(hold)
    ((first, _),) = node.tick(0)
    ((second, _),) = node.deny(first)

    node.fetcher.ask_anew(hold)
    assert node.deny(second) == [(first, PartRequest(HASH, 0))]
    assert (node.tick(ANSWER_MS), node.files.lacked_by[HASH]) == ([], {"n1", second})

    node.fetcher.ask_anew(hold)
    assert (node.files.lacked_by, len(node.tick(ANSWER_MS))) == ({}, 1)
    assert len(node.deny(first) + node.deny(second)) == 1
    node.fetcher.fetch(hold, second)
    assert node.tick(ANSWER_MS) == [(second, PartRequest(HASH, 0))]


@pytest.mark.parametrize("fault", [{"size": 5}, {"data": b"fil"}])
def test_a_chunk_of_the_wrong_size_is_requested_from_another_peer(fault):
    node = Downloader(SMALL)
    ((first, _),) = node.tick(0)
    ((second, request),) = node.deliver(first, SMALL, **fault)
    assert (request, second != first) == (PartRequest(HASH, 0), True)

    node.deny(second)
    assert node.files.lacked_by[HASH] == {"n1", second}


def test_a_file_with_the_wrong_hash_is_discarded_and_fetched_again_after_a_pause():
    node = Downloader(SMALL)
    ((peer, _),) = node.tick(0)
    assert node.deliver(peer, SMALL, now_ms=5, data=b"flim") == []
    assert (node.count_rows(), node.fetcher.deadline_ms) == (0, 5 + ANSWER_MS)


@pytest.mark.parametrize("is_answered", [False, True])
def test_a_download_ends_when_the_file_arrives_in_another_way(is_answered):
    node = Downloader()
    node.fetcher.fetch(hold_of(SMALL), "n2")
    node.tick(0)
    node.store(SMALL)
    assert node.fetcher.deadline_ms == ANSWER_MS

    assert (node.deliver("n2", SMALL) if is_answered else node.tick(1)) == []
    assert (node.count_rows(), node.fetcher.deadline_ms) == (2, math.inf)
    assert node.tick(2) == []


def test_a_disconnect_expires_only_the_requests_to_that_peer():
    node = Downloader()
    node.fetcher.fetch(hold_of(SMALL), "n2")
    node.tick(0)
    node.fetcher.on_disconnect("n3", 5)
    assert node.tick(5) == []

    node.fetcher.on_disconnect("n2", 5)
    assert node.tick(5) == [("n3", PartRequest(HASH, 0))]


def test_the_next_chunk_is_not_requested_from_a_disconnected_peer():
    node = Downloader(LARGE)
    ((first, _),) = node.tick(0)
    node.context.connected.remove(first)
    assert {peer for peer, _ in node.deliver(first, LARGE)} == node.context.connected


def test_a_full_disk_starts_no_download():
    node = Downloader(SMALL)
    node.files.no_room = "full"
    assert (node.fetcher.deadline_ms, node.tick(0)) == (math.inf, [])


def test_a_node_serves_the_chunks_that_it_has_and_refetches_a_corrupt_file():
    node = Downloader()

    def request(number):
        node.fetcher.on_request("n2", PartRequest(HASH, number), 0)
        return node.end_turn()

    assert request(0) == [("n2", PartReply(HASH, 0, 0, b""))]
    node.store(SMALL)
    node.files.note_archived(HASH, node.turn.batch)
    assert request(0) == [("n2", PartReply(HASH, 0, 4, SMALL, True))]
    assert (request(1), node.files.lacking) == ([("n2", PartReply(HASH, 1, 0, b""))], {})

    node.files.store.give_up(node.turn.batch, node.files.store.find(HASH).receipt)
    node.end_turn()
    assert (request(0), node.files.lacking) == ([("n2", PartReply(HASH, 0, 0, b""))], {HASH: 4})
    assert node.count_rows(keys.file_whole("")) == 0


def test_a_distant_source_is_asked_for_several_chunks_at_once_and_for_each_only_once():
    node = Downloader()
    node.context.bulk_links = BulkLinks(lambda peer: 100)
    node.start()
    node.fetcher = node.task.fetcher
    hold = hold_of(LARGE)
    node.fetcher.fetch(hold, "n2")
    sent = [node.tick(0), node.deliver("n2", LARGE, 0, 100), node.deliver("n2", LARGE, 1, 200)]
    assert [[request.number for _, request in each] for each in sent] == [[0], [1, 2, 3], [4]]
