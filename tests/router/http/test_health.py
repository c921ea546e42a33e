"""Tests for the container health check, which queries one plain or secure node under any host name, without credentials."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from cluster.health import check
from tests.router.secure import serving_securely
from tests.router.serving import serving


@pytest.mark.parametrize("served", [serving, serving_securely])
async def test_a_node_reports_whether_it_serves_its_clients(served: Callable[[], Any]) -> None:
    async with served() as caller:
        for address in (f"127.0.0.1:{caller.port}", f"localhost:{caller.port}"):
            assert await asyncio.to_thread(check, address) == ""
        caller.backend.ready = False
        assert (await asyncio.to_thread(check, f"127.0.0.1:{caller.port}")).startswith("HTTP 503")
        assert await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/live") == "", "there is no need to restart it"
        assert (await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/other")).startswith("HTTP 4")
    assert await asyncio.to_thread(check, f"127.0.0.1:{caller.port}"), "it is gone"


async def test_a_stopping_gateway_tells_http_clients_not_to_reuse_their_connections() -> None:
    def connection_header() -> str | None:
        with closing(HTTPConnection("127.0.0.1", caller.port)) as connection:
            connection.request("GET", "/text/a/", headers={"moot-principal": "ann@acme"})
            return connection.getresponse().getheader("connection")

    async with serving() as caller:
        assert await asyncio.to_thread(connection_header) is None
        caller.gateway.end_keep_alive()
        assert await asyncio.to_thread(connection_header) == "close"


@pytest.mark.slow
async def test_the_check_is_a_program_with_an_exit_code() -> None:
    command = [sys.executable, "-m", "cluster.health"]
    async with serving() as caller:
        address = f"127.0.0.1:{caller.port}"
        for told, code in (([address], 0), ([address, "/-/other"], 1)):
            ended = await asyncio.to_thread(subprocess.run, [*command, *told], capture_output=True, text=True, check=False)
            assert (ended.returncode, bool(ended.stderr)) == (code, bool(code)), ended.stderr


def test_the_check_imports_no_slow_modules() -> None:
    code = "import sys, cluster.health; print([name for name in ('typer', 'grpc', 'msgspec', 'uvloop') if name in sys.modules])"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.strip() == "[]"
