"""Tests that the y-websocket endpoint ends when its client leaves, at whichever step of the event loop."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.yjs.encoding import EMPTY_UPDATE
from cluster.yjs.websocket import STEP_2, _Connection

ITERATIONS = 50
"""Enough iterations of the event loop for a connection to end."""


async def pass_iterations(count):
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("delay", range(5))
async def test_a_client_that_leaves_right_after_its_reply_leaves_no_task(delay):
    async def messages():
        await pass_iterations(ITERATIONS)
        yield {"type": "websocket.receive", "bytes": STEP_2 + bytes([len(EMPTY_UPDATE)]) + EMPTY_UPDATE}
        await pass_iterations(delay)
        yield {"type": "websocket.disconnect"}

    async def no_change(seen):
        await asyncio.Event().wait()

    connection = _Connection(Mock(receive=messages().__anext__), Mock(), Mock())
    connection._greet = AsyncMock(return_value=Mock(view={"awareness": {}, "last": 0}))
    connection._store = AsyncMock()
    connection._awareness.changes = Mock(return_value=b"")
    connection._next = no_change

    serving = asyncio.create_task(connection.serve())
    await pass_iterations(2 * ITERATIONS)
    assert not serving.cancel(), "the connection is still being served"
    await serving
