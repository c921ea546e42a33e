"""Starts the systems that `moot bench editors` compares, each on loopback."""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.bench.peers.programs import Programs
from chaos.bench.peers.server import server
from chaos.bench.rooms.systems import SPACE, Moot, balance_leaders, leaders_of
from chaos.live.processes import PRINCIPAL, patient_client
from cluster.tools.local.ports import HOST, choose_ports

HERE: Final = Path(__file__).parent
STOCK: Final = "y-websocket"
MOOT: Final = {f"{way}{nodes}": (way, nodes) for way in ("provider", "endpoint") for nodes in (1, 3)}
"""For each of Moot's systems, how editors connect to it, and its number of nodes."""
SYSTEMS: Final = (STOCK, *MOOT)


@dataclass(frozen=True, slots=True)
class Running:
    """A running system.

    addresses: the address to which the editors of each room connect.
    servers, backends: process IDs.
    """

    protocol: str
    addresses: Sequence[str]
    servers: Sequence[int]
    backends: Sequence[int]


@asynccontextmanager
async def start(name: str, folder: Path, programs: Programs, keys: Sequence[str]) -> AsyncIterator[Running]:
    """Run a system with these rooms in an empty directory. Raises RunFailed, ServerFailed or ClusterError."""
    if name == STOCK:
        ((port,),) = choose_ports(1, 1)
        program = await programs.npm_packages() / "@y/websocket-server/src/server.js"
        settings = {"HOST": HOST, "PORT": str(port), "YPERSISTENCE": str(folder / "leveldb"), "CALLBACK_URL": ""}
        async with server(folder, ["node", str(program)], [port], settings=settings) as process:
            yield Running(STOCK, [f"{HOST}:{port}"] * len(keys), [process.pid], [])
        return
    way, count = MOOT[name]
    async with Moot(count, document=HERE / "note.py").start(folder, programs) as nodes:
        ((port,),) = choose_ports(1, 1)
        addresses, pids = [node.address for node in nodes], [node.pid for node in nodes]
        if count > 1:
            await balance_leaders(nodes)
        async with patient_client(addresses, {"principal": PRINCIPAL}) as client:
            for key in keys:
                await client.create(SPACE, key)
        command = [sys.executable, "-m", f"{__package__}.backend", str(port), *addresses]
        async with server(folder, command, [port], settings={"PYTHONPATH": os.pathsep.join(sys.path)}) as backend:
            if way == "provider":
                leaders = await leaders_of(keys, nodes)
                yield Running(way, [leaders[key] or addresses[0] for key in keys], pids, [backend.pid])
            else:
                yield Running(STOCK, [f"{HOST}:{port}"] * len(keys), pids, [backend.pid])
