"""Tests that every kind of listener on `::` falls back to IPv6 if its port is taken on IPv4, and only then."""

import socket

import pytest

from cluster.foundation.http2.dual_stack import accepts_both, bind_tcp
from cluster.node.transport.gossip import bind_udp


async def bind(kind, port):
    if kind == socket.SOCK_DGRAM:
        return await bind_udp("::", port)
    listening = bind_tcp("::", port, reuse_port=False)
    listening.listen()
    return listening


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
async def test_a_port_that_is_taken_on_ipv4_is_served_on_ipv6(kind, caplog):
    with await bind(kind, 0) as free:
        assert accepts_both(free)
        port = free.getsockname()[1]
    assert not caplog.text

    with socket.socket(socket.AF_INET, kind) as other:
        other.bind(("127.0.0.1", port))
        with await bind(kind, port) as bound:
            assert not accepts_both(bound)
            with pytest.raises(OSError, match="in use"):
                await bind(kind, port)
    assert caplog.text.count(f"port {port} is taken on IPv4") == 1
