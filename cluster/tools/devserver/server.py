"""The HTTP server of `moot dev`, which serves the UI, the documents and a JSON API.

The UI and the documents' own pages use the browser client over WebSocket, as they would on a real node. These endpoints provide
what that client does not:

    GET  /api/code                        the deployed schemas, or the validation errors
    GET  /api/news?key=main               events: `code`, and `log` whenever the document executes a command
    GET  /api/log?key=main                the document's commands
    GET  /api/past?key=main&step=3&as=alice&as=ben    each user's view at that step; arguments={"alice": {view: {name: value}}}
    GET  /api/asks?key=main&as=alice      the document's open asks to each principal
    GET  /api/blob?as=alice&key=main&hash=...         the bytes of a blob in the view of `as`; arguments={view: ...}
    POST /api/restart                     {}: discard all documents

HTTP-only programs can also use these endpoints. They act as the principal `as`, which counts as connected only while
`/api/live` is open:

    POST /api/send                        {as, key, kind: one of KINDS, channel, parameters} -> {answer, position}
    POST /api/answer                      {as, key, ask, value} -> {answer, position}: answers an ask listed in a `view` event
    POST /api/arguments                   {as, key, arguments: {view: {parameter: value}}}: replaces all view arguments of `as`
    GET  /api/live?as=alice&as=ben&key=main    events: `view` (per principal) and `code`; slow readers skip to the latest state

The optional parameter `space` selects one of several document classes. Errors are JSON: {"error": {reason, message, details,
frames?}}. All other paths serve a document (/dev/KEY/...) or the browser client, as on a real node; see router/http/app.py.
At SPACE.localhost, every path belongs to that space's public page; see router/http/virtual_hosts.py.

Invariant: there is one event loop, so the node handles one call at a time.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections.abc import AsyncGenerator, Callable
from importlib import resources
from typing import Any, Final
from urllib.parse import quote

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route

from cluster.documents.state.values.blob import is_blob_hash
from cluster.documents.state.values.media_types import inline_type
from cluster.errors import (
    ClusterError,
    InvalidRequest,
    PermissionDenied,
    TooLarge,
    Unauthenticated,
    Unavailable,
    UnknownDocument,
)
from cluster.foundation.guests import is_guest
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.foundation.session.trace_context import Fields
from cluster.ids import DocumentId
from cluster.router.auth.guest_admission import GuestAdmission
from cluster.router.auth.identity import Caller, principals_of
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.http.app import RULES, HttpEdge
from cluster.router.http.client_files import ClientFiles
from cluster.router.http.guard import Guard, Receive, Scope, Send, Site
from cluster.router.http.login_path import LoginPath
from cluster.router.http.responses.error_pages import CREATE
from cluster.router.http.responses.errors import NOT_FOUND
from cluster.router.http.watch import SseWatches
from cluster.router.http.websocket_sessions import WebSocketSessions
from cluster.router.http_server import HOST, settings_of
from cluster.router.limits import Limits
from cluster.router.sessions.session import STOPPING, Dependencies
from cluster.tools.devserver.development_node import SPACE, DevelopmentNode, principal_of
from cluster.tools.devserver.live_backend import DevelopmentBackend
from cluster.tools.devserver.node_workers import DevelopmentNodeWorkers
from cluster.tools.devserver.viewer import Viewer, error_body
from cluster.tools.devserver.workers import DevelopmentWorkers
from cluster.tools.web_pages import PAGE_RULES, PageServer, event, handle_http_error, handle_internal_error, one

TICK_MS: Final = 50
LOOK_MS: Final = 400
ANSWER_TIMEOUT_MS: Final = 10_000
STOP_TIMEOUT_S: Final = 1
PRINCIPALS_MAX: Final = 16
"""The maximum number of principals on one page."""
API: Final = "/api/"
FILES: Final = {
    "/": ("index.html", "text/html"),
    "/page.css": ("page.css", "text/css"),
    **{
        f"/{name}.js": (f"{name}.js", "text/javascript")
        for name in ("page", "viewer", "panels", "forms", "values", "log", "parts")
    },
}
STATUSES: Final = {InvalidRequest.reason: 400, PermissionDenied.reason: 403, TooLarge.reason: 413, Unavailable.reason: 503}
"""The HTTP status for each error reason. All other errors map to 409."""
KINDS: Final = ("create", "send", "delete", "identify")


class SendBody(msgspec.Struct, forbid_unknown_fields=True, rename={"who": "as"}):
    """The request body of /api/send."""

    who: str
    key: str
    kind: str = "send"
    channel: str = ""
    parameters: dict[str, Any] = {}
    space: str = ""


class AnswerBody(msgspec.Struct, forbid_unknown_fields=True, rename={"who": "as"}):
    """The request body of /api/answer."""

    who: str
    key: str
    ask: str
    value: Any
    space: str = ""


class ArgumentsBody(msgspec.Struct, forbid_unknown_fields=True, rename={"who": "as"}):
    """The request body of /api/arguments."""

    who: str
    key: str
    arguments: dict[str, dict[str, Any]]
    space: str = ""


class ConsentBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a request that accepts the plan of the latest save."""

    digest: str


class EmptyBody(msgspec.Struct, forbid_unknown_fields=True):
    """The request body of an endpoint that has no parameters."""


class DocumentRequests:
    """An adapter that runs HTTP requests to documents on the development node.

    changed: called after each request, to refresh the UI.
    """

    def __init__(self, node: DevelopmentNode, changed: Callable[[], None]) -> None:
        self._node = node
        self._changed = changed

    def traceparent_of(self, metadata: Fields) -> str:
        """See gateway.http.Calls. The development server does not export traces."""
        return ""

    async def run(self, operation: Operation, remaining_ms: float | None, *, parent: str = "") -> Reply | Failure:
        """See gateway.http.Calls. The in-memory node responds immediately, or reports that no response is available yet."""
        reply = self._node.ask(operation)
        self._changed()
        if reply.failure is not None and reply.failure.reason == UnknownDocument.reason:
            where = f"/?key={quote(operation.key)}" + (f"&space={operation.space}" if operation.space != SPACE else "")
            message = f"there is no document {operation.key!r} yet: create it at {where}"
            return msgspec.structs.replace(NOT_FOUND, message=message, details={CREATE: where})
        return reply if reply.failure is None else reply.failure


class DevelopmentSpaces:
    """The spaces of a development node that admit guests. Implements `cluster.router.auth.guest_admission.Spaces`."""

    def __init__(self, node: DevelopmentNode) -> None:
        self._node = node

    def admits(self, space: str) -> bool:
        return self._node.admits_guests(space)

    def any_admits(self) -> bool:
        """Return True, because the next save may add the option."""
        return True


class AnyPrincipal:
    """An authenticator for development that trusts any claimed principal: `?as=alice` is alice@local."""

    def __init__(self, node: DevelopmentNode) -> None:
        self._guests = GuestAdmission(DevelopmentSpaces(node))

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """See gateway.calls.Identity."""
        names = [str(name) for name in principals_of(metadata)]
        if len(names) != 1:
            raise Unauthenticated("specify exactly one principal, as in ?as=alice")
        try:
            return Caller(principal_of(names[0]), guests=self._guests if is_guest(names[0]) else None)
        except ClusterError as error:
            raise Unauthenticated(error.message) from None


class DevelopmentServer:
    """The HTTP server of `moot dev`, which serves the UI and the documents of a development node.

    report_code: called when code is deployed or rejected.
    look_at_files: overrides `DevelopmentNode.look_at_files`.
    printed: receives the output and errors of the project's @worker functions. Those functions run only if `printed` is given.
    """

    def __init__(
        self,
        node: DevelopmentNode,
        report_code: Callable[[dict[str, Any]], None],
        look_at_files: Callable[[], bool] | None = None,
        printed: Callable[[str], None] | None = None,
        webhooks: WebhookSecrets | None = None,
    ) -> None:
        self._node = node
        self._workers = None if printed is None else DevelopmentWorkers(node, printed, self._notify)
        self._node_workers: DevelopmentNodeWorkers | None = None
        self._report_code = report_code
        self._webhooks = webhooks
        self._look_at_files = look_at_files or node.look_at_files
        self._changed = asyncio.Event()
        self._code_revision = 1
        self._cluster_id = secrets.token_hex(16)

        routes = [Route(path, self._file, methods=["GET"]) for path in FILES]
        routes += [
            Route("/api/code", self._code, methods=["GET"]),
            Route("/api/live", self._live, methods=["GET"]),
            Route("/api/news", self._news, methods=["GET"]),
            Route("/api/log", self._log, methods=["GET"]),
            Route("/api/past", self._past, methods=["GET"]),
            Route("/api/asks", self._asks, methods=["GET"]),
            Route("/api/blob", self._blob, methods=["GET"]),
            Route("/api/send", self._send, methods=["POST"]),
            Route("/api/answer", self._answer, methods=["POST"]),
            Route("/api/arguments", self._arguments, methods=["POST"]),
            Route("/api/consent", self._consent, methods=["POST"]),
            Route("/api/restart", self._restart, methods=["POST"]),
        ]

        handlers: dict[Any, Any] = {
            ClusterError: self._error_response,
            HTTPException: handle_http_error,
            Exception: handle_internal_error,
        }
        self._app = Starlette(routes=routes, exception_handlers=handlers)

    async def serve(self, listening: socket.socket) -> None:
        """Serve on the loopback socket `listening` until the process is signalled to stop."""
        host, port = listening.getsockname()[:2]
        assert host == HOST, "only this machine may connect, because callers are not authenticated"
        site = Site(port, space_at=lambda name: self._node.hosts().get(name, ""))
        page = Guard(self._app, Site(port), PAGE_RULES)
        backend = DevelopmentBackend(self._node, self._notify)
        watches = SseWatches(backend, Limits())
        identity = AnyPrincipal(self._node)
        edge = HttpEdge(
            DocumentRequests(self._node, self._notify),
            identity,
            watches,
            lambda space: True,
            webhooks=self._webhooks,
        )
        guard = Guard(edge, site, RULES, self._node.page_policy, is_streamed=edge.is_upload, body_limit=edge.body_limit)
        files = ClientFiles(guard, site)
        documents = LoginPath(files, site, identity, self._dependencies)
        self._sessions = WebSocketSessions(backend, Limits(), identity, _unix_ms, self._dependencies, site)

        async def either(scope: Scope, receive: Receive, send: Send) -> None:
            is_page = scope["type"] != "http" or (_is_of_ui(scope["path"]) and not site.resolve_host(scope["headers"]))
            await (page if is_page else documents)(scope, receive, send)

        config = settings_of(either, live=self._sessions)
        config.timeout_graceful_shutdown = STOP_TIMEOUT_S
        server = self._server = PageServer(config)
        if self._workers is not None:
            self._node_workers = DevelopmentNodeWorkers(self._node, f"http://{host}:{port}", self._workers.report)
        ticking = asyncio.create_task(self._tick(server))
        try:
            await server.serve(sockets=[listening])
        finally:
            self._sessions.leave(STOPPING)
            watches.leave()
            ticking.cancel()
            if self._node_workers is not None:
                await self._node_workers.close()
        if ticking.done() and not ticking.cancelled():
            ticking.result()

    def _dependencies(self) -> Dependencies:
        """Return the gateway's dependencies.

        The cluster ID changes on each restart, so that pages discard their cached state. As in a deployed project, a page
        at a host name may use every space.
        """
        spaces = self._node.spaces
        return Dependencies(self._cluster_id, open_to_pages={space: {*spaces} for space in spaces})

    async def _tick(self, server: uvicorn.Server) -> None:
        """Periodically advance the node's clock and check for changed files."""
        passed_ms = 0
        try:
            while True:
                await asyncio.sleep(TICK_MS / 1000)
                self._node.tick()
                if self._workers is not None:
                    self._workers.take()
                passed_ms += TICK_MS
                if passed_ms >= LOOK_MS:
                    passed_ms = 0
                    if self._workers is not None:
                        self._workers.look_at_files()
                    if self._node_workers is not None:
                        self._node_workers.look_at_files()
                    if self._look_at_files():
                        self._code_revision += 1
                        self._report_code(self._node.code())
                self._notify()
        except Exception:
            server.should_exit = True  # without this task, the UI would show stale state
            raise

    def _notify(self) -> None:
        """Wake all event streams to check for new data."""
        self._changed.set()
        self._changed = asyncio.Event()

    # endpoints

    async def _file(self, request: Request) -> Response:
        name, kind = FILES[request.url.path]
        content = resources.files("cluster.tools.devserver").joinpath("static", name).read_bytes()
        return Response(content, media_type=kind)

    async def _code(self, request: Request) -> Response:
        return JSONResponse(self._node.code())

    async def _send(self, request: Request) -> Response:
        call = await _decode_body(request, SendBody)
        if call.kind not in KINDS:
            raise InvalidRequest(f"kind must be one of {', '.join(KINDS)}, not {call.kind!r}")
        payload = msgspec.json.encode(call.parameters)
        without_session = {"create": self._node.create, "identify": self._node.identify}.get(call.kind)
        if without_session is None:
            return await self._submit_and_wait(call, Kind[call.kind.upper()], call.channel, payload)
        try:
            return JSONResponse(without_session(call.who, self._node.document(call.space, call.key), payload))
        finally:
            self._notify()

    async def _answer(self, request: Request) -> Response:
        call = await _decode_body(request, AnswerBody)
        payload = msgspec.json.encode({"ask": call.ask, "value": call.value})
        return await self._submit_and_wait(call, Kind.ANSWER, "", payload)

    async def _arguments(self, request: Request) -> Response:
        call = await _decode_body(request, ArgumentsBody)
        try:
            self._node.look(call.who, self._node.document(call.space, call.key), call.arguments)
        finally:
            self._notify()
        return JSONResponse({"arguments": call.arguments})

    async def _blob(self, request: Request) -> Response:
        who = one(request, "as")
        hash = one(request, "hash")
        if not is_blob_hash(hash):
            raise InvalidRequest("a blob hash must have 64 hexadecimal digits")
        arguments = request.query_params.get("arguments", "").encode()
        data, media_type = self._node.blob(who, self._document(request), hash, arguments)
        if inline := inline_type(media_type):
            return Response(data, media_type=inline)
        headers = {"content-disposition": f'attachment; filename="{hash[:12]}"'}
        return Response(data, media_type="application/octet-stream", headers=headers)

    async def _submit_and_wait(self, call: SendBody | AnswerBody, kind: Kind, channel: str, payload: bytes) -> Response:
        """Submit an operation and wait for its result."""
        document = self._node.document(call.space, call.key)
        connection, ticket = self._node.submit(call.who, document, kind, channel, payload)

        try:
            for _ in range(ANSWER_TIMEOUT_MS // TICK_MS):
                answer = self._node.reply(connection, ticket)
                if answer is not None:
                    return JSONResponse(answer)
                await asyncio.sleep(TICK_MS / 1000)
                self._node.tick()
        finally:
            connection.drop()
            self._notify()
        raise InvalidRequest("the operation timed out")

    def _document(self, request: Request) -> DocumentId:
        return self._node.document(request.query_params.get("space", ""), one(request, "key"))

    async def _log(self, request: Request) -> Response:
        try:
            return JSONResponse({"commands": self._node.log(self._document(request))})
        except UnknownDocument:
            return JSONResponse({"commands": []})

    async def _past(self, request: Request) -> Response:
        step = one(request, "step")
        if not step.isascii() or not step.isdigit() or len(step) > 9:
            raise InvalidRequest(f"step must be a number, not {step!r}")
        given = request.query_params.get("arguments")
        arguments = None
        if given is not None:
            arguments = _parse_json(given.encode(), dict[str, dict[str, dict[str, Any]]], "the arguments")
        return JSONResponse(self._node.past(self._document(request), int(step), _principals(request), arguments))

    async def _asks(self, request: Request) -> Response:
        return JSONResponse({"asks": self._node.asks(self._document(request), _principals(request))})

    async def _consent(self, request: Request) -> Response:
        body = await _decode_body(request, ConsentBody)
        self._node.accept(body.digest)
        self._code_revision += 1
        self._report_code(self._node.code())
        self._notify()
        return JSONResponse(self._node.code())

    async def _restart(self, request: Request) -> Response:
        await _decode_body(request, EmptyBody)
        try:
            self._node.start_over()
        finally:
            self._cluster_id = secrets.token_hex(16)
            self._sessions.leave(STOPPING)
            self._code_revision += 1
            self._notify()
        return JSONResponse(self._node.code())

    async def _live(self, request: Request) -> Response:
        whos = list(dict.fromkeys(_principals(request)))
        document = self._document(request)
        for who in whos:
            self._node.viewer(who, document)  # validates the names before the stream starts
        return self._stream(self._events(whos, document))

    async def _news(self, request: Request) -> Response:
        return self._stream(self._what_happens(self._document(request)))

    def _stream(self, events: AsyncGenerator[bytes]) -> Response:
        return StreamingResponse(self._server.until_stopped(events), media_type="text/event-stream")

    async def _what_happens(self, document: DocumentId) -> AsyncGenerator[bytes]:
        code = position = None
        while True:
            changed = self._changed
            if code != self._code_revision:
                code = self._code_revision
                yield event("code", self._node.code())
            if position != self._node.position(document):
                position = self._node.position(document)
                yield event("log", {"position": str(position)})
            await changed.wait()

    async def _events(self, whos: list[str], document: DocumentId) -> AsyncGenerator[bytes]:
        viewers: dict[str, Viewer] = {}
        sent = dict.fromkeys(whos, 0)
        code_sent = 0

        try:
            while True:
                if code_sent != self._code_revision:
                    code_sent = self._code_revision
                    yield event("code", self._node.code())
                    for who in whos:
                        viewer = self._node.viewer(who, document)
                        if viewer is not viewers.get(who):  # initially, and after a restart
                            viewers[who] = viewer
                            sent[who] = 0
                            viewer.readers += 1
                for who, viewer in viewers.items():
                    if sent[who] != viewer.revision:
                        sent[who] = viewer.revision
                        yield event("view", {"as": who, **viewer.state()})
                while code_sent == self._code_revision and all(sent[who] == viewers[who].revision for who in whos):
                    await self._changed.wait()
        finally:
            for viewer in viewers.values():
                viewer.readers -= 1
                self._node.leave(viewer)

    async def _error_response(self, request: Request, error: Exception) -> Response:
        assert isinstance(error, ClusterError)
        body = error_body(error, self._node.frames_of(error))
        return JSONResponse({"error": body}, status_code=STATUSES.get(error.reason, 409))


def _is_of_ui(path: str) -> bool:
    return path in FILES or path.startswith(API)


def _unix_ms() -> int:
    return time.time_ns() // 1_000_000


async def _decode_body(request: Request, kind: Any) -> Any:
    """Decode the request body as the given type. Raises InvalidRequest."""
    return _parse_json(await request.body(), kind, "the body")


def _parse_json(data: bytes, kind: Any, what: str) -> Any:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"cannot parse {what}: {error}") from None


def _principals(request: Request) -> list[str]:
    """Return the values of the `as` parameter. Raises InvalidRequest if there are none or too many."""
    whos = request.query_params.getlist("as")
    if not 1 <= len(whos) <= PRINCIPALS_MAX:
        raise InvalidRequest(f"the query parameter 'as' must be given 1 to {PRINCIPALS_MAX} times")
    return whos
