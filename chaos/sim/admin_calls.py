"""Runs the admin methods of the production code on simulated nodes, for the operator's tools."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Awaitable, Callable
from functools import lru_cache
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from chaos.sim.clients import UnaryCall
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import ClusterError, StorageError, Unavailable
from cluster.foundation.access import NODE_AUTHORITY
from cluster.foundation.session.operations import Operation, Reply
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.service import METHODS, METHODS_WITH_PRINCIPAL, PLANNED
from cluster.node.core.node_core import NodeCore
from cluster.node.system_document import Ask, SystemDocumentClient
from cluster.router.grpc.admin import from_dict, to_dict
from cluster.shard.archive.objects import ObjectReader
from cluster.v1 import admin_pb2

if TYPE_CHECKING:
    from chaos.sim.world import World

CALLER: Final = f"tools@{NODE_AUTHORITY}"
"""A principal that has every role, also in a secure cluster."""
_LOADER: Final = SimpleNamespace(load=lru_cache(64)(BundleLoader().load))


async def call_admin(
    core: NodeCore,
    ask: Ask,
    archive: ObjectReader | None,
    method: str,
    *,
    entropy: Callable[[int], bytes] = os.urandom,
    **fields: Any,
) -> Any:
    """Run an admin method that the tools use, on a node core that has no admin service."""

    async def run_long(work: Callable[[], Any]) -> Any:
        return work()

    async def read_archive(question: Callable[[Any], Any]) -> Any:
        return question(archive)

    async def ask_batch(operations: list[Operation], timeout_ms: float) -> list[Reply]:
        replies = await asyncio.gather(*[ask(each, timeout_ms) for each in operations])
        return [msgspec.structs.replace(reply, id=each.id) for each, reply in zip(operations, replies, strict=True)]

    parts = SimpleNamespace(
        core=core,
        ask=ask,
        ask_batch=ask_batch,
        cluster_id=core.context.cluster_id.hex(),
        nodes=list,
        versions=dict,
        router_versions=dict,
        loop=SimpleNamespace(wake=lambda: None),
        map_conflicts=list,
        code=SimpleNamespace(run_long=run_long, loader=_LOADER),
        system_document=SystemDocumentClient(core, ask, entropy),
        read_archive=None if archive is None else read_archive,
        security=None,
    )
    context, request = cast(AdminContext, parts), to_dict(getattr(admin_pb2, f"{method}Request")(**fields))
    if method in PLANNED:
        call: Awaitable[Row] = (await PLANNED[method](context, request)).run(request["consent"])
    elif method in METHODS:
        call = METHODS[method](context, request)
    else:
        call = METHODS_WITH_PRINCIPAL[method](context, request, CALLER)
    return from_dict(getattr(admin_pb2, f"{method}Response"), await call)


class AdminCalls:
    """A simulated operator's connection to the cluster, and the event loop on which its tools run."""

    def __init__(self, world: World, source: random.Random) -> None:
        self._world = world
        self._source = source
        self.loop = world.new_loop()
        self.loop.handled = (ClusterError,)

    async def admin(self, method: str, **fields: Any) -> Any:
        """Call a random node."""
        node = self._world.nodes[self._source.choice(self._world.names)]
        if node not in self._world.running() or node.disk.rotten:
            raise Unavailable(f"{node.name} does not answer")
        keys = self._world.streams.named("admin calls/keys")
        try:
            return await call_admin(node.core, self.ask, self._world.archiving.store, method, entropy=keys.randbytes, **fields)
        except StorageError as error:
            raise Unavailable(f"the disk of {node.name} has failed") from error

    async def ask(self, operation: Operation, timeout_ms: float) -> Reply:
        """Send an operation until it has a reply."""
        answer: asyncio.Future[Reply] = self.loop.create_future()
        UnaryCall(
            self._world, self._source, operation, lambda reply: None if answer.done() else answer.set_result(reply)
        ).start()
        return await answer
