"""The only reasons for which a deletion may leave too few copies of a command (`chaos.checkers.deletions`)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from chaos.checkers.disk_contents import AppliedCommands, Command, Run
from cluster.ids import SYSTEM_SHARD, SYSTEM_SPACE, DocumentId, NodeId
from cluster.node.core.replicas import custody
from cluster.shard.apply.thaws import order_of, record_of
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.copies import Label
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.model.entries import CommandKind, Entry, ExtendedEntry
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.recovery.plan import ShardRecovery

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

ANSWER_MS = 3_000.0
"""How long a node still counts after it has stopped, because a deletion may rely on its last response."""
CLOCK_DRIFT_MS = 20
"""A node extrapolates the wall clock from its monotonic clock, which may run 5% fast."""


@dataclass(frozen=True, slots=True)
class _Decision:
    """An operator's decision about the retired copies with these labels, which applies until a time."""

    node: NodeId
    labels: Sequence[Label]
    until_ms: float

    def concerns(self, node: NodeId, document: DocumentId, now_ms: float) -> bool:
        return node == self.node and now_ms <= self.until_ms and any(_is_within(document, each) for each in self.labels)


class AuthorizedDeletions:
    """The deletions that a logged command, a setting or the operator has asked for."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._erased: dict[DocumentId, int] = {}
        """The index of the latest entry that erases or purges each document."""
        self._offloaded: dict[DocumentId, int] = {}
        self._thawed: dict[DocumentId, list[tuple[int, DocumentCheckpoint]]] = defaultdict(list)
        """The index of each thaw, and the state that it selects."""
        self._isolated: dict[DocumentId, list[range]] = defaultdict(list)
        """The entries from each isolated command to its isolation, which run again."""
        self._orders: list[tuple[float, ShardRecovery]] = []
        self._given_up: list[_Decision] = []
        self._kept: list[_Decision] = []

    def logged(self, index: int, entry: Entry) -> None:
        """Record the erasures, purges, offloads, thaws and isolations in a log entry."""
        by_kind: dict[int, dict[DocumentId, int]] = {
            CommandKind.ERASE: self._erased,
            CommandKind.PURGE: self._erased,
            CommandKind.SHELVE: self._offloaded,
        }
        for each in entry.commands:
            if (latest := by_kind.get(each.kind)) is not None:
                document = DocumentId(each.space, each.key)
                latest[document] = max(index, latest.get(document, 0))
            elif each.kind == CommandKind.THAW:
                self._thawed[DocumentId(each.space, each.key)].append((index, record_of(order_of(each.payload))))
        for isolation in entry.isolations if isinstance(entry, ExtendedEntry) else ():
            self._isolated[DocumentId(isolation.space, isolation.key)].append(range(isolation.index, index + 1))

    def confirmed(self, order: ShardRecovery) -> None:
        """Record that the operator has confirmed the plan for a shard."""
        self._orders.append((self._world.now_ms, order))

    def given_up(self, node: NodeId, labels: Sequence[Label]) -> None:
        """Record that the operator has given up retired copies, which the node's next turn destroys."""
        self._given_up.append(_Decision(node, labels, self._world.now_ms + ANSWER_MS))

    def kept(self, node: NodeId, labels: Sequence[Label], for_ms: float) -> None:
        """Record that the operator has postponed the expiry of retired copies."""
        self._kept.append(_Decision(node, labels, self._world.now_ms + for_ms - ANSWER_MS))

    def is_erased(self, document: DocumentId, command: Command) -> bool:
        """Whether a later entry erases a command, or makes it run again."""
        is_isolated = any(command.log_index in each for each in self._isolated.get(document, ()))
        return is_isolated or command.log_index < self._erased.get(document, 0)

    def overruled(self, document: DocumentId, commands: set[Command], applied: AppliedCommands) -> set[Command]:
        """Return the commands that a later thaw gives up, because the state that it selects does not include them."""
        found: set[Command] = set()
        for index, selected in self._thawed.get(document, ()):
            found |= {each for each in commands.difference(applied.leading_to(selected)) if each.log_index < index}
        return found

    def is_old(self, document: DocumentId, command: Command, run: Run) -> bool:
        """Whether a command's history is in cold storage, or past its retention by true time or by any node's clock."""
        world = self._world
        if command.log_index <= self._offloaded.get(document, 0):
            return True
        if world.now_ms - run.at_ms >= world.scenario.history_ms:
            return True
        newest_ms = max(world.injector.jumped_from_ms, *(each.wall_ms for each in world.nodes.values()))
        return command.time_ms <= newest_ms + CLOCK_DRIFT_MS - world.scenario.history_ms

    def is_planned(self, node: NodeId, document: DocumentId, command: Command, run: Run) -> bool:
        """Whether a confirmed plan names this loss on its source. Every other node must retire its data."""
        for at_ms, order in self._orders:
            if order.source == node and run.at_ms <= at_ms and _is_within(document, order):
                kept = (order.from_timeline, order.commit_index) if order.keeps_unconfirmed else order.kept
                if (run.epoch // EPOCHS_SKIPPED, command.log_index) > kept:
                    return True
        return False

    def is_given_up(self, node: NodeId, document: DocumentId) -> bool:
        """Whether the operator has just given up a node's retired copies of a document."""
        return any(each.concerns(node, document, self._world.now_ms) for each in self._given_up)

    def has_expired(self, node: NodeId, document: DocumentId, run: Run, nodes: Sequence[SimulatedNode]) -> bool:
        """Whether a command is old enough for its retired copy to expire, and `nodes` have enough replicas of its document."""
        now_ms = self._world.now_ms
        if now_ms - run.at_ms < custody.KEPT_MS or any(each.concerns(node, document, now_ms) for each in self._kept):
            return False
        replicas = [each for node in nodes for each in node.core.replicas.values() if each.cache.owns(*document)]
        owners = {each.node for each in replicas if (each.id == SYSTEM_SHARD) == (document.space == SYSTEM_SPACE)}
        return len(owners) >= self._world.replication_factor


def _is_within(document: DocumentId, hashes: Label | ShardRecovery) -> bool:
    return not hashes.end if document.space == SYSTEM_SPACE else hashes.start <= key_hash(*document) < hashes.end
