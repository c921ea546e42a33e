"""Tests for finalizing a cluster upgrade without a deployment."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.node.admin.upgrade import finish_upgrade
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from tests.node.core.world import tallies


async def test_an_upgrade_is_finished_only_when_no_older_node_is_connected():
    _, client = tallies(nodes=1, shards=1)
    versions = {"n2": 3}

    async def decide(channel, payload):
        return msgspec.json.decode(client.decide(channel, **payload).payload)

    context = SimpleNamespace(versions=lambda: versions, system_document=SimpleNamespace(decide=decide))
    with pytest.raises(InvalidRequest, match="older release is running on n2"):
        await finish_upgrade(context, {})
    assert client.node.core.metadata.semantics == 1
    versions["n2"] = PROTOCOL_VERSION_MAX
    assert [await finish_upgrade(context, {}) for _ in range(2)] == [{"changed": True}, {"changed": False}]
    assert client.node.core.metadata.semantics == 5
