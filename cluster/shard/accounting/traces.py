"""Tracks the distributed traces that pass through a node.

Each stage of a traced command records a `Span` here, and the node exports the spans (`cluster.node.telemetry.tracing`). A trace
follows a command from its gateway to the leader, into the log and on to all replicas. The asks, messages and alarms that the
command creates belong to the same trace. Untraced commands cost one check per batch.

A span's ID is derived from its location, so a stage that is repeated after a crash produces the same span.

Invariant: tracing affects no document or response, and adds nothing to the log except the trace contexts. All tables are
bounded, and an overflow only drops spans.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Sequence
from hashlib import blake2b
from itertools import takewhile
from typing import Final, NamedTuple, TypeVar

import msgspec
from msgspec import Struct

from cluster.documents.handlers.context import ask_ids
from cluster.documents.handlers.outbox import made_by
from cluster.documents.runtime import Code, ItemId
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.foundation.session.trace_context import CONTEXT_BYTES, TRACE_BYTES, Context, text_of
from cluster.ids import LogIndex, Name, NodeId, ShardId, Term
from cluster.raft.effects import Ticket
from cluster.shard.model.document import ExecutedBatch, LiveDocument
from cluster.shard.model.entries import CommandKind, Entry, LogCommand, sender_in

CALL: Final = "moot.call"
"""The span of a client's call, from its arrival at the gateway until its response is sent."""
FORWARD: Final = "moot.forward"
KEPT_MAX: Final = 16_384
"""The size of each table of in-flight commands and their effects. The oldest are evicted, and their traces end there."""
LOGGED_MAX: Final = 64
"""The maximum number of entries per shard whose replication is being traced."""

Stream = tuple[NodeId, int]
"""See `cluster.shard.messages.ready.StreamKey`."""
Origin = tuple[Stream, int]
"""An operation's stream and its ID on that stream."""
Traced = list[tuple[int, Context]]
"""Trace contexts, keyed by operation ID or by a command's offset in its entry."""
K = TypeVar("K")
V = TypeVar("V")


class Span(NamedTuple):
    """A finished tracing span, which covers one stage of a command.

    parent: the context of the parent span.
    began_ms, ended_ms: readings of the node's monotonic clock.
    about: the span's attributes, without the prefix `moot.`.
    error: why the stage failed, or empty if it succeeded.
    """

    name: str
    parent: Context
    id: bytes
    began_ms: float
    ended_ms: float
    about: dict[str, str | int]
    error: str = ""


class _TracedEntry(Struct):
    """A traced log entry that is being replicated.

    lacking: the nodes that have not stored the entry yet.
    """

    index: LogIndex
    term: Term
    at_ms: float
    traced: Traced
    lacking: set[NodeId]


class _CauseFields(Struct):
    """The payload fields that link a command to the alarm, ask or outgoing message of an earlier command."""

    alarm: str = ""
    ask: str = ""
    item: ItemId = (0, 0, 0)


_FOLLOWS: Final = frozenset((CommandKind.ALARM, CommandKind.ANSWER, CommandKind.SENT))
_decode = msgspec.json.Decoder(_CauseFields).decode


def _decode_cause(payload: bytes) -> _CauseFields:
    try:
        return _decode(payload)
    except UNDECODABLE:
        return _CauseFields()  # apply rejects the malformed command


def _keep(table: OrderedDict[K, V], key: K, value: V) -> None:
    """Add an entry to a table, and evict the oldest if the table is full."""
    table[key] = value
    if len(table) > KEPT_MAX:
        table.popitem(last=False)


class Traces:
    """One node's tracing state, which propagates trace contexts and records spans.

    clock: monotonic milliseconds.
    since_ms: the Unix time in milliseconds at which this process started. Older entries get no spans: this process only replays
    them, and they were traced when they first ran.
    spans: the finished spans, or None if the node exports none. It still propagates contexts in that case.
    """

    __slots__ = (
        "_applied",
        "_asked",
        "_rung",
        "causes",
        "clock",
        "encoded",
        "forwarded",
        "logged",
        "node",
        "shown",
        "since_ms",
        "spans",
        "waiting",
    )

    def __init__(self, node: NodeId, clock: Callable[[], float] = float) -> None:
        self.clock = clock
        self.node = node
        self.since_ms = 0
        self.spans: list[Span] | None = None

        self.waiting: OrderedDict[Origin, tuple[Context, float]] = OrderedDict()
        """The operations that have not been logged yet, with their arrival times."""
        self.forwarded: OrderedDict[Origin, tuple[Context, Context, float, NodeId]] = OrderedDict()
        """The operations that were forwarded to another node and have no response yet."""
        self.encoded: list[tuple[list[LogCommand], Traced]] = []
        """The commands of entries that are about to be proposed, or that Raft has rejected."""
        self.logged: dict[ShardId, list[_TracedEntry]] = {}
        self._applied: dict[ShardId, LogIndex] = {}
        """The last traced entry applied in each shard. A replica that installs a peer's checkpoints reapplies some entries."""
        self.shown: dict[ShardId, list[tuple[Context, Name, float]]] = {}
        """The changed documents whose viewers have not been sent the changes yet."""

        self.causes: OrderedDict[tuple[str, str, int], Context] = OrderedDict()
        """The contexts of commands that may cause further commands, by document and position."""
        self._rung: OrderedDict[tuple[str, str, str], None] = OrderedDict()
        """The alarms that have fired. Only the first firing of a repeating alarm joins the trace."""
        self._asked: OrderedDict[str, Context] = OrderedDict()
        """The context of each traced ask, by ask ID."""

    def _within(self, name: str, parent: Context, *identity: object) -> Context:
        """Derive a span's context. `identity` distinguishes it from other spans with the same name and parent."""
        digest = blake2b(parent, digest_size=CONTEXT_BYTES - TRACE_BYTES)
        digest.update(f"{name} {self.node} {identity}".encode())
        return parent[:TRACE_BYTES] + digest.digest()

    def _note(self, name: str, parent: Context, own: Context, began_ms: float, error: str = "", **about: str | int) -> None:
        """Record a span that ends now."""
        if self.spans is not None:
            self.spans.append(Span(name, parent, own[TRACE_BYTES:], began_ms, self.clock(), about, error))

    # -- forwarding to the leader ------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether any command in a new entry may be traced."""
        return bool(self.waiting or self.causes or self._asked)

    def record_arrival(self, stream: Stream, traced: Iterable[tuple[int, Context]]) -> None:
        """Register a stream's traced operations. The contexts may come from other nodes, so they are validated here."""
        now_ms = self.clock()
        for operation, context in traced:
            if len(context) == CONTEXT_BYTES:
                _keep(self.waiting, (stream, operation), (context, now_ms))

    def sending(self, stream: Stream, operations: Iterable[Operation]) -> None:
        """Attach messages between documents to the traces of the commands that sent them."""
        for operation in operations:
            if operation.kind == Kind.DELIVER:
                space, _, key = sender_in(operation.principal).partition("/")
                context = self.causes.get((space, key, _decode_cause(operation.payload).item[1]))
                if context is not None:
                    self.record_arrival(stream, [(operation.id, context)])

    def leave(self, stream: Stream, to: NodeId, operations: Iterable[Operation]) -> Traced:
        """Record that these operations are being forwarded to a remote leader. Return the contexts to send with them."""
        leaving = []
        for operation in operations:
            waited = self.waiting.pop((stream, operation.id), None)
            if waited is not None:
                own = self._within(FORWARD, waited[0], stream, operation.id)
                _keep(self.forwarded, (stream, operation.id), (waited[0], own, self.clock(), to))
                leaving.append((operation.id, own))
        return leaving

    def record_replies(self, stream: Stream, replies: Iterable[Reply]) -> None:
        """Finish the forwarding spans of the operations that a remote leader has responded to."""
        for reply in replies:
            sent = self.forwarded.pop((stream, reply.id), None)
            if sent is not None:
                parent, own, began_ms, to = sent
                error = "" if reply.failure is None else reply.failure.reason
                self._note(FORWARD, parent, own, began_ms, error, peer=to)

    # -- in the log --------------------------------------------------------------------------------------------------

    def encode(self, origins: Sequence[Origin], commands: list[LogCommand]) -> Traced | None:
        """Return the contexts of a new entry's commands by offset, or None if none is traced."""
        waiting = self.waiting
        traced: Traced = []
        for offset in [offset for offset, origin in enumerate(origins) if origin in waiting]:
            parent, since_ms = waiting.pop(origins[offset])
            self._note("moot.queue", parent, self._within("moot.queue", parent, origins[offset]), since_ms)
            traced.append((offset, parent))

        if self.causes or self._asked:
            known = dict(traced)
            for offset in [
                offset for offset, command in enumerate(commands) if command.kind in _FOLLOWS and offset not in known
            ]:
                if (cause := self._cause_of(commands[offset])) is not None:
                    traced.append((offset, cause))

        if not traced:
            return None
        self.encoded.append((commands, traced))
        return traced

    def _cause_of(self, command: LogCommand) -> Context | None:
        """Return the context of the command that caused an alarm, an answer or the result of an outgoing message."""
        named = _decode_cause(command.payload)
        if command.kind == CommandKind.ANSWER:
            return self._asked.get(named.ask)
        if command.kind == CommandKind.SENT:
            return self.causes.get((command.space, command.key, named.item[1]))
        alarm = (command.space, command.key, named.alarm)
        if alarm in self._rung or (cause := self.causes.get((*alarm[:2], made_by(named.alarm)))) is None:
            return None
        _keep(self._rung, alarm, None)
        return cause

    def record_proposed(
        self, shard: ShardId, ticket: Ticket, entries: Iterable[list[LogCommand]], nodes: Iterable[NodeId]
    ) -> None:
        """Record that the entries with these commands are in the leader's log and are being replicated to `nodes`."""
        encoded = self.encoded
        self.encoded = []
        for offset, commands in enumerate(entries):
            for known, traced in encoded:
                if known is commands:
                    logged = self.logged.setdefault(shard, [])
                    logged.append(_TracedEntry(LogIndex(ticket.first + offset), ticket.term, self.clock(), traced, set(nodes)))
                    del logged[:-LOGGED_MAX]

    def record_stored(self, shard: ShardId, term: Term, through: LogIndex, node: NodeId) -> None:
        """Record that a node has durably stored this leader's entries up to `through`."""
        name, about = ("moot.append", {}) if node == self.node else ("moot.replicate", {"peer": node})
        waiting = []
        for entry in self.logged.get(shard, ()):
            if node in entry.lacking and entry.index <= through and entry.term == term:
                entry.lacking.remove(node)
                for offset, parent in entry.traced:
                    own = self._within(name, parent, shard, term, entry.index, offset, node)
                    self._note(name, parent, own, entry.at_ms, shard=shard, **about)
            if entry.lacking and entry.term >= term:  # drop the entries of earlier terms
                waiting.append(entry)

        if waiting:
            self.logged[shard] = waiting
        else:
            self.logged.pop(shard, None)

    # -- applied -----------------------------------------------------------------------------------------------------

    def is_new(self, location: tuple[ShardId, LogIndex], entry: Entry) -> bool:
        """Return whether an entry's spans have yet to be recorded, unlike those of an entry that is replayed."""
        return entry.now_ms >= self.since_ms and location[1] > self._applied.get(location[0], 0)

    def record_applied(
        self,
        location: tuple[ShardId, LogIndex],
        entry: Entry,
        seeds: Sequence[bytes],
        rows: Iterable[tuple[LiveDocument, ExecutedBatch]],
        began_ms: float,
        *,
        leads: bool,
        was_new: bool = False,
    ) -> None:
        """Record the spans of an applied entry. `rows` has its executed commands, grouped by document.

        was_new: the result of `is_new` when the commands paused. The rest of their entry has been recorded since.
        """
        shard, index = location
        if is_new := self.is_new(location, entry):
            self._applied[shard] = index

        contexts = {offset: context for offset, context in entry.traces or () if len(context) == CONTEXT_BYTES}
        for live, ran in rows:
            for offset in contexts.keys() & ran.offsets:
                parent = contexts[offset]
                number = ran.offsets.index(offset)
                own = self._within("moot.apply", parent, location, offset)
                command = ran.commands[number]
                outcome = ran.outcomes[number]
                if is_new or was_new:
                    self._note(
                        "moot.apply",
                        parent,
                        own,
                        began_ms,
                        "" if outcome.code is Code.OK else outcome.code.name,
                        shard=shard,
                        space=command.space,
                        key=command.key,
                        channel=command.channel,
                        role="leader" if leads else "follower",
                    )
                self._remember(live, ran.first_index + number, seeds[offset], own)
                if leads:
                    self.shown.setdefault(shard, []).append((own, live.id, self.clock()))

    def _remember(self, live: LiveDocument, index: int, seed: bytes, context: Context) -> None:
        """Keep a command's context for the commands that it causes. All replicas do, so that a new leader can continue the
        trace.
        """
        if live.sends or live.due_ms is not None:
            _keep(self.causes, (*live.id, index), context)
        pending = None if live.instance is None else live.instance.pending
        if pending is not None:
            for ask in takewhile(pending.find_ask, ask_ids(seed)):
                _keep(self._asked, ask, context)

    def traceparent_of(self, ask: str) -> str:
        """Return the `traceparent` that a worker receives with an ask, or an empty string if the ask is not traced."""
        context = self._asked.get(ask)
        return "" if context is None else text_of(context)

    def sent_to_viewers(self, shard: ShardId, watched: Container[Name]) -> None:
        """Record that a shard's changes have been sent to all viewers."""
        for parent, document, since_ms in self.shown.pop(shard, ()):
            if document in watched:
                self._note("moot.push", parent, self._within("moot.push", parent), since_ms, shard=shard)
