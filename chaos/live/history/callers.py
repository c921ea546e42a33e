"""The two ways in which a client reaches the lists. Every method raises ClusterError."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from cluster.client import Client
from cluster.tools.rpc.calls import NodeRoute, ask_documents

SPACE: Final = "lists"
UNARY_TIMEOUT_S: Final = 1.0
"""Shorter than an outage, so that some outcomes are unknown."""


@dataclass(frozen=True, slots=True)
class SessionCaller:
    """A caller that uses the Python client, which retries and fails over, even to nodes that it was not given."""

    client: Client

    async def append(self, key: int, element: int) -> None:
        await self.client.send(SPACE, str(key), "append", {"element": element})

    async def read(self, key: int) -> tuple[int, ...]:
        return tuple((await self.client.read(SPACE, str(key))).value["elements"])


@dataclass(frozen=True, slots=True)
class UnaryCaller:
    """A caller that makes single gRPC calls to one node, so that no client logic can hide a wrong response."""

    place: NodeRoute

    async def append(self, key: int, element: int) -> None:
        await self._call("Send", key, channel="append", payload=json.dumps({"element": element}).encode())

    async def read(self, key: int) -> tuple[int, ...]:
        return tuple(json.loads((await self._call("Read", key)).view)["elements"])

    async def _call(self, method: str, key: int, **fields: Any) -> Any:
        document = {"space": SPACE, "key": str(key)}
        return await ask_documents(self.place, method, timeout_s=UNARY_TIMEOUT_S, document=document, **fields)


Caller = SessionCaller | UnaryCaller
