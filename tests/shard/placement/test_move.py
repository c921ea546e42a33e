"""Tests for the steps of a move against a model shard, and for the operator's requests and progress reports."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidMove, InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.raft.configuration import highest_of, leave_joint, members_of, next_configuration
from cluster.raft.messages import Configuration
from cluster.shard.placement.move import (
    CATCH_UP_ENTRIES,
    Action,
    ConfigurationStatus,
    Member,
    Stage,
    Step,
    check_move,
    next_step,
    stage_of,
)

A, B, C, D, E = (NodeId(name) for name in "abcde")
LAST = LogIndex(5_000)


class Model:
    """A shard whose leader does at once what it is asked; learners catch up when a test says so."""

    def __init__(self, *nodes: NodeId) -> None:
        places = tuple((ReplicaId(number), node) for number, node in enumerate(nodes, 1))
        self.now = Configuration(tuple(number for number, _ in places), places=places)
        self.leader = nodes[0]
        self.behind: set[NodeId] = set()
        self.index = 0
        self.transfers: list[NodeId] = []

    @property
    def status(self) -> ConfigurationStatus:
        now = self.now
        lags = {replica: CATCH_UP_ENTRIES + 1 if node in self.behind else 0 for replica, node in now.places}
        members = [Member(replica, node, LogIndex(LAST - lags[replica]), lags[replica]) for replica, node in now.places]
        return ConfigurationStatus(
            shard=ShardId(1),
            index=LogIndex(self.index),
            committed=True,
            voters=now.voters,
            learners=now.learners,
            outgoing=now.outgoing,
            highest=highest_of(now),
            members=tuple(members),
            leader=self.leader,
            leads=True,
            last_index=LAST,
            transferring_to=None,
        )

    def do(self, step: Step) -> None:
        self.index += 1
        if step.action is Action.CHANGE:
            self.now = next_configuration(self.now, step.voters, step.learners, step.places)
        elif step.action is Action.TRANSFER:
            assert step.to is not None
            self.transfers.append(step.to)
            self.leader = step.to
        elif self.now.outgoing:
            self.now = leave_joint(self.now)
            if self.leader not in self.voting:
                self.leader = min(self.voting)
        else:
            self.behind.clear()

    @property
    def voting(self) -> set[NodeId]:
        return {node for replica, node in self.now.places if replica in self.now.voters}

    @property
    def nodes(self) -> set[NodeId]:
        return {node for _, node in self.now.places}


def drive(model: Model, leaving: NodeId | None, joining: NodeId | None) -> list[Action]:
    actions: list[Action] = []
    for _ in range(20):
        step = next_step(model.status, leaving, joining)
        actions.append(step.action)
        if step.action is Action.DONE:
            return actions
        model.do(step)
    raise AssertionError(f"the move does not end: {actions}")


def test_a_voter_is_replaced_through_a_learner() -> None:
    model = Model(A, B, C)
    assert drive(model, B, D) == [Action.CHANGE, Action.CHANGE, Action.WAIT, Action.CHANGE, Action.DONE]
    assert model.now.voters == (1, 3, 4)
    assert model.nodes == {A, C, D}


def test_a_learner_that_is_far_behind_is_waited_for() -> None:
    """Trap 44: a voter that lacks the log would only hold up commits."""
    model = Model(A, B, C)
    model.behind = {D}
    assert drive(model, B, D)[:2] == [Action.CHANGE, Action.WAIT]


def test_a_leader_hands_over_to_the_voter_that_lags_least_before_it_is_demoted() -> None:
    """Trap 45."""
    model = Model(A, B, C)
    model.behind = {B}
    step = next_step(model.status, A, None)
    assert (step.action, step.to) == (Action.TRANSFER, C)
    drive(model, A, D)
    assert model.transfers == [C]
    assert model.nodes == {B, C, D}


def test_a_leader_hands_over_to_a_node_that_should_not_lead_only_if_no_other_can() -> None:
    model = Model(A, B, C)
    model.behind = {C}
    assert next_step(model.status, A, None, {B}).to == C
    assert next_step(model.status, A, None, {B, C}).to == B


def test_the_only_voter_can_be_replaced() -> None:
    model = Model(A)
    drive(model, A, B)
    assert (model.nodes, model.transfers, model.leader) == ({B}, [], B)


def test_a_shard_grows_and_shrinks_by_one() -> None:
    model = Model(A, B, C)
    drive(model, None, D)
    assert model.voting == {A, B, C, D}
    drive(model, B, None)
    assert model.nodes == {A, C, D}


def test_a_replica_that_comes_back_has_another_id() -> None:
    """Trap 12."""
    model = Model(A, B, C)
    drive(model, B, D)
    drive(model, D, B)
    assert model.now.places == ((1, A), (3, C), (5, B))


@pytest.mark.parametrize(("leaving", "joining"), [(A, A), (None, None), (A, None)])
def test_an_impossible_move_is_rejected(leaving: NodeId | None, joining: NodeId | None) -> None:
    with pytest.raises(InvalidRequest):
        next_step(Model(A).status, leaving, joining)


def test_a_move_that_another_one_overtook_neither_shrinks_nor_grows_the_shard() -> None:
    with pytest.raises(InvalidRequest):
        next_step(Model(A, B, C).status, A, B)
    with pytest.raises(InvalidRequest):
        next_step(Model(A, B, C).status, D, E)
    model = Model(A, B, C)
    model.do(next_step(model.status, None, D))
    with pytest.raises(InvalidRequest):
        next_step(model.status, E, D)
    assert next_step(Model(A, B, C).status, D, None).action is Action.DONE
    assert next_step(Model(A, B, C).status, D, C).action is Action.DONE


def test_nothing_is_begun_on_a_configuration_that_may_be_rolled_back() -> None:
    status = replace(Model(A, B, C).status, committed=False)
    assert next_step(status, B, D).action is Action.WAIT


@pytest.mark.slow
@given(st.data())
def test_a_move_ends_the_same_wherever_another_driver_left_off(data: st.DataObject) -> None:
    """Drivers die, and leadership wanders: only the configuration says how far a move is."""
    model = Model(A, B, C)
    leaving = data.draw(st.sampled_from([A, B, C]))
    for _ in range(data.draw(st.integers(0, 8))):
        if data.draw(st.booleans()):
            model.leader = data.draw(st.sampled_from(sorted(model.voting)))
        if data.draw(st.booleans()):
            model.behind = {D}
        before, voting = model.now, model.voting
        model.do(next_step(model.status, leaving, D))
        assert len(model.voting ^ voting) <= 2, "one voter each way"
        assert set(before.voters) & set(model.now.voters)
        assert len(model.voting) >= 3, "nobody stops voting before its replacement votes"
    drive(model, leaving, D)
    assert model.nodes == {A, B, C, D} - {leaving}
    assert len(model.now.voters) == 3


# What operators ask for and are shown

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))


def status_with(
    voters: str = "123",
    learners: str = "",
    outgoing: str = "",
    *,
    committed: bool = True,
    lag: int = 0,
    leader: NodeId = N3,
    transferring: bool = False,
) -> ConfigurationStatus:
    """Replica 1 is on n1 and so on. lag: of every learner."""

    def ids(text: str) -> tuple[ReplicaId, ...]:
        return tuple(ReplicaId(int(digit)) for digit in text)

    members = tuple(
        Member(ReplicaId(int(digit)), NodeId(f"n{digit}"), LogIndex(100), lag if digit in learners else 0)
        for digit in sorted({*voters, *learners, *outgoing})
    )
    return ConfigurationStatus(
        shard=ShardId(7),
        index=LogIndex(50),
        committed=committed,
        voters=ids(voters),
        learners=ids(learners),
        outgoing=ids(outgoing),
        highest=ReplicaId(9),
        members=members,
        leader=leader,
        leads=True,
        last_index=LogIndex(100),
        transferring_to=ReplicaId(2) if transferring else None,
    )


@pytest.mark.parametrize(
    ("now", "leaving", "joining", "word"),
    [
        (status_with(), N1, N1, "same node"),
        (status_with(), N4, N5, "n4 has no replica of shard 7; its replicas are on n1, n2, n3"),
        (status_with(), N1, N2, "n2 already has a replica"),
        (status_with(learners="4"), N4, N5, "n4 is only a learner"),
        (status_with(learners="4"), N1, N5, "n4 is still a learner"),
        (status_with(learners="4"), N5, N4, "n5 is not a voter"),
        (status_with(learners="45"), N5, N4, "is not a voter"),
    ],
)
def test_a_move_that_does_not_match_the_configuration_is_rejected(
    now: ConfigurationStatus, leaving: NodeId, joining: NodeId, word: str
) -> None:
    with pytest.raises(InvalidMove, match=word):
        check_move(now, leaving, joining)


@pytest.mark.parametrize(
    ("now", "stage"),
    [
        (status_with(), Stage.ADDING),
        (status_with(learners="4", committed=False), Stage.ADDING),
        (status_with(learners="4", lag=CATCH_UP_ENTRIES + 1), Stage.CATCHING_UP),
        (status_with(learners="4", transferring=True, leader=N1), Stage.HANDING_OVER),
        (status_with(learners="4"), Stage.EXCHANGING),
        (status_with("234", "1", "123", committed=False), Stage.EXCHANGING),
        (status_with("234", "1", "123"), Stage.EXCHANGING),
        (status_with("234", "1", committed=False), Stage.EXCHANGING),
        (status_with("234", "1"), Stage.REMOVING),
        (status_with("234", committed=False), Stage.REMOVING),
        (status_with("234"), Stage.RECORDING),
    ],
)
def test_every_state_of_a_move_from_n1_to_n4_is_resumable_and_has_a_stage(now: ConfigurationStatus, stage: Stage) -> None:
    check_move(now, N1, N4)
    assert stage_of(now, N1, N4) is stage


def test_leadership_is_not_handed_over_for_a_learner_that_has_nothing_yet() -> None:
    """A node that is down lacks little of a short log."""
    now = status_with(learners="4", leader=N1)
    *others, learner = now.members
    now = replace(now, members=(*others, replace(learner, match=LogIndex(0), lag=12)))
    assert next_step(now, N1, N4).action is Action.WAIT
    assert stage_of(now, N1, N4) is Stage.CATCHING_UP


def test_a_move_is_reverted_by_moving_from_the_learner_to_the_remaining_voter() -> None:
    now = status_with(learners="4")
    check_move(now, N4, N1)
    step = next_step(now, N4, N1)
    assert (step.action, step.voters, step.learners) == (Action.CHANGE, (1, 2, 3), ())


@given(leaving=st.sampled_from([N1, N2, N3]), joining=st.sampled_from([N4, N5]), leader=st.sampled_from([N1, N2, N3]))
def test_a_move_that_may_begin_ends_with_as_many_voters_and_never_has_fewer(
    leaving: NodeId, joining: NodeId, leader: NodeId
) -> None:
    nodes = {ReplicaId(number): NodeId(f"n{number}") for number in range(1, 4)}
    now = Configuration(tuple(nodes), highest=ReplicaId(3))
    seen = []
    for _ in range(12):
        members = tuple(Member(replica, nodes[replica], LogIndex(5), 0) for replica in members_of(now))
        told = ConfigurationStatus(
            ShardId(7),
            LogIndex(5),
            True,
            now.voters,
            now.learners,
            now.outgoing,
            now.highest,
            members,
            leader,
            True,
            LogIndex(5),
            None,
        )
        check_move(told, leaving, joining)
        seen.append(stage_of(told, leaving, joining))
        step = next_step(told, leaving, joining)
        if step.action is Action.DONE:
            break
        if step.action is Action.TRANSFER:
            assert step.to is not None
            leader = step.to
        elif step.action is Action.CHANGE:
            nodes.update(dict(step.places))
            now = next_configuration(now, step.voters, step.learners)
        else:
            now = leave_joint(now)
        assert len(now.voters) == 3
    assert seen[-1] is Stage.RECORDING
    order = list(Stage)
    assert [order.index(stage) for stage in seen] == sorted(order.index(stage) for stage in seen)
    assert {nodes[voter] for voter in now.voters} == ({N1, N2, N3} - {leaving}) | {joining}
    assert not now.learners
