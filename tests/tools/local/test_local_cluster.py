"""Tests for a local cluster's directory and checks. No node is started, and no port is bound."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from cluster.errors import MemberRequired, Unavailable
from cluster.tools.local import local_cluster, ports, routers
from cluster.tools.local.local_cluster import AddressTaken, LocalCluster
from tests.tools.stub_nodes import StubNodes


@pytest.fixture(autouse=True)
def _free_ports(monkeypatch):
    monkeypatch.setattr(ports, "is_free", lambda *_: True)


@pytest.mark.parametrize("secure", [False, True])
def test_a_cluster_is_secure_on_request(tmp_path, secure):
    LocalCluster.create(tmp_path / "local", 1, shards=1, near=7000, secure=secure)
    assert LocalCluster.open(tmp_path / "local").secure is secure


@pytest.mark.parametrize(("runs", "is_lost"), [(True, False), (True, True), (False, False)])
def test_a_bound_port_is_taken_unless_the_running_node_listens_on_it(tmp_path, monkeypatch, runs, is_lost):
    local = LocalCluster.create(tmp_path / "local", 1, shards=1, near=7000)
    monkeypatch.setattr(local, "process", lambda node: object() if runs else None)
    monkeypatch.setattr(local_cluster, "is_free", lambda *_: False)
    monkeypatch.setattr(local_cluster, "holder_of", lambda *_: None)
    monkeypatch.setattr(local_cluster, "is_lost", lambda *_: is_lost)
    with nullcontext() if runs and not is_lost else pytest.raises(AddressTaken, match="7000"):
        local.check_listeners(*local.nodes)


async def test_a_router_serves_once_it_refers_admin_calls_to_members(monkeypatch):
    answers = [MemberRequired("ask a member"), Unavailable("starting")]
    nodes = StubNodes("r1", ListNodes=lambda request: answers.pop())
    monkeypatch.setattr(routers, "POLL_S", 0)
    monkeypatch.setattr(routers, "access_to_local", lambda local: nodes.access)
    await routers.wait_for_router(SimpleNamespace(process=lambda router: object()), SimpleNamespace(address="r1"), 60)
    assert answers == []
