"""Tests for a whole cluster without sockets: real node cores, shards, Raft and storage in one thread."""

from __future__ import annotations

import msgspec
import pytest

from cluster.foundation.session.operations import Consistency, Delta, Kind
from cluster.ids import NodeId, ShardId
from cluster.raft.config import RaftConfig
from cluster.shard.apply.erasures import EraseOrder
from cluster.shard.compaction import CompactionConfig
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.placement.move import Action
from cluster.shard.storage.engine import Batch, Family
from tests.node.core.tally import session_id
from tests.node.core.world import SimulatedNode, World, failure_of, tallies


def test_any_node_creates_and_sends_and_reads() -> None:
    world, _ = tallies()
    for name in world.names:
        client = world.client(name)
        assert client.insist(Kind.CREATE, f"key-{name}").failure is None
        answer = client.insist(Kind.SEND, f"key-{name}", "add", {"amount": 5})
        assert (answer.failure, answer.payload, answer.epoch, answer.index) == (None, b"5", 1, 2)
        view = client.insist(Kind.READ, f"key-{name}")
        assert msgspec.json.decode(view.payload) == {"numbers": [0, 5]}


def test_replicas_hold_equal_records_at_one_position() -> None:
    world, client = tallies("a")
    for amount in range(50):
        client.submit(Kind.SEND, "a", "add", {"amount": amount})
    world.run(500)
    records = world.records("a")
    assert len(set(records)) == 1
    assert len(client.replies) >= 50


def test_a_pipelined_session_survives_its_leader_in_order_exactly_once() -> None:
    world, _ = tallies("a", seed=7)
    gateway = next(world.client(name) for name in world.names if world.nodes[name] is not world.leader("a"))
    session = session_id(1)
    waiting = dict.fromkeys(range(1, 201))
    acked = 0
    killed = False
    for _ in range(4000):
        unsent = list(waiting)[:32]
        if not unsent:
            break
        ids = {}
        for sequence in unsent:
            send = {"session": session, "sequence": sequence, "acked_through": acked}
            ids[gateway.submit(Kind.SEND, "a", "add", {"amount": sequence}, **send)] = sequence
        if not killed and len(waiting) < 120:
            world.run(1)
            world.leader("a").crash()
            killed = True
        world.run_until(lambda ids=ids: all(number in gateway.replies for number in ids))
        for number, sequence in ids.items():
            if gateway.replies[number][0].failure is None:
                waiting.pop(sequence, None)
        acked = min(waiting, default=201) - 1
        world.run(5)
    assert killed
    assert not waiting
    view = msgspec.json.decode(gateway.insist(Kind.READ, "a").payload)
    assert view["numbers"] == [0, *range(1, 201)]


@pytest.mark.slow
def test_a_watcher_follows_by_patches_alone_across_a_leader_death() -> None:
    world, _ = tallies("a", seed=3)
    third = next(name for name in world.names if world.nodes[name] is not world.leader("a"))
    watcher = world.client(third)
    watch = watcher.submit(Kind.WATCH, "a")
    sender = world.client(third)
    for amount in range(1, 40):
        if amount == 20:
            world.leader("a").crash()
        reply = sender.insist(Kind.SEND, "a", "add", {"amount": amount}, session=session_id(2), sequence=amount)
        assert reply.failure is None
    world.run_until(lambda: bool(watcher.deltas) and watcher.deltas[-1].index == 40)
    assert watcher.replies[watch][0].failure is None
    assert watcher.deltas[0].reset
    assert not any(delta.reset for delta in watcher.deltas[1:])
    numbers = msgspec.json.decode(watcher.deltas[0].body)["numbers"]
    at = (watcher.deltas[0].epoch, watcher.deltas[0].index)
    for delta in watcher.deltas[1:]:
        assert (delta.from_epoch, delta.from_index) == at
        numbers += [operation["value"] for operation in msgspec.json.decode(delta.body)]
        at = (delta.epoch, delta.index)
    assert numbers == [0, *range(1, 40)]


def test_the_delta_for_a_position_never_arrives_after_its_response() -> None:
    world, _ = tallies("a")
    for name in world.names:
        client = world.client(name)
        client.submit(Kind.WATCH, "a")
        world.run(200)
        ids = [client.submit(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(20)]
        world.run_until(lambda client=client, ids=ids: all(number in client.replies for number in ids))
        seen = 0
        for event in client.order:
            if isinstance(event, Delta):
                seen = max(seen, event.index)
            elif event.id in ids:
                assert event.index <= seen


@pytest.mark.slow
def test_everything_synced_survives_the_crash_of_all_nodes() -> None:
    """Trap 8: an entry is acknowledged only after a majority has synced it."""
    world, client = tallies("a")
    for amount in range(30):
        assert client.insist(Kind.SEND, "a", "add", {"amount": amount}).failure is None
    world.restart_all()
    world.run_until(world.settled)
    view = world.client("n2").insist(Kind.READ, "a")
    assert msgspec.json.decode(view.payload) == {"numbers": [0, *range(30)]}
    world.run_until(lambda: len(set(world.records("a"))) == 1)


@pytest.mark.slow
def test_a_follower_that_missed_the_truncated_log_gets_a_snapshot() -> None:
    world, _ = tallies(*"abc", shards=1, compaction=CompactionConfig(every_entries=20, kept_entries=5, lagging_entries=10))
    late = next(node for node in world.nodes.values() if node is not world.leader("a") and node.name != "n1")
    late.crash()
    sender = world.client("n1")
    for amount in range(100):
        assert sender.insist(Kind.SEND, "abc"[amount % 3], "add", {"amount": amount}).failure is None
    assert world.leader("a").core.replicas[ShardId(1)].log.snapshot.index > 50, "the log was cut"
    late.boot()
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in "abc"))
    assert late.core.replicas[ShardId(1)].cache.generation == 1, "it came by snapshot, not by log"
    late.crash()
    late.boot()
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in "abc"))


def test_a_replica_with_a_corrupt_record_is_reinstalled_from_its_leader_and_keeps_voting() -> None:
    world, client = tallies("a", shards=1)
    client.insist(Kind.SEND, "a", "add", {"amount": 1})
    sick = next(node for node in world.nodes.values() if node is not world.leader("a"))
    for node in world.nodes.values():
        node.crash(lose_unsynced=False)
    key = next(key for key, _ in sick.engine.scan(Family.RECORDS, b"", b"\xff" * 40) if key.endswith(b"a"))
    rotten = Batch()
    rotten.put(Family.RECORDS, key, b"rotten")
    sick.engine.write(rotten)
    world.boot_all()
    world.run_until(world.settled)
    client = world.client(world.leader("a").name)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 2}).failure is None
    world.run_until(lambda: sick.core.replicas[ShardId(1)].cache.generation == 1)
    world.run_until(lambda: len(set(world.records("a"))) == 1)


def test_a_full_disk_rejects_commands_but_still_serves_reads() -> None:
    world, client = tallies("a", "b")
    for node in world.nodes.values():
        node.core.clients.routes.storage_full = "full"
    refused = failure_of(client.call(Kind.SEND, "a", "add", {"amount": 1}))
    assert (refused.reason, refused.applied) == ("STORAGE_FULL", "no")
    assert refused.retryable
    assert refused.retry_after_ms > 0
    assert client.insist(Kind.READ, "a").failure is None
    order = msgspec.json.encode(EraseOrder("the disks are full"))
    assert client.insist(Kind.ERASE, "b", "", order).failure is None, "an erasure makes room"
    for node in world.nodes.values():
        node.core.clients.routes.storage_full = ""
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).index == 2


def test_a_full_follower_rejects_entries_while_it_is_not_needed_and_later_catches_up() -> None:
    world, client = tallies("a")
    leader = world.leader("a")
    full, other = [node for node in world.nodes.values() if node is not leader]
    shard = ShardId(1)
    has = full.core.replicas[shard].raft.last_index
    set_room(world, full)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    assert full.core.replicas[shard].raft.last_index == has

    set_room(world, full, other)
    refused = failure_of(client.call(Kind.SEND, "a", "add", {"amount": 1}))
    assert (refused.reason, refused.applied) == ("STORAGE_FULL", "no")
    assert client.insist(Kind.READ, "a").failure is None
    world.run_until(lambda: full.core.replicas[shard].raft.last_index > has)  # the shard needs it now

    set_room(world)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    world.run_until(lambda: len(set(world.records("a"))) == 1)


def test_full_nodes_accept_the_first_entry_of_a_new_leader_and_no_more_than_fits() -> None:
    world, client = tallies("a")
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    leader = world.leader("a")
    set_room(world, *world.nodes.values(), entries_bytes=0)
    shard = ShardId(1)
    has = {node.name: node.core.replicas[shard].raft.last_index for node in world.nodes.values()}
    leader.crash()
    assert client.insist(Kind.READ, "a").failure is None
    others = [node for node in world.nodes.values() if node is not leader]
    assert [node.core.replicas[shard].raft.last_index - has[node.name] for node in others] == [1, 1]


def test_full_nodes_accept_a_membership_change() -> None:
    """The next leader's first entry follows the change, and reads wait until that entry is committed."""
    world, _ = tallies("a")
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    leader, shard = world.leader("a"), ShardId(1)
    leaving, staying = world.others(leader)
    set_room(world, *world.nodes.values(), entries_bytes=0)
    assert leader.core.replica_set.changes.move_step(shard, leaving.name, None, world.now_ms).action is Action.CHANGE
    world.run(200)
    leaving.crash()
    leader.crash(lose_unsynced=False)
    leader.boot()
    set_room(world, leader, staying, entries_bytes=0)
    assert world.client(staying.name).insist(Kind.READ, "a").failure is None
    assert len(leader.core.replica_set.changes.status(shard).voters) == 2


def test_commands_are_refused_if_only_the_outgoing_voters_have_too_little_space() -> None:
    """A full follower does not accept them if the new voters can do without it."""
    world, _ = tallies("a", nodes=4)
    leader, shard = world.leader("a"), world.shard_of("a")
    (joining,) = world.others(*world.holders(shard))
    full, gone = world.others(leader, joining)
    gone.crash()
    raft = leader.core.replicas[shard].raft

    def joint() -> bool:
        leader.core.replica_set.changes.move_step(shard, gone.name, joining.name, world.now_ms)
        return bool(raft.configuration.outgoing)

    world.run_until(joint)
    set_room(world, full)
    assert not leader.core.clients.routes.commits(leader.core.replicas[shard])


def test_a_follower_whose_reserve_is_half_used_up_applies_later() -> None:
    world, client = tallies("a")
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    full = next(node for node in world.nodes.values() if node is not world.leader("a"))
    replica = full.core.replicas[ShardId(1)]
    has = replica.raft.last_index
    client.submit(Kind.SEND, "a", "add", {"amount": 1})
    world.run_until(lambda: replica.raft.last_index > has)
    set_room(world, full, entries_bytes=0)
    world.run(1_000)
    assert replica.applied == has < replica.raft.commit_index
    set_room(world)
    world.run_until(lambda: replica.applied == replica.raft.commit_index)


def set_room(world: World, *full: SimulatedNode, entries_bytes: int = 10_000) -> None:
    """Let these nodes have no room on their disks, and all others have some."""
    for node in world.nodes.values():
        node.core.clients.routes.full_nodes = [each.name for each in full]
        node.core.disk.set_room("full" if node in full else "", world.now_ms)
        node.core.disk.take_entries(entries_bytes, world.now_ms)


def test_a_gap_in_a_session_is_refused_with_the_expected_sequence() -> None:
    _, client = tallies("a")
    send = {"session": session_id(3)}
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}, sequence=1, **send).failure is None
    gap = failure_of(client.call(Kind.SEND, "a", "add", {"amount": 3}, sequence=3, **send))
    assert (gap.reason, gap.details["expected"], gap.applied) == ("SEQUENCE_GAP", "2", "no")
    assert failure_of(client.call(Kind.SEND, "a", "add", {"amount": 9}, sequence=1, **send)).reason == "KEY_REUSED"
    repeated = client.call(Kind.SEND, "a", "add", {"amount": 1}, sequence=1, **send)
    assert (repeated.failure, repeated.payload, repeated.index) == (None, b"1", 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "key", "channel", "payload", "more", "reason"),
    [
        (Kind.SEND, "none", "add", {"amount": 1}, {}, "UNKNOWN_DOCUMENT"),
        (Kind.SEND, "a", "nothing", {}, {}, "UNKNOWN_CHANNEL"),
        (Kind.SEND, "a", "add", {"amount": "x"}, {}, "INVALID_PAYLOAD"),
        (Kind.SEND, "a", "add", b"\xff", {}, "INVALID_PAYLOAD"),
        (Kind.CREATE, "a", "", {}, {}, "DOCUMENT_EXISTS"),
        (Kind.CREATE, "b", "", {}, {"space": "nowhere"}, "UNKNOWN_SPACE"),
        (Kind.SEND, "a", "add", {"amount": 1}, {"principal": "eve@outside"}, "PERMISSION_DENIED"),
        (Kind.READ, "a", "", None, {"principal": "eve@outside"}, "PERMISSION_DENIED"),
        (Kind.WATCH, "a", "", None, {"principal": "eve@outside"}, "PERMISSION_DENIED"),
        (Kind.READ, "none", "", None, {}, "UNKNOWN_DOCUMENT"),
        (Kind.SEND, "a", "refuse", {}, {}, "HANDLER_REFUSED"),
    ],
)
def test_bad_input_gets_a_typed_refusal_and_changes_nothing(  # type: ignore[no-untyped-def]
    kind, key, channel, payload, more, reason
) -> None:
    world, client = tallies("a")
    for name in world.names:
        failure = failure_of(world.client(name).insist(kind, key, channel, payload, **more))
        assert (failure.reason, failure.applied) == (reason, "no")
    view = client.insist(Kind.READ, "a")
    assert msgspec.json.decode(view.payload) == {"numbers": [0]}


def test_a_deleted_document_keeps_its_sessions_and_is_recreated_in_a_later_epoch() -> None:
    _, client = tallies("a")
    first = {"session": session_id(4), "sequence": 1}
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}, **first).failure is None
    assert client.insist(Kind.DELETE, "a").failure is None
    assert failure_of(client.insist(Kind.SEND, "a", "add", {"amount": 1})).reason == "DOCUMENT_DELETED"
    repeated = client.insist(Kind.SEND, "a", "add", {"amount": 1}, **first)
    assert (repeated.failure, repeated.payload) == (None, b"1")
    again = client.insist(Kind.CREATE, "a")
    assert (again.failure, again.epoch, again.index) == (None, 2, 1)


def test_listing_pages_through_all_shards() -> None:
    world = World(shards=3)
    keys = {f"key-{number:02}" for number in range(25)}
    client = world.start(*keys)
    client.insist(Kind.DELETE, "key-07")
    found: list[str] = []
    token = ""
    while True:
        reply = client.insist(Kind.LIST, "", "key-", token.encode(), credit=4)
        assert reply.failure is None
        page = msgspec.json.decode(reply.payload)
        found += [document["key"] for document in page["documents"]]
        token = page["next_page_token"]
        if not token:
            break
    assert sorted(found) == sorted(keys - {"key-07"})


def test_a_suspected_command_halts_only_its_shard_until_it_is_isolated(monkeypatch) -> None:
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)  # later entries park the document instead of halting the replica
    world, client = tallies(*"abcdef", shards=2)
    routing = world.nodes[NodeId("n1")].core.routing
    shard = routing.shard_of("tally", "a")
    other = next(key for key in "bcdef" if routing.shard_of("tally", key) != shard)
    same = next((key for key in "bcdef" if routing.shard_of("tally", key) == shard), "a")
    leader = world.leader("a")
    index = leader.core.replicas[shard].raft.last_index + 1
    for node in world.nodes.values():
        node.marker.suspects[(shard, index)] = 0
    poison = client.submit(Kind.SEND, "a", "add", {"amount": 13}, session=session_id(5), sequence=1)
    world.run_until(lambda: all(node.core.replicas[shard].health.halted for node in world.nodes.values()))
    assert client.insist(Kind.SEND, other, "add", {"amount": 1}).failure is None
    assert client.decide("isolate", shard=shard, index=index, offset=0, reason="test").failure is None
    world.run_until(world.settled)
    assert (
        failure_of(client.insist(Kind.SEND, "a", "add", {"amount": 13}, session=session_id(5), sequence=1)).reason == "POISONED"
    )
    if same != "a":
        assert client.insist(Kind.SEND, same, "add", {"amount": 1}).failure is None
    assert failure_of(client.insist(Kind.SEND, "a", "add", {"amount": 1})).reason == "DOCUMENT_FROZEN"
    assert len(client.replies[poison]) == 1
    world.run_until(lambda: len(set(world.records("a"))) == 1)


@pytest.mark.slow
def test_halted_replicas_catch_up_a_shorter_log_to_their_halt_position(monkeypatch) -> None:
    """The two replicas with the newest entries are halted and do not campaign. The third cannot win without those entries."""
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)  # later entries park the document instead of halting the replica
    world, _ = tallies("a", shards=1)
    shard = world.nodes[NodeId("n1")].core.routing.shard_of("tally", "a")
    leader = world.leader("a")
    behind = next(node for node in world.nodes.values() if node is not leader)
    behind.crash(lose_unsynced=False)
    index = leader.core.replicas[shard].raft.last_index + 1
    for node in world.nodes.values():
        node.marker.suspects[(shard, index)] = 0
    world.client(leader.name).submit(Kind.SEND, "a", "add", {"amount": 13})
    world.run_until(lambda: all(node.core.replicas[shard].health.halted for node in world.nodes.values() if node.up))
    world.run(5_000)
    assert not any(node.core.replicas[shard].leads for node in world.nodes.values() if node.up), "nobody healthy could lead"
    behind.boot()
    world.run_until(lambda: bool(behind.core.replicas[shard].health.halted))
    world.run(10_000)
    terms = {node.core.replicas[shard].raft.term for node in world.nodes.values()}
    world.run(10_000)
    assert terms == {node.core.replicas[shard].raft.term for node in world.nodes.values()}, "then all of them are still"


def test_a_read_at_a_position_does_not_wait_until_a_follower_has_applied_it() -> None:
    """Commit indexes wait for entries that take them along."""
    world, client = tallies("a", raft=RaftConfig(notice_after_ms=10_000.0, invariants_checked=True))
    wrote = client.insist(Kind.SEND, "a", "add", {"amount": 2})
    for name in world.names:
        at_least = {"consistency": Consistency.AT_LEAST, "epoch": wrote.epoch, "index": wrote.index}
        reply = world.client(name).call(Kind.READ, "a", "", None, **at_least)
        assert (reply.failure, reply.index) == (None, wrote.index)


def test_a_leader_partitioned_from_its_quorum_answers_no_linearizable_read() -> None:
    world, client = tallies("a", seed=11)
    old = world.leader("a")
    inside = world.client(old.name)
    world.cut_off(old.name)
    number = inside.submit(Kind.READ, "a")
    world.run(3000)
    replies = inside.replies.get(number, [])
    assert all(reply.failure is not None for reply in replies)
    world.cut.clear()
    world.run_until(world.settled)
    assert client.insist(Kind.READ, "a").failure is None


def test_commands_are_batched_while_the_previous_entry_is_in_flight() -> None:
    world, _ = tallies("a")
    leader = world.leader("a")
    inside = world.client(leader.name)
    replica = leader.core.replicas[leader.core.routing.shard_of("tally", "a")]
    leader.skip_slow_start("add")
    world.sync_ms = lambda: 40.0
    first = replica.raft.last_index
    ids = []
    for _ in range(30):
        ids.append(inside.submit(Kind.SEND, "a", "add", {"amount": 1}))
        world.run(1)
    world.run_until(lambda: all(number in inside.replies for number in ids))
    assert all(inside.replies[number][0].failure is None for number in ids)
    assert replica.raft.last_index - first <= 3


def test_a_replica_that_had_passed_an_isolated_command_is_rebuilt_from_one_that_had_not(monkeypatch) -> None:
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)  # later entries park the document instead of halting the replica
    world, client = tallies("a", shards=1)
    ahead = next(node for node in world.nodes.values() if node is not world.leader("a"))
    index = world.leader("a").core.replicas[ShardId(1)].raft.last_index + 1
    for node in world.others(ahead):
        node.marker.suspects[(ShardId(1), index)] = 0
    client.submit(Kind.SEND, "a", "add", {"amount": 13})
    world.run_until(lambda: ahead.core.replicas[ShardId(1)].applied == index)
    assert client.decide("isolate", shard=1, index=index, offset=0, reason="test").failure is None
    world.run_until(lambda: ahead.core.replicas[ShardId(1)].cache.generation == 1)
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    assert failure_of(world.client(ahead.name).insist(Kind.SEND, "a", "add", {"amount": 1})).reason == "DOCUMENT_FROZEN"


@pytest.mark.parametrize("nodes", [1, 3])
def test_only_a_single_node_campaigns_without_waiting_for_an_election_timeout(nodes):
    world, _ = tallies("one", nodes=nodes)
    world.restart_all()
    for node in world.nodes.values():
        node.core.campaign_if_alone(world.now_ms)
    world.run(20)
    assert world.settled() == (nodes == 1)
