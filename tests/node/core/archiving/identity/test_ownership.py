"""Tests that a node writes to or deletes from an archive only if the archive holds its own cluster's history."""

import pytest

from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.identity.ownership import OTHER_HISTORY
from cluster.node.core.archiving.identity.survey import take_survey
from cluster.node.core.archiving.uploads import EARLIER_CLUSTER, RETRY_MS
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.names import BASES, DAY_MS, LOGS, NODES, log_name
from cluster.shard.map.hashing import key_hash
from tests.node.core.archiving.identity.archive_checks import findings, gone_back, until_complete
from tests.node.core.archiving.store import Store, add, leader_of, shard_of, started
from tests.node.core.world import SimulatedNode, World, tallies
from tests.node.restore.restored import record, restored


def owners(world: World) -> list[str]:
    return [name for name, node in world.nodes.items() if node.core.archiver.owns_archive]


def objects(store: Store) -> list[str]:
    return store.names(LOGS) + store.names(BASES)


def hand_over(store: Store, joined: SimulatedNode) -> None:
    """Give a node a replica of the shard of `a`, and its leadership."""
    world, shard = store.world, shard_of(store.world)
    leader = leader_of(world, shard)
    leaving = next(name for name in world.nodes if name not in (leader.name, joined.name))
    for _ in range(20):
        leader.core.replica_set.changes.move_step(shard, leaving, joined.name, world.now_ms)
        store.run(100)
    leader.core.replica_set.changes.transfer(shard, joined.name, world.now_ms)
    store.run(500)
    assert joined.core.replicas[shard].serves


@pytest.mark.slow
def test_an_idle_cluster_that_was_rolled_back_is_reported_before_it_commits() -> None:
    world, store = gone_back(10)
    before = objects(store)
    world.run(3_000)  # the elections precede the survey
    store.run(500)
    assert f"{leader_of(world, shard_of(world)).name} has stopped archiving: {OTHER_HISTORY}" in findings(world)
    assert (owners(world), objects(store)) == ([], before)


@pytest.mark.slow
def test_a_cluster_that_outran_the_archive_during_an_outage_does_not_write_to_it() -> None:
    world, store = gone_back(3)
    before, store.away = objects(store), True
    add(world.client(), store, 10)
    store.away = False
    store.run(10_000)
    assert {node.core.archiver.ended for node in world.nodes.values()} == {OTHER_HISTORY}
    assert objects(store) == before


@pytest.mark.slow
def test_the_verdict_outlasts_the_log_that_proved_it() -> None:
    world, first = gone_back(10)
    first.run(3_000)
    before, second = objects(first), Store(world)
    world.restart_all(lose_unsynced=False)
    until_complete(second)
    add(world.client(), second, 60)
    second.run(1_500)
    assert record(restored(second), "a") == record(world, "a")
    assert leader_of(world, shard_of(world)).core.replicas[shard_of(world)].raft.snapshot.index > max(first.entries())
    world.restart_all(lose_unsynced=False)
    first.run(3_000)
    assert (owners(world), objects(first)) == ([], before)


@pytest.mark.slow
def test_a_node_that_joins_a_rolled_back_cluster_does_not_write_to_the_archive() -> None:
    world, store = gone_back(10, registry=True)
    before = objects(store)
    store.run(3_000)
    hand_over(store, world.join("n4", world.client()))
    assert (owners(world), objects(store)) == ([], before)


def test_a_node_that_joins_a_second_cluster_does_not_write_to_the_archive() -> None:
    _, store, client = started(registry=True)
    add(client, store, 5)
    until_complete(store)
    world, _, client = started(registry=True, seed=2)
    store.world = world
    for name, node in world.nodes.items():
        registration = {**world.listed(name), "directory": node.core.liveness.store_id.hex()}
        assert client.decide("node", **registration).failure is None
    joined = world.join("n4", client)
    store.run(200)
    assert joined.core.archiver.ended == EARLIER_CLUSTER


def test_a_follower_waits_for_the_archived_entries_that_it_lacks() -> None:
    world, store, _ = started()
    until_complete(store)
    leader = leader_of(world, shard_of(world))
    follower = next(node for node in world.nodes.values() if node is not leader)
    world.cut_off(follower.name)
    add(world.client(leader.name), store, 5)
    store.run(300)
    follower.crash(lose_unsynced=False)
    follower.boot()
    store.run(300)
    assert (follower.core.archiver.owns_archive, follower.core.archiver.ended) == (False, "")
    world.cut.clear()
    world.mend()
    store.run(2_000)
    assert owners(world) == list(world.nodes)


@pytest.mark.slow
def test_a_node_whose_map_is_behind_waits_without_a_verdict() -> None:
    world, store, _ = started()
    until_complete(store)
    leaders = {leader_of(world, shard).name for shard in (SYSTEM_SHARD, shard_of(world))}
    behind = next(node for node in world.nodes.values() if node.name not in leaders)
    behind.crash(lose_unsynced=False)
    world.tell_system("split", {"shard": shard_of(world), "at": key_hash("tally", "a") - 1})
    store.run(2_000)
    add(world.client(min(leaders)), store, 1)
    store.run(300)
    world.cut_off(behind.name)
    behind.boot()
    store.run(300)
    archiver = behind.core.archiver
    assert (list(archiver._ownership._unknown), archiver.owns_archive, archiver.ended) == ([3], False, "")
    world.reconnect()
    store.run(2_000)
    assert owners(world) == list(world.nodes)


def test_a_survey_samples_shards_that_were_idle_on_the_newest_day() -> None:
    world, client = tallies("a", nodes=1, shards=2, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    until_complete(store)
    store.run(300)
    for node in world.nodes.values():
        node.clock_ahead_ms += DAY_MS
    store.run(2_000)
    add(client, store, 30)
    store.run(300)
    applied = {(shard, replica.applied) for shard, replica in world.leader("a").core.replicas.items()}
    survey = take_survey("", "9999", store)
    assert applied <= {(each.shard, each.entry) for each in survey.samples}


def test_a_survey_knows_a_shard_that_has_a_base_but_no_sampled_entry() -> None:
    world, store, _ = started()
    until_complete(store)
    for name in store.names(LOGS):
        del store.objects[name]
    assert take_survey("", "9999", store).ends[shard_of(world)] == (0, 0)


@pytest.mark.parametrize("folder", [NODES, LOGS])
def test_a_node_does_not_own_an_archive_that_it_cannot_read(folder: str) -> None:
    world, store, _ = started()
    store.unreadable = lambda name: name.startswith(folder)
    store.run(200)
    assert owners(world) == []
    assert findings(world)[0] == "n1, n2, n3 cannot write to the archive: away"
    store.unreadable = lambda name: False
    store.run(RETRY_MS + 100)
    assert owners(world) == list(world.nodes)


def test_neither_a_damaged_object_nor_one_from_the_future_hides_the_newest_entries() -> None:
    world, store, client = started()
    add(client, store, 3)
    store.run(300)
    early = max(store.names(LOGS), key=lambda name: len(store.objects[name]))
    add(client, store, 3)
    store.run(300)
    writer = NodeId(leader_of(world, shard_of(world)).name)
    store.objects[log_name(world.wall_ms + 2 * DAY_MS, writer, 1, 98)] = store.objects[early]
    store.objects[log_name(world.wall_ms, writer, 1, 99)] = b"rotten"
    survey = take_survey("", early.split("/")[1], store)
    newest = max(each.entry for each in survey.samples if each.shard == shard_of(world))
    assert newest == leader_of(world, shard_of(world)).core.replicas[shard_of(world)].applied
