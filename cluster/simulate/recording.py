"""Records everything that simulated nodes send to one viewer.

Recording happens on the node's streams, below the client. It therefore captures complete replies and deltas, even those that
the test ignores, and needs no changes for new kinds of operation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import msgspec

from cluster.documents.runtime import HTTP_CHANNEL
from cluster.foundation.session.operations import COMMAND_KINDS, Delta, Kind, Operation, Reply
from cluster.ids import DocumentId, Position, Principal
from cluster.simulate.entropy import Entropy

if TYPE_CHECKING:
    from cluster.simulate.node import SimulatedNode

BODY: Final = "body"
PATCH: Final = "patch"
VIEW: Final = "view"
BEGINNING: Final = Position(0, 0)
History = Callable[[DocumentId], dict[str, Any]]


@dataclass(frozen=True, slots=True)
class Received:
    """One recorded message from a simulated node to a viewer.

    channel: the kind of message, such as "patch" or "answer".
    parts: all its bytes, by component name.
    after, through: the positions of the commands that produced the message, from `after` (exclusive) to `through` (inclusive).
    history: reads a document's history from the node that sent it.
    """

    channel: str
    document: DocumentId
    time_ms: int
    parts: dict[str, bytes]
    after: Position = BEGINNING
    through: Position = BEGINNING
    history: History | None = field(default=None, compare=False)


class Recording:
    """An ordered log of the messages that one viewer received in a test.

    It covers all simulated nodes that were started while this log was active.

    baseline: an earlier run of the same test, whose IDs the nodes repeat even if their seeds differ.
    presented: the presence values of all clients, which no history contains.
    """

    def __init__(self, viewer: str, baseline: Recording | None = None) -> None:
        self.viewer = viewer
        self.received: list[Received] = []
        self.presented: list[bytes] = []
        self.nodes: list[SimulatedNode] = []
        self._entropies: list[Entropy] = []
        self._baselines = iter([] if baseline is None else baseline._entropies)

    def add_node(self, node: SimulatedNode, seed: int) -> Callable[[int], bytes]:
        """Register a starting node, and return its source of random bytes."""
        self.nodes.append(node)
        self._entropies.append(Entropy(seed, node.random, next(self._baselines, None)))
        return self._entropies[-1]

    def note(self, who: Principal, channel: str, document: DocumentId, time_ms: int, value: object) -> None:
        """Record data that a principal obtains from the test API rather than through a stream."""
        if str(who) == self.viewer:
            self.received.append(Received(channel, document, time_ms, {BODY: msgspec.json.encode(value)}))

    @contextmanager
    def active(self) -> Iterator[None]:
        """Record the simulations that are created in a `with` block."""
        token = ACTIVE.set(self)
        try:
            yield
        finally:
            ACTIVE.reset(token)


ACTIVE: Final[ContextVar[Recording | None]] = ContextVar("recording", default=None)


class Tap:
    """An observer on one client stream that adds the viewer's replies and deltas to a Recording.

    now_ms: the node's clock.
    """

    def __init__(self, recording: Recording, now_ms: Callable[[], int], history: History) -> None:
        self._recording = recording
        self._now_ms = now_ms
        self._history = history
        self._operations: dict[int, Operation] = {}

    def note_sent(self, operations: list[Operation]) -> None:
        """Track the viewer's operations, so that their replies and deltas are recorded."""
        for operation in operations:
            if operation.kind == Kind.PRESENT:
                self._recording.presented.append(bytes(operation.payload))
            if operation.principal == self._recording.viewer and operation.kind != Kind.UNWATCH:
                # copied, because the node modifies the original
                self._operations[operation.id] = msgspec.structs.replace(operation)

    def record_events(self, events: list[Reply | Delta]) -> None:
        """Record the replies and deltas that are for the viewer."""
        for event in events:
            operation = self._operations.get(event.id if isinstance(event, Reply) else event.watch)
            if operation is None:
                continue

            through = after = Position(event.epoch, event.index)
            if isinstance(event, Delta) and not event.reset:
                after = Position(event.from_epoch, event.from_index)
            elif operation.kind in COMMAND_KINDS:
                after = Position(event.epoch, event.index - 1)
            channel = _channel(operation, event)
            document = DocumentId(operation.space, operation.key)
            self._recording.received.append(
                Received(channel, document, self._now_ms(), _parts(event), after, through, self._history)
            )


def _channel(operation: Operation, event: Reply | Delta) -> str:
    """Describe the kind of an event, for reports."""
    if operation.kind == Kind.QUERY or (operation.kind == Kind.WATCH and not operation.key):
        return f"result of {operation.aggregate}"
    if isinstance(event, Delta):
        return VIEW if event.reset else PATCH
    if operation.channel == HTTP_CHANNEL:
        return "HTTP response"
    if operation.kind == Kind.READ:
        return "file" if operation.channel else VIEW
    if operation.kind in (Kind.SEND, Kind.ADD):
        return f"answer to {operation.channel}"
    return f"answer to {Kind(operation.kind).name.lower()}"


def _parts(event: Reply | Delta) -> dict[str, bytes]:
    """Split an event into named byte strings. The "envelope" contains all remaining fields."""
    fields = msgspec.structs.asdict(event)
    body = fields.pop("payload" if isinstance(event, Reply) else "body")
    failure = fields.pop("failure")
    emitted = [
        {each.name: msgspec.Raw(each.payload), "position": (each.epoch, each.index)}
        for each in fields.pop("emitted", None) or ()
    ]
    return {
        "error": msgspec.json.encode(failure and msgspec.structs.asdict(failure)),
        BODY: body,
        "events": msgspec.json.encode(emitted),
        "envelope": msgspec.json.encode(fields),
    }
