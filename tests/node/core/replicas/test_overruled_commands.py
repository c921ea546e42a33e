"""Tests that no recovery or restore silently revives a command that was isolated after the leader had executed it."""

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from cluster.shard.recovery.plan import Origin
from tests.node.core.archiving.store import Store, ask
from tests.node.core.recoveries import planned, recover
from tests.node.core.replicas.halted_shards import CHILD, SHARD, cut_off_after, replica_of
from tests.node.core.replicas.losses import lose
from tests.node.core.world import failure_of, tallies
from tests.node.restore.restored import restored

KEY = max("acd", key=lambda each: key_hash("tally", each))


def overruled(*, splits):
    """The archive, the leader that has run the command and added 7, and the names of the nodes that have isolated it."""
    world, _ = tallies(*"abcd", shards=1, core=CoreConfig(archive=ArchiveConfig(every_ms=100)), registry=True)
    store = Store(world)
    store.run(500)

    def go_on(strong):
        world.client(strong.name).result(Kind.SEND, KEY, "add", {"amount": 7})
        if splits:
            world.tell_system("split", {"shard": SHARD, "at": key_hash("tally", KEY)})
            world.run_until(lambda: CHILD in strong.core.replicas)
        store.run(300)

    strong = cut_off_after(world, go_on, KEY)
    store.refuses = lambda name: name.startswith(BASES)
    store.run(3_000)
    return store, strong, [node.name for node in world.others(strong)]


@pytest.mark.slow
@pytest.mark.parametrize("splits", [False, True])
def test_the_archive_replaces_a_survivor_that_has_run_the_command(splits):
    store, strong, lost = overruled(splits=splits)
    lose(strong.world, *lost)
    assert recover(strong.world, *lost, store=store).shards[-1].origin is Origin.ARCHIVE
    store.run(2_000)
    read = ask(store, strong.world.client(strong.name), Kind.READ, KEY)
    assert read.failure is None
    assert b"7" not in read.payload
    in_parent = min("abcd", key=lambda each: key_hash("tally", each))
    assert strong.world.client(strong.name).insist(Kind.SEND, in_parent, "add", {"amount": 1}).failure is None


def test_the_plan_names_the_document_if_only_the_log_of_the_survivor_has_the_isolation():
    _, strong, lost = overruled(splits=False)
    world, survivor = strong.world, replica_of(strong)
    (logged,) = replica_of(world.nodes[lost[0]]).isolations.logged
    lose(world, *lost)
    assert not planned(world, *lost).shards[1].caution
    survivor.isolations.logged = (logged,)
    assert planned(world, *lost).shards[1].caution.startswith(f"tally/{KEY} may continue")


@pytest.mark.slow
def test_the_restore_of_a_child_obeys_an_isolation_that_its_parent_logged_after_the_split():
    store, _, _ = overruled(splits=True)
    client = restored(store).client()
    assert b"7" not in client.insist(Kind.READ, KEY).payload
    assert failure_of(client.insist(Kind.SEND, KEY, "add", {"amount": 1})).reason == "DOCUMENT_FROZEN"
