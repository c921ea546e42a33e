"""Tests that a document starts a new epoch after a replica is outvoted, so that no position refers to two states."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.divergence.follower import FollowerComparer
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.replicas import splits
from cluster.replay.file import exported, stored_rows
from cluster.replay.verify import replay
from cluster.shard import divergence
from cluster.shard.apply import heals, thaws
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.divergence import Resolution
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import decode_row
from cluster.shard.proposals.proposer import Proposer
from tests.node.core.archiving.store import Store
from tests.node.core.clients.purses import FULL, Purses
from tests.node.core.nondeterminism import (
    BOARD,
    MARKER,
    Loader,
    claim,
    followers_of,
    healed,
    lead,
    leader_of,
    led_by_one_that_differs,
    replica_of,
    reports,
    state,
    with_one_that_differs,
)
from tests.node.core.tally import session_id
from tests.node.core.world import SimulatedNode, World, failure_of
from tests.node.restore.restored import record, restored

A = DocumentId("board", "a")


def positions(world: World) -> set[tuple[int, int]]:
    documents = [replica_of(node).cache.get(*A) for node in world.nodes.values() if node.up]
    return {(live.epoch, live.index) for live in documents}


def history(node: SimulatedNode) -> list[dict]:
    stored = replica_of(node).stored.history
    rows = [(epoch, row) for epoch in stored.epochs(A) for row in stored.read(A, epoch, stored.earliest_index(A, epoch), 99)]
    return [command for epoch, (first, _, body) in rows for command in stored_rows(epoch, first, decode_row(body))]


def test_a_position_that_an_outvoted_leader_issued_is_rewound() -> None:
    world, wrong = led_by_one_that_differs()
    told = claim(world.client(wrong.name), 1, MARKER)
    assert (told.epoch, told.index, told.payload) == (1, 2, b'"its-own-host"')
    world.run_until(lambda: healed(world))
    assert positions(world) == {(2, 3)}
    client = world.client(leader_of(world).name)
    read = client.insist(Kind.READ, "a", space="board", consistency=Consistency.AT_LEAST, epoch=1, index=2)
    assert failure_of(read).reason == "POSITION_REWOUND"
    client.submit(Kind.WATCH, "a", space="board", epoch=1, index=2)
    world.run_until(lambda: bool(client.deltas))
    assert (client.deltas[0].reset, client.deltas[0].epoch) == (True, 2)
    assert {each[0].next_epoch for each in reports(world).values()} == {2}


def test_watchers_get_a_reset_and_sessions_continue_when_a_follower_is_outvoted() -> None:
    """The follower may have answered reads."""
    world, _, _ = with_one_that_differs()
    client, session = world.client(leader_of(world).name), session_id(9)
    client.submit(Kind.WATCH, "a", space="board")
    world.run_until(lambda: bool(client.deltas))
    first = claim(client, 1, MARKER, session=session, sequence=1)
    world.run_until(lambda: healed(world))
    last = client.deltas[-1]
    assert (last.failure, last.reset, last.epoch, last.index) == (None, True, 2, 3)
    repeated = claim(client, 1, MARKER, session=session, sequence=1)
    assert (repeated.epoch, repeated.index, repeated.payload) == (1, first.index, first.payload)
    following = claim(client, 2, "ann", session=session, sequence=2)
    assert (following.failure, following.epoch, following.index) == (None, 2, 4)


def test_the_successor_of_an_outvoted_leader_answers_in_the_new_epoch_before_it_receives_the_report() -> None:
    world, wrong = led_by_one_that_differs()
    others = followers_of(world)
    for node in others:
        node.core.replica_set.divergences._follower.on_verdict = lambda *given: None
    assert claim(world.client(wrong.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(replica_of(wrong).health.diverged))
    world.delay_ms = lambda sender, receiver, lane: 5_000.0 if lane is Lane.BULK else 0.0
    world.run_until(lambda: any(replica_of(node).serves for node in others))
    successor = leader_of(world)
    assert claim(world.client(successor.name), 2, "ann").epoch == 2
    assert successor.core.replica_set.divergences.reports.all() == []


@pytest.mark.slow
def test_an_outvoted_replica_stays_in_the_old_epoch_until_it_is_repaired(monkeypatch: pytest.MonkeyPatch) -> None:
    """So its reads have no position of the new epoch, and repeated attempts to repair it raise the epoch only once."""
    monkeypatch.setattr(FollowerComparer, "_take_over", lambda *given: None)
    world, victim, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: (2, 3) in positions(world))
    assert claim(client, 2, "ann").epoch == 2
    lead(world, next(node for node in followers_of(world) if node is not victim))
    world.run(3_000)
    assert world.client(victim.name).insist(Kind.READ, "a", space="board", consistency=Consistency.ANY).epoch == 1
    monkeypatch.undo()
    world.run_until(lambda: healed(world), within_ms=20_000)
    assert positions(world) == {(2, 4)}
    assert history(victim) == history(leader_of(world))


def test_the_epoch_rises_although_all_nodes_restart_and_the_replica_replays_correctly(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the stored report still shows that clients may have seen something else."""
    monkeypatch.setattr(Proposer, "propose_now", lambda *given: None)
    world, victim, leaking = with_one_that_differs()
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: all(each and each[0].right for each in reports(world).values()))
    world.run(100)
    assert "being compared" in failure_of(client.call(Kind.SEND, "a", "count", space="board")).message
    leaking.clear()
    for node in world.nodes.values():
        node.crash(lose_unsynced=False)
    monkeypatch.undo()
    world.boot_all()
    world.run_until(lambda: any(replica_of(node).serves for node in world.nodes.values()))
    assert claim(world.client(leader_of(world).name), 2, "ann").epoch == 2
    world.run_until(lambda: healed(world))
    assert state(victim)["board"][1]["owner"] == MARKER


def test_a_split_does_not_release_a_document_whose_epoch_has_yet_to_rise(monkeypatch: pytest.MonkeyPatch) -> None:
    """A split that was proposed before the document was held is applied all the same."""
    monkeypatch.setattr(Proposer, "propose_now", lambda *given: None)
    obstacle = splits.obstacle
    monkeypatch.setattr(splits, "obstacle", lambda replica: "" if "compared" in obstacle(replica) else obstacle(replica))
    world, _, _ = with_one_that_differs()
    leader = leader_of(world)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: any(report.right for report in reports(world)[leader.name]))
    world.tell_system_at(leader.name, "split", {"shard": replica_of(leader).id, "at": key_hash(*A) + 1})
    world.run_until(lambda: len(leader.core.replicas) == 3)
    assert A in replica_of(leader).cache.unready.held
    monkeypatch.undo()
    assert claim(world.client(leader.name), 2, "ann").epoch == 2


def test_reports_survive_restarts_without_the_keys_in_their_paths() -> None:
    world, victim, _ = with_one_that_differs()
    assert claim(world.client(leader_of(world).name), 4711, MARKER).failure is None
    world.run_until(lambda: healed(world))
    world.run(100)
    for node in world.nodes.values():
        node.crash(lose_unsynced=False)
    world.boot_all()
    for (report,) in reports(world).values():
        assert (report.remedy, report.wrong, report.next_epoch, report.field) == (Resolution.HEALED, (victim.name,), 2, "board")


def test_a_document_that_is_too_large_to_send_gets_its_epoch_with_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(divergence, "TAKEN_OVER_BYTES_MAX", 10)
    monkeypatch.setattr(thaws, "RECORD_BYTES_MAX", 10)
    world, victim, _ = with_one_that_differs()
    assert claim(world.client(leader_of(world).name), 1, MARKER).failure is None
    world.run_until(lambda: healed(world), within_ms=20_000)
    assert replica_of(victim).cache.generation > 0
    assert positions(world) == {(2, 3)}


def test_a_history_with_two_heals_can_be_replayed() -> None:
    world, victim, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    for cell in (1, 2):
        assert claim(client, cell, MARKER).failure is None
        world.run_until(lambda cell=cell: {epoch for epoch, _ in positions(world)} == {cell + 1})
    world.run(10)
    live, rows = replica_of(victim).cache.get(*A), history(victim)
    assert [row["kind"] for row in rows] == ["create", "send", "heal", "send", "heal"]
    assert "replicas differed since command 2.4" in rows[-1]["payload"]
    bundles = {live.code_hash.hex(): Bundle("board", (("board.py", BOARD),)).encode()}
    verdict = replay(exported(A, live.position, live.chain, rows, bundles, whole=True))
    assert (verdict.differences, verdict.chain) == ([], "verified")


@pytest.mark.slow
def test_messages_between_documents_that_were_sent_before_heals_arrive_once() -> None:
    """After a thaw or a recovery they would be given up as lost."""
    purses = Purses()
    world, keys = purses.world, purses.apart()
    for key in keys:
        purses.ask(Kind.CREATE, key)
    purses.pay(keys[0], *[keys[1]] * 20, coins=2)
    for key in (*keys, *keys):
        leader, live = purses.leader(key), purses.live(key)
        replica, epoch = leader.core.replicas[purses.shard_of(key)], live.epoch
        replica.cache.unready.hold(live.id, doubted=False)
        world.run(20)
        heal = heals.command(live.id, decode_record(live.record()), epoch + 1, "replicas differed")
        assert replica.proposer.propose_now([heal], world.now_ms, leader.core._turn) is not None
        purses.ask(Kind.READ, next(other for other in keys if other != key))
        world.run_until(lambda live=live, epoch=epoch: live.epoch > epoch)
        replica.cache.release(live.id)
    assert purses.live(keys[0]).sends
    world.run(5)
    world.restart_all()
    world.run_until(world.settled)
    purses.client = world.client("n1")
    assert purses.coins(*keys) == [FULL - 40, FULL + 40]


def test_a_restore_replays_a_heal() -> None:
    world, _, _ = with_one_that_differs(core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store, client = Store(world), world.client(leader_of(world).name)
    store.run(1_000)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: healed(world))
    assert claim(client, 2, "ann").epoch == 2
    store.run(1_000)
    after = record(restored(store, loader=lambda node: Loader("")), "a", "board")
    assert (after, after.healed) == (record(world, "a", "board"), (1, 2))
