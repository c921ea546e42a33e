"""Computes the steps that move a replica from one node to another, one configuration change at a time.

    1. The joining node gets a learner with a replica ID that the shard has never used.
    2. Once the learner has caught up, the leaving node transfers leadership, if it has it, to the best other voter.
    3. The learner is promoted and the leaving voter demoted by joint consensus, which the leader exits automatically.
    4. The leaving replica, now a learner, is removed.

A replica that lost its log is replaced by a new one on the same node. It can neither vote nor acknowledge, so it is demoted and
removed first. Its node then gets a learner, which catches up and is promoted.

Each step follows from the shard's current configuration alone, so a move can resume after a leader or controller fails at any
point.

Invariants: no step removes a voter before its replacement is a voter, unless it lost its log. A step adds and removes at most
one voter each. A node has at most one replica of a shard.
"""

from __future__ import annotations

import enum
from collections.abc import Collection
from dataclasses import dataclass

from cluster.errors import InvalidMove, InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.raft.messages import ReplicaNodes

CATCH_UP_ENTRIES = 1_000
"""A learner that lags by more entries is not proposed for promotion. Raft enforces a stricter limit (LearnerBehind)."""


@dataclass(frozen=True, slots=True)
class Member:
    """One member of a shard's Raft configuration, with its replication progress.

    match: the highest index known to be durable on the member, or 0 if unknown.
    lag: the number of entries by which it trails the leader.

    Only a leader knows the progress, so both fields are 0 in another replica's report.
    """

    replica: ReplicaId
    node: NodeId
    match: LogIndex
    lag: int


@dataclass(frozen=True, slots=True)
class ConfigurationStatus:
    """A shard's membership, according to the latest configuration in the log of the reporting replica.

    index: the log index of that configuration, or 0 for the initial one. `ConfigurationChanges.change` uses it to detect a
    concurrent change.
    committed: whether that entry is committed.
    outgoing: the old voters during joint consensus.
    highest: the highest replica ID used so far. IDs are never reused.
    members: the members, sorted by replica ID.
    leader: the leader's node, or None if unknown.
    leads: whether the reporting replica is the leader.
    transferring_to: the target of a leadership transfer in progress.
    """

    shard: ShardId
    index: LogIndex
    committed: bool
    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...]
    outgoing: tuple[ReplicaId, ...]
    highest: ReplicaId
    members: tuple[Member, ...]
    leader: NodeId | None
    leads: bool
    last_index: LogIndex
    transferring_to: ReplicaId | None

    def on(self, node: NodeId | None) -> Member | None:
        """Return the member on `node`, or None."""
        return next((member for member in self.members if member.node == node), None)

    def lacks_log(self, learner: Member) -> bool:
        """Return whether a learner is too far behind to be promoted. One with no entries may never have responded."""
        return learner.lag > CATCH_UP_ENTRIES or (self.leads and not learner.match)


class Action(enum.Enum):
    """The kind of step that a replica move needs next."""

    CHANGE = "change"
    """Propose the configuration with these voters, learners and places."""
    TRANSFER = "transfer"
    """Transfer leadership to the node `to`."""
    WAIT = "wait"
    """Retry later."""
    DONE = "done"
    """The move is complete."""


@dataclass(frozen=True, slots=True)
class Step:
    """The next step of a replica move: an action and its parameters.

    why: the explanation for operators.
    """

    action: Action
    why: str
    voters: tuple[ReplicaId, ...] = ()
    learners: tuple[ReplicaId, ...] = ()
    places: ReplicaNodes = ()
    to: NodeId | None = None


def next_step(
    status: ConfigurationStatus,
    leaving: NodeId | None,
    joining: NodeId | None,
    avoided: Collection[NodeId] = (),
    unreachable: Collection[NodeId] = (),
) -> Step:
    """Return the next step of moving the replica on `leaving` to `joining`.

    Omit `joining` to remove a replica, or `leaving` to add one. The nodes in `avoided` receive leadership only if every other
    voter is avoided too, or `unreachable`.

    Raises InvalidRequest if there is nothing to move, if both nodes or neither have a voter, or if no voter would remain. An
    interrupted move never leaves such a state, so another move must have changed one of the two replicas.
    """
    if leaving == joining:
        raise InvalidRequest("the source and target of a move must be different nodes")
    unsettled = _wait_if_unsettled(status)
    if unsettled is not None:
        return unsettled

    old = status.on(leaving)
    new = status.on(joining)
    if leaving is not None and old is None and joining is not None and (new is None or new.replica not in status.voters):
        raise InvalidRequest(f"cannot move a replica from {leaving}: it holds no replica of shard {status.shard}")
    if joining is not None and new is None:
        replica = ReplicaId(status.highest + 1)
        more = tuple(sorted((*status.learners, replica)))
        return Step(Action.CHANGE, f"adding a learner on {joining}", status.voters, more, ((replica, joining),))

    voters = set(status.voters)
    learners = set(status.learners)
    if new is not None and new.replica in learners:
        if status.lacks_log(new):
            return Step(Action.WAIT, f"{new.node} is {new.lag} entries behind")
        learners.discard(new.replica)
        voters.add(new.replica)
    elif new is not None and old is not None and old.replica in voters:
        raise InvalidRequest(f"cannot move a replica to {new.node}: it is already a voter of shard {status.shard}")

    if old is not None and old.replica in voters:
        voters.discard(old.replica)
        learners.add(old.replica)
        if not voters:
            raise InvalidRequest(f"cannot remove the replica on {old.node}: it is the only voter of shard {status.shard}")
        successor = _successor(status, old, avoided, unreachable)
        if status.leader == old.node and successor is not None:
            return Step(Action.TRANSFER, f"{old.node} must transfer leadership before it is removed", to=successor.node)

    if voters != set(status.voters):
        return _change("changing the voters", voters, learners)
    if old is not None and old.replica in learners:
        return _change(f"removing the replica on {old.node}", voters, learners - {old.replica})
    return Step(Action.DONE, "the move is complete")


def next_replacement(status: ConfigurationStatus, lost: ReplicaId, node: NodeId, *, wanted: bool) -> Step:
    """Return the next step of replacing `lost`, a replica on `node` that lost its log.

    The node reports the lost replica until it has a voter again, and the leader performs one step per report. Raises
    InvalidRequest if the lost replica is the only voter, because no other replica has its entries.

    wanted: whether the shard should have a replica on the node.
    """
    unsettled = _wait_if_unsettled(status)
    if unsettled is not None:
        return unsettled

    voters = set(status.voters)
    learners = set(status.learners)
    if lost in voters:
        if len(voters) == 1:
            raise InvalidRequest(f"cannot replace the lost replica on {node}: it was the only voter of shard {status.shard}")
        return _change(f"replica {lost} lost its log and is demoted to a learner", voters - {lost}, learners | {lost})
    if lost in learners:
        return _change(f"replica {lost} lost its log and is removed", voters, learners - {lost})

    member = status.on(node)
    if member is None:
        if not wanted:
            return Step(Action.DONE, "the shard has its replicas elsewhere")
        replica = ReplicaId(status.highest + 1)
        why = f"adding a learner on {node} to replace replica {lost}"
        return _change(why, voters, learners | {replica}, ((replica, node),))
    if member.replica in learners:
        if member.lag > CATCH_UP_ENTRIES:
            return Step(Action.WAIT, f"{node} is {member.lag} entries behind")
        why = f"promoting replica {member.replica} to replace replica {lost}"
        return _change(why, voters | {member.replica}, learners - {member.replica})
    return Step(Action.DONE, "the replacement is a voter")


def _wait_if_unsettled(status: ConfigurationStatus) -> Step | None:
    """Return a WAIT step if an earlier configuration change is still in progress."""
    if status.outgoing:
        return Step(Action.WAIT, "the shard is leaving joint consensus")
    if not status.committed:
        return Step(Action.WAIT, "the latest configuration is not committed yet")
    return None


def _change(why: str, voters: set[ReplicaId], learners: set[ReplicaId], places: ReplicaNodes = ()) -> Step:
    return Step(Action.CHANGE, why, tuple(sorted(voters)), tuple(sorted(learners)), places)


def _successor(
    status: ConfigurationStatus, leaving: Member, avoided: Collection[NodeId], unreachable: Collection[NodeId]
) -> Member | None:
    """Return the most up-to-date other voter, preferring first a reachable one, and then one that is not avoided."""
    others = [member for member in status.members if member.replica in status.voters and member.replica != leaving.replica]
    return min(
        others, key=lambda each: (each.node in unreachable, each.node in avoided, -each.match, each.replica), default=None
    )


class Stage(enum.Enum):
    """The stages of a replica move, in order, as shown to operators. A stage with nothing to do is skipped."""

    ADDING = "adding"
    CATCHING_UP = "catching up"
    HANDING_OVER = "handing over"
    EXCHANGING = "exchanging"
    REMOVING = "removing"
    RECORDING = "recording"
    DONE = "done"


def check_move(status: ConfigurationStatus, leaving: NodeId, joining: NodeId) -> None:
    """Raise InvalidMove unless a move that an operator requested can start, can continue or is complete.

    Given the wrong pair of nodes, `next_step` would perform a different change, in which the shard gains or loses a replica.
    """
    shard = status.shard
    old = status.on(leaving)
    new = status.on(joining)
    if leaving == joining:
        raise InvalidMove(f"cannot move a replica from {leaving} to the same node")

    old_votes = _votes(status, old)
    new_votes = _votes(status, new)
    if new is None:
        if old is None:
            raise InvalidMove(f"{leaving} has no replica of shard {shard}; its replicas are on {_names(status)}")
        if not old_votes:
            raise InvalidMove(f"{leaving} is only a learner of shard {shard}, so it has no vote to move to {joining}")
        learner = next((member for member in status.members if not _votes(status, member)), None)
        if learner is not None:
            raise InvalidMove(
                f"another move of shard {shard} is incomplete: {learner.node} is still a learner. Finish that move, or undo "
                f"it by moving the replica from {learner.node} to a node that is a voter",
                learner=learner.node,
            )
    elif new_votes and old_votes and not status.outgoing:
        raise InvalidMove(f"{joining} already has a replica of shard {shard}; its replicas are on {_names(status)}")
    elif not new_votes and not old_votes:
        raise InvalidMove(f"{joining} is only a learner and {leaving} is not a voter, so there is no vote to move")


def stage_of(status: ConfigurationStatus, leaving: NodeId, joining: NodeId) -> Stage:
    """Return the stage of a move that `check_move` accepts. In RECORDING, only the shard map update may be outstanding."""
    old = status.on(leaving)
    new = status.on(joining)

    if status.outgoing:
        return Stage.EXCHANGING
    if new is None:
        return Stage.ADDING
    if new.replica in status.learners:
        if not status.committed:
            return Stage.ADDING
        if status.transferring_to is not None:
            return Stage.HANDING_OVER
        return Stage.CATCHING_UP if status.lacks_log(new) else Stage.EXCHANGING
    if old is not None:
        return Stage.REMOVING if status.committed else Stage.EXCHANGING
    return Stage.RECORDING if status.committed else Stage.REMOVING


def _votes(status: ConfigurationStatus, member: Member | None) -> bool:
    return member is not None and (member.replica in status.voters or member.replica in status.outgoing)


def _names(status: ConfigurationStatus) -> str:
    return ", ".join(sorted(member.node for member in status.members))
