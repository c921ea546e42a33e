"""Tests that periodic checks survive a connection that has closed since the last one."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from unittest.mock import Mock

import pytest
import uvloop

from cluster.foundation.http2.link import taken_since
from cluster.foundation.http2.server import response_budget
from cluster.node.transport.tcp_packets import packets_of


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
def test_a_closed_socket_has_no_counters(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def check() -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            _, writer = await asyncio.open_connection(*server.getsockname())
            connection = writer.get_extra_info("socket")
            writer.close()
            await writer.wait_closed()
            assert taken_since(writer.transport, 0) == (0, False)
            assert packets_of(connection) is None

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(check())


def test_the_checks_continue_after_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = Mock()
    monkeypatch.setattr(response_budget, "asyncio", Mock(get_running_loop=lambda: loop))
    response_budget.ResponseBudget().count(Mock(look=Mock(side_effect=RuntimeError)), 1)
    _, check = loop.call_later.call_args.args
    with pytest.raises(RuntimeError):
        check()
    assert loop.call_later.call_count == 2
