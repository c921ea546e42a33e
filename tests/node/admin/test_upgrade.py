"""Tests for finalizing a cluster upgrade."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from cluster import __version__
from cluster.errors import InvalidRequest
from cluster.node.admin.node_calls import NodeAnswer
from cluster.node.admin.upgrade import finish_upgrade
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from tests.node.admin.simulated_service import Admin


@pytest.fixture
def context():
    """The context of n1 in an upgraded cluster. `remote` has the routers' releases for each other node that responds."""
    admin = Admin(protocol=PROTOCOL_VERSION_MIN)
    versions, routers = {"n2": PROTOCOL_VERSION_MAX}, {"r1+0a": PROTOCOL_VERSION_MAX}
    remote = {"n2": {"r2": __version__}}

    async def ask_node(operation, timeout_ms, node):
        if node not in remote:
            raise TimeoutError
        rows = [{"name": name, "version": release} for name, release in remote[node].items()]
        return SimpleNamespace(failure=None, payload=msgspec.msgpack.encode(NodeAnswer({"routers": rows})))

    return SimpleNamespace(
        core=admin.core,
        code=admin.context.code,
        nodes=lambda: [SimpleNamespace(node=name) for name in ("n1", "n2")],
        versions=lambda: versions,
        router_versions=lambda: routers,
        system_document=admin.context.system_document,
        ask_node=ask_node,
        remote=remote,
    )


OBSTACLES = {
    "older node": (lambda context: context.versions().update(n2=8), "older release is running on n2;"),
    "older router": (lambda context: context.router_versions().update({"r1+0a": 8}), "older release is running on r1;"),
    "older router of another node": (lambda context: context.remote["n2"].update(r3="0.8.0"), "is running on r3;"),
    "silent node": (lambda context: context.remote.clear(), "no response from n2;"),
    "disconnected node": (lambda context: context.versions().clear(), "no response from n2;"),
}


@pytest.mark.parametrize(("obstruct", "message"), OBSTACLES.values(), ids=OBSTACLES)
async def test_an_upgrade_is_finished_only_when_all_nodes_and_routers_are_known_to_be_upgraded(context, obstruct, message):
    obstruct(context)
    before = context.core.metadata.current
    with pytest.raises(InvalidRequest, match=message):
        await finish_upgrade(context, {"only_nodes": False})
    assert context.core.metadata.current == before


async def test_finishing_an_upgrade_again_succeeds_although_a_node_is_down(context):
    assert await finish_upgrade(context, {"only_nodes": False}) == {"changed": True}
    assert context.core.metadata.current.protocol == PROTOCOL_VERSION_MAX
    context.remote.clear()
    assert await finish_upgrade(context, {"only_nodes": False}) == {"changed": False}
