"""What a node knows of the traces that go through it. Each step of a traced command leaves a `Span` here, and the node exports
these (`cluster.node.tracing`).

A trace follows a command from its gateway to the leader, into the log, and from there to all replicas. What a document asks,
sends or sets an alarm for while it runs the command belongs to the trace, too. Other commands pay one test for each batch.

A span's id follows from its place. So a step that is repeated after a crash gives the same span, not another one.

Invariant: nothing here influences a document, an answer or what is logged beside the contexts themselves. All tables are
bounded: what does not fit is missing in its trace.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Sequence
from hashlib import blake2b
from itertools import takewhile
from typing import Final, NamedTuple, TypeVar

import msgspec
from msgspec import Struct

from cluster.decoding import UNDECODABLE
from cluster.documents.handlers.context import ask_ids
from cluster.documents.handlers.outbox import made_by
from cluster.documents.runtime import Code, ItemId
from cluster.ids import LogIndex, Name, NodeId, ShardId, Term
from cluster.raft.effects import Ticket
from cluster.session.operations import Kind, Operation, Reply
from cluster.session.trace_context import CONTEXT_BYTES, TRACE_BYTES, Context, text_of
from cluster.shard.model.document import LiveDocument, Ran
from cluster.shard.model.entries import CommandKind, Entry, LogCommand, sender_in

CALL: Final = "moot.call"
"""A client's call, from its arrival at the gateway until its answer leaves."""
FORWARD: Final = "moot.forward"
KEPT_MAX: Final = 16_384
"""Commands on their way, and what commands have caused. Of more, the oldest are forgotten, and their traces end there."""
LOGGED_MAX: Final = 64
"""Entries of one shard whose way to the followers is noted."""

Stream = tuple[NodeId, int]
"""See `cluster.shard.messages.ready.StreamKey`."""
Origin = tuple[Stream, int]
"""An operation: its stream, and its number there."""
Traced = list[tuple[int, Context]]
"""Contexts by the number of an operation, or by the place of a command in its entry."""
K = TypeVar("K")
V = TypeVar("V")


class Span(NamedTuple):
    """One step. parent: of the span that has caused it. Times are the node's monotonic milliseconds. about: its attributes,
    without the prefix `moot.`. error: why it failed, empty if it did not.
    """

    name: str
    parent: Context
    id: bytes
    began_ms: float
    ended_ms: float
    about: dict[str, str | int]
    error: str = ""


class _Logged(Struct):
    """A traced entry on its way to the disks of its replicas. lacking: the nodes that do not have it yet."""

    index: LogIndex
    term: Term
    at_ms: float
    traced: Traced
    lacking: set[NodeId]


class _Named(Struct):
    """What the payloads of commands name that follow from others."""

    alarm: str = ""
    ask: str = ""
    item: ItemId = (0, 0, 0)


_FOLLOWS: Final = frozenset((CommandKind.ALARM, CommandKind.ANSWER, CommandKind.SENT))
_decode = msgspec.json.Decoder(_Named).decode


def _named(payload: bytes) -> _Named:
    try:
        return _decode(payload)
    except UNDECODABLE:
        return _Named()  # whoever runs the command refuses it


def _keep(table: OrderedDict[K, V], key: K, value: V) -> None:
    """Add to a table, and forget the oldest if it is full."""
    table[key] = value
    if len(table) > KEPT_MAX:
        table.popitem(last=False)


class Traces:
    """Of one node. clock: monotonic milliseconds. since_ms: when this process began, in Unix milliseconds. What was logged
    before has its spans already, and is only run again.

    spans: those that ended; None while the node exports none. It passes traces on all the same.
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
        """Operations that are not logged yet, and when they came."""
        self.forwarded: OrderedDict[Origin, tuple[Context, Context, float, NodeId]] = OrderedDict()
        """Those that another node was sent, and has not answered."""
        self.encoded: list[tuple[list[LogCommand], Traced]] = []
        """The commands of entries that are about to be proposed, or that Raft has refused."""
        self.logged: dict[ShardId, list[_Logged]] = {}
        self._applied: dict[ShardId, LogIndex] = {}
        """The last traced entry that ran here. A replica that gets another one's records runs some entries again."""
        self.shown: dict[ShardId, list[tuple[Context, Name, float]]] = {}
        """Documents that have changed, and whose viewers are not told yet."""
        self.causes: OrderedDict[tuple[str, str, int], Context] = OrderedDict()
        """Commands from which others may follow, by document and position."""
        self._rung: OrderedDict[tuple[str, str, str], None] = OrderedDict()
        """Alarms. One that repeats belongs to its trace once."""
        self._asked: OrderedDict[str, Context] = OrderedDict()
        """By the id of an ask."""

    def _within(self, name: str, parent: Context, *place: object) -> Context:
        """The context of a span. place: tells it from others with the same name and parent."""
        digest = blake2b(parent, digest_size=CONTEXT_BYTES - TRACE_BYTES)
        digest.update(f"{name} {self.node} {place}".encode())
        return parent[:TRACE_BYTES] + digest.digest()

    def _note(self, name: str, parent: Context, own: Context, began_ms: float, error: str = "", **about: str | int) -> None:
        """Note a span that ends now."""
        if self.spans is not None:
            self.spans.append(Span(name, parent, own[TRACE_BYTES:], began_ms, self.clock(), about, error))

    # -- on the way to the leader ------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether commands that are put into an entry may belong to traces."""
        return bool(self.waiting or self.causes or self._asked)

    def arrived(self, stream: Stream, traced: Iterable[tuple[int, Context]]) -> None:
        """These operations of a stream belong to traces. Contexts may be of other nodes, and are checked here."""
        now_ms = self.clock()
        for operation, context in traced:
            if len(context) == CONTEXT_BYTES:
                _keep(self.waiting, (stream, operation), (context, now_ms))

    def sending(self, stream: Stream, operations: Iterable[Operation]) -> None:
        """Documents send each other something. It belongs to the traces of the commands that sent it."""
        for operation in operations:
            if operation.kind == Kind.DELIVER:
                space, _, key = sender_in(operation.principal).partition("/")
                context = self.causes.get((space, key, _named(operation.payload).item[1]))
                if context is not None:
                    self.arrived(stream, [(operation.id, context)])

    def leave(self, stream: Stream, to: NodeId, operations: Iterable[Operation]) -> Traced:
        """These operations are sent to a leader on another node. Returns the contexts that go with them."""
        leaving = []
        for operation in operations:
            waited = self.waiting.pop((stream, operation.id), None)
            if waited is not None:
                own = self._within(FORWARD, waited[0], stream, operation.id)
                _keep(self.forwarded, (stream, operation.id), (waited[0], own, self.clock(), to))
                leaving.append((operation.id, own))
        return leaving

    def returned(self, stream: Stream, replies: Iterable[Reply]) -> None:
        """A leader on another node has answered."""
        for reply in replies:
            sent = self.forwarded.pop((stream, reply.id), None)
            if sent is not None:
                parent, own, began_ms, to = sent
                error = "" if reply.failure is None else reply.failure.reason
                self._note(FORWARD, parent, own, began_ms, error, peer=to)

    # -- in the log --------------------------------------------------------------------------------------------------

    def encode(self, origins: Sequence[Origin], commands: list[LogCommand]) -> Traced | None:
        """The contexts of the commands of a new entry, by their places; None if there are none."""
        waiting = self.waiting
        traced: Traced = []
        for place in [place for place, origin in enumerate(origins) if origin in waiting]:
            parent, since_ms = waiting.pop(origins[place])
            self._note("moot.queue", parent, self._within("moot.queue", parent, origins[place]), since_ms)
            traced.append((place, parent))
        if self.causes or self._asked:
            known = dict(traced)
            for place in [place for place, command in enumerate(commands) if command.kind in _FOLLOWS and place not in known]:
                if (cause := self._cause_of(commands[place])) is not None:
                    traced.append((place, cause))
        if not traced:
            return None
        self.encoded.append((commands, traced))
        return traced

    def _cause_of(self, command: LogCommand) -> Context | None:
        """What an alarm, an answer, or the news of something sent follows from."""
        named = _named(command.payload)
        if command.kind == CommandKind.ANSWER:
            return self._asked.get(named.ask)
        if command.kind == CommandKind.SENT:
            return self.causes.get((command.space, command.key, named.item[1]))
        alarm = (command.space, command.key, named.alarm)
        if alarm in self._rung or (cause := self.causes.get((*alarm[:2], made_by(named.alarm)))) is None:
            return None
        _keep(self._rung, alarm, None)
        return cause

    def proposed(self, shard: ShardId, ticket: Ticket, entries: Iterable[list[LogCommand]], nodes: Iterable[NodeId]) -> None:
        """The entries with these commands are in the leader's log, and go to the disks of these nodes."""
        encoded, self.encoded = self.encoded, []
        for place, commands in enumerate(entries):
            for known, traced in encoded:
                if known is commands:
                    logged = self.logged.setdefault(shard, [])
                    logged.append(_Logged(LogIndex(ticket.first + place), ticket.term, self.clock(), traced, set(nodes)))
                    del logged[:-LOGGED_MAX]

    def stored(self, shard: ShardId, term: Term, through: LogIndex, node: NodeId) -> None:
        """A node has all entries of this leader up to `through` on its disk."""
        name, about = ("moot.append", {}) if node == self.node else ("moot.replicate", {"peer": node})
        waiting = []
        for entry in self.logged.get(shard, ()):
            if node in entry.lacking and entry.index <= through and entry.term == term:
                entry.lacking.remove(node)
                for place, parent in entry.traced:
                    own = self._within(name, parent, shard, term, entry.index, place, node)
                    self._note(name, parent, own, entry.at_ms, shard=shard, **about)
            if entry.lacking and entry.term >= term:  # others are of an earlier leadership
                waiting.append(entry)
        if waiting:
            self.logged[shard] = waiting
        else:
            self.logged.pop(shard, None)

    # -- applied -----------------------------------------------------------------------------------------------------

    def applied(
        self,
        place: tuple[ShardId, LogIndex],
        entry: Entry,
        seeds: Sequence[bytes],
        rows: Iterable[tuple[LiveDocument, Ran]],
        began_ms: float,
        *,
        leads: bool,
    ) -> None:
        """The commands of an entry have run here, document by document."""
        shard, index = place
        is_new = entry.now_ms >= self.since_ms and index > self._applied.get(shard, 0)
        if is_new:
            self._applied[shard] = index
        contexts = {offset: context for offset, context in entry.traces or () if len(context) == CONTEXT_BYTES}
        for live, ran in rows:
            for offset in contexts.keys() & ran.offsets:
                parent, number = contexts[offset], ran.offsets.index(offset)
                own = self._within("moot.apply", parent, place, offset)
                command, outcome = ran.commands[number], ran.outcomes[number]
                if is_new:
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
        """Keep the context of a command for what follows from it, on all replicas: the next leader goes on with it."""
        if live.sends or live.due_ms is not None:
            _keep(self.causes, (*live.id, index), context)
        pending = None if live.instance is None else live.instance.pending
        if pending is not None:
            for ask in takewhile(pending.find_ask, ask_ids(seed)):
                _keep(self._asked, ask, context)

    def asked(self, ask: str) -> str:
        """The `traceparent` with which a worker gets an ask; empty if it belongs to no trace."""
        context = self._asked.get(ask)
        return "" if context is None else text_of(context)

    def told(self, shard: ShardId, watched: Container[Name]) -> None:
        """The viewers of all documents of a shard were sent what has changed."""
        for parent, document, since_ms in self.shown.pop(shard, ()):
            if document in watched:
                self._note("moot.push", parent, self._within("moot.push", parent), since_ms, shard=shard)
