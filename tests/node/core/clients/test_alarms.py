"""Tests that alarms fire once and on time or soon after, across leader changes and cache evictions."""

from __future__ import annotations

import math

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.raft.events import Transfer
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.compaction import CompactionConfig
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals import alarms
from cluster.shard.reads.fanout import Fanout
from cluster.shard.storage.engine import Batch
from tests.node.core.alarm_cluster import SOURCE, answer, clocks, leader_of, make, send, view, with_clock
from tests.node.core.world import failure_of

pytestmark = pytest.mark.slow


def test_an_alarm_fires_once_at_its_time_and_not_before() -> None:
    world, client = with_clock()
    send(client, "a", "arm", name="x", after_ms=300)
    world.run(280)
    assert view(client, "a")["rung"] == []
    world.run(40)
    assert view(client, "a")["rung"] == ["x"]
    world.run(1_000)
    assert view(client, "a")["rung"] == ["x"]
    assert len(set(world.records("a", "clock"))) == 1


def test_a_due_alarm_waits_for_a_leadership_transfer_to_end() -> None:
    world, client = with_clock()
    leader, shard = leader_of(world, "a"), client.node.core.routing.shard_of("clock", "a")
    replica = leader.core.replicas[shard]
    heir = next(node for node in world.others(leader) if node is not world.leader_of(SYSTEM_SHARD))
    client = world.client(leader.name)
    send(client, "a", "arm", name="x", after_ms=50)
    heir.crash()
    replica.handle(Transfer(heir.core.replicas[shard].replica), world.now_ms, leader.core._turn)
    assert replica.due_ms == math.inf, "the leader would propose the alarm in every turn, and Raft would reject it"
    world.run(100)
    assert replica.raft.transferring_to is not None
    assert client.call(Kind.SEND, "a", "disarm", {"name": "x"}, space="clock").failure.reason == "TRANSFERRING"
    world.run_until(lambda: replica.raft.transferring_to is None)
    world.run(50)
    assert view(client, "a")["rung"] == ["x"]


def test_an_alarm_that_is_due_after_a_restart_waits_for_the_upgrade() -> None:
    world, client = with_clock(nodes=1)
    send(client, "a", "arm", name="x", after_ms=1_000)
    client.deploy("clock", from_source(SOURCE.replace("self.rung.append(name)", "self.rung.append(name.upper())")).encode())
    (node,) = world.nodes.values()
    node.crash()
    world.run(2_000)
    node.boot()
    world.run(3_000)
    assert view(world.client(), "a")["rung"] == ["X"]


def test_a_cancelled_alarm_does_not_fire_and_a_rearmed_one_fires_at_its_new_time() -> None:
    world, client = with_clock()
    send(client, "a", "arm", name="x", after_ms=200)
    send(client, "a", "arm", name="y", after_ms=200)
    assert send(client, "a", "disarm", name="x") == 1
    assert send(client, "a", "disarm", name="x") == 0
    send(client, "a", "arm", name="y", after_ms=800)
    world.run(600)
    assert view(client, "a")["rung"] == []
    world.run(400)
    assert view(client, "a")["rung"] == ["y"]


def test_an_alarm_whose_handler_fails_is_consumed_and_reported_to_operators() -> None:
    world, client = with_clock()
    send(client, "a", "arm", name="x", after_ms=50, fails=True)
    before = len(decode_record(world.records("a", "clock")[0]).state)
    world.run(2_000)
    assert view(client, "a")["rung"] == []
    leader = leader_of(world, "a")
    assert [(one.channel, one.sender) for one in leader.failures] == [("ring", "system:time@moot")]
    assert len(decode_record(world.records("a", "clock")[0]).state) < before
    assert len(set(world.records("a", "clock"))) == 1


def test_a_repeating_alarm_keeps_its_period_and_skips_missed_firings() -> None:
    world, client = with_clock()
    send(client, "a", "repeat", name="x", every_ms=100)
    world.run(1_050)
    assert view(client, "a")["rung"] == ["x"] * 10
    for node in world.nodes.values():
        node.paused_until_ms = world.now_ms + 1_000
    world.run(1_000)
    world.run_until(world.settled)
    world.run(60)
    assert 10 < len(view(client, "a")["rung"]) <= 13
    assert send(client, "a", "disarm", name="x") == 1
    rung = view(client, "a")["rung"]
    world.run(500)
    assert view(client, "a")["rung"] == rung


@pytest.mark.parametrize("saved", [True, False])
def test_an_alarm_fires_at_the_next_leader_with_or_without_a_checkpoint(saved: bool) -> None:
    world, client = with_clock(checkpoints=saved)
    send(client, "a", "arm", name="x", after_ms=9_000)
    world.run(7_000 if saved else 200)  # written after 5 s without a command
    client = world.go_on_without(leader_of(world, "a"))
    world.run(1_000)
    assert view(client, "a")["rung"] == []
    world.run(8_500)
    assert view(client, "a")["rung"] == ["x"]


@pytest.mark.extended
def test_alarms_of_documents_that_are_not_in_memory_fire_after_all_nodes_restarted() -> None:
    world, client = clocks(cache_bytes_max=1, compaction=CompactionConfig(every_entries=8, kept_entries=2))
    for number in range(20):
        make(client, f"d{number}")
        send(client, f"d{number}", "arm", name="x", after_ms=15_000 + 10 * number)
    world.run(8_000)
    shard = world.nodes[next(iter(world.nodes))].core.replicas
    assert all(len(replica.cache) == 0 for number, replica in shard.items() if number)
    world.restart_all()
    world.run_until(world.settled)
    client = world.client("n1")
    world.run(16_000)
    assert [view(client, f"d{number}")["rung"] for number in range(20)] == [["x"]] * 20


def test_a_snapshot_includes_pending_alarms_and_asks() -> None:
    """The index is written with the records, whoever they come from: a follower that was given a snapshot can lead."""
    world, client = clocks(compaction=CompactionConfig(every_entries=8, kept_entries=2, lagging_entries=8), shards=1)
    away = next(node for node in world.nodes.values() if node is not leader_of(world, "a") and node.name != "n1")
    away.crash()
    make(client, "a")
    send(client, "a", "arm", name="x", after_ms=30_000)
    for number in range(40):
        make(client, f"d{number}")
        world.run(200)
    away.boot()
    replica = away.core.replicas[leader_of(world, "a").core.routing.shard_of("clock", "a")]
    world.run_until(lambda: replica.stored.partial is None and replica.cache.generation > 0)
    assert replica.cache.due(b"", 1 << 60, 9) != []


@pytest.mark.extended
def test_many_alarms_that_are_due_at_once_are_paced_and_others_are_served_meanwhile() -> None:
    world, client = clocks(shards=1)
    make(client, "busy")
    for number in range(40):
        make(client, f"d{number}")
    at_ms = world.now_ms + 2_000
    for number in range(40):
        for name in "abcdefgh":
            send(client, f"d{number}", "arm", name=name, after_ms=int(at_ms - world.now_ms))
    world.run(at_ms - world.now_ms)
    served = []
    for _ in range(20):
        asked_ms = world.now_ms
        send(client, "busy", "disarm", name="x")
        served.append(world.now_ms - asked_ms)
    assert max(served) <= 20
    world.run(300)
    assert all(len(view(client, f"d{number}")["rung"]) == 8 for number in range(40))


@pytest.mark.extended
def test_a_truncated_heap_loses_no_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alarms, "HEAP_MAX", 4)
    world, client = clocks(shards=1, cache_bytes_max=1)
    for number in range(30):
        make(client, f"d{number}")
        send(client, f"d{number}", "arm", name="x", after_ms=20_000 - 100 * number)
        world.run(300)
    world.run(18_000)
    assert [view(client, f"d{number}")["rung"] for number in range(30)] == [["x"]] * 30


def test_a_heap_refilled_from_the_index_loses_no_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alarms, "HEAP_MAX", 4)
    world, client = clocks(shards=1)
    keys = [f"d{number}" for number in range(8)]
    for key in keys:
        make(client, key)
        send(client, key, "arm", name="x", after_ms=60_000)
    leader = leader_of(world, "d0")
    cache = leader.core.replicas[leader.core.routing.shard_of("clock", "d0")].cache
    batch = Batch()
    cache.save_all(batch)
    leader.engine.write(batch)
    upgrades = Upgrades(leader.core.metadata, leader.core.programs, lambda code_hash: True, float)
    leader_task = alarms.Alarms(
        cache,
        Damage(),
        leader.core.metadata,
        leader.core.programs,
        leader.core.context.usage,
        Fanout(),
        upgrades,
        lambda space: 0,
    )
    late_ms = world.wall_ms + 120_000
    rung = [command.key for _ in range(3) for command in leader_task.take(world.now_ms, late_ms)]
    assert sorted(rung) == keys


def test_an_unanswered_ask_times_out_with_an_empty_result() -> None:
    world, client = with_clock()
    ask = send(client, "a", "ask", who="bob", question="why", within_ms=500)
    world.run(450)
    assert view(client, "a")["answers"] == []
    world.run(100)
    assert view(client, "a")["answers"] == ["system:time:nothing"]
    assert failure_of(answer(client, "a", ask, "because", "bob")).reason == "ASK_CLOSED"
    assert view(client, "a")["answers"] == ["system:time:nothing"]


def test_the_first_answer_wins_its_retry_is_deduplicated_and_others_are_rejected() -> None:
    world, client = with_clock()
    ask = send(client, "a", "ask", who="bob", question="why", within_ms=5_000)
    assert failure_of(answer(client, "a", ask, "guess", "carol")).reason == "ASK_CLOSED"
    assert failure_of(answer(client, "a", ask, 5, "bob")).reason == "INVALID_PAYLOAD"
    assert failure_of(answer(client, "a", ask, "unfit", "bob")).reason == "HANDLER_REFUSED"
    key = bytes(range(16))
    first = answer(client, "a", ask, "because", "bob", session=key)
    assert (first.failure, first.payload) == (None, b"1")
    again = answer(client, "a", ask, "because", "bob", session=key)
    assert (again.failure, again.payload, again.index) == (None, b"1", first.index)
    assert failure_of(answer(client, "a", ask, "well", "bob")).reason == "ASK_CLOSED"
    world.run(6_000)
    assert view(client, "a")["answers"] == ["bob:because"]
    assert len(set(world.records("a", "clock"))) == 1


def test_a_duplicate_leader_proposed_command_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two leaders may propose the same firing: only the first that is applied counts, and the other moves no position."""
    world, client = with_clock()
    send(client, "a", "arm", name="x", after_ms=100)
    shard = leader_of(world, "a").core.replicas[leader_of(world, "a").core.routing.shard_of("clock", "a")]
    live = shard.cache.get("clock", "a")
    assert live.instance is not None
    due = live.instance.pending.due(1 << 60, 9)
    world.run(300)
    before = client.insist(Kind.READ, "a", "", None, space="clock").index
    made = LogCommand(
        int(CommandKind.ALARM), "clock", "a", due[0].channel, due[0].payload, TIME_PRINCIPAL, b"", 0, 0, live.code_hash
    )
    proposed: list[int] = []

    def take(self: alarms.Alarms, _: float, now_ms: int) -> list[LogCommand]:
        if self._cache is not shard.cache:
            return []
        proposed.append(now_ms)
        return [made]

    monkeypatch.setattr(alarms.Alarms, "take", take)
    monkeypatch.setattr(alarms.Alarms, "at_rest", False)
    make(client, "b")
    for number in range(9):
        send(client, "a", "disarm", name=str(number))
        before += 1
    assert len(proposed) >= 9
    assert client.insist(Kind.READ, "a", "", None, space="clock").index == before
    assert view(client, "a")["rung"] == ["x"]


def test_a_document_copied_from_another_replica_fires_that_replicas_alarms() -> None:
    """The record of the majority replaces a leader's own: what it has armed is what counts, at once and after a restart."""
    world, client = with_clock(shards=1)
    send(client, "a", "arm", name="x", after_ms=2_000)
    replica = leader_of(world, "a").core.replicas[leader_of(world, "a").core.routing.shard_of("clock", "a")]
    body = replica.cache.get("clock", "a").record()
    batch = Batch()
    alarms_of = replica.leader_tasks.find(alarms.Alarms)
    assert alarms_of is not None
    alarms_of._known.clear()  # as if it had never heard of it
    replica.cache.adopt(DocumentId("clock", "a"), body, batch)
    leader_of(world, "a").engine.write(batch)
    assert replica.cache.due(b"", 1 << 60, 9) != []
    make(client, "b")
    world.run(2_500)
    assert view(client, "a")["rung"] == ["x"]
