"""Helpers for the peer transport tests: a node that records its events and can wait for them without polling."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sized
from contextlib import AsyncExitStack
from typing import Any

from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.transport.authentication import PeerAuthenticator
from cluster.node.transport.delayed_links import DelayedLinks
from cluster.node.transport.peer import LaneBounds
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.transport.tcp_inbound import OnIntroduction
from cluster.tools.local.ports import choose_ports
from tests.leaks.check import no_leaks
from tests.listening import TIMEOUT_S

HOST = "127.0.0.1"
CLUSTER = "cluster-one"


class Recorder:
    """A PeerEvents implementation that records every event. `until` returns as soon as a condition holds."""

    def __init__(self) -> None:
        self.frames: list[tuple[NodeId, Lane, bytes]] = []
        self.connected: list[tuple[NodeId, int]] = []
        self.disconnected: list[tuple[NodeId, bool]] = []
        self.order: list[str] = []
        self.react: Callable[[NodeId, Lane, bytes], None] | None = None
        self._changed = asyncio.Event()

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        self.frames.append((node, lane, frame))
        self._changed.set()
        if self.react is not None:
            self.react(node, lane, frame)

    def on_connected(self, node: NodeId, boot_generation: int) -> None:
        self.connected.append((node, boot_generation))
        self.order.append(f"connected {node} {boot_generation}")
        self._changed.set()

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        self.disconnected.append((node, refused))
        self.order.append(f"{'refused' if refused else 'lost'} {node}")
        self._changed.set()

    def on_replaced(self, node: NodeId) -> None:
        self.order.append(f"replaced, says {node}")
        self._changed.set()

    def on_barred(self, node: NodeId) -> None:
        self.order.append(f"barred by {node}")
        self._changed.set()

    def payloads(self, lane: Lane) -> list[bytes]:
        return [frame for _, of, frame in self.frames if of is lane]

    async def until(self, condition: Callable[[], bool], seconds: float = TIMEOUT_S) -> None:
        async with asyncio.timeout(seconds):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


class Peer:
    """A peer transport together with its event recorder."""

    def __init__(
        self,
        name: str,
        *,
        boot_generation: int = 1,
        port: int = 0,
        cluster_id: str = CLUSTER,
        bounds: LaneBounds | None = None,
        proof: PeerAuthenticator | None = None,
        on_introduction: OnIntroduction | None = None,
        process: str = "",
        delayed_links: DelayedLinks | None = None,
    ) -> None:
        self.name = NodeId(name)
        self.events = Recorder()
        self.transport = TcpPeerTransport(
            cluster_id=cluster_id,
            node=self.name,
            boot_generation=boot_generation,
            host=HOST,
            port=port,
            events=self.events,
            source=random.Random(name),
            bounds=bounds,
            proof=proof,
            on_introduction=on_introduction,
            process=process,
            delayed_links=delayed_links,
        )

    @property
    def port(self) -> int:
        return self.transport.port

    def connect(self, other: Peer) -> None:
        self.transport.connect(other.name, HOST, other.port)

    async def __aenter__(self) -> Peer:
        await self.transport.start()
        self._stopping = AsyncExitStack()
        self._stopping.push_async_callback(self.transport.stop)
        await self._stopping.enter_async_context(no_leaks(self.transport))
        return self

    async def __aexit__(self, *raised: Any) -> None:
        await self._stopping.__aexit__(*raised)


async def join(first: Peer, second: Peer) -> None:
    """Connect both ways and wait until both know."""
    seen_first, seen_second = len(first.events.connected), len(second.events.connected)
    first.connect(second)
    second.connect(first)
    await first.events.until(lambda: len(first.events.connected) > seen_first)
    await second.events.until(lambda: len(second.events.connected) > seen_second)


def free_port() -> int:
    """A port that nobody uses. The system could give those that it chooses itself to a connection before the test listens."""
    return choose_ports(1, 1)[0][0]


def more_than(count: int, of: Sized) -> Callable[[], bool]:
    return lambda: len(of) > count


async def eventually(condition: Callable[[], bool], seconds: float = TIMEOUT_S) -> None:
    """For what no event announces, such as counters: look again every few milliseconds until a deadline."""
    async with asyncio.timeout(seconds):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.005)
