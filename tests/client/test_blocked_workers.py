"""Tests that a worker whose functions block their event loop leaves its asks to other workers."""

import asyncio

import pytest

from cluster.client import worker_runner
from cluster.client.asks import Ask
from cluster.client.worker_runner import WorkerPool
from cluster.v1 import documents_pb2 as wire
from cluster.workers.functions import worker


async def settle():
    for _ in range(30):
        await asyncio.sleep(0)


class Functions:
    """The event loop of the functions. It responds only while `free` is set, and its calls end once `done` is."""

    client = "the client of the functions"

    def __init__(self):
        self.free = asyncio.Event()
        self.free.set()
        self.done = asyncio.Event()

    async def responds(self, timeout_s):
        if timeout_s is None:
            await self.free.wait()
        return self.free.is_set()

    async def call(self, client, function, arguments, limit):
        await self.done.wait()
        return await function(*arguments)


class Cluster:
    """A client that delivers the asks of a test, and records what becomes of them and of their streams."""

    def __init__(self):
        self.waiting = asyncio.Queue()
        self.events = []

    async def asks(self, space, **options):
        self.events.append("opened")
        try:
            while True:
                yield await self.waiting.get()
        finally:
            self.events.append("closed")

    async def answer(self, space, key, ask, value, **options):
        self.events.append(f"answered {ask}: {value.decode()}")

    async def deliver(self, id):
        """Deliver an ask, and return the events since the last delivery."""
        leased = wire.LeasedAsk(ask=id, request=b"5", deadline_ms=3_600_000, attempt=1)
        self.waiting.put_nowait(Ask(leased, self.answer, self.answer, lambda ask, _: self.events.append(f"released {id}")))
        return await self.news()

    async def news(self):
        await settle()
        events = self.events
        self.events = []
        return events


@worker("payments@acme")
async def charge(cents: int, ask) -> str:
    return ask.client


@pytest.fixture
async def served(monkeypatch):
    monkeypatch.setattr(worker_runner, "AGAIN_S", 0)
    cluster = Cluster()
    functions = Functions()
    pool = WorkerPool(5, cluster.events.append, lambda: 0)
    pool.serve(cluster, "shop", [charge], functions)
    assert await cluster.news() == ["opened"]
    yield cluster, functions
    await pool.stop(0)


async def test_a_blocked_worker_closes_its_stream_until_its_loop_responds(served):
    cluster, functions = served
    functions.free.clear()
    assert await cluster.deliver("1") == ["released 1"]
    assert await cluster.deliver("2") == ["closed"]
    functions.free.set()
    assert await cluster.news() == ["opened"]


async def test_a_blocked_worker_keeps_the_stream_that_holds_a_lease(served):
    cluster, functions = served
    assert await cluster.deliver("1") == []
    functions.free.clear()
    assert await cluster.deliver("2") == ["released 2"]
    assert await cluster.deliver("3") == ["released 3"]


async def test_a_worker_whose_loop_responds_again_keeps_its_stream(served):
    cluster, functions = served
    functions.free.clear()
    await cluster.deliver("1")
    functions.free.set()
    functions.done.set()
    assert await cluster.deliver("2") == ['answered 2: "the client of the functions"', "released 2"]
