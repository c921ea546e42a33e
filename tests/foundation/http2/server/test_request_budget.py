"""Tests for the limits on unfinished requests: per connection, per address, in total, and in memory."""

from __future__ import annotations

import grpc
import pytest
from grpc import aio

from cluster.foundation.http2.server.request_budget import ClientQuota, RequestBudget
from tests.foundation.http2.grpc_service import serving, unary
from tests.router.serving import eventually

ANN, BEN, EVE = ("10.0.0.1", 1), ("10.0.0.1", 2), ("10.0.0.2", 1)


def test_no_single_connection_or_address_can_use_the_whole_budget() -> None:
    shares = ClientQuota(2, 3, 4)
    taken = [shares.take(client, 1) for client in (ANN, ANN, ANN, BEN, BEN, EVE, EVE)]
    assert taken == [True, True, False, True, False, True, False]
    shares.give_back(ANN, 1)
    assert shares.take(EVE, 1)
    for client, amount in ((ANN, 1), (BEN, 1), (EVE, 2)):
        shares.give_back(client, amount)
    assert (shares.all, not shares._taken) == (0, True)


def test_callers_with_an_account_are_bounded_by_memory_alone() -> None:
    unfinished = RequestBudget(bytes_max=1_000_000)
    assert all(unfinished.enter(None) for _ in range(10_000))
    assert unfinished.hold(None, 1_000_001)
    assert not unfinished.hold(None, 1)
    unfinished.release(None, 1_000_001)
    assert unfinished.hold(None, 1)


async def test_the_unfinished_messages_of_all_connections_have_one_bound() -> None:
    unfinished = RequestBudget(bytes_max=1_000_000)
    async with serving(unfinished=unfinished) as (_, channel, _, _):
        unfinished.held_bytes += 1_000_001  # of other connections
        with pytest.raises(aio.AioRpcError) as raised:
            await unary(channel, "Echo")(bytes(300_000))
        assert raised.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert await unary(channel, "Echo")(b"whole at once") == b"whole at once"
        unfinished.held_bytes -= 1_000_001
        assert await unary(channel, "Echo")(bytes(300_000)) == bytes(300_000)
    await eventually(lambda: not unfinished.held_bytes)


def test_a_grant_raises_only_the_limit_per_connection() -> None:
    shares = ClientQuota(2, 5, 7)
    assert not shares.take(("a", 1), 3)
    assert not shares.take(("a", 1), 4, granted=3)
    clients = [("a", 1), ("a", 2), ("b", 1), ("c", 1)]
    assert [shares.take(client, 3, granted=100) for client in clients] == [True, False, True, False]
