"""Servers for the tests of client connections."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cluster.client import Client, Settings, connect
from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Operation, Reply
from cluster.router.server import Gateway
from tests.client.cluster_of_gateways import HOST, Gateways, Relay, gateways
from tests.leaks.check import no_leaks
from tests.router.echo_backend import EchoBackend, EchoStream


class Apart(EchoBackend):
    """A node that does not reach the leaders of some documents. away: key -> gateways that do."""

    def __init__(self, whole: EchoBackend | None = None) -> None:
        super().__init__()
        self.away: dict[str, str] = {}
        self.refused = 0
        if whole is not None:
            self.documents = whole.documents

    def run(self, stream: EchoStream, operation: Operation) -> None:
        gateways = self.away.get(operation.key)
        if gateways is None:
            super().run(stream, operation)
            return
        self.refused += 1
        stream.put(Reply(operation.id, failure=failure_of(LeaderOutOfReach("cut off", retry_after_ms=5, gateways=gateways))))


@asynccontextmanager
async def nodes(count: int) -> AsyncIterator[tuple[list[Apart], list[str]]]:
    """Nodes with one gateway each, and the addresses of the gateways."""
    first = Apart()
    backends = [first, *(Apart(first) for _ in range(count - 1))]
    gateways = [Gateway(backend) for backend in backends]
    addresses = [f"{HOST}:{await gateway.start()}" for gateway in gateways]
    async with no_leaks(gateways):
        try:
            yield backends, addresses
        finally:
            for gateway in gateways:
                await gateway.stop(0)


SHOP = "shop@acme"
QUICK = Settings(backoff_min_ms=1, backoff_max_ms=20)


@asynccontextmanager
async def shop(count: int = 1) -> AsyncIterator[tuple[Gateways, Relay, Client]]:
    """Gateways, a relay before the first one, and a client that knows only the relay. There is a document text/a."""
    async with (
        gateways(count) as cluster,
        Relay(cluster.addresses[0]) as relay,
        connect(relay.address, principal=SHOP, settings=QUICK) as client,
    ):
        await client.create("text", "a")
        yield cluster, relay, client
