"""Tests for the admin call that changes the replication factor. The `factor-*` episodes test that shards then reach it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.errors import ConsentRequired, InvalidRequest, TooFewNodes
from cluster.gossip.messages import State
from cluster.node.admin.shards.replication import is_awaiting_hosts, prepare_factor
from cluster.shard.map.nodes import MembershipState
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.shard.system.node_commands import MAP, place
from tests.shard.system.system_commands import code, fresh, run


class Node:
    """A node of a cluster with one node for each letter of `hosts`. It learns of changes only when it waits for them."""

    def __init__(self, hosts, factor, dead=()):
        self.program, self.instance = fresh()
        listed = [place(f"n{number}") | {"host_label": host} for number, host in enumerate(hosts, 1)]
        self.commit("", shard_map=code(MAP.encode()), nodes=listed, replication_factor=factor)
        self.current = self.instance.metadata
        states = [
            SimpleNamespace(node=each["node"], state=State.DEAD if each["node"] in dead else State.ALIVE) for each in listed
        ]
        self.context = SimpleNamespace(core=SimpleNamespace(metadata=self), system_document=self, nodes=lambda: states)
        self.context.cluster_id = "cluster"

    @property
    def factor(self):
        return self.instance.metadata.placement.replication_factor

    def commit(self, channel, **payload):
        run(self.program, self.instance, channel, **payload)

    async def catch_up(self):
        self.current = self.instance.metadata

    async def decide(self, channel, payload):
        before = self.instance.metadata
        self.commit(channel, **payload)
        await self.catch_up()
        return {"changed": self.current is not before}

    async def prepare(self, factor):
        return await prepare_factor(self.context, {"replication_factor": factor})

    async def replicate(self, factor, consent=""):
        return await (await self.prepare(factor)).run(consent)


async def test_the_factor_is_raised_once_and_a_repeat_needs_no_nodes():
    node = Node("abc", 1)
    assert await node.replicate(3) == {"replication_factor": 3, "previous": 1, "changed": True}
    node.context.nodes = list
    assert await node.replicate(3) == {"replication_factor": 3, "previous": 3, "changed": False}
    assert node.factor == 3


async def test_the_factor_is_lowered_only_with_consent_to_that_change(monkeypatch):
    monkeypatch.setattr(ClusterMetadata, "log_version", 9)
    node = Node("abcde", 1)
    node.commit("placement", replication_factor=5)
    with pytest.raises(ConsentRequired, match="keeps 3 of its 5 replicas, so it tolerates the failure of 1 node instead of 2"):
        await node.replicate(3)
    digest = (await node.prepare(3)).plan.digest
    with pytest.raises(ConsentRequired, match="loses its data"):
        await node.replicate(1, digest)
    assert node.factor == 5
    assert [(await node.replicate(3, digest))["changed"] for _ in range(2)] == [True, False]
    assert node.factor == 3


async def test_the_factor_is_not_lowered_while_nodes_of_the_previous_release_may_run(monkeypatch):
    monkeypatch.setattr(ClusterMetadata, "log_version", 8)
    with pytest.raises(InvalidRequest, match="finish-upgrade"):
        await Node("abc", 3).prepare(1)


@pytest.mark.parametrize(("log_version", "factor"), [(8, 3), (9, 5)])
async def test_a_concurrent_request_cannot_lower_the_factor_once_the_upgrade_is_finished(monkeypatch, log_version, factor):
    async def commit_late(channel, payload):
        node.commit("placement", replication_factor=5)
        node.commit(channel, **payload)
        return {"changed": True}

    monkeypatch.setattr(ClusterMetadata, "log_version", log_version)
    node = Node("abcde", 1)
    node.decide = commit_late
    await node.replicate(3)
    assert node.factor == factor


@pytest.mark.parametrize("factor", [0, 2, 4, 9])
async def test_an_illegal_factor_is_rejected(factor):
    node = Node("abcdefg", 1)
    with pytest.raises(InvalidRequest, match=f"one of 1, 3, 5, 7, not {factor}"):
        await node.replicate(factor)
    assert node.factor == 1


async def test_only_nodes_that_are_active_and_alive_count():
    node = Node("abcdef", 3, dead=["n2"])
    node.commit("node", do="standing", node="n6", standing=MembershipState.DRAINING)
    with pytest.raises(TooFewNodes, match="has 4 active nodes; n2 is not alive; n6 is draining"):
        await node.replicate(5)
    assert node.factor == 3


@pytest.mark.parametrize(
    ("hosts", "dead", "awaits"), [("aaa", [], False), ("aaab", [], False), ("aaab", ["n4"], True), ("aabc", ["n4"], False)]
)
def test_only_a_cluster_that_is_reduced_to_one_host_awaits_another(hosts, dead, awaits):
    assert is_awaiting_hosts(Node(hosts, 3, dead).context) == awaits
