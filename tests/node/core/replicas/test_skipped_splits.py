"""Tests for replicas that skip a split by installing a snapshot before the split is reported."""

from __future__ import annotations

import pytest

from cluster.errors import StaleConfiguration
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD
from cluster.shard.messages.ready import InviteItem, MetadataReply, RaftItem, SnapshotOpening
from cluster.shard.recovery.plan import Origin
from cluster.shard.recovery.planner import SHARD_IDS_SKIPPED
from cluster.shard.split import is_unconfirmed
from tests.node.core.recoveries import planned, recover, recovered_epoch
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, LEAVES, PARENT, STAYS, split_at_one_node
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, failure_of, tallies

pytestmark = pytest.mark.slow


def damage(node: SimulatedNode) -> None:
    node.core.replicas[PARENT].found_unreadable("a record is rotten", node.core._turn)


def has_skipped(node: SimulatedNode) -> bool:
    """The replica is missing for a moment, while its node copies it to a reserve."""
    return PARENT in node.core.replicas and node.core.replicas[PARENT].cache.interval[1] == AT


def skip(world: World, leader: SimulatedNode, late: SimulatedNode, *, damaged: bool = False) -> None:
    """A voter comes back, and gets the old shard by snapshot. The state of the new one is slow to come."""
    late.boot()
    late.ignore(InviteItem, lambda item: leader.up)
    if damaged:
        damage(late)
    world.run_until(lambda: has_skipped(late))
    for _ in range(3):
        world.client(leader.name).result(Kind.SEND, STAYS, "add", {"amount": 1})


@pytest.mark.parametrize("damaged", [False, True])
def test_a_new_shard_outlives_two_of_five_voters(damaged: bool) -> None:
    """The last voter with the split entry must not skip it by a snapshot from the next leader."""
    world, _ = tallies(*KEYS, nodes=5, replication_factor=5, shards=1, compaction=SHORT_LOGS)
    leader = world.leader(STAYS)
    acking, slow, late, successor = world.others(leader)
    client = world.client(leader.name)
    for node in (late, successor):
        node.crash()
    for _ in range(30):
        client.result(Kind.SEND, LEAVES, "add", {"amount": 1})
    written = client.result(Kind.READ, LEAVES)
    for node in (acking, slow):
        node.core.replica_set.splits._copy = lambda shard, now_ms: None  # type: ignore[method-assign]
    world.tell_system_at(leader.name, "split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: CHILD in leader.core.replicas)
    skip(world, leader, late)
    acking.crash(lose_unsynced=False)
    client.result(Kind.SEND, STAYS, "add", {"amount": 1})
    skip(world, leader, successor, damaged=damaged)
    late.crash(lose_unsynced=False)
    client.result(Kind.SEND, STAYS, "add", {"amount": 1})
    assert world.holders(CHILD) == [leader]
    for node in (leader, slow):
        node.crash()
    for node in (acking, late):
        node.boot()
    acking.core.replica_set.splits._copy = lambda shard, now_ms: None  # type: ignore[method-assign]
    world.run_until(lambda: acking.core.replicas[PARENT].raft.commit_index >= successor.core.replicas[PARENT].applied)
    del acking.core.replica_set.splits._copy
    world.run_until(lambda: world.holders(CHILD), 5_000)
    assert world.client(acking.name).result(Kind.READ, LEAVES) == written


def test_a_damaged_voter_is_repaired_before_the_split_is_reported() -> None:
    """It takes no snapshot that is older than what it has applied."""
    world, _ = tallies(*KEYS, nodes=3, shards=1, compaction=SHORT_LOGS)
    leader = world.leader(STAYS)
    late, acking = world.others(leader)
    late.crash()
    split_at_one_node(world, leader, acking)
    skip(world, leader, late)
    replica = late.core.replicas[PARENT]
    begins = replica.raft.snapshot.index
    damage(late)
    world.run_until(lambda: not replica.health.damaged, 5_000)
    assert is_unconfirmed(replica)
    assert replica.raft.snapshot.index == begins


def bereft_behind_a_split(*, planned_there: bool = True, reserve: bool = False) -> tuple[World, SimulatedNode, list[str]]:
    """The survivor has skipped a split, and the nodes that could have the new shard are lost. Also returns these.

    reserve: whether it keeps the reserve from before the snapshot. A snapshot on release 0.3 leaves none.
    """
    world, _ = tallies(*KEYS, nodes=3, shards=1, compaction=SHORT_LOGS, registry=True)
    leader = world.leader(STAYS)
    late, acking = world.others(leader)
    late.crash()
    split_at_one_node(world, leader, acking)
    late.boot()
    late.ignore(InviteItem, lambda item: leader.up)
    if planned_there:
        world.run_until(lambda: late.core.metadata.current.shard_map.splits)
    else:
        late.ignore(MetadataReply, lambda item: leader.up)
        for kind in (SnapshotOpening, RaftItem):
            late.ignore(kind, lambda item: leader.up and item.shard == SYSTEM_SHARD)
    world.run_until(lambda: has_skipped(late))
    if not reserve:
        late.core.replica_set.custody.give_up(PARENT)
    leader.crash()
    world.run(2_000)
    assert bool(late.core.metadata.current.shard_map.splits) == planned_there
    return world, late, [leader.name, acking.name]


@pytest.mark.parametrize("planned_there", [True, False])
def test_a_recovery_names_the_shard_that_its_survivor_has_skipped(planned_there: bool) -> None:
    world, _, lost = bereft_behind_a_split(planned_there=planned_there)
    assert planned(world, *lost).dead == (CHILD if planned_there else len(lost) * SHARD_IDS_SKIPPED,)


@pytest.mark.parametrize("planned_there", [True, False])
def test_a_skipped_shard_is_recovered_from_the_retired_copy_of_its_parent(planned_there: bool) -> None:
    world, survivor, lost = bereft_behind_a_split(planned_there=planned_there, reserve=True)
    assert recover(world, *lost).shards[-1].origin is Origin.RESERVE
    assert world.client(survivor.name).insist(Kind.READ, LEAVES).payload == b'{"numbers":[0]}'


def test_a_shard_that_has_skipped_a_split_can_be_recovered_alone() -> None:
    world, _, lost = bereft_behind_a_split()
    plan = planned(world, *lost, only=frozenset({SYSTEM_SHARD, PARENT}))
    assert [(each.shard, each.origin) for each in plan.shards[1:]] == [(PARENT, Origin.SURVIVOR), (CHILD, Origin.NOTHING)]
    assert plan.dead == (CHILD,)


@pytest.mark.parametrize("planned_there", [True, False])
def test_log_truncation_resumes_when_a_new_shard_is_abandoned(planned_there: bool) -> None:
    """No replica is left to report the split."""
    world, survivor, lost = bereft_behind_a_split(planned_there=planned_there)
    recover(world, *lost)
    replica = survivor.core.replicas[PARENT]
    recovered = replica.applied
    for _ in range(30):
        world.client(survivor.name).result(Kind.SEND, STAYS, "add", {"amount": 1})
    assert replica.raft.snapshot.index > recovered
    assert not survivor.core.metadata.current.shard_map.splits
    again = planned(world, *lost)
    assert (again.done, again.dead) == (True, ())
    client = world.client(survivor.name)
    assert failure_of(client.insist(Kind.READ, LEAVES)).reason == "UNKNOWN_DOCUMENT"
    assert client.insist(Kind.CREATE, LEAVES).epoch == recovered_epoch(world, LEAVES)


def test_a_new_shard_that_a_survivor_has_or_will_create_is_not_dead() -> None:
    world, _ = tallies(*KEYS, nodes=3, shards=1, compaction=SHORT_LOGS, registry=True)
    leader = world.leader(STAYS)
    late, acking = world.others(leader)
    late.crash()
    split_at_one_node(world, leader, acking)
    skip(world, leader, late)
    world.run(2_000)
    assert planned(world, acking.name).dead == ()
    leader.crash()
    acking.boot()
    acking.core.replica_set.splits._copy = lambda shard, now_ms: None  # type: ignore[method-assign]
    world.run(2_000)
    with pytest.raises(StaleConfiguration, match=f"repeat this command when {acking.name} has caught up"):
        planned(world, leader.name)
