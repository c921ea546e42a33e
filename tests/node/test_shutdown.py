"""Tests for a node's shutdown order, and for its guarantees when startup or shutdown fails."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.loop import NodeLoop
from cluster.node.membership.gossip import NodeGossip
from cluster.node.node import Node
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.watchdogs.last_resort import Watchdog
from cluster.node.watchdogs.poison import PageMarker
from cluster.node.watchdogs.power_loss import PowerLossDetector
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stuck_reads import StuckReads
from cluster.router.http_server import HttpGateway, HttpServer
from cluster.router.server import Gateway
from cluster.shard.storage.rocks import RocksEngine
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import configured

pytestmark = pytest.mark.slow

Step = tuple[type, str]

HTTP: list[Step] = [(HttpGateway, "stop"), (HttpServer, "stop")]
"""The HTTP gateway, then the metrics server."""
CLIENTS: list[Step] = [(Gateway, "stop"), (NodeGossip, "stop")]
PEERS: list[Step] = [(CodeAnalysis, "stop"), (NodeLoop, "stop"), (TcpPeerTransport, "stop")]
MARK_CLEAN: list[Step] = [(PowerLossDetector, "record_shutdown")]
FILES: list[Step] = [
    (Watchdog, "stop"),
    (RocksEngine, "close"),
    (RunawayGuard, "uninstall"),
    (StuckReads, "close"),
    (PageMarker, "close"),
]
EVERYTHING = HTTP + CLIENTS + PEERS + MARK_CLEAN + FILES


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[Step]:
    """The shutdown steps that have been called, in order."""
    called: list[Step] = []

    def record(owner: type, name: str) -> None:
        original = getattr(owner, name)

        def step(part: object) -> Any:
            called.append((owner, name))
            return original(part)

        monkeypatch.setattr(owner, name, step)

    for owner, name in set(EVERYTHING):
        record(owner, name)
    return called


@pytest.fixture
def node(tmp_path: Path) -> Node:
    *ports, http, metrics = choose_ports(1, 5)[0]
    return Node(configured(tmp_path / "n1", "n1", tuple(ports), init="on", http_port=http, metrics_port=metrics))


async def refuse(part: object) -> None:
    raise Unavailable("refused by the test")


async def test_a_node_stops_serving_before_it_saves_and_closes(node: Node, steps: list[Step]) -> None:
    await node.start()
    steps.clear()
    await node.stop()
    assert steps == EVERYTHING


@pytest.mark.parametrize(
    ("failing", "expected"),
    [(NodeGossip, PEERS + FILES), (HttpGateway, HTTP + CLIENTS + PEERS + FILES)],
    ids=["gossip", "http"],
)
async def test_a_failed_start_releases_everything_and_marks_nothing_clean(
    node: Node, steps: list[Step], monkeypatch: pytest.MonkeyPatch, failing: type, expected: list[Step]
) -> None:
    monkeypatch.setattr(failing, "start", refuse)
    with pytest.raises(Unavailable):
        await node.start()
    assert steps == expected
    await node.stop()
    assert steps == expected, "nothing is left to stop"


async def test_a_failed_shutdown_is_not_marked_clean(node: Node, steps: list[Step], monkeypatch: pytest.MonkeyPatch) -> None:
    stop = TcpPeerTransport.stop

    async def stop_and_fail(transport: TcpPeerTransport) -> None:
        await stop(transport)
        raise Unavailable("refused by the test")

    monkeypatch.setattr(TcpPeerTransport, "stop", stop_and_fail)
    await node.start()
    steps.clear()
    with pytest.raises(Unavailable):
        await node.stop()
    assert steps == HTTP + CLIENTS + PEERS + FILES
