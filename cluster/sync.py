"""The client for code without asyncio: threads, scripts, notebooks, Django.

    from moot.sync import connect

    with connect("127.0.0.1:7400", principal="alice@acme") as client:
        lobby = client.document("chat", "lobby")
        lobby.send("say", {"text": "hello"})
        with lobby.watch() as watch:
            for change in watch:
                print(change.position, change.view)

It is the client of `moot.client`, and each call waits: the same names, arguments and errors. See `cluster.client.blocking`.

Made by `python -m cluster.client.make_sync`. Change that, or the client for asyncio.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from types import TracebackType
from typing import Any, BinaryIO, ClassVar, Generic, Self, TypeVar

from google.protobuf.message import Message

from cluster import client as asynchronous
from cluster.client import (
    Answer,
    Blob,
    BlobReference,
    Change,
    ClientOutdated,
    Consistency,
    Counted,
    FeedChange,
    ForkedProcess,
    Found,
    HandshakeFailed,
    Refusal,
    Settings,
    TypedRefusal,
    WrongLoop,
    page_after,
    page_before,
)
from cluster.client.blocking import (
    Blocking,
    BlockingAnswer,
    BlockingClient,
    BlockingContext,
    BlockingSteps,
    opened,
)
from cluster.client.client import Arguments, Payload
from cluster.client.credentials import Token
from cluster.client.handle import fitting, payload_of, plain, taken
from cluster.client.local_text import Splice
from cluster.errors import Applied
from cluster.ids import DocumentId, Position
from cluster.session.operations import PassedEvent

ViewT = TypeVar("ViewT")
ArgumentsT = TypeVar("ArgumentsT", bound=Mapping[str, object])
ResponseT = TypeVar("ResponseT", bound=Message)


def connect(
    *addresses: str,
    principal: str = "",
    token: Token | None = None,
    ca: str | os.PathLike[str] | None = None,
    context: str | os.PathLike[str] | None = None,
    server_name: str = "",
    settings: Settings | None = None,
    open_timeout_ms: int = 5000,
    call_timeout_ms: int = 10000,
    refusals: Iterable[type[Exception]] = (),
    clock_ms: Callable[[], int] | None = None,
    in_order: bool = False,
) -> Client:
    """Open a session: `with connect("host:port", "host:port", principal="alice@acme") as client`.

    Without `with`, call `client.close()` in the end.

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
    return Client(
        *opened(
            asynchronous.connect(
                *addresses,
                principal=principal,
                token=token,
                ca=ca,
                context=context,
                server_name=server_name,
                settings=settings,
                open_timeout_ms=open_timeout_ms,
                call_timeout_ms=call_timeout_ms,
                refusals=refusals,
                clock_ms=clock_ms,
                in_order=in_order,
            )
        )
    )


class PendingAnswer(BlockingAnswer[asynchronous.PendingAnswer, Answer]):
    """An operation that was issued. `result()` gets its Answer, now, later or never.

    The operation runs even if you do not wait, or cancel the wait.
    """

    __slots__ = ()

    def done(self) -> bool:
        """Whether the answer has arrived."""
        return self._inner.done()


class Client(BlockingClient[asynchronous.Client]):
    """A session with a cluster. `connect` makes it. Any thread may use it."""

    __slots__ = ()

    @property
    def address(self) -> str:
        """The address of the present gateway; empty while there is no connection."""
        return self._inner.address

    def document(self, space: str, key: str) -> Document:
        """The calls for one document. The document need not exist. Raises InvalidName."""
        return Document(self._inner.document(space, key), self._opened)

    def acting_as(self, principal: str = "", *, token: Token | None = None) -> Client:
        """A client for another user, over the connection of this one: `client.acting_as("ann@acme").document("chat", "lobby")`.

        principal: in a plain cluster, which believes it, or where this client has the role `delegate`. token: elsewhere the
        user's own; see `connect`.

        It can do all that a client can. What one user does has its order, also if you ask for the client of that user again and
        again. It costs little while it does nothing, and ends with this client.
        Raises InvalidName, ConfigurationInvalid, WrongLoop, or Unavailable when this client was closed.
        """
        return Client(self._call(self._inner.acting_as, principal, token=token), self._opened)

    def create(self, space: str, key: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None) -> Answer:
        """Create a document.

        idempotency_key: see `send`. A repeat returns the first answer, and does not raise DocumentExists.
        Raises ClusterError, for example DocumentExists or HandlerRefused; then no document was created.
        """
        return self._wait(self._inner.create(space, key, payload, idempotency_key=idempotency_key))

    def send(
        self, space: str, key: str, channel: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None
    ) -> Answer:
        """Send a message. Returns when it is committed and its handler has answered. Raises ClusterError.

        idempotency_key: 1 to 64 bytes, for a message that a later run of the program may repeat, such as a task that is tried
        again. Whoever sends it, and from wherever: of one principal's messages to the document under one key, one runs, and all
        get its answer. That holds for five minutes. Such a message has no order with others of this client.
        """
        return self._wait(self._inner.send(space, key, channel, payload, idempotency_key=idempotency_key))

    def send_nowait(self, space: str, key: str, channel: str, payload: Payload = None) -> PendingAnswer:
        """Send a message without waiting. Messages to one document run in the order of the calls."""
        return PendingAnswer(self._call(self._inner.send_nowait, space, key, channel, payload), self._opened)

    def read(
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
        return self._wait(self._inner.read(space, key, consistency=consistency, at_least=at_least, arguments=arguments))

    def blob(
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
        return self._wait(self._inner.blob(space, key, blob, consistency=consistency, at_least=at_least, arguments=arguments))

    def upload(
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
        return self._wait(self._inner.upload(space, key, file, media_type, on_progress=on_progress))

    def delete(self, space: str, key: str) -> Position:
        """Delete a document. Returns the position of the deletion. Raises ClusterError."""
        return self._wait(self._inner.delete(space, key))

    def answer(self, space: str, key: str, ask: str, value: Any, *, idempotency_key: str | bytes | None = None) -> Answer:
        """Answer an ask that a document has addressed to this client's principal. Returns the answer of the handler.

        value: of the type that the handler takes. Bytes are JSON already. idempotency_key: see `send`. An answer that was taken
        under this key is not closed for a repeat.
        Raises AskClosed if the ask was answered before or its time is up, InvalidPayload if the value has the wrong type,
        HandlerRefused (or the author's class) if the handler refuses it. After a refusal the ask is still open.
        """
        return self._wait(self._inner.answer(space, key, ask, value, idempotency_key=idempotency_key))

    def refuse(self, space: str, key: str, ask: str, reason: str, *, idempotency_key: str | bytes | None = None) -> Answer:
        """End an ask, because there will be no answer. The document's handler gets an empty Maybe, and as `ctx.refused` the
        reason: 1 to 1,000 characters. Returns the answer of the handler. Raises what `answer` raises, and InvalidPayload if the
        document's code is of a release before 0.3.
        """
        return self._wait(self._inner.refuse(space, key, ask, reason, idempotency_key=idempotency_key))

    def asks(
        self, space: str, *, take: int = 1, lease: timedelta = timedelta(minutes=1), undoes: bool = False
    ) -> Iterator[Ask]:
        """Get the asks of a space that are addressed to this client's principal: `for ask in client.asks("shop")`.

        take: how many asks this client has at a time. lease: an ask without an answer after this time is given to another
        client. undoes: also get undo asks, with which documents send back answers that they have dropped.
        """
        return (
            Ask(each, self._opened)
            for each in self._iterate(aiter(self._call(self._inner.asks, space, take=take, lease=lease, undoes=undoes)))
        )

    def watch(self, space: str, key: str, *, resume_after: Position | None = None, arguments: Arguments | None = None) -> Watch:
        """Follow a document: first its view, then every change. After a reconnect the watch continues where it was.

        resume_after: continue after this position. Put its view, made with the same arguments, into `watch.view`.
        Without it you get patches only. arguments: arguments of views and windows; `Watch.show` changes them.
        """
        return Watch(self._call(self._inner.watch, space, key, resume_after=resume_after, arguments=arguments), self._opened)

    def list(self, space: str, prefix: str = "", page_size: int = 100) -> Iterator[tuple[str, Position]]:
        """List the documents of a space: (key, position). Reads page by page. Raises ClusterError."""
        return self._iterate(self._inner.list(space, prefix, page_size))

    def aggregate(self, space: str, name: str) -> Counted:
        """Ask for an aggregate over all documents of a space, by the name of its class. `value` has its measures.

        The answer has everything that was acknowledged before. Raises ClusterError.
        """
        return self._wait(self._inner.aggregate(space, name))

    def find(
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
        return self._wait(
            self._inner.find(space, index, where, start=start, stop=stop, limit=limit, reverse=reverse, after=after)
        )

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
        return Watch(
            self._call(
                self._inner.query, space, name, where, start=start, stop=stop, limit=limit, reverse=reverse, after=after
            ),
            self._opened,
        )

    def feed(self, space: str, aggregate: str, *, after: str = "") -> Iterator[FeedChange]:
        """Follow what all documents of a space export to an aggregate: first every document that takes part, then each one
        again soon after it has changed. It never ends.

        after: that of the last change that was taken, to go on there. Of several quick changes of a document some may be left
        out, the last one never. After a resume some changes may come again. Only the changes of one document are in order.

        While a part of the documents cannot be reached, it waits. Raises ClusterError for what will not change by itself.
        """
        return self._iterate(self._inner.feed(space, aggregate, after=after))

    def admin(self, method: str, **fields: Any) -> Message:
        """Call a method of AdminService with the fields of its request. Raises ClusterError.

        A call that may have changed something is not repeated.
        """
        return self._wait(self._inner.admin(method, **fields))

    def call(
        self, service: str, method: str, request: Message, response_type: type[ResponseT], *, only_reads: bool = False
    ) -> ResponseT:
        """Make a unary call at the gateway of the session. Waits for a connection, and repeats calls that did not happen, and
        those that only read.
        """
        return self._wait(self._inner.call(service, method, request, response_type, only_reads=only_reads))


class Document(Blocking[asynchronous.Document]):
    """The calls of a client for one document."""

    __slots__ = ()

    @property
    def id(self) -> DocumentId:
        """Its space and its key."""
        return self._inner.id

    def create(self, payload: Payload = None, *, idempotency_key: str | bytes | None = None) -> Answer:
        """See Client.create."""
        return self._wait(self._inner.create(payload, idempotency_key=idempotency_key))

    def send(self, channel: str, payload: Payload = None, *, idempotency_key: str | bytes | None = None) -> Answer:
        """See Client.send."""
        return self._wait(self._inner.send(channel, payload, idempotency_key=idempotency_key))

    def send_nowait(self, channel: str, payload: Payload = None) -> PendingAnswer:
        """See Client.send_nowait."""
        return PendingAnswer(self._call(self._inner.send_nowait, channel, payload), self._opened)

    def add(self, tally: str, amount: int = 1) -> PendingAnswer:
        """Add to a Tally that was declared with `add=`, as often as you like: the client sends sums, one after the other.

        `result()` gets the value afterwards, now, later or never. Then it has counted exactly once, and so have all before it
        that did not raise. Other messages do not wait for additions. Raises InvalidPayload for an amount that is not from 1 to
        2^31-1.
        """
        return PendingAnswer(self._call(self._inner.add, tally, amount), self._opened)

    def read(
        self,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Answer:
        """See Client.read."""
        return self._wait(self._inner.read(consistency=consistency, at_least=at_least, arguments=arguments))

    def answer(self, ask: str, value: Any) -> Answer:
        """See Client.answer."""
        return self._wait(self._inner.answer(ask, value))

    def blob(
        self,
        blob: BlobReference | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: Position | None = None,
        arguments: Arguments | None = None,
    ) -> Blob:
        """See Client.blob."""
        return self._wait(self._inner.blob(blob, consistency=consistency, at_least=at_least, arguments=arguments))

    def upload(
        self,
        file: str | os.PathLike[str] | bytes | BinaryIO,
        media_type: str = "",
        *,
        on_progress: Callable[[int, int], None] | None = None,
    ) -> Blob:
        """See Client.upload."""
        return self._wait(self._inner.upload(file, media_type, on_progress=on_progress))

    def delete(self) -> Position:
        """See Client.delete."""
        return self._wait(self._inner.delete())

    def watch(self, *, resume_after: Position | None = None, arguments: Arguments | None = None) -> Watch:
        """See Client.watch."""
        return Watch(self._call(self._inner.watch, resume_after=resume_after, arguments=arguments), self._opened)

    def edit_text(
        self,
        field: str | Sequence[str],
        *,
        channel: str = "edit",
        parameters: Mapping[str, Any] | None = None,
        on_change: Callable[[list[Splice]], None] | None = None,
    ) -> TextEditor:
        """Edit a public text of the document together with others: `with`, see cluster.client.editor.

        field: the name of the text in the view, or its path there: `["cards", card, "body"]`. channel: the channel for edits,
        with the parameters `patches` and `base`. parameters: others that it takes, such as `{"card": card}`.
        on_change: called with the changes of others in the author's text, as (at, deleted, inserted), to move cursors.
        """
        return TextEditor(
            self._call(self._inner.edit_text, field, channel=channel, parameters=parameters, on_change=on_change), self._opened
        )


class Watch(BlockingSteps[asynchronous.Watch, Change]):
    """Follows one document: `for change in watch`. If the watch fails, the iteration raises the error.

    A slow application gets fewer, larger steps and never a backlog, because the server gets new credit only when a step is
    taken. The watch ends with `with` or `close()`, or when nobody holds it any more. One that is not read uses only the
    memory of its credit.
    """

    __slots__ = ()

    @property
    def view(self) -> Any:
        """The view after the last step that was taken."""
        return self._inner.view

    @property
    def position(self) -> Position | None:
        """The position after the last step that was taken."""
        return self._inner.position

    @property
    def behind(self) -> int:
        """How many steps have arrived and were not taken. A program that acts on what it sees takes them first: while it waited
        for its own messages, the document went on.
        """
        return self._inner.behind

    def show(self, arguments: Mapping[str, Mapping[str, Any]]) -> int:
        """Replace all arguments of views and windows: `{view: {parameter: value}, table: {"latest": rows}}`.

        Returns the number of these arguments. Changes whose `arguments` is at least this number are made with them, or with
        later ones. If the document refuses the arguments, the iteration raises InvalidArguments once. You can continue the
        iteration: the watch keeps its old arguments.
        """
        return self._call(self._inner.show, arguments)

    def present(self, value: Mapping[str, Any] | None) -> None:
        """Show a value to the other viewers of the document while this watch is open; None ends that.

        The class of the document needs a `Presence` field, which has the values of all viewers in the view. The value is sent
        again after a lost connection or a new leader. If values come faster than 30 in a second, some are skipped; the last one
        is always shown. If the field refuses a value, the iteration raises InvalidPayload once.
        """
        self._call(self._inner.present, value)


class Ask(Blocking[asynchronous.Ask]):
    """One ask that this client has under a lease.

    document: the document that asks. id: the same at each delivery. request: the decoded request. handler: the handler that
    gets the answer. deadline: when the ask ends without an answer. attempt: how often it was delivered, as far as the shard's
    leader knows. age: how long ago that was done first. traceparent: of the command that asks, if its trace is recorded.
    """

    __slots__ = ()

    @property
    def document(self) -> DocumentId:
        """The document that asks."""
        return self._inner.document

    @property
    def id(self) -> str:
        """The same at each delivery."""
        return self._inner.id

    @property
    def request(self) -> Any:
        """The decoded request."""
        return self._inner.request

    @property
    def handler(self) -> str:
        """The handler that gets the answer."""
        return self._inner.handler

    @property
    def deadline(self) -> datetime:
        """When the ask ends without an answer."""
        return self._inner.deadline

    @property
    def attempt(self) -> int:
        """How often it was delivered, as far as the shard's leader knows."""
        return self._inner.attempt

    @property
    def age(self) -> timedelta:
        """How long ago it was delivered first, as far as that leader knows."""
        return self._inner.age

    @property
    def traceparent(self) -> str:
        """Of the command that asks, if its trace is recorded."""
        return self._inner.traceparent

    def answer(self, value: Any) -> bool:
        """Answer the ask. Returns False if it was answered before, or its time is up.

        That is not an error, because an ask may be delivered twice. Raises what else Client.answer raises. After a refusal of
        the handler you may try another answer.
        """
        return self._wait(self._inner.answer(value))

    def refuse(self, reason: str) -> bool:
        """End the ask, because there will be no answer. The document's handler gets an empty Maybe, and the reason as
        `ctx.refused`. Returns False if it was closed before. Raises what Client.refuse raises.
        """
        return self._wait(self._inner.refuse(reason))

    def release(self, after: timedelta = timedelta()) -> None:
        """Give the ask back without an answer. Somebody may get it at once, or after a time of at most an hour."""
        self._call(self._inner.release, after)


class TextEditor(BlockingContext[asynchronous.TextEditor]):
    """Edits one text for one author. `Document.edit_text` makes it. Any thread may use it.

    If the editing ends because of an error (the document was deleted, the gate closed, an edit was refused), the next call
    raises that error.
    """

    __slots__ = ()

    @property
    def text(self) -> str:
        """The text as the author sees it: the document's text with all local edits."""
        return self._call(lambda: self._inner.text)

    @property
    def position(self) -> Position:
        """The document's position that the text includes."""
        return self._call(lambda: self._inner.position)

    def splice(self, at: int, delete: int = 0, insert: str = "") -> None:
        """Delete `delete` code points at `at`, and insert `insert` there.

        Raises IndexError if the place is outside the text, WrongLoop, or the error that ended the editing. Then nothing is
        changed.
        """
        self._call(self._inner.splice, at, delete, insert)

    def insert(self, at: int, text: str) -> None:
        """Insert text. Raises what `splice` raises."""
        self._call(self._inner.insert, at, text)

    def delete(self, at: int, count: int = 1) -> None:
        """Delete `count` code points. Raises what `splice` raises."""
        self._call(self._inner.delete, at, count)

    def settled(self) -> None:
        """Wait until the document has all local edits. Raises the error that ended the editing."""
        self._wait(self._inner.settled())

    def reached(self, index: int) -> None:
        """Wait until the text includes this index of the document. Raises the error that ended the editing."""
        self._wait(self._inner.reached(index))

    def changed(self) -> None:
        """Wait for any change of the text or of the edit in flight. Raises the error that ended the editing."""
        self._wait(self._inner.changed())


class Handle(Generic[ViewT]):
    """The base class of generated clients.

    view_type: the TypedDict of the view. result_types: the result type of each channel that has one; "" is the creation.
    answer_types: the same for handlers of answers. event_types: by name, the type of each event and of its value.
    """

    view_type: ClassVar[Any]
    result_types: ClassVar[Mapping[str, Any]] = {}
    answer_types: ClassVar[Mapping[str, Any]] = {}
    event_types: ClassVar[Mapping[str, tuple[Any, Any]]] = {}

    def __init__(self, document: Document) -> None:
        self.document = document

    def read(self, *, consistency: Consistency = Consistency.LINEARIZABLE) -> ViewT:
        """Read the view. Raises what Client.read raises, and ClientOutdated."""
        return self._read(consistency, None)

    def _read(self, consistency: Consistency, arguments: Mapping[str, object] | None) -> ViewT:
        answer = self.document.read(consistency=consistency, arguments=plain(arguments))
        view: ViewT = fitting(answer.value, self.view_type, self.document.id.space)
        return view

    def blob(self, blob: BlobReference | str, *, consistency: Consistency = Consistency.LINEARIZABLE) -> Blob:
        """Read a blob that the view shows, by its reference or its hash. Raises what Client.blob raises."""
        return self.document.blob(blob, consistency=consistency)

    def upload(self, file: str | os.PathLike[str] | bytes | BinaryIO, media_type: str = "") -> Blob:
        """Upload a file for the messages of the document. Raises what Client.upload raises."""
        return self.document.upload(file, media_type)

    def delete(self) -> None:
        """Delete the document. Raises what Client.delete raises."""
        self.document.delete()

    def watch(self) -> TypedWatch[ViewT]:
        """Follow the document: `with`, then `for view in watch`. Raises what Watch raises, and ClientOutdated."""
        return TypedWatch(self.document.watch(), self.view_type, self.document.id.space)

    def _events(self, watch: TypedWatch[ViewT]) -> list[Any]:
        """The events of the last step that was taken, as the types of the schema."""
        made = []
        for passed in watch.passed:
            known = self.event_types.get(passed.name)
            if known is not None:
                event, value = known
                made.append(event(passed.name, self._converted(passed.value, value), passed.position))
        return made

    def _answer(self, ask: str, handler: str, value: Any) -> Any:
        answer = self.document.answer(ask, plain(value))
        return self._converted(answer.value, self.answer_types.get(handler, Any), Applied.YES)

    def _create(self, parameters: Mapping[str, Any], omitted: Sequence[str] = ()) -> Any:
        with taken(self.document.id.space):
            answer = self.document.create(payload_of(parameters, omitted))
        return self._converted(answer.value, self.result_types.get("", Any), Applied.YES)

    def _send(self, channel: str, parameters: Mapping[str, Any], omitted: Sequence[str] = ()) -> Any:
        with taken(self.document.id.space):
            answer = self.document.send(channel, payload_of(parameters, omitted))
        return self._converted(answer.value, self.result_types.get(channel, Any), Applied.YES)

    def _converted(self, value: Any, kind: Any, applied: Applied = Applied.NO) -> Any:
        return fitting(value, kind, self.document.id.space, applied)


class HandleWithArguments(Handle[ViewT], Generic[ViewT, ArgumentsT]):
    """The base class of clients for documents whose views have parameters, or whose tables have windows.

    The arguments are `{view: {parameter: value}, table: {"latest": rows}}`. What is left out keeps its default.
    """

    def read(self, *, consistency: Consistency = Consistency.LINEARIZABLE, arguments: ArgumentsT | None = None) -> ViewT:
        """See Handle.read."""
        return self._read(consistency, arguments)

    def blob(
        self,
        blob: BlobReference | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        arguments: ArgumentsT | None = None,
    ) -> Blob:
        """See Handle.blob. arguments: those of the view that shows the blob."""
        return self.document.blob(blob, consistency=consistency, arguments=plain(arguments))

    def watch(self, *, arguments: ArgumentsT | None = None) -> WatchWithArguments[ViewT, ArgumentsT]:
        """See Handle.watch. `show` of the watch replaces the arguments."""
        return WatchWithArguments(self.document.watch(arguments=plain(arguments)), self.view_type, self.document.id.space)


class TypedWatch(Generic[ViewT]):
    """A Watch whose steps are typed views. passed: the events of the last step that was taken."""

    def __init__(self, watch: Watch, view_type: Any, space: str = "") -> None:
        self.passed: Sequence[PassedEvent] = ()
        self._space = space
        self._watch = watch
        self._view_type = view_type

    @property
    def position(self) -> Position | None:
        """The position after the last step that was taken."""
        return self._watch.position

    @property
    def behind(self) -> int:
        """See Watch.behind."""
        return self._watch.behind

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ViewT:
        return self.next()

    def next(self, timeout: float | None = None) -> ViewT:
        """See Watch.next."""
        change = self._watch.next(timeout)
        self.passed = change.events
        view: ViewT = fitting(change.view, self._view_type, self._space)
        return view

    def present(self, value: Mapping[str, Any] | None) -> None:
        """See Watch.present."""
        self._watch.present(value)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._watch.close()


class WatchWithArguments(TypedWatch[ViewT], Generic[ViewT, ArgumentsT]):
    """A TypedWatch of a document whose views or tables take arguments."""

    def show(self, arguments: ArgumentsT) -> None:
        """Replace all arguments. If the document refuses them, the iteration raises InvalidArguments once, and may go on."""
        self._watch.show(plain(arguments))


__all__ = [
    "Answer",
    "Ask",
    "Blob",
    "BlobReference",
    "Change",
    "Client",
    "ClientOutdated",
    "Consistency",
    "Counted",
    "Document",
    "FeedChange",
    "ForkedProcess",
    "Found",
    "Handle",
    "HandleWithArguments",
    "HandshakeFailed",
    "PendingAnswer",
    "Refusal",
    "Settings",
    "TextEditor",
    "TypedRefusal",
    "TypedWatch",
    "Watch",
    "WatchWithArguments",
    "WrongLoop",
    "connect",
    "page_after",
    "page_before",
]
