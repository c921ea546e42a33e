"""Tests that interrupted snapshot transfers resume from the progress that the receiver has stored."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.snapshot import history as history_pulling
from cluster.node.core.snapshot import receiver as snapshot_receiving
from cluster.node.core.snapshot import sender as snapshot_sending
from cluster.shard.compaction import CompactionConfig
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.ready import (
    HistoryPull,
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
)
from cluster.shard.persistence import cache, housekeeping
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.archiving.store import add, shard_of
from tests.node.core.archiving.store import started as archived
from tests.node.core.recoveries import recover, recovered_epoch
from tests.node.core.snapshot.laggards import CUT, KEYS, SHARD, SMALL_CHUNKS, TIGHT, Tap, leader_replica, with_laggard, write
from tests.node.core.tally import session_id
from tests.node.core.world import SimulatedNode, World, tallies
from tests.seeds import thinned

pytestmark = pytest.mark.slow

ELECTION_TIMEOUT_MS = CoreConfig().election_timeout_ms


def partial_of(node: SimulatedNode) -> bytes:
    """The last name that an unfinished snapshot has brought."""
    partial = node.core.replicas[SHARD].stored.partial
    return partial.after if partial is not None else b""


def halfway(world: World, node: SimulatedNode) -> bytes:
    """Run until about half of the records have arrived. Returns the last name."""
    world.run_until(lambda: partial_of(node) >= b"tally\0" + KEYS[8].encode())
    return partial_of(node)


def half_sent(compaction: CompactionConfig = TIGHT, **more: object) -> tuple[World, SimulatedNode]:
    """A cluster whose third replica has come back, and has about half of a snapshot."""
    world, late = with_laggard(compaction, **more)
    late.boot()
    halfway(world, late)
    return world, late


def generations(node: SimulatedNode) -> set[bytes]:
    """The key generations of the shard that have records on disk."""
    return {key[4:8] for key, _ in node.engine.scan(Family.RECORDS, b"", b"\xff" * 40) if key[:4] == b"\0\0\0\1"}


def history(node: SimulatedNode) -> list[tuple[bytes, bytes]]:
    return [(key, value) for key, value in node.engine.scan(Family.HISTORY, b"\0\0\0\1", b"\0\0\0\2")]


def well(world: World) -> bool:
    """Whether all replicas have equal records and history, and lack nothing."""
    nodes = [node for node in world.nodes.values() if node.up]
    if any(node.core.replicas[SHARD].incomplete for node in nodes):
        return False
    if len({node.core.replicas[SHARD].applied for node in nodes}) != 1:
        return False
    return all(len(set(world.records(key))) == 1 for key in KEYS)


def check_whole(world: World) -> None:
    world.run_until(lambda: well(world), within_ms=60_000)
    told = [history(node) for node in world.nodes.values() if node.up]
    assert all(rows == told[0] for rows in told), "history is the same everywhere"
    assert all(len(generations(node)) == 1 for node in world.nodes.values() if node.up), "old generations are erased"


def interrupt_connection(world: World, late: SimulatedNode) -> None:
    for one, other in ((world.leader(KEYS[0]), late), (late, world.leader(KEYS[0]))):
        one.core.network.on_disconnected(other.name, False, world.now_ms)
    late.inbox.clear()
    for one, other in ((world.leader(KEYS[0]), late), (late, world.leader(KEYS[0]))):
        one.core.network.on_connected(other.name, world.now_ms)


def interrupt_receiver(world: World, late: SimulatedNode) -> None:
    late.crash(keep_batches=world.random.randint(0, late.unsynced_batches))
    world.run(300)
    late.boot()


def interrupt_sender(world: World, late: SimulatedNode) -> None:
    leader = world.leader(KEYS[0])
    leader.crash()
    world.run(20)
    leader.boot()


def test_a_recovered_shard_keeps_nothing_of_a_snapshot_that_a_lost_leader_was_sending() -> None:
    """Those records contain lost commands, so replay would skip the new commands at the same positions."""
    world, late = half_sent(registry=True)
    lost = [node for node in world.nodes.values() if node is not late]
    for node in lost:
        node.crash()
    world.run(2_000)
    assert partial_of(late)
    recover(world, *[node.name for node in lost])
    assert late.core.replicas[SHARD].serves
    assert not partial_of(late)
    assert len(generations(late)) <= 1


@pytest.mark.parametrize("history_came", [False, True])
def test_a_shard_continues_after_the_newest_record_of_a_snapshot(history_came: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The survivor has documents from after the end of its log: the leader was lost before it sent those entries."""
    take = history_pulling.HistoryPuller.on_chunk

    def take_twice(*arguments: Any) -> None:
        take(*arguments)
        take(*arguments)

    monkeypatch.setattr(history_pulling.HistoryPuller, "on_chunk", take_twice)  # it was asked for again before it came
    world, late = with_laggard(registry=True)
    tap = Tap(world)
    tap.deaf = late.name
    late.boot()
    halfway(world, late)
    tap.loses = lambda chunk: True
    client = world.client(world.leader(KEYS[0]).name)
    for amount in range(30):
        assert client.insist(Kind.SEND, KEYS[-1], "add", {"amount": 1000 + amount}).failure is None
    world.run(2 * housekeeping.IDLE_MS)
    tap.loses = lambda chunk: False
    replica = late.core.replicas[SHARD]
    world.run_until(lambda: replica.cache.generation == 1 and tap.history_from != [])
    if history_came:
        world.run(2_000)
    assert replica.stored.ahead_of_log
    lost = [node for node in world.nodes.values() if node is not late]
    for node in lost:
        node.crash()
    world.run(2_000)
    recover(world, *[node.name for node in lost])
    client = world.client(late.name)
    for key in KEYS:
        before = client.insist(Kind.READ, key)
        assert before.epoch == recovered_epoch(world, key)
        after = client.insist(Kind.SEND, key, "add", {"amount": 7})
        assert (after.failure, after.index) == (None, before.index + 1)
    assert 1029 in msgspec.json.decode(client.insist(Kind.READ, KEYS[-1]).payload)["numbers"]


@pytest.mark.parametrize("interrupt", [interrupt_connection, interrupt_receiver, interrupt_sender])
def test_an_interrupted_transfer_continues_after_the_last_stored_record(
    interrupt: Callable[[World, SimulatedNode], None],
) -> None:
    """Whichever side fails, and even if another leader sends the rest. Only records in flight are sent twice."""
    world, late = with_laggard()
    tap = Tap(world)
    late.boot()
    halfway(world, late)
    interrupt(world, late)
    check_whole(world)
    assert tap.openings >= 2, "it was interrupted"
    assert late.core.replicas[SHARD].cache.generation == 1
    names = {b"tally\0" + key.encode() for key in KEYS}
    assert names <= set(tap.records)
    again = [name for name, times in tap.records.items() if times > 1]
    assert len(again) <= 3, "only what was on its way comes twice"


def test_a_snapshot_is_offered_when_the_last_changed_records_are_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    """Thousands are saved some at a time, and the leader serves meanwhile."""
    monkeypatch.setattr(cache, "SAVED_AT_ONCE", 2)
    world, late = with_laggard()
    tap = Tap(world)
    done: list[tuple[bool, int]] = []
    save_some = ShardReplica.save_some

    def note(replica: ShardReplica, through: LogIndex, turn: ReadyBuilder) -> bool:
        before = len(replica.cache.unsaved)
        complete = save_some(replica, through, turn)
        done.append((complete, before - len(replica.cache.unsaved)))
        assert not tap.openings, "it is offered afterwards"
        return complete

    monkeypatch.setattr(ShardReplica, "save_some", note)
    late.boot()
    client = world.client(world.leader(KEYS[0]).name)
    client.node.skip_slow_start("add")
    while not tap.openings:
        client.submit_all(*[client.operation(Kind.SEND, key, "add", {"amount": 1}) for key in KEYS])
        world.run(5)
    assert [complete for complete, _ in done] == [False] * (len(done) - 1) + [True]
    assert len(done) > 1
    assert all(saved <= 2 for _, saved in done)
    check_whole(world)


def test_writes_during_an_interrupted_transfer_arrive_once_and_in_order() -> None:
    world, late = half_sent()
    client = world.client(world.leader(KEYS[0]).name)
    for sequence in range(1, 40):
        if sequence == 10:
            interrupt_receiver(world, late)
        send = {"session": session_id(1), "sequence": sequence, "acked_through": sequence - 1}
        assert client.insist(Kind.SEND, KEYS[3], "add", {"amount": 1000 + sequence}, **send).failure is None
    check_whole(world)
    numbers = msgspec.json.decode(world.client("n1").insist(Kind.READ, KEYS[3]).payload)["numbers"]
    assert [number for number in numbers if number > 1000] == [1000 + sequence for sequence in range(1, 40)]


@pytest.mark.extended
def test_a_transfer_restarts_when_the_log_no_longer_reaches_back_to_its_point() -> None:
    """The stored records would need entries that no replica has any more."""
    world, late = with_laggard(CUT)
    tap = Tap(world)
    late.boot()
    halfway(world, late)
    point = late.core.replicas[SHARD].stored.partial
    assert point is not None
    late.crash()
    write(world, 60, first=60)
    assert leader_replica(world).log.snapshot.index > point.point, "nobody waits for ever"
    late.boot()
    check_whole(world)
    assert max(tap.records.values()) > 1


def test_a_broken_transfer_holds_the_log_as_a_lagging_follower_does() -> None:
    world, late = half_sent(TIGHT)
    point = late.core.replicas[SHARD].stored.partial
    assert point is not None
    late.crash()
    write(world, 60, first=60)
    assert leader_replica(world).log.snapshot.index <= point.point
    late.boot()
    check_whole(world)


def test_a_lost_chunk_costs_about_an_election_timeout() -> None:
    world, late = with_laggard()
    tap = Tap(world)
    lost: list[float] = []

    def loses(chunk: SnapshotChunk) -> bool:
        if chunk.after >= b"tally\0" + KEYS[8].encode() and not lost:
            lost.append(world.now_ms)
            return True
        return False

    tap.loses = loses
    late.boot()
    world.run_until(lambda: bool(lost))
    at = partial_of(late)
    world.run_until(lambda: partial_of(late) > at)
    assert world.now_ms - lost[0] <= 1.2 * ELECTION_TIMEOUT_MS
    check_whole(world)


def test_a_receiver_that_requests_nothing_frees_its_slot() -> None:
    """It is connected but does nothing, like a paused process. Its transfer is offered again later."""
    world, late = with_laggard()
    late.boot()
    sending = world.leader(KEYS[0]).core.replica_set.transfers._sending
    world.run_until(lambda: bool(sending._outgoing))
    late.paused_until_ms = world.now_ms + 60_000
    world.run_until(lambda: not sending._outgoing, within_ms=12_000)
    late.paused_until_ms = 0.0
    check_whole(world)


def test_a_partial_snapshot_is_erased_when_the_log_has_caught_up() -> None:
    world, late = half_sent()
    replica = late.core.replicas[SHARD]
    partial = replica.stored.partial
    assert partial is not None
    check_whole(world)
    replica.stored.begin(LogIndex(replica.applied - 1), late.core._turn)
    late.core._schedule.moved[SHARD] = None
    world.run_until(lambda: replica.stored.partial is None)
    assert len(generations(late)) == 1


def test_an_outdated_offer_ends_the_transfer_whose_chunks_it_erases() -> None:
    """A later leader may offer a snapshot that is not needed any more, while chunks of an earlier leader are in flight."""
    world, late = with_laggard()
    tap = Tap(world)
    late.boot()
    halfway(world, late)
    replica, leader = late.core.replicas[SHARD], leader_replica(world)
    assert replica.stored.partial is not None
    offer = SnapshotOpening(
        SHARD, leader.replica, replica.replica, leader.raft.term, 1_000_000, replica.raft.commit_index, LogIndex(0)
    )
    [frame] = frames.pack_bulk([offer])
    world.send(world.leader(KEYS[0]).name, late.name, Lane.BULK, frame)
    world.run_until(lambda: replica.stored.partial is None)
    check_whole(world)
    assert tap.refusals > 0, "chunks of the transfer that ended were declined"


# -- history -------------------------------------------------------------------------------------------------------------


def without_history() -> tuple[World, SimulatedNode, Tap]:
    """A cluster whose third replica has installed a snapshot. The history that belongs to it is lost on its way."""
    world, late = with_laggard()
    tap = Tap(world)
    tap.loses_history = lambda chunk: True
    late.boot()
    world.run_until(lambda: late.core.replicas[SHARD].stored.lacking is not None)
    return world, late, tap


@pytest.mark.parametrize("interrupt", thinned([interrupt_connection, interrupt_receiver, interrupt_sender], 3))
def test_missing_history_is_requested_again_after_any_interruption(
    interrupt: Callable[[World, SimulatedNode], None],
) -> None:
    world, late, tap = without_history()
    interrupt(world, late)
    world.run(3_000)
    assert late.core.replicas[SHARD].stored.lacking is not None
    tap.loses_history = lambda chunk: False
    check_whole(world)


def test_an_idle_node_takes_a_turn_for_a_request() -> None:
    """Waiting for the next heartbeat would limit it to ten chunks a second."""
    world, late, _ = without_history()
    leader = world.leader(KEYS[0])
    asking, asked = late.core.replicas[SHARD], leader_replica(world)
    world.run_until(lambda: not leader.core.calls_for_turn)
    leader.receive(late.name, Lane.RAFT, HistoryPull(SHARD, asking.replica, asked.replica, LogIndex(0), asked.applied, b""))
    assert leader.core.calls_for_turn


def test_a_response_to_a_request_from_before_the_newest_snapshot_is_not_all_history() -> None:
    world, late = with_laggard()
    tap, lost = Tap(world), []
    tap.loses_history = lambda chunk: not lost.append(chunk)
    late.boot()
    world.run_until(lambda: bool(lost))
    replica = late.core.replicas[SHARD]
    lacking = replica.stored.lacking
    stale = msgspec.structs.replace(lost[0], rows=[], ended=True, last=lost[0].last - 1)
    late.core.replica_set.transfers.on_item(replica, stale, world.now_ms, late.core._turn)
    assert lacking is not None
    assert replica.stored.lacking == lacking
    tap.loses_history = lambda chunk: False
    check_whole(world)


def test_history_from_a_peer_that_has_split_the_shard_is_incomplete() -> None:
    """The peer has handed the documents that left to the new shard."""
    world, late, tap = without_history()
    tap.deaf = late.name
    child = ShardId(SHARD + 1)
    world.tell_system("split", {"shard": SHARD, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    others = [node for node in world.nodes.values() if node is not late]
    world.run_until(lambda: all(has_split(node, child) for node in others), within_ms=60_000)
    tap.loses_history = lambda chunk: False
    world.run(2_000)
    assert tap.history_from, "it was answered"
    assert child not in late.core.replicas
    assert late.core.replicas[SHARD].stored.lacking is not None
    tap.deaf = None
    world.run_until(lambda: has_split(late, child), within_ms=60_000)
    for shard in (SHARD, child):
        within = (keys.history_shard(shard), keys.history_shard(ShardId(shard + 1)))
        told = [list(node.engine.scan(Family.HISTORY, *within)) for node in (late, *others)]
        assert told[0]
        assert told[1:] == [told[0]] * 2


def test_history_resumed_from_a_pre_split_peer_has_no_gap() -> None:
    """The first peer omits the documents of the new shard."""
    world, late, tap = without_history()
    tap.deaf, child = late.name, ShardId(SHARD + 1)
    first = world.leader(KEYS[0])
    second = next(node for node in world.others(first) if node is not late)
    copy, second.core.replica_set.splits._copy = (
        second.core.replica_set.splits._copy,
        lambda shard, now_ms: None,
    )  # so it cannot apply the split
    world.tell_system("split", {"shard": SHARD, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    world.run_until(lambda: has_split(first, child))
    tap.loses_history = lambda chunk: chunk.sender != first.core.replicas[SHARD].replica
    world.run_until(lambda: tap.history_from != [])
    world.run(200)
    tap.loses_history = lambda chunk: chunk.sender == first.core.replicas[SHARD].replica
    world.run_until(lambda: second.name in tap.history_from)
    world.run(200)
    tap.deaf, second.core.replica_set.splits._copy = None, copy
    tap.loses_history = lambda chunk: True  # what its own node hands over comes first
    world.run_until(lambda: child in late.core.replicas and late.core.replicas[SHARD].stored.leaving is None)
    tap.loses_history = lambda chunk: False
    world.run_until(lambda: has_split(late, child), within_ms=60_000)
    within = (keys.history_shard(child), keys.history_shard(ShardId(child + 1)))
    assert list(late.engine.scan(Family.HISTORY, *within)) == list(first.engine.scan(Family.HISTORY, *within))


def test_a_snapshot_resumed_from_a_pre_split_leader_loses_no_document() -> None:
    """The first leader omits the documents of the new shard."""
    world, late = with_laggard()
    tap, child = Tap(world), ShardId(SHARD + 1)
    first = world.leader(KEYS[0])
    second = next(node for node in world.others(first) if node is not late)
    copy, second.core.replica_set.splits._copy = (
        second.core.replica_set.splits._copy,
        lambda shard, now_ms: None,
    )  # so it cannot apply the split
    tap.loses = lambda chunk: True
    late.boot()
    world.run_until(lambda: late.core.replicas[SHARD].stored.partial is not None)
    world.tell_system("split", {"shard": SHARD, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    world.run_until(lambda: child in first.core.replicas)
    tap.loses = lambda chunk: len(tap.senders) >= 3
    world.run_until(lambda: len(tap.senders) == 3)
    world.run(10)
    first.crash()
    tap.loses = lambda chunk: False
    world.run_until(lambda: has_installed(late), within_ms=60_000)
    assert tap.senders[-1] == second.name
    assert max(tap.records.values()) == 1, "it went on, and did not begin again"
    second.core.replica_set.splits._copy = copy
    world.run_until(lambda: has_split(late, child) and has_split(second, child), within_ms=60_000)
    for key in KEYS:
        shard = second.core.routing.shard_of("tally", key)
        assert len({node.core.replicas[shard].cache.get("tally", key).position for node in (late, second)}) == 1, key


def test_a_snapshot_brings_no_documents_that_have_left_the_receiver() -> None:
    """The sender applies the split during the transfer."""
    world, _ = tallies(*KEYS, nodes=4, shards=1, compaction=CUT, core=SMALL_CHUNKS)
    write(world, 20)
    tap, child = Tap(world), ShardId(SHARD + 1)
    first, new = world.leader(KEYS[0]), world.nodes[NodeId("n4")]
    second = next(node for node in world.others(first) if node is not new)
    copy, second.core.replica_set.splits._copy = (
        second.core.replica_set.splits._copy,
        lambda shard, now_ms: None,
    )  # so it cannot apply the split
    world.tell_system("split", {"shard": SHARD, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    world.run_until(lambda: has_split(first, child))
    tap.loses = lambda chunk: chunk.sender != second.core.replicas[SHARD].replica or bool(chunk.end)
    first.core.replica_set.changes.move_step(SHARD, None, new.name, world.now_ms)
    world.run_until(lambda: SHARD in new.core.replicas)
    first.core.replica_set.changes.transfer(SHARD, second.name, world.now_ms)
    world.run_until(lambda: partial_of(new) == b"tally\0" + KEYS[-1].encode())
    second.core.replica_set.splits._copy = copy
    world.run_until(lambda: has_split(second, child))
    tap.loses = lambda chunk: False
    replica = new.core.replicas[SHARD]
    world.run_until(lambda: replica.cache.generation > 0 and not replica.incomplete and replica.stored.leaving is None)
    names = [keys.document_of(name) for name, _ in replica.stored.read(replica.cache.generation, b"", 1 << 20)]
    assert [name.key for name in names] == [key for key in KEYS if replica.cache.owns("tally", key)]


def test_a_replica_that_is_behind_a_split_takes_a_snapshot_from_before_it() -> None:
    world, late = with_laggard()
    tap, child = Tap(world), ShardId(SHARD + 1)
    first = world.leader(KEYS[0])
    second = next(node for node in world.others(first) if node is not late)
    second.core.replica_set.splits._copy = lambda shard, now_ms: None  # so it cannot apply the split
    tap.loses = lambda chunk: True
    late.boot()
    replica = late.core.replicas[SHARD]
    world.run_until(lambda: replica.stored.partial is not None)
    write(world, 25, 1_000)
    world.tell_system("split", {"shard": SHARD, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    world.run_until(lambda: child in first.core.replicas)
    tap.deaf, tap.loses = late.name, lambda chunk: False
    world.run_until(lambda: has_installed(late))
    first.crash()
    replica, leader = late.core.replicas[SHARD], second.core.replicas[SHARD]
    world.run(10)
    tap.deaf = None
    assert replica.raft.last_index < leader.raft.snapshot.index
    world.run_until(lambda: leader.leads and leader.raft.commit_index == leader.raft.last_index)


def has_installed(node: SimulatedNode) -> bool:
    """Whether a node's replica has installed a snapshot. The replica is absent while it is copied aside."""
    return SHARD in node.core.replicas and node.core.replicas[SHARD].cache.generation > 0


def has_split(node: SimulatedNode, child: ShardId) -> bool:
    """Whether a node has the new shard, and all history is where it belongs."""
    replicas = node.core.replicas
    if child not in replicas or replicas[SHARD].stored.leaving is not None:
        return False
    return not any(replicas[each].incomplete for each in (SHARD, child))


def test_history_transfer_resumes_after_the_last_row_after_a_restart() -> None:
    world, late = with_laggard()
    tap = Tap(world)
    late.boot()

    def after() -> bytes:
        lacking = late.core.replicas[SHARD].stored.lacking
        return lacking.after if lacking is not None else b""

    world.run_until(lambda: after() > b"tally\0" + KEYS[5].encode())
    before, at = len(tap.history_from), after()
    interrupt_receiver(world, late)
    assert after() >= b"tally\0" + KEYS[4].encode()
    assert abs(len(after()) - len(at)) <= 4
    check_whole(world)
    assert len(tap.history_from) - before < before * 5


def test_history_comes_from_any_peer_that_has_it() -> None:
    """The leader's history is damaged. It continues to serve, and another peer sends the history."""
    world, late = with_laggard()
    leader = world.leader(KEYS[0])
    key = next(key for key, _ in history(leader))
    leader.engine.corrupt(Family.HISTORY, key, b"rotten")
    other = next(node for node in world.nodes.values() if node.up and node is not leader)
    tap = Tap(world)
    late.boot()
    world.run_until(lambda: well(world))
    assert other.name in tap.history_from
    assert history(late) == history(other)


def test_a_peer_that_lacks_the_same_history_refuses_and_retries_back_off(monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica must not count its history as complete because it got everything from a peer that lacks some too."""
    world, late, _ = without_history()
    lacking = late.core.replicas[SHARD].stored.lacking
    assert lacking is not None
    for node in world.others(late):
        node.core.replicas[SHARD].stored.lacking = lacking
    asked: list[float] = []
    pull = history_pulling.HistoryPuller._pull

    def counted(self, search, now_ms, turn):  # type: ignore[no-untyped-def]
        if search.replica.node == late.name:
            asked.append(now_ms)
        pull(self, search, now_ms, turn)

    monkeypatch.setattr(history_pulling.HistoryPuller, "_pull", counted)
    Tap(world).loses_history = lambda chunk: not chunk.refused
    world.run(20_000)
    late_replica = late.core.replicas[SHARD]
    assert late_replica.stored.lacking == lacking
    later = [at for at in asked if at >= world.now_ms - 10_000]
    assert 0 < len(later) < len(asked) - len(later)


def test_history_is_complete_for_records_that_are_newer_than_the_snapshots_point() -> None:
    """Records may contain entries from during the transfer. Replay skips them, so their history must be fetched."""
    world, late = with_laggard()
    late.boot()
    client = world.client(world.leader(KEYS[0]).name)
    amount = 500
    while late.core.replicas[SHARD].cache.generation == 0:
        assert client.insist(Kind.SEND, KEYS[amount % len(KEYS)], "add", {"amount": amount}).failure is None
        leader_replica(world).save_all(world.leader(KEYS[0]).core._turn)
        amount += 1
    assert amount > 505, "it went on while the snapshot was sent"
    check_whole(world)


# -- rates and bounds ----------------------------------------------------------------------------------------------------


@pytest.mark.extended
def test_the_rate_limits_snapshots_and_does_not_delay_writes() -> None:
    rate = 1_000
    world, late = with_laggard(core=CoreConfig(snapshot_bytes_per_second=rate, snapshot_chunk_bytes=400))
    tap = Tap(world)
    late.boot()
    began_ms = world.now_ms
    client = world.client(world.leader(KEYS[0]).name)
    slowest = 0.0
    while late.core.replicas[SHARD].cache.generation == 0:
        asked_ms = world.now_ms
        assert client.insist(Kind.SEND, KEYS[0], "add", {"amount": 1}).failure is None
        slowest = max(slowest, world.now_ms - asked_ms)
        world.run(25)
        assert world.now_ms < began_ms + 60_000
    took_ms = world.now_ms - began_ms
    assert len(tap.records) == len(KEYS)
    assert took_ms >= (tap.record_bytes - 2 * 400) / rate * 1000, "all but a burst and the last chunk"
    assert took_ms <= tap.record_bytes / rate * 1000 + 3 * ELECTION_TIMEOUT_MS
    assert slowest < 20.0
    world.run_until(lambda: well(world), within_ms=200_000)


@pytest.mark.extended
def test_all_receivers_get_a_snapshot_although_few_transfers_run_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """One transfer runs at a time and four replicas need one. A busy receiver refuses some of them."""
    monkeypatch.setattr(snapshot_sending, "TRANSFERS_MAX", 1)
    monkeypatch.setattr(snapshot_receiving, "TRANSFERS_MAX", 1)
    world = World(shards=4, compaction=CUT, core=SMALL_CHUNKS)
    keys = [f"key-{number}" for number in range(24)]
    client = world.start(*keys)
    late = world.nodes[NodeId("n3")]
    late.crash()
    for amount in range(200):
        assert client.insist(Kind.SEND, keys[amount % 24], "add", {"amount": amount}).failure is None
    late.boot()
    most = 0

    def everywhere() -> bool:
        nonlocal most
        for node in world.nodes.values():
            most = max(
                most,
                len(node.core.replica_set.transfers._sending._outgoing),
                len(node.core.replica_set.transfers._receiving._incoming),
            )
        replicas = [late.core.replicas[ShardId(shard)] for shard in range(1, 5)]
        return all(replica.cache.generation == 1 and not replica.incomplete for replica in replicas)

    world.run_until(everywhere, within_ms=60_000)
    assert most == 1
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in keys))


def test_a_leader_quiesces_although_a_dead_follower_needs_a_snapshot() -> None:
    """Each attempt at a transfer would save all changed records."""
    world, late = with_laggard()
    world.refusing |= {(name, late.name) for name in world.names}
    tap = Tap(world)
    for _ in range(40):
        write(world, 1)
        world.run(ELECTION_TIMEOUT_MS / 4)
    world.run(20 * ELECTION_TIMEOUT_MS)
    assert tap.openings == 0
    assert leader_replica(world).deadline_ms == math.inf
    world.refusing.clear()
    late.boot()
    check_whole(world)


@pytest.mark.parametrize("is_heard", [False, True])
def test_a_node_that_receives_nothing_does_not_block_snapshots_for_others(is_heard: bool) -> None:
    """Its shards must not keep occupying the transfer slots."""
    world, client = tallies(*KEYS, nodes=5, shards=8, replication_factor=5, compaction=CUT)
    leader, hung, late = (world.nodes[NodeId(name)] for name in ("n1", "n4", "n5"))
    shards = sorted({world.shard_of(key) for key in KEYS})
    for shard in shards:
        if world.leader_of(shard) is not leader:
            world.leader_of(shard).core.replica_set.changes.transfer(shard, leader.name, world.now_ms)
    world.run_until(lambda: all(leader.core.replicas[shard].serves for shard in shards))
    world.cut_off(hung.name)
    world.cut -= {(hung.name, name) for name in world.names if is_heard}
    late.crash()
    for amount in range(30):
        client.submit_all(*[client.operation(Kind.SEND, key, "add", {"amount": amount}) for key in KEYS])
        world.run(200)
    late.boot()
    world.run(3 * ELECTION_TIMEOUT_MS)
    assert late.core.replica_set.transfers.installed == len(shards)


# -- damage --------------------------------------------------------------------------------------------------------------


def test_a_damaged_replica_that_had_to_wait_gets_a_snapshot_as_new_as_its_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """It refuses an older one. Others get one from which they can ship what the archive lacks."""
    monkeypatch.setattr(snapshot_sending, "TRANSFERS_MAX", 1)
    world, store, client = archived()
    store.run(500)
    store.away = True
    add(client, store, 3)
    leader = world.leader("a")
    replica, sender = leader.core.replicas[shard_of(world)], leader.core.replica_set.transfers._sending
    other, damaged = (peer for peer, node in replica.raft.configuration.places if node != leader.name)
    sender.open(replica, other, world.now_ms, ReadyBuilder())
    sender.on_request(replica, damaged, world.now_ms, ReadyBuilder())
    ((_, first),) = sender._outgoing.items()
    sender.on_close(
        replica, SnapshotClose(replica.id, other, replica.replica, first.number, True), world.now_ms, ReadyBuilder()
    )
    ((_, then),) = sender._outgoing.items()
    assert (first.peer, then.peer) == (other, damaged)
    assert first.point < then.point == replica.applied


def test_a_damaged_replica_continues_its_repair_after_a_restart() -> None:
    world, late = with_laggard()
    late.boot()
    check_whole(world)
    replica = late.core.replicas[SHARD]
    replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "rot")
    late.core.replica_changed(replica, world.now_ms)
    halfway(world, late)
    tap = Tap(world)
    late.crash()
    world.run(100)
    late.boot()
    assert late.core.replicas[SHARD].health.damaged == "rot"
    check_whole(world)
    assert max(tap.records.values()) == 1
    assert late.core.replicas[SHARD].cache.generation == 2
    late.crash()
    late.boot()
    assert not late.core.replicas[SHARD].health.damaged, "it is well again, also for the next process"


def test_a_replica_whose_raft_has_stopped_installs_nothing_until_its_restart() -> None:
    """Raft would not know of it, and the reason that operators see would be gone although the shard lacks this voter."""
    world, late = with_laggard()
    late.boot()
    replica = late.core.replicas[SHARD]
    halfway(world, late)
    replica.health = replica.health.after(HealthEvent.LOG_CONTRADICTED, "two leaders")
    world.run(5_000)
    assert late.core.replica_set.transfers.installed == 0
    assert replica.health.cause == "two leaders"
    late.crash()
    late.boot()
    check_whole(world)
