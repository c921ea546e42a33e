"""A real node with a space of message boards."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from chaos.live.processes import deploy_to
from cluster.client import Client, connect
from cluster.documents.deploy.bundle import from_source
from cluster.tools.rpc.calls import ClusterAccess, NodeRoute, ask_one
from tests.cli.terminal import patience
from tests.node.membership.founding import a_cluster

SPACE = "boards"
SOURCE = """
from moot import Command, Document, Principal, Record, Table, field, latest, on, read

class Line(Record):
    name: str
    text: str

class Board(Document, on_missing="create"):
    title: str = field.public("")
    lines: Table[Line] = field.public(key="name", window=latest(5))

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.authority != "rival"

    @on.message
    def rename(self, ctx: Command, title: str) -> None:
        self.title = title

    @on.message
    def post(self, ctx: Command, lines: dict[str, str]) -> None:
        for name, text in lines.items():
            self.lines.put(Line(name, text))

    @on.delete
    def close(self, ctx: Command) -> bool:
        return True

    @read.view
    def size(self) -> int:
        return len(self.lines)
"""


@dataclass(frozen=True)
class Boards:
    """A cluster of one node that runs SOURCE in SPACE."""

    address: str
    routes: list[NodeRoute]
    client: Client

    async def rename(self, key: str, *titles: str) -> None:
        for title in titles:
            await self.client.send(SPACE, key, "rename", {"title": title})

    async def post(self, key: str, lines: dict[str, str]) -> None:
        await self.client.send(SPACE, key, "post", {"lines": lines})

    async def erase(self, key: str, *, history: bool = False) -> None:
        await ask_one(self.routes[0], "EraseDocument", document={"space": SPACE, "key": key}, reason="asked", history=history)


@asynccontextmanager
async def boards(folder: Path) -> AsyncIterator[Boards]:
    """Run the node, with several shards."""
    with patience():
        async with a_cluster(folder, placement="off", shard_count=3) as (node, _):
            address = f"127.0.0.1:{node.config.client_port}"
            routes = list(ClusterAccess([address], lambda who: {"principal": "olga@staff"}).routes)
            await deploy_to(routes, connect(address, principal="olga@staff"), SPACE, from_source(SOURCE).encode())
            async with connect(address, principal="ann@acme", call_timeout_ms=60_000) as client:
                yield Boards(address, routes, client)
