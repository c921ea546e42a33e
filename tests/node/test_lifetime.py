"""Tests that a node or router leaves nothing running once it has stopped, and that a fatal error ends it."""

import asyncio
import gc
import os
import socket
import threading
from unittest.mock import MagicMock, Mock

import pytest

from cluster.errors import ClusterError, IdentityFenced
from cluster.foundation.config import load
from cluster.ids import NodeId
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.issuer_keys import KeyRefresher
from cluster.node.loop import monotonic_ms
from cluster.node.membership.data_directory import check_not_fenced
from cluster.node.monitoring.handler_failures import HandlerFailures
from cluster.node.node import Node
from cluster.node.router.node import RouterNode
from cluster.node.router_failures import FailureRelay
from cluster.node.watchdogs.power_loss import PowerLossDetector
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stuck_reads import StuckReads
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import comes, configured, secrets_of
from tests.node.routers import ROUTER


def create_node(folder, init="on"):
    return Node(configured(folder, "n1", choose_ports(1, 3)[0], init=init, shard_count=1))


def open_files(folder):
    paths = [os.path.realpath(f"/dev/fd/{name}") for name in os.listdir("/dev/fd")]
    return [path for path in paths if path.startswith(str(folder))]


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def record_stops(monkeypatch, **methods):
    """Return the set that collects the names of these methods when they run. Their effects are invisible from outside."""
    stopped = set()

    def record(name, owner, method):
        original = getattr(owner, method)
        monkeypatch.setattr(owner, method, lambda part: (stopped.add(name), original(part))[1])

    for name, (owner, method) in methods.items():
        record(name, owner, method)
    return stopped


def elect(node, monkeypatch):
    """Start the first election now, rather than after a timeout."""
    with monkeypatch.context() as patch:
        patch.setattr(node.core, "peers", ())
        node.core.campaign_if_alone(monotonic_ms())
    node.loop.wake()


@pytest.fixture
async def member(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.node.node.BOOTSTRAP_RETRY_MS", 2)
    monkeypatch.setattr("cluster.node.router.node.WARM_UP_POLL_S", 0.002)
    node = create_node(tmp_path)
    await node.start()
    yield node
    await node.stop()


@pytest.fixture
async def router(member, monkeypatch):
    elect(member, monkeypatch)
    await comes(lambda: bool(member.core.metadata.current.nodes))
    client, peer = choose_ports(1, 2)[0]
    settings = {"join": f"127.0.0.1:{member.config.peer_port}", "client_port": client, "peer_port": peer}
    made = RouterNode(load(None, {}, ROUTER | settings))
    yield made
    await made.stop()


async def test_a_stopped_node_has_released_its_files_ports_and_tasks_and_is_marked_clean(tmp_path, monkeypatch):
    stopped = record_stops(monkeypatch, clean=(PowerLossDetector, "record_shutdown"), guard=(RunawayGuard, "uninstall"))
    tasks = asyncio.all_tasks()
    threads = set(threading.enumerate())
    node = create_node(tmp_path)
    await node.start()
    assert open_files(tmp_path)

    await node.stop()
    await node.wait()
    assert (stopped, open_files(tmp_path), gc.isenabled()) == ({"clean", "guard"}, [], True)
    assert is_free(node.config.client_port)
    assert is_free(node.config.peer_port)
    assert [task for task in asyncio.all_tasks() - tasks if not task.cancelling()] == []
    await comes(lambda: all(each.name.startswith("asyncio_") for each in set(threading.enumerate()) - threads))


async def test_a_secure_node_names_its_authority_and_stops_fetching_keys_when_it_stops(tmp_path, monkeypatch):
    stopped = record_stops(monkeypatch, keys=(KeyRefresher, "stop"))
    node = create_node(tmp_path, init="secure")
    await node.start()
    admin = secrets_of(node).admin
    await node.stop()
    assert (admin.client_authority, admin.site_roots()) == (secrets_of(node).proof.authority_pem, "")
    assert stopped == {"keys"}


async def test_a_node_periodically_removes_the_traces_of_erased_data(tmp_path, monkeypatch):
    removed = set()
    monkeypatch.setattr("cluster.node.node.FLUSH_EVERY_S", 0.001)
    monkeypatch.setattr(StuckReads, "wipe_page", lambda reads: removed.add("last read"))
    monkeypatch.setattr(HandlerFailures, "expire", lambda failures, now_ms: removed.add("tracebacks"))
    node = create_node(tmp_path)
    await node.start()
    try:
        await asyncio.wait_for(comes(lambda: removed == {"last read", "tracebacks"}), 10)
    finally:
        await node.stop()


async def test_a_node_ends_once_another_process_has_taken_its_place(member):
    member.on_replaced(NodeId("n2"))
    with pytest.raises(ClusterError, match="n1"):
        await asyncio.wait_for(member.wait(), 10)


async def test_a_node_that_finds_a_rival_cluster_ends_and_cannot_start_again(member, tmp_path):
    member.network.split_brain._stop("another cluster has this node")
    with pytest.raises(IdentityFenced):
        await asyncio.wait_for(member.wait(), 10)
    with pytest.raises(IdentityFenced, match="another cluster has this node"):
        check_not_fenced(tmp_path)


async def test_a_node_compares_shard_maps_when_a_peer_with_other_settings_connects(member, monkeypatch):
    compared = []
    monkeypatch.setattr(type(member.network.map_check), "find_conflicts", lambda check: compared.append(peer))
    monkeypatch.setattr(type(member.transport), "differences", {"n3": "shard_count"})
    monkeypatch.setattr(type(member.loop), "on_connected", lambda *args: None)
    for peer in ("n2", "n3"):
        member.on_connected(NodeId(peer), 1)
    assert compared == ["n3"]


async def test_a_node_compares_shard_maps_when_its_metadata_changes(member, monkeypatch):
    compared = asyncio.Event()
    monkeypatch.setattr(type(member.network.map_check), "find_conflicts", lambda check: compared.set())
    elect(member, monkeypatch)
    await asyncio.wait_for(compared.wait(), 10)
    assert member.core.metadata.current.version > 0


async def test_a_node_stops_its_span_export_even_if_it_fails_to_start(tmp_path, monkeypatch):
    export = Mock()
    monkeypatch.setattr("cluster.node.node.build_span_export", lambda config: export)
    monkeypatch.setattr("cluster.node.node.check_addresses", Mock(side_effect=OSError("the port is taken")))
    with pytest.raises(OSError, match="the port is taken"):
        await create_node(tmp_path).start()
    export.stop.assert_called_once()


async def test_a_stopped_router_has_released_its_ports_and_tasks(member, router, monkeypatch):
    stopped = record_stops(monkeypatch, analysis=(CodeAnalysis, "stop"), collector=(type(member.loop.collector), "stop"))
    export = Mock()
    tracing = MagicMock()
    monkeypatch.setattr("cluster.node.router.node.build_span_export", lambda config: export)
    monkeypatch.setattr("cluster.node.router.node.build_tracing", lambda *args: tracing)
    relays = []

    async def relay(*args):
        relays.append(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(FailureRelay, "run", relay)
    await router.start()
    await comes(lambda: bool(relays))
    await router.stop()
    await router.wait()
    assert is_free(router.config.client_port)
    assert is_free(router.config.peer_port)
    assert all(task.cancelling() for task in relays)
    assert stopped == {"analysis", "collector"}
    assert (export.stop.call_count, tracing.stop.call_count) == (1, 1)


async def test_a_router_ends_with_the_first_error_of_its_background_tasks(router, monkeypatch):
    async def fail(*args):
        raise KeyError("a bug")

    monkeypatch.setattr(FailureRelay, "run", fail)
    await router.start()
    with pytest.raises(KeyError, match="a bug"):
        await asyncio.wait_for(router.wait(), 10)

    router._fail(ValueError("a consequence"))
    with pytest.raises(KeyError, match="a bug"):
        await router.wait()
