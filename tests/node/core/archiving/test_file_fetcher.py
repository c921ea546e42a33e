"""Tests for the download of large files that no node has: a file is available only once its content matches its hash."""

import hashlib
import math

import pytest

from cluster.node.core.archiving.file_fetcher import ArchivedFileFetcher
from cluster.shard.archive.files import FileName, Piece, encode_piece, piece_prefix
from cluster.shard.archive.names import FILES
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.storage.engine import Family
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.archiving.store import Store
from tests.node.core.archiving.stub_node import CLUSTER, Node, cut_into_parts

FILM = b"a" * PART_BYTES + b"b" * PART_BYTES + b"c"


def start(*origins, rate=1 << 40):
    node = Node()
    node.metadata.current = ClusterMetadata(origins=origins)
    node.origins = {origin: Store(None) for origin in origins}
    return node, node.drive(ArchivedFileFetcher(node, node.files, node.downloads, rate))


def miss(node, data, *places):
    """Let a node miss a file. Each place is the cluster whose archive has the next piece, of two chunks."""
    hash, parts = hashlib.sha256(data).hexdigest(), cut_into_parts(data)
    for number, cluster in enumerate(places):
        put_piece(node, hash, number, Piece(len(data), parts[2 * number : 2 * number + 2]), cluster)
    node.files.away[hash] = len(data)
    return hash


def put_piece(node, hash, number, piece, cluster=CLUSTER):
    store = node.origins.get(cluster, node.store)
    store.objects[str(FileName(hash, number, "2023-01-01"))] = encode_piece(cluster, hash, number, piece)


def count_rows(node):
    return len(list(node.engine.scan(Family.BUNDLES, b"", b"\xff" * 8)))


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    ("places", "requests"), [((CLUSTER, CLUSTER), 2), (("new", "new"), 3), (("old", CLUSTER), 5), (("new", CLUSTER), 5)]
)
def test_each_piece_comes_from_any_archive_and_only_the_own_one_counts_as_archived(places, requests, is_late):
    node, fetcher = start("old", "new")
    hash, node.is_late = miss(node, FILM, *places), is_late
    node.run()

    file = node.files.store.find(hash)
    assert b"".join(node.files.store.part(file, number) for number in range(3)) == FILM
    assert file.archived == (set(places) == {CLUSTER})
    assert len(node.asked) == requests
    assert not node.files.away
    assert fetcher.deadline_ms == math.inf


@pytest.mark.parametrize(("is_late", "chunks"), [(False, 2), (True, 1)])
def test_chunks_are_stored_in_slices_after_the_transfer_is_marked_as_unfinished(is_late, chunks):
    node, _ = start()
    node.is_late = is_late
    miss(node, FILM, CLUSTER, CLUSTER)
    node.tick()
    assert count_rows(node) == 1

    node.serve()
    node.tick()
    assert count_rows(node) == 1 + chunks
    assert bool(node.downloads.outgoing) != is_late


@pytest.mark.parametrize("wrong", [Piece(6, [b"photo"]), Piece(5, []), Piece(5, [b"phot"]), Piece(5, [b"photo", b""])])
def test_a_piece_of_the_wrong_shape_is_sought_in_the_next_archive(wrong):
    node, _ = start("old")
    hash = miss(node, b"photo", "old")
    put_piece(node, hash, 0, wrong)
    node.run()

    assert not node.files.store.find(hash).archived


@pytest.mark.parametrize("content", [None, b"wrong"])
def test_a_file_without_an_intact_copy_is_sought_again_after_ten_minutes(content):
    node, fetcher = start("old")
    hash = miss(node, b"photo")
    if content:
        put_piece(node, hash, 0, Piece(5, [content]))
    node.run(1_000)
    assert len(node.asked) == (1 if content else 2)
    assert count_rows(node) == 0
    other = miss(node, b"other")

    node.run(598_999)
    assert node.files.not_archived == {hash, other} == set(node.files.lacking)
    node.run(1)
    assert not node.files.not_archived
    assert fetcher.deadline_ms == math.inf


@pytest.mark.parametrize("is_read", [False, True])
def test_after_an_error_the_peers_are_asked_and_the_download_is_retried(is_read):
    node, _ = start()
    hash = miss(node, b"photo", CLUSTER)
    node.files.read = {hash: None} if is_read else {}
    node.fail_reads(FILES)
    node.run(9_999)
    assert hash in node.files.lacking
    assert len(node.asked) == 1
    assert count_rows(node) == 0

    node.fail_reads()
    node.run(1)
    assert node.files.has(hash)


@pytest.mark.parametrize("finishing", [0, 1])
def test_a_late_piece_is_requested_again_and_either_request_provides_it(finishing):
    node, _ = start()
    hash = miss(node, b"photo", CLUSTER)
    node.hang(FILES)
    node.run(179_999)
    assert (hash in node.files.lacking, len(node.asked)) == (False, 1)
    node.run(1)
    assert (hash in node.files.lacking, len(node.asked)) == (True, 2)

    node.hang()
    del node.in_flight[1 - finishing]
    node.run(1)
    assert node.files.has(hash)
    assert len(node.asked) == 2


def test_only_a_file_that_a_client_waits_for_bypasses_the_queue_and_the_rate_limit():
    node, _ = start(rate=PART_BYTES)
    film, photo, urgent = miss(node, FILM, CLUSTER, CLUSTER), miss(node, b"photo", CLUSTER), miss(node, b"urgent", CLUSTER)
    node.run(500)
    assert node.files.has(film)
    assert list(node.files.away) == [photo, urgent]

    node.files.read[urgent] = None
    node.run(499)
    assert list(node.files.away) == [photo]
    node.run(2)
    assert node.files.has(photo)


def test_nothing_is_downloaded_to_a_full_disk():
    node, fetcher = start()
    miss(node, b"photo", CLUSTER)
    node.files.no_room = "full"
    node.run()

    assert not node.asked
    assert fetcher.deadline_ms == math.inf


@pytest.mark.parametrize("places", [(), (CLUSTER,)])
def test_a_file_that_is_no_longer_missing_leaves_nothing_behind(places):
    node, fetcher = start()
    hash = miss(node, b"photo", *places)
    node.tick()
    node.files.lacks_no_more(hash)
    node.run()

    assert node.asked == [piece_prefix(hash, 0)]
    assert count_rows(node) == 0
    assert not node.files.not_archived
    assert fetcher.deadline_ms == math.inf
