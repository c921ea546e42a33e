"""A visitor's connection: the client side of the session protocol, with a stream to the simulated node.

Invariant: sequence numbers, retries and resumption after a dropped connection use the same code as the client library.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from cluster.documents import sent_values
from cluster.documents.state import apply_patch
from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Connected,
    Consumed,
    Disconnected,
    Event,
    Intent,
    PresenceChanged,
    Received,
    StreamLimits,
    Submitted,
    TimerFired,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, PassedEvent, Reply, events_of
from cluster.ids import DocumentId, Position
from cluster.simulate.node import SimulatedNode

Arguments = Mapping[str, Mapping[str, Any]]
"""Arguments for views and windows: `{view: {parameter: value}, table: {"latest": rows}}`."""


class Screen:
    """A simulated client's live view of a document, as returned by `Visitor.watch`.

    view: the current view.
    position: the document's position in that view.
    patches: the patches received, oldest first, with None for each full view.
    received: the raw bytes of each patch or full view.
    events: the events that this visitor received while the watch was open.
    ended: the error that ended the watch, such as a denial by the gate or the document's deletion. None while it is open.
    """

    def __init__(self, close: Callable[[], None], ask: Callable[[bytes, int], None], present: Callable[[bytes], None]) -> None:
        self._ask = ask
        self._present = present
        self._version = 0
        self._refused: Exception | None = None
        self.view: Any = None
        self.position: Position | None = None
        self.patches: list[list[dict[str, Any]] | None] = []
        self.received: list[bytes] = []
        self.events: list[PassedEvent] = []
        self.ended: Exception | None = None
        self.close = close

    def take(self, delta: Delta) -> None:
        """Apply a delta. The connection calls this."""
        self.received.append(delta.body)
        body = msgspec.json.decode(delta.body)
        self.view = body if delta.reset else apply_patch(self.view, body)
        self.patches.append(None if delta.reset else body)
        self.position = Position(delta.epoch, delta.index)
        self.events += events_of(delta)

    def show(self, arguments: Arguments) -> None:
        """Replace all arguments of views and windows. Raises InvalidArguments, in which case the screen is unchanged."""
        self._version += 1
        self._ask(sent_values.encode_arguments(arguments), self._version)
        refused = self._refused
        self._refused = None
        if refused is not None:
            raise refused

    def present(self, value: dict[str, Any] | None) -> None:
        """Publish a presence value to the other visitors while this screen is open, or remove it with None.

        At most 30 values are sent per second of simulated time. Beyond that, only the latest value is sent, once time has
        advanced. Raises InvalidPayload.
        """
        self._present(b"" if value is None else sent_values.encode(value))
        refused = self._refused
        self._refused = None
        if refused is not None:
            raise refused

    def refuse(self, error: Exception) -> None:
        """Record that the last request was rejected. The connection calls this."""
        self._refused = error


class Connection:
    """A simulated client's session and its stream to the node.

    failed: converts a failure that ends a watch to an exception.
    """

    def __init__(self, node: SimulatedNode, space: str, key: str, who: str, failed: Callable[[Failure], Exception]) -> None:
        self._node = node
        self._space = space
        self._key = key
        self._who = who
        self._failed = failed
        self._machine = ClientSession(self._make_session, node.random.random)
        self._session = b""
        self._stream = 0
        self._tickets = 0
        self._replies: dict[int, Reply] = {}
        self._screens: dict[int, Screen] = {}

    @property
    def connected(self) -> bool:
        """Whether the stream is open."""
        return self._stream != 0

    @property
    def wake_at_ms(self) -> float | None:
        """The time of the session's next timer. None if there is no timer or no stream."""
        return self._machine.wake_at_ms if self._stream else None

    def drop(self) -> None:
        """Close the stream, as if the network had failed."""
        if self._stream:
            self._node.close_stream(self._stream)
            self._stream = 0
            self._step(Disconnected())

    def connect(self) -> None:
        """Open a stream, unless one is open."""
        if not self._stream:
            self._stream = self._node.open_stream(lambda events: self._step(Received(events)))
            self._session = self._machine.session
            self._step(Connected(StreamLimits(), self._machine.session))

    def submit(self, kind: Kind, channel: str, payload: bytes, document: DocumentId | None = None) -> int:
        """Send an operation to the connection's document or another one, and return the ticket for its reply."""
        self._tickets += 1
        space, key = document or (self._space, self._key)
        self._step(Submitted([Intent(self._tickets, kind, space, key, channel, payload)]))
        return self._tickets

    def reply(self, ticket: int) -> Reply | None:
        """Remove and return the reply for a ticket, or None if it has not arrived."""
        return self._replies.pop(ticket, None)

    def watch(self, arguments: bytes = b"", *, wait: bool = False) -> Screen:
        """Watch the document. For `wait`, see `WatchOpened`."""
        self._tickets += 1
        watch = self._tickets
        screen = Screen(
            lambda: self._close(watch),
            lambda wanted, version: self._ask(ArgumentsChanged(watch, wanted, version)),
            lambda value: self._present(watch, value),
        )
        self._screens[watch] = screen
        self._step(WatchOpened(watch, self._space, self._key, arguments=arguments, wait=wait))
        return screen

    def look(self) -> None:
        """Fire the session's timer if it is due."""
        wake_ms = self.wake_at_ms
        if wake_ms is not None and wake_ms <= self._node.now_ms:
            self._step(TimerFired())
            self._node.run()

    def _present(self, watch: int, value: bytes) -> None:
        """Publish a presence value. It is validated here, because a node does not report errors for rate-limited values.

        As on a node, an invalid value also removes the previous one.
        """
        instance = self._node.document(DocumentId(self._space, self._key)).instance
        try:
            if value and instance is not None:
                if instance.presence is None:
                    raise InvalidRequest("this document has no Presence field")
                instance.presence.presented(value)
        except ClusterError:
            self._ask(PresenceChanged(watch, b""))
            raise
        self._ask(PresenceChanged(watch, value))

    def _ask(self, asked: ArgumentsChanged | PresenceChanged) -> None:
        self._step(asked)
        self._node.run()

    def _close(self, watch: int) -> None:
        if self._screens.pop(watch, None) is not None:
            self._step(WatchClosed(watch))
            self._node.run()

    def _make_session(self) -> bytes:
        return new_identity(self._node.now_ms, self._node.entropy(RANDOM_BYTES))

    def _step(self, event: Event) -> None:
        effects = self._machine.step(event, float(self._node.now_ms))
        for happened in effects.happened:
            if isinstance(happened, Answered):
                self._replies[happened.ticket] = happened.reply
            elif isinstance(happened, Changed):
                self._screens[happened.watch].take(happened.delta)
                self._step(Consumed(happened.watch, happened.delta.credit_bytes))
            elif isinstance(happened, ArgumentsRefused):
                self._screens[happened.watch].refuse(self._failed(happened.failure))
            else:
                assert isinstance(happened, WatchEnded)
                self._screens.pop(happened.watch).ended = self._failed(happened.failure)

        for frame in effects.frames:
            self._session = frame.session or self._session
            if self._stream:
                self._node.submit(self._stream, [self._add_identity(operation) for operation in frame.operations], frame.grants)

    def _add_identity(self, operation: Operation) -> Operation:
        """Add the principal and the session, as a gateway does."""
        session = operation.session or (self._session if operation.sequence else b"")
        return msgspec.structs.replace(operation, principal=self._who, session=session)
