"""`Watch`: a subscription to a document, which keeps a local view up to date by applying patches."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Any

import msgspec

from cluster.client.failures import NO_REFUSALS, error_of
from cluster.documents import sent_values
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Delta, Failure, PassedEvent, events_of
from cluster.ids import Position

_decode = msgspec.json.decode


class Change:
    """One update from a watched document.

    position: the document's new position.
    view: the viewer's current view. Treat it as immutable, because successive views share structure.
    patch: the JSON Patch operations since the previous change; None if the view was replaced, in which case `reset` is true.
    arguments: a number that tells which view arguments produced `view`. It is 0 for the watch's initial arguments. Each call
    to `Watch.show` sets new arguments and returns their number.
    events: the events emitted for this viewer since the previous change, in order. Each is delivered at most once.
    """

    __slots__ = ("arguments", "events", "patch", "position", "reset", "view")

    def __init__(
        self,
        position: Position,
        view: Any,
        patch: list[dict[str, Any]] | None,
        arguments: int = 0,
        events: Sequence[PassedEvent] = (),
    ) -> None:
        self.arguments = arguments
        self.events = events
        self.position = position
        self.view = view
        self.patch = patch
        self.reset = patch is None

    def __repr__(self) -> str:
        return f"Change(position={self.position}, patch={self.patch!r})"


class DeltaBuffer:
    """The buffer of deltas and errors that a watch has received but not yet consumed.

    The connection holds a reference to this buffer but none to the watch, so that an abandoned watch can be garbage-collected.
    A task that is waiting for the next change is not collected, because the buffer holds a reference to that task.
    """

    __slots__ = ("closed", "deltas", "failure", "news", "refusals")

    def __init__(self) -> None:
        self.closed = False
        self.deltas: deque[Delta] = deque()
        self.failure: Failure | None = None
        self.news = asyncio.Event()
        self.refusals: dict[int, Failure] = {}

    def put(self, delta: Delta) -> None:
        """Buffer a delta."""
        self.deltas.append(delta)
        self.news.set()

    def refuse(self, version: int, failure: Failure) -> None:
        """Record that the document rejected this version of the arguments."""
        self.refusals[version] = failure
        self.news.set()

    def end(self, failure: Failure) -> None:
        """Record that the watch has failed permanently."""
        self.failure = failure
        self.news.set()

    def close(self) -> None:
        """Record that the application closed the watch."""
        self.closed = True
        self.deltas.clear()
        self.news.set()


class Watch:
    """A subscription to one document: `async for change in watch`. If the watch fails, the iterator raises the error.

    A watch uses credit-based flow control: the server sends at most `Settings.watch_credit_bytes` of changes that your code has
    not consumed yet. At that limit the server combines further changes, so a slow consumer receives fewer, larger changes
    instead of a growing backlog.

    The watch ends when its `async with` block exits, when `close()` is called, or when it is garbage-collected.
    """

    def __init__(
        self,
        close: Callable[[], None],
        consumed: Callable[[int], None],
        asked: Callable[[bytes, int], None],
        presented: Callable[[bytes], None],
        refusals: Mapping[str, type[Exception]] = NO_REFUSALS,
        check_use: Callable[[], None] = lambda: None,
    ) -> None:
        self._authors = refusals
        self._check_use = check_use
        self._presented = presented
        self._close = close
        self._consumed = consumed
        self._asked = asked
        self._version = 0

        self.arrivals = DeltaBuffer()
        """The buffer that the connection fills."""
        self.view: Any = None
        """The view after the last consumed change. None if the watch was opened with `resume_after` and you have not assigned
        the view at that position to this attribute.
        """
        self.position: Position | None = None
        """The document's position after the last consumed change."""

    @property
    def behind(self) -> int:
        """The number of changes that have arrived but have not been consumed. If it is not 0, the view is out of date, so
        consume those changes before you act on it. Changes can accumulate while you wait for the result of a message.
        """
        return len(self.arrivals.deltas)

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Change:
        self._check_use()
        arrivals = self.arrivals
        while not arrivals.deltas:
            if arrivals.refusals:
                raise error_of(arrivals.refusals.pop(next(iter(arrivals.refusals))))
            if arrivals.closed:
                raise StopAsyncIteration
            if arrivals.failure is not None:
                raise error_of(arrivals.failure, self._authors)
            arrivals.news.clear()
            await arrivals.news.wait()

        delta = arrivals.deltas.popleft()
        self._consumed(delta.credit_bytes)

        patch = None
        if delta.reset:
            self.view = _decode(delta.body)
        else:
            patch = _decode(delta.body)
            if self.view is not None:
                self.view = apply_patch(self.view, patch)

        self.position = Position(delta.epoch, delta.index)
        return Change(self.position, self.view, patch, delta.arguments, events_of(delta))

    def show(self, arguments: Mapping[str, Mapping[str, Any]]) -> int:
        """Replace all the arguments that this watch passes to `@read.view` methods and table windows: `{view: {parameter:
        value}, table: {"latest": rows}}`.

        Returns a version number for these arguments. When `change.arguments` reaches that number, the view reflects these
        arguments or later ones. If the document rejects the arguments, the iterator raises InvalidArguments once. You can then
        continue iterating, and the watch keeps its previous arguments.
        """
        self._check_use()
        self._version += 1
        self._asked(sent_values.encode_arguments(arguments), self._version)
        return self._version

    def present(self, value: Mapping[str, Any] | None) -> None:
        """Publish a presence value, such as a cursor position, to the document's other viewers. They see it for as long as this
        watch is open. Pass None to clear the value.

        The document class needs a `Presence` field, which exposes all viewers' values in the view. The value is resent after a
        reconnect or a leader change. Above 30 updates per second, intermediate values are skipped, but the latest is always
        delivered. If the field rejects a value, the iterator raises InvalidPayload once.
        """
        self._check_use()
        self._presented(b"" if value is None else sent_values.encode(value))

    async def __aenter__(self) -> Watch:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the watch, ending any iteration in progress."""
        if not self.arrivals.closed:
            self._close()
            self.arrivals.close()
