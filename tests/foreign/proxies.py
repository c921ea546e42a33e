"""Real reverse proxies on loopback, with their default limits, and a load balancer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tests.manual.pages import sample
from tests.node.transport.recorder import free_port

NGINX = """
daemon off; master_process off; pid pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port} {protocol};
        {location}
    }}
}}
"""


def _recipe(text: str, target: str) -> str:
    """Return the manual's recipe that contains this text, with only its address replaced."""
    return sample(text).replace("127.0.0.1:7400", target)


@asynccontextmanager
async def nginx(folder: Path, target: str, protocol: str = "http2") -> AsyncIterator[str]:
    """Run nginx in front of a gateway, and yield its address."""
    port = free_port()
    (folder / "nginx.conf").write_text(NGINX.format(port=port, protocol=protocol, location=_recipe("grpc_pass", target)))
    async with _running(port, "nginx", "-p", str(folder), "-c", "nginx.conf"):
        yield f"127.0.0.1:{port}"


@asynccontextmanager
async def traefik(folder: Path, target: str, *options: str) -> AsyncIterator[str]:
    """Run Traefik in front of a gateway, and yield its address. It responds with 404 until it has loaded its routes."""
    port, routes = free_port(), folder / "routes.toml"
    routes.write_text(_recipe("h2c://", target))
    offline = ("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false")
    routing = (f"--entryPoints.moot.address=127.0.0.1:{port}", f"--providers.file.filename={routes}")
    async with _running(port, "traefik", *offline, *routing, *options):
        yield f"127.0.0.1:{port}"


@asynccontextmanager
async def haproxy(configuration: Path, port: int) -> AsyncIterator[None]:
    """Run HAProxy with a configuration that listens on this port."""
    async with _running(port, "haproxy", "-db", "-f", str(configuration)):
        yield


@asynccontextmanager
async def _running(port: int, *command: str) -> AsyncIterator[None]:
    process = await asyncio.create_subprocess_exec(*command)
    try:
        async with asyncio.timeout(60):
            while not await _listens(port):
                assert process.returncode is None, f"{command[0]} has exited"
                await asyncio.sleep(0.02)
        yield
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _listens(port: int) -> bool:
    try:
        _, writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        return False
    writer.close()
    return True
