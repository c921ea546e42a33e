"""Measures the restart time of a cluster that must replay its whole log.

With checkpoints disabled, the benchmark sends many messages to one document, kills all nodes, and restarts them. It
does so twice: with many messages in flight, which share log entries, and with single messages, which have an entry each.

restart_to_read_s    time from starting the processes until a linearizable read of the last state
replayed_per_s       replayed commands per second between a gateway's first response and that read. This period includes the
                     election and the replication of the last entries, so the replay itself is faster.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import SPACE, payload
from chaos.bench.measuring import ProgressCallback
from chaos.live.processes import LiveCluster, until
from cluster.client import Client, PendingAnswer
from cluster.errors import ClusterError
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.examples import example

KEY: Final = "recover"
IN_FLIGHT: Final = 1000
RECOVER_TIMEOUT_S: Final = 600.0


async def bench_recover(
    folder: Path, say: ProgressCallback, *, messages: int, single_messages: int, nodes: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises NotReached if recovery fails, ClusterError if messages are lost."""
    batched = await _measure(folder / "batched", say, messages, IN_FLIGHT, nodes)
    return {**batched, "single": await _measure(folder / "single", say, single_messages, 1, nodes)}


async def _measure(folder: Path, say: ProgressCallback, messages: int, in_flight: int, nodes: int) -> dict[str, Any]:
    async with LiveCluster(folder, nodes, shards=1, settings={"checkpoints": "off"}) as live:
        await live.deploy(SPACE, example(SPACE))
        say(f"sending {messages} messages to one document, {in_flight} at a time")
        async with live.client(settings=Settings(operation_timeout_ms=120_000)) as client:
            await client.create(SPACE, KEY)
            began = time.monotonic()
            await _send(client, messages, in_flight)
            sent_s = time.monotonic() - began
        await live.converged(SPACE, KEY, messages + 1)
        say("killing all nodes at once, and starting them again")
        await live.kill_all()
        began = time.monotonic()
        live.start_all()
        answered_s = await _first_answer(live, began)
        index = await _linearizable_read(live)
        read_s = time.monotonic() - began
        if index != messages + 1:
            raise ClusterError(f"the document came back at index {index} instead of {messages + 1}")
        await live.converged(SPACE, KEY, messages + 1, RECOVER_TIMEOUT_S)
        all_s = time.monotonic() - began
    return {
        "messages": messages,
        "nodes": nodes,
        "sent_per_s": round(messages / sent_s),
        "restart_to_gateway_s": round(answered_s, 3),
        "restart_to_read_s": round(read_s, 3),
        "restart_to_all_replicas_s": round(all_s, 3),
        "replayed_per_s": round((messages + 1) / max(1e-9, read_s - answered_s)),
        "lost": messages + 1 - index,
    }


async def _send(client: Client, messages: int, in_flight: int) -> None:
    pending: deque[PendingAnswer] = deque()
    sent = 0
    while sent < messages or pending:
        while sent < messages and len(pending) < in_flight:
            pending.append(client.send_nowait(SPACE, KEY, "put", payload()))
            sent += 1
        await pending.popleft()
        while pending and pending[0].done():
            await pending.popleft()


async def _first_answer(live: LiveCluster, began: float) -> float:
    async def probe() -> bool:
        for node in live.nodes:
            try:
                await live.ask(node, "GetStatus")
            except ClusterError:
                continue
            return True
        return False

    await until(probe, "a gateway that answers", RECOVER_TIMEOUT_S, exact=True)
    return time.monotonic() - began


async def _linearizable_read(live: LiveCluster) -> int:
    async with asyncio.timeout(RECOVER_TIMEOUT_S), live.client(settings=Settings(operation_timeout_ms=600_000)) as client:
        return (await client.read(SPACE, KEY)).position.index
