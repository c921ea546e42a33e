"""Measures a node's CPU cost for an HTTP POST to a document, compared with the same message over gRPC.

It uses one node and one document. The protocols are interleaved, so that other load on the machine affects them equally. Each
message in flight has its own connection, as HTTP/1.1 requires. The document must receive each message exactly once.

cpu_us   the node's CPU time per message
ratio    the median ratio of that time to the gRPC run in the same round
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

from chaos.bench import h2load
from chaos.bench.h2load import Concurrency, Load
from chaos.bench.load import METADATA, SERVICE, payload
from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, machine
from chaos.live.processes import LiveCluster
from cluster.documents.deploy import bundle
from cluster.v1 import documents_pb2 as wire

SPACE: Final = "board"
KEY: Final = "one"
SOURCE: Final = '''
"""A word that everybody may set, by a message or by a request."""

from moot import Command, Document, Request, anyone, field, on


class Board(Document):
    """One word. The count makes each write a change, although h2load repeats one request."""

    gate = anyone
    value: str = field.public("")
    writes: int = field.private(0)

    @on.message
    def put(self, ctx: Command, value: str) -> None:
        self.value = value
        self.writes += 1

    @on.http("/put")
    def post(self, ctx: Command, request: Request) -> None:
        self.value = request.json(dict)["value"]
        self.writes += 1
'''
WAYS: Final = {"grpc": "gRPC", "http1": "POST, HTTP/1.1", "http2": "POST, HTTP/2"}
WARM_UP: Final = 300

Send = Callable[[int, int], Load]
"""Sends messages, given their number and the number in flight."""


async def bench_http(
    folder: Path, say: ProgressCallback, *, levels: Sequence[int], seconds: float, repeat: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed if the document did not receive each message exactly once."""
    async with LiveCluster(folder, 1, shards=1) as live, live.client() as client:
        await live.deploy_bundle(SPACE, bundle.from_source(SOURCE, name=SPACE).encode())
        first = await client.create(SPACE, KEY)
        node = live.process(live.nodes[0])
        ways = ways_to(live.nodes[0].client_port)
        found, sent = [], 0
        for in_flight in levels:
            requests = {}
            for way, send in ways.items():
                probe = await asyncio.to_thread(send, max(WARM_UP, in_flight), in_flight)
                requests[way] = max(in_flight, int(probe.per_s * seconds))
                sent += probe.requests
            runs: dict[str, list[tuple[float, float]]] = {way: [] for way in ways}
            for turn in range(repeat):
                say(f"run {turn + 1}/{repeat}: {in_flight} in flight")
                for way, send in ways.items():
                    before = cpu_s(node)
                    load = await asyncio.to_thread(send, requests[way], in_flight)
                    used_s = cpu_s(node) - before
                    runs[way].append((load.per_s, 1e6 * used_s / load.requests))
                    sent += load.requests
            found.append({"in_flight": in_flight, **{way: _summary(runs[way], runs["grpc"]) for way in ways}})
        got = (await client.read(SPACE, KEY)).position.index - first.position.index
    if got != sent:
        raise RunFailed(f"sent {sent} messages, and the document got {got}")
    return {
        "seconds": seconds,
        "repeat": repeat,
        **machine(),
        "levels": found,
    }


def ways_to(port: int) -> dict[str, Send]:
    """Return a sender for each protocol, for the node at this port."""
    document, json = wire.Document(space=SPACE, key=KEY), {"content-type": "application/json", **METADATA}
    request = wire.SendRequest(document=document, channel="put", payload=payload()).SerializeToString()
    call = partial(h2load.run, port, f"{SERVICE}/Send", request, headers=METADATA)
    post = partial(h2load.post, port, f"/{SPACE}/{KEY}/put", payload(), headers=json)
    return {
        "grpc": lambda requests, in_flight: call(shape=Concurrency(in_flight, 1), requests=requests),
        "http1": lambda requests, in_flight: post(shape=Concurrency(in_flight, 1), requests=requests, http1=True),
        "http2": lambda requests, in_flight: post(shape=Concurrency(in_flight, 1), requests=requests),
    }


def _summary(runs: Sequence[tuple[float, float]], grpc: Sequence[tuple[float, float]]) -> dict[str, float]:
    summary: dict[str, float] = {
        "per_s": round(median(per_s for per_s, _ in runs)),
        "cpu_us": round(median(us for _, us in runs)),
    }
    if runs is not grpc:
        summary["ratio"] = round(median(us / other for (_, us), (_, other) in zip(runs, grpc, strict=True)), 2)
    return summary
