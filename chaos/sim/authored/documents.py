"""Observes the documents of an author's test on the replicas of a simulated cluster.

Invariant: the state after each command is observed on the first replica that runs it, before any node runs another command and
before this node sends any result. The subject therefore gets every state, in an order that respects causality, whichever
shard or leader a document has.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.authored.effects import Effect, effect_of
from chaos.authored.subject import Subject
from chaos.authored.workers import Workers
from chaos.checkers.history import Revision
from chaos.sim.clients import UnaryCall
from cluster.documents.runtime import OpenAsk
from cluster.errors import StorageDamaged
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, DocumentId, Position, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import HistoryRow, LogCommand, decode_row
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.simulate.document import OPERATOR

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

_SHARD_BYTES: Final = len(keys.history_shard(SYSTEM_SHARD))


class Documents:
    """The link between the replicas and a test's subject and workers.

    on_change: called after the subject has observed a new state.
    deadlines: the newest observed position of each document, covered or not, and its next deadline at that position.
    rows: the number of history rows that nodes have written for covered documents.
    """

    def __init__(self, world: World, subject: Subject, workers: Workers, on_change: Callable[[], None]) -> None:
        self._world = world
        self._subject = subject
        self._workers = workers
        self._on_change = on_change
        self.deadlines: dict[DocumentId, tuple[Position, float]] = {}
        self.rows = 0
        self._running: tuple[SimulatedNode, ShardReplica, LiveDocument] | None = None
        """Where the latest command ran, until its result is observed."""
        self._histories: defaultdict[DocumentId, dict[Revision, HistoryRow]] = defaultdict(dict)
        """The rows as nodes wrote them. Their own copies may later be truncated or corrupted."""

        self._lagging: set[DocumentId] = set()
        self._gated: dict[DocumentId, None] = {}
        """The documents with an ask whose recipient a remote policy may yet admit."""
        self._admitted: dict[tuple[DocumentId, Principal], set[str]] = {}
        """The asks that a principal could answer when the gate last had its verdicts."""
        self._reading: set[tuple[DocumentId, str]] = set()

    # -- states ------------------------------------------------------------------------------------------------------

    def before_command(self, node: SimulatedNode, replica: ShardReplica, command: LogCommand) -> str:
        """Observe the result of the previous command. Returns the log line for this one, if it needs any."""
        self.observe()
        live = replica.cache.peek(command.space, command.key)
        if live is None:
            return ""
        self._running = (node, replica, live)
        return self._subject.announce(live, command.kind, command.principal, command.payload)

    def observe(self) -> None:
        """Observe the result of the latest command, unless that is done."""
        if self._running is None:
            return
        _, replica, before = self._running
        self._running = None
        live = replica.cache.peek(*before.id) or before  # a split may have moved it out of the cache

        if live.id not in self.deadlines or self.deadlines[live.id][0] < live.position:
            self.deadlines[live.id] = (live.position, math.inf if live.due_ms is None else live.due_ms)
        if self._subject.observe(live):
            self._on_change()
            self._workers.look(live.id, partial(self.open_asks, live))

    def node_stopped(self, node: SimulatedNode) -> None:
        """Forget a command that a crash may have interrupted. It has had no effect, and another replica will run it."""
        if self._running is not None and self._running[0] is node:
            self._running = None

    def newest(self, document: DocumentId) -> LiveDocument | None:
        """Return a document at the most advanced replica, or None if no node has it. Only a leader's copy has verdicts."""
        found: list[tuple[LiveDocument, bool]] = []
        for node in self._world.running():
            replica = node.core.replicas.get(node.core.routing.shard_of(*document))
            if replica is not None:
                with suppress(DocumentNotReady, StorageDamaged):  # other replicas have an intact copy
                    found.append((replica.cache.get(*document), replica.serves))
        if not found:
            return None
        live, _ = max(found, key=lambda each: (each[0].position, each[1]))
        return live

    # -- links and verdicts, which a leader obtains only for documents in use -----------------------------------------

    def open_asks(self, live: LiveDocument, who: Principal) -> list[OpenAsk]:
        """Return a document's open asks to a principal.

        A gate must not run without its verdicts. Until the leader has them, it admits the principal to no further ask.
        """
        instance = live.instance
        if instance is None or instance.pending is None or instance.remote_policies is None:
            return live.open_asks(who)
        pending = instance.pending
        policies = instance.remote_policies
        asks = pending.open_asks(who)
        gated = {ask.id for ask in asks if pending.is_gated(ask.id)}
        if not gated:
            return asks

        if policies.verdicts_of(who).keys() >= set(policies.sources(policies.uses.gate)):
            self._admitted[live.id, who] = {ask.id for ask in live.open_asks(who)}
        else:
            self._read(live.id, str(who))
        withheld = gated - self._admitted.get((live.id, who), set())
        if withheld:
            self._gated[live.id] = None
        return [ask for ask in asks if ask.id not in withheld]

    def follow_up(self) -> None:
        """Read the documents whose links have lagged since the last call, and offer asks that were gated to the workers."""
        lagging = self._subject.lagging()
        for document in lagging:
            if document in self._lagging:
                self._read(document, OPERATOR)
        self._lagging = set(lagging)

        for document in list(self._gated):
            live = self.newest(document)
            if live is not None and live.position == self._subject.positions[document]:
                del self._gated[document]
                self._workers.look(document, partial(self.open_asks, live))

    def _read(self, document: DocumentId, who: str) -> None:
        reader = (document, who)
        if reader not in self._reading:
            self._reading.add(reader)
            source = self._world.streams.named(f"authored/read/{document}/{who}")
            operation = Operation(0, Kind.READ, *document, who)
            call = UnaryCall(self._world, source, operation, lambda reply: self._reading.discard(reader))
            self._world.after(0.0, "call", call.start)

    # -- histories ---------------------------------------------------------------------------------------------------

    def wrote(self, batch: Batch) -> None:
        """Keep the history rows of covered documents."""
        for family, key, value, _ in batch.operations:
            if family is not Family.HISTORY or not value:  # the copy of a corrupt row is empty
                continue
            document = keys.history_document_of(key[_SHARD_BYTES:])
            position = keys.history_position(key)
            if self._subject.covers(document) and position not in self._histories[document]:
                self._histories[document][position] = decode_row(keys.unseal(family, key, value)[keys.HISTORY_COUNT_BYTES :])
                self.rows += 1

    def effects_of(self, document: DocumentId) -> Iterator[Effect | None]:
        """See `chaos.authored.subject.EffectsOf`."""
        for _, row in sorted(self._histories[document].items()):
            for command, code in zip(row.commands, row.codes, strict=True):
                yield effect_of(command.kind, code, command.principal, command.channel, command.payload)
