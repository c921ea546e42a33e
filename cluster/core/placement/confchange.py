"""Configuration changes, moves and leadership transfers at a shard's leader, for operators and for the placement controller.

Each call takes one step at once, or raises an error and changes nothing.

Invariant: a change is a compare-and-set on the index of the newest configuration, so concurrent changes do not undo each other.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection

from cluster.core.context import CoreContext
from cluster.errors import (
    ChangePending,
    InvalidRequest,
    LearnerBehind,
    NotLeader,
    StaleConfiguration,
    StaleRoute,
    Transferring,
    Unavailable,
)
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.placement.move import Action, ConfigurationStatus, Member, Step, next_step
from cluster.raft.configuration import highest_of
from cluster.raft.events import ChangeConfiguration, Event, Transfer
from cluster.raft.messages import Places
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.replica import ShardReplica
from cluster.shard.split import is_unconfirmed

REPLACING_MS = 1_000.0
"""A node reports its lost replicas with every heartbeat. After this time without a report, the replica counts as replaced."""

BY_HAND_MS = 10_000.0
"""The placement controller leaves a shard alone for this time after each step of an operator."""

DONE_BY_HAND_MS = 2_000.0
"""The same after a step that found the move done. The operator's command repeats it until the shard map is up to date."""


def status_of(replica: ShardReplica) -> ConfigurationStatus:
    """The newest configuration that this replica knows. If it leads, also how far each member is behind."""
    raft = replica.raft
    now, matches, last = raft.configuration, raft.progress, raft.last_index
    members = []
    for member, node in now.places:
        match = matches.get(member, LogIndex(0))
        members.append(Member(member, node, match, last - match if replica.leads else 0))
    index = raft.configured_index
    return ConfigurationStatus(
        shard=replica.id,
        index=index,
        committed=raft.committed_configured_index == index,
        voters=now.voters,
        learners=now.learners,
        outgoing=now.outgoing,
        highest=highest_of(now),
        members=tuple(members),
        leader=replica.node if replica.leads else replica.leader_node,
        leads=replica.leads,
        last_index=last,
        transferring_to=raft.transferring_to,
    )


class ConfigurationChanges:
    """Configuration changes and leadership transfers of the shards that this node leads."""

    def __init__(self, context: CoreContext) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._replicas = context.replicas
        self._router = context.router
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._contain = context.contain
        self.has_files: Callable[[ShardReplica, NodeId, float], bool] = lambda replica, node, now_ms: True
        """Whether a node has the large files of a shard. The pump sets it to `FileCatchUpTracker.has_all`."""
        self._replacing: dict[ShardId, dict[NodeId, float]] = {}
        """By shard: when each node last reported that it lost its replica. After the loss of a store, that is thousands."""
        self._by_hand: dict[ShardId, float] = {}
        """Until when the placement controller leaves each shard to an operator."""

    def status(self, shard: ShardId) -> ConfigurationStatus | None:
        """The newest configuration that this node's replica of a shard knows, committed or not; None if it has no replica."""
        replica = self._replicas.get(shard)
        return status_of(replica) if replica is not None else None

    def held(self, shard: ShardId, now_ms: float) -> str:
        """Why the placement controller must not change a shard now; empty if it may."""
        if now_ms <= self._by_hand.get(shard, -math.inf):
            return "somebody changes it by hand"
        self._by_hand.pop(shard, None)
        for node in self._replacing.get(shard, ()):
            if self._is_replaced(shard, node, now_ms):
                return f"{node} gets a replica in place of one that it lost"
        self._replacing.pop(shard, None)
        return ""

    def change(
        self,
        shard: ShardId,
        expected_index: LogIndex,
        voters: tuple[ReplicaId, ...],
        learners: tuple[ReplicaId, ...],
        places: Places,
        now_ms: float,
    ) -> None:
        """Append a shard's next configuration at its leader, if entry `expected_index` made the newest one. `places` says where
        new replicas run. The entry may still be rolled back if leadership is lost: see `status`.

        Raises NotLeader, StaleRoute, StaleConfiguration, ChangePending, LearnerBehind, Transferring or InvalidRequest; nothing
        changed then.
        """
        replica = self._leading(shard)
        self._by_hand[shard] = now_ms + BY_HAND_MS
        self._change(replica, expected_index, ChangeConfiguration(voters, learners, places), now_ms)

    def transfer(self, shard: ShardId, to: NodeId, now_ms: float) -> None:
        """Begin to transfer the leadership of a shard to the voter at `to`. The transfer ends by itself after an election
        timeout. It leaves nothing half done, so the placement controller may change the shard right after it.

        Raises NotLeader, StaleRoute, InvalidRequest, Unavailable if `to` is out of reach, or Transferring when a transfer to
        another voter is in progress.
        """
        self._transfer(self._leading(shard), to, now_ms)

    def move_step(
        self,
        shard: ShardId,
        leaving: NodeId | None,
        joining: NodeId | None,
        now_ms: float,
        avoided: Collection[NodeId] = (),
    ) -> Step:
        """Do the next step of moving a replica from `leaving` to `joining`, and say what it was. To be called at the leader
        until it says DONE; any leader can go on from where the move stands. avoided: see `next_step`.

        Raises NotLeader, StaleRoute or InvalidRequest; nothing changed then.
        """
        self._by_hand[self._leading(shard).id] = now_ms + BY_HAND_MS
        step = self._move(shard, leaving, joining, now_ms, hands_over=True, avoided=avoided)
        if step.action is Action.DONE:
            self._by_hand[shard] = now_ms + DONE_BY_HAND_MS
        return step

    def ordered_transfer(self, shard: ShardId, to: NodeId, lag_max: int, now_ms: float) -> None:
        """Transfer leadership as the placement controller orders, but not to a voter that lacks more than `lag_max` entries."""
        replica = self._leading(shard)
        status = status_of(replica)
        member = status.on(to)
        if member is None or member.replica not in status.voters or member.lag > lag_max or status.transferring_to is not None:
            return
        self._transfer(replica, to, now_ms)

    def ordered_move(
        self, shard: ShardId, leaving: NodeId | None, joining: NodeId | None, decided_for: LogIndex | None, now_ms: float
    ) -> Step:
        """Take the next step of a move that the placement controller orders. It orders leadership transfers separately.

        decided_for: the entry of the configuration that the order was made for; None if the order holds for any. For example, a
        learner that was not needed then may be a voter now. Raises like `move_step`, and StaleConfiguration.
        """
        index = self._leading(shard).raft.configured_index
        if decided_for not in (None, index):
            raise StaleConfiguration(f"the newest configuration is that of entry {index}, not {decided_for}", index=index)
        return self._move(shard, leaving, joining, now_ms, hands_over=False)

    def _move(
        self,
        shard: ShardId,
        leaving: NodeId | None,
        joining: NodeId | None,
        now_ms: float,
        *,
        hands_over: bool,
        avoided: Collection[NodeId] = (),
    ) -> Step:
        replica = self._leading(shard)
        self._check_nodes({joining} if joining is not None else set())
        if joining is not None and self._is_replaced(shard, joining, now_ms):
            # If a move used the replacement as its new replica, the lost replica would not be replaced.
            return Step(Action.WAIT, f"{joining} gets a replica in place of one that it lost")
        status = status_of(replica)
        step = next_step(status, leaving, joining, avoided)
        new = status.on(joining)
        if new is not None and new.replica in status.learners and not self._vouched(replica, new.node):
            # A new leader may not have heard yet that the node lost a replica.
            return Step(Action.WAIT, f"{joining} has not said yet that it lost no replica")
        if new is not None and new.replica in status.learners and not self.has_files(replica, new.node, now_ms):
            return Step(Action.WAIT, f"{joining} still fetches the files that documents name")
        gives_up = leaving is not None and step.action in (Action.CHANGE, Action.TRANSFER) and not step.places
        if gives_up and self._waits_for_history(replica, status, leaving):
            return Step(Action.WAIT, f"history is still on its way at {self._node}")
        if gives_up and self._waits_for_split(replica):
            return Step(Action.WAIT, "the shard that was split off has not reported yet")
        try:
            if step.action is Action.CHANGE:
                goal = ChangeConfiguration(step.voters, step.learners, step.places)
                self._change(replica, status.index, goal, now_ms)
            elif step.action is Action.TRANSFER:
                assert step.to is not None, "a transfer goes somewhere"
                if not hands_over:
                    return Step(Action.WAIT, step.why)
                self._transfer(replica, step.to, now_ms)
        except (ChangePending, LearnerBehind, Transferring, Unavailable) as wait:
            return Step(Action.WAIT, wait.message)
        return step

    def _waits_for_history(self, replica: ShardReplica, status: ConfigurationStatus, leaving: NodeId | None) -> bool:
        """Whether a replica may not go yet. It is only removed by a leader that stays, so a history that this leader has, or
        has handed to a new shard, is not lost. One that is away gives no history, so it is replaced at once.
        """
        stored = replica.stored
        hands_over = stored.leaving is not None and stored.leaving.heir.shard != NO_HEIR and not replica.health.damaged
        if not (hands_over or stored.expects_history):
            return False
        away = leaving is not None and leaving != self._node and not self._liveness.acknowledges(leaving)
        return len(status.voters) == 1 or not away

    def _waits_for_split(self, replica: ShardReplica) -> bool:
        """Whether a replica may not go yet, because it may still have to create its replica of a new shard. Until then one node
        alone may have the documents that left. A split whose plan was lost in a recovery is not waited for: its report may
        never come.
        """
        decided = self._metadata.current.shard_map
        planned = decided is not None and any(split.shard == replica.id for split in decided.splits)
        return planned and is_unconfirmed(replica)

    def _vouched(self, replica: ShardReplica, node: NodeId) -> bool:
        """Whether a node has acknowledged this replica as leader. A node that lost its replica of the shard never does."""
        return self._liveness.acked_sent_ms(node, replica.id, replica.raft.term) > -math.inf

    def replaces(self, shard: ShardId, node: NodeId, now_ms: float) -> None:
        """A node reports that it lost its replica of a shard that is led here. It repeats this with every heartbeat."""
        self._replacing.setdefault(shard, {})[node] = now_ms

    def _is_replaced(self, shard: ShardId, node: NodeId, now_ms: float) -> bool:
        """Whether a replica that a node lost is being replaced there."""
        told_ms = self._replacing.get(shard, {}).get(node, -math.inf)
        return now_ms - told_ms <= REPLACING_MS

    def take_step(self, replica: ShardReplica, status: ConfigurationStatus, step: Step, now_ms: float) -> None:
        """Append the configuration of a step that was computed from `status`. Raises like `change`."""
        self._change(replica, status.index, ChangeConfiguration(step.voters, step.learners, step.places), now_ms)

    def _leading(self, shard: ShardId) -> ShardReplica:
        replica = self._replicas.get(shard)
        if replica is None:
            leader = self._router.hinted(shard) or ""
            raise StaleRoute(f"node {self._node} has no replica of shard {shard}", leader=leader)
        if not replica.leads:
            leader = replica.leader_node or ""
            raise NotLeader(f"node {self._node} does not lead shard {shard}", leader=leader, shard=shard)
        return replica

    def _check_nodes(self, nodes: set[NodeId]) -> None:
        for node in sorted(nodes - {self._node, *self._peers}):
            raise InvalidRequest(f"this cluster has no node {node}")

    def _change(self, replica: ShardReplica, expected_index: LogIndex, goal: ChangeConfiguration, now_ms: float) -> None:
        self._check_nodes({node for _, node in goal.places})
        index = replica.raft.configured_index
        if index != expected_index:
            raise StaleConfiguration(f"the newest configuration is that of entry {index}, not {expected_index}", index=index)
        self._handle(replica, goal, now_ms)

    def _transfer(self, replica: ShardReplica, to: NodeId, now_ms: float) -> None:
        successor = replica.members.replica_on(to)
        if successor is None:
            raise InvalidRequest(f"{to} holds no replica of shard {replica.id}")
        if to != self._node and to not in self._connected:  # else the shard takes no writes until the attempt is given up
            raise Unavailable(f"{to} is out of reach of {self._node}, which leads shard {replica.id}")
        self._handle(replica, Transfer(successor), now_ms)

    def _handle(self, replica: ShardReplica, event: Event, now_ms: float) -> None:
        """Pass an event to the replica, and make the next turn step it. Even a refused event may have woken it."""
        self._turn.complete = len(self._turn.batch.operations)
        try:
            refusal = replica.handle(event, now_ms, self._turn).refusal
        except InvalidRequest:
            raise
        except Exception as error:
            self._contain(replica, error)
            refusal = Unavailable(f"shard {replica.id} has halted on {self._node}")
        self._schedule.ready[replica.id] = None
        self._replica_changed(replica, now_ms)
        if refusal is not None:
            raise refusal
