"""Tests for detecting a hung gateway or viewer, whose connection stays open but carries no responses."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import h2.config
import h2.connection
import h2.settings
import pytest

from cluster.client.connection.channel import open_channel
from cluster.client.credentials import Credentials
from cluster.foundation.http2 import frames
from cluster.foundation.http2.limits import OF_CLIENTS, Http2Limits
from cluster.foundation.http2.server import server
from cluster.foundation.http2.server.connection import Connection
from cluster.foundation.http2.status import RpcError, StatusCode
from tests.foundation.http2.grpc_service import serving

NOTICED_MS = 15_000
SHORTER = 50
"""The tests divide the intervals by this."""


def test_both_sides_notice_within_fifteen_seconds() -> None:
    limits = Http2Limits()
    assert OF_CLIENTS.keepalive_ms + OF_CLIENTS.keepalive_timeout_ms < NOTICED_MS
    assert OF_CLIENTS.keepalive_ms > limits.ping_interval_min_ms, "or nodes end the connection"
    assert limits.keepalive_ms + limits.keepalive_timeout_ms + 2 * server.TICK_S * 1000 < NOTICED_MS


async def test_a_watch_only_client_detects_a_hung_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    pings = 0
    answer = Connection._on_ping

    def hang_after_two(self: Connection, flags: int, *ping: Any) -> None:
        nonlocal pings
        pings += not flags & frames.ACK
        if pings <= 2:
            answer(self, flags, *ping)

    monkeypatch.setattr(Connection, "_on_ping", hang_after_two)
    shorter = replace(
        OF_CLIENTS,
        keepalive_ms=OF_CLIENTS.keepalive_ms // SHORTER,
        keepalive_timeout_ms=OF_CLIENTS.keepalive_timeout_ms // SHORTER,
    )
    async with (
        serving(limits=Http2Limits(ping_interval_min_ms=0)) as (_, _, _, port),
        open_channel(f"127.0.0.1:{port}", Credentials(principal="ann@acme"), shorter) as channel,
    ):
        watching = channel.stream("/test.Service/Talk", bytes, bytes)
        async with asyncio.timeout(20):
            with pytest.raises(RpcError) as raised:
                await watching.read()
        assert raised.value.code is StatusCode.UNAVAILABLE
        assert pings == 3


@pytest.mark.parametrize("last_words", ["none", "the end of its side", "a broken rule"])
async def test_a_hung_viewer_is_disconnected_despite_a_large_backlog(monkeypatch: pytest.MonkeyPatch, last_words: str) -> None:
    monkeypatch.setattr(server, "TICK_S", server.TICK_S / SHORTER)
    shipped = Http2Limits()
    limits = Http2Limits(
        keepalive_ms=shipped.keepalive_ms // SHORTER,
        keepalive_timeout_ms=shipped.keepalive_timeout_ms // SHORTER,
        stall_ms=shipped.stall_ms // SHORTER,
    )
    async with serving(limits=limits) as (service, _, serving_it, port):
        client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
        client.initiate_connection()
        client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 1 << 30})
        client.increment_flow_control_window(1 << 30)
        for stream, method, message in ((1, "Count", b"5000"), (3, "Hang", b"")):  # 15 MB, more than a socket holds
            head = {":method": "POST", ":scheme": "http", ":path": f"/test.Service/{method}", ":authority": "a"}
            client.send_headers(stream, [*head.items(), ("te", "trailers"), ("content-type", "application/grpc")])
            client.send_data(stream, b"\0" + len(message).to_bytes(4) + message, end_stream=True)
        _, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
        writer.write(client.data_to_send())
        await asyncio.wait_for(service.hanging.acquire(), 20)
        assert not service.cancelled.is_set()
        if last_words == "the end of its side":
            writer.write_eof()
        elif last_words == "a broken rule":
            writer.write(frames.frame(frames.PUSH_PROMISE, 0, 1))
        assert await asyncio.wait_for(service.cancelled.wait(), 20), "its call has ended"
        assert not serving_it.connections
        writer.close()
