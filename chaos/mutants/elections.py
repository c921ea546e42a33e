"""Mutants in leader election: votes, terms, PreVote, CheckQuorum, and the lists of groups in heartbeats."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import CONFLICTS, STORMS, only, steady
from chaos.plans import faults
from chaos.sim.days import MembershipScenario
from chaos.sim.faulty_leader import LeaderFault
from chaos.sim.focused.tracks import depositions, failed_elections, unruly_network
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.node.core.heartbeats import Heartbeats
from cluster.node.core.outbox import Outbox
from cluster.node.core.peers import liveness
from cluster.raft import core, election, quorum, replication, roles
from cluster.raft.effects import Role
from cluster.raft.messages import AppendEntriesReply, HardState, RequestVote, RequestVoteReply
from cluster.raft.progress import Progress
from cluster.raft.state import NOBODY, State
from cluster.shard.storage.log import ShardLog

MUTANTS, mutant = collector()


DEPLOYMENTS = only("ledger", story=MembershipScenario.DEPLOY, shards=1)

# votes


@mutant("a replica forgets its vote at a restart (trap 2)")
def vote_forgotten_at_restart(patch: Patch) -> None:
    def hard_state(log: ShardLog) -> HardState:
        return HardState(log._hard_state.term, NOBODY, log._hard_state.configured)

    patch.set(ShardLog, "hard_state", property(hard_state))


@mutant("term and vote are kept in memory only (trap 1)")
def term_and_vote_in_memory_only(patch: Patch) -> None:
    def set_hard_state(log: ShardLog, batch: Any, hard_state: HardState) -> None:
        log._hard_state = hard_state

    patch.set(ShardLog, "_set_hard_state", set_hard_state)


@mutant("a replica that steps down within a term forgets its vote in that term (trap 3)", CONFLICTS)
def vote_cleared_on_stepping_down(patch: Patch) -> None:
    def become_follower(state: State, term: Term, leader: ReplicaId | None, now_ms: float) -> None:
        steps_down = term == state.term and state.role is not Role.FOLLOWER
        original(state, term, leader, now_ms)
        if steps_down:
            state.voted_for = NOBODY

    original = patch.set(roles, "become_follower", become_follower)


@mutant("votes are given without comparing logs (paper 5.4.1)", STORMS, checker="leader completeness")
def vote_without_log_check(patch: Patch) -> None:
    patch.set(election, "_complete", lambda state, request: True)


@mutant("a quorum is one voter short", checker="election safety")
def quorum_one_short(patch: Patch) -> None:
    def majority(voters: int) -> int:
        return max(1, voters // 2)

    patch.set(quorum, "majority", majority)


@mutant("a candidate counts a vote that no replica granted")
def vote_counted_that_nobody_gave(patch: Patch) -> None:
    def become_candidate(state: State, *arguments: Any, **options: Any) -> None:
        original(state, *arguments, **options)
        state.votes = dict.fromkeys(state.peers[:1], True)

    original = patch.set(roles, "become_candidate", become_candidate)


@mutant("a rejection is counted as a vote (trap 22)", STORMS)
def refusal_counted_as_vote(patch: Patch) -> None:
    def on_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
        election.on_candidate_vote(state, sender, msgspec.structs.replace(reply, granted=True), now_ms)

    patch.handler(core.MESSAGES, election.on_candidate_vote, on_vote)


@mutant("a wiped node is accepted under its old identity (trap 11)", only("ledger", faults=[faults.Wipe, faults.PowerLoss]))
def wiped_node_not_fenced(patch: Patch) -> None:
    patch.set(Heartbeats, "_known_store", lambda heartbeats, node, store: True)


# terms


@mutant("responses from earlier terms are accepted (trap 28)", steady(depositions, unruly_network, sync_ms=80.0))
def stale_answers_believed(patch: Patch) -> None:
    def receive(state: State, sender: ReplicaId, message: Any, now_ms: float) -> None:
        if isinstance(message, AppendEntriesReply | RequestVoteReply) and message.term < state.term:
            core.MESSAGES[state.role][type(message)](state, sender, message, now_ms)
        else:
            original(state, sender, message, now_ms)

    original = patch.set(core, "_receive", receive)


@mutant("a higher term in a response is ignored")
def higher_term_in_answer_ignored(patch: Patch) -> None:
    def receive(state: State, sender: ReplicaId, message: Any, now_ms: float) -> None:
        if isinstance(message, AppendEntriesReply | RequestVoteReply) and message.term > state.term:
            return
        original(state, sender, message, now_ms)

    original = patch.set(core, "_receive", receive)


@mutant("a pre-vote is granted in the voter's own term, so no candidate ever wins one (trap 17)", checker="liveness")
def pre_vote_granted_in_own_term(patch: Patch) -> None:
    def answer(state: State, sender: ReplicaId, request: RequestVote, now_ms: float) -> None:
        granted = (
            request.term > state.term and not election._sticks_to_leader(state, now_ms) and election._complete(state, request)
        )
        state.send_now(sender, RequestVoteReply(state.term, granted, pre=True))

    patch.set(election, "_answer_pre_vote", answer)


@mutant("a candidate whose votes were split does not try again", steady(failed_elections))
def candidate_tries_once(patch: Patch) -> None:
    patch.handler(core.EVENTS, election.on_candidate_deadline, lambda state, event, now_ms: roles.arm_election(state, now_ms))


# leading


@mutant("a new leader appends no entry of its own term, and treats its last entry as that entry (paper 8)")
def no_entry_at_the_terms_start(patch: Patch) -> None:
    def become_leader(state: State, now_ms: float) -> None:
        if not state.log.last_index:
            original(state, now_ms)
            return
        state.role = Role.LEADER
        state.leader = state.replica
        state.lost_leader = None
        state.lost_retries = 0
        state.votes.clear()
        state.self_vote_sequence = 0
        state.term_start = state.log.last_index
        state.progress = {peer: Progress(LogIndex(state.term_start + 1), now_ms) for peer in state.peers}
        state.check_quorum_ms = now_ms + state.config.election_timeout_ms_min

    original = patch.set(roles, "become_leader", become_leader)


@mutant("a leader that has lost contact with its quorum does not step down (trap 20)", only(leader_fault=LeaderFault.DEAF))
def leader_without_quorum_goes_on(patch: Patch) -> None:
    def check(state: State, now_ms: float) -> bool:
        state.check_quorum_ms = now_ms + state.config.election_timeout_ms_min
        return not state.disk_hangs(now_ms)

    patch.set(replication, "check_quorum", check)


@mutant("a leader whose entries do not arrive counts heartbeats as contact", only("path_faults"), checker="paths")
def leader_behind_blocked_links_goes_on(patch: Patch) -> None:
    def acked_sent_ms(group: liveness.GroupLiveness, peer: ReplicaId, term: Term) -> float:
        node = group._members.node_of(peer)
        return group._liveness.acked_from_ms(node, group._shard, term) if node is not None else liveness.NEVER

    patch.set(liveness.GroupLiveness, "acked_sent_ms", acked_sent_ms)
    patch.set(liveness.GroupLiveness, "is_blocked", lambda group, peer: False)


@mutant("a leader whose disk hangs does not step down (trap 21)", only(leader_fault=LeaderFault.HUNG))
def leader_with_hung_disk_goes_on(patch: Patch) -> None:
    patch.set(State, "disk_hangs", lambda state, now_ms: False)
    patch.set(State, "oldest_write_ms", lambda state, now_ms: now_ms)
    patch.set(Outbox, "waits_since_ms", lambda outbox, now_ms: now_ms)


@mutant("a node's heartbeats still list groups that it no longer leads (trap 53)", only(leader_fault=LeaderFault.DEAF))
def lost_leadership_still_listed(patch: Patch) -> None:
    patch.set(liveness.NodeLiveness, "delist", lambda known, shard: None)


@mutant(
    "evidence that the leader is gone is ignored, and no follower starts an election", only(leader_fault=LeaderFault.FROZEN)
)
def lost_leader_never_replaced(patch: Patch) -> None:
    def on_deadline(state: State, event: Any, now_ms: float) -> None:
        if state.leader is not None:
            roles.arm_election(state, now_ms)
        else:
            election.on_follower_deadline(state, event, now_ms)

    patch.handler(core.EVENTS, election.on_leader_lost, lambda state, event, now_ms: None)
    patch.handler(core.EVENTS, election.on_follower_deadline, on_deadline)


@mutant("followers wait for their election timeout although they know that the leader is dead", DEPLOYMENTS, checker="days")
def dead_leader_awaited(patch: Patch) -> None:
    patch.handler(core.EVENTS, election.on_leader_lost, lambda state, event, now_ms: None)
