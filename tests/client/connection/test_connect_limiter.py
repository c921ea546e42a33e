"""Tests that thousands of clients in one process open their streams a few at a time."""

from __future__ import annotations

import asyncio

import pytest

from cluster.client import connect
from cluster.client.connection import connect_limiter
from cluster.client.connection.connect_limiter import OPENING_MAX, ConnectLimiter
from tests.client.cluster_of_gateways import gateways
from tests.router.serving import eventually

ALICE = "alice@acme"
FOREVER_S = 1e6


async def test_streams_open_a_few_at_a_time_and_each_frees_a_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    """If thousands opened at once, all of them would time out and start again."""
    monkeypatch.setattr(connect_limiter, "HELD_S", FOREVER_S)
    turns = [asyncio.ensure_future(ConnectLimiter.of_this_loop().acquire()) for _ in range(OPENING_MAX + 2)]
    begun = [await turn for turn in turns[:OPENING_MAX]]
    assert [turn.done() for turn in turns[OPENING_MAX:]] == [False, False]
    begun[0].release()
    begun[0].release()
    begun.append(await turns[OPENING_MAX])
    assert not turns[-1].done(), "one that is over twice lets only one begin"
    begun[1].release()
    await turns[-1]


async def test_hung_gateways_do_not_block_other_clients_for_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connect_limiter, "HELD_S", 0.001)
    own = ConnectLimiter.of_this_loop()
    for _ in range(5 * OPENING_MAX):
        await own.acquire()
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")


async def test_a_clients_timeout_starts_when_it_gets_a_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connect_limiter, "HELD_S", FOREVER_S)
    loop, own, passed_s = asyncio.get_running_loop(), ConnectLimiter.of_this_loop(), 0.0
    clock = loop.time
    monkeypatch.setattr(loop, "time", lambda: clock() + passed_s)
    async with gateways() as cluster:
        before = [await own.acquire() for _ in range(OPENING_MAX)]
        opening = connect(cluster.addresses[0], principal=ALICE)
        waiting = asyncio.ensure_future(opening.__aenter__())
        await eventually(lambda: len(own._free._waiters or ()) == 1)
        passed_s = 3600.0
        await asyncio.sleep(0.001)  # whatever was due within the hour has happened
        assert not waiting.done()
        before[0].release()
        await (await waiting).create("text", "a")
        await opening.__aexit__(None, None, None)


async def test_event_loops_that_have_ended_are_forgotten() -> None:
    def others() -> int:
        return len(connect_limiter._of_loops)

    async def use() -> None:
        own = ConnectLimiter.of_this_loop()
        assert own is ConnectLimiter.of_this_loop()
        assert others() == before + 1

    before = others()
    await asyncio.to_thread(lambda: asyncio.run(use()))
    await eventually(lambda: others() == before)


async def test_a_client_frees_its_slot_once_its_stream_is_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connect_limiter, "HELD_S", FOREVER_S)
    own = ConnectLimiter.of_this_loop()
    for _ in range(OPENING_MAX - 1):
        await own.acquire()
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as first:
        await first.create("text", "a")
        async with connect(cluster.addresses[0], principal=ALICE) as second:
            assert (await second.send("text", "a", "echo")).position.index == 2
