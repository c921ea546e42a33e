"""A recovery never replaces or gives up the last copy of acknowledged commands without saying so."""

import json

import pytest

from cluster.archive.logs import decode_log
from cluster.archive.names import LOGS
from cluster.errors import ArchiveDamaged, NothingSurvives, StaleConfiguration
from cluster.placement.recovery import plan_recovery
from cluster.placement.recovery_plan import Origin
from cluster.placement.surveys import ArchivedHistory, Ceilings, ShardStart, Survey, SurvivingReplica
from cluster.session.operations import Kind
from cluster.shard.health import HealthEvent
from cluster.shardmap.hashing import HASH_SPACE
from tests.pump.archiving.store import add, ask, shard_of, started
from tests.pump.recoveries import recover

LOST = frozenset({"n2", "n3"})
HALF = HASH_SPACE // 2
WHOLE_IN_ARCHIVE = [ArchivedHistory(1, 0, HASH_SPACE, 0, 1 << 62, 1, 100, 0, True)]


def replica(shard, last, voters, end, fork=0):
    return SurvivingReplica(shard, 1, 1, last, last, voters, (), 3, "", fork, end, int(fork > 0))


def survey(*replicas, more=()):
    """That of n1, the only voter of the system shard. By the map, the lost nodes had both halves."""
    holders = {0: ("n1",), 1: tuple(LOST), 2: tuple(LOST)}
    starts = ShardStart(0, 0, True), ShardStart(1, 0, True), ShardStart(2, HALF, True), *more
    held = replica(0, 9, ("n1",), 0), *replicas
    return Survey("n1", frozenset(), frozenset(), LOST, held, 5, holders, frozenset(), 0, starts, Ceilings(3, 1, 5))


def test_a_range_is_not_given_up_while_a_recovered_shard_has_yet_to_split_it_off():
    recovered, between = replica(1, 23, ("n1",), HASH_SPACE, fork=21), replica(3, 50, ("n1",), HALF)
    with pytest.raises(StaleConfiguration, match="shard 1 has the documents of shard 2"):
        plan_recovery([survey(recovered, between, more=[ShardStart(3, HALF // 2, True)])], LOST)


def test_the_archive_does_not_replace_the_last_copy_of_a_shard_that_was_not_named():
    before_split = replica(1, 20, ("n1", "n2", "n3"), HASH_SPACE)
    plan = plan_recovery([survey(before_split)], LOST, frozenset({1}), WHOLE_IN_ARCHIVE)
    assert [each.origin for each in plan.shards] == [Origin.SURVIVOR, Origin.PARENT]


def test_the_operator_is_told_of_documents_that_are_archived_in_the_parent():
    plan = plan_recovery([survey()], LOST, archived=WHOLE_IN_ARCHIVE)
    assert plan.dead == (2,)
    assert "moot backup restore" in plan.shards[1].caution


def with_an_unwell_survivor(*, archived):
    world, store, client = started()
    add(client, store, 5)
    store.run(500)
    store.away = not archived
    add(client, store, 20)
    store.run(1_000)
    for name in LOST:
        world.nodes[name].crash()
    world.run(500)
    survivor = world.nodes["n1"].pump.replicas[shard_of(world)]
    survivor.health = survivor.health.after(HealthEvent.APPLY_FAILED, "cannot run the code")
    store.away = False
    return world, store


def test_an_older_archive_does_not_replace_a_survivor_that_cannot_serve():
    world, store = with_an_unwell_survivor(archived=False)
    with pytest.raises(NothingSurvives, match="n1 has more of shard"):
        recover(world, *LOST, store=store)
    assert not world.nodes["n1"].pump.barred


def test_a_complete_archive_replaces_a_survivor_that_has_voted_and_cannot_serve():
    world, store = with_an_unwell_survivor(archived=True)
    recover(world, *LOST, store=store)
    store.run(500)
    assert sum(json.loads(ask(store, world.client("n1"), Kind.READ, "a").payload)["numbers"]) == 25


def test_a_damaged_object_that_hides_newer_entries_stops_the_recovery():
    world, store, _ = started()
    store.run(1_000)
    world.cut_off("n1")
    store.run(2_500)
    add(world.client("n2"), store, 60)
    store.run(500)
    for name in LOST:
        world.nodes[name].crash()
    damaged = [
        name
        for name in store.names(LOGS)
        if any(
            part.shard == shard_of(world) and part.first <= part.last for part, _ in decode_log(name, store.objects[name], "")
        )
    ][-2]
    store.objects[damaged] = store.objects[damaged][:-5]
    world.run(500)
    with pytest.raises(ArchiveDamaged) as raised:
        recover(world, *LOST, store=store)
    assert raised.value.details["object"] == damaged
    assert not world.nodes["n1"].pump.barred
