"""Tests that calls to a shard's leader follow hints, and say why an attempt has failed."""

import math

import pytest

from cluster.errors import NotLeader
from cluster.foundation.command_errors import START_NODES
from cluster.tools.rpc.calls import ClusterAccess, start_advice
from cluster.tools.rpc.leader import ShardLeader
from tests.tools.stub_nodes import StubNodes


@pytest.mark.parametrize(
    ("hint", "trouble", "next_node"),
    [
        ({}, "n1 does not lead shard 7, and no leader is known", "n2"),
        ({"leader": "n3"}, "n3 reportedly leads", "n3"),
        ({"leader": "n3", "leader_gateway_address": "n4"}, "n3 reportedly leads", "n3"),
        ({"leader": "n4", "leader_gateway_address": "n4"}, "n4 reportedly leads", "n4"),
    ],
)
async def test_a_hint_leads_to_a_known_route_or_else_to_its_address(hint, trouble, next_node):
    nodes = StubNodes("n1", "n2", "n3", "n4")
    for name, answers in nodes.answers.items():
        answers["TransferLeader"] = {"leader": name}
    nodes.answers["n1"]["TransferLeader"] = NotLeader("not the leader", **hint)
    leader = ShardLeader(7, {name: nodes.by_name[name] for name in ("n1", "n2", "n3")}, math.inf)
    assert await leader.attempt("TransferLeader") is None
    assert leader.trouble == trouble
    assert (await leader.attempt("TransferLeader")).leader == next_node


def test_the_advice_for_silent_nodes_is_that_of_their_cluster():
    class Local(ClusterAccess):
        start_advice = "moot up"

    assert start_advice(Local(["n1"], lambda principal: {}).routes) == "moot up"
    assert start_advice([]) == START_NODES
