"""Benchmarks unary gRPC calls with h2load, as for etcd, against a Moot node and against a minimal `grpc.aio` echo server.

`python -m chaos.bench.calls` runs the echo server. It prints its port and exits when its standard input closes.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import Any, Final

import grpc
from grpc import aio

from chaos.bench import h2load
from chaos.bench.h2load import Concurrency
from chaos.bench.load import KEY_PREFIX, PRINCIPAL, SPACE, payload
from chaos.bench.measuring import RunFailed
from cluster.v1 import documents_pb2 as wire

SERVICE: Final = "cluster.v1.DocumentService"
ECHO: Final = "bench.Echo/Echo"
METADATA: Final = {"moot-principal": PRINCIPAL}


def load_moot(port: int, in_flight: int, seconds: float) -> dict[str, Any]:
    """Send messages to one document for about `seconds`. Raises RunFailed if the document did not get each exactly once."""
    document = wire.Document(space=SPACE, key=f"{KEY_PREFIX}0")
    request = wire.SendRequest(document=document, channel="put", payload=payload()).SerializeToString()
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        read = channel.unary_unary(f"/{SERVICE}/Read", wire.ReadRequest.SerializeToString, wire.ReadResponse.FromString)

        def position() -> int:
            index: int = read(wire.ReadRequest(document=document), metadata=tuple(METADATA.items())).position.index
            return index

        requests = h2load.requests_for(seconds, port, f"{SERVICE}/Send", request, Concurrency.of(in_flight), METADATA)
        before = position()
        load = h2load.run(port, f"{SERVICE}/Send", request, Concurrency.of(in_flight), requests, METADATA)
        verified = position() - before
    if verified != requests or load.succeeded != requests:
        raise RunFailed(f"sent {requests} messages, h2load saw {load.succeeded} succeed, the document got {verified}")
    return asdict(load)


def load_echo(port: int, in_flight: int, seconds: float) -> dict[str, Any]:
    """Apply the same load as `load_moot` to the echo server."""
    request = payload()
    requests = h2load.requests_for(seconds, port, ECHO, request, Concurrency.of(in_flight), METADATA)
    return asdict(h2load.run(port, ECHO, request, Concurrency.of(in_flight), requests))


@contextmanager
def echo_server() -> Iterator[int]:
    """Run the echo server as a subprocess for the duration of a `with` block, and yield its port."""
    process = subprocess.Popen([sys.executable, "-m", "chaos.bench.calls"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield int(process.stdout.readline())
    finally:
        process.communicate(timeout=10)


async def serve_echo() -> None:
    """Echo until standard input ends."""

    async def echo(request: bytes, _context: Any) -> bytes:
        return request

    server = aio.server()
    service, _, method = ECHO.partition("/")
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler(service, {method: grpc.unary_unary_rpc_method_handler(echo)}),)
    )
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    await server.start()
    await asyncio.to_thread(sys.stdin.read)
    await server.stop(None)


if __name__ == "__main__":
    asyncio.run(serve_echo())
