"""The web server of `moot play`.

    GET  /                 the page and its files
    GET  /-/moot.js        the browser client, as served by a node
    WS   /-/session        a page's session, proxied to a running node
    GET  /api/play         the nodes and the current card game
    POST /api/kill         {}: kills the leader of the page's documents -> {killed, leader, took_ms}
    POST /api/game         {over: 3}: starts the next card game

The last four accept only same-origin requests, and only authenticated guests may make changes (see guests.py).

Invariant: a guest's requests are forwarded under the principal derived from its token, regardless of what the guest claims.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncIterator, Collection
from functools import partial
from hashlib import blake2b
from importlib import resources
from typing import Any, Final

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import WebSocketException
from websockets.frames import CloseCode

from chaos.live.processes import LiveCluster, NotReached
from chaos.live.tasks import meanwhile
from chaos.play.guests import Guests, name_of
from chaos.play.house import HouseBot
from chaos.play.nodes import NodeSupervisor
from cluster.errors import ClusterError, InvalidRequest, PermissionDenied, Unauthenticated, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.router.http.client_files import ClientFiles
from cluster.router.http.guard import Guard, GuardRules, Receive, Scope, Send, Site
from cluster.router.http.websocket_sessions import FAILED, PATH, RETURNING, SUBPROTOCOL
from cluster.router.http_server import Connection
from cluster.router.sessions.frames import encode_error

API: Final = "/api/"
TYPES: Final = {".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'"
)
RULES: Final = GuardRules(body_bytes_max=1024, requests_max=128, json_only=True, headers=((b"cache-control", b"no-store"),))
FRAME_BYTES_MAX: Final = 1024 * 1024 + 64 * 1024
"""The same limit as on a node."""
CONNECTIONS_MAX: Final = 256
OPENING_S: Final = 10.0
"""The time within which a new session must present the access code."""
CALL_TIMEOUT_S: Final = 2.0
STOP_S: Final = 1
STATUSES: Final = {Unauthenticated.reason: 401, Unavailable.reason: 503}
"""The HTTP status for each error reason. The default is 400."""


class GameRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The request body of /api/game. `over` is the number of the card game that has ended."""

    over: int


class PlayServer:
    """The web server of `moot play`, which serves the page and its API and proxies sessions to the nodes.

    hosts: the host names and addresses that browsers use.
    port: the port, which is the same for all hosts.
    """

    def __init__(
        self, live: LiveCluster, nodes: NodeSupervisor, house: HouseBot, guests: Guests, hosts: Collection[str], port: int
    ) -> None:
        self._live = live
        self._nodes = nodes
        self._house = house
        self._guests = guests
        self._site = Site(port, hosts=hosts)
        calls = [
            Route("/api/play", self._play, methods=["GET"]),
            Route("/api/kill", self._kill, methods=["POST"]),
            Route("/api/game", self._game, methods=["POST"]),
        ]
        api = Guard(Starlette(routes=calls, exception_handlers={ClusterError: _failed}), self._site, RULES)
        files = [Route(path, _file, methods=["GET"]) for path in ("/", "/{name}")]
        pages = ClientFiles(Starlette(routes=[WebSocketRoute(PATH, self._session), *files]), self._site)

        async def app(scope: Scope, receive: Receive, send: Send) -> None:
            is_call = scope["type"] == "http" and scope["path"].startswith(API)
            await (api if is_call else pages)(scope, receive, send)

        self._app = app

    async def serve(self, listening: list[socket.socket]) -> None:
        """Serve until the process receives a stop signal."""
        config = uvicorn.Config(
            self._app,
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            lifespan="off",
            http=partial(Connection, connections_max=CONNECTIONS_MAX),  # type: ignore[arg-type]
            ws="websockets-sansio",
            ws_max_size=FRAME_BYTES_MAX,
            ws_per_message_deflate=False,
            timeout_graceful_shutdown=STOP_S,
        )
        await uvicorn.Server(config).serve(sockets=listening)

    # calls

    async def _play(self, request: Request) -> Response:
        return JSONResponse({"nodes": self._nodes.state(), "game": self._house.game})

    async def _kill(self, request: Request) -> Response:
        who = name_of(str(self._guests.principal_of(request.headers.get("authorization", ""))))
        try:
            done = await self._nodes.kill_leader()
        except NotReached as error:
            raise Unavailable(str(error)) from None
        await self._house.say(f"{who} killed the leader, {done.killed}. {done.leader} took over after {done.took_ms:.0f} ms.")
        return JSONResponse({"killed": done.killed, "leader": done.leader, "took_ms": round(done.took_ms, 1)})

    async def _game(self, request: Request) -> Response:
        self._guests.principal_of(request.headers.get("authorization", ""))
        try:
            call = msgspec.json.decode(await request.body(), type=GameRequest)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise InvalidRequest(f"invalid request body: {error}") from None
        await self._house.next_game(call.over)
        return JSONResponse({"game": self._house.game})

    # sessions

    async def _session(self, browser: WebSocket) -> None:
        """Proxy a session to a node. If the node dies, the page reconnects and is assigned another one."""
        headers = browser.scope["headers"]
        try:
            self._site.check_host(headers)
            self._site.check_origin(headers)
        except PermissionDenied:
            await browser.close()
            return
        await browser.accept(SUBPROTOCOL)
        with contextlib.suppress(WebSocketDisconnect, WebSocketException, OSError):
            try:
                async with asyncio.timeout(OPENING_S):
                    text = await browser.receive_text()
                first = _opening(text)
                principal = self._guests.principal_of(str(first["metadata"].get("authorization", "")))
            except TimeoutError:
                await browser.close()
                return
            except ClusterError as error:
                await browser.send_text((b'{"error":%b}' % encode_error(failure_of(error))).decode())
                await browser.close(FAILED)
                return
            async with self._node(str(first.get("open"))) as node:
                await node.send(json.dumps({**first, "metadata": {"moot-principal": str(principal)}}))
                await node.close(await _pass_on(browser, node))
            if browser.application_state is WebSocketState.CONNECTED:
                await browser.close()

    @contextlib.asynccontextmanager
    async def _node(self, session: str) -> AsyncIterator[ClientConnection]:
        """Connect to a running node. A reconnecting session gets the same node if possible, because that node has its state.

        Raises OSError if no node responds.
        """
        for node in sorted(self._live.running(), key=lambda node: blake2b(f"{node.node_id} {session}".encode()).digest()):
            opening = connect(
                f"ws://{node.address}{PATH}",
                subprotocols=[SUBPROTOCOL],  # type: ignore[list-item]
                compression=None,
                max_size=None,
                proxy=None,
                open_timeout=CALL_TIMEOUT_S,
                close_timeout=CALL_TIMEOUT_S,
            )
            try:
                connection = await opening
            except (OSError, WebSocketException):
                continue
            try:
                yield connection
            finally:
                await connection.close()
            return
        raise ConnectionError("no node is reachable")


def _opening(text: str) -> dict[str, Any]:
    """Parse the first frame of a session. Raises InvalidRequest."""
    try:
        frame = json.loads(text)
    except (ValueError, RecursionError):
        frame = None
    if not isinstance(frame, dict) or not isinstance(frame.get("metadata"), dict):
        raise InvalidRequest("the first frame must open a session and include metadata")
    return frame


async def _pass_on(browser: WebSocket, node: ClientConnection) -> int:
    """Forward frames in both directions until either side closes. Returns the close code for the node's connection."""
    code = RETURNING

    async def up() -> None:
        nonlocal code
        while (message := await browser.receive())["type"] == "websocket.receive":
            await node.send(message["text"])
        if "reason" in message and message["code"] != RETURNING:  # a missing reason means a lost connection
            code = CloseCode.NORMAL_CLOSURE

    async def down() -> None:
        async for text in node:
            assert isinstance(text, str), "the protocol has text frames"
            await browser.send_text(_without_nodes(text))

    async with meanwhile(up(), down()) as carrying:
        await asyncio.wait(carrying, return_when=asyncio.FIRST_COMPLETED)
    return code


def _without_nodes(text: str) -> str:
    """Strip the gateway addresses from a frame, because pages cannot reach the nodes directly."""
    if not text.startswith(('{"opened"', '{"goaway"')):
        return text
    frame = json.loads(text)
    for part in frame.values():
        if isinstance(part, dict):
            part.pop("gateways", None)
    return json.dumps(frame)


async def _file(request: Request) -> Response:
    """Serve a static file. No authentication is needed, because the files contain no guest data."""
    name = request.path_params.get("name", "index.html")
    file = resources.files("chaos.play").joinpath("static", name)
    kind = TYPES.get(f".{name.rpartition('.')[2]}")
    if kind is None or not file.is_file():
        return Response(status_code=404)
    headers = {"content-security-policy": POLICY, "cache-control": "no-cache", "x-content-type-options": "nosniff"}
    return Response(file.read_bytes(), media_type=kind, headers=headers)


async def _failed(request: Request, error: Exception) -> Response:
    assert isinstance(error, ClusterError)
    body = {"reason": error.reason, "message": error.message}
    return JSONResponse({"error": body}, status_code=STATUSES.get(error.reason, 400))
