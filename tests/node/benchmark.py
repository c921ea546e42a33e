"""A benchmark of the cost of tracing: `python tests/node/benchmark.py [rounds]`.

Three real node cores with in-memory engines run in one thread and receive batches of messages. Rounds with and without tracing
alternate in one process, so only the ratio of their times is meaningful. With tracing, one call in a hundred is sampled, and
its spans are built but not exported.
"""

from __future__ import annotations

import gc
import random
import sys
import time
from statistics import median

from opentelemetry.sdk.trace import SpanProcessor

from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import Kind
from cluster.node.monitoring.call_latency import InFlightCalls, LatencyHistogram
from cluster.node.telemetry.span_export import SpanExport
from cluster.node.telemetry.tracing import TracedCalls, Tracing
from tests.node.core.world import Client, World

DOCUMENTS = 64
BATCH = 512
BATCHES = 20


def once(world: World, client: Client, calls: InFlightCalls, tracings: list[Tracing]) -> float:
    """Seconds of processor time for BATCHES entries of BATCH messages, applied everywhere."""
    gc.collect()
    started = time.process_time()
    for _ in range(BATCHES):
        operations = [client.operation(Kind.SEND, f"d{n % DOCUMENTS}", "refuse", b"{}") for n in range(BATCH)]
        calls.record_calls(operations, world.now_ms)
        client.submit_all(*operations)
        last = operations[-1].id
        world.run_until(lambda last=last: last in client.replies)
        calls.record_replies(client.order, world.now_ms)
        client.order.clear()
        for tracing in tracings:
            tracing.flush()
    client.replies.clear()
    world.run(20)
    return time.process_time() - started


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 15
    world = World(shards=1)
    world.start()
    client = world.client(next(iter(world.names)))
    for number in range(DOCUMENTS):
        client.insist(Kind.CREATE, f"d{number}")
    client.order.clear()
    tracings = []
    for name, node in world.nodes.items():
        config = NodeConfig(node_id=name, data_dir="d", traces_permille=10)
        export = SpanExport(config, SpanProcessor())
        tracings.append(Tracing(config, node.core.context.traces, random.Random(1), export))
    traced = TracedCalls(LatencyHistogram(), tracings[0], (client.node.name, client.number))
    ways = {"without": (InFlightCalls(LatencyHistogram()), []), "with": (traced, tracings)}
    once(world, client, *ways["with"])
    spent: dict[str, list[float]] = {way: [] for way in ways}
    for number in range(rounds):
        for way in list(ways)[:: 1 if number % 2 else -1]:
            spent[way].append(once(world, client, *ways[way]))
    ratios = sorted(one / other for one, other in zip(spent["with"], spent["without"], strict=True))
    least, most = ratios[len(ratios) // 4], ratios[-1 - len(ratios) // 4]
    print(f"{median(spent['without']) / BATCHES / BATCH * 1e6:.1f} us of processor time a message, with three replicas")
    print(f"with traces / without, of {rounds} rounds each: {median(ratios):.3f} (half of them {least:.3f} to {most:.3f})")


if __name__ == "__main__":
    main()
