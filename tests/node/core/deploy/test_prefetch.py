"""Tests for which bundle a node requests next and from whom, and for how it stores the chunks that an operator sends."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.errors import InvalidRequest, StorageDamaged
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.storage.bundles import bundle_hash

PEERS = ["n1", "n2", "n3"]
A, B, C = sorted([b"a", b"b", b"c"], key=bundle_hash)
BODIES = {bundle_hash(body): body for body in (A, B, C)}


class Fetcher:
    """A node whose only space serves the first of `deployed`."""

    def __init__(self, *deployed, **options):
        codes, self.stored = [*map(bundle_hash, deployed)], {}
        self.storage = Mock(get=Mock(side_effect=self.stored.get), put=lambda _, name, body: self.stored.update({name: body}))
        self.programs = SimpleNamespace(named=set(), missing=set())
        metadata = Mock(codes=set(codes), current=Mock(version=1, spaces=[Mock(served_codes=codes[:1])]))
        self.fetch = BundleFetch(self.storage, metadata, self.programs, **options)

    def collect(self, peers=PEERS):
        turn = ReadyBuilder()
        self.fetch.collect(peers, 0, turn)
        return [(peer, BODIES[item.code_hash]) for peer, items in turn.bulk.items() for item in items]

    def fetch_all(self):
        fetched = []
        while requests := self.collect():
            ((peer, body),) = requests
            assert self.fetch.receive(peer, bundle_hash(body), body, None)
            fetched.append(body)
        return fetched


@pytest.mark.parametrize("keeps_old", [True, False])
def test_replaced_code_and_the_code_of_snapshots_are_fetched_only_by_a_node_that_may_run_them(keeps_old):
    node = Fetcher(A, B, keeps_old=keeps_old)
    assert node.fetch_all() == ([A, B] if keeps_old else [A])
    node.programs.named.add(bundle_hash(C))
    assert node.fetch_all() == [C] * keeps_old


def test_code_that_a_document_lacks_is_fetched_even_if_no_space_lists_it():
    node = Fetcher()
    node.programs.missing.add(bundle_hash(A))
    assert node.fetch.find_lost(PEERS) == [bundle_hash(A)]
    assert (node.fetch_all(), node.programs.missing, node.stored) == ([A], set(), {bundle_hash(A): A})
    assert not node.fetch.may_get_more(PEERS)
    assert not node.fetch.receive("n1", bundle_hash(A), A, None)


def test_stored_code_is_checked_once_and_corrupt_code_is_fetched_again():
    node = Fetcher(A, B)
    node.storage.get.side_effect = [A, StorageDamaged("rot")]
    assert (node.collect(), node.fetch_all()) == ([], [B])
    node.programs.named.add(bundle_hash(A))
    assert (node.collect(), node.storage.get.call_count) == ([], 2)


def test_a_request_is_repeated_early_only_if_its_own_response_cannot_arrive():
    node = Fetcher(A)
    ((first, _),) = node.collect()
    others = [peer for peer in PEERS if peer != first]
    node.fetch.responses_lost(others[0])
    assert node.collect() == []

    node.fetch.responses_lost(first)
    ((second, _),) = node.collect()
    assert second != first
    assert node.collect([first]) == [(first, A)]


def test_news_of_another_bundle_does_not_end_the_wait_for_the_requested_one():
    node = Fetcher(A, B, C)
    node.collect()
    assert not node.fetch.receive("n1", bundle_hash(B), b"", None)
    assert node.fetch.receive("n1", bundle_hash(C), C, None)
    assert node.collect() == []


def test_a_peer_that_denied_having_a_bundle_is_skipped_while_others_may_have_it():
    node = Fetcher(A)
    node.collect([])
    for peer in PEERS[:2]:
        node.fetch.receive(peer, bundle_hash(A), b"", None)
    for _ in PEERS:
        assert node.collect() == [("n3", A)]
        node.fetch.responses_lost("n3")


def test_urgent_requests_wait_for_a_peer_and_then_name_every_missing_bundle():
    node, turn = Fetcher(), ReadyBuilder()
    for peers in ([], ["n1"]):
        node.fetch.ask(set(BODIES), peers, 0, turn)
    assert [item.code_hash for item in turn.bulk["n1"]] == list(BODIES)


def test_the_last_chunk_completes_a_bundle_only_if_all_earlier_ones_are_stored():
    node, chunks = Fetcher(), tuple(BODIES)
    node.fetch.install(A, [], None)
    for part, earlier in [(b"", []), (C, chunks[:2])]:
        with pytest.raises(InvalidRequest):
            node.fetch.install(part, earlier, None)

    node.fetch.install(B, [], None)
    node.fetch.install(C, chunks[:2], None)
    assert node.stored == BODIES | {bundle_hash(A + B + C): chunks}
