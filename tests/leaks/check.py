"""The leak check of the shared fixtures: a node, router or gateway keeps no dead cycle and no closed connection.

A node freezes whatever survives a young collection, so a cycle that outlives one iteration of the event loop may stay forever.
While a server is watched, a young collection follows every iteration, which is the worst schedule. Its survivors move to an
older generation instead of being frozen. Only what existed before is frozen, so the check visits just the objects of one test.

Tests and clients share the heap with the server. A cycle counts if it involves the server's code, and none of theirs.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
from collections import Counter, deque
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import uvicorn
import uvloop

from cluster.documents.meter import METER
from cluster.foundation import frozen_heap
from cluster.foundation.http2.server.server import Http2Server
from cluster.node.core.node_core import NodeCore
from cluster.node.node import Node
from cluster.node.router.node import RouterNode
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.transport.tcp_tls import TlsTransport
from cluster.router.http_server import HttpGateway
from cluster.router.server import Gateway
from cluster.shard.storage.rocks import RocksEngine
from tests.leaks.cycles import code_of, dead_cycles, free_retired, name_of, names_of

ROOT = Path(__file__).parents[2]
SERVER_CODE = (
    *(f"{ROOT}/cluster/{name}/" for name in ("node", "router", "shard", "raft", "gossip", "foundation/http2/server")),
    str(Path(uvicorn.__file__).parent),
)
"""Without `cluster.documents`, which tests and tools also run, in threads of their own. `tests.leaks.workloads` covers it."""
OTHER_CODE = (f"{ROOT}/tests/", f"{ROOT}/cluster/client/")
PERMANENT = (Node, RouterNode, NodeCore, RocksEngine, TcpPeerTransport, Gateway, HttpGateway, Http2Server, uvicorn.Server)
"""These last as long as their process, so they may be cycles. The check keeps those that a test creates and drops."""
FATAL = "frame:_StartCheck.collect_answers"
"""An error that passes through this frame ends the process."""
SETTLING_ITERATIONS = 20
"""Enough iterations of the loop for a server to notice a disconnect, and for the tasks that it cancels to end."""
RELEASE_DELAYS_S = (0.01, 0.1, 0.4, 1.5, 4.0, 8.0)
"""A request in progress may hold its closed connection until it ends."""

_watched: list[object] = []
_schedule = ExitStack()


@asynccontextmanager
async def no_leaks(server: object) -> AsyncIterator[None]:
    """Assert that a started server leaks nothing during the block. Blocks may overlap."""
    if not isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop):
        yield  # uvloop has no hook between iterations, so `tests.leaks.processes` covers it
        return

    if not _watched:
        _schedule.enter_context(_worst_schedule())
        for kind in PERMANENT:
            _schedule.enter_context(_keeping_instances(kind))
    _watched.append(server)
    try:
        yield
        assert_none(await find_leaks(server))
    finally:
        _watched.remove(server)
        if not _watched:
            _schedule.close()


@asynccontextmanager
async def running(gateway: Any, **stopping: int) -> AsyncIterator[int]:
    """Start a gateway and yield its port. Then stop it, which ends all of its streams, and assert that it leaked nothing."""
    port = await gateway.start()
    async with no_leaks(gateway):
        try:
            yield port
        finally:
            await gateway.stop(**stopping)


@contextmanager
def _worst_schedule() -> Iterator[None]:
    loop, thresholds = asyncio.get_running_loop(), gc.get_threshold()
    iterate = loop._run_once

    def iterate_and_collect() -> None:
        iterate()
        METER.release()
        gc.collect(0)

    gc.collect()
    gc.freeze()
    gc.set_threshold(0)
    try:
        with (
            patch.object(loop, "_run_once", iterate_and_collect),
            patch.object(gc, "freeze", lambda: None),
            patch.object(frozen_heap, "_retired", deque()),
        ):
            yield
    finally:
        gc.set_threshold(*thresholds)


def _keeping_instances(kind: type) -> AbstractContextManager[object]:
    kept, initialize = [], kind.__init__

    def keep(self: object, *given: object, **named: object) -> None:
        kept.append(self)
        initialize(self, *given, **named)

    return patch.object(kind, "__init__", keep)


def assert_none(leaks: list[str]) -> None:
    assert not leaks, "\n".join(["the server leaks (see Leaks in tests/README.md):", *leaks])


async def find_leaks(server: object = None) -> list[str]:
    """Describe the leaks among the objects that are not frozen, and free the dead ones."""
    for _ in range(SETTLING_ITERATIONS):
        await asyncio.sleep(0)
    for delay_s in RELEASE_DELAYS_S:
        if not (leaks := _closed_connections(server)):
            break
        await asyncio.sleep(delay_s)

    free_retired()
    leaks += [f"dead cycle: {names_of(cycle)}" for cycle in dead_cycles() if _is_leak(cycle)]
    gc.collect()
    return [f"{count} x {leak}" for leak, count in sorted(Counter(leaks).items())]


def _is_leak(cycle: list[object]) -> bool:
    files = set(map(_file_of, cycle))
    return (
        any(file.startswith(SERVER_CODE) for file in files)
        and not any(file.startswith(OTHER_CODE) for file in files)
        and FATAL not in map(name_of, cycle)
    )


def _file_of(member: object) -> str:
    if code := code_of(member):
        return code.co_filename
    return getattr(sys.modules.get(str(type(member).__module__)), "__file__", None) or ""


def _closed_connections(server: object) -> list[str]:
    """Describe how the server, a timer or a task still reaches each closed connection."""
    closed = {id(each) for each in gc.get_objects() if issubclass(type(each), asyncio.Protocol) and _is_closed(each)}
    if not closed:
        return []

    timers = [each for each in gc.get_objects() if type(each) is uvloop.loop.TimerHandle]
    reached = [server, *getattr(asyncio.get_running_loop(), "_scheduled", timers), *asyncio.all_tasks()]
    holders: dict[int, object] = dict.fromkeys(map(id, reached))
    paths = []
    for source in reached:
        if id(source) in closed:
            path = [source]
            while (holder := holders[id(path[-1])]) is not None:
                path.append(holder)
            paths.append("closed connection: " + " -> ".join(map(name_of, reversed(path))))
        elif not _is_boundary(source):
            for target in filter(gc.is_tracked, gc.get_referents(source)):
                if id(target) not in holders:
                    holders[id(target)] = source
                    reached.append(target)
    return paths


def _is_closed(protocol: object) -> bool:
    transport = getattr(protocol, "_transport", None) or getattr(protocol, "transport", None)
    if isinstance(transport, TlsTransport):
        transport = transport._transport
    return _file_of(protocol).startswith(SERVER_CODE) and transport is not None and transport.is_closing()


def _is_boundary(value: Any) -> bool:
    """Whether a value belongs to the test or to the whole process. The loop and its transports hold what is still closing."""
    if type(value) is dict:
        return "__name__" in value
    return issubclass(type(value), type | asyncio.AbstractEventLoop | asyncio.BaseTransport | logging.Logger) or _file_of(
        value
    ).startswith(OTHER_CODE)
