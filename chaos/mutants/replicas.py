"""Mutants in the membership, quiescence and splits of Raft groups."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import SHORT_LOGS, focused, only
from chaos.plans import faults
from chaos.sim.days import MembershipScenario
from cluster.ids import ShardId
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.replicas import lifecycle
from cluster.node.core.schedule import Schedule
from cluster.raft import configuration, quiescence
from cluster.raft.effects import Role
from cluster.raft.messages import Configuration, ReplicaNodes
from cluster.raft.state import State
from cluster.shard.members import Members
from cluster.shard.replica import ShardReplica

MUTANTS, mutant = collector()


@mutant(
    "voters change in one step, without a joint configuration (thesis 4.3)",
    only("ledger", "errands", where=lambda scenario: not all(each.handover for each in scenario.errands)),
    checker="configurations",
)
def voters_change_in_one_step(patch: Patch) -> None:
    def entered(*arguments: Any) -> Configuration:
        goal: Configuration = original(*arguments)
        return msgspec.structs.replace(goal, outgoing=())

    original = patch.set(configuration, "next_configuration", entered)


@mutant("a follower quiesces although it has lost contact with its leader (trap 50)", checker="assertions")
def follower_sleeps_unwatched(patch: Patch) -> None:
    def rest(state: State, now_ms: float) -> None:
        original(state, now_ms)
        if state.role is Role.FOLLOWER and not state.writes:
            state.quiesced = True

    original = patch.set(quiescence, "quiesce_if_idle", rest)


@mutant("a group that quiesces instead of campaigning keeps its election slot", checker="elections")
def sleeper_keeps_its_room(patch: Patch) -> None:
    def ring(schedule: Schedule, replicas: dict[ShardId, ShardReplica], now_ms: float, wall_ms: int) -> None:
        resting = [replica for replica in replicas.values() if replica.resting]
        original(schedule, replicas, now_ms, wall_ms)
        for replica in resting:
            replica.resting = True

    original = patch.set(Schedule, "ring", ring)


@mutant(
    "heartbeats to a node stay paused after it joins a group",
    only("ledger", "bounds", story=MembershipScenario.GROW),
    checker="heartbeat rates",
)
def new_member_stays_paused(patch: Patch) -> None:
    def set_places(members: Members, places: ReplicaNodes) -> None:
        if not members._places:
            original(members, places)
        members._places = places

    original = patch.set(Members, "_set_places", set_places)


@mutant(
    "a leader keeps starting snapshots for a node that is gone",
    only("ledger", faults=[faults.Wipe], **SHORT_LOGS),
    checker="quiescence",
)
def snapshots_for_the_dead(patch: Patch) -> None:
    patch.set(NodeLiveness, "responds", lambda liveness, node: True)


@mutant("only the leader of a new shard invites the other voters to create their replicas", focused("split", "outages"))
def split_invites_nobody_to_vote(patch: Patch) -> None:
    patch.set(lifecycle, "may_invite", lambda replica: replica.leads)
