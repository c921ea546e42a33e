"""Mutants in quiescence. A quiesced Raft group has no timers, but must still wake up when necessary."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import PACED_JOINS, WIPES
from cluster.ids import ShardId
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.replicas.unquiesce import Unquiescer
from cluster.node.core.schedule import Schedule
from cluster.raft import quiescence
from cluster.raft.effects import Role
from cluster.raft.messages import ReplicaNodes
from cluster.raft.state import State
from cluster.shard.members import Members
from cluster.shard.replica import ShardReplica

MUTANTS, mutant = collector()


@mutant("quiescent groups are not notified that a node has stopped responding (trap 50)")
def sleepers_not_told(patch: Patch) -> None:
    def hear(unquiescer: Unquiescer) -> None:
        unquiescer._liveness.take_news()

    patch.set(Unquiescer, "_hear", hear)


@mutant("a group that wakes up has no election timer (trap 50)")
def woken_without_a_timer(patch: Patch) -> None:
    def wake(state: State, now_ms: float) -> None:
        original(state, now_ms)
        if state.role is not Role.LEADER:
            state.deadline_ms = float("inf")

    original = patch.set(quiescence, "wake", wake)


@mutant("a leader quiesces although a reachable follower is missing entries (trap 51)")
def leader_sleeps_while_somebody_lacks_entries(patch: Patch) -> None:
    patch.set(quiescence, "_has_everything", lambda state, progress: True)


@mutant("a leader quiesces although it cannot reach a quorum (trap 51)")
def leader_sleeps_without_a_quorum(patch: Patch) -> None:
    patch.set(quiescence, "_leader_may_sleep", lambda state, now_ms: True)


@mutant("a follower quiesces although it has lost contact with its leader (trap 50)")
def follower_sleeps_unwatched(patch: Patch) -> None:
    def rest(state: State, now_ms: float) -> None:
        original(state, now_ms)
        if state.role is Role.FOLLOWER and not state.writes:
            state.asleep = True

    original = patch.set(quiescence, "sleep_if_idle", rest)


@mutant("a group that quiesces instead of campaigning keeps its election slot")
def sleeper_keeps_its_room(patch: Patch) -> None:
    def ring(schedule: Schedule, replicas: dict[ShardId, ShardReplica], now_ms: float, wall_ms: int) -> None:
        resting = [replica for replica in replicas.values() if replica.resting]
        original(schedule, replicas, now_ms, wall_ms)
        for replica in resting:
            replica.resting = True

    original = patch.set(Schedule, "ring", ring)


@mutant("heartbeats to a node stay paused after it joins a group", PACED_JOINS)
def new_member_stays_paused(patch: Patch) -> None:
    def set_places(members: Members, places: ReplicaNodes) -> None:
        if not members._places:
            original(members, places)
        members._places = places

    original = patch.set(Members, "_set_places", set_places)


@mutant("a leader keeps starting snapshots for a node that is gone", WIPES)
def snapshots_for_the_dead(patch: Patch) -> None:
    patch.set(NodeLiveness, "responds", lambda liveness, node: True)
