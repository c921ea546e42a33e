"""Tests for the upload of large files: a leader is behind until it has uploaded or found each file of its shards."""

import hashlib
import math

import pytest

from cluster.node.core.archiving import files
from cluster.node.core.archiving.files import FileShipper
from cluster.shard.archive.files import FileName, decode_piece
from cluster.shard.archive.hints import FileReuseHint
from cluster.shard.archive.names import DAY_MS, FILES, HINTS, day_of
from cluster.shard.map.hashing import EVERYTHING
from cluster.shard.messages.files import FileArchived
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.archiving.stub_node import CLUSTER, START_MS, Node, find_key

TODAY = day_of(START_MS)
FILM = b"a" * PART_BYTES + b"b" * PART_BYTES + b"c"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(files, "PIECE_PARTS", 2)
    monkeypatch.setattr(files, "NAMES_AT_ONCE", 2)


def start(*contents, archived=False, rate=1 << 40):
    """Return a node that has begun to lead a shard with these files, its shipper, and the hashes."""
    node = Node(1, 2)
    node.checked = []
    node.replicas[1].stored.files = [node.put_file(data, archived=archived) for data in contents]
    shipper = FileShipper(node, node.files, node.uploads, node.downloads, rate, 2 * DAY_MS, node.checked.append)
    shipper.look_at(node.replicas[1])
    return node, node.drive(shipper), *node.replicas[1].stored.files


def refer(node, hash, shard=1):
    node.replicas[shard].stored.files.append(hash)
    node.files.note_references(("s", find_key(shard)), {hash: 1})


def is_flagged(node, hash):
    return node.files.store.find(hash).archived


@pytest.mark.parametrize("is_late", [False, True])
def test_a_file_is_flagged_and_announced_only_after_its_last_piece(is_late):
    node, shipper, hash = start(FILM)
    node.is_late = is_late
    node.hang("/001-")
    node.run(10)
    assert shipper.behind
    assert not is_flagged(node, hash)
    assert not node.sent

    node.hang()
    node.run(10)
    names = [str(FileName(hash, number, TODAY)) for number in (0, 1)]
    pieces = [decode_piece(name, node.store.read(name), CLUSTER, hash, number) for number, name in enumerate(names)]
    assert node.asked == names
    assert b"".join(part for piece in pieces for part in piece.parts) == FILM
    assert is_flagged(node, hash)
    assert node.sent == [("n2", FileArchived(hash))]
    assert not shipper.behind
    assert shipper.deadline_ms == math.inf


@pytest.mark.parametrize(("is_late", "turns"), [(False, 1), (True, 2)])
def test_an_expired_slice_ends_after_one_chunk(is_late, turns):
    node, _, _ = start(FILM)
    node.is_late = is_late
    node.tick()

    for _ in range(turns):
        assert not node.uploads.outgoing
        node.tick()
    assert len(node.uploads.outgoing) == 1


def test_the_next_piece_waits_for_the_rate_limit():
    node, _, _ = start(FILM, rate=PART_BYTES)
    node.run(999)
    node.tick()
    assert len(node.asked) == 1
    assert not node.uploads.outgoing

    node.run(2)
    assert len(node.asked) == 2


@pytest.mark.parametrize(("there", "uploads"), [((0, 1), 0), ((0,), 2), ((1, 2), 2), ((), 2)])
def test_a_flagged_file_is_uploaded_unless_the_store_lists_all_its_pieces(there, uploads):
    node, shipper, hash = start(FILM, archived=True)
    node.store.objects = dict.fromkeys([f"{FILES}{hash}/other", *[str(FileName(hash, n, "2020-01-01")) for n in there]], b"")
    node.fail_reads(FILES)
    node.run(999)
    assert node.take_asked() == [f"{FILES}{hash}/"]
    assert shipper.behind

    node.fail_reads()
    node.hang(FILES)
    node.run(1)
    assert node.take_asked() == [f"{FILES}{hash}/"]
    assert shipper.deadline_ms == math.inf

    node.hang()
    node.run(10)
    assert len(node.asked) == uploads
    assert not shipper.behind


@pytest.mark.parametrize(("age_days", "is_renewed"), [(0, False), (2, False), (3, True)])
def test_a_file_that_is_referenced_again_gets_a_hint_or_a_fresh_copy(age_days, is_renewed):
    node, shipper = start()
    hash = node.put_file(b"photo", archived=True)
    node.store.objects = {str(FileName(hash, 0, day_of(START_MS - age_days * DAY_MS))): b"", f"{FILES}{hash}/other": b""}
    node.run()
    refer(node, hash)
    assert shipper.deadline_ms <= node.now_ms
    node.tick()
    assert shipper.behind
    assert not is_flagged(node, hash)

    node.run()
    assert node.asked[1:] == [str(FileName(hash, 0, TODAY) if is_renewed else FileReuseHint(hash, TODAY))]
    assert is_flagged(node, hash)
    assert node.sent == [("n2", FileArchived(hash))]
    assert not shipper.behind


@pytest.mark.parametrize(("took_ms", "is_repeated"), [(DAY_MS / 2 - 1, False), (DAY_MS / 2, True)])
@pytest.mark.parametrize("slow", [FILES, HINTS])
def test_an_upload_that_took_half_a_day_is_repeated(slow, took_ms, is_repeated):
    node, shipper = start()
    node.run(DAY_MS * 0.75)
    hash = node.put_file(b"photo", archived=slow == HINTS)
    if slow == HINTS:
        node.store.objects[str(FileName(hash, 0, TODAY))] = b""
    refer(node, hash)
    node.hang(slow)
    node.run(took_ms)

    node.hang()
    node.run()
    assert [name[-10:] for name in node.take_asked(slow)] == [TODAY, day_of(START_MS + DAY_MS)][: 1 + is_repeated]
    assert is_flagged(node, hash)
    assert not shipper.behind


@pytest.mark.parametrize("is_here", [False, True])
def test_a_follower_only_clears_the_flag_of_a_referenced_file(is_here):
    node, shipper = start()
    node.run()
    node.replicas[2].serves = False
    hash = node.put_file(b"photo", archived=True) if is_here else "00" * 32
    refer(node, hash, shard=2)
    node.tick()

    assert not shipper.behind
    assert not (is_here and is_flagged(node, hash))


@pytest.mark.parametrize("arrives", [False, True])
def test_a_leader_waits_for_a_missing_file_until_it_arrives_or_is_dropped(arrives):
    node, shipper = start()
    node.run()
    hash = hashlib.sha256(b"photo").hexdigest()
    refer(node, hash)
    node.run()
    assert shipper.behind
    assert not node.asked

    if arrives:
        node.put_file(b"photo")
    else:
        node.replicas[1].stored.files.clear()
        node.files.lacks_no_more(hash)
    assert shipper.deadline_ms <= node.now_ms
    node.run()
    assert not shipper.behind
    assert node.asked == [f"{FILES}{hash}/", str(FileName(hash, 0, TODAY))] * arrives


def test_a_shipment_continues_when_another_upload_replaces_its_file():
    node, _, hash = start(FILM)
    for _ in range(10):
        if not node.serve():
            node.tick()
        if node.asked:
            break
    assert len(node.asked) == 1
    node.put_file(FILM)
    node.run(1_000)
    assert node.asked == [str(FileName(hash, number, TODAY)) for number in (0, 1)]
    assert is_flagged(node, hash)


@pytest.mark.parametrize("part", ["chunk", "metadata"])
def test_a_corrupt_file_is_fetched_again_and_then_uploaded(part):
    node, shipper, hash = start(b"photo")
    node.tick()
    key = keys.file_part(node.files.store.find(hash).receipt, 0) if part == "chunk" else keys.file_whole(hash)
    node.engine.corrupt(Family.BUNDLES, key, b"corrupt")
    node.run()
    assert node.files.store.find(hash) is None
    assert shipper.behind
    assert not node.asked

    node.put_file(b"photo")
    node.run()
    assert is_flagged(node, hash)
    assert not shipper.behind


@pytest.mark.parametrize("turns", [0, 1])
def test_a_leader_that_pauses_within_its_term_scans_again(turns):
    node, shipper, hash = start(b"photo")
    for _ in range(turns):
        node.tick()
    node.replicas[1].serves = False
    node.run()
    assert not shipper.behind
    assert not node.asked

    node.replicas[1].serves = True
    shipper.look_at(node.replicas[1])
    node.run()
    assert is_flagged(node, hash)


def test_a_file_is_abandoned_when_its_replica_leaves_the_node():
    node, shipper, _ = start(FILM)
    node.hang(FILES)
    node.run()
    del node.replicas[1]
    node.hang()
    node.run(10)

    assert len(node.asked) == 1
    assert not shipper.behind


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(("base", "was_checked", "reports"), [(0, False, 0), (1, False, 1), (1, True, 0)])
def test_each_term_has_one_scan_and_a_scan_after_a_base_verifies_the_shard(base, was_checked, reports, is_late):
    node, shipper, *hashes = start(*[bytes([number]) for number in range(5)])
    replica, node.is_late = node.replicas[1], is_late
    node.run()
    assert len(node.take_asked()) == 5
    assert not node.checked
    replica.set_progress(base=base, files_checked=was_checked)
    shipper.look_at(replica)
    assert not shipper.behind

    replica.elect()
    shipper.look_at(replica)
    assert shipper.behind
    assert shipper.deadline_ms <= node.now_ms
    node.hang(max(hashes))
    node.run()
    assert node.take_asked() == [f"{FILES}{hash}/" for hash in sorted(hashes)]
    assert not node.checked

    node.hang()
    node.run()
    assert node.checked == [replica] * reports
    assert not shipper.behind


@pytest.mark.parametrize("event", ["deposed", "elected", "look_again", "start_over"])
def test_an_outdated_scan_does_not_verify_a_shard(event):
    node, shipper, _ = start(b"photo")
    replica = node.replicas[1]
    replica.set_progress(base=1)
    shipper.look_again(1)
    shipper.look_at(replica)
    node.hang(FILES)
    node.run()

    replica.serves = event != "deposed"
    if event == "elected":
        replica.elect()
    elif event != "deposed":
        shipper.look_again(1) if event == "look_again" else shipper.start_over()
        replica.set_progress(base=0)
        shipper.look_at(replica)
    node.hang()
    node.run()
    assert not node.checked


def test_a_corrupt_reference_keeps_the_leader_behind_until_a_later_scan_succeeds():
    node, shipper, hash = start(b"photo")
    replica = node.replicas[1]
    replica.set_progress(base=1)
    replica.stored.damaged = {"files"}
    for _ in range(2):
        node.run()
        assert shipper.behind
        assert not node.checked
        shipper.retry_scans()

    replica.stored.damaged = set()
    node.run()
    assert is_flagged(node, hash)
    assert node.checked == [replica]
    assert not shipper.behind


@pytest.mark.parametrize("archived", [False, True])
def test_a_response_from_the_previous_archive_does_not_count(archived):
    node, shipper, hash = start(b"photo", archived=archived)
    node.hang(FILES)
    node.run()
    shipper.start_over()
    node.hang()
    node.run()
    assert not node.sent
    assert not shipper.behind

    node.store.objects.clear()
    shipper.look_at(node.replicas[1])
    node.run()
    assert node.store.names(FILES) == [str(FileName(hash, 0, TODAY))]


@pytest.mark.parametrize(("owner", "mapped"), [(1, 2), (2, 1), (3, 2)])
def test_a_reference_reaches_the_shard_that_owns_the_document_despite_a_stale_map(owner, mapped):
    node, shipper = start()
    node.replicas[3] = Node(3).replicas[3]
    node.replicas[mapped].serves = False
    refer(node, node.put_file(b"first"), shard=mapped)
    node.run()
    assert not node.asked

    node.replicas[owner].cache.interval = EVERYTHING
    shipper.look_again(owner)
    shipper.look_at(node.replicas[owner])
    refer(node, hash := node.put_file(b"second"), shard=mapped)
    node.run()
    assert node.asked == [str(FileName(hash, 0, TODAY))]
