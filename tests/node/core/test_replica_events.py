"""Tests for whom the node core notifies after an event of a replica, with a scripted replica in each state that matters."""

import math
from functools import reduce
from unittest.mock import Mock

import pytest

from tests.node.core.lone_node import LoneNode
from tests.shard.stand_ins import with_real

FOLLOWER = {
    **dict.fromkeys(
        ["interval_changed", "at_rest", "resting", "leads", "needs_step", "snapshots_wanted", "cache.unready.parked"], False
    ),
    **dict.fromkeys(["health.no_room", "health.failed", "health.log_lost", "health.damaged", "stored.damaged"], ""),
    "split_staging": None,
    "stored.leaving": None,
    "health.may_lead": True,
    "may_campaign": True,
    "id": 1,
    "raft.term": 3,
    "leader_node": "n2",
    "announced_leader": "n2",
}
LEADER = {"leads": True, "announced_leader": "n0"}
UNFIT = LEADER | {"health.may_lead": False}
DAMAGED = {"health.damaged": "rot", "stored.damaged": "rot"}
ALWAYS = {"failures.look_at", "clients.document_streams.look_at", "schedule.look_at", "archiver.look_at"}


class Observed(LoneNode):
    """A node core whose components and single replica only record their calls."""

    def __init__(self, state):
        super().__init__(nodes=2, shards=1)
        self.parts = parts = Mock(**{"replica_set.lifecycle.absent": (), "replica_set.aborts.inquiries": ()})
        parts.replica_set.lost_logs.found = {}
        self.replica = with_real(parts.replica, "rest", "wake")
        self.replica.note_leader.side_effect = lambda node: setattr(self.replica, "announced_leader", node)
        self.replica.configure_mock(**FOLLOWER | state)
        for name in ("replica_set", "clients", "archiver", "failures"):
            setattr(self.core, name, getattr(parts, name))
        self.schedule = self.context.schedule
        self.schedule.look_at, self.schedule.look_at_resting = parts.schedule.look_at, parts.schedule.look_at_resting

    def notify(self):
        """Report an event of the replica, and return the names of the methods that this calls."""
        self.parts.reset_mock()
        self.schedule.tasks_due = False
        self.core.replica_changed(self.replica, self.now_ms)
        return {name.removeprefix("replica_set.") for name, _, _ in self.parts.mock_calls}


STATES = {
    "follower": ({}, set()),
    "leader": (LEADER, set()),
    "full disk": ({"health.no_room": "full"}, {"replica.set_room"}),
    "staging a split": ({"split_staging": 1}, {"splits.look_at"}),
    "handing over a range": ({"stored.leaving": 1}, {"splits.look_at"}),
    "failed in a split": ({"split_staging": 1, "health.failed": "bug"}, set()),
    "parked command": ({"cache.unready.parked": True}, {"aborts.look_at"}),
    "unfit follower": (DAMAGED | {"health.may_lead": False, "may_campaign": False}, set()),
    "halted leader": (UNFIT, {"halts.advance"}),
    "damaged leader": (UNFIT | DAMAGED, {"halts.advance", "lost_logs.give_up_if_blocking"}),
    "new damage": ({"health.damaged": "rot"}, {"replica.stored.note_damage"}),
    "repaired": ({"stored.damaged": "rot"}, {"replica.stored.note_damage"}),
    "lagging peer": ({"snapshots_wanted": [2]}, {"transfers.start"}),
    "split": ({"interval_changed": True, "at_rest": True, "resting": True}, {"lifecycle.record_split"}),
}


@pytest.mark.parametrize(("state", "notified"), STATES.values(), ids=STATES)
def test_a_component_is_notified_only_of_the_states_that_concern_it(state, notified):
    node = Observed(state)
    assert node.notify() == ALWAYS | notified
    assert (node.schedule.tasks_due, node.schedule.ready) == (True, {})


def test_an_unfit_leader_that_may_not_campaign_hands_over_and_is_not_listed():
    node = Observed(UNFIT)
    node.context.clocks.worse = Mock()
    node.notify()
    assert node.core.liveness.leads(1) == 3

    node.replica.may_campaign = False
    assert node.notify() == ALWAYS | {"halts.advance", "replica.hand_over"}
    assert node.core.liveness.leads(1) is None


def test_a_replica_that_stays_at_rest_wakes_no_task_unless_a_member_is_absent():
    node = Observed({"at_rest": True})
    assert node.notify() == ALWAYS
    assert (node.notify(), node.schedule.tasks_due) == ({"schedule.look_at_resting", "archiver.look_at"}, False)

    node.parts.replica_set.lifecycle.absent = {1}
    assert (node.notify(), node.replica.resting) == (ALWAYS | {"lifecycle.invite"}, False)


def test_pending_input_schedules_a_step_and_an_open_inquiry_is_reconsidered():
    node = Observed({"needs_step": True})
    node.parts.replica_set.aborts.inquiries = {1}
    assert (node.notify(), list(node.schedule.ready)) == (ALWAYS | {"aborts.look_at"}, [1])


def test_a_replica_whose_log_is_lost_is_only_queued_for_removal():
    node = Observed({"health.log_lost": "torn", "needs_step": True})
    assert node.notify() == {"failures.look_at"}
    assert (node.parts.replica_set.lost_logs.found, node.schedule.ready) == ({1: "torn"}, {})


def test_heartbeats_learn_the_term_of_the_replica():
    node = Observed({})
    node.core.liveness = Mock()
    node.notify()
    node.core.liveness.note_term.assert_called_once_with(1, 3)


@pytest.mark.parametrize("leader", ["n0", "n1", None])
def test_a_change_of_leader_is_announced_once_and_an_own_victory_brings_the_next_round_forward(leader):
    node = Observed({"leads": leader == "n0", "leader_node": None if leader == "n0" else leader})
    node.network.heartbeats.due_ms = math.inf
    told = {"replica.note_leader", "placement.leader_changed", "clients.streams.leader_changed"}
    assert node.notify() == ALWAYS | told | ({"divergences.reports.retry_soon"} if leader else set())
    assert (node.network.heartbeats.due_ms < math.inf) == (leader == "n0")

    assert node.notify() == ALWAYS
    assert node.core.leader_changes == [(1, 3, leader, node.replica.raft.loss)]


@pytest.mark.parametrize(
    ("state", "method", "stops_node"),
    [
        ({}, "clients.document_streams.look_at", False),
        ({}, "archiver.look_at", True),
        ({"at_rest": True, "resting": True}, "archiver.look_at", True),
        ({"leader_node": "n1"}, "clients.streams.leader_changed", True),
    ],
)
def test_an_exception_stops_the_node_only_in_state_that_shards_share(state, method, stops_node):
    node = Observed(state)
    reduce(getattr, method.split("."), node.parts).side_effect = KeyError
    assert "failures.contain" in node.notify()
    assert (node.context.containment.node_wide.error is not None) == stops_node


def test_the_writes_that_follow_from_an_event_are_kept_if_the_next_replica_fails():
    node = Observed({"health.damaged": "rot"})
    node.replica.stored.note_damage.side_effect = lambda cause, batch: batch.operations.append(cause)
    node.notify()
    assert node.context.turn.complete == 1
