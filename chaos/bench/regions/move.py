"""Measures the rate at which a replica moves to another region, and that of a plain TCP stream on the same link."""

from __future__ import annotations

import asyncio
import base64
import math
import os
import socket
import time
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import SPACE
from chaos.bench.measuring import ProgressCallback
from chaos.bench.regions.clusters import NODES, PINNED, SHARD, Plan, moot_cluster
from chaos.live.authored.links import DirectedLink
from chaos.live.authored.relay import Relay, Route
from chaos.live.processes import WITHIN_S, LiveCluster, until
from cluster.tools.local.ports import HOST

MIB: Final = 1 << 20
DOCUMENT_BYTES: Final = 64 << 10
FILLING_AT_ONCE: Final = 16
SETTINGS: Final[dict[str, str | int]] = {**PINNED, "log_bytes_max": 16 * MIB}
"""With the shortest log, the new replica needs a snapshot, as it does in any shard that has been in use for a while."""
MOVE_TIMEOUT_S: Final = 3600.0


async def measure_move(folder: Path, say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    """Move a follower to the node that has no replica, from the leader that is farthest from it. Raises NotReached."""
    async with moot_cluster(folder, nodes=len(NODES) + 1, settings=SETTINGS) as (live, network):
        say(f"storing {plan.move_bytes // MIB} MiB")
        await _fill(live, plan.move_bytes)
        holders = [node.node_id for node in await live.holders(SPACE, "0")]
        (joining,) = [node.node_id for node in live.nodes if node.node_id not in holders]
        leaving, _, leader = sorted(holders, key=lambda node: plan.topology.round_trip_ms(node, joining))
        await live.transfer(SHARD, leader)
        network.spread(plan.topology)

        async def moved() -> bool:
            node = live.local.find(leader)
            return bool((await live.ask(node, "MoveReplica", shard_id=SHARD, from_node=leaving, to_node=joining)).done)

        way = (leader, joining)
        network.carried.clear()
        began_s = time.monotonic()
        await until(moved, f"the replica on {leaving} has moved to {joining}", MOVE_TIMEOUT_S, exact=True)
        move_s = time.monotonic() - began_s
        carried = network.carried[way]

    say(f"the move took {move_s:.1f} s; sending its {carried / MIB:.0f} MiB as a plain stream")
    cpu_before_s = time.thread_time()
    async with Relay(plan.topology) as relay:
        stream_s = await time_stream(relay, way, carried)
    return {
        "round_trip_ms": plan.topology.round_trip_ms(*way),
        "documents_mib": round(plan.move_bytes / MIB, 1),
        "carried_mib": round(carried / MIB, 1),
        "seconds": round(move_s, 2),
        "move_mib_per_s": round(carried / MIB / move_s, 2),
        "stream_mib_per_s": round(carried / MIB / stream_s, 2),
        "ratio": round(stream_s / move_s, 3),
        "relay_cpu_percent": round(100 * (time.thread_time() - cpu_before_s) / stream_s),
    }


async def _fill(live: LiveCluster, size: int) -> None:
    """Store documents of random text, which compression cannot shrink by more than a quarter."""
    async with live.client() as client:

        async def store(number: int) -> None:
            text = base64.b64encode(os.urandom(DOCUMENT_BYTES * 3 // 4)).decode()
            await client.create(SPACE, str(number))
            await client.send(SPACE, str(number), "put", {"value": text})

        numbers = range(math.ceil(size / DOCUMENT_BYTES))
        for start in numbers[::FILLING_AT_ONCE]:
            await asyncio.gather(*map(store, numbers[start : start + FILLING_AT_ONCE]))


async def time_stream(relay: Relay, way: DirectedLink, size: int) -> float:
    """Return the seconds that `size` bytes take on an established TCP connection. Its ends run in threads."""

    async def route(*_: object) -> Route:
        return Route(way, way[::-1])

    with socket.create_server((HOST, 0)) as listener:
        listener.settimeout(WITHIN_S)
        with closing(await relay.listen(0, listener.getsockname()[1], route)) as server:
            sender = await asyncio.to_thread(socket.create_connection, server.sockets[0].getsockname())
            receiver, _ = await asyncio.to_thread(listener.accept)
    with sender, receiver:
        began_s = time.monotonic()
        await asyncio.gather(asyncio.to_thread(sender.sendall, bytes(size)), asyncio.to_thread(_receive, receiver, size))
        return time.monotonic() - began_s


def _receive(connection: socket.socket, size: int) -> None:
    buffer = bytearray(MIB)
    while size:
        received = connection.recv_into(buffer)
        if not received:
            raise ConnectionResetError("the stream ended early")
        size -= received
