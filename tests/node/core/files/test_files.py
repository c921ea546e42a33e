"""Tests that large files are durable before they are referenced, reach every node, and are deleted when unreferenced."""

from __future__ import annotations

import hashlib
import itertools
import math
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FileGone, InvalidPayload, Overloaded, PermissionDenied, TooLarge, UploadLost
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, NodeId
from cluster.node.core.config import CoreConfig
from cluster.node.core.files import reconciler as file_reconciler
from cluster.node.core.peers.lanes import Lane
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.compaction import CompactionConfig
from cluster.shard.files import state as file_model
from cluster.shard.files import uploads
from cluster.shard.files.state import HOLD_MS, Files
from cluster.shard.files.uploads import PAUSE_MS_MAX
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.files import FilesQuery, PartReply, PartRequest
from cluster.shard.model.document import decode_record
from cluster.shard.model.settings import FILE_BYTES
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.placement.move import Action
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.files import PART_BYTES
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.files.album import ALBUM, begin, bring, film, hang, has, opened, read, uploaded
from tests.node.core.tally import session_id
from tests.node.core.world import Client, SimulatedNode, World, failure_of

pytestmark = pytest.mark.slow

MINUTE_MS = 60_000


def later(world: World, duration_ms: int) -> None:
    """Set all clocks forward, and let nodes do what is due then."""
    for node in world.nodes.values():
        node.clock_ahead_ms += duration_ms
    world.run(90_000)


def with_upload(**settings: Any) -> tuple[World, Client, dict[str, Any]]:
    """A cluster, a client, and the name of a film that it has uploaded for the album `wall`."""
    world, client = opened(**settings)
    return world, client, uploaded(client, "wall", film(1))


def test_a_file_is_on_all_nodes_and_not_in_the_document() -> None:
    world, client = opened()
    data = film(1)
    sent = uploaded(client, "wall", data)
    assert sent["hash"] == hashlib.sha256(data).hexdigest()
    assert hang(client, "wall", "first", sent).failure is None
    world.run_until(lambda: all(has(node, sent["hash"]) for node in world.nodes.values()))
    for name in world.nodes:
        assert read(world.client(name), "wall", sent["hash"], len(data)) == data
    assert all(data[:100] not in record for record in world.records("wall", "album"))


def test_no_command_references_a_file_that_only_a_minority_has() -> None:
    world, client = opened()
    leader = world.leader("wall", "album")
    files = leader.core.files
    sent = uploaded(client, "wall", film(1))
    for node in world.nodes.values():
        files.forget_node(node.name)
    files.wanted.clear()
    assert failure_of(client.call(Kind.SEND, "wall", "hang", {"name": "a", "film": sent}, **ALBUM)).retryable
    assert hang(client, "wall", "a", sent).failure is None


def test_a_voter_with_a_full_disk_blocks_no_uploads(monkeypatch: pytest.MonkeyPatch) -> None:
    """It never answers, and the leader can have only a limited number of open queries."""
    monkeypatch.setattr(file_model, "SOUGHT_MAX", 2)
    world, client, _ = with_upload()
    world.others(world.leader("wall", "album"))[0].core.disk.set_room("full", world.now_ms)
    for number in range(2, 6):
        uploaded(client, "wall", film(number))
        world.run(1_000)


def test_a_new_leader_asks_the_others_for_an_upload_that_it_does_not_know() -> None:
    world, _, sent = with_upload()
    shard = world.nodes[NodeId("n1")].core.routing.shard_of("album", "wall")
    old = world.leader_of(shard)
    old.crash()
    world.run_until(lambda: world.settled_without(old))
    new = world.leader_of(shard)
    for hold in list(new.core.files.holds.values()):
        new.core.files.release(hold, new.core._turn.batch)
    assert hang(world.client(new.name), "wall", "a", sent).failure is None


@pytest.mark.extended
def test_an_unused_upload_expires_after_an_hour() -> None:
    world, client, sent = with_upload()
    later(world, HOLD_MS - MINUTE_MS)
    assert all(has(node, sent["hash"]) for node in world.nodes.values())
    later(world, 2 * MINUTE_MS)
    assert not any(has(node, sent["hash"]) for node in world.nodes.values())
    assert not any(list(node.engine.scan(Family.BUNDLES, b"\0files", b"\0filet")) for node in world.nodes.values())
    assert failure_of(hang(client, "wall", "late", sent)).reason == UploadLost.reason


def test_one_fast_clock_neither_expires_a_hold_nor_advances_the_time() -> None:
    world, _, sent = with_upload()
    leader = world.leader("wall", "album")
    world.others(leader)[0].crash()  # of two clocks either may be wrong, so it goes on leading
    leader.clock_ahead_ms = 2 * HOLD_MS
    world.run(30_000)
    assert all(replica.time_ms < world.wall_ms + MINUTE_MS for replica in leader.core.replicas.values())
    assert hang(world.client(leader.name), "wall", "a", sent).failure is None


def test_a_copy_that_references_an_erased_file_is_refused() -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    world.run(100)
    leader = world.leader("wall", "album")
    replica = leader.core.replicas[leader.core.routing.shard_of("album", "wall")]
    record = decode_record(replica.cache.record(DocumentId("album", "wall")))
    client.insist(Kind.SEND, "wall", "take_down", {"name": "a"}, **ALBUM)
    later(world, 2 * HOLD_MS)
    order = ForkOrder("album/wall", (record.epoch, record.index), "", record.code_hash.hex(), record.state)
    refused = client.insist(Kind.FORK, "copy", "", order, **ALBUM, principal="operator@moot")
    assert failure_of(refused).reason == FileGone.reason


@pytest.mark.extended
def test_a_file_is_retained_while_it_is_referenced() -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    hang(client, "wall", "b", sent)
    client.insist(Kind.SEND, "wall", "take_down", {"name": "a"}, **ALBUM)
    later(world, 2 * HOLD_MS)
    assert all(has(node, sent["hash"]) for node in world.nodes.values())
    client.insist(Kind.SEND, "wall", "take_down", {"name": "b"}, **ALBUM)
    later(world, 2 * MINUTE_MS)
    assert not any(has(node, sent["hash"]) for node in world.nodes.values())


def test_deleting_a_document_deletes_its_files() -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    later(world, HOLD_MS + MINUTE_MS)
    assert client.insist(Kind.DELETE, "wall", **ALBUM, principal="operator@moot").failure is None
    later(world, 2 * MINUTE_MS)
    assert not any(has(node, sent["hash"]) for node in world.nodes.values())


def test_a_node_that_was_offline_fetches_what_it_missed() -> None:
    world, client = opened()
    shard = world.nodes[NodeId("n1")].core.routing.shard_of("album", "wall")
    away = next(node for node in world.holders(shard) if node is not world.leader_of(shard) and node.name != "n1")
    away.crash()
    sent = uploaded(client, "wall", film(1))
    assert hang(client, "wall", "a", sent).failure is None
    away.boot()
    world.run_until(lambda: has(away, sent["hash"]))
    away.receive(world.leader_of(shard).name, Lane.RAFT, FilesQuery(shard))
    world.run(100)
    away.crash(lose_unsynced=True)
    away.boot()
    assert has(away, sent["hash"]), "it tells others that it has the file, so that is durable"


@pytest.mark.parametrize("damaged", [b"\0files\x02", keys.file_whole("")], ids=["part", "note"])
def test_corrupt_bytes_are_refetched_from_another_node(damaged: bytes) -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    world.run_until(lambda: all(has(node, sent["hash"]) for node in world.nodes.values()))
    node = world.leader("wall", "album")
    key, _ = next(node.engine.scan(Family.BUNDLES, damaged, keys.after_prefix(damaged)))
    node.engine.corrupt(Family.BUNDLES, key, b"rotten")
    assert read(client, "wall", sent["hash"], sent["size"]) == film(1)
    assert world.leader("wall", "album") is node
    store = node.core.files.store
    assert store.part(store.find(sent["hash"]), 0) == film(1)[:PART_BYTES]


@pytest.mark.parametrize("then", ["it is uploaded again", "another node asks for it"])
def test_a_file_with_corrupt_metadata_is_refetched(then: str) -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    world.run_until(lambda: all(has(node, sent["hash"]) for node in world.nodes.values()))
    leader = world.leader("wall", "album")
    damaged = world.others(leader)[0]
    damaged.engine.corrupt(Family.BUNDLES, keys.file_whole(sent["hash"]), b"rotten")
    if then == "it is uploaded again":
        uploaded(client, "wall", film(1))
    else:
        damaged.receive(leader.name, Lane.RAFT, PartRequest(sent["hash"], 0))
    world.run(1_000)
    assert has(damaged, sent["hash"])


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.extended
def test_the_chunks_of_a_file_are_deleted_despite_corrupt_metadata(crashes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise they would stay on the disk forever, even after an erasure."""
    world, client, sent = with_upload()
    kept = uploaded(client, "wall", film(2))
    hang(client, "wall", "a", kept)
    node = world.others(world.leader("wall", "album"))[0]
    world.run_until(lambda: has(node, sent["hash"]) and has(node, kept["hash"]))
    receipt = node.core.files.store.find(kept["hash"]).receipt
    node.engine.corrupt(Family.BUNDLES, keys.file_whole(sent["hash"]), b"rotten")
    with monkeypatch.context() as patch:
        if crashes:
            patch.setattr(file_reconciler.FileReconciler, "_erase_orphans", lambda reconciler: iter(()))
        later(world, HOLD_MS)
    if crashes:
        node.engine.sync()
        node.crash()
        node.boot()
        world.run(1_000)
    parts = [key for key, _ in node.engine.scan(Family.BUNDLES, keys.FILE_PARTS, keys.after_prefix(keys.FILE_PARTS))]
    assert parts == [keys.file_part(receipt, 0), keys.file_part(receipt, 1)]


def test_a_file_is_not_deemed_corrupt_in_the_turn_its_last_chunk_arrives() -> None:
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    hash, leader = sent["hash"], world.leader("wall", "album")
    world.run_until(lambda: all(has(node, hash) for node in world.nodes.values()))
    node, other = world.others(leader)
    node.core.files.found_damaged(hash, node.core._turn.batch)
    receipts = node.core.replica_set.files.fetcher._open
    world.run_until(lambda: hash in receipts and receipts[hash].number == 1)
    node.receive(receipts[hash].source, Lane.BULK, PartReply(hash, 1, sent["size"], film(1)[PART_BYTES:]))
    node.receive(other.name, Lane.RAFT, PartRequest(hash, 1))
    assert has(node, hash)


# What is refused before a byte is taken


def test_a_file_with_no_copy_is_lost_even_where_a_leader_once_waited_for_it() -> None:
    world, client = opened()
    leader = world.leader("wall", "album")
    slow = world.others(leader)[0]
    rows = slow.core.network.inbox.rows
    slow.core.network.inbox.rows = {**rows, PartReply: rows[PartReply]._replace(handle=lambda *_: None)}
    sent = uploaded(client, "wall", film(1))
    hang(client, "wall", "a", sent)
    for node in world.others(slow):
        stored = node.core.files.store.find(sent["hash"])
        node.engine.corrupt(Family.BUNDLES, keys.file_part(stored.receipt, 0), b"rotten")
    slow.core.network.inbox.rows = rows
    world.run(40_000)
    leader.core.replica_set.changes.transfer(world.shard_of("wall", "album"), slow.name, world.now_ms)
    world.run(1_000)
    assert world.leader("wall", "album") is slow
    assert failure_of(client.call(Kind.READ, "wall", f"{sent['hash']}/1", b"", **ALBUM)).reason == FileGone.reason


def test_the_gate_is_checked_first() -> None:
    _, client = opened()
    client.insist(Kind.SEND, "wall", "close", **ALBUM)
    _, refused = begin(client, "wall", 2 * PART_BYTES, principal="mallory@acme")
    assert failure_of(refused).reason == PermissionDenied.reason


def test_limits_refuse_a_file_by_its_size() -> None:
    _, client = opened()
    _, refused = begin(client, "wall", FILE_BYTES + 1)
    assert failure_of(refused).reason == TooLarge.reason
    assert refused.failure.details["limit"] == "file_bytes_max"


def test_unreferenced_files_cannot_fill_a_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "UNNAMED_BYTES_MAX", 5 * PART_BYTES)
    _, client = opened()
    first, second = (uploaded(client, "wall", film(each), principal="anyone@public") for each in (1, 2))
    _, refused = begin(client, "wall", 3 * PART_BYTES, principal="anyone@public")
    assert failure_of(refused).details["limit"] == "unnamed_bytes_max"
    assert hang(client, "wall", "a", first).failure is None
    assert hang(client, "wall", "b", second).failure is None
    _, accepted = begin(client, "wall", 3 * PART_BYTES, principal="anyone@public")
    assert accepted.failure is None


def test_referenced_files_do_not_count_as_unreferenced_after_a_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "UNNAMED_BYTES_MAX", 2 * PART_BYTES)
    world, client, sent = with_upload()
    hang(client, "wall", "a", sent)
    world.run(1_000)
    for node in world.nodes.values():
        node.core.replica_set.save_records(None)
    world.run(1_000)
    world.restart_all(lose_unsynced=False)
    uploaded(world.client(), "wall", film(2))


def test_unreferenced_files_leave_capacity_for_others_in_the_document(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "FILES_BYTES", 7 * PART_BYTES)
    _, client = opened()
    first = uploaded(client, "wall", film(1), principal="mallory@acme")
    assert begin(client, "wall", len(film(2)), principal="mallory@acme")[1].failure is None
    _, refused = begin(client, "wall", len(film(3)), principal="mallory@acme")
    assert failure_of(refused).details["limit"] == "unnamed_bytes_max"
    assert begin(client, "other", 7 * PART_BYTES, principal="mallory@acme")[1].failure is None, "one file may take all"
    assert begin(client, "wall", 4 * PART_BYTES, principal="ben@acme")[1].failure is None
    assert hang(client, "wall", "a", first).failure is None


def test_replaced_files_have_an_allowance_of_their_own(monkeypatch: pytest.MonkeyPatch) -> None:
    size = len(film(1))
    monkeypatch.setattr(uploads, "FILES_BYTES", 2 * size)
    _, client = opened()
    for number in range(1 + 2 * uploads.REPLACED_QUOTAS + 1):
        assert hang(client, "wall", "a", uploaded(client, "wall", film(number))).failure is None
    assert failure_of(begin(client, "wall", size)[1]).details["limit"] == "files_bytes_max", "the disk usage stays bounded"


def test_a_few_principals_cannot_take_all_slots_and_a_stalled_upload_is_evicted() -> None:
    engine = MemoryEngine()
    arriving, numbers = uploads.Uploads(Files(engine)), itertools.count()

    def begins(who: str, now_ms: float = 0.0) -> bool:
        operation = Operation(0, Kind.UPLOAD.value, "album", who, who, f"{next(numbers):032x}")
        operation.size = 2 * PART_BYTES
        try:
            arriving.begin(operation, {}, None, Batch(), now_ms)
        except Overloaded:
            return False
        return True

    assert [sum(begins(f"u{user}@acme") for _ in range(9)) for user in range(8)] == [8, 8, 8, 8, 1, 1, 1, 1]
    assert sum(begins(f"v{user}@acme") for user in range(30)) == 28
    assert not begins("ann@acme", 9_999)
    assert begins("ann@acme", 10_000)
    assert len(arriving) == 64


def test_a_stalled_upload_is_discarded_with_its_bytes() -> None:
    world, client = opened()
    upload, _ = begin(client, "wall", 2 * PART_BYTES)
    client.insist(Kind.UPLOAD, "wall", upload, film(1, PART_BYTES), credit=2 * PART_BYTES, index=0, **ALBUM)
    world.run(PAUSE_MS_MAX + 1_000)
    rest = failure_of(
        client.insist(Kind.UPLOAD, "wall", upload, film(1, PART_BYTES), credit=2 * PART_BYTES, index=PART_BYTES, **ALBUM)
    )
    assert rest.reason == UploadLost.reason
    assert not any(list(node.engine.scan(Family.BUNDLES, b"\0files", b"\0filet")) for node in world.nodes.values())


@pytest.mark.parametrize("wrong", [{"hash": "0" * 64}, {"size": PART_BYTES + 1}])
def test_a_reference_is_valid_only_for_the_uploaded_content(wrong: dict[str, object]) -> None:
    _, client, sent = with_upload()
    assert failure_of(hang(client, "wall", "a", {**sent, **wrong})).reason == InvalidPayload.reason


def test_a_reference_is_valid_only_for_its_own_document() -> None:
    _, client, sent = with_upload()
    assert failure_of(hang(client, "other", "a", sent)).reason == UploadLost.reason


def test_a_duplicate_chunk_changes_nothing() -> None:
    _, client = opened()
    data = film(1)
    upload, _ = begin(client, "wall", len(data))
    client.insist(Kind.UPLOAD, "wall", upload, data[:PART_BYTES], credit=len(data), index=0, **ALBUM)
    assert bring(client, "wall", upload, data)["hash"] == hashlib.sha256(data).hexdigest()


def test_a_replica_moves_only_with_the_files_that_its_documents_reference() -> None:
    world, client, sent = with_upload(nodes=4)
    hang(client, "wall", "a", sent)
    shard = world.nodes[NodeId("n1")].core.routing.shard_of("album", "wall")
    held = world.holders(shard)
    joining = next(node for node in world.nodes.values() if node not in held)
    leaving = next(node for node in held if node is not world.leader_of(shard))
    waited = []

    def moved() -> bool:
        step = world.leader_of(shard).core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms)
        waited.append(step.why)
        if "vote" in step.why:
            assert has(joining, sent["hash"])
        return step.action is Action.DONE

    world.run_until(moved)
    assert has(joining, sent["hash"])
    assert f"{joining.name} is still fetching the shard's large files" in waited


def test_a_corrupt_file_reference_does_not_block_a_move() -> None:
    """The leader reads the first reference to decide whether it must ask the new node."""
    world, client, sent = with_upload(nodes=4)
    hang(client, "wall", "a", sent)
    shard, leader = world.shard_of("wall", "album"), world.leader("wall", "album")
    (joining,) = world.others(*world.holders(shard))
    leaving = world.others(leader, joining)[0]
    name, _ = next(leader.engine.scan(Family.WAITS, prefix := keys.waits_files(shard, 0), keys.after_prefix(prefix)))
    leader.engine.corrupt(Family.WAITS, name, b"rotten")
    world.run_until(
        lambda: leader.core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms).action is Action.DONE
    )
    assert has(joining, sent["hash"])


def test_a_snapshot_carries_file_references_and_the_node_fetches_the_files() -> None:
    world, client = opened(compaction=CompactionConfig(every_entries=8, kept_entries=2, lagging_entries=4))
    shard = world.nodes[NodeId("n1")].core.routing.shard_of("album", "wall")
    away = next(node for node in world.holders(shard) if node is not world.leader_of(shard) and node.name != "n1")
    away.crash()
    sent = uploaded(client, "wall", film(1))
    hang(client, "wall", "a", sent)
    for _ in range(40):
        client.insist(Kind.SEND, "wall", "take_down", {"name": "nothing"}, **ALBUM)
    away.boot()
    generation = away.core.replicas[shard].cache.generation
    world.run_until(lambda: has(away, sent["hash"]))
    assert away.core.replicas[shard].cache.generation > generation, "it came by a snapshot"


def test_references_are_rescanned_from_the_start_after_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_reconciler, "ROWS_AT_ONCE", 1)
    world, client = opened(compaction=CompactionConfig(every_entries=8, kept_entries=2, lagging_entries=4))
    first, second = sorted([film(1), film(2)], key=lambda data: hashlib.sha256(data).digest())
    hang(client, "wall", "b", uploaded(client, "wall", second))
    world.run(1_000)
    shard = world.shard_of("wall", "album")
    away = next(node for node in world.others(world.leader_of(shard)) if node.name != "n1")
    away.crash()
    sent = uploaded(client, "wall", first)
    hang(client, "wall", "a", sent)
    other = next(key for key in map(str, range(100)) if world.shard_of(key, "album") == shard)
    for _ in range(40):  # so that no later entry has the album loaded
        client.insist(Kind.SEND, other, "take_down", {"name": "nothing"}, **ALBUM)
    away.boot()
    reconciler, files = away.core.replica_set.files.reconciler, away.core.files
    files.unread = {shard: None}
    reconciler._read_names()
    assert shard in files.unread, "the slice of time ends here"
    with monkeypatch.context() as slow:
        slow.setattr(reconciler, "tick", lambda now_ms: None)
        slow.setattr(type(reconciler), "busy", False)
        slow.setattr(type(reconciler), "deadline_ms", math.inf)
        world.run_until(lambda: away.core.replicas[shard].cache.generation > 0)
    world.run(5_000)
    assert has(away, sent["hash"])


def test_a_node_with_many_replicas_scans_them_sequentially() -> None:
    world, client, sent = with_upload()
    assert hang(client, "wall", "first", sent).failure is None
    assert client.insist(Kind.SEND, "wall", "take_down", {"name": "first"}, **ALBUM).failure is None
    for node in world.nodes.values():
        node.core.replica_set.files.reconciler._slice = lambda: lambda: True
    later(world, HOLD_MS + MINUTE_MS)
    assert not any(has(node, sent["hash"]) for node in world.nodes.values())


def test_a_scan_takes_one_turn_although_the_check_of_all_replicas_takes_a_whole_slice() -> None:
    world, _, sent = with_upload()
    node = world.nodes[NodeId("n1")]
    files, reconciler = node.core.files, node.core.replica_set.files.reconciler
    world.run_until(lambda: has(node, sent["hash"]))
    checks = []

    def start_slice():
        before = len(checks)
        return lambda: len(checks) > before

    reconciler._slice, reconciler._has_unsettled = start_slice, lambda: bool(checks.append(True))
    files.held.clear()
    files.unread = dict.fromkeys(node.core.replicas)
    reconciler._looks.append(reconciler._look_at([sent["hash"]]))
    world.run_until(lambda: not has(node, sent["hash"]))
    assert len(checks) == 1


def test_a_file_that_is_referenced_during_a_scan_is_retained() -> None:
    world, _, sent = with_upload()
    node = world.nodes[NodeId("n1")]
    files, reconciler = node.core.files, node.core.replica_set.files.reconciler
    world.run_until(lambda: has(node, sent["hash"]))
    files.held.clear()
    looks = reconciler._look_at([sent["hash"]])
    next(looks)
    files.need(sent["hash"], sent["size"])
    assert list(looks)
    assert has(node, sent["hash"])
    assert list(reconciler._look_at([sent["hash"]]))
    assert not has(node, sent["hash"]), "nothing names it now"


def test_a_retried_message_gets_its_original_response_after_its_upload_expires() -> None:
    world, client, sent = with_upload()
    payload, session = {"name": "a", "film": sent}, session_id(1)
    first = client.insist(Kind.SEND, "wall", "hang", payload, session=session, sequence=1, **ALBUM)
    later(world, HOLD_MS + MINUTE_MS)
    again, new = (client.insist(Kind.SEND, "wall", "hang", payload, session=session, sequence=n, **ALBUM) for n in (1, 2))
    assert (first.failure, again.failure, again.index) == (None, None, first.index)
    assert failure_of(new).reason == UploadLost.reason


def test_a_leader_asks_for_an_upload_again_as_soon_as_its_voters_are_back() -> None:
    world, _, sent = with_upload()
    leader = world.leader("wall", "album")
    client, lost = world.client(leader.name), {**sent, "upload": "f" * 32}
    assert failure_of(hang(client, "wall", "a", lost)).reason == UploadLost.reason
    world.run(1_000)
    for node in world.others(leader):
        leader.core.network.on_disconnected(node.name, False, world.now_ms)
        leader.core.network.on_connected(node.name, world.now_ms)
    began_ms = world.now_ms
    assert failure_of(hang(client, "wall", "a", lost)).reason == UploadLost.reason
    assert world.now_ms - began_ms < 1_000


def test_a_hung_voter_blocks_no_uploads(monkeypatch: pytest.MonkeyPatch) -> None:
    """It never answers, and the leader can have only a limited number of open queries."""
    monkeypatch.setattr(file_model, "SOUGHT_MAX", 1)
    world, _, sent = with_upload()
    leader = world.leader("wall", "album")
    client = world.client(leader.name)
    world.cut_off(world.others(leader)[0].name)
    assert failure_of(hang(client, "wall", "a", {**sent, "upload": "f" * 32})).reason == UploadLost.reason
    world.run(15_000)
    uploaded(client, "wall", film(2))


@pytest.mark.parametrize("hanging", [0, 1])
def test_a_file_is_fetched_from_a_node_that_answers(hanging: int) -> None:
    world, _ = opened()
    leader = world.leader("wall", "album")
    late = world.others(leader)[0]
    late.crash()
    sent = uploaded(world.client(leader.name), "wall", film(1))
    late.boot()
    world.cut_off(late.name, world.others(late)[hanging].name)
    world.run(3_000)
    assert not has(late, sent["hash"])
    late.core.files.need(sent["hash"], sent["size"])
    late.turn()
    world.run_until(lambda: has(late, sent["hash"]), within_ms=1_000)


def test_a_file_that_only_a_lost_node_may_have_does_not_keep_its_replica_there() -> None:
    """A node is removed only after its replicas have moved, so the move cannot wait for the removal."""
    world, client, sent = with_upload(nodes=4)
    hang(client, "wall", "a", sent)
    world.run(1_000)
    shard, leader = world.shard_of("wall", "album"), world.leader("wall", "album")
    (joining,) = world.others(*world.holders(shard))
    lost, other = world.others(leader, joining)
    lost.crash()
    for node in (leader, other):
        node.core.files.note_damaged(sent["hash"])
    world.run_until(
        lambda: leader.core.replica_set.changes.move_step(shard, lost.name, joining.name, world.now_ms).action is Action.DONE
    )
    lost.boot()
    world.run_until(lambda: has(joining, sent["hash"]))


def before_a_move(monkeypatch: pytest.MonkeyPatch) -> tuple[World, dict[str, Any], SimulatedNode, SimulatedNode, SimulatedNode]:
    """Four nodes and a file that a document names. Returns also its leader, a follower, and the node without a replica."""
    monkeypatch.setattr(file_reconciler, "LOOK_MS", 500.0)
    world, client, sent = with_upload(nodes=4, core=CoreConfig(uploads_kept_ms=1_000))
    hang(client, "wall", "a", sent)
    world.run(3_000)
    leader = world.leader("wall", "album")
    (joining,) = world.others(*world.holders(world.shard_of("wall", "album")))
    return world, sent, leader, world.others(leader, joining)[0], joining


def test_a_node_stops_fetching_a_file_that_left_with_its_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """No erasure would reach a file that arrived later."""
    monkeypatch.setattr(file_reconciler, "LEFT_MS", 1_000.0)
    world, sent, leader, leaving, joining = before_a_move(monkeypatch)
    shard = world.shard_of("wall", "album")
    leaving.core.replica_set.files.fetcher._paused[sent["hash"]] = world.now_ms + 8_000  # nobody has answered
    leaving.core.files.note_damaged(sent["hash"])
    world.run_until(
        lambda: leader.core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms).action is Action.DONE
    )
    world.run(10_000)
    assert shard not in leaving.core.replicas
    assert not has(leaving, sent["hash"])
    assert not leaving.core.files.lacking


def with_saved_name(monkeypatch: pytest.MonkeyPatch) -> tuple[World, Client, str]:
    """A cluster whose stored records name a file, which no promise keeps any more. Returns the hash last."""
    monkeypatch.setattr(file_reconciler, "LOOK_MS", 500.0)
    world, client, sent = with_upload(shards=1, core=CoreConfig(uploads_kept_ms=1_000))
    hang(client, "wall", "a", sent)
    world.run(3_000)
    for node in world.nodes.values():
        node.core.replica_set.save_records(None)
    world.run(100)
    return world, client, sent["hash"]


def leave_often(world: World, node: SimulatedNode, times: int) -> None:
    """Let a node think every half second that one more replica has left it."""
    for _ in range(times):
        node.core.files.replica_left = node.core.files.has_news = True
        node.turn()
        world.run(500)


def left_behind(monkeypatch: pytest.MonkeyPatch) -> tuple[World, SimulatedNode, dict[str, Any]]:
    """A node that keeps files for two seconds after their replica, and a file whose replica has just left it."""
    monkeypatch.setattr(file_reconciler, "LEFT_MS", 2_000.0)
    world, sent, leader, leaving, joining = before_a_move(monkeypatch)
    shard = world.shard_of("wall", "album")
    leave_often(world, leaving, 3)
    while shard in leaving.core.replicas:
        leader.core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms)
        world.run(10)
    return world, leaving, sent


def test_an_orphaned_file_is_deleted_although_replicas_keep_leaving(monkeypatch: pytest.MonkeyPatch) -> None:
    world, node, sent = left_behind(monkeypatch)
    leave_often(world, node, 3)
    assert has(node, sent["hash"]), "the next replica may still fetch it"
    leave_often(world, node, 9)
    assert not has(node, sent["hash"])


def test_a_new_reference_restarts_the_grace_period_of_an_orphaned_file(monkeypatch: pytest.MonkeyPatch) -> None:
    world, node, sent = left_behind(monkeypatch)
    for _ in range(12):
        leave_often(world, node, 1)
        node.core.files.need(sent["hash"], sent["size"])  # by a replica that leaves next
        assert has(node, sent["hash"])


@pytest.mark.parametrize("ends", ["before", "after"])
def test_a_file_is_retained_if_its_hold_expires_as_its_replica_leaves(monkeypatch: pytest.MonkeyPatch, ends: str) -> None:
    """It may be the last copy."""
    monkeypatch.setattr(file_reconciler, "LOOK_MS", 1_000.0)
    monkeypatch.setattr(file_reconciler, "LEFT_MS", 8_000.0)
    world, client, sent = with_upload(nodes=4, core=CoreConfig(uploads_kept_ms=2_000))
    hang(client, "wall", "a", sent)
    shard, leader = world.shard_of("wall", "album"), world.leader("wall", "album")
    (joining,) = world.others(*world.holders(shard))
    leaving = world.others(leader, joining)[0]
    files = leaving.core.files
    world.run_until(lambda: bool(files.holds))
    if ends == "before":
        world.run_until(lambda: not files.holds)
    while shard in leaving.core.replicas:
        leader.core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms)
        world.run(10)
    assert bool(files.holds) == (ends == "after")
    world.run(7_500)
    assert not files.holds
    assert has(leaving, sent["hash"]), "the next replica may still fetch it"
    world.run_until(lambda: not has(leaving, sent["hash"]), within_ms=16_000)


def test_a_file_unreferenced_just_before_a_split_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new shard writes the record without ever having seen the reference."""
    world, client, hash = with_saved_name(monkeypatch)
    client.insist(Kind.SEND, "wall", "take_down", {"name": "a"}, **ALBUM)
    world.tell_system("split", {"shard": 1, "at": key_hash("album", "wall")})
    world.run_until(lambda: not any(has(node, hash) for node in world.nodes.values()), within_ms=5_000)


def test_a_file_referenced_only_by_a_replaced_record_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    """A wrong replica takes over the record of the majority."""
    world, _, hash = with_saved_name(monkeypatch)
    node = world.others(world.leader("wall", "album"))[0]
    cache = node.core.replicas[world.shard_of("wall", "album")].cache
    world.client().insist(Kind.CREATE, "bare", **ALBUM)
    world.run(200)
    cache.adopt(DocumentId("album", "wall"), cache.get("album", "bare").record(), node.core._turn.batch)
    world.run_until(lambda: not has(node, hash), within_ms=5_000)


def test_a_file_referenced_by_a_record_adopted_just_before_a_scan_is_retained(monkeypatch: pytest.MonkeyPatch) -> None:
    """The reference is in the turn's batch, and not on disk yet."""
    world, _, hash = with_saved_name(monkeypatch)
    node = world.others(world.leader("wall", "album"))[0]
    cache, wall = node.core.replicas[world.shard_of("wall", "album")].cache, DocumentId("album", "wall")
    world.client().insist(Kind.CREATE, "bare", **ALBUM)
    world.run(200)
    right, reconciler = cache.get("album", "wall").record(), node.core.replica_set.files.reconciler
    cache.adopt(wall, cache.get("album", "bare").record(), node.core._turn.batch)  # this replica goes wrong
    world.run_until(lambda: hash in reconciler._doubted)
    reconciler._look_ms = world.now_ms
    cache.adopt(wall, right, node.core._turn.batch)
    node.core._schedule.tasks_due = True  # as by the verdict that brings the record
    world.run(3_000)
    assert has(node, hash)


def test_a_file_unreferenced_soon_after_a_split_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its last reference is in the data that the old shard has yet to clear."""
    world, client, hash = with_saved_name(monkeypatch)
    with monkeypatch.context() as slow:
        slow.setattr(StoredShard, "clear_away", lambda *_: None)
        world.tell_system("split", {"shard": 1, "at": key_hash("album", "wall")})
        world.run_until(lambda: all(2 in node.core.replicas for node in world.nodes.values()))
        client.insist(Kind.SEND, "wall", "take_down", {"name": "a"}, **ALBUM)
        world.run(100)
        for node in world.nodes.values():
            node.core.replica_set.save_records(None)
        world.run(1_500)
    world.run(3_000)
    assert not any(has(node, hash) for node in world.nodes.values())


def with_lost_bytes() -> tuple[World, list[SimulatedNode], str, bytes]:
    """A cluster, its nodes that have only promised a film which went with the leader, the upload, and the film."""
    world, _ = opened()
    leader, data = world.leader("wall", "album"), film(1)
    client, others = world.client(leader.name), world.others(leader)
    upload, _ = begin(client, "wall", len(data))
    for at in range(0, len(data), PART_BYTES):
        client.submit(Kind.UPLOAD, "wall", upload, data[at : at + PART_BYTES], credit=len(data), index=at, **ALBUM)
    world.run_until(lambda: all(node.core.files.holds for node in others))
    leader.crash()
    return world, others, upload, data


@pytest.mark.parametrize("restarted", [False, True])
def test_an_upload_is_lost_when_its_bytes_were_lost_with_the_leader(restarted: bool) -> None:
    world, others, upload, data = with_lost_bytes()
    for node in others if restarted else ():
        node.crash(lose_unsynced=False)
        node.boot()
    client = world.client(others[0].name)
    ended = client.insist(Kind.UPLOAD, "wall", upload, b"", credit=len(data), index=len(data), **ALBUM)
    assert failure_of(ended).reason == UploadLost.reason
    assert not world.leader("wall", "album").core.files.unnamed, "the lost bytes count against nobody"
    assert hang(client, "wall", "a", uploaded(client, "wall", data)).failure is None


def test_a_duplicate_chunk_does_not_make_a_new_leader_count_as_having_the_file() -> None:
    """The new leader has only promised to keep the file."""
    world, others, upload, data = with_lost_bytes()
    client = world.client(others[0].name)
    client.insist(Kind.UPLOAD, "wall", upload, data[PART_BYTES:], credit=len(data), index=PART_BYTES, **ALBUM)
    world.run(100)
    leader = world.leader("wall", "album")
    assert not leader.core.files.holds_it(leader.name, upload)


@pytest.mark.parametrize("told", [False, True])
def test_a_message_is_rejected_if_its_file_was_lost_with_the_leader(told: bool) -> None:
    world, others, upload, data = with_lost_bytes()
    client = world.client(others[0].name)
    if told:
        client.insist(Kind.UPLOAD, "wall", upload, b"", credit=len(data), index=len(data), **ALBUM)
    sent = {"hash": hashlib.sha256(data).hexdigest(), "size": len(data), "upload": upload, "media_type": "video/mp4"}
    assert failure_of(hang(client, "wall", "a", sent)).reason == UploadLost.reason


def test_a_hold_for_a_copy_is_renewed_by_all_voters() -> None:
    world, _, sent = with_upload()
    leader = world.leader("wall", "album")
    hold = leader.core.files.holds[sent["upload"]]
    renewed = replace(hold, until_ms=hold.until_ms + HOLD_MS)
    leader.core.files.promise(renewed)
    leader.core.files.want((("album", "wall"), hold.upload))
    leader.turn()
    world.run(1_000)
    assert [node.core.files.holds[hold.upload] for node in world.nodes.values()] == [renewed] * 3


def test_a_hold_expires_in_an_idle_shard_whose_leader_did_not_grant_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Expiry needs a later entry, which any leader must append."""
    monkeypatch.setattr(file_reconciler, "LOOK_MS", 500.0)
    world, _ = opened(core=CoreConfig(uploads_kept_ms=5_000))
    shard, leader = world.shard_of("wall", "album"), world.leader("wall", "album")
    away = world.others(leader)[0]
    away.crash()
    sent = uploaded(world.client(leader.name), "wall", film(1))
    world.run(600)
    away.boot()
    world.run(1_000)
    leader.core.replica_set.changes.transfer(shard, away.name, world.now_ms)
    world.run(1_000)
    assert world.leader_of(shard) is away
    assert not away.core.files.holds
    world.run_until(lambda: not any(has(node, sent["hash"]) for node in world.nodes.values()), within_ms=10_000)
    assert not any(node.core.files.unnamed for node in world.nodes.values())


def test_a_durable_upload_survives_a_premature_lookup_by_the_next_leader() -> None:
    world, _, sent = with_upload()
    leader = world.leader("wall", "album")
    late, other = world.others(leader)
    world.run(500)
    leader.core.replica_set.changes.transfer(world.shard_of("wall", "album"), late.name, world.now_ms)
    world.run_until(lambda: late.core.replicas[world.shard_of("wall", "album")].request_tracker.led_term is not None)
    leader.crash()
    late.core.files.found_damaged(sent["hash"], late.core._turn.batch)
    late.core.replica_set.files.fetcher._paused[sent["hash"]] = world.now_ms + 5_000
    late.core.files.lacked_by[sent["hash"]] = {late.name, other.name}  # the other one has got it since
    assert hang(world.client(late.name), "wall", "a", sent).failure is None


def test_a_chunk_waits_for_the_scheduler_like_any_other_read(monkeypatch: pytest.MonkeyPatch) -> None:
    _, client = opened()
    upload, _ = begin(client, "wall", 2 * PART_BYTES)
    monkeypatch.setattr("cluster.documents.execution.instance.DocumentInstance.reads_run_code", True)
    monkeypatch.setattr("cluster.shard.scheduling.read_scheduler.DIRECT_MS", 0.0)
    assert (
        client.call(Kind.UPLOAD, "wall", upload, film(1, PART_BYTES), credit=2 * PART_BYTES, index=0, **ALBUM).failure is None
    )
