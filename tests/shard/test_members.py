"""Tests for a replica's view of its shard's members and their nodes."""

from __future__ import annotations

from cluster.ids import NodeId, ReplicaId
from cluster.raft.messages import Configuration
from cluster.shard.members import STRANGERS_MAX, Members

A, B, C, D = (NodeId(name) for name in "abcd")


def replica(number: int) -> ReplicaId:
    return ReplicaId(number)


def configuration(*places: tuple[int, NodeId]) -> Configuration:
    sorted_places = tuple((ReplicaId(number), node) for number, node in places)
    return Configuration(tuple(number for number, _ in sorted_places), places=sorted_places)


def test_a_rolled_back_configuration_removes_its_replica_locations() -> None:
    before, after = configuration((1, A), (2, B)), configuration((1, A), (2, B), (3, C))
    members = Members(before)
    assert members.adopt(after) == {}
    assert (members.node_of(replica(3)), members.replica_on(C)) == (C, 3)
    assert members.adopt(before) == {3: C}
    assert not members.has(replica(3))
    assert members.replica_on(C) is None


def test_a_removed_member_can_still_be_answered() -> None:
    """A replica that does not know of its removal may ask for votes, and waits for an answer (trap 16)."""
    members = Members(configuration((1, A), (2, B)))
    members.adopt(configuration((1, A)))
    assert members.node_of(replica(2)) == B


def test_messages_of_a_member_are_accepted_only_from_its_node() -> None:
    members = Members(configuration((1, A), (2, B)))
    assert members.admits(replica(2), B)
    assert members.names(replica(2), B)
    assert not members.admits(replica(2), C)
    assert not members.names(replica(2), C)
    assert members.admits(replica(7), C), "a later configuration may have placed it there"
    assert not members.names(replica(7), C)


def test_a_non_member_is_answered_at_the_node_of_its_last_message() -> None:
    members = Members(Configuration(()))
    members.note_sender(replica(7), C)
    members.note_sender(replica(7), D)
    assert members.node_of(replica(7)) == D
    members.adopt(configuration((7, A)))
    assert members.node_of(replica(7)) == A, "the configuration knows better"


def test_non_members_are_bounded_and_the_oldest_is_forgotten() -> None:
    members = Members(Configuration(()))
    for number in range(1, STRANGERS_MAX + 2):
        members.note_sender(replica(number), C)
    assert members.node_of(replica(1)) is None
    assert all(members.node_of(replica(number)) == C for number in range(2, STRANGERS_MAX + 2))


def test_a_disowned_learner_may_be_on_any_node_and_the_other_members_stay() -> None:
    members = Members(configuration((1, A), (2, B), (3, C)))
    members.disown(replica(3))
    assert [members.node_of(replica(number)) for number in (1, 2, 3)] == [A, B, None]
    assert members.admits(replica(3), D)
