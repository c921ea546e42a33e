"""Times each operation in virtual time, alone and under load.

`python -m tests.round_trips.measure` prints one line of JSON for each measurement.
"""

from tests.virtual_time import VirtualTimeLoop  # isort: split

import asyncio
import hashlib
import itertools
import json
import random
import time
from contextlib import asynccontextmanager, nullcontext

from chaos.plans.topology import Topology
from tests.round_trips.stack import LEADER, SPACE, running_stack

REGIONS = Topology((100.0, 160.0, 240.0))
"""The leader's nearest majority is much closer than its other follower, which is also the distant gateway."""
EQUIDISTANT = Topology((140.0,))
PLACES = ((LEADER, 0.0), ("n3", 180.0))
"""The gateways of the clients, and their round trips to them."""
LARGE_BYTES = 8 << 20
PER_SECOND = 50
KEYS = [f"k{number}" for number in range(64)]
SOURCE = random.Random(1)


def report(operation, took_ms, is_loaded, legs_ms, **facts):
    """legs_ms: the round trips from client to gateway, from gateway to leader, and between replicas."""
    print(json.dumps({"operation": operation, "ms": round(took_ms), "loaded": is_loaded, "legs_ms": legs_ms, **facts}))


async def timed(work):
    began_s = time.monotonic()
    await work
    return (time.monotonic() - began_s) * 1000


async def slowest(attempt, times=3):
    """Time an operation at random moments, so that it cannot keep step with a batch."""
    times_ms = []
    for _ in range(times):
        await asyncio.sleep(SOURCE.uniform(0.0, 0.2))
        times_ms.append(await timed(attempt()))
    return max(times_ms)


@asynccontextmanager
async def load(client):
    """Write and read PER_SECOND times a second each, without waiting for the responses."""

    async def offer():
        for key in itertools.cycle(KEYS):
            calls.create_task(client.send(SPACE, f"busy-{key}", "add", {}))
            calls.create_task(client.read(SPACE, f"busy-{key}"))
            await asyncio.sleep(SOURCE.expovariate(PER_SECOND))

    await write_all(client, "busy-")
    async with asyncio.TaskGroup() as calls:
        offering = calls.create_task(offer())
        await asyncio.sleep(1)
        yield
        offering.cancel()


async def write_all(client, prefix="", text=lambda: ""):
    await asyncio.gather(*[client.send(SPACE, prefix + key, "add", {"text": text()}) for key in KEYS])


async def time_calls(connect, key):
    """Yield the name and the duration of each operation of a client."""
    client = await connect()

    def write():
        return client.send(SPACE, key, "add", {})

    async def first_call():
        await (await connect()).send(SPACE, key, "add", {})

    def query():
        return client.aggregate(SPACE, "Boxes")

    await write()
    await query()  # the first query of an aggregate also counts the documents
    yield "Write", await slowest(write)
    yield "Read", await slowest(lambda: client.read(SPACE, key))
    yield "Query", await slowest(query)
    yield "First call", await slowest(first_call, times=1)

    async with (await connect()).watch(SPACE, key) as watch:
        await anext(watch)
        yield "Delta", await slowest(lambda: asyncio.gather(write(), anext(watch)))


async def time_files(connect, key):
    client, data = await connect(), SOURCE.randbytes(LARGE_BYTES)
    await client.send(SPACE, key, "add", {})

    async def upload():
        await client.send(SPACE, key, "attach", {"file": await client.upload(SPACE, key, data)})

    async def download():
        assert (await client.blob(SPACE, key, hashlib.sha256(data).hexdigest())).data == data

    yield "Upload", await timed(upload())
    yield "Download", await timed(download())


async def measure_clients(is_loaded):
    async with running_stack(shards=1) as stack:
        await stack.spread(REGIONS)
        neighbour = await (await stack.route_to(LEADER))()
        async with load(neighbour) if is_loaded else nullcontext():
            for number, (gateway, client_ms) in enumerate(PLACES):
                connect = await stack.route_to(gateway, client_ms)
                legs_ms = (client_ms, REGIONS.round_trip_ms(gateway, LEADER), REGIONS.round_trip_ms(LEADER, "n2"))
                for operations in (time_calls, time_files):
                    async for operation, took_ms in operations(connect, f"timed{number}"):
                        report(operation, took_ms, is_loaded, legs_ms)


async def measure_move(is_loaded):
    async with running_stack(shards=1, spares=["n4"]) as stack:
        client = await (await stack.route_to(LEADER))()
        for key in KEYS:
            await client.send(SPACE, key, "add", {"text": SOURCE.randbytes(LARGE_BYTES // len(KEYS) // 2).hex()})
        await stack.spread(EQUIDISTANT)
        replicas = stack.nodes["n4"].core.replicas

        async def snapshot():
            await stack.until(lambda: 1 in replicas)
            return await timed(stack.until(lambda: replicas[1].cache.generation))

        async def move():
            while not (step := await client.admin("MoveReplica", shard_id=1, from_node="n3", to_node="n4")).done:  # noqa: ASYNC110
                await asyncio.sleep(step.retry_after_ms / 1000)
            await stack.until(lambda: not replicas[1].incomplete)

        async with load(client) if is_loaded else nullcontext():
            times_ms = await asyncio.gather(snapshot(), timed(move()))
        for operation, took_ms in zip(("Snapshot", "Move"), times_ms, strict=True):
            report(operation, took_ms, is_loaded, (0, 0, EQUIDISTANT.farthest_ms))


async def measure_failover(is_loaded):
    async with running_stack(shards=8) as stack:
        client = await (await stack.route_to("n2"))()
        await write_all(client)
        await stack.spread(EQUIDISTANT)
        replicas = stack.nodes["n2"].core.replicas

        async with load(client) if is_loaded else nullcontext():
            terms = {shard: replica.raft.term for shard, replica in replicas.items()}
            stack.nodes[LEADER].up = False
            await asyncio.sleep(1.5 * EQUIDISTANT.farthest_ms / 1000)  # a reset arrives, and the next dial is refused
            stack.nodes[LEADER].crash()
            took_ms = await timed(stack.until(stack.settled))
            await write_all(client)
        elections = max(replica.raft.term - terms[shard] for shard, replica in replicas.items())
        report("Failover", took_ms, is_loaded, (0, 0, EQUIDISTANT.farthest_ms), elections=elections)


if __name__ == "__main__":
    for measure, is_loaded in itertools.product((measure_clients, measure_move, measure_failover), (False, True)):
        with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
            runner.run(measure(is_loaded))
