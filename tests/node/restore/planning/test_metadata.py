"""Tests for the metadata of a restored cluster: that of the old cluster, adapted to one node and the restored shards."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.foundation.access import Access, Authority, Grant, Invitation, NodeAccess, Role
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.forks import forks_by_shard
from cluster.node.restore.catalog.source import LogSegment, RestoreSource
from cluster.node.restore.planning.metadata import restored_isolations, restored_metadata
from cluster.raft.lineage import Lineage
from cluster.shard.map.map import MapState, Placement, bootstrap
from cluster.shard.map.nodes import MembershipState, PlacementSettings, RegisteredNode
from cluster.shard.map.recoveries import RecoveredShard, Recovery
from cluster.shard.model.cluster_metadata import ClusterMetadata, IsolatedCommand

NODES = [NodeId(name) for name in ("n1", "n2", "n3")]


def node(name: NodeId, standing: MembershipState = MembershipState.ACTIVE) -> RegisteredNode:
    return RegisteredNode(name, standing, name.encode() * 8, "10.0.0.1", 7401, 7402, 7400)


def segment(first: int, last: int, shard: int) -> LogSegment:
    return LogSegment(LogIndex(first), LogIndex(last), "log/x", ShardId(shard), 0)


def source(last: int, *entries: LogSegment) -> RestoreSource:
    return RestoreSource(None, list(entries), Lineage(), LogIndex(last))


SOURCES = {
    ShardId(0): source(9),
    ShardId(1): source(50, segment(1, 50, 1)),
    ShardId(2): source(40, segment(1, 30, 1), segment(31, 40, 2)),
}


def decided(before: ClusterMetadata, shard_map: MapState) -> ClusterMetadata:
    return restored_metadata(before, shard_map, SOURCES, node(NodeId("n1")), "00ff", 1_000, has_files=False)


def test_a_restore_puts_every_shard_on_one_node_and_resets_placement() -> None:
    shard_map = bootstrap(NODES, 2, 3).state
    settings = PlacementSettings(frozen=True, replication_factor=5, maintenance="n2", maintenance_until_ms=1 << 60)
    nodes = (node(NODES[0], MembershipState.REMOVED), node(NODES[1]), node(NODES[2], MembershipState.DRAINING))
    after = decided(ClusterMetadata(7, shard_map, nodes=nodes, placement=settings), shard_map)
    assert after.nodes == (node(NodeId("n1")),), "under the name of a node that was removed"
    assert after.placement == PlacementSettings(replication_factor=5)
    assert after.shard_map is not None
    assert [(each.replicas, each.configured) for each in after.shard_map.shards] == [
        ((Placement(ReplicaId(1), NodeId("n1")),), last + 1) for last in (9, 50, 40)
    ]
    assert after.version > 7


def test_users_keep_their_roles_and_old_nodes_lose_their_keys() -> None:
    access = Access(
        (NodeAccess(NODES[0], b"k" * 32),),
        (Authority("staff", "n1@node", 1),),
        (Grant("alice@staff", Role.OPERATOR),),
        (Invitation(b"s" * 32, 1 << 60, "n1@node"),),
    )
    shard_map = bootstrap(NODES, 2, 3).state
    after = decided(ClusterMetadata(7, shard_map, access=access), shard_map).access
    assert after == Access((), access.authorities, access.grants)


def isolating(*places: tuple[int, int], recovered_at: int = 0) -> ClusterMetadata:
    """Metadata that isolates commands by shard and index, optionally after a recovery of shard 1."""
    row = RecoveredShard(ShardId(1), NODES[0], ReplicaId(1), LogIndex(recovered_at), LogIndex(recovered_at))
    isolated = tuple([IsolatedCommand(shard, index, 0, "it ended nodes", "alice") for shard, index in places])
    return ClusterMetadata(isolated=isolated, recoveries=(Recovery(1, "", "", (), (row,)),) if recovered_at else ())


def isolated(then: ClusterMetadata, newest: ClusterMetadata | None = None) -> set[tuple[int, int]]:
    catalog = Catalog()
    catalog.timelines.add(ShardId(1), Lineage())
    return {(each.shard, each.index) for each in restored_isolations(catalog, SOURCES, then, newest)}


def test_an_isolated_command_stays_isolated_in_every_log_that_has_it() -> None:
    """Shard 2 begins with the entries of shard 1, from which it was split off."""
    assert isolated(isolating((1, 20), (1, 35), (1, 51))) == {(1, 20), (1, 35), (2, 20)}


def test_an_isolation_does_not_pass_to_another_log_with_the_same_shard_id() -> None:
    assert isolated(isolating((2, 20), (2, 35), (3, 45))) == {(2, 35)}


def test_an_isolation_applies_only_in_its_own_timeline() -> None:
    assert isolated(isolating((1, 42)), isolating((1, 35), (1, 45), recovered_at=40)) == {(1, 35), (1, 42)}


@pytest.mark.parametrize(
    ("ends", "timelines", "forks"),
    [
        pytest.param([40], [(44, 1000)], [44], id="padded"),
        pytest.param([40], [(44, 1)], [44], id="numbered consecutively"),
        pytest.param([40, 40], [(44, 1000)], [44, 44], id="recorded twice"),
        pytest.param([40], [(41, 990), (44, 1000)], [41], id="not padded"),
        pytest.param([40], [(44, 2000)], [41], id="a later recovery"),
        pytest.param([42, 40], [(44, 990)], [44, 41], id="an earlier recovery"),
    ],
)
def test_a_recovery_is_matched_with_its_own_fork(ends: list[int], timelines: list[tuple[int, int]], forks: list[int]) -> None:
    archived = Catalog().timelines
    for fork, number in timelines:
        archived.add(ShardId(1), Lineage().with_fork(LogIndex(fork), number))
    recoveries = [replace(isolating(recovered_at=end).recoveries[0], at_ms=1_000_000) for end in ends]
    assert forks_by_shard(archived, recoveries) == {1: forks}
