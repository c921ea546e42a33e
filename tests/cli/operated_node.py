"""A real node in this process, with `moot` commands and clients that reach it over loopback."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from cluster.client import Client, connect
from tests.cli.companion import called_apart
from tests.cli.terminal import Finished
from tests.node.membership.founding import a_cluster

CLOCK = """from moot import Command, Document, anyone, on

class Clock(Document, on_missing="create"):
    gate = anyone

    @on.message
    def now(self, ctx: Command) -> str:
        return ctx.now.isoformat()
"""


@dataclass(frozen=True)
class OperatedNode:
    """A cluster of one node and one shard.

    member, stranger: clients of ann@acme and eve@rival.
    """

    folder: Path
    address: str
    member: Client
    stranger: Client

    async def moot(self, words: str, patches: Mapping[str, Any] | None = None) -> Finished:
        """Run a command in `folder`. See `called_apart` for `patches`."""
        return await called_apart(*words.split(), cwd=self.folder, patches=patches, MOOT_ADDRESS=self.address)

    async def json(self, words: str):
        """Run a command that must succeed, and return its JSON."""
        done = await self.moot(f"{words} --json")
        assert done.code == 0, f"moot {words}\n{done.out}{done.err}"
        return done.json

    async def moment(self) -> str:
        """Return a time for `--at` that separates the commands so far from all later ones, by the shard's own clock."""
        if not (source := self.folder / "clock.py").exists():
            source.write_text(CLOCK)
            await self.json("space deploy clock clock.py")
        now = await self._now()
        while await self._now() == now:
            pass
        return (now + timedelta(microseconds=500)).isoformat()

    async def _now(self) -> datetime:
        return datetime.fromisoformat((await self.member.send("clock", "main", "now")).value)


@asynccontextmanager
async def operated_node(folder: Path) -> AsyncIterator[OperatedNode]:
    """Run a cluster of one node."""
    async with a_cluster(folder, placement="off", shard_count=1) as (node, _):
        address = f"127.0.0.1:{node.config.client_port}"
        async with (
            connect(address, principal="ann@acme", call_timeout_ms=60_000) as member,
            connect(address, principal="eve@rival", call_timeout_ms=60_000) as stranger,
        ):
            yield OperatedNode(folder, address, member, stranger)
