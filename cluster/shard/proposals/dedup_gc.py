"""Garbage collection of deduplication tables: the leader evicts senders before a document's table fills up.

A sender may be evicted once its own shard confirms that its last item is concluded. The leader therefore queries the senders'
leaders, starting with the least recently active senders. The responses become one command, which evicts the senders that have
sent nothing since.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec

from cluster.documents.runtime import ItemId
from cluster.foundation.session.operations import Cause, Kind, Reply
from cluster.ids import Name
from cluster.shard.apply.deliveries import ForgetOrder
from cluster.shard.model.causes import UNKNOWN
from cluster.shard.model.deduplication import DedupEntry
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, LogCommand
from cluster.shard.model.outbox_queries import WAITS_CHANNEL, PendingQuery, encode
from cluster.shard.persistence.cache import DocumentCache

# The high and low watermarks of a deduplication table, as fractions of its capacity.
FORGETS_FROM = 3 / 4
KEEPS = 1 / 2

ASKED_AT_ONCE: Final = 64
"""The maximum number of senders queried per document, and of documents collected concurrently."""

ASKED_MAX: Final = 256
"""No more queries are sent while this many are outstanding across all documents."""

LATER_MS: Final = 1_000.0
"""The delay before starting over once all senders have been queried."""

_FORGET: Final = int(CommandKind.FORGET)


SendQuery = Callable[[Kind, str, str, str, bytes, Callable[[Reply, float], None]], int]
"""The signature of `OutboxRelay._ask`."""


@dataclass(slots=True)
class _GcState:
    """The garbage collection state of one document whose deduplication table is nearly full.

    The table has an entry for each sending document. The leader asks each sender's shard whether the delivery of that sender's
    last message is complete. If it is, the sender can be evicted from the table.

    missing: the number of outstanding responses.
    stay: how many of the least recently active senders cannot be evicted yet.
    concluded: the senders that can be evicted.
    causes: the causal dependencies of the responses about those senders.
    """

    missing: int = 0
    stay: int = 0
    concluded: list[tuple[str, ItemId]] = field(default_factory=list)
    causes: list[Cause] = field(default_factory=list)
    due_ms: float = -math.inf


class DedupGC:
    """The garbage collector for the deduplication tables of one shard's documents.

    ask: sends a query to another document's leader (`OutboxRelay._ask`).
    """

    __slots__ = ("_ask", "_asked", "_cache", "_crowded")

    def __init__(self, cache: DocumentCache, ask: SendQuery) -> None:
        self._cache = cache
        self._ask = ask
        self._asked = 0
        """The number of outstanding responses."""
        self._crowded: OrderedDict[Name, _GcState] = OrderedDict()

    def on_change(self, live: LiveDocument) -> None:
        """Start or stop collecting a document's table, after a command changed the document or the table overflowed."""
        name = live.id
        if name in self._crowded:
            if not _remembers(live, KEEPS):
                del self._crowded[name]
        elif _remembers(live, FORGETS_FROM) and len(self._crowded) < ASKED_AT_ONCE:
            self._crowded[name] = _GcState()

    @property
    def urgent(self) -> bool:
        """Whether `take` has work to do now."""
        return self.deadline_ms == -math.inf

    @property
    def deadline_ms(self) -> float:
        """When `take` next has work to do."""
        if self._asked >= ASKED_MAX:
            return math.inf
        return min((one.due_ms for one in self._crowded.values() if not one.missing), default=math.inf)

    def take(self, now_ms: float) -> tuple[list[LogCommand], list[Cause]]:
        """Query more senders, and evict those that are confirmed. Returns the commands and their causal dependencies."""
        commands = []
        causes = []
        for name, crowded in list(self._crowded.items()):
            if crowded.missing or crowded.due_ms > now_ms or self._asked >= ASKED_MAX:
                continue
            if not self._cache.is_readable(name):
                crowded.due_ms = now_ms + LATER_MS
                continue
            live = self._cache.peek(*name)
            if live is None or live.heard is None or not _remembers(live, KEEPS):
                del self._crowded[name]  # its next use checks the table's size again
            elif name in self._cache.unready.held:
                crowded.due_ms = now_ms + LATER_MS
            elif crowded.concluded:
                payload = msgspec.json.encode(ForgetOrder(tuple(crowded.concluded)))
                commands.append(LogCommand(_FORGET, *name, "", payload, SUBSCRIBER, b"", 0, 0, live.code_hash))
                causes += crowded.causes
                crowded.concluded = []
                crowded.causes = []
                crowded.due_ms = now_ms + LATER_MS
            elif senders := live.heard.quietest(crowded.stay, ASKED_AT_ONCE):
                crowded.missing = len(senders)
                self._asked += len(senders)
                for heard in senders:
                    on_reply = partial(self._on_reply, crowded, heard)
                    self._ask(Kind.READ, heard.sender, str(live.id), WAITS_CHANNEL, encode(PendingQuery(heard.item)), on_reply)
            elif _remembers(live, FORGETS_FROM):  # all senders have been queried
                crowded.stay = 0
                crowded.due_ms = now_ms + LATER_MS
            else:
                del self._crowded[name]
        return commands, causes

    def _on_reply(self, crowded: _GcState, heard: DedupEntry, reply: Reply, now_ms: float) -> None:
        """Handle the response from a sender's shard."""
        crowded.missing -= 1
        self._asked -= 1
        if reply.failure is None and reply.payload == b"false":
            crowded.concluded.append((heard.sender, heard.item))
            crowded.causes.append(reply.cause or UNKNOWN)
        else:
            crowded.stay += 1

    def on_concluded(self, commands: list[LogCommand]) -> None:
        """Handle applied commands. Documents that still have too many senders continue immediately."""
        if not self._crowded:
            return
        for command in commands:
            if command.kind == _FORGET and (command.space, command.key) in self._crowded:
                self._crowded[(command.space, command.key)].due_ms = -math.inf


def _remembers(live: LiveDocument, share: float) -> bool:
    """Return whether a document accepts commands and its deduplication table is filled to at least this fraction."""
    if not live.heard or live.program is None or live.frozen:
        return False
    return len(live.heard) >= live.program.settings.senders_max * share
