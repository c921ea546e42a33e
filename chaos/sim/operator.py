"""An operator that moves replicas and transfers leadership during faults, using the steps of `moot shard move`.

The scenario specifies times and indexes. The indexes are resolved to nodes only when a task begins, because the cluster may
have changed by then.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.errors import InvalidRequest, RejectedError, RetryableError
from cluster.ids import NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.shard.placement.move import Action, Step, next_step

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

STEP_MS = 40.0
"""Time between two steps of a move."""
BLUNT = 0.5
"""Share of seeds in which a move demotes the current leader without transferring leadership first."""
PATIENCE_MS = 4_000.0
"""How long the operator waits for a leader that can transfer its leadership."""


@dataclass(frozen=True, slots=True)
class OperatorTask:
    """A scheduled task for the simulated operator: a replica move or a leadership transfer.

    leaving: selects the node that gives up its replica. It is an index into the shard's members, and wraps around.
    joining: selects the node that receives the replica. It is an index into the nodes that are not members, and wraps around.
    handover: whether to transfer leadership to the member with index `joining` instead of moving a replica.
    """

    at_ms: float
    shard: int
    leaving: int
    joining: int
    handover: bool

    def __str__(self) -> str:
        what = "handover" if self.handover else "move"
        return f"{self.at_ms:7.0f} {what} shard={self.shard} leaving={self.leaving} joining={self.joining}"


@dataclass(slots=True)
class _Move:
    """A replica move in progress, with its latest status (`why`).

    leaving: None if the move only adds a replica.
    needs: the nodes whose loss ends the move.
    """

    shard: ShardId
    leaving: NodeId | None
    joining: NodeId
    needs: tuple[NodeId, ...]
    why: str = "not begun"


class Operator:
    """A simulated operator that moves replicas and transfers leadership. Moves of the same shard run sequentially."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._waiting: list[OperatorTask] = []
        self._moves: dict[ShardId, _Move] = {}
        self._blunt = world.streams.named("operator/blunt").random() < BLUNT

    def begin(self, errand: OperatorTask) -> None:
        """Start a task, or queue it behind the shard's current move."""
        if errand.handover:
            self._hand_over(errand, self._world.now_ms + PATIENCE_MS)
        elif errand.shard in self._moves:
            self._waiting.append(errand)
        else:
            self._begin(errand)

    def replace_lost(self, shard: ShardId, lost: NodeId | None, joining: NodeId) -> None:
        """Start moving the replica of a node that is gone. lost: None if the shard has already removed that replica."""
        self._start(_Move(shard, lost, joining, needs=(joining,)))

    def voters(self, shard: ShardId) -> list[NodeId]:
        """The nodes from which `OperatorTask.leaving` selects."""
        newest = self._world.consensus.configurations.newest(shard)
        return sorted(node for replica, node in newest.places if replica in newest.voters)

    def _begin(self, errand: OperatorTask) -> None:
        shard = ShardId(errand.shard)
        members = self.voters(shard)
        others = [name for name in self._world.names if name not in members]
        if not others:
            return
        leaving = members[errand.leaving % len(members)]
        joining = others[errand.joining % len(others)]
        self._start(_Move(shard, leaving, joining, needs=(leaving, joining)))

    def _start(self, move: _Move) -> None:
        assert move.shard not in self._moves, "moves of the same shard run sequentially"
        self._moves[move.shard] = move
        self._world.note("moves", f"shard {move.shard}", f"from {move.leaving} to {move.joining}")
        self._step(move)

    def _leader(self, shard: ShardId) -> SimulatedNode | None:
        return next(
            (
                node
                for node in self._world.nodes.values()
                if node.answers and shard in node.core.replicas and node.core.replicas[shard].leads
            ),
            None,
        )

    def _step(self, move: _Move) -> None:
        if self._moves.get(move.shard) is not move:
            return
        leader = self._leader(move.shard)
        if leader is not None:
            leader.ask(lambda core, now_ms: self._ask(move, core, now_ms))
        else:
            move.why = "nobody leads the shard"
        if self._moves.get(move.shard) is move:
            self._world.after(STEP_MS, "call", self._step, move)

    def _ask(self, move: _Move, core: NodeCore, now_ms: float) -> None:
        try:
            step = (
                _push(move, core, now_ms, self._world.scenario.limits.replication_factor)
                if self._blunt
                else core.replica_set.changes.move_step(move.shard, move.leaving, move.joining, now_ms)
            )
        except (RetryableError, RejectedError) as refusal:
            move.why = f"{refusal.reason}: {refusal.message}"
            if isinstance(refusal, InvalidRequest):
                self._world.note("moves", f"shard {move.shard}", f"overtaken: {refusal.message}")
                self._end(move)  # the cluster has already replaced a lost replica with one on `joining`
            return
        if step.why != move.why:
            self._world.note("moves", f"shard {move.shard}", f"{step.action.value}: {step.why}")
        move.why = step.why
        if step.action is Action.DONE:
            self._world.marks["moves_done"] += 1
            self._end(move)

    def _end(self, move: _Move) -> None:
        del self._moves[move.shard]
        for errand in self._waiting:
            if errand.shard == move.shard:
                self._waiting.remove(errand)
                self._begin(errand)
                return

    def _hand_over(self, errand: OperatorTask, until_ms: float) -> None:
        shard = ShardId(errand.shard)
        leader = self._leader(shard)
        if leader is not None:
            leader.ask(lambda core, now_ms: self._ask_for_handover(shard, errand.joining, core, now_ms))
        elif self._world.now_ms < until_ms:
            self._world.after(STEP_MS, "call", self._hand_over, errand, until_ms)

    def _ask_for_handover(self, shard: ShardId, to: int, core: NodeCore, now_ms: float) -> None:
        status = core.replica_set.changes.status(shard)
        if status is None:
            return
        others = [member.node for member in status.members if member.replica in status.voters and member.node != core.node]
        if not others:
            return
        successor = others[to % len(others)]
        try:
            core.replica_set.changes.transfer(shard, successor, now_ms)
        except (RetryableError, RejectedError) as refusal:
            self._world.note("hands", f"shard {shard}", f"{refusal.reason}: {refusal.message}")
        else:
            self._world.note("hands", f"shard {shard}", f"over to {successor}")

    def give_up(self) -> None:
        """Discard the queued tasks."""
        self._waiting.clear()

    def unfinished(self) -> list[str]:
        """Moves in progress that still have the nodes they need."""
        nodes = self._world.nodes
        for move in list(self._moves.values()):
            if any(nodes[name].gone for name in move.needs):
                del self._moves[move.shard]
        return [f"shard {move.shard} moves from {move.leaving} to {move.joining}: {move.why}" for move in self._moves.values()]


def _push(move: _Move, core: NodeCore, now_ms: float, whole: int) -> Step:
    """Take one step of a move, demoting a departing leader without a transfer. Raises like `move_step`.

    whole: the number of voters in a fully replicated shard. While a lost voter is being replaced, the learner on `joining` may
    be its replacement, which this move must not use, so the regular `move_step` decides.
    """
    status = core.replica_set.changes.status(move.shard)
    old, new = (status.on(move.leaving), status.on(move.joining)) if status is not None else (None, None)
    if (
        status is None
        or old is None
        or new is None
        or len(status.voters) < whole
        or next_step(status, move.leaving, move.joining).action is not Action.TRANSFER
    ):
        return core.replica_set.changes.move_step(move.shard, move.leaving, move.joining, now_ms)
    voters = {*status.voters, new.replica} - {old.replica}
    learners = {*status.learners, old.replica} - {new.replica}
    core.replica_set.changes.change(move.shard, status.index, tuple(sorted(voters)), tuple(sorted(learners)), (), now_ms)
    return Step(Action.CHANGE, "the leader loses its vote")
