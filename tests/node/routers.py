"""A router process in front of a node."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from cluster.foundation.config import load
from cluster.node.router.node import RouterNode
from cluster.tools.local.examples import example
from cluster.tools.local.ports import choose_ports
from tests.leaks.check import no_leaks

ROUTER = {"node_id": "r1", "role": "gateway", "join": "127.0.0.1:7401"}
COUNTER = [{"path": "counter.py", "content": example("counter").read_bytes()}]


@asynccontextmanager
async def a_router(join: str, **settings: Any) -> AsyncIterator[tuple[RouterNode, str]]:
    """A running router, and its client address."""
    ports = dict(zip(("client_port", "peer_port"), choose_ports(1, 2)[0], strict=True))
    router = RouterNode(load(None, {}, {**ROUTER, "join": join, **ports, **settings}))
    try:
        await router.start()
        async with no_leaks(router):
            yield router, f"127.0.0.1:{router.config.client_port}"
    finally:
        await router.stop()
