"""The events that `ClientSession.step` takes, and the effects that it returns."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.operations import Delta, Failure, Operation, Reply

UPLOAD_CHANNEL: Final = "-upload"


class Intent(Struct, gc=False):
    """One operation that the application requests: create, send, read or delete.

    ticket: the application's ID for the operation.
    epoch, index: for a read, the minimum position. For a message, `epoch` is the only epoch in which it may run, or 0.
    traceparent: the trace that it belongs to, if any (`cluster.foundation.session.trace_context`).
    """

    ticket: int
    kind: int
    space: str
    key: str
    channel: str = ""
    payload: bytes = b""
    consistency: int = 0
    epoch: int = 0
    index: int = -1
    """For READ, `payload` holds the arguments of views and windows. `channel` may instead be the hash of a blob to read, or
    HTTP_CHANNEL, in which case `payload` is an HTTP request. With UPLOAD_CHANNEL, `payload` is a chunk of a file (`Read.upload`
    in documents.proto), which is as safe to retry as a read.
    """
    traceparent: str = ""


OPERATION_TIMEOUT_MS: Final = 30_000
OVERLOADED_MS: Final = 8_000
"""Default timeouts for `Settings`."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The limits and timeouts of one client.

    window: how many writes to one document the client may send, counted from the oldest write that has no reply yet. It must
        not exceed the server's `session_window`, which is the number of replies that the server stores to answer retries.
    queued_max: how many operations may await a reply. Further operations fail with OVERLOADED.
    documents_max: the number of documents for which the client tracks sequence numbers. When it tracks more, the client forgets
        the idle documents and starts a new session. If many documents are busy, the limit rises to twice the number of busy
        documents.
    operation_timeout_ms: an operation that has no reply after this time fails with OUTCOME_UNKNOWN or UNAVAILABLE.
    reply_timeout_ms: the longest expected reply latency of a lightly loaded gateway. If the gateway is silent for a fifth of
        this time, the client probes it. If the gateway stays silent for another fifth, the client also connects to a second
        gateway and uses whichever responds first. The next attempt of each unanswered operation gets twice the timeout. If
        there is no other gateway, the client closes the connection after a silence of three times `reply_timeout_ms`.
    backoff_min_ms, backoff_max_ms: the bounds of the delay between attempts. The delay doubles after each failure, with jitter.
        If the server requests a longer delay, the client uses that one.
    watch_credit_bytes: how many bytes of deltas may be in flight or unconsumed per watch. Capped at 4 MiB.
    lost_reply_ms: if a gateway is responsive but has not replied to an operation for this long, the client considers the reply
        lost and closes the connection. If `reply_timeout_ms` is longer than this setting, the client uses `reply_timeout_ms`
        instead.
    overloaded_ms: how long to retry an operation while the cluster is overloaded, before it fails with OVERLOADED. With None,
        the client retries for eight seconds if `operation_timeout_ms` is at most 30 seconds, and until the operation times out
        otherwise.
    """

    window: int = 1000
    queued_max: int = 100_000
    documents_max: int = 65_536
    operation_timeout_ms: int = OPERATION_TIMEOUT_MS
    reply_timeout_ms: int = 5_000
    backoff_min_ms: int = 10
    backoff_max_ms: int = 250
    watch_credit_bytes: int = 256 * 1024
    lost_reply_ms: int = 30_000
    overloaded_ms: int | None = None


def overload_patience_ms(settings: Settings) -> int:
    """How long to retry an operation while the cluster is overloaded."""
    if settings.overloaded_ms is not None:
        return settings.overloaded_ms
    is_patient = settings.operation_timeout_ms > OPERATION_TIMEOUT_MS
    return settings.operation_timeout_ms if is_patient else OVERLOADED_MS


@dataclass(frozen=True, slots=True)
class StreamLimits:
    """The limits that the server announced for one connection."""

    frame_bytes_max: int = 4 * 1024 * 1024
    operations_max: int = 4096
    open_operations_max: int = 16384
    payload_bytes_max: int = 1024 * 1024


# Events


class Submitted(Struct, gc=False):
    """An input event: the application submits operations, in order."""

    intents: list[Intent]


class WatchOpened(Struct, gc=False):
    """An input event: the application opens a watch on a document.

    watch: the application's ID for the watch.
    epoch, index: the position to resume after. Index -1 requests a full view.
    arguments: the arguments of parameterized view methods and paginated tables, as JSON.
    query: an aggregate or index to watch instead of a document. `key` is then empty.
    wait: whether to retry while the document does not exist yet.
    """

    watch: int
    space: str
    key: str
    epoch: int = 0
    index: int = -1
    arguments: bytes = b""
    query: str = ""
    wait: bool = False


class ArgumentsChanged(Struct, gc=False):
    """An input event: the application changes a watch's arguments, which parameterize view methods and paginated tables.

    version: a number that increases with each change of the arguments.
    """

    watch: int
    arguments: bytes
    version: int


class PresenceChanged(Struct, gc=False):
    """An input event: the application changes the presence value that the document's other viewers see.

    value: JSON, or empty for no presence.
    """

    watch: int
    value: bytes
    version: int = 0


class WatchClosed(Struct, gc=False):
    """An input event: the application closes a watch."""

    watch: int


class Consumed(Struct, gc=False):
    """An input event: the application has consumed deltas of a watch, which frees their flow-control credit."""

    watch: int
    size: int


class Connected(Struct, gc=False):
    """An input event: a connection has opened. No more frames can arrive from earlier connections.

    session: the session ID with which the connection was opened. `ClientSession` may have generated a new ID since.
    """

    limits: StreamLimits
    session: bytes


class Disconnected(Struct, gc=False):
    """An input event: the connection was lost. Operations in flight may or may not have executed."""


class Received(Struct, gc=False):
    """An input event that carries the replies and deltas of one received frame, in order."""

    events: list[Reply | Delta]


class TimerFired(Struct, gc=False):
    """An input event: the timer set for `ClientSession.wake_at_ms` has fired.

    heard_ms: when the gateway last sent any data, including data for other sessions. Transport pings do not count, because a
        proxy answers them. Negative if the transport does not track this.
    """

    heard_ms: float = -1.0


Event = (
    Submitted
    | WatchOpened
    | ArgumentsChanged
    | PresenceChanged
    | WatchClosed
    | Consumed
    | Connected
    | Disconnected
    | Received
    | TimerFired
)


# Effects


class Answered(Struct, gc=False):
    """An output event that delivers the reply to one of the application's operations."""

    ticket: int
    reply: Reply


class Changed(Struct, gc=False):
    """An output event that delivers a change of a watched document.

    Each delta either applies to the view that the previous delta produced, or is a full view.
    """

    watch: int
    delta: Delta


class ArgumentsRefused(Struct, gc=False):
    """An output event: the server rejected a watch's new arguments. The watch keeps its previous arguments.

    version: the version of the rejected arguments, or 0 if the presence value was rejected.
    """

    watch: int
    version: int
    failure: Failure


class WatchEnded(Struct, gc=False):
    """An output event: a watch has ended permanently."""

    watch: int
    failure: Failure


class Frame(Struct, gc=False):
    """A batch of operations and credit grants to send to the gateway as one message.

    session: the session ID for the frame's writes, or empty if the ID has not changed. The operations themselves carry no
    session or principal.
    grants: pairs of (watch ID, bytes of credit).
    traces: pairs of (operation ID, traceparent).
    """

    session: bytes
    operations: list[Operation]
    grants: list[tuple[int, int]]
    traces: list[tuple[int, str]] = []


@dataclass(slots=True)
class Effects:
    """The output of one call to `ClientSession.step`.

    happened: notifications for the application, in the order in which the server sent them.
    disconnect: whether the caller must close the connection and open another.
    doubt: whether the gateway may be hung. If so, the caller should also connect to another gateway, and switch to it unless
    the current gateway responds first.
    elsewhere: a rejection from a gateway that cannot reach a document's leader. The rejection lists gateways that can reach the
    leader.
    """

    frames: list[Frame] = field(default_factory=list)
    happened: list[Answered | Changed | ArgumentsRefused | WatchEnded] = field(default_factory=list)
    disconnect: bool = False
    doubt: bool = False
    elsewhere: Failure | None = None

    def note_rejection(self, failure: Failure | None) -> None:
        """Record a rejection if it redirects the client to other gateways."""
        if failure is not None and failure.reason == LeaderOutOfReach.reason:
            self.elsewhere = failure
