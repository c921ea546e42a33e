"""Tests that a replica which is building an index leads only if no other can, and that writes never wait for a build."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from chaos.bench.search.seeding import SOURCE, SPACE
from cluster.errors import CodeMissing, Unavailable
from cluster.foundation.session.operations import Kind
from cluster.node.admin.shards.incomplete import index_builds
from cluster.node.core.placement.index_builds import KNOWN_MS
from cluster.node.core.readiness import observe
from cluster.node.leader_transfer import start_transfers
from cluster.shard.faults.salvage import Salvage
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.placement.move import Action
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from tests.node.core.alarm_cluster import authored
from tests.node.core.moving import SHARD, followers, leader_of, move, replica_at, step_of

pytestmark = pytest.mark.slow

NOTE = {"title": "a", "text": "one", "members": []}
LONG_MS = 2_100
"""Enough for a build to count as long, and to be announced."""


@pytest.fixture
def rig(monkeypatch):
    """A cluster with one indexed note. The builds on the nodes in `held` do not finish."""
    world, client = authored(SPACE, SOURCE.read_text(), nodes=4, shards=1)
    client.result(Kind.CREATE, "a", payload=NOTE, space=SPACE)
    world.run(300)
    save(world)
    held, fill = set(), Indexer._fill

    def fill_unless_held(indexer, *arguments):
        holders = [node for node in world.holders(SHARD) if node.name in held]
        return b"" if any(node.core.replicas[SHARD].cache.indexer is indexer for node in holders) else fill(indexer, *arguments)

    def build(*names, space=SPACE):
        held.update(names)
        for name in names:
            indexer = replica_at(world, name).cache.indexer
            indexer.progress.pop(space, None)
            indexer.require(space)
        write()

    def write():
        began_ms = world.now_ms
        client.result(Kind.SEND, "a", "write", {"text": "two"}, space=SPACE)
        assert world.now_ms - began_ms < 100, "a write does not wait for a build"

    monkeypatch.setattr(Indexer, "_fill", fill_unless_held)
    return SimpleNamespace(world=world, client=client, leader=leader_of(world), held=held, build=build, write=write)


def save(world):
    for node in world.holders(SHARD):
        node.core.replicas[SHARD].save_all(node.core._turn)
    world.run(300)


def term(world):
    return leader_of(world).core.replicas[SHARD].raft.term


def is_held_back(node):
    return bool(observe(node.core, node.world.now_ms, dict.fromkeys(node.core.replicas, 0)).behind)


def test_leadership_stays_while_all_build_and_then_moves_once_to_the_first_that_finishes(rig):
    world, before = rig.world, term(rig.world)
    slow, fast = followers(world)
    rig.build(rig.leader.name, slow, fast)
    world.run(LONG_MS)
    rig.write()
    assert term(world) == before
    assert not any(map(is_held_back, world.holders(SHARD))), "load balancers must keep sending writes"

    rig.held.remove(fast)
    world.run(LONG_MS)
    assert (leader_of(world).name, term(world)) == (fast, before + 1)


def test_a_build_that_gets_little_cpu_time_counts_as_long_just_as_soon(rig, monkeypatch):
    monkeypatch.setattr(Indexer, "build", lambda indexer, batch: None)
    rig.build(rig.leader.name)
    rig.world.run(LONG_MS)
    assert leader_of(rig.world) is not rig.leader


@pytest.mark.parametrize("reason", ["the build is short", "the others lack that index", "the others have full disks"])
def test_a_building_leader_stays(rig, reason, monkeypatch):
    world, before = rig.world, term(rig.world)
    if "short" in reason:
        monkeypatch.setattr("cluster.shard.indexes.indexer.LONG_BUILD_ROUNDS", 10**6)
    rig.build(rig.leader.name, space="other" if "lack" in reason else SPACE)
    for node in world.others(rig.leader) if "full" in reason else ():
        node.core.disk.set_room("full", world.now_ms)
    world.run(LONG_MS)
    assert term(world) == before


async def test_a_transfer_and_a_rolling_update_wait_for_a_build(rig):
    world, changes = rig.world, rig.leader.core.replica_set.changes
    builder = world.nodes[followers(world)[0]]
    rig.build(builder.name)
    world.run(LONG_MS)
    with pytest.raises(Unavailable, match="still building"):
        changes.transfer(SHARD, builder.name, world.now_ms)
    rig.write()
    assert is_held_back(builder)
    assert await index_builds(builder.core) == [{"shard_id": SHARD, "documents": 1, "progress": None}]

    rig.held.clear()
    world.run(KNOWN_MS)
    assert not is_held_back(builder)
    assert await index_builds(builder.core) == []
    changes.transfer(SHARD, builder.name, world.now_ms)
    world.run(100)
    assert leader_of(world) is builder


def test_a_build_on_a_full_disk_does_not_hold_back_a_rolling_update(rig):
    builder = rig.world.nodes[followers(rig.world)[0]]
    rig.build(builder.name)
    assert is_held_back(builder)
    builder.core.disk.set_room("full", rig.world.now_ms)
    rig.world.run(10)
    assert not is_held_back(builder)


@pytest.mark.parametrize("is_stored", [True, False])
def test_a_build_lasts_while_its_code_compiles_but_not_while_the_code_is_lost(rig, is_stored, monkeypatch):
    world = rig.world
    builder = world.nodes[followers(world)[0]]
    get = ProgramCache.get

    def get_elsewhere(programs, code_hash):
        if programs is not builder.core.context.programs:
            return get(programs, code_hash)
        if not is_stored:
            programs.missing.add(code_hash)
        raise CodeMissing("not loaded yet")

    with monkeypatch.context() as patch:
        patch.setattr(ProgramCache, "get", get_elsewhere)
        replica_at(world, builder.name).cache.indexer.note_damage()
        builder.core.context.look_at_all(world.now_ms)
        world.run(LONG_MS)
        assert is_held_back(builder) == is_stored
        assert (builder.name in rig.leader.core.replica_set.changes.builds.builders(SHARD, world.now_ms)) == is_stored
    world.run(LONG_MS)
    assert not replica_at(world, builder.name).cache.indexer.is_unfinished


@pytest.mark.parametrize("has_choice", [True, False])
def test_a_leader_that_stops_learns_of_a_new_build_from_the_declined_transfer(rig, has_choice):
    world, before = rig.world, term(rig.world)
    builder, other = followers(world)
    rig.build(*([builder] if has_choice else [builder, other]))
    rig.leader.core.replica_set.changes.transfer(SHARD, builder, world.now_ms, is_urgent=True)
    world.run(100)
    assert term(world) == before

    for _ in range(2):
        start_transfers(rig.leader.core, frozenset(), world.now_ms, is_urgent=True)
        world.run(100)
    assert term(world) == before + 1
    assert leader_of(world).name in ([other] if has_choice else [builder, other])


def test_a_drain_chooses_the_voter_that_is_ready(rig):
    builder, ready = followers(rig.world)
    rig.build(builder)
    rig.world.run(LONG_MS)
    start_transfers(rig.leader.core, frozenset(), rig.world.now_ms)
    rig.world.run(100)
    assert leader_of(rig.world).name == ready


@pytest.mark.parametrize("event", ["drain", "shutdown", "full disk", "crash"])
def test_builders_take_over_only_from_a_leader_that_cannot_go_on(rig, event):
    world = rig.world
    rig.build(*followers(world))
    world.run(LONG_MS)
    if event == "full disk":
        rig.leader.core.disk.set_room("full", world.now_ms)
        world.run(10)
    if event == "crash":
        rig.leader.crash()
    else:
        start_transfers(rig.leader.core, frozenset(), world.now_ms, is_urgent=event == "shutdown")
    world.run(20)
    assert (leader_of(world) is rig.leader) == (event == "drain")


@pytest.mark.parametrize("ending", ["the build finishes", "the old replica dies"])
def test_a_move_waits_for_the_build_unless_it_is_a_repair(rig, ending):
    world, leaving = rig.world, followers(rig.world)[0]
    step_of(world, leaving, "n4")
    world.run(500)
    save(world)
    rig.build("n4")
    for _ in range(3):
        world.run(250)
        step = step_of(world, leaving, "n4")
        assert (step.action, "indexes" in step.why) == (Action.WAIT, True), step

    rig.held.clear() if "finishes" in ending else world.nodes[leaving].crash()
    move(world, leaving, "n4", within_ms=5_000)


def test_a_repair_does_not_make_a_leader_of_a_replica_that_has_yet_to_announce_its_build(rig, monkeypatch):
    monkeypatch.setattr("cluster.shard.indexes.indexer.LONG_BUILD_ROUNDS", 10**6)
    world, leaving = rig.world, followers(rig.world)[0]
    world.nodes[leaving].crash()
    step_of(world, leaving, "n4")
    world.run(500)
    save(world)
    rig.build("n4")
    move(world, leaving, "n4", within_ms=5_000)

    with pytest.raises(Unavailable, match="still building"):
        rig.leader.core.replica_set.changes.transfer(SHARD, "n4", world.now_ms)


def test_a_salvage_that_loses_entries_drops_the_index_that_reflects_them(rig):
    rig.write()
    replica, engine = rig.leader.core.replicas[SHARD], rig.leader.engine
    (live,) = replica.cache.unsaved.values()
    live.show()
    replica.cache.index(live.id, live, batch := Batch())  # as before a query
    batch.put(Family.LOG, keys.log_entry(SHARD, live.applied_through), b"corrupt")
    engine.write(batch)
    store = replica.cache.indexer.store(SPACE)
    salvage = Salvage(engine, SHARD, replica.raft.configuration)
    assert store.last_position() > salvage.last_index

    salvage.write(batch := Batch())
    engine.write(batch)
    assert store.last_position() == 0
