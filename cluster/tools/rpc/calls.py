"""Makes single RPCs to the nodes of a cluster."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from cluster.client import HandshakeFailed
from cluster.client.connection.channel import open_channel
from cluster.client.connection.handshake import why_failed
from cluster.client.credentials import Credentials
from cluster.errors import Applied, ClusterError, MemberRequired, PermissionDenied, Unauthenticated
from cluster.foundation.command_errors import START_NODES
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.status import RpcError
from cluster.v1 import admin_pb2, documents_pb2

NODE_METADATA: Final = "moot-node"

REFUSALS: Final = (HandshakeFailed, MemberRequired, PermissionDenied, Unauthenticated)
"""Errors that show that a node is reachable but rejects this caller."""


@dataclass(frozen=True, slots=True)
class ClusterAccess:
    """The connection settings for one cluster: its gateway addresses and the caller's credentials.

    addresses: the gateways, in the order in which they are tried.
    proof: returns the authentication arguments of `connect` for a principal. The empty string selects the default principal.
    channels: an optional cache of gRPC channels by address. The caller that provides the cache must close the channels.
    """

    addresses: Sequence[str]
    proof: Callable[[str], Mapping[str, Any]]
    channels: dict[str, Http2Channel] | None = field(default=None, kw_only=True, repr=False)

    def at(self, address: str) -> NodeRoute:
        """Return the node of this cluster at an address."""
        return NodeRoute(address, self)

    @property
    def cluster_id(self) -> str:
        """The expected cluster ID, or empty if it is unknown."""
        return ""

    @property
    def start_advice(self) -> str:
        """The next step if no node responds."""
        return START_NODES

    def check(self, address: str) -> None:
        """A hook that runs before each call to an address. It raises ClusterError to prevent the call."""

    @property
    def routes(self) -> list[NodeRoute]:
        """The nodes at `addresses`."""
        return [self.at(address) for address in self.addresses]

    def wall_ms(self) -> int:
        """The caller's clock, in Unix milliseconds."""
        return int(time.time() * 1000)

    async def call(self, route: NodeRoute, method: MethodDescriptor, request: Message, timeout_s: float) -> Any:
        """Make one call over gRPC. The simulator overrides this and `wall_ms` to run the operator's commands."""
        self.check(route.address)
        credentials = _credentials(self)
        metadata = await credentials.metadata()
        if route.node:
            metadata = (*metadata, (NODE_METADATA, route.node))

        kept = self.channels
        channel = kept.get(route.address) if kept is not None else None
        if channel is None:
            channel = open_channel(route.address, credentials)
            if kept is not None:
                kept[route.address] = channel

        path = f"/{method.containing_service.full_name}/{method.name}"
        decode = GetMessageClass(method.output_type).FromString
        try:
            return await channel.call(path, request.SerializeToString(), decode, metadata, timeout_s)
        except RpcError as failed:
            error = await why_failed(failed, channel, route.address, credentials)
            if isinstance(failed.__cause__, ConnectionRefusedError):  # the request was never sent
                error.applied = Applied.NO
        finally:
            if kept is None:
                await channel.close()
        raise error


@dataclass(frozen=True, slots=True)
class NodeRoute:
    """The route to one node of a cluster, either direct or through another node's gateway.

    address: the gateway to connect to.
    node: if set, the node to which that gateway forwards the calls.
    """

    address: str
    access: ClusterAccess = field(compare=False, repr=False)
    node: str = ""

    def passed_on(self, node: str) -> NodeRoute:
        """Return the route to another node through this gateway."""
        return replace(self, node=node)

    def __str__(self) -> str:
        return f"{self.address}/{self.node}" if self.node else self.address


def start_advice(routes: Sequence[NodeRoute]) -> str:
    """Return the next step if none of these nodes responds."""
    return routes[0].access.start_advice if routes else START_NODES


async def ask_one(route: NodeRoute, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
    """Call an AdminService method on exactly this node. Raises ClusterError, or Unavailable if the node does not respond."""
    return await _call(route, admin_pb2, "AdminService", method, fields, timeout_s)


async def ask_documents(route: NodeRoute, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
    """Like `ask_one`, for DocumentService."""
    return await _call(route, documents_pb2, "DocumentService", method, fields, timeout_s)


async def _call(route: NodeRoute, module: Any, service: str, method: str, fields: Mapping[str, Any], timeout_s: float) -> Any:
    descriptor = module.DESCRIPTOR.services_by_name[service].methods_by_name[method]
    return await route.access.call(route, descriptor, GetMessageClass(descriptor.input_type)(**fields), timeout_s)


async def ask_all(routes: Mapping[str, NodeRoute], method: str, **fields: Any) -> dict[str, Any]:
    """Call a method on all nodes concurrently, and return each node's response or ClusterError."""

    async def one(route: NodeRoute) -> Any:
        try:
            return await ask_one(route, method, **fields)
        except ClusterError as error:
            return error

    return dict(zip(routes, await asyncio.gather(*map(one, routes.values())), strict=True))


def _credentials(access: ClusterAccess) -> Credentials:
    """Return the default principal's credentials. They are cached so that a token command runs only once."""
    loop = asyncio.get_running_loop()
    known = _known.get(id(access))
    if known is None or known[0] is not loop:
        known = _known[id(access)] = loop, access, Credentials(**access.proof(""))
    return known[2]


_known: Final[dict[int, tuple[asyncio.AbstractEventLoop, ClusterAccess, Credentials]]] = {}
"""The cached event loop and credentials for each `ClusterAccess`. The entry references the `ClusterAccess` so that its `id` is
not reused.
"""
