"""Tests that retired copies stay usable for a recovery while they are in place, aside, or on their way."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaos.sim.bare_admin import run_command
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId
from cluster.node.core.node_metadata import Phase
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.labels import labels_of
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.storage import keys, shard_copy
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from cluster.tools.admin.recovery import RecoveryInterrupted
from tests.node.core.moving import KEY, SHARD, move, replica_at, step_of
from tests.node.core.recoveries import command, recover
from tests.node.core.replicas.losses import lose
from tests.node.core.world import World, tallies

pytestmark = pytest.mark.slow

LOST = ("n3", "n4", "n5")


def add(world: World, node: str, amount: int) -> None:
    assert world.client(node).insist(Kind.SEND, KEY, "add", {"amount": amount}).failure is None


def numbers(world: World, node: str) -> list[int]:
    return json.loads(world.client(node).insist(Kind.READ, KEY).payload)["numbers"]


def has_retired_copy(world: World) -> bool:
    return SHARD in world.nodes[NodeId("n1")].core.replica_set.recovery.reserved


def phase(world: World) -> Phase | None:
    aside = world.nodes[NodeId("n1")].core.replica_set.registry.aside.get(keys.aside(SHARD))
    return None if aside is None else aside.phase


def has_keys_aside(world: World) -> bool:
    return any(shard_copy.copy_shard(world.nodes[NodeId("n1")].engine, keys.aside(SHARD), SHARD))


def recovered(nodes: int = 5) -> World:
    """The shard continues on n2, and has acknowledged a second number there. n1 has a retired copy with the first one."""
    world, _ = tallies(KEY, nodes=nodes, shards=1, replication_factor=5, registry=True)
    add(world, "n1", 1)
    world.run(2_000)
    lose(world, *LOST)
    assert {each.source for each in recover(world, *LOST).shards if each.shard == SHARD} == {"n2"}
    add(world, "n2", 2)
    world.run_until(lambda: has_retired_copy(world))
    return world


def test_a_second_recovery_uses_a_retired_copy_in_a_new_timeline_and_reports_the_loss() -> None:
    world = recovered()
    lost_timeline = replica_at(world, "n2").raft.configuration.lineage.timeline
    node = world.nodes[NodeId("n1")]
    node.crash(lose_unsynced=False)
    node.boot()
    world.run(3_000)
    assert node.core.replica_set.registry.has_unsettled(), "its large files stay"
    lose(world, "n2")
    plan = recover(world, "n2", *LOST, dated=True)
    assert all("from before an earlier recovery" in each.caution for each in plan.shards)
    add(world, "n1", 3)
    assert numbers(world, "n1") == [0, 1, 3]
    assert replica_at(world, "n1").raft.configuration.lineage.timeline > lost_timeline


def test_a_retired_copy_is_destroyed_when_the_recovered_shard_is_fully_replicated_elsewhere() -> None:
    world = recovered(nodes=7)
    world.tell_system_at("n2", "placement", {"replication_factor": 3})
    for joining in ("n6", "n7"):
        world.run(2_500)
        assert has_retired_copy(world)
        move(world, None, joining)
    world.run_until(lambda: not has_retired_copy(world))
    assert SHARD in world.nodes[NodeId("n1")].core.replica_set.registry.erased_at


def test_a_new_replica_takes_the_place_of_a_retired_copy() -> None:
    world = recovered()
    move(world, None, "n1")
    world.run_until(lambda: not has_retired_copy(world))
    assert not has_keys_aside(world)
    assert numbers(world, "n1") == [0, 1, 2]


def invited(monkeypatch: pytest.MonkeyPatch) -> World:
    """n1 has begun to set its retired copy aside, one value in each turn."""
    monkeypatch.setattr(shard_copy, "SLICE_BYTES", 1)
    world = recovered()
    step_of(world, None, "n1")
    world.run_until(lambda: phase(world) is Phase.LEAVING and has_keys_aside(world))
    return world


def restart(world: World) -> None:
    node = world.nodes[NodeId("n1")]
    node.crash(lose_unsynced=False)
    node.boot()


def test_a_retired_copy_that_is_half_set_aside_is_still_usable(monkeypatch: pytest.MonkeyPatch) -> None:
    world = invited(monkeypatch)
    core = world.nodes[NodeId("n1")].core
    core.disk.set_room("the disk is full", world.now_ms)
    lose(world, "n2")
    assert phase(world) is Phase.LEAVING, "a full disk pauses the copy"
    assert core.replica_set.recovery.revive(SHARD, (), world.now_ms)
    core.disk.set_room("", world.now_ms)
    world.run_until(lambda: SHARD in core.replicas)
    recover(world, "n2", *LOST, dated=True)
    assert numbers(world, "n1") == [0, 1]
    assert not has_keys_aside(world)


def test_a_retired_copy_survives_restarts_while_it_is_moved_aside_and_back(monkeypatch: pytest.MonkeyPatch) -> None:
    world = invited(monkeypatch)
    node = world.nodes[NodeId("n1")]
    restart(world)
    world.run_until(lambda: SHARD in node.core.replicas)
    lose(world, "n2")
    while phase(world) is not Phase.RETURNING:
        assert node.core.replica_set.recovery.prepare_source(SHARD, (), world.now_ms)
        world.run_until(lambda: phase(world) is Phase.RETURNING or not node.core.replica_set.recovery.is_moving(SHARD))
    for _ in range(3):
        node.turn()
    assert any(shard_copy.copy_shard(node.engine, SHARD, SHARD)), "a part is back"
    restart(world)
    assert phase(world) is Phase.RETURNING
    recover(world, "n2", *LOST, dated=True)
    assert numbers(world, "n1") == [0, 1]
    assert not has_keys_aside(world)


def test_a_newer_replica_that_is_corrupt_does_not_hide_a_retired_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Custody, "is_covered", lambda *_, **__: False)
    world = recovered()
    step_of(world, None, "n1")
    core = world.nodes[NodeId("n1")].core
    world.run_until(lambda: SHARD in core.replicas and core.replicas[SHARD].raft.configuration.lineage.timeline > 0)
    lose(world, "n2")
    core.replicas[SHARD].found_unreadable("bad checksum", core._turn)
    plan = recover(world, "n2", *LOST, dated=True)
    assert [each.forfeited for each in plan.shards if each.shard == SHARD] == [("n1",)]
    assert numbers(world, "n1") == [0, 1]


def duplicate(world: World) -> None:
    replica = replica_at(world, "n1")
    world.nodes[NodeId("n1")].core.replica_set.custody._aside.copy_aside(replica, labels_of(replica), "a test")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_replica_resumes_unchanged_after_it_is_copied_aside(restarts: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Custody, "is_covered", lambda *_, **__: False)
    monkeypatch.setattr(shard_copy, "SLICE_BYTES", 1)
    world, _ = tallies(KEY, nodes=3, shards=1, registry=True)
    add(world, "n1", 1)
    world.run(500)
    lose(world, "n2", "n3")
    node, before = world.nodes[NodeId("n1")], replica_at(world, "n1")
    duplicate(world)
    world.run_until(lambda: has_keys_aside(world))
    assert SHARD not in node.core.replicas
    if restarts:
        restart(world)
    world.run_until(lambda: SHARD in node.core.replicas and phase(world) is not Phase.LEAVING)
    world.run(1_500)
    assert replica_at(world, "n1").replica == before.replica
    assert has_retired_copy(world) == has_keys_aside(world) == (not restarts)
    recover(world, "n2", "n3")
    assert numbers(world, "n1") == [0, 1]


def test_the_copy_of_a_diverged_replica_is_marked_as_damaged_and_the_original_is_not() -> None:
    world, _ = tallies(KEY, nodes=3, shards=1, registry=True)
    add(world, "n1", 1)
    world.run(500)
    lose(world, "n2", "n3")
    core = world.nodes[NodeId("n1")].core
    core.replicas[SHARD].found_diverged("it was outvoted", DocumentId("tally", KEY), core._turn)
    duplicate(world)
    world.run_until(lambda: SHARD in core.replicas and phase(world) is Phase.ASIDE)
    (copy,) = core.replica_set.recovery.survey(frozenset()).other_copies
    assert (copy.is_corrupt, copy.unwell) == (True, "it was outvoted")
    assert not core.replicas[SHARD].health.damaged


class DrivenRocks(RocksEngine):
    """RocksDB under the driver of a simulated node. Only `close` syncs it, because it never loses power."""

    batches_written = 0
    checkpoint = Mock()  # the driver keeps safety copies in memory

    def sync_through(self, batches: int) -> None:
        pass


def test_a_retired_copy_moves_aside_and_back_on_rocksdb(tmp_path: Path) -> None:
    world = recovered()
    node, batch = world.nodes[NodeId("n1")], Batch()
    node.crash(lose_unsynced=False)
    for family in Family:
        for key, value in node.engine.scan(family, b"", b"\xff" * 64):
            batch.put(family, key, value)
    with closing(DrivenRocks.open(tmp_path)) as node.engine:
        node.engine.write(batch)
        node.boot()
        step_of(world, None, "n1")
        world.run_until(lambda: SHARD in node.core.replicas)
        lose(world, "n2")
        assert phase(world) is Phase.ASIDE
        node.up = False
    with closing(DrivenRocks.open(tmp_path)) as node.engine:
        node.boot()
        recover(world, "n2", *LOST, dated=True)
        assert numbers(world, "n1") == [0, 1]
        assert not has_keys_aside(world)


def test_a_retired_copy_beside_a_newer_replica_is_evidence_about_an_archive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Custody, "is_covered", lambda *_, **__: False)
    world = recovered()
    move(world, None, "n1")
    assert world.nodes[NodeId("n1")].core.replica_set.recovery.salvages()[SHARD].configuration.lineage.timeline == 0


def test_a_log_is_not_truncated_at_an_entry_that_was_intact_when_the_plan_was_made() -> None:
    world, _ = tallies(KEY, nodes=3, shards=1, registry=True)
    for amount in (1, 2, 3):
        add(world, "n1", amount)
    lose(world, "n2", "n3")
    node, last, batch = world.nodes[NodeId("n1")], replica_at(world, "n1").raft.last_index, Batch()
    recover(world, "n2", "n3", only=frozenset([SYSTEM_SHARD]))
    work = command(world, "n2", "n3")
    plan = run_command(work.plan(), world.run)
    batch.put(Family.LOG, keys.log_entry(SHARD, last - 1), b"corrupt")
    node.engine.write(batch)
    node.core.replica_set.registry.stop(SHARD)  # without a checkpoint, as in a restart
    node.core.replica_set.lost_logs.failed_to_open(SHARD, "an entry is corrupt")
    with pytest.raises(RecoveryInterrupted):
        run_command(work.carry_out(plan, "a test", lambda step: None), world.run)
    assert node.engine.get(Family.LOG, keys.log_entry(SHARD, last)) is not None


@pytest.mark.parametrize("restarts", [False, True])
def test_a_handover_is_found_without_scanning_the_replicas(restarts: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = tallies(KEY, nodes=1, shards=1, replication_factor=1)
    node, child = world.leader(KEY), SHARD + 1
    monkeypatch.setattr(SplitExecutor, "_erase", lambda *_: None)
    world.tell_system_at(node.name, "split", {"shard": SHARD, "at": HASH_SPACE // 2})
    world.run_until(lambda: child in node.core.replicas)
    if restarts:
        restart(world)
    held, replicas = node.core.replica_set.registry, node.core.replicas
    lookups = Mock(spec=["get", "__getitem__"], get=replicas.get, __getitem__=Mock(side_effect=replicas.get))
    monkeypatch.setattr(held, "_replicas", lookups)
    assert set(filter(held.is_in_handover, replicas)) == {SHARD, child}
    monkeypatch.undo()
    world.run_until(lambda: not any(map(held.is_in_handover, replicas)))
