"""Fake nodes with scripted responses to admin calls, behind real gateways. CLI tests use them instead of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from cluster.errors import InvalidRequest, Unavailable
from cluster.router.server import Gateway
from tests.cli.terminal import Finished, called, patience
from tests.router.echo_backend import EchoBackend

Said = dict[str, Any] | Exception


class ScriptedNode(EchoBackend):
    """A fake node with scripted responses.

    answers: the responses for each method, one per call; the last one repeats.
    """

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.address = ""
        self.answers: dict[str, list[Said]] = {}
        self.peers: dict[str, ScriptedNode] = {}
        """The nodes that this one reaches, for calls that it passes on."""

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        if node not in ("", self.name):
            if node not in self.peers:
                raise Unavailable(f"{self.name} has no connection to {node}")
            return await self.peers[node].admin(method, request, principal)
        self.admin_calls.append((method, request))
        said = self.answers.get(method, [InvalidRequest(f"{self.name} was not told what to say to {method}")])
        answer = said.pop(0) if len(said) > 1 else said[0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    def asked(self, method: str) -> list[dict[str, Any]]:
        """The requests of this method, in order."""
        return [request for name, request in self.admin_calls if name == method]


async def typed(node: ScriptedNode, folder: Path, *arguments: str) -> Finished:
    """Run `moot ARGUMENTS` in a folder, with this node named in the environment, which keeps it out of suggested commands."""
    return await asyncio.to_thread(called, *arguments, cwd=folder, MOOT_ADDRESS=node.address)


@asynccontextmanager
async def scripted(*names: str, kind: Callable[[str], ScriptedNode] = ScriptedNode) -> AsyncIterator[list[Any]]:
    """Running nodes that know the gateways of each other."""
    nodes = [kind(name) for name in names]
    async with AsyncExitStack() as stack:
        stack.enter_context(patience())
        for node in nodes:
            gateway = Gateway(node)
            node.address = f"127.0.0.1:{await gateway.start()}"
            stack.push_async_callback(gateway.stop, grace_ms=50)
        listed = [{"node_id": node.name, "gateway_address": node.address, "state": "NODE_STATE_ALIVE"} for node in nodes]
        for node in nodes:
            node.answers["GetStatus"] = [{"node_id": node.name}]
            node.answers["ListNodes"] = [{"nodes": listed}]
            node.peers = {other.name: other for other in nodes}
        yield nodes
