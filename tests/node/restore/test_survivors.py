"""Tests that a shard that lost its quorum fetches the entries that its survivor missed from the archive."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import QuorumStands, StaleConfiguration
from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.survivors import PORTION_BYTES, ArchiveSource, portions
from cluster.raft.messages import Run
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin, ShardRecovery
from cluster.shard.recovery.planner import plan_recovery, plan_without_survivors
from cluster.shard.recovery.surveys import Ceilings, ShardStart, Survey, SurvivingReplica
from tests.node.core.archiving.store import SHARD, Store, add, shard_of, started
from tests.node.core.recoveries import names, recover
from tests.node.core.world import World
from tests.node.restore.catalog.buckets import CLUSTER, Bucket
from tests.node.restore.restored import record


def cut_off(world: World, survivor: NodeId) -> None:
    """From now on the survivor hears nobody."""
    world.cut = {(one, other) for one in world.names for other in world.names if survivor in (one, other) and one != other}


def catch_up(store: Store, survivor: NodeId, lost: list[NodeId]) -> dict[ShardId, int]:
    """Run `moot shards recover --archive`. Returns, by shard, how many entries the archive has added to the survivor's log."""
    plan = recover(store.world, *lost, store=store)
    assert {each.source for each in plan.shards} <= {survivor}
    return {each.shard: each.archived.last_index - each.commit_index for each in plan.shards if each.archived}


@pytest.mark.slow
@pytest.mark.parametrize("had", ["been cut off", "led, and tells what nobody else had heard", "been started again"])
def test_a_survivor_that_missed_much_gets_it_from_the_archive(had: str) -> None:
    world, store, _ = started()
    store.run(500)
    shard = shard_of(world)
    leader = world.leader_of(shard).name
    survivor = leader if had.startswith("led") else next(name for name in world.names if name != leader)
    lost = [name for name in world.names if name != survivor]
    cut_off(world, survivor)
    if survivor == leader:
        for _ in range(40):
            world.client(survivor).submit(Kind.SEND, "a", "add", {"amount": 1_000})
            world.run(5)
    store.run(2_000)  # until another node leads all shards
    client = world.client(lost[0])
    add(client, store, 30)
    assert client.insist(Kind.CREATE, "later").failure is None
    store.run(500)
    before = {key: record(world, key) for key in ("a", "later")}
    for name in lost:
        world.nodes[name].crash()
    if had.endswith("again"):
        world.nodes[survivor].crash()
        world.nodes[survivor].boot()
    world.run(500)
    core, archive = world.nodes[survivor].core, Archive(store, "")
    newest = archive.entries(read_catalog(archive).timelines[shard, 0].chain(None)[-1])[-1]
    with pytest.raises(QuorumStands):
        core.replica_set.archived_replicas.append(shard, LogIndex(0), newest, world.now_ms)
    core.replica_set.recovery.bar(names(*lost))
    with pytest.raises(StaleConfiguration, match="do not directly follow"):
        core.replica_set.archived_replicas.append(shard, LogIndex(0), newest, world.now_ms)
    assert catch_up(store, survivor, lost)[shard] >= 31
    assert catch_up(store, survivor, lost) == {}
    assert {key: record(world, key) for key in ("a", "later")} == before


def planned_from(bucket: Bucket, last_index: int, commit_index: int = 0) -> ShardRecovery:
    """The plan for shard 1, whose only survivor has a log that ends at `last_index`."""
    voters, archive = tuple(sorted(names("n1", "n2", "n3"))), Archive(bucket, CLUSTER)
    ends, known, zero = LogIndex(last_index), LogIndex(commit_index), LogIndex(0)
    replica = SurvivingReplica(SHARD, Term(1), Term(1), ends, known, voters, (), ReplicaId(3), "", zero, HASH_SPACE)
    starts, ceilings = (ShardStart(SHARD, 0, True),), Ceilings(ReplicaId(3), Term(1), 1)
    survey = Survey(
        voters[2], names(), names(), names(*voters), (replica,), 1, {SHARD: voters}, names(), zero, starts, ceilings
    )
    histories = ArchiveSource(archive, {SHARD: 0}).histories
    (order,) = plan_recovery([survey], names("n1", "n2"), archived=[each for each in histories if each.shard == SHARD]).shards
    return order


def missing(bucket: Bucket, order: ShardRecovery) -> Any:
    return ArchiveSource(Archive(bucket, CLUSTER), {SHARD: 0}).missing(order)


def idle() -> Bucket:
    """An archive in which shard 1 ends with entry 9, in an old object. The newest object only says how far the shard is."""
    bucket = Bucket()
    for day in range(6):
        bucket.log(10 * day + 1, 10 * day + 10, 0, day=day)
    bucket.base(50, 50, shard=0, day=5)
    bucket.log(1, 9, node="n2")
    bucket.base(9, 9)
    bucket.log(10, 9, day=5)
    return bucket


def test_a_survivor_with_the_last_entry_of_an_idle_shard_needs_nothing_from_the_archive() -> None:
    """Also after a restart, when the replica does not know what is committed."""
    order = planned_from(idle(), 9)
    assert (order.origin, order.archived) == (Origin.SURVIVOR, None)


def test_older_objects_continue_the_survivor_of_an_idle_shard() -> None:
    order = planned_from(idle(), 7, commit_index=5)
    assert (order.origin, order.kept) == (Origin.SURVIVOR, (0, 9))
    assert [(each.first, each.last) for each in missing(idle(), order)] == [(7, 9)]


def test_a_survivor_that_knows_an_idle_shard_to_be_committed_needs_no_base_at_its_end() -> None:
    bucket = Bucket()
    bucket.base(5, 5)
    bucket.log(10, 9)
    order = planned_from(bucket, 9, commit_index=9)
    assert (order.origin, order.kept) == (Origin.SURVIVOR, (0, 9))
    assert (order.needs_loading, order.caution) == (False, "")
    assert "n3 can confirm only those up to 8" in planned_from(bucket, 9, commit_index=8).caution


def test_a_base_replaces_a_survivor_that_the_archived_entries_do_not_continue() -> None:
    bucket = Bucket()
    bucket.base(20, 20)
    bucket.log(21, 30)
    order = planned_from(bucket, 7, commit_index=7)
    assert (order.origin, order.kept) == (Origin.ARCHIVE, (0, 30))
    source = missing(bucket, order)
    assert (source.point, [(each.first, each.last) for each in source.entries]) == (20, [(21, 30)])


@pytest.mark.parametrize(("term", "origin"), [(1, Origin.SURVIVOR), (2, Origin.ARCHIVE)])
def test_the_plan_says_that_a_base_replaces_a_survivor_whose_last_entry_the_archive_lacks(term: int, origin: Origin) -> None:
    bucket = Bucket()
    bucket.base(20, 20)
    bucket.log(21, 30, term=term)
    order, is_replaced = planned_from(bucket, 24, commit_index=15), origin is Origin.ARCHIVE
    assert (order.origin, order.kept) == (origin, (0, 30))
    assert isinstance(missing(bucket, order), RestoreSource) == is_replaced
    assert ("the command history on n3 is deleted" in order.caution) == is_replaced


def test_the_plan_says_that_the_last_entries_of_a_survivor_may_be_uncommitted() -> None:
    assert planned_from(Bucket(), 9, commit_index=7).keeps_unconfirmed
    assert not planned_from(Bucket(), 9, commit_index=9).keeps_unconfirmed
    assert not planned_from(idle(), 7, commit_index=5).keeps_unconfirmed, "the archive confirms them"


def test_a_gap_between_the_survivor_and_the_archive_is_named() -> None:
    bucket = Bucket()
    bucket.log(21, 30)
    order = planned_from(bucket, 7, commit_index=7)
    assert (order.origin, order.kept) == (Origin.SURVIVOR, (0, 7))
    assert "the archive has entries up to 30" in order.caution


@pytest.mark.parametrize(("logged", "kept"), [(True, 12), (False, 10)])
def test_a_shard_without_a_survivor_continues_from_before_a_gap(logged: bool, kept: int) -> None:
    bucket = Bucket()
    bucket.base(10, 10)
    if logged:
        bucket.log(11, 12)
    bucket.log(21, 30)
    source = ArchiveSource(Archive(bucket, CLUSTER), {SHARD: 0})
    (order,) = plan_without_survivors({SHARD: 0}, source.histories)
    assert (order.origin, order.kept, source.missing(order).last) == (Origin.ARCHIVE, (0, kept), kept)
    assert "the archive has entries up to 30" in order.caution


def test_a_log_from_the_first_entry_is_no_source_for_the_range_of_a_neighbour() -> None:
    bucket, starts = Bucket(), {SHARD: 0, ShardId(2): HASH_SPACE // 2}
    bucket.log(1, 9)
    plan = plan_without_survivors(starts, ArchiveSource(Archive(bucket, CLUSTER), starts).histories)
    assert [each.origin for each in plan] == [Origin.ARCHIVE, Origin.NOTHING]


def test_entries_are_sent_in_batches() -> None:
    half = PORTION_BYTES // 2
    payloads = [b"", b"a" * half, b"b" * half, b"c", b"d" * 3 * half, b""]
    runs = {
        5: Run(LogIndex(5), Term(1), payloads),
        11: Run(LogIndex(11), Term(2), [b""]),
        12: Run(LogIndex(12), Term(2), [b"e"]),
    }
    archive: Any = SimpleNamespace(entries=lambda segment: [runs[segment]])
    sent = list(portions(archive, runs))  # type: ignore[arg-type]
    assert [(run.first_index, run.term, len(run.payloads)) for run in sent] == [
        (5, 1, 3),
        (8, 1, 1),
        (9, 1, 1),
        (10, 1, 1),
        (11, 2, 2),
    ]
    assert [payload for run in sent for payload in run.payloads] == [*payloads, b"", b"e"]
