"""The JSON API of `moot dev`.

The UI and the documents' own pages use the browser client over WebSocket, as they would on a real node. These endpoints provide
what that client does not:

    GET  /api/code                        the deployed schemas, or the validation errors
    GET  /api/news?key=main               the revisions of the code and of the documents, and one document's state
    GET  /api/log?key=main&last=300       the document's commands, by default all
    GET  /api/payload?key=main&step=3     the whole payload of a command
    GET  /api/past?key=main&step=3&as=alice&as=ben    each user's view at that step; arguments={"alice": {view: {name: value}}}
    GET  /api/asks?key=main&as=alice      the document's open asks to each principal
    GET  /api/blob?as=alice&key=main&hash=...         the bytes of a blob in the view of `as`; arguments={view: ...}
    POST /api/consent                     {digest}: deploy the latest save, with the loss that its plan lists
    POST /api/restart                     {}: discard all documents

HTTP-only programs can also use these endpoints. They act as the principal `as`, which counts as connected only while
`/api/live` is open:

    POST /api/send                        {as, key, kind: one of KINDS, channel, parameters} -> {answer, position}
    POST /api/answer                      {as, key, ask, value} -> {answer, position}: answers an ask listed in a `view` event
    POST /api/arguments                   {as, key, arguments: {view: {parameter: value}}}: replaces all view arguments of `as`
    GET  /api/live?as=alice&as=ben&key=main    events: `view` (per principal) and `code`; slow readers skip to the latest state

The optional parameter `space` selects one of several document classes. Errors are JSON: {"error": {reason, message, details,
frames?}}.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any, Final

import msgspec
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
    Unavailable,
    UnknownDocument,
)
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.tools.devserver import history
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.viewer import Viewer, error_body
from cluster.tools.web_pages import event, one, one_number

TICK_MS: Final = 50
ANSWER_TIMEOUT_MS: Final = 10_000
PRINCIPALS_MAX: Final = 16
"""The maximum number of principals on one page."""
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


class DevelopmentApi:
    """The endpoints under /api/.

    look_at_files, report_code: see `DevelopmentServer`.
    on_restart: called when the documents have been discarded.
    until_stopped: ends a stream of events when the server stops.
    cluster_id: changes when the documents are discarded, so that pages discard their cached state.
    """

    def __init__(
        self,
        node: DevelopmentNode,
        look_at_files: Callable[[], bool],
        report_code: Callable[[dict[str, Any]], None],
        on_restart: Callable[[], None],
        until_stopped: Callable[[AsyncGenerator[bytes]], AsyncIterator[bytes]],
    ) -> None:
        self._node = node
        self._look_at_files = look_at_files
        self._report_code = report_code
        self._on_restart = on_restart
        self._until_stopped = until_stopped
        self._changed = asyncio.Event()
        self._code_revision = 1
        self.cluster_id = secrets.token_hex(16)
        self.routes = [
            Route("/api/code", self._code, methods=["GET"]),
            Route("/api/live", self._live, methods=["GET"]),
            Route("/api/news", self._news, methods=["GET"]),
            Route("/api/log", self._log, methods=["GET"]),
            Route("/api/payload", self._payload, methods=["GET"]),
            Route("/api/past", self._past, methods=["GET"]),
            Route("/api/asks", self._asks, methods=["GET"]),
            Route("/api/blob", self._blob, methods=["GET"]),
            Route("/api/send", self._send, methods=["POST"]),
            Route("/api/answer", self._answer, methods=["POST"]),
            Route("/api/arguments", self._arguments, methods=["POST"]),
            Route("/api/consent", self._consent, methods=["POST"]),
            Route("/api/restart", self._restart, methods=["POST"]),
        ]

    def look_at_files(self) -> None:
        """Deploy the author's files if they have changed, and announce the result."""
        if self._look_at_files():
            self._announce_code()

    def _announce_code(self) -> None:
        self._code_revision += 1
        self._report_code(self._node.code())
        self.notify()

    def notify(self) -> None:
        """Wake all event streams to check for new data."""
        self._changed.set()
        self._changed = asyncio.Event()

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
            self.notify()

    async def _answer(self, request: Request) -> Response:
        call = await _decode_body(request, AnswerBody)
        payload = msgspec.json.encode({"ask": call.ask, "value": call.value})
        return await self._submit_and_wait(call, Kind.ANSWER, "", payload)

    async def _arguments(self, request: Request) -> Response:
        call = await _decode_body(request, ArgumentsBody)
        try:
            self._node.look(call.who, self._node.document(call.space, call.key), call.arguments)
        finally:
            self.notify()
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
            self.notify()
        raise InvalidRequest("the operation timed out")

    def _document(self, request: Request) -> DocumentId:
        return self._node.document(request.query_params.get("space", ""), one(request, "key"))

    async def _log(self, request: Request) -> Response:
        last = one_number(request, "last") if "last" in request.query_params else 0
        try:
            return JSONResponse({"commands": history.log(self._node, self._document(request), last)})
        except UnknownDocument:
            return JSONResponse({"commands": []})

    async def _payload(self, request: Request) -> Response:
        return JSONResponse({"payload": history.payload(self._node, self._document(request), one_number(request, "step"))})

    async def _past(self, request: Request) -> Response:
        step = one_number(request, "step")
        given = request.query_params.get("arguments")
        arguments = None
        if given is not None:
            arguments = _parse_json(given.encode(), dict[str, dict[str, dict[str, Any]]], "the arguments")
        return JSONResponse(history.past(self._node, self._document(request), step, _principals(request), arguments))

    async def _asks(self, request: Request) -> Response:
        return JSONResponse({"asks": self._node.asks(self._document(request), _principals(request))})

    async def _consent(self, request: Request) -> Response:
        body = await _decode_body(request, ConsentBody)
        self._node.accept(body.digest)
        self._announce_code()
        return JSONResponse(self._node.code())

    async def _restart(self, request: Request) -> Response:
        await _decode_body(request, EmptyBody)
        self._node.start_over()
        self.cluster_id = secrets.token_hex(16)
        self._on_restart()
        self._look_at_files()
        self._announce_code()
        return JSONResponse(self._node.code())

    async def _live(self, request: Request) -> Response:
        whos = list(dict.fromkeys(_principals(request)))
        document = self._document(request)
        for who in whos:
            self._node.viewer(who, document)  # validates the names before the stream starts
        return StreamingResponse(self._until_stopped(self._events(whos, document)), media_type="text/event-stream")

    async def _news(self, request: Request) -> Response:
        """The UI polls, because a browser opens only six connections to a server, and a stream would take one per tab."""
        news: dict[str, Any] = {
            "cluster": self.cluster_id,
            "code": self._code_revision,
            "documents": self._node.deployer.revision(),
        }
        try:
            news |= self._node.describe(self._document(request))
        except ClusterError as error:  # the UI needs the rest to find a valid address
            news["refusal"] = error_body(error)
        return JSONResponse(news)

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

    async def error_response(self, request: Request, error: Exception) -> Response:
        """Return the JSON response for a ClusterError."""
        assert isinstance(error, ClusterError)
        body = error_body(error, self._node.frames_of(error))
        return JSONResponse({"error": body}, status_code=STATUSES.get(error.reason, 409))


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
