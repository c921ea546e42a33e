"""Tests that every kind of listener on `::` serves one family if, and only if, the other is unavailable."""

import asyncio
import errno
import socket
import ssl

import pytest

from cluster.foundation.http2.dual_stack import accepts_both, bind_tcp, create_server
from cluster.foundation.http2.server.server import Http2Server
from cluster.node.transport.gossip import _Resolver, bind_udp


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


@pytest.fixture
def without_ipv6(monkeypatch):
    """A kernel that was booted with `ipv6.disable=1`."""
    create = socket.socket.__init__

    def create_unless_ipv6(self, family=-1, *arguments, **options):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        create(self, family, *arguments, **options)

    monkeypatch.setattr(socket.socket, "__init__", create_unless_ipv6)


async def test_a_machine_without_ipv6_is_served_on_ipv4(without_ipv6):
    with await bind_udp("::", 0) as datagrams:
        assert datagrams.getsockname()[0] == "0.0.0.0"
        assert not accepts_both(datagrams)
    async with await create_server(asyncio.Protocol, "::", 0) as plain:
        assert [each.getsockname()[0] for each in plain.sockets] == ["0.0.0.0"]

    secure = Http2Server({})
    port = await secure.listen("::", 0, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    socket.create_connection(("127.0.0.1", port)).close()
    await secure.stop(0)


async def test_gossip_ignores_an_ipv6_address_that_the_machine_cannot_send_to(without_ipv6, monkeypatch):
    async def getaddrinfo(host, port, **_):
        return [(socket.AF_INET, 0, 0, "", ("127.0.0.1", 0)), (socket.AF_INET6, 0, 0, "", ("::1", 0, 0, 0))]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", getaddrinfo)
    resolver = _Resolver()
    resolver.family = socket.AF_UNSPEC
    resolver.address("n2.test")
    await asyncio.gather(*resolver.tasks)
    assert resolver.address("n2.test") == "::ffff:127.0.0.1"
