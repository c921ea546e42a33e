"""Tests for finalizing a cluster upgrade without a deployment."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.node.admin.upgrade import finish_upgrade
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from tests.node.core.world import tallies


async def test_an_upgrade_is_finished_only_when_no_older_node_or_router_is_connected():
    _, client = tallies(nodes=1, shards=1)
    versions, routers = {"n2": 3}, {"r1+0a": 4, "r2+0b": PROTOCOL_VERSION_MAX}

    async def decide(channel, payload):
        return msgspec.json.decode(client.decide(channel, **payload).payload)

    context = SimpleNamespace(
        versions=lambda: versions, router_versions=lambda: routers, system_document=SimpleNamespace(decide=decide)
    )
    with pytest.raises(InvalidRequest, match="older release is running on n2"):
        await finish_upgrade(context, {})
    versions["n2"] = PROTOCOL_VERSION_MAX
    with pytest.raises(InvalidRequest, match="older release is running on r1;"):
        await finish_upgrade(context, {})
    assert client.node.core.metadata.semantics == 1
    del routers["r1+0a"]
    assert [await finish_upgrade(context, {}) for _ in range(2)] == [{"changed": True}, {"changed": False}]
    assert client.node.core.metadata.semantics == PROTOCOL_VERSION_MAX
