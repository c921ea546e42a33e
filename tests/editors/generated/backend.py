"""The web server of the sessions: the y-websocket endpoint, and routes through which a session acts as the operator."""

import asyncio
import socket
from contextlib import asynccontextmanager

import uvicorn
from fastapi import FastAPI, WebSocket

from chaos.live.processes import until
from cluster.yjs import serve_websocket
from tests.cli.terminal import moot


async def administer(live, method, **fields):
    """Make an admin call, and repeat it during a failover."""

    async def attempt():
        return [await live.ask(live.running()[0], method, **fields)]

    return (await until(attempt, method))[0]


def application(live, client, tasks):
    app, outage = FastAPI(), asyncio.Lock()

    @app.websocket("/yjs/{space}/{key}")
    async def yjs(socket: WebSocket, space: str, key: str, token: str):
        await serve_websocket(socket, client.acting_as(token=token).document(space, key))

    @app.post("/token")
    async def token(principal: str, duration_ms: int):
        return (await administer(live, "CreateToken", principal=principal, duration_ms=duration_ms)).token

    @app.post("/revoke")
    async def revoke(principal: str):
        await administer(live, "RevokeTokens", principal=principal, reason="a test")

    @app.post("/moot")
    async def command(line: str):
        return await asyncio.to_thread(moot, *line.split(), "--json", "--data", str(live.local.folder), cwd=live.local.folder)

    @app.post("/kill")
    async def kill(space: str, key: str):
        """Kill a document's leader. The sessions share the cluster, so one that asks during an outage shares that too."""
        if not outage.locked():
            await outage.acquire()
            await live.kill(await live.leader_of(space, key))
            tasks.create_task(restart(space, key))

    async def restart(space, key):
        await live.leader_of(space, key)
        await asyncio.to_thread(live.start_all)
        await live.healthy()
        outage.release()

    return app


@asynccontextmanager
async def serving(live, client):
    """Yield the server's URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with asyncio.TaskGroup() as tasks:
            server = uvicorn.Server(
                uvicorn.Config(application(live, client, tasks), log_config=None, lifespan="off", timeout_keep_alive=600)
            )
            tasks.create_task(server.serve([listener]))
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            server.should_exit = True
