"""The events that `ClientSession.step` takes, and the effects that it returns."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from cluster.errors import LeaderOutOfReach
from cluster.session.operations import Delta, Failure, Operation, Reply

UPLOAD_CHANNEL: Final = "-upload"


class Intent(Struct, gc=False):
    """One operation of the application: create, send, read or delete. ticket: the application's number for it. traceparent: of
    the trace that it belongs to, if there is one (`cluster.session.trace_context`).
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
    """READ: `payload` has the arguments of views and windows. `channel` may be the hash of a blob to read instead, or
    HTTP_CHANNEL; then `payload` is an HTTP request. With UPLOAD_CHANNEL it is a part of a file (`Read.upload` in
    documents.proto), which can be sent again like a read."""
    traceparent: str = ""


OPERATION_TIMEOUT_MS: Final = 30_000
OVERLOADED_MS: Final = 8_000
"""The usual times of `Settings`."""


@dataclass(frozen=True, slots=True)
class Settings:
    """Limits and times of one client.

    window: how many numbers of a document may be used from the first write without a reply on. Not above the server's
        `session_window`, or the server forgets replies that are still needed.
    queued_max: how many operations may wait for a reply; a further one gets OVERLOADED.
    documents_max: how many documents' numbers are remembered. Beyond it the idle ones are forgotten, with a new session. While
        many are busy, up to twice as many as these are remembered.
    operation_timeout_ms: an operation without a reply for this long gets OUTCOME_UNKNOWN or UNAVAILABLE.
    reply_timeout_ms: how long replies take at most, if the gateway has little to do. After a fifth of this without a word it is
        asked whether it is there. After another fifth the client connects to another one as well, and goes on at the first that
        answers. The next attempt of each operation gets twice the time. Without another gateway the connection ends after
        three times `reply_timeout_ms`.
    backoff_min_ms, backoff_max_ms: the pause between attempts. It doubles, with jitter, and is longer if the server asks for
        it.
    watch_credit_bytes: how many bytes of deltas of a watch may be in flight or not consumed. More than 4 MiB count as 4 MiB.
    lost_reply_ms: a connection is closed when one reply is missing for this long, although the gateway is there. It counts as
        lost then. `reply_timeout_ms` is meant instead if that is longer.
    overloaded_ms: an operation that the cluster has no room for is not sent again after this time, and gets OVERLOADED.
        None means eight seconds, or `operation_timeout_ms` if that is above 30 seconds.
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
    """For how long an operation is sent again to a cluster that has no room for it."""
    if settings.overloaded_ms is not None:
        return settings.overloaded_ms
    is_patient = settings.operation_timeout_ms > OPERATION_TIMEOUT_MS
    return settings.operation_timeout_ms if is_patient else OVERLOADED_MS


@dataclass(frozen=True, slots=True)
class StreamLimits:
    """The limits that the server announced for this connection."""

    frame_bytes_max: int = 4 * 1024 * 1024
    operations_max: int = 4096
    open_operations_max: int = 16384
    payload_bytes_max: int = 1024 * 1024


# Events


class Submitted(Struct, gc=False):
    """The application submits operations, in this order."""

    intents: list[Intent]


class Watched(Struct, gc=False):
    """The application opens a watch of a document.

    watch: its number for it. epoch, index: the position to resume after; index -1 asks for a whole view. arguments: of views
    and windows, as JSON. query: an aggregate or an index to watch instead of a document, which has no key then.
    """

    watch: int
    space: str
    key: str
    epoch: int = 0
    index: int = -1
    arguments: bytes = b""
    query: str = ""


class Asked(Struct, gc=False):
    """The application changes the arguments of a watch's views and windows. version: their number, which only rises."""

    watch: int
    arguments: bytes
    version: int


class Presented(Struct, gc=False):
    """The application changes the presence that other viewers of the document see: JSON, empty for none."""

    watch: int
    value: bytes
    version: int = 0


class Unwatched(Struct, gc=False):
    """The application ends a watch."""

    watch: int


class Consumed(Struct, gc=False):
    """The application has consumed deltas of a watch, so their bytes of credit are free again."""

    watch: int
    size: int


class Connected(Struct, gc=False):
    """A connection is open. No frame of an earlier one can arrive any more.

    session: the id that it was opened with. `ClientSession` may have made a new one since.
    """

    limits: StreamLimits
    session: bytes


class Disconnected(Struct, gc=False):
    """The connection is lost. Operations in flight may have run or not."""


class Received(Struct, gc=False):
    """The replies and deltas of one frame, in order."""

    events: list[Reply | Delta]


class TimeReached(Struct, gc=False):
    """`ClientSession.wake_at_ms` has been reached.

    heard_ms: when the connection last brought anything, also for others who share it. Below 0 if its transport cannot tell.
    """

    heard_ms: float = -1.0


Event = Submitted | Watched | Asked | Presented | Unwatched | Consumed | Connected | Disconnected | Received | TimeReached


# Effects


class Answered(Struct, gc=False):
    """The reply to an intent."""

    ticket: int
    reply: Reply


class Changed(Struct, gc=False):
    """A watched document changed. Each delta of a watch follows the one before, or is a whole view."""

    watch: int
    delta: Delta


class ArgumentsRefused(Struct, gc=False):
    """The server refused the arguments of this version, or the presence (version 0). The watch goes on with the earlier
    ones."""

    watch: int
    version: int
    failure: Failure


class Ended(Struct, gc=False):
    """A watch has ended for good."""

    watch: int
    failure: Failure


class Frame(Struct, gc=False):
    """One frame to send.

    session: the session of its writes; empty if it is the same as before. Operations themselves name no session and no
        principal.
    grants: (id of the watch, bytes of credit). traces: (id of the operation, traceparent).
    """

    session: bytes
    operations: list[Operation]
    grants: list[tuple[int, int]]
    traces: list[tuple[int, str]] = []


@dataclass(slots=True)
class Effects:
    """The output of one step.

    happened: news for the application, in the order of the server. disconnect: close the connection and open another.
    doubt: the gateway may hang. Find another one that serves clients, and go on there unless this one says something before.
    elsewhere: a refusal because this gateway does not reach a document's leader; it names gateways that do.
    """

    frames: list[Frame] = field(default_factory=list)
    happened: list[Answered | Changed | ArgumentsRefused | Ended] = field(default_factory=list)
    disconnect: bool = False
    doubt: bool = False
    elsewhere: Failure | None = None

    def refused(self, failure: Failure | None) -> None:
        """Note a refusal that may name other gateways."""
        if failure is not None and failure.reason == LeaderOutOfReach.reason:
            self.elsewhere = failure
