"""Tests for replicas that halt at a command: they are rebuilt from a replica that applied it, or the command is isolated."""

from __future__ import annotations

import pytest

from cluster.errors import ClusterError, CommandApplied, InvalidRequest, IsolationUnsafe, StorageDamaged, Unavailable
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.replicas.halts import Remedy
from cluster.raft.config import RaftConfig
from cluster.shard.archive.names import BASES
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import isolations_in
from cluster.shard.model.outbox_queries import HEARD_CHANNEL
from cluster.shard.reads import items
from cluster.tools.status.halts import REMEDIES, remedy_of
from tests.node.core.archiving.identity.archive_checks import until_complete
from tests.node.core.archiving.store import Store
from tests.node.core.moving import move
from tests.node.core.replicas.halted_shards import (
    CHILD,
    SHARD,
    await_kind,
    cut_off_after,
    halt,
    order,
    replica_of,
    rows_of,
)
from tests.node.core.tally import BUNDLE
from tests.node.core.world import SHORT_LOGS, failure_of, tallies
from tests.node.restore.restored import restored


def all_well(world):
    """Wait until the running replicas are healthy and agree. Returns a client."""
    replicas = [replica_of(node) for node in world.holders(SHARD)]
    world.run_until(lambda: any(each.serves for each in replicas) and not any(each.health.cause for each in replicas))
    world.run_until(lambda: len({each.applied for each in replicas}) == 1 and not any(each.incomplete for each in replicas))
    assert all(len(set(world.records(key))) == 1 for key in "ab")
    return world.client(world.leader("a").name)


def assert_isolated(world):
    client = all_well(world)
    assert client.result(Kind.READ, "b")["numbers"].count(100) == 1
    assert failure_of(client.insist(Kind.SEND, "a", "add", {"amount": 1})).reason == "DOCUMENT_FROZEN"
    client.result(Kind.SEND, "b", "add", {"amount": 1})
    return client.insist(Kind.READ, "a")


def all_halted(**options):
    world, _ = tallies("a", "b", shards=1, **options)
    index = halt(world, world.others())
    for node in world.others():
        await_kind(node, "command")
    return world, index


def test_a_halt_is_listed_even_if_its_entry_is_unreadable(monkeypatch):
    world, index = all_halted()
    node = world.others()[0]
    (readable,) = rows_of(node)
    assert (readable["raft_index"], readable["document"]) == (index, {"space": "tally", "key": "a"})

    def unreadable(*_):
        raise StorageDamaged("the entry has a wrong checksum")

    monkeypatch.setattr(type(replica_of(node).raft), "entries", unreadable)
    assert rows_of(node) == [readable | {"document": None}]


# -- a replica has applied the command -------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("who", [(1,), (0,), (1, 2), (0, 1)], ids=["follower", "leader", "followers", "leader and follower"])
def test_halted_replicas_are_rebuilt_from_one_that_has_applied_the_command(who):
    world, _ = tallies("a", "b", shards=1)
    nodes = [world.leader("a"), *world.others(world.leader("a"))]
    for node in [nodes[place] for place in who]:
        node.halts = True
    client = world.client(nodes[0].name)
    client.submit(Kind.SEND, "a", "halt")
    world.run_until(lambda: all(replica_of(nodes[place]).cache.generation == 1 for place in who))
    written = all_well(world).insist(Kind.SEND, "a", "add", {"amount": 1})
    assert (written.failure, written.epoch, written.index) == (None, 1, 3)


@pytest.mark.parametrize("unsafe", [False, True])
def test_a_command_that_a_replica_has_applied_is_not_isolated(unsafe):
    world, _ = tallies("a", "b", shards=1)
    weak = world.others(world.leader("a"))[0]
    weak.core.replica_set.transfers._receiving.look_after = lambda replica, turn: None
    index = halt(world, [weak])
    await_kind(weak, "rebuilding")
    with pytest.raises(CommandApplied):
        order(weak, index, unsafe=unsafe)


# -- no replica has ----------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "asked"), [(1, 0), (3, 0), (3, 1), (3, 2)])
def test_the_log_isolates_a_command_that_halts_all_replicas(nodes, asked):
    world, index = all_halted(nodes=nodes)
    node = world.others()[asked]
    (row,) = rows_of(node)
    assert remedy_of(row | {"shard": row["shard_id"]}) == f"moot shards isolate 1 {index} 1 --reason TEXT"
    assert order(node, index, unsafe=True)["pending"]
    assert assert_isolated(world).epoch == 1, "the agreement was not needed"
    assert order(node, index) == {"document": {"space": "tally", "key": "a"}, "epoch": 0}
    assert not node.core.metadata.current.isolated

    for each in world.others():
        each.halts = False
    world.restart_all(lose_unsynced=False)
    assert_isolated(world)


@pytest.mark.slow
def test_a_promise_outlasts_a_restart():
    world, index = all_halted()
    asked, other, _ = world.others()
    order(asked, index)
    world.run_until(lambda: replica_of(asked).isolation_ready)
    world.cut_off(other.name)
    other.crash()
    other.halts = False
    other.boot()
    assert not replica_of(other).isolations.logged
    with pytest.raises(ClusterError, match="is not committed"):
        replica_of(other).isolations.of_entry(index, replica_of(other).raft.term_of(index), b"\x96", index)
    world.reconnect()
    assert_isolated(world)


@pytest.mark.slow
def test_the_others_commit_an_isolation_whose_proposer_has_crashed():
    world, index = all_halted()
    asked, *others = world.others()
    order(asked, index)
    world.run_until(lambda: any(replica_of(node).isolations.logged for node in others))
    assert all(replica_of(node).health.halted for node in others)
    asked.crash()
    assert_isolated(world)


def test_a_restore_does_not_run_an_isolated_command():
    world, _ = tallies("a", "b", shards=1, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    store.run(500)
    index = halt(world, world.others())
    await_kind(world.others()[0], "command")
    order(world.others()[0], index)
    assert_isolated(world)
    store.run(500)
    again = restored(store)
    (run,) = replica_of(again.others()[0]).raft.entries(index, index, 0)
    assert [(each.index, each.offset) for each in isolations_in(run.payloads[0])] == [(index, 1)], "the entry alone tells"
    assert_isolated(again)


@pytest.mark.slow
def test_a_new_learner_does_not_run_an_isolated_command():
    """It replays the whole log, one entry to a message, and could run the command."""
    world, index = all_halted(registry=True, raft=RaftConfig(invariants_checked=True, append_bytes_max=1))
    order(world.others()[0], index)
    assert_isolated(world)
    joined = world.join("n4", world.client())
    move(world, None, joined.name)
    assert_isolated(world)
    assert (SHARD, index, 0) in joined.marker.ran
    assert (SHARD, index, 1) not in joined.marker.ran


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["overruled", "corrupt"])
def test_a_learner_is_rebuilt_before_it_replaces_the_only_voter(fault, monkeypatch):
    world, client = tallies("a", "b", shards=1, nodes=2, replication_factor=1)
    (old,) = world.holders(SHARD)
    (new,) = world.others(old)
    old.core.replica_set.changes.move_step(SHARD, old.name, new.name, world.now_ms)
    client.result(Kind.SEND, "b", "add", {"amount": 1})
    world.run_until(lambda: SHARD in new.core.replicas and replica_of(new).applied == replica_of(old).applied)
    monkeypatch.setattr(new.core.replica_set.transfers._receiving, "look_after", lambda replica, turn: None)
    if fault == "corrupt":
        replica_of(new).health = replica_of(new).health.after(HealthEvent.STATE_UNREADABLE, "test")
    else:
        index = halt(world, [old])
        world.run_until(lambda: replica_of(new).applied >= index)
        await_kind(old, "command")
        world.run_until(lambda: old.core.replica_set.changes.can_take_over(replica_of(old), new.name, old.core.now_ms))
        order(old, index, unsafe=True)
        world.run_until(lambda: replica_of(new).health.damaged)
    for _ in range(10):
        world.run(200)
        assert (
            "can replace the only voter" in old.core.replica_set.changes.move_step(SHARD, old.name, new.name, world.now_ms).why
        )
    monkeypatch.undo()
    move(world, old.name, new.name)
    assert replica_of(new).serves


def test_bad_orders_change_nothing():
    world, index = all_halted()
    node = world.others()[0]
    with pytest.raises(InvalidRequest, match="has not halted at command 0"):
        order(node, index, 0)
    for other in world.others(node):
        other.crash()
    await_kind(node, "quorum")
    with pytest.raises(Unavailable, match="no majority"):
        order(node, index, unsafe=True)
    assert replica_of(node).isolations.promises == ()


def test_an_isolation_that_release_0_3_recorded_in_the_system_document_is_valid():
    world, index = all_halted()
    world.tell_system("isolate", {"shard": SHARD, "index": index, "offset": 1, "reason": "test"})
    assert_isolated(world)


# -- a replica may have ------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_without_a_replica_isolation_needs_agreement_and_raises_the_epoch(restarts):
    world, _ = tallies("a", "b", shards=1)
    strong = world.leader("a")
    asked, _ = weak = world.others(strong)
    for node in weak:
        node.core.replica_set.transfers._receiving.look_after = lambda replica, turn: None
    index = halt(world, weak)
    lost = world.client(strong.name).insist(Kind.SEND, "a", "add", {"amount": 7})
    assert lost.failure is None
    world.cut_off(strong.name)
    await_kind(asked, "command")
    with pytest.raises(IsolationUnsafe, match=f"{strong.name} does not respond.*later commands of tally/a"):
        order(asked, index)
    order(asked, index, unsafe=True)
    world.run_until(lambda: any(replica_of(node).serves for node in weak))
    if restarts:
        strong.crash(lose_unsynced=False)
        strong.boot()
    world.reconnect()
    read = assert_isolated(world)
    assert read.epoch > lost.epoch
    assert b"7" not in read.payload
    histories = [
        replica_of(node).stored.history.between(DocumentId("tally", "a"), (0, 0), (1 << 30, 0), 1 << 20)
        for node in world.others()
    ]
    assert histories[0] == histories[1] == histories[2]


@pytest.mark.slow
def test_a_replica_that_passed_the_document_on_in_a_split_is_rebuilt():
    world, _ = tallies("a", "b", "c", "d", shards=1)
    key = max("acd", key=lambda each: key_hash("tally", each))

    def split(strong):
        world.tell_system("split", {"shard": SHARD, "at": key_hash("tally", key)})
        world.run_until(lambda: CHILD in strong.core.replicas)

    strong = cut_off_after(world, split, key)
    world.reconnect()
    world.run_until(lambda: strong.core.replicas[CHILD].health.damaged)
    world.run_until(lambda: len(set(world.records(key))) == 1)
    assert strong.core.replicas[CHILD].cache.get("tally", key).epoch > 1


@pytest.mark.slow
def test_a_restore_obeys_an_isolation_although_the_command_was_archived_before():
    world, _ = tallies("a", "b", shards=1, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    store.run(500)
    cut_off_after(world, lambda strong: store.run(500)).crash()
    store.run(2_000)
    assert_isolated(restored(store))


def abandoned_base(told=True):
    """The leader archives a base with a command that the others then isolate. told: they hear how far the archive is."""
    world, _ = tallies("a", "b", shards=1, core=CoreConfig(archive=ArchiveConfig(every_ms=100, base_commands=5)))
    store = Store(world)
    store.run(500)
    if not told:
        world.leader("a").core.archiver.tell = lambda replicas: None

    def archive_more(strong):
        index, client = replica_of(strong).applied, world.client(strong.name)
        while store.bases()[-1][0].point <= index:
            client.result(Kind.SEND, "a", "add", {"amount": 7})
            store.run(100)
        store.run(300)

    cut_off_after(world, archive_more).crash()
    return world, store


@pytest.mark.slow
@pytest.mark.parametrize("told", [True, False], ids=["shipped once", "shipped twice"])
def test_a_restore_uses_no_base_of_the_abandoned_run(told):
    world, store = abandoned_base(told)
    store.refuses = lambda name: name.startswith(BASES)
    store.run(1_000)
    assert b"7" not in assert_isolated(restored(store)).payload
    assert b"7" not in assert_isolated(world).payload


@pytest.mark.slow
def test_a_base_of_the_abandoned_run_is_replaced():
    world, store = abandoned_base()
    abandoned = store.bases()[-1][0]
    assert world.leader("a").core.archiver.without_base == [SHARD]
    until_complete(store)
    assert store.bases()[-1][0].point > abandoned.point


def test_an_isolated_creation_leaves_its_key_usable(monkeypatch):
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)  # later entries park the document instead of halting the replica
    world, client = tallies("a", shards=1)
    index = replica_of(world.leader("a")).raft.last_index + 1
    for node in world.others():
        node.marker.suspects[SHARD, index] = 0
    client.submit(Kind.CREATE, "new")
    asked = world.others()[0]
    await_kind(asked, "command")
    order(asked, index, 0)
    client = all_well(world)
    live = replica_of(world.leader("a")).cache.get("tally", "new")
    heard = client.operation(Kind.READ, "new", HEARD_CHANNEL, b"")
    assert items.answer(live, heard).failure is None, "documents that send to this key wait while it is frozen"
    client.create("new")
    client.result(Kind.SEND, "new", "add", {"amount": 1})


@pytest.mark.slow
def test_a_command_that_was_acknowledged_before_it_halted_all_replicas_needs_agreement():
    world, client = tallies("a", "b", shards=1, checkpoints=False)
    client.result(Kind.SEND, "b", "add", {"amount": 100})
    index = replica_of(world.leader("a")).raft.last_index + 1
    acknowledged = client.insist(Kind.SEND, "a", "halt")
    world.run(500)
    for node in world.others():
        node.halts = True
    world.restart_all(lose_unsynced=False)
    asked = world.others()[0]
    await_kind(asked, "command")
    with pytest.raises(IsolationUnsafe, match="may have applied"):
        order(asked, index, 0)
    order(asked, index, 0, unsafe=True)
    assert assert_isolated(world).epoch > acknowledged.epoch


@pytest.mark.slow
@pytest.mark.parametrize("again", [False, True], ids=["at once", "after another restart"])
@pytest.mark.parametrize("logged", [True, False], ids=["history lost", "entry lost too"])
def test_a_command_that_was_acknowledged_before_a_power_loss_needs_agreement(logged, again):
    world, client = tallies("a", "b", shards=1, checkpoints=False)
    client.result(Kind.SEND, "b", "add", {"amount": 100})
    strong = world.leader("a")
    world.run(100)
    strong.syncs = logged
    for node in world.others(strong):
        node.halts = True
    index = replica_of(strong).raft.last_index + 1
    acknowledged = world.client(strong.name).call(Kind.SEND, "a", "halt")
    assert acknowledged.failure is None
    world.run_until(lambda: all(replica_of(node).health.halted for node in world.others(strong)))
    strong.crash()
    strong.halts = strong.syncs = True
    strong.boot()
    assert (replica_of(strong).raft.last_index >= index) is logged
    asked = world.others(strong)[0]
    await_kind(strong, "command")
    if again:
        strong.crash(lose_unsynced=False)
        strong.boot()
        await_kind(strong, "command")
    world.run(1_500)
    with pytest.raises(IsolationUnsafe, match=f"{strong.name} may have applied"):
        order(asked, index, 0)
    order(asked, index, 0, unsafe=True)
    assert assert_isolated(world).epoch > acknowledged.epoch


@pytest.mark.slow
def test_a_power_loss_before_the_command_needs_no_agreement():
    world, _ = tallies("a", "b", shards=1)
    world.restart_all()
    world.client().result(Kind.SEND, "b", "add", {"amount": 1})
    index = halt(world, world.others())
    crashed = world.others()[0]
    crashed.crash(lose_unsynced=False)
    crashed.boot()
    await_kind(world.others(crashed)[0], "command")
    world.run(1_500)
    order(world.others(crashed)[0], index)
    assert assert_isolated(world).epoch == 1


# -- halts within an entry ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("before", [6, 9, 12])
def test_half_an_entry_is_neither_saved_nor_read(before):
    world, client = tallies("a", "b", nodes=1, shards=1, compaction=SHORT_LOGS)
    (node,) = world.others()
    for _ in range(before):
        client.result(Kind.SEND, "b", "add", {"amount": 1})
    halt(world, [node])
    world.restart_all(lose_unsynced=False)
    world.run(8_000)
    replica_of(node).save_all(node.core._turn)
    assert replica_of(node).cache.get("tally", "b").instance.numbers[1:] == [1] * before
    node.halts = False
    world.client().deploy("other", BUNDLE)  # any decision has apply try again
    assert all_well(world).result(Kind.READ, "b")["numbers"][1:] == [1] * before + [100]


# -- other halts -------------------------------------------------------------------------------------------------------


def test_every_kind_of_halt_has_a_remedy():
    world, _ = tallies("a", nodes=1, shards=1)
    (node,) = world.others()
    replica, kinds = replica_of(node), []
    well = replica.health
    for event in ("APPLY_FAILED", "LOG_CONTRADICTED", "STATE_UNREADABLE", "DIVERGENCE_FOUND", "CODE_MISSING"):
        replica.health = well.after(HealthEvent[event], "why")
        kinds += [row["kind"] for row in rows_of(node)]
    assert kinds == ["code", "log", "only_copy", "diverged", "stalled"]
    assert {*kinds, "damaged", *Remedy} <= REMEDIES.keys()
