"""The HTTP interface to documents: an ASGI application that converts requests for /SPACE/KEY/PATH to operations.

    GET, HEAD                        a read: the document's @read.http handler, a bundle file under /static/, or a blob by
                                     its hash under /-blob/, if the caller's view includes the blob
    GET /SPACE/KEY/-watch            streams the view and its changes; see `http_watch`
    POST /SPACE/KEY/-add/TALLY       increments a tally by one, or by `?by=`
    GET /SPACE/KEY/-aggregate/NAME   an aggregate over all documents of the space; /NAME/INDEX?... queries an index
    POST /SPACE/KEY/-upload          uploads a file for use in messages to the document; see `http_files`
    POST /SPACE/KEY/-webhook/NAME    a delivery that is authenticated by its signature; see `webhooks`
    POST /SPACE/KEY/-token           issues the caller a token for this space only. In a plain cluster it is just a name.
                                     With `?if-known`, an unauthenticated caller gets an empty response instead of an error
    OPTIONS                          the CloudEvents webhook handshake
    POST, PUT, PATCH, DELETE         a message to an @on.http handler, executed exactly once if it has an Idempotency-Key

The key is one percent-encoded path segment. In a plain cluster, the `moot-principal` header or `?as=` names the principal.
Handlers see neither, and a page's subresources are requested as the page's principal. In a secure cluster only the
`authorization` header counts, and a caller without it is `anyone@public` in spaces that allow anonymous access. The parts of
the request that a handler may see become the payload of an ordinary operation, so any node can accept the request and forward
it to the leader in one hop.

Invariant: an unknown path and a document that denies the principal get the same response.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Generator, Mapping
from copy import copy
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, Final
from urllib.parse import quote, unquote_to_bytes

import msgspec

from cluster.documents.declaration.routes import ADD, AGGREGATE, BLOB, TOKEN, WATCH
from cluster.documents.http.bad_request import BadRequest
from cluster.documents.http.conditions import has_content
from cluster.documents.http.multi_dict import MultiDict, grouped, ungrouped
from cluster.documents.http.requests import REQUEST_BODY_BYTES_MAX, WRITE_METHODS, Request, fields_of, payload_of
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.documents.state.values.blob import is_blob_hash
from cluster.documents.state.values.media_types import inline_type
from cluster.documents.views.indexes import IndexQuery
from cluster.errors import (
    ClusterError,
    DocumentFrozen,
    DocumentSuspended,
    InvalidName,
    InvalidPayload,
    InvalidRequest,
    TooLarge,
    Unauthenticated,
    UnknownChannel,
    UnknownRoute,
)
from cluster.foundation.http2.server.asgi import send_whole
from cluster.foundation.http2.server.protocol import peer_name
from cluster.foundation.http2.server.request_budget import RequestBudget
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.ids import DocumentId, check_key, check_space
from cluster.router.auth import audit
from cluster.router.auth.identity import PLAIN_TOKEN, PRINCIPAL_METADATA, key_of_call, principals_of, whole_name
from cluster.router.auth.stream_token import StreamToken
from cluster.router.auth.token_identity import MISSING, SCHEME, TOKEN_METADATA, TokenIdentity
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.calls import Identity
from cluster.router.grpc_errors import FailedCall, internal_failure
from cluster.router.http.files import PATH as UPLOAD_PATH
from cluster.router.http.files import HttpFiles
from cluster.router.http.guard import STRANGER, GuardRules, Receive, Scope, Send, client_of
from cluster.router.http.replies import Steps, answer_of, redirect, shown_headers
from cluster.router.http.responses.compression import Compress, Compressor
from cluster.router.http.responses.errors import HIDDEN, NOT_FOUND, Headers, HttpResponse, answer_to, error_answer
from cluster.router.http.responses.page_policy import SECURITY_HEADERS
from cluster.router.http.responses.ranges import extent_of, failed_precondition, in_part
from cluster.router.http.static_files import STATIC_PATH, hosted_file, may_be_public, public_read, static_answer
from cluster.router.http.upload_body import UploadBody
from cluster.router.http.virtual_hosts import HOSTED_FILE
from cluster.router.http.watch import AGGREGATE_PATH, BEGINS_ANEW, SseWatches, asks_to_follow
from cluster.router.http.watch import PATH as WATCH_PATH
from cluster.router.http.webhooks import verified_operation, webhook_in
from cluster.router.http.websocket_sessions import PATH as SESSION_PATH
from cluster.router.limits import IDEMPOTENCY_KEY_BYTES_MAX
from cluster.router.sessions.codec import LargeBlobReply, add_operation, find_operation, shown_blob
from cluster.router.sessions.transfers import Calls, Outcome

AS: Final = "as"
"""The query parameter that names the principal, for links, which cannot set a header."""
LOADS_OTHERS: Final = frozenset(("document", "iframe", "script", "style"))
"""The Sec-Fetch-Dest values of resources that load further resources. Their own URL must name the principal, because browsers
send only that URL, as the Referer, with the further requests.
"""
BLOB_PATH: Final = f"/{BLOB}/"
ADD_PATH: Final = f"/{ADD}/"
"""The path prefix of a document's tallies."""
ABOUT_PAGES: Final = frozenset(IndexQuery.__struct_fields__) - {"where"}
"""The paging parameters of an index query. All other parameters name fields of the index."""
TOKEN_PATH: Final = f"/{TOKEN}"
"""The path under a document at which its pages get a token for their space."""
IF_KNOWN: Final = b"if-known"
"""The query string with which a page checks whether its user is authenticated."""
AMOUNT_DIGITS_MAX: Final = 10
PATH_BYTES_MAX: Final = 8 * 1024
"""The size limit of the whole percent-encoded path."""
PATHS_KEPT_MAX: Final = 512
"""The size of the cache of parsed paths."""
REQUESTS_MAX: Final = 1024
GRPC_PATH: Final = b"/cluster.v1."
GRPC_WEB: Final = "application/grpc-web"
WEBHOOK_ORIGIN: Final = "webhook-request-origin"
"""The header with which a CloudEvents sender requests permission to deliver, in an OPTIONS request."""
CONSENT: Final = [(b"webhook-allowed-origin", b"*"), (b"webhook-allowed-rate", b"*")]
ALLOWED: Final = "DELETE, GET, HEAD, PATCH, POST, PUT"
RULES: Final = GuardRules(
    body_bytes_max=REQUEST_BODY_BYTES_MAX,
    requests_max=REQUESTS_MAX,
    json_only=False,
    headers=SECURITY_HEADERS,
)

_REFUSED_BEFORE_THE_GATE: Final = frozenset(error.reason for error in (UnknownRoute, DocumentFrozen, InvalidPayload, TooLarge))
"""The reasons for which a write can be rejected before the document's gate has run."""

_SHOWS_A_DOCUMENT: Final = frozenset(error.reason for error in (UnknownChannel, DocumentFrozen, DocumentSuspended))
"""The reasons for which an increment can be rejected before the gate has run, and which reveal that the document exists."""

_CONTROL: Final = re.compile("[\\x00-\\x1f]")
_READ: Final = Kind.READ.value
_SEND: Final = Kind.SEND.value
_ONE_VALUE_PER_NAME: Final = (InvalidPayload.reason, "the query of a request must be an object with string values")
"""How a node of release 0.8 rejects a repeated name. A cluster with such a node has no code that keeps all values."""
_SESSION: Final = SESSION_PATH.encode()


class _LargeFile(Exception):
    """A control-flow exception that signals that a file is too large for one response body and must be streamed."""

    def __init__(self, document: DocumentId, hash: str, blob: LargeBlobReply, request_headers: Mapping[str, str]) -> None:
        super().__init__(hash)
        self.document = document
        self.hash = hash
        self.size = blob.size
        self.headers = _blob_headers(hash, blob.media_type, blob.size)
        self.request_headers = request_headers


class HttpEdge:
    """The ASGI application that serves documents over HTTP, by converting each request to operations."""

    def __init__(
        self,
        calls: Calls,
        identity: Identity,
        watches: SseWatches,
        has_page: Callable[[str], bool] = lambda space: False,
        unfinished: RequestBudget | None = None,
        webhooks: WebhookSecrets | None = None,
    ) -> None:
        self._calls = calls
        self._files = HttpFiles(calls, unfinished or RequestBudget())
        self._compressor = Compressor()
        self._watches = watches
        self._webhooks = webhooks or WebhookSecrets()
        self._identity = identity
        self._has_page = has_page

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request. The guard has read its body."""
        if scope["type"] != "http":
            return

        try:
            if self.is_upload(scope):
                await self._upload(scope, receive, send)
                return
            message = await receive()
            if scope["method"] == "GET" and asks_to_follow(scope) and await self._watch(scope, receive, send):
                return
            steps = self.steps(scope, message.get("body", b""))
            status, headers, body = await self.run(steps, parent=self._calls.traceparent_of(scope["headers"]))
        except _LargeFile as file:
            await self._send_file(scope, file, send)
            return
        except Exception as error:
            status, headers, body = answer_to_error(scope, error)

        await send_whole(send, status, headers, body)

    def is_upload(self, scope: Scope) -> bool:
        """Whether a request is an upload, whose body this application reads and limits itself."""
        return scope["method"] in ("POST", "PUT") and scope["path"].endswith(UPLOAD_PATH)

    def body_limit(self, scope: Scope) -> int:
        """The size limit of the webhook that a request addresses, or 0."""
        try:
            space, _, path = _split_path(scope["raw_path"])
            name = webhook_in(scope["method"], path)
            endpoint = self._webhooks.find(space, name) if name else None
        except ClusterError:
            return 0  # the handler reports the error later
        return endpoint.body_bytes_max if endpoint else 0

    async def _upload(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle an upload. If it is rejected, drain the body, which the client may still be sending."""
        headers = _headers(scope["headers"])
        body = UploadBody(headers, receive)
        try:
            space, key, _ = _split_path(scope["raw_path"])
            principal, _ = self._principal(scope, headers, _query(scope["query_string"]), space)
            answer = await self._files.take(DocumentId(space, key), principal, headers, body, scope.get(STRANGER))
        except Exception as error:
            answer = answer_to_error(scope, error)
        await body.discard()
        await send_whole(send, *answer)

    async def _send_file(self, scope: Scope, file: _LargeFile, send: Send) -> None:
        """Stream a file, or the requested range of it."""
        try:
            status, headers, extent = extent_of(file.headers, file.size, file.request_headers)
            if scope["method"] == "HEAD":
                extent = range(0)
            await self._files.send(file.document, file.hash, (status, headers), extent, send, scope.get(STRANGER))
        except (ClusterError, FailedCall) as error:
            await send_whole(send, *answer_to_error(scope, error))

    def has_account(self, scope: Scope) -> bool:
        """Whether the caller is an authenticated user. Raises if the credentials are invalid.

        A caller without a token may use only some spaces.
        """
        if HOSTED_FILE in scope:
            return False

        try:
            space, _, path = _split_path(scope["raw_path"])
            query = _query(scope["query_string"])
            headers = _headers(scope["headers"])
        except ClusterError:
            return False  # the handler reports the error later
        if webhook_in(scope["method"], path):
            return False  # the signature covers the body, which has not been read yet

        try:
            principal, _ = self._principal(scope, headers, query, space)
        except Unauthenticated as error:
            if error.details.get("cause") == MISSING and self._has_page(space):
                return False
            raise
        return self.knows(principal)

    def knows(self, principal: str) -> bool:
        """Whether the principal is a specific user rather than the anonymous principal."""
        return not (isinstance(self._identity, TokenIdentity) and self._identity.is_anyone(principal))

    async def run(self, steps: Steps, outcome: Outcome | bytes | None = None, parent: str = "") -> HttpResponse:
        """Run the steps of a request.

        outcome: the result of the last step that `steps` has yielded, if any.
        parent: the caller's `traceparent`.
        """
        try:
            while True:
                outcome = await self.perform(steps.send(outcome), parent)
        except StopIteration as end:
            answer: HttpResponse = end.value
            return answer

    async def perform(self, step: Operation | Compress, parent: str) -> Outcome | bytes | None:
        """Run one step of a request, and return its outcome."""
        if isinstance(step, Compress):
            return await self._compressor.compress(step.body)
        return await self._calls.run(step, None, parent=parent)

    def steps(self, scope: Scope, body: bytes) -> Steps:
        """Handle any request except a watch. Pass exceptions from this generator to `answer_to_error`."""
        method: str = scope["method"]
        raw_path: bytes = scope["raw_path"]
        headers = _headers(scope["headers"])
        accept = headers.get("accept", "")
        asks_to_deliver = method == "OPTIONS" and WEBHOOK_ORIGIN in headers
        if method not in WRITE_METHODS and method not in ("GET", "HEAD") and not asks_to_deliver:
            raise UnknownRoute(f"documents do not support the HTTP method {method[:32]}", allow=ALLOWED)
        if raw_path.startswith(GRPC_PATH) and headers.get("content-type", "").startswith(GRPC_WEB):
            raise InvalidRequest("gRPC-Web is not supported: use /-/moot.js in browsers, or a proxy that translates to gRPC")
        if raw_path == _SESSION:
            raise InvalidRequest("this path accepts only WebSockets: a proxy must forward `Upgrade` and `Connection`")
        query = _query(scope["query_string"])
        space, key, path = _split_path(raw_path)
        if webhook := webhook_in(method, path):
            return (yield from self._webhook(scope, DocumentId(space, key), webhook, headers, body))
        asks_for_token = method == "POST" and path == TOKEN_PATH
        if asks_for_token and isinstance(self._identity, TokenIdentity):
            token = self._identity.page_token(peer_name(scope.get("client")), _proof(headers), space)
            return _kept_by_nobody(token.encode(), b"text/plain; charset=utf-8")
        if HOSTED_FILE in scope:
            request = Request("GET", path or "/", _last_values(query), shown_headers(headers))
            return (yield from hosted_file(scope, space, key, request, headers, has_page=self._has_page(space)))
        if may_be_public(method, path) and self._has_page(space):
            request = Request("GET", path or "/", _last_values(query), shown_headers(headers))
            file: Outcome = yield public_read(space, key, request)
            if isinstance(file, Reply):
                if path is None:
                    return redirect(raw_path + b"/", scope["query_string"])
                return (yield from static_answer(file, method, headers))
        principal, by_referer = self._principal(scope, headers, query, space)
        if asks_for_token:
            return _kept_by_nobody(f"{PLAIN_TOKEN}{principal}".encode(), b"text/plain; charset=utf-8")
        if path is None:
            if method in ("GET", "HEAD"):
                return redirect(raw_path + b"/", scope["query_string"])
            path = "/"
        if asks_to_deliver:
            return (yield from self._consent(Operation(0, _READ, space, key, principal, HTTP_CHANNEL), path, query))
        if by_referer and method == "GET" and headers.get("sec-fetch-dest") in LOADS_OTHERS:
            own = [scope["query_string"]] if scope["query_string"] else []
            return redirect(raw_path, b"&".join([*own, b"as=" + quote(principal).encode()]))
        if method in ("GET", "HEAD") and path.startswith(AGGREGATE_PATH):
            found: Outcome = yield _question(space, path.removeprefix(AGGREGATE_PATH), query, principal)
            return (
                error_answer(found, accept)
                if isinstance(found, Failure)
                else _kept_by_nobody(found.payload, b"application/json")
            )
        if method in ("GET", "HEAD") and (hash := _blob_hash(path)):
            blob: Outcome = yield Operation(0, _READ, space, key, principal, hash)
            if isinstance(blob, Failure):
                return error_answer(NOT_FOUND if blob.reason in HIDDEN else blob, accept)
            return _blob_answer(DocumentId(space, key), hash, blob, method, headers)
        if method == "POST" and path.startswith(ADD_PATH):
            if _idempotency_key(headers):
                raise InvalidRequest("tally increments are not deduplicated: omit the Idempotency-Key")
            return (yield from self._add(add_operation(space, key, path[len(ADD_PATH) :], _amount(query), principal)))
        media_type = headers.get("content-type", "").partition(";")[0].strip().lower()
        request = Request("GET" if method == "HEAD" else method, path, query, shown_headers(headers), body, media_type)
        # The document would report the same errors. Raised here, they reveal nothing about the document.
        payload = payload_of(request)
        operation = Operation(0, _READ, space, key, principal, HTTP_CHANNEL, payload)
        if method in WRITE_METHODS:
            operation.kind = _SEND
            operation.session = key_of_call(principal, _idempotency_key(headers))
        outcome: Outcome = yield operation
        if isinstance(outcome, Failure) and (outcome.reason, outcome.message) == _ONE_VALUE_PER_NAME:
            operation = copy(operation)
            operation.payload = payload_of(replace(request, query=_last_values(query)))
            outcome = yield operation
        if isinstance(outcome, Failure):
            return error_answer((yield from self._visible_failure(outcome, operation)), accept)
        if operation.kind != _READ:
            return answer_of(outcome, headers, reads=False)
        if path.startswith(STATIC_PATH):
            return (yield from static_answer(outcome, method, headers))
        status, lines, content = answer_of(outcome, headers, reads=True)
        # A handler interprets If-Match itself, but it cannot see that the request is for a range.
        if "range" in headers and (failed := failed_precondition(status, lines, headers.get("if-match"))):
            return failed
        return in_part((status, lines, content), headers if method == "GET" else {})

    def _webhook(self, scope: Scope, document: DocumentId, name: str, headers: Mapping[str, str], body: bytes) -> Steps:
        """Verify and deliver a webhook."""
        try:
            operation = verified_operation(self._webhooks, document, name, headers, body, time.time())
        except Unauthenticated as error:
            audit.failed_proof(client_of(scope)[0], "webhook", error.details["webhook"])
            raise
        outcome: Outcome = yield operation
        if isinstance(outcome, Failure):
            return error_answer(NOT_FOUND if outcome.reason in HIDDEN else outcome)
        return answer_of(outcome, headers, reads=False)

    def _consent(self, request: Operation, path: str, query: MultiDict[str]) -> Steps:
        """Respond to the CloudEvents webhook handshake with whether the document accepts a POST at this path.

        request: a read, used because it runs the gate first. For a write method, its error lists the methods of the path.
        """
        request.payload = payload_of(Request("POST", path, _last_values(query)))
        outcome: Outcome = yield request
        if not isinstance(outcome, Failure):
            raise UnknownRoute(f"the document has no handler for POST {path}")
        methods = outcome.details.get("allow", "") if outcome.reason == UnknownRoute.reason else ""
        if "POST" not in methods.split(", "):
            return error_answer((yield from self._visible_failure(outcome, request)))
        return 200, [(b"allow", methods.encode()), *CONSENT, (b"cache-control", b"no-store"), (b"content-length", b"0")], b""

    def _add(self, operation: Operation) -> Steps:
        """Increment a tally and respond with its value."""
        outcome: Outcome = yield operation
        if isinstance(outcome, Failure):
            hidden = outcome.reason in _SHOWS_A_DOCUMENT
            return error_answer(NOT_FOUND if hidden else (yield from self._visible_failure(outcome, operation)))
        return _kept_by_nobody(outcome.payload, b"application/json")

    async def _watch(self, scope: Scope, receive: Receive, send: Send) -> bool:
        """Serve an event stream, or return False if the request does not ask for one.

        Raises ClusterError or FailedCall, but only before the response has started.
        """
        space, key, path = _split_path(scope["raw_path"])
        is_query = path is not None and path.startswith(AGGREGATE_PATH)
        if path != WATCH_PATH and not is_query:
            return False

        query = _query(scope["query_string"])
        headers = _headers(scope["headers"])
        principal, _ = self._principal(scope, headers, query, space)
        prove = None
        if isinstance(self._identity, TokenIdentity):
            peer = peer_name(scope.get("client"))
            proof = _proof(headers)
            proof = proof or [(TOKEN_METADATA, f"{SCHEME} {self._identity.page_token(peer, proof, space)}")]
            prove = partial(StreamToken, self._identity, peer, proof)

        last = headers.get("last-event-id", "")
        arguments = _one(query, "arguments")
        anonymous_client = scope.get(STRANGER)
        if path is not None and is_query:
            question = _question(space, path.removeprefix(AGGREGATE_PATH), query, principal)
            await self._watches.serve(self._watches.query(question), receive, send, prove, anonymous_client)
            return True
        try:
            operation = self._watches.operation(space, key, principal, last, arguments)
            await self._watches.serve(operation, receive, send, prove, anonymous_client)
        except FailedCall as error:
            if not last or error.failure.reason not in BEGINS_ANEW:
                raise
            operation = self._watches.operation(space, key, principal, "", arguments)
            await self._watches.serve(operation, receive, send, prove, anonymous_client)
        return True

    def _principal(self, scope: Scope, headers: Mapping[str, str], query: MultiDict[str], space: str) -> tuple[str, bool]:
        """Return the principal, and whether it came only from the Referer, as it does for a page's subresources.

        Raises Unauthenticated, or PermissionDenied if the token is not valid for this space.
        """
        peer = peer_name(scope.get("client"))
        if isinstance(self._identity, TokenIdentity):
            if AS in query:
                raise Unauthenticated(f"this cluster is secure: authenticate with a token instead of ?{AS}=", cause="header")
            proof = _proof(headers)
            if not proof and (anyone := self._identity.anyone_in(space, peer)):
                return anyone, False
            caller = self._identity.authenticate(peer, proof)
            caller.check(space)
            return caller.principal, False

        named = None
        if AS in query:
            named = whole_name(_one(query, AS))
            del query[AS]
        claimed = {text for text in (_principal_of_header(headers), named) if text is not None}
        if len(claimed) > 1:
            raise Unauthenticated(f"{PRINCIPAL_METADATA} and ?{AS}= name different principals")
        by_referer = not claimed
        if by_referer:
            claimed = _principals_of_referer(headers)

        caller = self._identity.authenticate(peer, [(PRINCIPAL_METADATA, text) for text in claimed])
        caller.check(space)
        return caller.principal, by_referer

    def _visible_failure(self, failure: Failure, operation: Operation) -> Generator[Operation, Any, Failure]:
        """The failure that the caller may see. A principal that the gate denies learns nothing about the document."""
        if operation.kind == _SEND and failure.reason in _REFUSED_BEFORE_THE_GATE:
            # A read runs the gate first. For a write-only path, it also reports the allowed methods.
            read = Operation(0, _READ, operation.space, operation.key, operation.principal, HTTP_CHANNEL)
            read.payload = operation.payload
            outcome: Outcome = yield read
            if isinstance(outcome, Failure) and (outcome.reason in HIDDEN or failure.reason == UnknownRoute.reason):
                failure = outcome
        if failure.details.get("by") in ("allow", "verdict"):
            return failure  # the gate admitted the caller, who may know that the document exists
        if failure.reason in HIDDEN or (failure.reason == UnknownRoute.reason and not failure.details.get("allow")):
            return NOT_FOUND
        return failure


def answer_to_error(scope: Scope, error: Exception) -> HttpResponse:
    """Convert an exception to the error response that the caller may see."""
    if isinstance(error, FailedCall):
        return answer_to(scope["headers"], NOT_FOUND if error.failure.reason in HIDDEN else error.failure)
    if not isinstance(error, ClusterError):
        return answer_to(scope["headers"], internal_failure(error, "an HTTP request", scope["headers"]))
    # Pages request a token to check whether the user must log in.
    asks = scope["path"].endswith(TOKEN_PATH)
    if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")) and not (asks and cause == MISSING):
        audit.failed_proof((scope.get("client") or ("",))[0], "HTTP", cause)
    if asks and isinstance(error, Unauthenticated) and scope["query_string"] == IF_KNOWN:
        return 204, [(b"cache-control", b"no-store")], b""
    return answer_to(scope["headers"], NOT_FOUND if isinstance(error, InvalidName) else failure_of(error))


@lru_cache(PATHS_KEPT_MAX)
def _split_path(raw_path: bytes) -> tuple[str, str, str | None]:
    """Split a path into space, key and remainder. The remainder is None if no slash follows the key.

    Raises InvalidName, InvalidRequest or TooLarge.
    """
    if len(raw_path) > PATH_BYTES_MAX:
        raise TooLarge(f"the path must be at most {PATH_BYTES_MAX} bytes", limit="request_path_bytes_max")

    segments = raw_path.split(b"/")[1:]
    if b"%" in raw_path:
        segments = [unquote_to_bytes(segment) for segment in segments]
    try:
        parts = [segment.decode() for segment in segments]
    except UnicodeDecodeError:
        raise InvalidRequest("the path is not valid UTF-8") from None
    if len(parts) < 2:
        raise InvalidName("the path must have the form /SPACE/KEY/...")

    space, key, *rest = parts
    check_space(space)
    check_key(key)
    if key in (WATCH, TOKEN, ADD, AGGREGATE):  # otherwise omitting the key would create a document with this name
        raise InvalidName(f"{key} must follow a document key: /{space}/KEY/{'/'.join([key, *rest])}")
    if any("/" in part or part in (".", "..") or _CONTROL.search(part) for part in rest):
        raise InvalidRequest("a path segment must not contain a slash or a control character, or be . or ..")
    return space, key, "/" + "/".join(rest) if rest else None


def _query(query_string: bytes) -> MultiDict[str]:
    try:
        return MultiDict(fields_of(query_string))
    except BadRequest as error:
        raise InvalidRequest(f"invalid query string: {error.args[0]}") from None


def _one(query: MultiDict[str], name: str, default: str = "") -> str:
    """Return a parameter that the gateway reads itself. Raises InvalidRequest if it is repeated."""
    try:
        value: str = query.get(name, default)
    except BadRequest:
        raise InvalidRequest(f"the query has several values for {name!r}: send one") from None
    return value


def _last_values(query: MultiDict[str]) -> MultiDict[str]:
    """Return a query with only the last value of each name."""
    return MultiDict(dict(ungrouped(grouped(query))).items())


def _amount(query: MultiDict[str]) -> int:
    """Parse the amount of an increment. Raises InvalidRequest."""
    text = _one(query, "by", "1")
    if not (text.isascii() and text.isdecimal() and len(text) <= AMOUNT_DIGITS_MAX):
        raise InvalidRequest("?by= must be a non-negative integer")
    return int(text)


def _question(space: str, name: str, query: MultiDict[str], principal: str) -> Operation:
    """Build a query for an aggregate, or for a page of one of its indexes, as in `Market/listed?closed=false&limit=20`.

    Parameters other than the paging parameters filter on fields. Raises InvalidRequest.
    """
    name = name.replace("/", ".")
    if "." not in name:
        operation = Operation(0, Kind.QUERY.value, space, "", principal)
        operation.aggregate = name
        return operation
    where = {field: _one(query, field) for field in query if field not in ABOUT_PAGES}
    page = {option: _one(query, option) for option in query if option in ABOUT_PAGES}
    return find_operation(space, name, msgspec.json.encode({**page, "where": where}), principal)


def _headers(raw_headers: list[tuple[bytes, bytes]]) -> dict[str, str]:
    """Index headers by lower-case name. Repeated headers are joined with commas, as HTTP specifies."""
    headers: dict[str, str] = {}
    for name, value in raw_headers:
        text = value.decode("latin-1")
        key = name.decode("latin-1")
        headers[key] = f"{headers[key]}, {text}" if key in headers else text
    return headers


def _proof(headers: Mapping[str, str]) -> list[tuple[str, str]]:
    """The headers that carry the caller's credentials."""
    return [(name, headers[name]) for name in (TOKEN_METADATA, PRINCIPAL_METADATA) if name in headers]


def _principal_of_header(headers: Mapping[str, str]) -> str | None:
    """The principal in the insecure header. For non-ASCII names, curl and similar programs send UTF-8, and `fetch` Latin-1."""
    named = principals_of(_proof(headers))
    text = str(named[0]) if named else None
    if text is None or text.isascii():
        return text
    try:
        return text.encode("latin-1").decode()
    except UnicodeDecodeError:
        return text


def _principals_of_referer(headers: Mapping[str, str]) -> set[str]:
    """The principal in the Referer, if that is a page of this server. The set has at most one element."""
    origin, slash, rest = headers.get("referer", "").partition(headers.get("host", "/") + "/")
    if origin != "http://" or not slash:
        return set()
    try:
        named = MultiDict(fields_of(rest.partition("?")[2].partition("#")[0].encode("latin-1"))).get(AS)
    except BadRequest:
        return set()
    return set() if named is None else {whole_name(named)}


def _idempotency_key(headers: Mapping[str, str]) -> bytes:
    """The client's idempotency key, or empty if it sent none. Raises TooLarge."""
    key = headers.get("idempotency-key", "").encode("latin-1")
    if len(key) > IDEMPOTENCY_KEY_BYTES_MAX:
        raise TooLarge(
            f"an Idempotency-Key must be at most {IDEMPOTENCY_KEY_BYTES_MAX} bytes", limit="request_header_bytes_max"
        )
    return key and b"http " + key


def _blob_hash(path: str) -> str:
    """The hash of the blob that a path names, or empty for other paths."""
    first, _, hash = path[1:].partition("/")
    return hash if first == BLOB and is_blob_hash(hash) else ""


def _blob_answer(document: DocumentId, hash: str, blob: Reply, method: str, headers: Mapping[str, str]) -> HttpResponse:
    """Respond with a blob, or the requested range of it. Raises _LargeFile if it must be streamed."""
    validators = _blob_headers(hash, "", 0)[:2]
    if failed := failed_precondition(200, validators, headers.get("if-match")):
        return failed
    if has_content(headers.get("if-none-match", ""), f'"{hash}"'):
        return 304, validators, b""
    request_headers = headers if method == "GET" else {}
    reply = shown_blob(blob.payload)
    if isinstance(reply, LargeBlobReply):
        raise _LargeFile(document, hash, reply, request_headers)
    return in_part((200, _blob_headers(hash, reply.media_type, len(reply.data)), reply.data), request_headers)


def _blob_headers(hash: str, media_type: str, size: int) -> Headers:
    """The response headers for a blob. Only images, audio and video are shown inline.

    Everything else is a download, because a script or page would run with the privileges of the document's own pages.
    """
    headers = [(b"etag", b'"%b"' % hash.encode()), (b"cache-control", b"private, no-cache")]
    if inline := inline_type(media_type):
        headers.append((b"content-type", inline.encode("ascii")))
    else:
        name = f'attachment; filename="{hash[:12]}"'.encode()
        headers += [(b"content-type", b"application/octet-stream"), (b"content-disposition", name)]
    return [*headers, (b"content-length", b"%d" % size)]


def _kept_by_nobody(body: bytes, media_type: bytes) -> HttpResponse:
    """Build a response that must not be cached."""
    headers = [(b"content-type", media_type), (b"cache-control", b"no-store"), (b"content-length", b"%d" % len(body))]
    return 200, headers, body
