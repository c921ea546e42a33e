"""Tests for the watches of transports without a session."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.errors import CodeMissing
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.router.grpc_errors import FailedCall
from cluster.router.sessions import delta_stream

NOT_COMPILED = Reply(1, failure=failure_of(CodeMissing("the code is being compiled")))
VIEW = Delta(1, 0, 0, 1, 1, reset=True, body=b"{}")


async def first_delta(*responses):
    """Follow a live query on a node that responds to each request with the next of these lists of events."""
    remaining = iter(responses)

    def open_stream(deliver, principal):
        return SimpleNamespace(submit=lambda operations: deliver(next(remaining)), close=lambda: None)

    deltas = delta_stream.follow(SimpleNamespace(open=open_stream), Operation(0, Kind.WATCH, "market", "", "ann@acme"))
    try:
        return await anext(deltas)
    finally:
        await deltas.aclose()


async def test_a_live_query_waits_until_the_node_has_compiled_its_code():
    assert await first_delta([NOT_COMPILED], [NOT_COMPILED], [VIEW, Reply(1)]) is VIEW


async def test_a_live_query_does_not_wait_forever(monkeypatch):
    monkeypatch.setattr(delta_stream, "CODE_WAIT_S", 0)
    with pytest.raises(FailedCall):
        await first_delta([NOT_COMPILED])
