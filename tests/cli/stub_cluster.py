"""A cluster of one node that exists only in memory, for tests of what commands ask and print. It needs no socket."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

from google.protobuf.message_factory import GetMessageClass

from cluster.cli import cluster_calls
from cluster.ids import Position
from cluster.tools.local.connections import NamedCluster, by_name
from cluster.v1 import admin_pb2
from tests.cli.terminal import called
from tests.tools.stub_nodes import response_to

METHODS = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name
CLOSING_TURNS = 10
"""Other tasks run while a client closes."""


class StubCluster:
    """The cluster that all commands reach during a test. It also serves as their client, so tests may add a client's methods.

    answers: for each admin method, what `response_to` takes.
    keys: the documents of every space.
    """

    def __init__(self, monkeypatch, folder):
        self.folder = folder
        self.keys = []
        self.answers = {
            "GetStatus": {"node_id": "n1"},
            "ListNodes": {},
            "Where": {"shard": {"replicas": [{"node_id": "n1"}]}},
        }
        self._requests = []
        stub = self

        class Access(NamedCluster):
            async def call(self, route, method, request, timeout_s):
                return await stub._respond(method.name, request)

        @asynccontextmanager
        async def open_client(*_, **__):
            try:
                yield self
            finally:
                for _ in range(CLOSING_TURNS):
                    await asyncio.sleep(0)

        self.access = Access(["node.invalid:7000"], by_name)
        monkeypatch.setattr(cluster_calls, "resolve_cluster", lambda _: self.access)
        monkeypatch.setattr(cluster_calls, "open_client", open_client)

    def moot(self, words, *more, **options):
        """Run a command."""
        return called(*words.split(), *more, cwd=self.folder, **options)

    def asked(self, method):
        """The requests of an admin method, in order."""
        return [request for name, request in self._requests if name == method]

    async def admin(self, method, **fields):
        return await self._respond(method, GetMessageClass(METHODS[method].input_type)(**fields))

    async def list(self, space, prefix="", page_size=0):
        for key in self.keys:
            if key.startswith(prefix):
                yield key, Position(1, 7)

    async def _respond(self, method, request):
        await asyncio.sleep(0)
        self._requests.append((method, request))
        return response_to(request, METHODS[method], self.answers[method])


def returning(result):
    """A coroutine function with a fixed result."""

    async def function(*_, **__):
        return result

    return function


def streaming(*items):
    """A function that opens a stream of these items, like `Client.watch`."""

    async def stream():
        for item in items:
            yield item

    @asynccontextmanager
    async def opened(*_, **__):
        yield stream()

    return opened


def answer_of(value):
    """A document's answer at position 1.7."""
    return SimpleNamespace(position=Position(1, 7), value=value)
