"""Tests that a timeout measures a peer's silence, and not the whole exchange or the DNS lookup."""

import asyncio
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.node.transport import introduction
from cluster.node.transport.dialling import SLOW_LOOKUP_MS, dial
from cluster.node.transport.patience import note_progress, patience, suspended
from cluster.node.transport.peer_wire import HELLO_BYTES_MAX, Refused, encode_opening
from tests.skipped_time import elapsed_s, run


def expiry_of(work, seconds=2):
    """Return when a timeout expires around `work` and the silence after it."""

    async def wait():
        with suppress(TimeoutError):
            async with patience(seconds):
                await work()
                await asyncio.sleep(3_600)
        return elapsed_s()

    return run(wait())


def test_progress_restarts_every_enclosing_timeout_even_from_another_task():
    async def exchange():
        async with patience(5):
            for _ in range(3):
                await asyncio.sleep(1)
                note_progress()

    assert expiry_of(lambda: asyncio.create_task(exchange())) == 3 + 2


def test_a_timeout_stands_still_until_its_last_suspension_ends():
    async def work():
        with suspended():
            with suspended():
                await asyncio.sleep(10)
            note_progress()
            await asyncio.sleep(10)

    assert expiry_of(work) == 20 + 2


def test_progress_does_not_revive_a_timeout_that_has_expired_or_ended():
    async def cleanup():
        try:
            await asyncio.sleep(10)
        finally:
            note_progress()

    async def straggler():
        async with patience(1):
            task = asyncio.create_task(cleanup())
        await task

    assert expiry_of(cleanup) == 2
    assert expiry_of(straggler, 20) == 10 + 20


@pytest.mark.parametrize(("lookup_ms", "logged"), [(SLOW_LOOKUP_MS, []), (5_000, [5_000])])
def test_a_slow_lookup_is_logged_and_a_connection_counts_as_progress(caplog, lookup_ms, logged):
    async def getaddrinfo(host, port, **_):
        await asyncio.sleep(lookup_ms / 1000)
        return [(0, 0, 0, "", ("127.0.0.1", port))]

    async def work():
        asyncio.get_running_loop().getaddrinfo = getaddrinfo
        await dial("n2.example", 7401, 1_500, lambda host, port: asyncio.sleep(1))

    assert expiry_of(work) == lookup_ms / 1000 + 1 + 2
    assert [record.args["took_ms"] for record in caplog.records] == logged


def test_each_part_of_a_response_counts_as_progress(monkeypatch):
    response = encode_opening(Refused("superseded"))

    async def work():
        reader = asyncio.StreamReader()
        monkeypatch.setattr(introduction, "dial", AsyncMock(return_value=(reader, Mock())))
        for second, byte in enumerate(response, 1):
            asyncio.get_running_loop().call_later(second, reader.feed_data, bytes([byte]))
        await introduction.ask("n2.example", 7401, Refused(""), None, HELLO_BYTES_MAX)

    assert expiry_of(work) == len(response) + 2
