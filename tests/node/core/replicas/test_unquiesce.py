"""Tests for which quiescent Raft groups a change in liveness wakes, in which order, and how many in one turn."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub

import pytest

from cluster.node.core.peers.liveness import LivenessChanges
from cluster.node.core.replicas import unquiesce
from cluster.node.core.replicas.unquiesce import WAKES_PER_TURN, Unquiescer


class Group:
    """A replica whose shard has other members on n2 and n3. It records its events."""

    def __init__(self, leader="n2", quiesced=True):
        self.leads, self.leader_node, self.events = leader == "n1", leader, []
        self.raft, self.members = Stub(quiesced=quiesced, leader=leader), Stub(replica_on={"n2": 2, "n3": 3}.get)

    def peer_unreachable(self, node, now_ms, turn):
        self.events.append(f"probe {node}")

    def handle(self, event, now_ms, turn):
        self.events.append("wake")


class Node:
    def __init__(self, groups, **news):
        self.replicas, self.schedule = dict(enumerate(groups)), Stub(room_to_stand=1_000, tasks_due=False)
        self.liveness, self.turn, self.changed = Stub(), None, []
        self.unquiescer = Unquiescer(self)
        self.announce(**news)

    def announce(self, **news):
        self.liveness.has_news, self.liveness.take_news = True, lambda: LivenessChanges(**news)

    def work_for(self, replica):
        return nullcontext()

    def replica_changed(self, replica, now_ms):
        self.changed += [shard for shard, each in self.replicas.items() if each is replica]

    def tick(self):
        """Take a turn, and return the shards that it has touched."""
        self.changed = []
        self.unquiescer.tick(0)
        self.liveness.has_news = False
        return self.changed


@pytest.mark.parametrize(
    ("group", "news", "events"),
    [
        ({}, {"nodes": {"n2"}}, ["wake"]),
        ({}, {"nodes": {"n3"}}, None),
        ({"leader": "n1"}, {"nodes": {"n2", "n3"}}, ["wake"]),
        ({"leader": "n1"}, {"nodes": {"n4"}}, None),
        ({"leader": None}, {"nodes": {"n3"}}, ["wake"]),
        ({"leader": "n1"}, {"nodes": {"n2", "n3"}, "restarted": {"n3"}}, ["probe n3", "wake"]),
        ({"quiesced": False}, {"nodes": {"n2"}, "shards": {0}}, None),
        ({"quiesced": False}, {"nodes": {"n2"}, "restarted": {"n2"}}, ["probe n2"]),
        ({}, {"shards": {0, 9}}, ["wake"]),
    ],
)
def test_only_the_groups_that_depend_on_a_change_hear_of_it(group, news, events):
    node = Node([Group(**group)], **news)

    assert (node.tick(), node.replicas[0].events) == (([0], events) if events else ([], []))
    assert not (node.unquiescer.busy)
    assert not (node.unquiescer.pending)


def test_a_turn_wakes_a_limited_number_of_groups_and_those_in_use_first():
    count = 3 * WAKES_PER_TURN
    node = Node([Group() for _ in range(count)], nodes={"n2"})
    assert node.tick() == list(range(WAKES_PER_TURN))

    node.schedule.room_to_stand = 0
    node.unquiescer.hasten(0)
    assert not (node.unquiescer.busy)
    assert not (node.schedule.tasks_due)
    used = list(range(count - 1, count - WAKES_PER_TURN - 2, -1))
    for shard in used:
        node.unquiescer.hasten(shard)
    assert (node.schedule.tasks_due, node.unquiescer.pending) == (True, count - WAKES_PER_TURN)
    node.announce(shards={used[0]})
    assert [node.tick(), node.tick(), node.tick()] == [used[:-1], used[-1:], []]

    node.schedule.room_to_stand = 3
    del node.replicas[WAKES_PER_TURN]
    assert node.tick() == [WAKES_PER_TURN + 1, WAKES_PER_TURN + 2]
    assert node.unquiescer.pending == WAKES_PER_TURN - 4


def test_a_turn_examines_a_limited_number_of_groups_but_a_client_need_not_wait_for_that(monkeypatch):
    monkeypatch.setattr(unquiesce, "LOOKED_AT_PER_TURN", 2)
    node = Node([Group() for _ in range(7)], nodes={"n2"})
    assert (node.tick(), node.unquiescer.pending) == ([0, 1], 5)

    for shard in (0, 5):
        node.unquiescer.hasten(shard)
    del node.replicas[4]

    assert [node.tick(), node.tick()] == [[5, 2, 3], [6]]
