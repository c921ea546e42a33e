"""Operations, replies and deltas, as they travel inside a node and between nodes.

The gateway makes them from the public protocol, and all layers below use them unchanged. Many of them are forwarded to another
node with one call of the encoder.
"""

from __future__ import annotations

import enum
from typing import Any, NamedTuple, cast

import msgspec
from msgspec import Struct

from cluster.ids import Position
from cluster.payloads import Payload


class Kind(enum.IntEnum):
    """The kinds of operations. Their numbers are sent to other nodes and never change."""

    CREATE = 1
    SEND = 2
    READ = 3
    DELETE = 4
    WATCH = 5
    UNWATCH = 6
    LIST = 7
    CONTROL = 8
    ANSWER = 9
    WORK = 10
    ARGUMENTS = 12
    PRESENT = 13
    REPAIR = 14
    THAW = 15
    FORK = 16
    DELIVER = 18
    ADD = 19
    QUERY = 20
    ERASE = 21
    UPLOAD = 22


COMMAND_KINDS = frozenset(
    (Kind.CREATE, Kind.SEND, Kind.DELETE, Kind.ANSWER, Kind.REPAIR, Kind.THAW, Kind.FORK, Kind.DELIVER, Kind.ERASE)
)
"""Operations that go through the log. All others only read."""


TAKES_CROWDS = 1
"""A gateway's node passes on what leaders send to crowds (`cluster.core.clients.watch_groups`). Nodes of 0.1 do not."""


DELTA_OVERHEAD_BYTES = 32
EMITTED_OVERHEAD_BYTES = 16
"""A delta and an emitted event cost so much of a watch's credit, beside their contents (documents.proto)."""
CREDIT_BYTES_MAX = 4 * 1024 * 1024
"""Gateways give a watch no more credit, and do not say so if it has asked for more."""


class Consistency(enum.IntEnum):
    """How recent the result of a read must be.

    LINEARIZABLE: it has every command that was acknowledged before the read began. AT_LEAST: it has reached a position. Any
    replica may answer. ANY: whatever a replica has, also one that lags behind.
    """

    LINEARIZABLE = 0
    AT_LEAST = 1
    ANY = 2


class Cause(Struct, frozen=True, array_like=True, order=True, gc=False):
    """A log entry on which something that documents exchange depends (`cluster.shard.model.causes`).

    start: the first key hash of the entry's shard. Unlike the id of the shard, it has an owner even if the split that created
    the shard is lost. line: see `cluster.archive.logs`.
    """

    start: int
    line: int
    index: int


class _Alias(str):
    """Another name for a field of the same struct. It is replaced with the field's own descriptor, so it costs nothing."""

    def __set_name__(self, struct: type, name: str) -> None:
        setattr(struct, name, getattr(struct, self))


class Operation(Struct, array_like=True, gc=False):
    """One operation of a client on one document. All kinds travel in the same fields. A field that means something else in some
    kinds has another name for that below.

    id: chosen by the sender, and returned in the reply. Unique among its open operations and watches. UNWATCH has the id of the
        WATCH that it ends.
    principal: `agent@authority`, authenticated by the gateway.
    key: empty for LIST, QUERY and WORK, which concern a space's documents in one shard. A client's QUERY concerns all shards.
        Also empty for a WATCH that follows an aggregate, which the node of the gateway serves
        (`cluster.core.clients.live_queries`).
    channel: SEND: the handler. ADD: the tally; the node of the gateway merges these, and sends them to nobody. CONTROL: the
        operator's call, which no client can send. READ: empty for the view; or the hash of a blob, with the number of
        a part behind a slash; or HTTP_CHANNEL for the response to a request.
    payload: UTF-8 JSON object of parameters (CREATE, SEND, ADD, CONTROL), {"ask", "value"} (ANSWER), an HTTP request (SEND and
        READ to HTTP_CHANNEL), an order (WORK; REPAIR, THAW, FORK, ERASE, which no client can send), a Delivery (DELIVER, which
        only documents send, see `cluster.documents.handlers.outbox`) or a FollowOrder (WATCH of the principal SUBSCRIBER, which
        follows an export, see `cluster.shard.reads.subscribers`).
    session, sequence, acked_through: identify a command, so that it runs once (`cluster.session.table`). Sequence 0: `session`
        is an idempotency key, without an order.
    epoch, index: READ with AT_LEAST: the position to reach. WATCH: resume after this position; index -1 asks for a full view.
    credit: how many bytes may be in flight to the viewer of a WATCH.
    cause: set only by leaders, on operations of their documents. The public protocol has no such field.
    """

    id: int
    kind: int
    space: str
    key: str
    principal: str
    channel: str = ""
    payload: bytes = b""
    session: bytes = b""
    sequence: int = 0
    acked_through: int = 0
    consistency: int = 0
    epoch: int = 0
    index: int = -1
    credit: int = 0
    cause: Cause | None = None

    # READ, WATCH, ARGUMENTS: of views and windows, empty for none. WATCH, ARGUMENTS: the client's number for them.
    arguments = cast(bytes, _Alias("payload"))
    version = cast(int, _Alias("sequence"))

    # WATCH of a document: what others see of the viewer, as JSON, empty for nothing; and TAKES_CROWDS if the sender's node
    # does.
    presence = cast(str, _Alias("channel"))
    sender_takes = cast(int, _Alias("acked_through"))

    # ARGUMENTS, PRESENT: the id of the watch. PRESENT: its new presence.
    watch = cast(int, _Alias("credit"))
    shown = cast(bytes, _Alias("payload"))

    # UPLOAD: a part of a file for a document. upload: a secret of the uploader, who sends the file by it. size: of the file.
    # offset: of this part; -1 asks whether the file may come. The part after the last one is empty: it is answered when the
    # file is safe.
    upload = cast(str, _Alias("channel"))
    size = cast(int, _Alias("credit"))
    offset = cast(int, _Alias("index"))
    # The leader's own note: the shard's time when this arrived.
    arrived_ms = cast(int, _Alias("epoch"))

    # LIST
    prefix = cast(str, _Alias("channel"))
    page_token = cast(bytes, _Alias("payload"))
    page_size = cast(int, _Alias("credit"))

    # LIST, QUERY: the end of the shard's interval in the sender's map; -1 if it is not given.
    shard_end = cast(int, _Alias("index"))

    # QUERY, WATCH without a key: the name of an aggregate, or of one of its indexes, `Market.listed`. To a shard: the hash of
    # the code that has it.
    aggregate = cast(str, _Alias("channel"))
    code_hash = cast(bytes, _Alias("session"))
    # Which page of an index, as JSON (`cluster.documents.views.indexes.Question`); or, to follow an aggregate, the token after
    # which changes are wanted, as JSON (a leader gets a `cluster.shard.reads.changes.Cursor`); or empty.
    page = cast(bytes, _Alias("payload"))
    # The leader's own note: the answer has all changes up to this log entry (`cluster.shard.reads.totals`).
    last_change = cast(int, _Alias("epoch"))
    # 1: the answer comes when it is another one than that with the mark `known`, which the leader of this term has given
    # (`cluster.shard.reads.live_queries`). Leaders of 0.2 answer at once.
    waits = cast(int, _Alias("acked_through"))
    known = cast(int, _Alias("sequence"))
    known_term = cast(int, _Alias("credit"))

    @property
    def stays(self) -> bool:
        """Whether its stream holds it open, so that it ends with the stream: a watch, or a question that waits."""
        return self.kind == Kind.WATCH or (self.kind == Kind.QUERY and self.waits > 0)


class Failure(Struct, frozen=True, array_like=True, gc=False):
    """An error of `cluster.errors` on its way to the client.

    reason: the class's wire name. applied: "no", "yes" or "unknown". details: ErrorInfo metadata.
    """

    reason: str
    message: str
    retryable: bool
    applied: str
    retry_after_ms: int = 0
    details: dict[str, str] = {}


class Reply(Struct, array_like=True, gc=False):
    """The reply to an operation. `failure` is None if it succeeded.

    epoch, index: the document's position after the command, or that of the read. QUERY: the epoch is the term of the leader.
    payload: result JSON (SEND, CREATE), view or blob JSON (READ), page JSON (LIST), a Counted, a Found or the changes of a
        feed as JSON (QUERY), empty otherwise.
    cause: set only in replies to documents.
    """

    id: int
    epoch: int = 0
    index: int = 0
    payload: Payload = b""
    failure: Failure | None = None
    cause: Cause | None = None


class Counted(Struct, frozen=True):
    """An aggregate over all documents of a space.

    complete: whether all documents have the newest code that they get. documents: how many are counted. left_out: how many are
    not, because their code has no such export, or it failed. value: the measures by name.
    """

    complete: bool
    documents: int
    left_out: int
    value: dict[str, Any]


class Found(Struct, frozen=True):
    """A page of an index.

    complete: as in `Counted`. rows: the documents in order, each as `{"document": key, "value": what it exports}`. next: the
    token for the next page; empty if this is the last one. left_out: as in `Counted`, of the whole space.
    """

    complete: bool
    rows: list[dict[str, Any]]
    next: str
    left_out: int = 0


class FeedChange(NamedTuple):
    """The present export of a document to an aggregate that is followed.

    value: None if the document takes no part any more, or was deleted. after: the token with which a feed goes on behind this
    change. It may begin some changes earlier.
    """

    document: str
    value: Any
    after: str


class Emitted(Struct, frozen=True, array_like=True, gc=False):
    """An event that a handler emitted, in the command at this position. payload: JSON."""

    name: str
    payload: Payload
    epoch: int
    index: int


class Delta(Struct, array_like=True, gc=False):
    """A change of a watched document. A change that the viewer may not see is an empty patch `[]` with a new position.

    watch: the id of the WATCH operation. epoch, index: the position after the change.
    reset: `body` is a whole view, else a JSON Patch.
    from_epoch, from_index, from_arguments: a patch applies only to a view at this position, made with this version of the
        arguments. arguments: the version after it.
    failure: ends the watch. emitted: the events after the earlier position. No other delta repeats them.
    crowd: the number of the crowd that the watch is in from this delta on, 0 for none. It gets what its leader sends the crowd.
    code: which code the document runs, if that is news for the viewer. See `code_name`.
    cause: set only in updates for documents that link to this one.
    """

    watch: int
    from_epoch: int
    from_index: int
    epoch: int
    index: int
    reset: bool = False
    body: Payload = b"[]"
    failure: Failure | None = None
    from_arguments: int = 0
    arguments: int = 0
    emitted: list[Emitted] | None = None
    crowd: int = 0
    code: str = ""
    cause: Cause | None = None

    @property
    def credit_bytes(self) -> int:
        """The credit of its watch that the delta takes until it is consumed."""
        size = len(self.body) + DELTA_OVERHEAD_BYTES
        if self.emitted:
            size += sum(len(one.name) + len(one.payload) + EMITTED_OVERHEAD_BYTES for one in self.emitted)
        return size


def code_name(code_hash: bytes) -> str:
    """How pages are told which code a document runs. They only compare it."""
    return code_hash.hex()[:8]


class PassedEvent(NamedTuple):
    """An emitted event as applications get it. name: of its class. value: its fields. position: of the command that emitted
    it."""

    name: str
    value: Any
    position: Position


def events_of(delta: Delta) -> list[PassedEvent]:
    """The events in a delta, in their order."""
    if not delta.emitted:
        return []
    return [PassedEvent(one.name, msgspec.json.decode(one.payload), Position(one.epoch, one.index)) for one in delta.emitted]
