"""`connect`, `Client` and `Document`: the calls of applications. All operations use one session.

    async with connect("127.0.0.1:7400", principal="alice@acme") as client:
        lobby = client.document("chat", "lobby")
        await lobby.create({"topic": "tea"})
        answer = await lobby.send("say", {"text": "hello"})
        async with lobby.watch() as watch:
            async for change in watch:
                print(change.position, change.view)

Every method returns, or raises an error of `cluster.errors`, which says whether state was changed (docs/errors.md). The client
repeats an operation only where that is safe. A write is always repeated under the same session and sequence, so it runs once.
"""

from __future__ import annotations

import asyncio
import base64
import math
import os
import random
import time
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Mapping, Sequence
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Any, BinaryIO, Final, NoReturn, TypeVar

import msgspec
from google.protobuf.descriptor_pb2 import MethodOptions
from google.protobuf.message import Message

from cluster.client import traces
from cluster.client.additions import Additions
from cluster.client.asks import Asks
from cluster.client.channel import generation
from cluster.client.connection import Connection
from cluster.client.contexts import Contexts
from cluster.client.credentials import Credentials, Metadata, Token, credentials_of
from cluster.client.editor import TextEditor
from cluster.client.failures import NO_REFUSALS, error_of, error_of_rpc
from cluster.client.local_text import Splice
from cluster.client.own_loop import check_answer
from cluster.client.uploads import opened, type_of, uploaded
from cluster.client.users import UserConnection, Users
from cluster.client.watch import Watch
from cluster.documents.state.blob import BLOB_BYTES_MAX, Blob, BlobReference, as_sent, downloaded, is_blob_hash
from cluster.errors import (
    Applied,
    ClusterError,
    HandlerRefused,
    InvalidRequest,
    LeaderOutOfReach,
    OutcomeUnknown,
    RetryableError,
    Unauthenticated,
    Unavailable,
)
from cluster.http2.status import RpcError
from cluster.ids import DocumentId, Position, Principal, check_channel, check_key, check_space
from cluster.payloads import Relayed
from cluster.session.client_events import UPLOAD_CHANNEL, Intent, Settings
from cluster.session.client_writes import is_outcome
from cluster.session.failures import failure_of
from cluster.session.forgotten_keys import KEPT_MS, ON_ITS_WAY_MS
from cluster.session.operations import Consistency, Counted, FeedChange, Found, Kind, Reply
from cluster.session.trace_context import HEADER
from cluster.v1 import admin_pb2
from cluster.v1 import documents_pb2 as wire

DOCUMENTS_SERVICE: Final = "cluster.v1.DocumentService"
ADMIN_SERVICE: Final = "cluster.v1.AdminService"
CALL_RETRY_MS: Final = 50
ASK_CHARACTERS_MAX: Final = 128
"""Of the id of an ask. Gateways take no longer ones."""
FEED_PAUSE_S: Final = 0.2
"""A feed without news asks again after this time."""

Arguments = Mapping[str, Mapping[str, Any]]
"""Arguments of views and windows: `{view: {parameter: value}, table: {"latest": rows}}`."""

Payload = Mapping[str, Any] | bytes | None
"""Parameters of a handler: a mapping, or the bytes of a JSON object, or None for no parameters."""

ResponseT = TypeVar("ResponseT", bound=Message)
_Written = wire.CreateResponse | wire.SendResponse | wire.AnswerResponse | wire.RefuseResponse

_CREATE: Final = Kind.CREATE.value
_SEND: Final = Kind.SEND.value
_READ: Final = Kind.READ.value
_DELETE: Final = Kind.DELETE.value
_ANSWER: Final = Kind.ANSWER.value

_decode = msgspec.json.decode


def _encode(value: Any) -> bytes:
    return msgspec.json.encode(value, enc_hook=_sent)


def _sent(value: object) -> object:
    """The JSON form of a value that msgspec does not know."""
    if isinstance(value, Blob):
        return as_sent(value)
    raise TypeError(f"{type(value).__name__} cannot be a parameter")


class Answer:
    """The answer to an operation: the position of the document, and a value."""

    __slots__ = ("_reply",)

    def __init__(self, reply: Reply) -> None:
        self._reply = reply

    @property
    def position(self) -> Position:
        """The position after the command, or the position of the view."""
        return Position(self._reply.epoch, self._reply.index)

    @property
    def payload(self) -> bytes:
        """The handler's result or the view, as JSON bytes; empty when there is none."""
        return self._reply.payload

    @property
    def value(self) -> Any:
        """The handler's result or the view, decoded; None when there is none."""
        return _decode(self._reply.payload) if self._reply.payload else None

    def __repr__(self) -> str:
        return f"Answer(position={self.position}, payload={self.payload!r})"


class PendingAnswer:
    """An operation that was issued. `await` it to get its Answer, now, later or never.

    The operation runs even if you do not wait, or cancel the wait.
    """

    __slots__ = ("_check", "_future", "_generation")

    def __init__(self, future: asyncio.Future[Reply], check: Callable[[Reply], Reply]) -> None:
        self._future = future
        self._check = check
        self._generation = generation()

    def done(self) -> bool:
        """Whether the answer has arrived."""
        return self._future.done()

    def __await__(self) -> Generator[Any, None, Answer]:
        future = self._future
        if not future.done():
            check_answer(future, self._generation)
            yield from asyncio.shield(future).__await__()
        return Answer(self._check(future.result()))


class Client:
    """A session with a cluster. `connect` makes it. Use it in one event loop."""

    def __init__(
        self,
        connection: Connection,
        call_timeout_ms: int,
        refusals: Mapping[str, type[Exception]] = NO_REFUSALS,
        users: Users | None = None,
    ) -> None:
        self._connection = connection
        self._refusals = refusals
        self._call_timeout_ms = call_timeout_ms
        self.check_use = connection.check_use
        """Raises WrongLoop or ForkedProcess."""
        self._users = users
        self.additions: dict[tuple[str, str, str], Additions[PendingAnswer]] = connection.additions
        """Of each tally to which something is being added."""

    @property
    def address(self) -> str:
        """The address of the present gateway; empty while there is no connection."""
        return self._connection.address

    def document(self, space: str, key: str) -> Document:
        """The calls for one document. The document need not exist. Raises InvalidName."""
        check_space(space)
        check_key(key)
        return Document(self, DocumentId(space, key))

    def acting_as(self, principal: str = "", *, token: Token | None = None) -> Client:
        """A client for another user, over the connection of this one: `client.acting_as("ann@acme").document("chat", "lobby")`.

        principal: in a plain cluster, which believes it, or where this client has the role `delegate`. token: elsewhere the
        user's own; see `connect`.

        It can do all that a client can. What one user does has its order, also if you ask for the client of that user again and
        again. It costs little while it does nothing, and ends with this client.
        Raises InvalidName, ConfigurationInvalid, WrongLoop, or Unavailable when this client was closed.
        """
        self.check_use()
        if principal:
            Principal.parse(principal)
        if self._users is None:
            raise InvalidRequest("a client acts for others if `connect` has made it")
        return Client(self._users.session_of(principal, token), self._call_timeout_ms, self._refusals, self._users)

    async def create(
        self, space: str, key: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None
    ) -> Answer:
        """Create a document.

        idempotency_key: see `send`. A repeat returns the first answer, and does not raise DocumentExists.
        Raises ClusterError, for example DocumentExists or HandlerRefused; then no document was created.
        """
        if idempotency_key is not None:
            place, once = _address(space, key), _checked(idempotency_key)
            request = wire.CreateRequest(document=place, payload=_body(payload), idempotency_key=once)
            return await self._write_once("Create", request, wire.CreateResponse)
        return Answer(self._check(await self._issue(_CREATE, space, key, "", payload)))

    async def send(
        self, space: str, key: str, channel: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None
    ) -> Answer:
        """Send a message. Returns when it is committed and its handler has answered. Raises ClusterError.

        idempotency_key: 1 to 64 bytes, for a message that a later run of the program may repeat, such as a task that is tried
        again. Whoever sends it, and from wherever: of one principal's messages to the document under one key, one runs, and all
        get its answer. That holds for five minutes. Such a message has no order with others of this client.
        """
        if idempotency_key is not None:
            place, once = _address(space, key), _checked(idempotency_key)
            check_channel(channel)
            request = wire.SendRequest(document=place, channel=channel, payload=_body(payload), idempotency_key=once)
            return await self._write_once("Send", request, wire.SendResponse)
        return Answer(self._check(await self._issue(_SEND, space, key, channel, payload)))

    def send_nowait(self, space: str, key: str, channel: str, payload: Payload = None) -> PendingAnswer:
        """Send a message without waiting. Messages to one document run in the order of the calls."""
        return PendingAnswer(self._issue(_SEND, space, key, channel, payload), self._check)

    async def read(
        self,
        space: str,
        key: str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Answer:
        """Read the view of a document. It is never older than what this client has seen before.

        at_least: the position that the view must have reached; it needs Consistency.AT_LEAST or ANY.
        Raises ClusterError; InvalidArguments if `arguments` do not fit the document's views.
        """
        check_space(space)
        check_key(key)
        intent = Intent(0, _READ, space, key, "", _asked(arguments), consistency.value, *_place(at_least))
        return Answer(self._check(await self._connection.submit(intent)))

    async def blob(
        self,
        space: str,
        key: str,
        blob: BlobReference | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Blob:
        """Read a blob that the view shows, by its reference or its hash.

        Raises what `read` raises, and UnknownBlob if the view with these `arguments` shows no such blob. That does not tell
        whether the document has one.
        """
        hash = blob if isinstance(blob, str) else blob.hash
        if not is_blob_hash(hash):
            raise InvalidRequest("a blob's hash is SHA-256 in 64 hexadecimal digits, lower case")
        check_space(space)
        check_key(key)
        place = (_asked(arguments), consistency.value, *_place(at_least))
        shown = _decode(self._check(await self._connection.submit(Intent(0, _READ, space, key, hash, *place))).payload)
        if "data" in shown:
            return Blob(base64.b64decode(shown["data"]), shown["media_type"])
        data = bytearray()
        while len(data) < shown["size"]:
            part = Intent(0, _READ, space, key, f"{hash}/{len(data) // BLOB_BYTES_MAX + 1}", *place)
            data += base64.b64decode(_decode(self._check(await self._connection.submit(part)).payload)["data"])
        return downloaded(bytes(data), shown["media_type"])

    async def upload(
        self,
        space: str,
        key: str,
        file: str | os.PathLike[str] | bytes | BinaryIO,
        media_type: str = "",
        *,
        on_progress: Callable[[int, int], None] | None = None,
    ) -> Blob:
        """Upload a file for a document, which can be a parameter of its messages then, within an hour.

        file: a path, an open file, or bytes. media_type: if not given, the name of the file tells it. on_progress: called with
        the bytes that have arrived, and all. If the leader of the document dies, the upload begins again.
        Raises ClusterError; TooLarge if the space takes no file of this size, PermissionDenied if the document does not admit
        this client.
        """
        check_space(space)
        check_key(key)
        with opened(file) as source:
            return await uploaded(partial(self._bring, space, key), source, media_type or type_of(file), on_progress)

    async def _bring(self, space: str, key: str, part: bytes) -> Any:
        """Send a part of a file. Returns the answer."""
        return _decode(self._check(await self._connection.submit(Intent(0, _READ, space, key, UPLOAD_CHANNEL, part))).payload)

    async def delete(self, space: str, key: str) -> Position:
        """Delete a document. Returns the position of the deletion. Raises ClusterError."""
        reply = self._check(await self._issue(_DELETE, space, key, "", None))
        return Position(reply.epoch, reply.index)

    async def answer(self, space: str, key: str, ask: str, value: Any, *, idempotency_key: str | bytes | None = None) -> Answer:
        """Answer an ask that a document has addressed to this client's principal. Returns the answer of the handler.

        value: of the type that the handler takes. Bytes are JSON already. idempotency_key: see `send`. An answer that was taken
        under this key is not closed for a repeat.
        Raises AskClosed if the ask was answered before or its time is up, InvalidPayload if the value has the wrong type,
        HandlerRefused (or the author's class) if the handler refuses it. After a refusal the ask is still open.
        """
        check_space(space)
        check_key(key)
        if not isinstance(ask, str) or not 1 <= len(ask) <= ASK_CHARACTERS_MAX or not ask.isprintable():
            raise InvalidRequest("an answer names the ask that it answers")
        encoded = value if isinstance(value, bytes) else _encode(value)
        if idempotency_key is not None:
            place, once = _address(space, key), _checked(idempotency_key)
            request = wire.AnswerRequest(document=place, ask=ask, value=encoded, idempotency_key=once)
            return await self._write_once("Answer", request, wire.AnswerResponse)
        return Answer(self._check(await self._connection.submit(Intent(0, _ANSWER, space, key, ask, encoded))))

    async def refuse(
        self, space: str, key: str, ask: str, reason: str, *, idempotency_key: str | bytes | None = None
    ) -> Answer:
        """End an ask, because there will be no answer. The document's handler gets an empty Maybe, and as `ctx.refused` the
        reason: 1 to 1,000 characters. Returns the answer of the handler. Raises what `answer` raises, and InvalidPayload if the
        document's code is of a release before 0.3.
        """
        once = os.urandom(16) if idempotency_key is None else _checked(idempotency_key)
        request = wire.RefuseRequest(document=_address(space, key), ask=ask, reason=reason, idempotency_key=once)
        return await self._write_once("Refuse", request, wire.RefuseResponse)

    def asks(self, space: str, *, take: int = 1, lease: timedelta = timedelta(minutes=1), undoes: bool = False) -> Asks:
        """Get the asks of a space that are addressed to this client's principal: `async for ask in client.asks("shop")`.

        take: how many asks this client has at a time. lease: an ask without an answer after this time is given to another
        client. undoes: also get undo asks, with which documents send back answers that they have dropped.
        """
        check_space(space)
        return Asks(self._connection, self.answer, self.refuse, space, take, lease, undoes)

    def watch(self, space: str, key: str, *, resume_after: Position | None = None, arguments: Arguments | None = None) -> Watch:
        """Follow a document: first its view, then every change. After a reconnect the watch continues where it was.

        resume_after: continue after this position. Put its view, made with the same arguments, into `watch.view`.
        Without it you get patches only. arguments: arguments of views and windows; `Watch.show` changes them.
        """
        check_space(space)
        check_key(key)
        return self._connection.watch(space, key, *_place(resume_after), _asked(arguments), self._refusals)

    async def list(self, space: str, prefix: str = "", page_size: int = 100) -> AsyncIterator[tuple[str, Position]]:
        """List the documents of a space: (key, position). Reads page by page. Raises ClusterError."""
        token = ""
        while True:
            request = wire.ListRequest(space=space, key_prefix=prefix, page_size=page_size, page_token=token)
            page = await self.call(DOCUMENTS_SERVICE, "List", request, wire.ListResponse, only_reads=True)
            for summary in page.documents:
                yield summary.document.key, Position(summary.position.epoch, summary.position.index)
            token = page.next_page_token
            if not token:
                return

    async def aggregate(self, space: str, name: str) -> Counted:
        """Ask for an aggregate over all documents of a space, by the name of its class. `value` has its measures.

        The answer has everything that was acknowledged before. Raises ClusterError.
        """
        check_space(space)
        request = wire.AggregateRequest(space=space, name=name)
        found = await self.call(DOCUMENTS_SERVICE, "Aggregate", request, wire.AggregateResponse, only_reads=True)
        return Counted(found.complete, found.documents, found.left_out, _decode(found.value))

    async def find(
        self,
        space: str,
        index: str,
        where: Mapping[str, Any] | None = None,
        *,
        start: Any = None,
        stop: Any = None,
        limit: int = 100,
        reverse: bool = False,
        after: str = "",
    ) -> Found:
        """Find documents by an index, such as "Market.listed". Returns one page, in the order of the index.

        where: values of its first fields by name. start, stop: bounds of the field after these; `stop` is left out. reverse:
        the last ones first. after: `next` of the page before; everything else but `limit` stays as it was.

        A page has everything that was acknowledged before it was asked for. Raises ClusterError.
        """
        check_space(space)
        page = {"where": where or {}, "start": start, "stop": stop, "limit": limit, "reverse": reverse, "after": after}
        request = wire.FindRequest(space=space, index=index, page=_encode(page))
        found = await self.call(DOCUMENTS_SERVICE, "Find", request, wire.FindResponse, only_reads=True)
        return Found(found.complete, _decode(found.rows), found.next, found.left_out)

    def query(
        self,
        space: str,
        name: str,
        where: Mapping[str, Any] | None = None,
        *,
        start: Any = None,
        stop: Any = None,
        limit: int = 100,
        reverse: bool = False,
        after: str = "",
    ) -> Watch:
        """Watch an aggregate, "Market", or a page of an index, "Market.listed": first as it is, then after each change.

        The view has what `aggregate` or `find` returns: `complete`, and `value`, or `rows` and `next`. The arguments are those
        of `find`. `Watch.show` asks for another page: `watch.show({"limit": 40})`. The first view has everything that was
        acknowledged before. Quick changes come together.
        """
        check_space(space)
        page = {"where": where or {}, "start": start, "stop": stop, "limit": limit, "reverse": reverse, "after": after}
        asked = _encode(page) if "." in name else b""
        return self._connection.watch(space, "", 0, -1, asked, self._refusals, name)

    async def feed(self, space: str, aggregate: str, *, after: str = "") -> AsyncIterator[FeedChange]:
        """Follow what all documents of a space export to an aggregate: first every document that takes part, then each one
        again soon after it has changed. It never ends.

        after: that of the last change that was taken, to go on there. Of several quick changes of a document some may be left
        out, the last one never. After a resume some changes may come again. Only the changes of one document are in order.

        While a part of the documents cannot be reached, it waits. Raises ClusterError for what will not change by itself.
        """
        check_space(space)
        while True:
            request = wire.FeedRequest(space=space, name=aggregate, after=after)
            try:
                page = await self.call(DOCUMENTS_SERVICE, "Feed", request, wire.FeedResponse, only_reads=True)
            except RetryableError:
                self._connection.channel()  # raises if this client is closed
                await asyncio.sleep(FEED_PAUSE_S)
                continue
            changes = _decode(page.changes)
            for place, change in enumerate(changes, 1):
                yield FeedChange(change["document"], change["value"], page.after if place == len(changes) else after)
            after = page.after
            if not page.more:
                await asyncio.sleep(FEED_PAUSE_S)

    async def admin(self, method: str, **fields: Any) -> Message:
        """Call a method of AdminService with the fields of its request. Raises ClusterError.

        A call that may have changed something is not repeated.
        """
        descriptor = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name[method]
        request_type: type[Message] = getattr(admin_pb2, descriptor.input_type.name)
        response_type: type[Message] = getattr(admin_pb2, descriptor.output_type.name)
        only_reads = descriptor.GetOptions().idempotency_level == MethodOptions.NO_SIDE_EFFECTS
        only_reads = only_reads or bool(fields.get("check_only") or fields.get("dry_run"))
        return await self.call(ADMIN_SERVICE, method, request_type(**fields), response_type, only_reads=only_reads)

    async def call(
        self, service: str, method: str, request: Message, response_type: type[ResponseT], *, only_reads: bool = False
    ) -> ResponseT:
        """Make a unary call at the gateway of the session. Waits for a connection, and repeats calls that did not happen, and
        those that only read.
        """
        return await self._call(service, method, request, response_type, math.inf, only_reads=only_reads)

    async def _call(
        self, service: str, method: str, request: Message, response_type: type[ResponseT], latest: float, *, only_reads: bool
    ) -> ResponseT:
        """See `call`. latest: when it ends even if its time is not up, by the clock of the event loop."""
        loop = asyncio.get_running_loop()
        deadline = min(latest, loop.time() + self._call_timeout_ms / 1000)
        renewed = False
        while True:
            self._connection.channel()  # raises if this client has ended
            metadata: Metadata = ()
            try:
                metadata = await self._connection.metadata()
                if loop.time() >= latest:  # a token can take any time
                    raise Unavailable("it is too late to repeat this call")
                remaining_s = max(0.001, deadline - loop.time())
                return await self._call_once(f"/{service}/{method}", request, response_type, metadata, remaining_s)
            except Unauthenticated as error:
                if renewed or not self._connection.refused(metadata, error):
                    raise
                renewed = True
            except (Unavailable, OutcomeUnknown) as error:
                if isinstance(error, LeaderOutOfReach):
                    self._connection.go_on_elsewhere(error)
                if not only_reads and error.applied is not Applied.NO:
                    raise
                if loop.time() + CALL_RETRY_MS / 1000 >= deadline:
                    if only_reads and error.applied is Applied.UNKNOWN:
                        raise Unavailable(error.message) from error
                    raise
                await asyncio.sleep(CALL_RETRY_MS / 1000)

    async def _write_once(
        self,
        method: str,
        request: Message,
        response_type: type[_Written],
    ) -> Answer:
        """Make a call that has an idempotency key, again and again while its outcome is unknown and the key protects."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._call_timeout_ms / 1000
        in_doubt = False
        protected_until = math.inf
        while True:
            began = loop.time()
            try:
                response = await self._call(
                    DOCUMENTS_SERVICE, method, request, response_type, protected_until, only_reads=False
                )
            except HandlerRefused as refused:
                raise error_of(failure_of(refused), self._refusals) from None
            except (RetryableError, OutcomeUnknown) as error:
                if not in_doubt and error.applied is Applied.UNKNOWN:
                    in_doubt, protected_until = True, began + (KEPT_MS - ON_ITS_WAY_MS) / 1000
                    deadline = min(deadline, protected_until)
                wait_s = max(CALL_RETRY_MS, error.retry_after_ms) / 1000
                if "key" in error.details or self._connection.is_over or loop.time() + wait_s >= deadline:
                    error.applied = Applied.UNKNOWN if in_doubt else error.applied
                    raise
                await asyncio.sleep(wait_s)
            except ClusterError as error:
                if in_doubt and not is_outcome(failure_of(error)):  # it speaks only for the last attempt
                    error.applied = Applied.UNKNOWN
                raise
            else:
                return Answer(Reply(0, response.position.epoch, response.position.index, Relayed(response.payload)))

    async def _call_once(
        self, path: str, request: Message, response_type: type[ResponseT], metadata: Metadata, timeout_s: float
    ) -> ResponseT:
        channel = self._connection.channel()
        if channel is None:
            raise Unavailable("no gateway is connected")
        try:
            traced: Metadata = ((HEADER, parent),) if (parent := traces.current()) else ()
            response: ResponseT = await channel.call(
                path, request.SerializeToString(), response_type.FromString, (*metadata, *traced), timeout_s
            )
        except RpcError as failed:  # also when the session goes on at another gateway, which ends this connection
            raise error_of_rpc(failed) from None
        return response

    def _issue(self, kind: int, space: str, key: str, channel: str, payload: Payload) -> asyncio.Future[Reply]:
        check_space(space)
        check_key(key)
        if kind == _SEND:
            check_channel(channel)
        return self._connection.submit(Intent(0, kind, space, key, channel, _body(payload)))

    def issue_checked(self, document: DocumentId, channel: str, payload: Payload) -> PendingAnswer:
        """`send_nowait` for `Document`, whose address was checked when it was made."""
        check_channel(channel)
        intent = Intent(0, _SEND, document.space, document.key, channel, _body(payload))
        return PendingAnswer(self._connection.submit(intent), self._check)

    def begin_adding(self, document: DocumentId, tally: str) -> Additions[PendingAnswer]:
        """Nothing is being added to this tally yet. Raises InvalidName."""
        check_channel(tally)
        place = (document.space, document.key, tally)
        message = Intent(0, _SEND, *place)

        def send(amount: int) -> asyncio.Future[Reply]:
            return self._connection.submit(msgspec.structs.replace(message, payload=b'{"by":%d}' % amount))

        def pending(reply: asyncio.Future[Reply]) -> PendingAnswer:
            return PendingAnswer(reply, self._check)

        found = self.additions[place] = Additions(send, pending, lambda: self.additions.pop(place, None))
        return found

    def _check(self, reply: Reply) -> Reply:
        """Return the reply, or raise the error of a failure."""
        if reply.failure is not None:
            raise error_of(reply.failure, self._refusals)
        return reply


def _body(payload: Payload) -> bytes:
    return b"{}" if payload is None else payload if isinstance(payload, bytes) else _encode(payload)


def _address(space: str, key: str) -> wire.Document:
    """Raises InvalidName."""
    check_space(space)
    check_key(key)
    return wire.Document(space=space, key=key)


def _checked(idempotency_key: str | bytes) -> bytes:
    """Raises InvalidRequest for an empty one, which would protect from nothing. Gateways refuse one that is too long."""
    if not idempotency_key or not isinstance(idempotency_key, str | bytes):
        raise InvalidRequest("an idempotency key is a text of 1 to 64 bytes, such as the id of the task that may be repeated")
    return idempotency_key.encode(errors="surrogatepass") if isinstance(idempotency_key, str) else idempotency_key


def _asked(arguments: Arguments | None) -> bytes:
    return _encode(arguments) if arguments else b""


def _place(position: Position | None) -> tuple[int, int]:
    """The epoch and the index of a position; index -1 for none. Raises InvalidRequest for numbers that no frame can have."""
    if position is None or position.index < 0:
        return 0, -1
    try:
        wire.Position(epoch=position.epoch, index=position.index)
    except (TypeError, ValueError):
        raise InvalidRequest(f"{position} is no position of a document") from None
    return position.epoch, position.index


class Document:
    """The calls of a client for one document."""

    __slots__ = ("_client", "id")

    def __init__(self, client: Client, identifier: DocumentId) -> None:
        self._client = client
        self.id = identifier

    async def create(self, payload: Payload = None, *, idempotency_key: str | bytes | None = None) -> Answer:
        """See Client.create."""
        return await self._client.create(self.id.space, self.id.key, payload, idempotency_key=idempotency_key)

    async def send(self, channel: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None) -> Answer:
        """See Client.send."""
        if idempotency_key is not None:
            return await self._client.send(*self.id, channel, payload, idempotency_key=idempotency_key)
        return await self.send_nowait(channel, payload)

    def send_nowait(self, channel: str, payload: Payload = None) -> PendingAnswer:
        """See Client.send_nowait."""
        return self._client.issue_checked(self.id, channel, payload)

    def add(self, tally: str, amount: int = 1) -> PendingAnswer:
        """Add to a Tally that was declared with `add=`, as often as you like: the client sends sums, one after the other.

        `await` it to get the value afterwards, now, later or never. Then it has counted exactly once, and so have all before it
        that did not raise. Other messages do not wait for additions. Raises InvalidPayload for an amount that is not from 1 to
        2^31-1.
        """
        self._client.check_use()
        additions = self._client.additions.get((self.id.space, self.id.key, tally))
        return (additions or self._client.begin_adding(self.id, tally)).add(amount)

    async def read(
        self,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Answer:
        """See Client.read."""
        space, key = self.id.space, self.id.key
        return await self._client.read(space, key, consistency=consistency, at_least=at_least, arguments=arguments)

    async def answer(self, ask: str, value: Any) -> Answer:
        """See Client.answer."""
        return await self._client.answer(self.id.space, self.id.key, ask, value)

    async def blob(
        self,
        blob: BlobReference | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Blob:
        """See Client.blob."""
        space, key = self.id.space, self.id.key
        return await self._client.blob(space, key, blob, consistency=consistency, at_least=at_least, arguments=arguments)

    async def upload(
        self,
        file: str | os.PathLike[str] | bytes | BinaryIO,
        media_type: str = "",
        *,
        on_progress: Callable[[int, int], None] | None = None,
    ) -> Blob:
        """See Client.upload."""
        return await self._client.upload(self.id.space, self.id.key, file, media_type, on_progress=on_progress)

    async def delete(self) -> Position:
        """See Client.delete."""
        return await self._client.delete(self.id.space, self.id.key)

    def watch(self, *, resume_after: Position | None = None, arguments: Arguments | None = None) -> Watch:
        """See Client.watch."""
        return self._client.watch(self.id.space, self.id.key, resume_after=resume_after, arguments=arguments)

    def edit_text(
        self,
        field: str | Sequence[str],
        *,
        channel: str = "edit",
        parameters: Mapping[str, Any] | None = None,
        on_change: Callable[[list[Splice]], None] | None = None,
    ) -> TextEditor:
        """Edit a public text of the document together with others: `async with`, see cluster.client.editor.

        field: the name of the text in the view, or its path there: `["cards", card, "body"]`. channel: the channel for edits,
        with the parameters `patches` and `base`. parameters: others that it takes, such as `{"card": card}`.
        on_change: called with the changes of others in the author's text, as (at, deleted, inserted), to move cursors.
        """
        check_channel(channel)
        return TextEditor(self, [field] if isinstance(field, str) else field, channel, parameters or {}, on_change)


def _unix_time_ms() -> int:
    return time.time_ns() // 1_000_000


class connect:
    """Open a session: `async with connect("host:port", "host:port", principal="alice@acme") as client`.

    addresses: gateways. The session begins at any of them, and continues at another one when that fails.
    in_order: begin at the first address, and go on in this order. So do clients for which not all gateways are alike.
    principal: who the client is, for a plain cluster, which believes it. A secure cluster wants a proof, over TLS:
    token: a token, or what returns one, also async. It is called again when the token expires.
    ca: the cluster's certificate: PEM text, or the path of a file. Without one, the gateways need certificates of a public
    authority.
    server_name: the name that the gateways' certificates must have, if it is not that of the address.
    context: addresses, certificate and token in one: the name of a saved context, or the path of a file (`moot token create
    --context FILE` writes one). Other arguments replace what it has.
    settings: bounds and times of the session. open_timeout_ms: the time limit of the first stream, which up to three
    addresses share, and of each later attempt.
    refusals: classes of documents' authors. A refusal with the name of such a class is raised as that class, others as Refusal.
    clock_ms: Unix milliseconds, for the names of sessions. The gateway tells how wrong the clock is.
    Raises InvalidName for the principal, ConfigurationInvalid for arguments that cannot work, Unavailable, HandshakeFailed,
    ForkedProcess, or the error of the cluster, for example Unauthenticated.
    """

    def __init__(
        self,
        *addresses: str,
        principal: str = "",
        token: Token | None = None,
        ca: str | os.PathLike[str] | None = None,
        context: str | os.PathLike[str] | None = None,
        server_name: str = "",
        settings: Settings | None = None,
        open_timeout_ms: int = 5_000,
        call_timeout_ms: int = 10_000,
        refusals: Iterable[type[Exception]] = (),
        clock_ms: Callable[[], int] | None = None,
        in_order: bool = False,
    ) -> None:
        if principal:
            Principal.parse(principal)
        saved = None if context is None else Contexts.of_user(os.environ).find(context)
        self._addresses, self._credentials = credentials_of(addresses, principal, token, ca, saved, server_name)
        self._settings = settings or Settings()
        self._open_timeout_ms = open_timeout_ms
        self._call_timeout_ms = call_timeout_ms
        self._refusals = {author.__name__: author for author in refusals}
        self._clock_ms = clock_ms or _unix_time_ms
        self._connection: Connection | None = None
        self._users: Users | None = None
        if not in_order:  # the clients of one list would all begin at the same gateway
            self._addresses = tuple(random.Random().sample(self._addresses, len(self._addresses)))

    def __await__(self) -> NoReturn:
        raise TypeError("a client is closed at the end of a block: write `async with connect(...) as client:`")

    def __enter__(self) -> NoReturn:
        raise TypeError(
            "write `async with connect(...) as client:`, or in code without asyncio `from moot.sync import connect`"
        )

    def __exit__(self, *_: object) -> None:
        """Never called. Without it, `with` would not come as far as `__enter__`."""

    async def __aenter__(self) -> Client:
        addresses, settings, open_timeout_ms = self._addresses, self._settings, self._open_timeout_ms
        own = self._connection = Connection(addresses, self._credentials, settings, open_timeout_ms, self._clock_ms)

        def session(awake: set[UserConnection], credentials: Credentials) -> UserConnection:
            # What does not fit on one connection goes to the next gateway.
            place = (own.next_addresses, credentials, settings, open_timeout_ms)
            return UserConnection(awake, *place, own.cluster_ms, own.lines)

        await own.start()
        self._users = Users(self._credentials, session)
        return Client(own, self._call_timeout_ms, self._refusals, self._users)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._users is not None:
                await self._users.stop()
        finally:
            if self._connection is not None:
                await self._connection.stop()
