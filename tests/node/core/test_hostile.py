"""Tests that invalid input, disk corruption and unlucky timing never crash a node or leave a client without a response."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Consistency, Delta, Kind, Operation, Reply
from cluster.ids import DocumentId, LogIndex, NodeId, ShardId, Term
from cluster.node.core.clients.listings import Listing, next_page
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced
from cluster.raft.messages import AppendEntries, AppendEntriesReply, Message, RequestVoteReply, Run, SnapshotMeta, TimeoutNow
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import (
    AnswerItem,
    BundleReply,
    BundleRequest,
    CloseItem,
    ForwardItem,
    GrantItem,
    HistoryChunk,
    HistoryPull,
    RaftItem,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
    SnapshotRequest,
)
from cluster.shard.model.entries import SUBSCRIBER, decode_row
from cluster.shard.reads.changes import cursor_of
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.storage.engine import Family
from tests.nesting import TOO_DEEP
from tests.node.core.tally import BUNDLE, session_id
from tests.node.core.world import SimulatedNode, World, failure_of, tallies

pytestmark = pytest.mark.slow

SHARD = ShardId(1)


def started(shards: int = 1) -> tuple[World, SimulatedNode, SimulatedNode]:
    """A cluster with a document, the node that leads its shard, and one of its followers."""
    world, _ = tallies("a", shards=shards)
    leader = world.leader("a")
    return world, leader, world.others(leader)[0]


def raft_item(sender: SimulatedNode, receiver: SimulatedNode, message: Message) -> bytes:
    shard = receiver.core.replicas[SHARD].shard
    sent_by, meant_for = shard.replica_on(sender.name), shard.replica_on(receiver.name)
    assert sent_by is not None
    assert meant_for is not None
    return frames.pack_raft([RaftItem(SHARD, sent_by, meant_for, message)])[0]


def answers_to(node: SimulatedNode, monkeypatch: pytest.MonkeyPatch) -> list[Reply]:
    """Collects what leaders send to streams of this node. The streams need not exist."""
    answers: list[Reply] = []

    def answered(number: int, node: NodeId, deltas: list[Delta], replies: list[Reply], now_ms: float) -> None:
        answers.extend(replies)

    monkeypatch.setattr(node.core.clients.streams, "handle_responses", answered)
    return answers


@pytest.mark.parametrize(
    "more",
    [
        {"key": ""},
        {"key": "a\0b"},
        {"space": "Not a space"},
        {"kind": 99},
        {"kind": -1},
        {"kind": Kind.READ, "consistency": 7},
        {"principal": "nobody"},
        {"principal": "@"},
        {"session": b"short", "sequence": 1},
        {"session": session_id(1), "sequence": -1},
        {"session": session_id(1), "sequence": 1 << 63},
        {"acked_through": -5},
        {"kind": Kind.LIST, "payload": b"!!!"},
        {"kind": Kind.LIST, "credit": -1},
        {"kind": Kind.LIST, "channel": "\0"},
        {"kind": Kind.WATCH, "principal": SUBSCRIBER, "payload": b'{"by":"\xff","export":"","link":""}'},
        {"kind": Kind.WORK, "payload": b'{"release":[["\xff","1"]]}'},
        {"kind": Kind.QUERY, "payload": b'{"\xff":"\xff"}'},
    ],
)
def test_a_forwarded_operation_that_gateways_would_block_is_rejected_without_a_crash(
    monkeypatch: pytest.MonkeyPatch, more: dict[str, object]
) -> None:
    world, leader, follower = started()
    before = world.records("a")[0]
    fields = {"kind": Kind.SEND, "space": "tally", "key": "a", "principal": "alice@acme", "channel": "add", **more}
    operation = Operation(5, payload=fields.pop("payload", b'{"amount":1}'), **fields)  # type: ignore[arg-type]
    answers = answers_to(follower, monkeypatch)
    leader.receive(follower.name, Lane.RAFT, ForwardItem(SHARD, 9, [operation]))
    world.run(300)
    assert [(reply.id, reply.failure is not None and reply.failure.applied) for reply in answers] == [(5, "no")]
    assert set(world.records("a")) == {before}
    assert world.settled()


def test_an_operation_for_another_shards_document_is_refused_as_a_stale_route(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader, follower = started(shards=2)
    routing = world.nodes[NodeId("n1")].core.routing
    elsewhere = next(key for key in "bcdefgh" if routing.shard_of("tally", key) != routing.shard_of("tally", "a"))
    answers = answers_to(follower, monkeypatch)
    item = ForwardItem(routing.shard_of("tally", "a"), 9, [Operation(5, Kind.CREATE, "tally", elsewhere, "a@b", payload=b"{}")])
    leader.receive(follower.name, Lane.RAFT, item)
    world.run(100)
    assert [reply.failure.reason for reply in answers if reply.failure] == ["STALE_ROUTE"]


@pytest.mark.parametrize(
    "message",
    [
        AppendEntries(Term(99), LogIndex(0), Term(0), LogIndex(0), [Run(LogIndex(5), Term(1), [b"x"])]),
        AppendEntries(Term(-1), LogIndex(-1), Term(-1), LogIndex(-1), []),
        AppendEntries(Term(1), LogIndex(-3), Term(0), LogIndex(0), [Run(LogIndex(-2), Term(1), [b"x"])]),
        AppendEntriesReply(Term(1), LogIndex(-1), True, LogIndex(-9), Term(-9)),
        AppendEntriesReply(Term(1), LogIndex(1 << 63), False, LogIndex(1 << 63), Term(1)),
        RequestVoteReply(Term(-1), True, False),
        TimeoutNow(Term(-1), LogIndex(-1)),
        TimeoutNow(Term(1), LogIndex(0)),
    ],
)
def test_a_malformed_raft_message_has_no_other_effect(message: Message) -> None:
    world, leader, follower = started()
    for sender, receiver in ((leader, follower), (follower, leader)):
        receiver.core.network.on_frame(sender.name, Lane.RAFT, raft_item(sender, receiver, message), world.now_ms)
    world.run(50)
    world.run_until(world.settled)
    assert world.client("n2").insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def test_a_message_that_contradicts_raft_stops_that_replica_and_not_the_node() -> None:
    """Only the leader of a term appends entries in it. If two do, an operator has to decide which one is right."""
    world, leader, _ = started(shards=2)
    shard = leader.core.routing.shard_of("tally", "a")
    replica = leader.core.replicas[shard]
    liar = next(place for place in replica.shard.replicas if place.node != leader.name)
    message = AppendEntries(replica.raft.term, replica.raft.last_index, replica.raft.term, LogIndex(0), [])
    item = RaftItem(shard, liar.replica, replica.replica, message)
    waiting = world.client(leader.name)
    number = waiting.submit(Kind.SEND, "a", "add", {"amount": 1})
    leader.receive(liar.node, Lane.RAFT, item)
    world.run_until(lambda: bool(replica.health.halted))
    world.run_until(lambda: number in waiting.replies)
    assert world.client("n1").insist(Kind.SEND, "a", "add", {"amount": 2}).failure is None, "the others elect a leader"
    assert world.leader("a") is not leader or replica.health.halted


@pytest.mark.parametrize(
    "end",
    [
        b"",
        b"\xc1",
        msgspec.msgpack.encode([[0, 0, [[], []]], -1]),
        msgspec.msgpack.encode([1, 2]),
        b"\x96" + msgspec.msgpack.encode([[1, 1, [[], []]], 0, False, 0, 0])[1:] + b"\x91" * TOO_DEEP + b"\xc0",
    ],
    ids=range(5),
)
@pytest.mark.parametrize("records", [[], [(b"no document's name", b"x")]])
def test_a_garbage_snapshot_chunk_is_refused(end: bytes, records: list[tuple[bytes, bytes]]) -> None:
    world, leader, follower = started()
    replica = follower.core.replicas[SHARD]
    sender = replica.shard.replica_on(leader.name)
    assert sender is not None
    head = (SHARD, sender, replica.replica)
    point, term = LogIndex(replica.raft.commit_index + 9), replica.raft.term
    for floor in (point + 1, -1, 0):
        opening = SnapshotOpening(*head, term, 77, point, LogIndex(floor))
        follower.receive(leader.name, Lane.BULK, opening)
        for after in (b"\xff", b""):
            chunk = SnapshotChunk(*head, term, 77, after, LogIndex(3), records, end)
            follower.receive(leader.name, Lane.BULK, chunk)
    rows = HistoryChunk(*head, b"", [(b"?", b"")], b"?", False, False)
    follower.receive(leader.name, Lane.BULK, rows)
    back = (SHARD, replica.replica, sender)
    for item in (SnapshotClose(*back, -3, False), SnapshotClose(*back, 77, False), SnapshotRequest(SHARD, replica.replica)):
        leader.receive(follower.name, Lane.BULK, item)
    for pull in (
        SnapshotPull(*back, -1, LogIndex(-1), b""),
        SnapshotPull(*back, 1, LogIndex(1 << 60), b"\xff" * 9),
        HistoryPull(*back, LogIndex(-1), LogIndex(9), b""),
        HistoryPull(*back, LogIndex(0), LogIndex(1 << 60), b"\xff" * 9),
    ):
        leader.receive(follower.name, Lane.RAFT, pull)
    world.run(50)
    assert replica.cache.generation == 0
    assert world.client("n3").insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def test_a_snapshot_ahead_of_what_a_damaged_replica_knows_as_committed_is_not_installed() -> None:
    """The replica keeps its log, so apply would continue with entries that may still be replaced."""
    world, leader, follower = started()
    replica = follower.core.replicas[SHARD]
    replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "rot")
    commit = replica.raft.commit_index
    sender = replica.shard.replica_on(leader.name)
    assert sender is not None
    meta = SnapshotMeta(LogIndex(commit + 5), Term(replica.raft.term + 1), replica.raft.configuration)
    end = msgspec.msgpack.encode((meta, 0))
    head = (SHARD, sender, replica.replica, replica.raft.term, 77)
    opening = SnapshotOpening(*head, meta.index, LogIndex(0))
    chunk = SnapshotChunk(*head, b"", meta.index, [], end)
    follower.receive(leader.name, Lane.BULK, opening, chunk)
    world.run(1)
    assert (replica.applied, replica.cache.generation, bool(replica.health.damaged)) == (commit, 0, True)
    world.run_until(lambda: not replica.health.damaged)
    world.run_until(lambda: len(set(world.records("a"))) == 1)


def test_a_corrupt_replica_retries_when_its_sender_dies_mid_transfer() -> None:
    world, leader, follower = started()
    replica = follower.core.replicas[SHARD]
    sender = replica.shard.replica_on(leader.name)
    assert sender is not None
    replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "rot")
    head = (SHARD, sender, replica.replica, replica.raft.term, 77)
    opening = SnapshotOpening(*head, replica.raft.commit_index, LogIndex(0))
    follower.receive(leader.name, Lane.BULK, opening)
    leader.crash()
    world.run_until(lambda: not replica.health.damaged)


def test_a_leader_with_a_corrupt_record_hands_over_and_is_reinstalled() -> None:
    """The other replicas have the document, so its clients are redirected."""
    world, leader, _ = started()
    world.run(7_000)  # idle: the record is written
    leader.crash(lose_unsynced=False)
    leader.boot()
    world.run_until(world.settled)
    while world.leader("a") is not leader:
        world.leader("a").crash()
        world.run_until(lambda: any(node.up and node.core.replicas[SHARD].serves for node in world.nodes.values()))
        world.boot_all()
        world.run_until(world.settled)
        world.run(500)  # until all have what was committed: otherwise they would not vote for each other
    replica = leader.core.replicas[SHARD]
    replica.cache.documents.clear()
    key = next(key for key, _ in leader.engine.scan(Family.RECORDS, b"", b"\xff" * 32) if key.endswith(b"tally\0a"))
    leader.engine.corrupt(Family.RECORDS, key, b"rotten bytes here")
    client = world.client(next(name for name in world.names if name != leader.name))
    assert client.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None, "who met the rot is answered by another leader"
    world.run_until(lambda: client.call(Kind.READ, "a").failure is None)
    world.run_until(lambda: not replica.health.damaged)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 5}).failure is None
    world.run_until(lambda: len(set(world.records("a"))) == 1)


def test_a_request_for_corrupt_code_is_answered_as_not_found() -> None:
    """It asks the next node then."""
    _, node, peer = started()
    code_hash = bundle_hash(BUNDLE)
    node.engine.corrupt(Family.BUNDLES, code_hash, b"rotten")
    node.receive(peer.name, Lane.BULK, BundleRequest(code_hash))
    assert node.core._turn.bulk[peer.name] == [BundleReply(code_hash, b"")]


def test_a_halt_within_an_entry_writes_no_record_that_marks_it_fully_applied() -> None:
    """The record would say applied_through = the entry, and a restart would skip the commands that never ran."""
    world, _ = tallies("a", shards=1)
    world.client("n1").insist(Kind.CREATE, "b")
    leader = world.leader("a")
    client = world.client(leader.name)
    for node in world.nodes.values():
        node.halts = True
    leader.skip_slow_start("add")
    client.submit_all(
        client.operation(Kind.SEND, "a", "add", {"amount": 1}),
        client.operation(Kind.SEND, "b", "halt"),
        client.operation(Kind.SEND, "a", "add", {"amount": 2}),
    )
    world.run_until(lambda: all(node.core.replicas[SHARD].health.halted for node in world.nodes.values()))
    world.run(10_000)
    assert [len(client.replies[number]) for number in (1, 2, 3)] == [1, 1, 1], "nobody waits, nobody is answered twice"
    for node in world.nodes.values():
        node.halts = False
        node.crash(lose_unsynced=False)
    world.boot_all()
    world.run_until(world.settled)
    view = msgspec.json.decode(world.client("n1").insist(Kind.READ, "a").payload)
    assert view == {"numbers": [0, 1, 2]}


def test_a_document_deleted_and_created_in_one_entry_has_one_history_row_per_epoch() -> None:
    world, _ = tallies("a", shards=1)
    client = world.client(world.leader("a").name)
    client.node.skip_slow_start("add")
    client.submit_all(
        client.operation(Kind.SEND, "a", "add", {"amount": 1}),
        client.operation(Kind.DELETE, "a"),
        client.operation(Kind.CREATE, "a"),
        client.operation(Kind.SEND, "a", "add", {"amount": 2}),
    )
    world.run_until(lambda: len(client.replies) == 4)
    replica = world.leader("a").core.replicas[SHARD]
    history = replica.applier._history
    rows = {
        epoch: [
            (first, len(decode_row(body).commands)) for first, _, body in history.read(DocumentId("tally", "a"), epoch, 1, 99)
        ]
        for epoch in (1, 2)
    }
    assert rows == {1: [(1, 1), (2, 2)], 2: [(1, 2)]}


def test_an_unwatch_right_after_its_watch_leaves_no_viewer() -> None:
    world, _ = tallies("a", shards=1)
    for name in world.names:
        client = world.client(name)
        watch = client.operation(Kind.WATCH, "a")
        end = client.operation(Kind.UNWATCH, "a")
        end.id = watch.id
        client.submit_all(watch, end)
        world.run(200)
        assert [reply.failure for reply in client.replies[watch.id]] == [None]
        assert not client.deltas
    assert all(not len(node.core.replicas[SHARD].fanout) for node in world.nodes.values())


def test_a_watch_whose_delta_was_lost_resumes_from_its_position(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader, follower = started()
    watcher = world.client(follower.name)
    watcher.submit(Kind.WATCH, "a")
    world.run_until(lambda: bool(watcher.deltas))
    answer = leader.core._outbox._answer
    sender = world.client(leader.name)
    with monkeypatch.context() as losing:
        losing.setattr(leader.core._outbox, "_answer", lambda deltas, *rest: answer({stream: [] for stream in deltas}, *rest))
        assert sender.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
        world.run(50)
    assert sender.insist(Kind.SEND, "a", "add", {"amount": 2}).failure is None
    world.run_until(lambda: watcher.deltas[-1].index == 3)
    at = (watcher.deltas[0].epoch, watcher.deltas[0].index)
    for delta in watcher.deltas[1:]:
        assert delta.reset or (delta.from_epoch, delta.from_index) == at
        assert (delta.epoch, delta.index) > at
        at = (delta.epoch, delta.index)


def test_a_rejected_frame_leaves_no_client_waiting() -> None:
    """The lane of a working connection is full, so no disconnect reports the loss."""
    world, leader, follower = started()
    client = world.client(follower.name)
    watch = client.submit(Kind.WATCH, "a")
    world.run_until(lambda: watch in client.replies)
    world.refusing.add((leader.name, follower.name))
    number = client.submit(Kind.SEND, "a", "add", {"amount": 1}, session=session_id(1), sequence=1)
    world.run(30)
    world.refusing.clear()
    started_ms = world.now_ms
    world.run_until(lambda: number in client.replies)
    assert world.now_ms - started_ms < 1_000
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}, session=session_id(1), sequence=1).index == 2
    world.run_until(lambda: client.deltas[-1].index == 2)


def test_a_response_for_the_previous_process_is_not_accepted_by_the_new_one() -> None:
    world, leader, follower = started()
    old = world.client(follower.name)
    number = old.submit(Kind.SEND, "a", "add", {"amount": 7})
    stream = old.number
    follower.crash(refused=True)
    follower.boot()
    new = world.client(follower.name)
    asked = new.submit(Kind.READ, "nothing")
    assert asked == number
    late = AnswerItem(stream, [], [Reply(number, 1, 2, b"7")])
    follower.receive(leader.name, Lane.RAFT, late)
    world.run_until(lambda: asked in new.replies)
    assert [reply.failure is None for reply in new.replies[asked]] == [False]


def test_responses_larger_than_a_frame_are_split(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frames, "FRAME_BYTES_SPLIT", 1000)
    deltas = [Delta(number, 1, 1, 1, 2, False, b"d" * 400) for number in range(5)]
    replies = [Reply(number, 1, 1, b"r" * 400) for number in range(5)]
    operations = [Operation(number, Kind.SEND, "s", "k", "a@b", payload=b"p" * 400) for number in range(5)]
    packed = frames.pack_raft([CloseItem(1), AnswerItem(3, deltas, replies), ForwardItem(SHARD, 3, operations), CloseItem(2)])
    assert all(len(frame) <= 1000 for frame in packed)
    events: list[object] = []
    for frame in packed:
        for item in frames.unpack_raft(frame):
            if isinstance(item, AnswerItem):
                events += [*item.deltas, *item.replies]
            elif isinstance(item, ForwardItem):
                events += item.operations
            else:
                assert isinstance(item, CloseItem)
                events.append(item)
    assert events == [CloseItem(1), *deltas, *replies, *operations, CloseItem(2)]


def test_requests_for_random_keys_leave_nothing_in_memory() -> None:
    world, _ = tallies("a", shards=1)
    client = world.client(world.leader("a").name)
    numbers = [client.submit(kind, f"never-{number}", "add") for number in range(50) for kind in (Kind.SEND, Kind.READ)]
    world.run_until(lambda: all(number in client.replies for number in numbers))
    assert all(len(node.core.replicas[SHARD].cache) == 1 for node in world.nodes.values())


def test_a_lagging_replica_reports_lag_rather_than_an_epoch_mismatch() -> None:
    _, client = tallies("a", shards=1)
    client.insist(Kind.DELETE, "a")
    client.insist(Kind.CREATE, "a")
    later = {"consistency": Consistency.AT_LEAST, "epoch": 3, "index": 1}
    assert client.call(Kind.READ, "a", "", None, **later).failure.reason == "UNAVAILABLE"  # type: ignore[union-attr]
    earlier = {"consistency": Consistency.AT_LEAST, "epoch": 1, "index": 1}
    assert client.insist(Kind.READ, "a", "", None, **earlier).failure.reason == "POSITION_REWOUND"  # type: ignore[union-attr]


def test_every_node_knows_that_the_document_of_a_position_is_missing() -> None:
    world, _ = tallies("a", shards=1)
    world.client("n1").insist(Kind.CREATE, "burnt")
    world.client("n1").insist(Kind.DELETE, "burnt")
    for name in world.names:
        client = world.client(name)
        for key, reason in (("never", "UNKNOWN_DOCUMENT"), ("burnt", "DOCUMENT_DELETED")):
            for place in ((1, 1), (2, 9)):
                at = {"consistency": Consistency.AT_LEAST, "epoch": place[0], "index": place[1]}
                assert client.call(Kind.READ, key, "", None, **at).failure.reason == reason  # type: ignore[union-attr]


def test_a_watch_of_a_document_that_does_not_exist_ends_with_that_error() -> None:
    world, _ = tallies("a", shards=1)
    for name in world.names:
        client = world.client(name)
        assert failure_of(client.insist(Kind.WATCH, "never")).reason == "UNKNOWN_DOCUMENT"
        world.run(300)
        assert len(client.replies) == 1


def test_a_watch_that_no_node_can_serve_is_eventually_answered() -> None:
    world, _ = tallies("a", shards=1)
    for node in list(world.nodes.values())[1:]:
        node.crash()
    client = world.client("n1")
    assert failure_of(client.call(Kind.WATCH, "a")).retryable


@pytest.mark.parametrize(
    ("lane", "frame"),
    [
        (Lane.LIVENESS, frames.pack_liveness([Fenced(b"")])),
        (Lane.RAFT, frames.pack_raft([CloseItem(1)])[0]),
        (Lane.BULK, frames.pack_bulk([BundleRequest(b"")])[0]),
    ],
    ids=["liveness", "raft", "bulk"],
)
def test_a_frame_that_is_nested_too_deeply_is_rejected(lane: Lane, frame: bytes) -> None:
    """Members that a newer release may have added are skipped, and that fails in another way than reading."""
    world, leader, follower = started()
    one_member_more = frame[:1] + bytes([frame[1] + 1]) + frame[2:] + b"\x91" * TOO_DEEP + b"\xc0"
    leader.core.network.on_frame(follower.name, lane, one_member_more, world.now_ms)
    assert leader.core.network.garbage_frames == 1


def test_cursors_and_pages_with_text_that_is_not_utf_8_are_refused() -> None:
    with pytest.raises(InvalidRequest):
        cursor_of(b'{"key":"\xff"}')
    page = Reply(1, payload=b'{"documents":[],"next_page_token":"\xff"}')
    assert failure_of(next_page(page, Listing(SHARD, 0, HASH_SPACE, "", ()))).retryable


def test_garbage_frames_are_counted() -> None:
    world, leader, follower = started()
    for lane in Lane:
        for frame in (b"", b"\xc1", b"\x91\x92\x01\x02", b"\xff" * 30):
            leader.core.network.on_frame(follower.name, lane, frame, world.now_ms)
    assert leader.core.network.garbage_frames == 12
    grant = GrantItem(SHARD, -1, -1, -(1 << 60))
    leader.receive(follower.name, Lane.RAFT, grant, CloseItem(-1))
    world.run(5)
