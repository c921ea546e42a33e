"""Tests that a recovery never silently continues from a state that the majority outvoted."""

import pytest

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.survivors import ArchiveSource
from cluster.shard.archive.names import BASES, parse_base_name
from cluster.shard.messages.divergence import VerdictItem
from cluster.shard.recovery.plan import Origin
from cluster.shard.storage import refused_heals
from tests.node.core.archiving.identity.archive_checks import until_complete
from tests.node.core.archiving.store import Store
from tests.node.core.nondeterminism import MARKER, claim, leader_of, replica_of, state, with_one_that_differs
from tests.node.core.recoveries import names, planned, recover, surveys
from tests.node.core.replicas.losses import lose


@pytest.fixture
def outvoted(monkeypatch):
    """The world, its archive, the survivor, the lost nodes, and their state. The survivor was cut off before its repair."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, odd, _ = with_one_that_differs(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), registry=True)
    store = Store(world)
    until_complete(store)
    leader = leader_of(world)
    epoch = replica_of(leader).cache.get("board", "a").epoch
    claim(world.client(leader.name), 1, MARKER)
    while replica_of(leader).cache.get("board", "a").epoch == epoch:
        world.run(1)
    world.cut_off(odd.name)
    store.run(3_000)
    claim(world.client(leader.name), 2, "bob")
    store.run(2_000)
    majority, lost = state(leader), [name for name in world.nodes if name != odd.name]
    lose(world, *lost)
    return world, store, odd, lost, majority


@pytest.mark.slow
def test_a_base_from_after_the_heal_replaces_the_survivor(outvoted):
    world, store, odd, lost, majority = outvoted
    order = recover(world, *lost, store=store).shards[1]
    store.run(2_000)
    assert (order.origin, state(odd)) == (Origin.ARCHIVE, majority)
    assert order.caution.startswith(f"the command history on {odd.name} is deleted")
    assert claim(world.client(odd.name), 3, "carol").failure is None


@pytest.mark.slow
def test_without_such_a_base_the_plan_names_the_document(outvoted):
    world, store, _, lost, _ = outvoted
    assert planned(world, *lost).shards[1].caution.startswith("board/a may continue")
    for name in store.names(BASES):
        if parse_base_name(name).shard == 1:
            del store.objects[name]
    assert recover(world, *lost, store=store).shards[1].caution.startswith("board/a may continue")


@pytest.fixture
def uninformed(monkeypatch):
    """The world, and a node that has refused a heal. It gets no report and no repair until it restarts."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, odd, _ = with_one_that_differs(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), registry=True)
    inbox = odd.core.network.inbox
    inbox.rows = {**inbox.rows, VerdictItem: inbox.rows[VerdictItem]._replace(handle=lambda *_: None)}
    claim(world.client(leader_of(world).name), 1, MARKER)
    world.run_until(lambda: refused_heals.read_markers(odd.engine))
    assert odd.core.replica_set.divergences.reports.all() == []
    return world, odd


def test_the_plan_names_a_document_whose_heal_the_survivor_has_refused_without_a_report(uninformed):
    world, odd = uninformed
    lost = [name for name in world.nodes if name != odd.name]
    lose(world, *lost)
    assert planned(world, *lost).shards[1].caution.startswith("board/a may continue")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("archived", "origin", "caution"),
    [(True, Origin.ARCHIVE, "the command history on"), (False, Origin.SURVIVOR, "board/a may continue")],
)
def test_a_base_replaces_an_outvoted_survivor_only_if_the_archive_has_its_last_entry(uninformed, archived, origin, caution):
    world, odd = uninformed
    store = Store(world)
    until_complete(store)
    store.away = not archived
    claim(world.client(leader_of(world).name), 2, "bob")
    store.run(500)
    lost = [name for name in world.nodes if name != odd.name]
    lose(world, *lost)
    order = recover(world, *lost, store=store).shards[1]
    assert (order.origin, order.caution[: len(caution)]) == (origin, caution)


@pytest.mark.slow
def test_a_base_that_the_outvoted_replica_wrote_does_not_replace_it(uninformed):
    world, odd = uninformed
    lost = [name for name in world.nodes if name != odd.name]
    lose(world, *lost)
    recover(world, *lost)
    store = Store(world)
    until_complete(store)
    (survey,) = surveys(world, names(*lost))
    source = ArchiveSource(Archive(store, world.cluster_id.hex()), {0: 0, 1: 0})

    (doubt,) = next(each.outvoted for each in survey.replicas if each.shard == 1)
    histories = [each for each in source.histories if each.shard == 1 and each.complete]
    assert any(doubt in each.heals and doubt.index <= each.point for each in histories)
    assert not any(each.repairs(doubt) for each in histories)


@pytest.mark.slow
def test_a_repair_clears_the_record_of_a_rejected_heal(uninformed):
    world, odd = uninformed
    odd.crash(lose_unsynced=False)
    odd.boot()
    assert refused_heals.read_markers(odd.engine)
    world.run_until(lambda: not refused_heals.read_markers(odd.engine))
    assert state(odd) == state(leader_of(world))
