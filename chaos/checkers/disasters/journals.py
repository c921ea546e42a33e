"""Checks the workload's journal documents, to which each command appends a line of text.

Every state that is served must have existed, a position must identify only one state, and only announced losses may occur.

Each line is unique to one execution of one log entry, so its predecessor never changes. A state that mixes two timelines, or
contains a command twice, gives some line a second predecessor.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT, SPACE, number_of
from cluster.documents.execution.unattended import UNKNOWN
from cluster.foundation.session.operations import Reply
from cluster.ids import LogIndex, NodeId, Principal, ShardId
from cluster.shard.map.hashing import Interval, key_hash
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.epochs import EPOCHS_SKIPPED

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode

LogPosition = tuple[int, int]
"""A timeline of a shard, and an index in its log."""
_VIEWER = Principal.parse(CLIENT)


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """A command that was acknowledged to its client.

    line: the text that the command appended to its journal document.
    logged: the timeline and index of its log entry.
    term: the Raft term of that entry.
    wall_ms: the Unix time of the acknowledgement, or the shard's time when the command ran if that was later.
    """

    line: str
    epoch: int
    logged: LogPosition
    term: int
    at_ms: float
    wall_ms: int

    @property
    def number(self) -> int:
        """The number that the client assigned to the command."""
        return int(self.line.split()[1])


@dataclass(frozen=True, slots=True)
class Consent:
    """The operator's consent to lose the log entries of a hash range after `kept`. It covers only entries that existed at
    `at_ms`.

    term: the consent covers only entries with a higher term.
    wall_ms: the Unix time of the consent on the slowest clock.
    after_ms: the consent covers only commands after this Unix time.
    """

    interval: Interval
    kept: LogPosition
    at_ms: float
    term: int
    wall_ms: int
    after_ms: int


class Journals(Checker):
    """A checker that verifies the journal documents on every replica, and detects unannounced loss of acknowledged writes."""

    world: DisasterWorld

    def __init__(self, world: DisasterWorld) -> None:
        super().__init__(world)
        self._looked_at: dict[tuple[NodeId, ShardId], tuple[int, int]] = {}
        self._checked: set[tuple[str, int, int, bytes]] = set()
        self._predecessors: dict[str, str] = {}
        self._meanings: dict[tuple[str, int, int], str] = {}
        self._entries: dict[int, tuple[int, int, int]] = {}
        """The index and term of the entry in which each command last ran, and the shard's time then, by its number."""
        self._began_ms: dict[int, float] = {}
        """When each command first ran, by its number."""
        self.commands: dict[str, list[Acknowledged]] = {}
        """The acknowledged commands, by key."""
        self._aborted: set[str] = set()
        self.consents: list[Consent] = []
        self._excused_ms = -math.inf
        self.preserved_ms: dict[str, float] = {}
        """For each key, the time up to which acknowledged commands have a surviving copy. No consent covers their loss."""
        self._last_read: dict[str, list[str]] = {}
        self._unknown: set[int] = set()
        """The payments that their senders have kept for an operator, because their outcomes are unknown."""

    # -- replicas ----------------------------------------------------------------------------------------------------

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if number := number_of(command):
            replica = node.core.replicas[ShardId(shard)]
            self._entries[number] = index, replica.raft.term_of(LogIndex(index)), replica.time_ms
            self._began_ms.setdefault(number, self.world.now_ms)

    def applied(self, node: SimulatedNode) -> None:
        """Check a node's new states. Any replica may answer a non-linearizable read, so every state counts as served."""
        for shard, replica in node.core.replicas.items():
            progress = node.lives, replica.applied
            if self._looked_at.get((node.name, shard)) != progress and replica.health.may_read and replica.is_member:
                self._looked_at[node.name, shard] = progress
                for live in replica.cache.living():
                    if live.id.space == SPACE:
                        self._look_at(node, live)

    def _look_at(self, node: SimulatedNode, live: LiveDocument) -> None:
        key = live.id.key
        if live.instance is None or (key, live.epoch, live.index, live.chain) in self._checked:
            return
        self._checked.add((key, live.epoch, live.index, live.chain))
        unknown = [each.call for each in live.failed.kept if each.call.kind == UNKNOWN]
        self._unknown.update(msgspec.json.decode(call.arguments)["number"] for call in unknown)
        lines = msgspec.json.decode(live.instance.view(_VIEWER))["lines"]
        # An abort removes a runaway command from the middle of a history, but the later commands still run.
        runaways = {f"halt {number}" for number in self.world.runaways}
        lasting = [line for line in lines if line.rpartition(" ")[0] not in runaways] if runaways else lines
        for before, line in zip(("nothing", *lasting), lasting, strict=False):
            known = self._predecessors.setdefault(line, before)
            if known != before:
                raise Violation("states", f"{key} on {node.name} has '{line}' after '{before}', but it ran after '{known}'")
        last = f"{lines[-1]} in line {len(lines)}" if lines else "nothing"
        meaning = self._meanings.setdefault((key, live.epoch, live.index), last)
        if meaning != last:
            position = f"{live.epoch}.{live.index}"
            raise Violation("meanings", f"{key} at {position} ended with '{meaning}', and on {node.name} ends with '{last}'")

    # -- clients and the operator ------------------------------------------------------------------------------------

    def acknowledged(self, key: str, number: int, reply: Reply) -> None:
        """Record that a client received the acknowledgement of a command."""
        index, term, time_ms = self._entries[number]
        logged = reply.epoch // EPOCHS_SKIPPED, index
        wall_ms = max(time_ms, self.world.true_wall_ms)
        command = Acknowledged(msgspec.json.decode(reply.payload), reply.epoch, logged, term, self.world.now_ms, wall_ms)
        self.commands.setdefault(key, []).append(command)

    def aborted(self, number: int) -> None:
        """Record that a client was notified that a command was aborted."""
        self._aborted.add(f"halt {number}")

    def agreed(self, interval: Interval, kept: LogPosition, term: int = 0, after_ms: int = 0) -> None:
        """Record the operator's consent to lose a range's entries that follow `kept`; see `Consent`."""
        wall_ms = min(self.world.true_wall_ms, *[node.wall_ms for node in self.world.nodes.values()])
        self.consents.append(Consent(interval, kept, self.world.now_ms, term, wall_ms, after_ms))

    def excuse_payments(self) -> None:
        """Record a warning to the operator that shards may disagree about the messages that documents have exchanged so far."""
        self._excused_ms = self.world.now_ms

    def read(self, key: str, reply: Reply, began_ms: float) -> None:
        """Check that a linearizable read includes every command that was acknowledged before the read began."""
        lines = self._last_read[key] = msgspec.json.decode(reply.payload)["lines"]
        present = set(lines)
        if self._aborted and not self.consents and (ran := self._aborted & {line.rpartition(" ")[0] for line in lines}):
            raise Violation("states", f"{key} has '{min(ran)}', although its client was notified that it was aborted")
        for command in self.commands.get(key, ()):
            if command.line in present or command.at_ms >= began_ms:
                continue
            what = (
                f"{key} at {reply.epoch}.{reply.index} is missing '{command.line}', "
                f"which was acknowledged in epoch {command.epoch}"
            )
            if reply.epoch <= command.epoch:
                raise Violation("losses", what)
            if command.at_ms <= self.preserved_ms.get(key, -math.inf):
                raise Violation("losses", f"{what}, although a copy of it survived")
            if not self.is_given_up(key, command):
                raise Violation("losses", f"{what}; the operator was not warned that entry {command.logged} would be lost")

    def is_given_up(self, key: str, command: Acknowledged, by_ms: float = math.inf) -> bool:
        """Return whether the operator had agreed to lose a command by the Unix time `by_ms`."""
        return any(self._covers(consent, key, command) for consent in self.consents if consent.wall_ms <= by_ms)

    def _covers(self, consent: Consent, key: str, command: Acknowledged) -> bool:
        start, end = consent.interval
        existed = self._began_ms[command.number] <= consent.at_ms
        is_later = command.logged > consent.kept and command.term > consent.term and command.wall_ms > consent.after_ms
        return start <= key_hash(SPACE, key) < end and is_later and existed

    def unsettled(self) -> Violation | None:
        """Return a violation if the last reads show a payment that did not arrive exactly once. It may still be in flight."""
        lines = [line.split() for each in self._last_read.values() for line in each]
        counts = Counter((kind, int(number)) for kind, number, _ in lines)
        frozen = self.world.freezes_documents
        for number in sorted({number for kind, number in counts if kind in ("paid", "received")}):
            paid, received, settled, refunded = (counts[kind, number] for kind in ("paid", "received", "settled", "refunded"))
            concluded = paid == 1 and received == settled and settled + refunded == 1
            # A document that is frozen after an isolation neither receives nor settles payments.
            waits = (frozen or number in self._unknown) and paid == 1 and received <= 1 and not settled + refunded
            if not (concluded or waits or self._began_ms[number] <= self._excused_ms):
                counted = f"paid {paid}, received {received}, settled {settled}, refunded {refunded}"
                return Violation("states", f"payment {number} is lost or duplicated: {counted}")
        return None
