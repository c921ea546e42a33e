"""Tests that a connection leaves no cycle, however it fails."""

import asyncio
import contextlib
import socket

import pytest

from cluster.node.transport.dialling import hang_up
from tests.leaks.check import SETTLING_ITERATIONS
from tests.leaks.cycles import dead_cycles, names_of
from tests.node.transport.secured import certificate, contexts


@pytest.mark.parametrize("reads", [False, True], ids=["only writes", "awaits a response"])
@pytest.mark.parametrize("secure", [False, True], ids=["plain", "TLS"])
async def test_a_failed_write_leaves_no_cycle(secure, reads):
    tls = contexts(certificate("n1"))
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    accepting = asyncio.create_task(
        loop.connect_accepted_socket(asyncio.Protocol, theirs, ssl=tls.accepting if secure else None)
    )

    async def write_and_fail():
        options = {"ssl": tls.dialling, "server_hostname": "n1"} if secure else {}
        reader, writer = await asyncio.open_connection(sock=ours, **options)
        await accepting
        ours.shutdown(socket.SHUT_WR)
        try:
            writer.write(b"request")
            if reads:
                await reader.read(1)
        finally:
            hang_up(writer)

    dead_cycles()
    with pytest.raises(BrokenPipeError) if reads else contextlib.nullcontext():
        await write_and_fail()
    accepting.result()[0].abort()
    for _ in range(SETTLING_ITERATIONS):
        await asyncio.sleep(0)
    assert [names for names in map(names_of, dead_cycles()) if "write_and_fail" in names] == []
