"""Tests that a node or router leaves nothing running once it has stopped, and that a fatal error ends it."""

import asyncio
import gc
import os
import socket
import threading
from contextlib import asynccontextmanager

import pytest

from cluster.errors import ClusterError, IdentityFenced, NodeRemoved
from cluster.foundation.config import load
from cluster.ids import NodeId
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.issuer_keys import KeyRefresher
from cluster.node.loop import monotonic_ms
from cluster.node.membership import map_check
from cluster.node.membership.data_directory import check_not_fenced
from cluster.node.monitoring.handler_failures import HandlerFailures
from cluster.node.node import Node, log_fatal
from cluster.node.router.node import RouterNode
from cluster.node.router_failures import FailureRelay
from cluster.node.telemetry.tracing import Tracing
from cluster.node.watchdogs.power_loss import PowerLossDetector
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stuck_reads import StuckReads
from cluster.tools.local.ports import choose_ports
from tests.listening import TIMEOUT_S, listening
from tests.node.membership.founding import comes, configured, prepared, secrets_of
from tests.node.routers import ROUTER


def create_node(folder, init="on"):
    return prepared(folder, "n1", init=init, shard_count=1)


@asynccontextmanager
async def started(node):
    await node.start()
    try:
        yield node
    finally:
        await node.stop()


async def wait_for_end(node):
    await asyncio.wait_for(node.wait(), TIMEOUT_S)


def export_threads():
    return {thread for thread in threading.enumerate() if thread.name.startswith("Otel")}


def reported_conflicts(caplog):
    return [record.args["why"] for record in caplog.records if record.name == map_check.__name__]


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
    async with started(create_node(tmp_path)) as node:
        yield node


@pytest.fixture
async def collector_port():
    """The port of a collector that discards spans."""
    async with listening(lambda reader, writer: asyncio.sleep(0)) as port:
        yield port


@pytest.fixture
async def router(member, collector_port, monkeypatch):
    """A router that exports traces, and has not started."""
    elect(member, monkeypatch)
    await comes(lambda: bool(member.core.metadata.current.nodes))
    client, peer = choose_ports(1, 2)[0]
    settings = {"join": f"127.0.0.1:{member.config.peer_port}", "client_port": client, "peer_port": peer}
    settings["traces"] = f"http://127.0.0.1:{collector_port}"
    return RouterNode(load(None, {}, ROUTER | settings))


async def test_a_stopped_node_has_released_its_files_ports_and_tasks_and_is_marked_clean(tmp_path, monkeypatch):
    stopped = record_stops(monkeypatch, guard=(RunawayGuard, "uninstall"))
    tasks = asyncio.all_tasks()
    threads = set(threading.enumerate())
    async with started(create_node(tmp_path)) as node:
        assert open_files(tmp_path)

    await wait_for_end(node)
    assert (stopped, open_files(tmp_path), gc.isenabled()) == ({"guard"}, [], True)
    assert PowerLossDetector(tmp_path, node.generation + 1, "after a reboot").lost_before == 0
    assert is_free(node.config.client_port)
    assert is_free(node.config.peer_port)
    assert [task for task in asyncio.all_tasks() - tasks if not task.cancelling()] == []
    await comes(lambda: all(each.name.startswith("asyncio_") for each in set(threading.enumerate()) - threads))


async def test_a_secure_node_names_its_authority_and_stops_fetching_keys_when_it_stops(tmp_path, monkeypatch):
    stopped = record_stops(monkeypatch, keys=(KeyRefresher, "stop"))
    async with started(create_node(tmp_path, init="secure")) as node:
        admin = secrets_of(node).admin
    assert (admin.client_authority, admin.site_roots()) == (secrets_of(node).proof.authority_pem, "")
    assert stopped == {"keys"}


async def test_a_node_periodically_removes_the_traces_of_erased_data(tmp_path, monkeypatch):
    removed = set()
    monkeypatch.setattr("cluster.node.node.FLUSH_EVERY_S", 0.001)
    monkeypatch.setattr(StuckReads, "wipe_page", lambda reads: removed.add("last read"))
    monkeypatch.setattr(HandlerFailures, "expire", lambda failures, now_ms: removed.add("tracebacks"))
    async with started(create_node(tmp_path)):
        await comes(lambda: removed == {"last read", "tracebacks"})


async def test_a_node_ends_once_another_process_has_taken_its_place(member):
    member.on_replaced(NodeId("n2"))
    with pytest.raises(ClusterError, match="n1"):
        await wait_for_end(member)


async def test_a_node_that_finds_a_rival_cluster_ends_and_cannot_start_again(member, tmp_path):
    member.network.split_brain._stop("another cluster has this node")
    with pytest.raises(IdentityFenced):
        await wait_for_end(member)
    with pytest.raises(IdentityFenced, match="another cluster has this node"):
        check_not_fenced(tmp_path)


async def test_a_node_compares_shard_maps_when_a_peer_with_other_settings_connects(member, monkeypatch, caplog):
    monkeypatch.setattr(type(member.transport), "differences", {"n3": "shard_count differs"})
    monkeypatch.setattr(type(member.loop), "on_connected", lambda *args: None)
    member.on_connected(NodeId("n2"), 1)
    assert reported_conflicts(caplog) == []
    member.on_connected(NodeId("n3"), 1)
    assert reported_conflicts(caplog) == ["shard_count differs"]


async def test_a_node_compares_shard_maps_when_its_metadata_changes(member, monkeypatch, caplog):
    monkeypatch.setattr(type(member.transport), "differences", {"n3": "shard_count differs"})
    elect(member, monkeypatch)
    await comes(lambda: bool(reported_conflicts(caplog)))
    assert member.core.metadata.current.version > 0


async def test_a_node_stops_its_span_export_even_if_it_fails_to_start(tmp_path, collector_port):
    threads = export_threads()
    taken_ports = (collector_port, *choose_ports(1, 2)[0])
    node = Node(configured(tmp_path, "n1", taken_ports, init="on", traces=f"http://127.0.0.1:{collector_port}"))
    with pytest.raises(OSError, match="in use"):
        await node.start()
    await comes(lambda: export_threads() <= threads)


async def test_a_stopped_router_has_released_its_ports_tasks_and_span_export(member, router, monkeypatch):
    collector = type(member.loop.collector)
    stopped = record_stops(
        monkeypatch, analysis=(CodeAnalysis, "stop"), collector=(collector, "stop"), tracing=(Tracing, "stop")
    )
    threads = export_threads()
    relays = []

    async def relay(*args):
        relays.append(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(FailureRelay, "run", relay)
    async with started(router):
        await comes(lambda: bool(relays))
        assert export_threads() > threads

    await wait_for_end(router)
    assert is_free(router.config.client_port)
    assert is_free(router.config.peer_port)
    assert all(task.cancelling() for task in relays)
    assert stopped == {"analysis", "collector", "tracing"}
    await comes(lambda: export_threads() <= threads)


async def test_a_router_ends_with_the_first_error_of_its_background_tasks(router, monkeypatch):
    async def fail(*args):
        raise KeyError("a bug")

    monkeypatch.setattr(FailureRelay, "run", fail)
    async with started(router):
        with pytest.raises(KeyError, match="a bug"):
            await wait_for_end(router)

        router._fail(ValueError("a consequence"))
        with pytest.raises(KeyError, match="a bug"):
            await wait_for_end(router)


@pytest.mark.parametrize(("error", "level"), [(NodeRemoved, "WARNING"), (IdentityFenced, "CRITICAL")])
def test_a_removal_is_not_logged_as_a_fault(caplog, error, level):
    log_fatal(NodeId("n1"), error("it has ended", node="n1"))
    assert [record.levelname for record in caplog.records] == [level]
