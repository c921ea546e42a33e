"""Starts and stops the cluster, the bot and the web server of `moot play`."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from chaos.live.processes import LiveCluster
from chaos.live.tasks import first_of
from chaos.play.guests import Guests
from chaos.play.house import CARDS, CHAT, HOUSE, LOBBY, TEXT, HouseBot
from chaos.play.nodes import NodeSupervisor
from chaos.play.server import PlayServer
from cluster import examples

SPACES: Final = (LOBBY[0], CHAT[0], TEXT[0], CARDS)


async def run_play(
    folder: Path, listening: Sequence[socket.socket], hosts: Sequence[str], ready: Callable[[str], None]
) -> None:
    """Serve until the process receives a stop signal or a component fails.

    folder: the directory for the nodes' data.
    listening: the listening sockets, all on the same port.
    hosts: the host names and addresses that browsers use.
    ready: called with the access code once guests can connect.
    """
    guests = Guests()
    async with LiveCluster(folder, shards=1) as live, live.client(principal=HOUSE) as client:
        (types,) = examples.__path__
        await asyncio.gather(*(live.deploy(space, Path(types) / f"{space}.py") for space in SPACES))
        house, nodes = HouseBot(client), NodeSupervisor(live)
        await house.open()
        server = PlayServer(live, nodes, house, guests, hosts, listening[0].getsockname()[1])
        ready(guests.code)
        await first_of((server.serve(list(listening)), house.welcome(), nodes.keep()))
