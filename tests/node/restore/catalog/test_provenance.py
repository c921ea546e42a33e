"""Tests that a recovery uses an archive only if it holds the survivors' history."""

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import ForeignArchive
from cluster.foundation.session.operations import Kind
from cluster.shard.archive.names import IDENTITY
from tests.node.core.archiving.identity.archive_checks import gone_back, until_complete
from tests.node.core.archiving.store import Store, add, leader_of, shard_of, started
from tests.node.core.recoveries import command, recover
from tests.node.core.world import World
from tests.node.restore.restored import record

pytestmark = pytest.mark.slow


def lose_majority(world: World, survivor: str = "n1", *, restart: bool = False) -> list[str]:
    """Returns the lost nodes. Nobody serves the store, so a restarted survivor forms no verdict."""
    lost = [name for name in world.nodes if name != survivor]
    for name in lost:
        world.nodes[name].crash()
    if restart:
        world.nodes[survivor].crash(lose_unsynced=False)
        world.nodes[survivor].boot()
    world.run(500)
    return lost


def check_refused(store: Store, lost: list[str], why: str) -> None:
    """The recovery is refused, and the one that the error recommends keeps the survivor's state."""
    with pytest.raises(ForeignArchive, match=f"{why}.*--without-archive"):
        run_command(command(store.world, *lost, store=store).plan(), store.world.run)
    assert not any(each.archived for each in recover(store.world, *lost).shards)


@pytest.mark.parametrize(
    ("restart", "why"), [(False, "has stopped writing to its archive"), (True, "has found archived commands")]
)
def test_the_verdict_of_a_survivor_refuses_the_archive(restart: bool, why: str) -> None:
    world, store = gone_back(10)
    store.run(3_000)
    add(world.client(), store, 2)
    store.run(300)
    before = record(world, "a").state
    lost = lose_majority(world, leader_of(world, shard_of(world)).name, restart=restart)
    check_refused(store, lost, why)
    assert record(world, "a").state == before


def test_the_plan_does_not_offer_an_archive_to_which_a_survivor_objects() -> None:
    world, store = gone_back(10)
    store.run(3_000)
    add(world.client(), store, 2)
    work = command(world, *lose_majority(world, leader_of(world, shard_of(world)).name))
    run_command(work.plan(), world.run)
    assert not work.archives


@pytest.mark.parametrize(("first", "second"), [(10, 2), (2, 4)], ids=["a longer archive", "a shorter archive"])
def test_entries_refute_an_archive_that_no_node_has_read(first: int, second: int) -> None:
    world, store = gone_back(first)
    store.away = True
    add(world.client(), store, second)
    check_refused(store, lose_majority(world), "they differ at entry")


def test_a_survivor_that_starts_alone_from_an_old_copy_continues_with_the_archive() -> None:
    """It has committed nothing since the copy, so there is only one history."""
    world, store = gone_back(10)
    plan = recover(world, *lose_majority(world), store=store)
    assert shard_of(world) in [each.shard for each in plan.shards if each.archived]
    assert world.client("n1").insist(Kind.READ, "a").index >= 15


def test_an_archive_without_evidence_of_provenance_is_rejected() -> None:
    """The address is that of a cluster with the same id. Its logs are in a later timeline, so no entry can be compared."""
    other, _, _ = started(seed=2)
    recover(other, *lose_majority(other))
    store = Store(other)
    other.nodes["n1"].clock_ahead_ms = 60_000
    other.nodes["n1"].crash(lose_unsynced=False)
    other.nodes["n1"].boot()
    store.run(3_000)
    world, own, client = started()
    add(client, own, 2)
    store.world = world
    check_refused(store, lose_majority(world), "no surviving node can confirm")


def test_an_archive_without_an_id_is_confirmed_by_its_entries() -> None:
    """Releases 0.2 and 0.3 stored none."""
    world, store, _ = started()
    until_complete(store)
    leader = leader_of(world, shard_of(world)).name
    survivor = next(name for name in world.nodes if name != leader)
    world.cut_off(survivor)
    add(world.client(leader), store, 5)
    store.run(300)
    before = record(world, "a").state
    del store.objects[IDENTITY]
    recover(world, *lose_majority(world, survivor), store=store)
    assert record(world, "a").state == before
