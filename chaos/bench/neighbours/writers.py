"""The neighbours' load generator. It is a separate process, so that decoding a heavy response does not delay it.

`python -m chaos.bench.neighbours.writers ADDRESS` prints an empty line when it is ready, writes to small documents in both
shards until its standard input closes, and then prints its samples as JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import json
import random
import sys
import time
from collections.abc import AsyncIterator
from subprocess import PIPE
from typing import Final, NamedTuple

import uvloop

from chaos.bench.load import PRINCIPAL, SPACE, payload
from chaos.bench.measuring import RunFailed
from chaos.bench.pauses.workloads import PATIENT, sleep_until
from cluster.client import connect
from cluster.errors import DocumentExists
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.tools.local.local_cluster import environment_of_children

SHARDS: Final = (1, 2)
DOCUMENTS_PER_SHARD: Final = 8
RATE: Final = 200
"""Writes per second, over both shards."""


class Sample(NamedTuple):
    """One write. `due_s` is its scheduled time on the monotonic clock, which all processes share."""

    shard: int
    due_s: float
    latency_ms: float


def keys_in(shard: int, space: str, count: int) -> list[str]:
    """Return keys of a space that belong to one of SHARDS."""
    keys = (f"k{number}" for number in itertools.count())
    return list(
        itertools.islice((key for key in keys if SHARDS[key_hash(space, key) * len(SHARDS) // HASH_SPACE] == shard), count)
    )


@contextlib.asynccontextmanager
async def neighbours_writing(address: str) -> AsyncIterator[list[Sample]]:
    """Run the generator during the block. Yields a list that holds the samples afterwards. Raises RunFailed."""
    samples: list[Sample] = []
    command = (sys.executable, "-m", __name__, address)
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment_of_children()
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        await process.stdout.readline()
        yield samples
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        raise
    finally:
        process.stdin.close()
        output, errors = await process.communicate()
    if process.returncode:
        raise RunFailed(f"a neighbour's write failed: {errors.decode(errors='replace').strip()[-600:]}")
    samples += [Sample(*each) for each in json.loads(output)]


async def _write_until_input_closes(address: str) -> list[Sample]:
    """Write at Poisson-distributed times without waiting for replies. Latency counts from the schedule."""
    samples = []
    documents = [(shard, key) for shard in SHARDS for key in keys_in(shard, SPACE, DOCUMENTS_PER_SHARD)]
    chance = random.Random(0)
    closed = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    async with connect(address, principal=PRINCIPAL, settings=PATIENT) as client, asyncio.TaskGroup() as writes:

        async def write(due_s: float, shard: int, key: str) -> None:
            await client.send(SPACE, key, "put", payload())
            samples.append(Sample(shard, due_s, 1000 * (time.monotonic() - due_s)))

        for _, key in documents:
            with contextlib.suppress(DocumentExists):  # runs can share a cluster
                await client.create(SPACE, key)
        gc.disable()  # a collection in this process would count as the node's latency
        print(flush=True)
        due_s = time.monotonic()
        while not closed.done():
            due_s += chance.expovariate(RATE)
            await sleep_until(due_s)
            writes.create_task(write(due_s, *chance.choice(documents)))
    return samples


if __name__ == "__main__":
    json.dump(uvloop.run(_write_until_input_closes(sys.argv[1])), sys.stdout)
