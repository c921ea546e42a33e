"""Tests for listeners that serve both address families. Their sockets are bound on loopback only."""

import asyncio
import errno
import socket
import ssl

import pytest

from cluster.foundation.http2 import dual_stack
from cluster.foundation.http2.dual_stack import bind_tcp, create_server, is_dual_stack, unmap_address
from cluster.foundation.http2.server.server import Http2Server


class Socket:
    """A socket that records its options, and whose `bind` raises the given errors in turn."""

    def __init__(self, *errors):
        self.errors = list(errors)
        self.options = {}
        self.state = "new"

    def setsockopt(self, level, name, value):
        self.options[level, name] = value

    def bind(self, address):
        if self.errors:
            raise OSError(self.errors.pop(0), "no")
        self.state = "bound"

    def close(self):
        self.state = "closed"


def test_only_the_ipv6_wildcard_is_dual_stack():
    hosts = ["::", "0:0:0:0:0:0:0:0", "::1", "0", "", "0.0.0.0", "localhost"]
    assert list(filter(is_dual_stack, hosts)) == hosts[:2]


def test_a_mapped_address_is_reported_as_ipv4():
    hosts = {"::ffff:192.0.2.1": "192.0.2.1", "192.0.2.1": "192.0.2.1", "::ffff:1": "::ffff:1"}
    assert [unmap_address((host, 80, 0, 0)) for host in hosts] == [(host, 80) for host in hosts.values()]


@pytest.mark.parametrize(("errors", "only_ipv6"), [([], False), ([errno.EADDRINUSE], True)])
@pytest.mark.parametrize("reuse_port", [False, True])
def test_a_listener_serves_ipv4_too_unless_the_port_is_taken_there(monkeypatch, errors, only_ipv6, reuse_port):
    monkeypatch.setattr(dual_stack.socket, "socket", lambda *kind: Socket(*errors))
    bound = bind_tcp("::", 80, reuse_port)
    assert bound.state == "bound"
    assert bound.options == {
        (socket.SOL_SOCKET, socket.SO_REUSEADDR): True,
        (socket.SOL_SOCKET, socket.SO_REUSEPORT): reuse_port,
        (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY): only_ipv6,
    }


def test_any_other_error_is_raised_and_closes_the_socket(monkeypatch):
    denied = Socket(errno.EACCES)
    monkeypatch.setattr(dual_stack.socket, "socket", lambda *kind: denied)
    with pytest.raises(PermissionError, match=r"cannot bind \[::\]:80: no"):
        bind_tcp("::", 80, False)
    assert denied.state == "closed"


async def test_a_cancelled_start_keeps_no_port(monkeypatch):
    servers = []

    async def cancel(server):
        servers.append(server)
        raise asyncio.CancelledError

    monkeypatch.setattr(asyncio.Server, "start_serving", cancel)
    with pytest.raises(asyncio.CancelledError):
        await create_server(asyncio.Protocol, "127.0.0.1", 0)
    assert [each.sockets for each in servers] == [()]


async def test_a_tls_server_on_the_wildcard_listens_on_a_dual_stack_socket(monkeypatch):
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        monkeypatch.setattr("cluster.foundation.http2.server.tls.bind_tcp", lambda host, port, reuse_port: bound)
        server = Http2Server({})
        assert await server.listen("::", 0, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)) == bound.getsockname()[1]
        assert bound.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        await server.stop(0)
