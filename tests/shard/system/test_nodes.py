"""Tests for nodes and placement settings in the system document."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from cluster.documents.runtime import Code
from cluster.errors import InvalidName, InvalidPayload, RejectedError
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.system.program import SystemInstance
from tests.shard.system.node_commands import MAP, begun, place
from tests.shard.system.system_commands import SYSTEM, code, fresh, run


def standing(instance: SystemInstance, name: str) -> MembershipState:
    return registry.get(instance.metadata.nodes, name).standing


def test_initial_nodes_are_registered_from_the_start() -> None:
    program, instance = begun()
    assert [each.node for each in instance.metadata.nodes] == ["n1", "n2", "n3"]
    assert instance.metadata.members_epoch == 1
    assert program.load(SYSTEM, instance.dump()).metadata == instance.metadata


def test_a_cluster_can_begin_without_a_list() -> None:
    program, instance = fresh()
    assert run(program, instance, "", shard_map=code(MAP.encode())) is Code.OK
    assert instance.metadata.nodes == ()


def test_a_repeated_join_changes_neither_version_nor_epoch() -> None:
    program, instance = begun()
    run(program, instance, "node", **place("n4", "ab" * 16))
    before = instance.metadata
    assert run(program, instance, "node", **place("n4", "ab" * 16)) is Code.OK
    assert instance.metadata is before
    assert (before.version, before.members_epoch) == (2, 2)


def test_two_nodes_that_join_under_one_name_are_distinguished() -> None:
    program, instance = begun()
    assert run(program, instance, "node", **place("n4", "ab" * 16)) is Code.OK
    before = instance.dump()
    assert run(program, instance, "node", **place("n4", "cd" * 16)) is Code.REFUSED
    assert instance.dump() == before


def test_a_state_change_is_a_compare_and_set_on_the_membership_epoch() -> None:
    program, instance = begun()
    epoch = instance.metadata.members_epoch
    change: dict[str, Any] = {"do": "standing", "node": "n2", "standing": MembershipState.DRAINING}
    assert run(program, instance, "node", **change, expected=epoch) is Code.OK
    assert run(program, instance, "node", **{**change, "node": "n3"}, expected=epoch) is Code.REFUSED
    assert (standing(instance, "n2"), standing(instance, "n3")) == (MembershipState.DRAINING, MembershipState.ACTIVE)


def test_a_node_that_the_map_names_is_not_removed() -> None:
    program, instance = begun()
    run(program, instance, "node", do="standing", node="n3", standing=MembershipState.DECOMMISSIONING)
    assert run(program, instance, "node", do="standing", node="n3", standing=MembershipState.REMOVED) is Code.REFUSED
    for shard in MAP.shards:
        replicas = [(place.replica, place.node) for place in shard.replicas if place.node != "n3"]
        run(program, instance, "place", shard=shard.shard, configured=5, replicas=replicas)
    assert run(program, instance, "node", do="standing", node="n3", standing=MembershipState.REMOVED) is Code.OK
    assert standing(instance, "n3") is MembershipState.REMOVED


def test_settings_of_placement_change_one_by_one() -> None:
    program, instance = begun()
    run(program, instance, "placement", frozen=True)
    run(program, instance, "placement", frozen_shards=[2, 1, 2])
    run(program, instance, "placement", maintenance="n2", maintenance_until_ms=99)
    assert instance.metadata.placement == PlacementSettings(True, (1, 2), 3, "n2", 99)  # type: ignore[arg-type]
    version = instance.metadata.version
    assert run(program, instance, "placement", frozen=True) is Code.OK
    assert instance.metadata.version == version


def test_only_one_node_at_a_time_is_under_maintenance() -> None:
    """The log's time is 5 ms in these tests."""
    program, instance = begun()

    def taken(node: str, until_ms: int) -> bool:
        return run(program, instance, "placement", maintenance=node, maintenance_until_ms=until_ms) is Code.OK

    assert taken("n2", 99)
    before = instance.dump()
    assert not taken("n3", 99)
    assert not taken("n3", 0), "nobody ends the maintenance of another node"
    assert instance.dump() == before
    assert taken("n2", 200), "it may last longer"
    assert taken("n2", 0)
    assert taken("n3", 4), "which is over at once"
    assert taken("n1", 99)
    assert instance.metadata.placement.maintenance_holder(5) == "n1"


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        (place("n4"), InvalidPayload),
        (place("n4", "xy" * 16), InvalidPayload),
        (place("N 4", "ab" * 16), InvalidName),
        ({**place("n4", "ab" * 16), "peer_port": 0}, InvalidPayload),
        ({"do": "leave", "node": "n4"}, InvalidPayload),
        ({"do": "standing", "node": "n4", "standing": 9}, InvalidPayload),
    ],
)
def test_an_invalid_node_is_refused_before_the_log(fields: dict[str, Any], error: type[RejectedError]) -> None:
    program, _ = begun()
    with pytest.raises(error):
        program.check("node", msgspec.json.encode(fields))
