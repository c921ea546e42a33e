"""Configuration changes, moves and leadership transfers on a shard's leader, for operators and the placement controller.

Each call either performs one step immediately, or raises an error and changes nothing.

Invariant: a change is a compare-and-set on the index of the latest configuration, so concurrent changes cannot undo each other.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from contextlib import suppress

from cluster.errors import (
    ChangePending,
    ClusterError,
    InvalidRequest,
    LearnerBehind,
    NotLeader,
    StaleConfiguration,
    StaleRoute,
    Transferring,
    Unavailable,
)
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.placement.index_builds import IndexBuilds
from cluster.raft.configuration import highest_of
from cluster.raft.events import ChangeConfiguration, Event, Transfer
from cluster.raft.messages import ReplicaNodes
from cluster.shard.messages.files import FilesReply
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.placement.move import Action, ConfigurationStatus, Member, Step, next_step
from cluster.shard.replica import ShardReplica
from cluster.shard.split import is_unconfirmed

REPLACING_MS = 1_000.0
"""A lost replica counts as replaced once its node, which reports it with every heartbeat, has not done so for this long."""

BY_HAND_MS = 10_000.0
"""How long the placement controller leaves a shard alone after each manual step."""

DONE_BY_HAND_MS = 2_000.0
"""The shorter period after a step that finds the move complete. The CLI repeats that step until the shard map is updated."""


def status_of(replica: ShardReplica) -> ConfigurationStatus:
    """Return the latest configuration that a replica knows. On a leader, it includes the lag of each member."""
    raft = replica.raft
    now = raft.configuration
    matches = raft.progress
    last = raft.last_index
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
    """Performs configuration changes, replica moves and leadership transfers on the shards that this node leads."""

    def __init__(self, context: CoreContext) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._replicas = context.replicas
        self._routing = context.routing
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._contain = context.contain

        self.builds = IndexBuilds(context)
        self.has_files: Callable[[ShardReplica, NodeId, float], bool] = lambda replica, node, now_ms: True
        """Returns whether a node has a shard's large files. The node core sets it to `FileCatchUpTracker.has_all`."""
        self.can_take_over: Callable[[ShardReplica, NodeId, float], bool] = lambda replica, node, now_ms: True
        """Returns whether a node's learner is able to lead. The node core sets it to `FileCatchUpTracker.can_take_over`."""

        self._replacing: dict[ShardId, dict[NodeId, float]] = {}
        """For each shard, when each node last reported a lost replica. A lost store can cause thousands of entries."""
        self._by_hand: dict[ShardId, float] = {}
        """For each shard under manual control, when the placement controller may change it again."""

    def status(self, shard: ShardId) -> ConfigurationStatus | None:
        """Return the latest configuration of the local replica, committed or not, or None if there is no local replica."""
        replica = self._replicas.get(shard)
        return status_of(replica) if replica is not None else None

    def hold_reason(self, shard: ShardId, now_ms: float) -> str:
        """Return the reason why the placement controller must not change a shard now, or an empty string."""
        if now_ms <= self._by_hand.get(shard, -math.inf):
            return "an operator is changing it manually"
        self._by_hand.pop(shard, None)
        for node in self._replacing.get(shard, ()):
            if self._is_replaced(shard, node, now_ms):
                return f"{node} is replacing a replica that it lost"
        self._replacing.pop(shard, None)
        return ""

    def change(
        self,
        shard: ShardId,
        expected_index: LogIndex,
        voters: tuple[ReplicaId, ...],
        learners: tuple[ReplicaId, ...],
        places: ReplicaNodes,
        now_ms: float,
    ) -> None:
        """Append a new configuration on a shard's leader, provided that the latest one is at `expected_index`.

        `places` gives the nodes of new replicas. The entry can still be rolled back if leadership is lost: see `status`.

        Raises NotLeader, StaleRoute, StaleConfiguration, ChangePending, LearnerBehind, Transferring or InvalidRequest, and then
        changes nothing.
        """
        replica = self._leading(shard)
        self._by_hand[shard] = now_ms + BY_HAND_MS
        self._change(replica, expected_index, ChangeConfiguration(voters, learners, places), now_ms)

    def transfer(self, shard: ShardId, to: NodeId, now_ms: float, *, is_urgent: bool = False) -> None:
        """Start transferring a shard's leadership to the voter on `to`.

        The attempt is abandoned after an election timeout. It leaves no intermediate state, so the placement controller may
        change the shard immediately afterwards.

        Raises NotLeader, StaleRoute, InvalidRequest, Unavailable if `to` is unreachable, or Transferring if a transfer to
        another voter is in progress. Unless the transfer is urgent, a voter that is building an index is unavailable too.
        """
        self._transfer(self._leading(shard), to, now_ms, is_urgent=is_urgent)

    def offer_successor(self, node: NodeId, reply: FilesReply, now_ms: float) -> None:
        """Transfer leadership to a node that has the indexes which the local leader is still building."""
        if self.builds.note_reply(node, reply, now_ms):
            with suppress(ClusterError):  # another voter has replied first
                self.transfer(reply.shard, node, now_ms)

    def move_step(
        self,
        shard: ShardId,
        leaving: NodeId | None,
        joining: NodeId | None,
        now_ms: float,
        avoided: Collection[NodeId] = (),
    ) -> Step:
        """Perform and return the next step of moving a replica from `leaving` to `joining`.

        Call this on the leader until it returns DONE. Any leader can continue a move. For `avoided`, see `next_step`.

        Raises NotLeader, StaleRoute or InvalidRequest, and then changes nothing.
        """
        self._by_hand[self._leading(shard).id] = now_ms + BY_HAND_MS
        step = self._move(shard, leaving, joining, now_ms, hands_over=True, avoided=avoided)
        if step.action is Action.DONE:
            self._by_hand[shard] = now_ms + DONE_BY_HAND_MS
        return step

    def ordered_transfer(self, shard: ShardId, to: NodeId, lag_max: int, now_ms: float) -> None:
        """Transfer leadership for the placement controller, unless the target lags by more than `lag_max` entries."""
        replica = self._leading(shard)
        status = status_of(replica)
        member = status.on(to)
        if member is None or member.replica not in status.voters or member.lag > lag_max or status.transferring_to is not None:
            return
        self._transfer(replica, to, now_ms)

    def ordered_move(
        self, shard: ShardId, leaving: NodeId | None, joining: NodeId | None, decided_for: LogIndex | None, now_ms: float
    ) -> Step:
        """Perform the next step of a move for the placement controller, which orders leadership transfers separately.

        decided_for: the index of the configuration on which the order is based, or None if it is valid for any. For example, a
        learner that was superfluous then may be a voter now.

        Raises StaleConfiguration, or any error of `move_step`.
        """
        index = self._leading(shard).raft.configured_index
        if decided_for not in (None, index):
            raise StaleConfiguration(f"the latest configuration is at index {index}, not {decided_for}", index=index)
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
            # If a move took the replacement as its new replica, the lost replica would not be replaced.
            return Step(Action.WAIT, f"{joining} is replacing a replica that it lost")
        status = status_of(replica)
        unreachable = [member.node for member in status.members if not self._reaches(member.node)]
        step = next_step(status, leaving, joining, {*avoided, *self.builds.builders(shard, now_ms)}, unreachable)
        new = status.on(joining)
        if new is not None and new.replica in status.learners and not self._has_acknowledged(replica, new.node):
            # A new leader may not know yet that the node has lost a replica.
            return Step(Action.WAIT, f"{joining} has not yet confirmed that its replica is intact")
        if new is not None and new.replica in status.learners and not self.has_files(replica, new.node, now_ms):
            return Step(Action.WAIT, f"{joining} is still fetching the shard's large files")
        gives_up = leaving is not None and step.action in (Action.CHANGE, Action.TRANSFER) and not step.places
        if gives_up and self._waits_for_history(replica, status, leaving):
            return Step(Action.WAIT, f"{self._node} is still transferring history")
        if gives_up and self._waits_for_split(replica):
            return Step(Action.WAIT, "the shard that was split off has not reported yet")
        needs_index = gives_up and replica.cache.indexer.has_indexes
        if needs_index and new and new.replica in status.learners and not self.can_take_over(replica, new.node, now_ms):
            if leaving not in unreachable:
                return Step(Action.WAIT, f"{joining} has not yet confirmed that it has built its indexes")
            # A repair restores fault tolerance, so it does not wait. The new voter may not have announced its build yet.
            self.builds.note_build(new.node, shard, now_ms)
        takes_only_vote = new is not None and step.voters == (new.replica,) != status.voters
        if new is not None and takes_only_vote and not self.can_take_over(replica, new.node, now_ms):
            return Step(Action.WAIT, f"{joining} has not yet confirmed that it can replace the only voter")
        try:
            if step.action is Action.CHANGE:
                goal = ChangeConfiguration(step.voters, step.learners, step.places)
                self._change(replica, status.index, goal, now_ms)
            elif step.action is Action.TRANSFER:
                assert step.to is not None, "a transfer must have a target"
                if not hands_over:
                    return Step(Action.WAIT, step.why)
                self._transfer(replica, step.to, now_ms)
        except (ChangePending, LearnerBehind, Transferring, Unavailable) as wait:
            return Step(Action.WAIT, wait.message)
        return step

    def _reaches(self, node: NodeId) -> bool:
        """Return whether a node responds. The connection to a node that hangs or has lost power stays open for a while."""
        return node == self._node or (node in self._connected and self._liveness.acknowledges(node))

    def _waits_for_history(self, replica: ShardReplica, status: ConfigurationStatus, leaving: NodeId | None) -> bool:
        """Return whether a replica's removal must wait for history to be transferred.

        Only a leader that remains a member removes a replica, so history that the leader has, or has handed to a new shard, is
        safe. An unreachable replica cannot supply history, so it is replaced immediately unless it is the only voter.
        """
        stored = replica.stored
        hands_over = stored.leaving is not None and stored.leaving.heir.shard != NO_HEIR and not replica.health.damaged
        if not (hands_over or stored.expects_history):
            return False
        away = leaving is not None and leaving != self._node and not self._liveness.acknowledges(leaving)
        return len(status.voters) == 1 or not away

    def _waits_for_split(self, replica: ShardReplica) -> bool:
        """Return whether a replica's removal must wait because its node may still have to create a replica of a split's child.

        Until then, a single node may have the only copy of the documents that moved. A split whose plan was lost in a recovery
        is not waited for, because its report may never arrive.
        """
        decided = self._metadata.current.shard_map
        planned = decided is not None and any(split.shard == replica.id for split in decided.splits)
        return planned and is_unconfirmed(replica)

    def _has_acknowledged(self, replica: ShardReplica, node: NodeId) -> bool:
        """Return whether a node has acknowledged this replica as leader.

        A node that lost its replica of the shard never does.
        """
        return self._liveness.acked_sent_ms(node, replica.id, replica.raft.term) > -math.inf

    def replaces(self, shard: ShardId, node: NodeId, now_ms: float) -> None:
        """Record that a node has lost its replica of a locally led shard. The node repeats this with every heartbeat."""
        self._replacing.setdefault(shard, {})[node] = now_ms

    def _is_replaced(self, shard: ShardId, node: NodeId, now_ms: float) -> bool:
        """Return whether a node's lost replica of a shard is being replaced."""
        reported_ms = self._replacing.get(shard, {}).get(node, -math.inf)
        return now_ms - reported_ms <= REPLACING_MS

    def take_step(self, replica: ShardReplica, status: ConfigurationStatus, step: Step, now_ms: float) -> None:
        """Append the configuration of a step that was computed from `status`. Raises the same errors as `change`."""
        self._change(replica, status.index, ChangeConfiguration(step.voters, step.learners, step.places), now_ms)

    def _leading(self, shard: ShardId) -> ShardReplica:
        replica = self._replicas.get(shard)
        if replica is None:
            leader = self._routing.hint_for(shard) or ""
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
            raise StaleConfiguration(f"the latest configuration is at index {index}, not {expected_index}", index=index)
        self._handle(replica, goal, now_ms)

    def _transfer(self, replica: ShardReplica, to: NodeId, now_ms: float, *, is_urgent: bool = False) -> None:
        successor = replica.members.replica_on(to)
        if successor is None:
            raise InvalidRequest(f"{to} holds no replica of shard {replica.id}")
        if to != self._node and to not in self._connected:  # the attempt would block writes until it timed out
            raise Unavailable(f"{to} is unreachable from {self._node}, which leads shard {replica.id}")
        can_wait = not (is_urgent or replica.health.no_room or replica.cache.indexer.is_build_long)
        if can_wait and to in self.builds.builders(replica.id, now_ms):
            raise Unavailable(f"{to} is still building the indexes of shard {replica.id}", retry_after_ms=1000)
        self._handle(replica, Transfer(successor), now_ms)

    def _handle(self, replica: ShardReplica, event: Event, now_ms: float) -> None:
        """Pass an event to the replica and schedule it for the next turn. Even a rejected event may have woken it."""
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
