"""`Handle`: the base class of generated typed clients, which expose channels as methods and return typed views.

    cards = Cards(client.document("cards", "table"))      # Cards comes from `moot space schema cards --format python`
    await cards.play(rank="8", suit="hearts", call="spades")
    async with cards.watch() as watch:
        async for view in watch:
            print(view["turn"])
            for event in cards.events(watch):            # if the document emits events
                print(event.name, event.value)
    await market.read(arguments={"depth": {"count": 5}, "trades": {"latest": 200}})     # arguments for views and windows

Results and views are converted from JSON to the schema's types, such as datetime, Decimal and 64-bit integers. A typed watch
converts the whole view on every change. For large documents use `Document.watch`, whose views share unchanged parts.
"""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from types import TracebackType
from typing import Any, BinaryIO, ClassVar, Generic, Self, TypeVar

import msgspec

from cluster.client.client import Document
from cluster.client.conversion import convert_json
from cluster.client.watch import Watch
from cluster.documents import sent_values
from cluster.documents.state.values.blob import Blob, BlobReference
from cluster.documents.state.values.scalars import JSON_INT_MAX
from cluster.errors import Applied, ClusterError, InvalidPayload, UnknownChannel
from cluster.foundation.session.operations import Consistency, PassedEvent
from cluster.foundation.suggestions import moot
from cluster.ids import Position

ViewT = TypeVar("ViewT")
ArgumentsT = TypeVar("ArgumentsT", bound=Mapping[str, object])


class ClientOutdated(ClusterError):
    """The document's schema no longer matches this generated client; regenerate the client.

    applied: YES if the operation was executed, but its result could not be converted to the generated type.
    """

    def __init__(self, space: str, misfit: str, applied: Applied = Applied.NO) -> None:
        command = moot("space schema", space or "SPACE", format="python")
        super().__init__(f"this generated client does not match the document: {misfit}; regenerate it: {command}", space=space)
        self.applied = applied


class ParametersOutdated(ClientOutdated, InvalidPayload):
    """The parameters of the document's channel differ from those in this generated client."""


class MessageOutdated(ClientOutdated, UnknownChannel):
    """The document no longer has a channel that this generated client uses."""


class Handle(Generic[ViewT]):
    """The base class of the typed clients that Moot generates from a document's schema. An instance refers to one document.

    view_type: the TypedDict of the view.
    result_types: the result type of each channel that returns a value; the entry for "" is the result type of the constructor.
    answer_types: the result type of each answer handler that returns a value.
    event_types: the event class and value type of each event, by name.
    """

    view_type: ClassVar[Any]
    result_types: ClassVar[Mapping[str, Any]] = {}
    answer_types: ClassVar[Mapping[str, Any]] = {}
    event_types: ClassVar[Mapping[str, tuple[Any, Any]]] = {}

    def __init__(self, document: Document) -> None:
        self.document = document

    async def read(self, *, consistency: Consistency = Consistency.LINEARIZABLE) -> ViewT:
        """Read the view. Raises the same errors as Client.read, and ClientOutdated."""
        return await self._read(consistency, None)

    async def _read(self, consistency: Consistency, arguments: Mapping[str, object] | None) -> ViewT:
        answer = await self.document.read(consistency=consistency, arguments=plain(arguments))
        view: ViewT = fitting(answer.value, self.view_type, self.document.id.space)
        return view

    async def blob(self, blob: BlobReference | str, *, consistency: Consistency = Consistency.LINEARIZABLE) -> Blob:
        """Download a blob that appears in the view, given its reference or hash. Raises the same errors as Client.blob."""
        return await self.document.blob(blob, consistency=consistency)

    async def upload(self, file: str | os.PathLike[str] | bytes | BinaryIO, media_type: str = "") -> Blob:
        """Upload a file for use in messages to the document. Raises the same errors as Client.upload."""
        return await self.document.upload(file, media_type)

    async def delete(self) -> None:
        """Delete the document. Raises the same errors as Client.delete."""
        await self.document.delete()

    def watch(self, *, wait: bool = False) -> TypedWatch[ViewT]:
        """Subscribe to the document. Open the returned watch with `async with`, and iterate with `async for view in watch`. The
        iterator raises the same errors as a Watch, and ClientOutdated. For `wait`, see Client.watch.
        """
        return TypedWatch(self.document.watch(wait=wait), self.view_type, self.document.id.space)

    def _events(self, watch: TypedWatch[ViewT]) -> list[Any]:
        """Return the events of the last consumed change, converted to the schema's types."""
        made = []
        for passed in watch.passed:
            known = self.event_types.get(passed.name)
            if known is not None:  # a later version of the document may emit other events
                event, value = known
                made.append(event(passed.name, self._convert(passed.value, value), passed.position))
        return made

    async def _answer(self, ask: str, handler: str, value: Any) -> Any:
        answer = await self.document.answer(ask, plain(value))
        return self._convert(answer.value, self.answer_types.get(handler, Any), Applied.YES)

    async def _create(self, parameters: Mapping[str, Any], omitted: Sequence[str] = ()) -> Any:
        with translating_mismatches(self.document.id.space):
            answer = await self.document.create(payload_of(parameters, omitted))
        return self._convert(answer.value, self.result_types.get("", Any), Applied.YES)

    async def _send(self, channel: str, parameters: Mapping[str, Any], omitted: Sequence[str] = ()) -> Any:
        with translating_mismatches(self.document.id.space):
            answer = await self.document.send(channel, payload_of(parameters, omitted))
        return self._convert(answer.value, self.result_types.get(channel, Any), Applied.YES)

    def _convert(self, value: Any, kind: Any, applied: Applied = Applied.NO) -> Any:
        return fitting(value, kind, self.document.id.space, applied)


class HandleWithArguments(Handle[ViewT], Generic[ViewT, ArgumentsT]):
    """The base class of generated clients for documents that have parameterized views or windowed tables.

    Arguments have the form `{view: {parameter: value}, table: {"latest": rows}}`. Omitted arguments keep their defaults.
    """

    async def read(self, *, consistency: Consistency = Consistency.LINEARIZABLE, arguments: ArgumentsT | None = None) -> ViewT:
        """See Handle.read."""
        return await self._read(consistency, arguments)

    async def blob(
        self,
        blob: BlobReference | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        arguments: ArgumentsT | None = None,
    ) -> Blob:
        """Download a blob that appears in the view with these arguments. Raises the same errors as Client.blob."""
        return await self.document.blob(blob, consistency=consistency, arguments=plain(arguments))

    def watch(self, *, arguments: ArgumentsT | None = None, wait: bool = False) -> WatchWithArguments[ViewT, ArgumentsT]:
        """Subscribe to the document with these arguments, like Handle.watch. `watch.show` replaces the arguments."""
        return WatchWithArguments(
            self.document.watch(arguments=plain(arguments), wait=wait), self.view_type, self.document.id.space
        )


class TypedWatch(Generic[ViewT]):
    """A document subscription that yields typed views.

    passed: the events that arrived with the last consumed change.
    """

    def __init__(self, watch: Watch, view_type: Any, space: str = "") -> None:
        self.passed: Sequence[PassedEvent] = ()
        self._space = space
        self._watch = watch
        self._view_type = view_type

    @property
    def position(self) -> Position | None:
        """The document's position after the last consumed change."""
        return self._watch.position

    @property
    def behind(self) -> int:
        """See Watch.behind."""
        return self._watch.behind

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ViewT:
        change = await self._watch.__anext__()
        self.passed = change.events
        view: ViewT = fitting(change.view, self._view_type, self._space)
        return view

    def present(self, value: Mapping[str, Any] | None) -> None:
        """See Watch.present."""
        self._watch.present(value)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._watch.close()


class WatchWithArguments(TypedWatch[ViewT], Generic[ViewT, ArgumentsT]):
    """A typed document subscription whose view and window arguments can be changed."""

    def show(self, arguments: ArgumentsT) -> None:
        """Replace all view and window arguments. If the document rejects them, the iterator raises InvalidArguments once, and
        you can then continue to iterate.
        """
        self._watch.show(plain(arguments))


def fitting(value: Any, kind: Any, space: str, applied: Applied = Applied.NO) -> Any:
    """Convert a JSON value to the given type. Raises ClientOutdated."""
    try:
        return convert_json(value, kind)
    except msgspec.ValidationError as error:
        raise ClientOutdated(space, str(error), applied) from None


@contextmanager
def translating_mismatches(space: str) -> Iterator[None]:
    """Translate an unknown channel or mismatched parameter names to ClientOutdated. Invalid values remain caller errors."""
    try:
        yield
    except InvalidPayload as error:
        if "parameters" not in error.details:
            raise
        raise ParametersOutdated(space, error.message) from error
    except UnknownChannel as error:
        raise MessageOutdated(space, error.message) from error


def payload_of(parameters: Mapping[str, Any], omitted: Sequence[str]) -> dict[str, Any]:
    """Convert parameters to JSON form.

    Those that are `...` are dropped, so that the handler's defaults apply. So are those in `omitted` that are None.
    """
    given = {name: value for name, value in parameters.items() if value is not ...}
    given = {name: value for name, value in given.items() if value is not None or name not in omitted}
    payload: dict[str, Any] = plain(given)
    return payload


def plain(value: Any) -> Any:
    """Convert a value to the protocol's JSON form.

    Times get millisecond precision, and integers that JSON parsers would round become strings. The JSON encoder converts all
    other types. Raises TypeError or InvalidPayload.
    """
    return _canonical(sent_values.sendable(value))


def _canonical(value: Any) -> Any:
    if isinstance(value, int) and abs(value) > JSON_INT_MAX:
        return str(value)
    if isinstance(value, datetime):
        moment = value.astimezone(UTC) if value.tzinfo else value
        return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()  # `Client.answer` would treat raw bytes as encoded JSON
    if isinstance(value, Mapping):
        return {name: _canonical(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_canonical(each) for each in value]
    return value
