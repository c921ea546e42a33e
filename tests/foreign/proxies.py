"""Real reverse proxies on loopback, with their default limits, and a load balancer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tests.node.transport.recorder import free_port

NGINX = """
daemon off; master_process off; pid pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port} http2;
        location /cluster.v1. {{ grpc_pass grpc://{target}; }}
        location /grpc. {{ grpc_pass grpc://{target}; }}
        location / {{ proxy_pass http://{target}; }}
    }}
}}
"""
TRAEFIK_ROUTES = """
[http.routers.moot]
rule = "PathPrefix(`/`)"
service = "moot"
[[http.services.moot.loadBalancer.servers]]
url = "h2c://{target}"
"""


@asynccontextmanager
async def nginx(folder: Path, target: str) -> AsyncIterator[str]:
    """Run nginx in front of a gateway, and yield its address."""
    port = free_port()
    (folder / "nginx.conf").write_text(NGINX.format(port=port, target=target))
    async with _running(port, "nginx", "-p", str(folder), "-c", "nginx.conf"):
        yield f"127.0.0.1:{port}"


@asynccontextmanager
async def traefik(folder: Path, target: str, *options: str) -> AsyncIterator[str]:
    """Run Traefik in front of a gateway, and yield its address. It responds with 404 until it has loaded its routes."""
    port, routes = free_port(), folder / "routes.toml"
    routes.write_text(TRAEFIK_ROUTES.format(target=target))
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
