"""Tests for the commands with which a recovery adds unreported shards to the shard map."""

import msgspec
import pytest

from cluster.shard.map.map import Placement, ShardMap, Split, bootstrap, with_replicas
from cluster.shard.map.split import apply_split
from cluster.shard.recovery.plan import RecoveryPlan, ShardRecovery
from cluster.shard.recovery.surveys import ShardStart
from cluster.shard.system.program import SplitReport


@pytest.mark.parametrize("last_index", [0, 1, 40])
def test_the_map_places_an_unreported_shard_on_its_source_once_the_leader_has_reported(last_index):
    state, voter = bootstrap(["n1", "n2"], 1, 2).state, Placement(6_000_000, "n2")
    order = ShardRecovery(2, voter.node, voter.replica, 9, 1, last_index, last_index, (), ())
    plan = RecoveryPlan(("n1",), barred=True, removed=False, shards=(order,), dead=(), unreported=(ShardStart(2, 1_000),))
    (report,) = plan.split_reports(state)
    split = Split(shard=report["shard"], at=report["at"], child=report["child"])
    state = apply_split(state, split, report["configured"], tuple(report["replicas"]))
    assert ShardMap(with_replicas(state, 2, last_index + 1, (voter,))).get(2).replicas == (voter,)


@pytest.mark.parametrize("is_in_round", [False, True])
def test_an_unreported_shard_reaches_the_map_although_no_node_is_lost(is_in_round):
    state = bootstrap(["n1", "n2"], 1, 2).state
    voter = Placement(6_000_000, "n2")
    orders = (ShardRecovery(2, voter.node, voter.replica, 9, 1, 40, 40, (), ()),) if is_in_round else ()
    plan = RecoveryPlan((), barred=True, removed=False, shards=orders, unreported=(ShardStart(2, 1_000),))

    (fields,) = plan.split_reports(state)
    report = msgspec.json.decode(msgspec.json.encode(fields), type=SplitReport)
    assert report.replicas == ((voter,) if is_in_round else ShardMap(state).get(1).replicas)

    state = apply_split(state, Split(report.shard, report.at, report.child), report.configured, report.replicas)
    assert ShardMap(with_replicas(state, 2, 41, (voter,))).get(2).replicas == (voter,)
