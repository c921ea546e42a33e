"""Tests for what a node reports about the replicas of shards that it does not hold."""

from types import SimpleNamespace

import pytest

from cluster.node.admin.drain import change_standing
from cluster.node.admin.shards.listing import where
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from tests.node.core.lone_node import LoneNode


async def test_a_node_without_a_replica_lists_the_voters_of_the_map_and_marks_the_leader():
    context = SimpleNamespace(core=LoneNode(shards=1).core, gateway_address=str)
    shard = (await where(context, {"document": {"space": "tally", "key": "a"}}))["shard"]
    roles = {each["node_id"]: each["role"] for each in shard["replicas"]}
    assert roles == {"n1": "REPLICA_ROLE_LEADER", "n2": "REPLICA_ROLE_VOTER", "n3": "REPLICA_ROLE_VOTER"}


@pytest.mark.parametrize(("name", "held", "led"), [("n1", [0, 1, 2], [1]), ("n4", [], [])])
async def test_a_leaving_node_is_shown_with_the_shards_that_it_still_holds_and_leads(name, held, led):
    node = LoneNode()
    leaving = RegisteredNode(name, MembershipState.DECOMMISSIONING, b"", name, 1, 2, 3)
    node.revise(nodes=(leaving,))
    request = {"node_id": name, "host": "", "standing": "NODE_STANDING_DRAINING", "dry_run": False}
    answer = await change_standing(node.core, [], SimpleNamespace(registered_node=lambda name: leaving), request)
    assert (answer["shards_held"], answer["shards_led"]) == (held, led)
