"""Tests for how long a replica that must drop a range waits for witnesses before it is copied aside."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.node.core.replicas import split_cleanup
from cluster.node.core.replicas.split_cleanup import PATIENT_ROUNDS, RETRY_ROUNDS, SplitCleanupGuard
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.map.map import Placement, Shard
from cluster.shard.messages.copies import Label

WHOLE = Label(0, 100, 0, 0, 5, 2, 5, (0, 0), True)
DROPPED = replace(WHOLE, start=50)
CHILD = Shard(2, 50, 100, 1, tuple(Placement(number, f"n{number}") for number in (2, 3, 4)))


class Node:
    """A node whose follower waits at a split that drops the upper half of its range. The child has three running voters."""

    def __init__(self):
        self.replica = Mock(id=1, replica=7, leads=False, health=WELL, cache=Mock(interval=(0, 100)), stored=Mock(partial=None))
        self.context = Mock(replicas={1: self.replica}, connected={"n2", "n3", "n4"})
        self.context.metadata.current.placement.replication_factor = 3
        self.held = Mock(narrowing={}, suspended=set(), records={1: Mock(replica=7)}, is_in_handover=lambda shard: False)
        self.aside = Mock(lacks_room=False, has_copy=lambda replica, labels: False)
        self.custody = Mock(is_covered=lambda labels, is_blocking: False)
        self.witnesses = Mock(parts=lambda labels: [(CHILD, each) for each in labels])
        self.guard = SplitCleanupGuard(self.context, self.held, self.aside, self.custody, self.witnesses)
        assert not self.guard.may_drop(self.replica, 50)

    def count_rounds(self):
        """Return the number of rounds until the replica is copied aside, or None if it is not."""
        for rounds in range(1, PATIENT_ROUNDS + RETRY_ROUNDS + 3):
            self.guard.end_round()
            if self.aside.copy_aside.called:
                return rounds
        return None


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr(split_cleanup, "labels_of", lambda replica: (WHOLE,))
    return Node()


def change(node, changes):
    for path, value in changes.items():
        owner, _, name = path.partition(".")
        getattr(node, owner).configure_mock(**{name: value})


PAST_SPLIT = {"replica.cache.interval": (0, 50)}
SNAPSHOT = {"replica.split_staging": None, "replica.stored.partial": object()}
PATIENT = PATIENT_ROUNDS + 1
CASES = {
    "witnesses are running": ({}, PATIENT, True),
    "a witness is down": ({"context.connected": {"n2", "n3"}}, 1, True),
    "a leader": ({"replica.leads": True}, 1, True),
    "a snapshot": (SNAPSHOT, PATIENT, True),
    "a blocked handover": (PAST_SPLIT, PATIENT, True),
    "a running handover": ({"held.is_in_handover": lambda shard: True}, None, True),
    "no room": ({"replica.health": WELL.after(HealthEvent.ROOM_GONE, "full")}, None, True),
    "a local copy": ({"aside.has_copy": lambda replica, labels: labels == [DROPPED]}, None, True),
    "enough witnesses": ({"custody.is_covered": lambda labels, is_blocking: not is_blocking}, None, True),
    "a suspended replica": ({"context.replicas": {}}, None, True),
    "a removed replica": ({"context.replicas": {}, "held.records": {1: Mock(replica=0)}}, None, False),
    "a new replica": ({"replica.replica": 8}, None, False),
    "a failed replica": ({"replica.health": WELL.after(HealthEvent.EXCEPTION_RAISED, "a bug")}, None, False),
    "an abandoned split": ({"replica.split_staging": None}, None, False),
    "a split that is not reached": ({"replica.split_staging.awaited": False}, None, False),
    "a snapshot that a leader no longer needs": ({**SNAPSHOT, "replica.leads": True}, None, False),
    "a finished handover": ({**PAST_SPLIT, "replica.stored.leaving": None}, None, False),
    "an unblocked handover": ({**PAST_SPLIT, "replica.stored.leaving.waits": False}, None, False),
}


@pytest.mark.parametrize(("changes", "rounds", "waits"), CASES.values(), ids=CASES)
def test_a_replica_is_copied_aside_only_when_waiting_is_in_vain(node, changes, rounds, waits):
    change(node, changes)

    assert node.count_rounds() == rounds
    assert node.held.narrowing == ({1: 50} if waits else {})
    node.guard.begin_round()
    assert [call.args[0] for call in node.witnesses.ask.call_args_list] == [[DROPPED], [DROPPED] * waits]
    assert not node.aside.cancel.called


def test_a_local_child_is_worth_waiting_for(node):
    change(node, {"context.connected": set(), "context.replicas": {1: node.replica, 2: Mock()}})

    assert node.count_rounds() == PATIENT


def test_a_copy_that_fills_the_disk_is_abandoned_and_a_majority_suffices_until_the_retry(node):
    change(node, {"context.replicas": {}, "held.suspended": {1}})
    node.guard.end_round()
    assert not node.aside.cancel.called
    node.aside.lacks_room = True
    node.guard.end_round()
    node.aside.cancel.assert_called_once_with(1)

    change(node, {"context.replicas": {1: node.replica}, "aside.lacks_room": False})
    node.custody.is_covered = lambda labels, is_blocking: is_blocking
    assert node.guard.may_drop(node.replica, 50)
    node.custody.is_covered = lambda labels, is_blocking: False
    assert node.count_rounds() == RETRY_ROUNDS + PATIENT

    node.custody.is_covered = lambda labels, is_blocking: is_blocking
    assert not node.guard.may_drop(node.replica, 50)
    node.aside.lacks_room = True
    assert node.guard.may_drop(node.replica, 50)


@pytest.mark.parametrize(
    ("is_moving", "complete", "rounds"),
    [(True, [], RETRY_ROUNDS + PATIENT - 1), (False, [9], RETRY_ROUNDS + PATIENT - 1), (False, [], PATIENT - 1)],
    ids=["an unfinished copy", "a complete copy", "no copy"],
)
def test_a_full_disk_postpones_the_next_copy_only_if_it_held_one(node, is_moving, complete, rounds):
    node.aside.configure_mock(lacks_room=True, is_moving=lambda shard: is_moving, storage_ids_of=lambda shard: complete)
    node.guard.end_round()
    node.aside.lacks_room = False

    assert node.count_rounds() == rounds
