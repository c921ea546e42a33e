"""Detects documents that message each other without end, by counting the hops of each chain of messages.

A command that a client, an alarm or a link causes has 0 hops. A delivery, and the command that handles its result, have one hop
more than the command that sent the message. Ordinary traffic therefore has few hops, whatever its volume. The count travels in
the DELIVER operation, never in the log.

A document may also keep one message in flight for as long as its clients supply work, by sending the next batch when the last
one is acknowledged. To keep such a chain short, each ordinary command of a document takes `ORDINARY_HOPS` off the next long
chain that passes through that document.

Invariant: no decision depends on this data. An eviction or a new leader only restarts a count.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeVar

from cluster.documents.handlers.outbox import decode_conclusion, decode_delivery
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Name
from cluster.shard.model.document import ExecutedBatch, LiveDocument
from cluster.shard.model.entries import CommandKind, LogCommand, sender_in

LOOP_HOPS: Final = 1_000
"""The length from which a chain is reported as a loop."""
ORDINARY_HOPS: Final = 10
"""The length of chain that one outside cause accounts for."""
REPORTED_MS: Final = 10_000.0
"""How long a document is reported after its last message in a loop."""
TABLE_MAX: Final = 8_192

K = TypeVar("K")
V = TypeVar("V")


class LoopingDocument(NamedTuple):
    """A document that has recently sent a message in a chain of at least `LOOP_HOPS` hops."""

    document: Name
    hops: int


class MessageChains:
    """The hop counts of the messages between documents, in the shards that one node leads.

    clock: monotonic milliseconds.
    active: whether any document's operation has reached this node. Until then, `count_hops` has nothing to count.
    """

    __slots__ = ("_arrived", "_clock", "_commands", "_discounts", "_looping", "active")

    def __init__(self, clock: Callable[[], float] = float) -> None:
        self._clock = clock
        self.active = False
        self._arrived: OrderedDict[tuple[Name, str], int] = OrderedDict()
        """The hops of the latest delivery, by target and sender. Each pair has at most one message in flight."""
        self._commands: OrderedDict[tuple[Name, int, int], int] = OrderedDict()
        """The hops of the commands that may have sent messages, by document, epoch and index. Commands with 0 are omitted."""
        self._discounts: OrderedDict[Name, int] = OrderedDict()
        """The hops to take off the next long chain, for each document through which one has passed."""
        self._looping: OrderedDict[Name, tuple[int, float]] = OrderedDict()
        """The hops and the time of each document's latest message in a loop."""

    def sending(self, operations: Iterable[Operation]) -> None:
        """Set the hop counts of the deliveries among a leader's outgoing operations."""
        for operation in operations:
            if operation.kind == Kind.DELIVER:
                self.active = True
                space, _, key = sender_in(operation.principal).partition("/")
                epoch, index, _ = decode_delivery(operation.payload).item
                operation.hops = self._commands.get(((space, key), epoch, index), 0) + 1
                if operation.hops >= LOOP_HOPS:
                    _put(self._looping, (space, key), (operation.hops, self._clock()))

    def record_arrival(self, operations: Iterable[Operation]) -> None:
        """Keep the hop counts of incoming deliveries until they are applied."""
        for operation in operations:
            if operation.kind == Kind.DELIVER:
                self.active = True
                _put(self._arrived, ((operation.space, operation.key), operation.principal), operation.hops)

    def count_hops(self, rows: Iterable[tuple[LiveDocument, ExecutedBatch]]) -> None:
        """Count the hops of the commands in an entry that this node has proposed and applied."""
        for live, ran in rows:
            name = live.id
            sends = live.sends
            if not sends and name not in self._discounts:
                continue
            for index, command in enumerate(ran.commands, ran.first_index):
                hops = self._discount_hops(name, self._inherited_hops(name, command))
                if hops and sends:
                    _put(self._commands, (name, ran.epoch, index), hops)

    def _inherited_hops(self, name: Name, command: LogCommand) -> int:
        if command.kind == CommandKind.DELIVER:
            return self._arrived.get((name, command.principal), 0)
        if command.kind == CommandKind.SENT:
            epoch, index, _ = decode_conclusion(command.payload).item
            return self._commands.get((name, epoch, index), 0) + 1
        return 0

    def _discount_hops(self, name: Name, hops: int) -> int:
        if hops < ORDINARY_HOPS:
            if name in self._discounts:
                self._discounts[name] += ORDINARY_HOPS
            return hops
        discount = self._discounts.get(name, 0)
        _put(self._discounts, name, 0)
        # A shorter chain would count as ordinary, so a loop would keep earning its own discount.
        return max(ORDINARY_HOPS, hops - discount)

    def looping(self) -> list[LoopingDocument]:
        """Return the documents that are currently sending messages in a loop."""
        since_ms = self._clock() - REPORTED_MS
        return [LoopingDocument(name, hops) for name, (hops, at_ms) in self._looping.items() if at_ms > since_ms]


def _put(table: OrderedDict[K, V], key: K, value: V) -> None:
    """Set an entry, and evict the least recently set one if the table is full."""
    table[key] = value
    table.move_to_end(key)
    if len(table) > TABLE_MAX:
        table.popitem(last=False)
