"""Runs the compactor and the y-websocket endpoint. The arguments are a port and the addresses of the nodes."""

from __future__ import annotations

import sys

import uvicorn
import uvloop
from starlette.applications import Starlette
from starlette.routing import WebSocketRoute
from starlette.websockets import WebSocket

from chaos.bench.rooms.systems import SPACE
from cluster.client import connect
from cluster.client.worker_runner import WorkerPool
from cluster.tools.local.ports import HOST
from cluster.yjs import compactor, serve_websocket


async def serve(port: str, *addresses: str) -> None:
    """Serve until the process is killed."""
    async with connect(*addresses, principal=compactor.principal) as client:

        async def endpoint(socket: WebSocket) -> None:
            user = client.acting_as(socket.query_params["user"])
            await serve_websocket(socket, user.document(SPACE, socket.path_params["key"]))

        WorkerPool(1, print).serve(client, SPACE, [compactor])
        app = Starlette(routes=[WebSocketRoute("/{key}", endpoint)])
        # The stock server does not compress messages either.
        await uvicorn.Server(uvicorn.Config(app, HOST, int(port), log_level="warning", ws_per_message_deflate=False)).serve()


if __name__ == "__main__":
    uvloop.run(serve(*sys.argv[1:]))
