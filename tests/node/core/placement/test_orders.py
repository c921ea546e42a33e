"""Tests for the conditions under which a leader takes a step for the placement controller or an operator."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import msgspec
import pytest

from cluster.errors import ChangePending, InvalidRequest, StaleConfiguration, StaleRoute, Unavailable
from cluster.node.core.placement import confchange
from cluster.node.core.placement.confchange import BY_HAND_MS, DONE_BY_HAND_MS, REPLACING_MS, status_of
from cluster.node.core.placement.index_builds import KNOWN_MS
from cluster.node.core.placement.orders import ORDERS_LAST_MS, STEP_MS
from cluster.raft.election import BEHIND_ENTRIES
from cluster.raft.events import ChangeConfiguration, Transfer
from cluster.shard.map.map import Split
from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.map.recoveries import IDS_SKIPPED
from cluster.shard.messages.files import FilesQuery, FilesReply
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.placement.move import Action, Step
from tests.node.core.placement.stand_ins import LAST_INDEX, RULES, Node

ADD_D = ChangeConfiguration((1, 2, 3), (4,), ((4, "d"),))


@pytest.fixture
def node():
    return Node()


def order(node, *orders, term=1, now_ms=0):
    node.agent.on_item("e", OrderItem(term, 0, list(orders)), now_ms)


def take_events(node, now_ms):
    """Let the agent work, and return the events that it has passed to shard 1."""
    node.agent.tick(now_ms)
    events, node.replicas[1].events = node.replicas[1].events, []
    return events


def test_a_move_is_stepped_at_intervals_until_its_order_expires(node) -> None:
    node.lead(1)
    order(node, OrderedMove(1, "b", "d"), now_ms=10)
    for after_ms, steps in ((0, 1), (STEP_MS - 1, 0), (STEP_MS, 1), (ORDERS_LAST_MS - STEP_MS, 1), (ORDERS_LAST_MS, 0)):
        assert take_events(node, 10 + after_ms) == [ADD_D] * steps
    assert (node.agent.orders.moves, node.agent.orders.due_ms) == ({}, float("inf"))

    order(node, OrderedTransfer(1, "b"), now_ms=6_000)
    assert take_events(node, 6_000 + ORDERS_LAST_MS) == []


def test_a_list_of_orders_replaces_the_last_unless_its_term_is_lower(node) -> None:
    node.lead(1)
    order(node, OrderedMove(1, "", "d"), term=2)
    order(node, OrderedTransfer(1, "b"), term=1)
    assert take_events(node, 0) == [ADD_D]

    order(node, term=2)
    assert (node.agent.orders.due_ms, take_events(node, 500)) == (float("inf"), [])


def test_a_transfer_is_attempted_once_per_list_and_a_failure_affects_no_other_order(node) -> None:
    node.lead(1)
    node.lead(2)
    order(node, OrderedTransfer(3, "b"), OrderedTransfer(1, "b"), OrderedMove(2, "b", "d"))
    assert [take_events(node, 0), take_events(node, STEP_MS)] == [[Transfer(2)], []]


@pytest.mark.parametrize(
    ("move", "continues"),
    [(("d", "", 7), True), (("d", "", 6), False), (("e", "", None), False), (("b", "x", None), False)],
    ids=["current", "stale", "complete", "unknown node"],
)
def test_a_move_is_dropped_when_it_is_complete_or_impossible(node, move, continues) -> None:
    node.lead(1, learners="d")
    order(node, OrderedMove(1, *move))
    assert take_events(node, 0) == [ChangeConfiguration((1, 2, 3))] * continues
    assert bool(node.agent.orders.moves) == continues


@pytest.mark.parametrize("ordered", [OrderedMove(1, "b", "d"), OrderedTransfer(1, "b")])
def test_an_order_waits_while_its_shard_is_held_and_its_effect_is_reported(node, ordered) -> None:
    replica = node.lead(1)
    node.changes.replaces(1, "c", -REPLACING_MS)
    order(node, ordered)
    assert take_events(node, 0) == []

    take_events(node, 1_000)
    order(node, ordered, now_ms=1_001)
    assert len(take_events(node, 1_001)) == 1

    replica.configure("abc", index=8)
    order(node, now_ms=1_002)
    take_events(node, 2_000)
    assert [state.index for state in node.sent[-1][1].led] == [8]


@pytest.mark.parametrize(
    ("to", "lag", "transferring_to", "transfers"),
    [("b", 0, None, 1), ("b", 1, None, 0), ("b", 0, 3, 0), ("d", 0, None, 0), ("e", 0, None, 0)],
)
def test_an_ordered_transfer_needs_a_voter_that_has_caught_up(node, to, lag, transferring_to, transfers) -> None:
    replica = node.lead(1, learners="d")
    replica.lag("b", RULES.catch_up_entries + lag)
    replica.raft.transferring_to = transferring_to
    node.changes.ordered_transfer(1, to, RULES.catch_up_entries, 0)
    assert replica.events == [Transfer(2)] * transfers


@pytest.mark.parametrize(
    ("act", "held_ms"),
    [
        (lambda changes: changes.change(1, 7, (1, 2), (3,), (), 50), BY_HAND_MS),
        (lambda changes: changes.move_step(1, "b", "d", 50), BY_HAND_MS),
        (lambda changes: changes.move_step(1, "d", None, 50), DONE_BY_HAND_MS),
        (lambda changes: changes.replaces(1, "b", 50), REPLACING_MS),
    ],
)
def test_a_shard_is_held_for_a_while_after_a_manual_step_or_a_lost_replica(node, act, held_ms) -> None:
    node.lead(1)
    act(node.changes)
    assert not node.changes.hold_reason(2, 50)
    assert [bool(node.changes.hold_reason(1, 50 + held_ms + late_ms)) for late_ms in (0, 0, 1)] == [True, True, False]


@pytest.mark.parametrize(
    ("voters", "leaving", "conditions", "waits_for"),
    [
        ("abc", "b", "", ""),
        ("abc", "b", "replacing", "replacing"),
        ("abc", "b", "no-files", "large files"),
        ("abc", "b", "expects-history", "history"),
        ("abc", "a", "expects-history", "history"),
        ("abc", None, "expects-history split indexes unfit", ""),
        ("abc", "b", "expects-history unheard", ""),
        ("a", "a", "expects-history", "history"),
        ("abc", "b", "heir", "history"),
        ("abc", "b", "heir damaged", ""),
        ("abc", "b", "no-heir", ""),
        ("abc", "b", "split", "split off"),
        ("abc", "b", "split confirmed", ""),
        ("abc", "b", "other-split", ""),
        ("abc", "b", "indexes", ""),
        ("abc", "b", "unfit", ""),
        ("abc", "b", "indexes unfit", "indexes"),
        ("abc", "a", "indexes unfit", "indexes"),
        ("abc", "b", "indexes unfit unheard", ""),
        ("abc", "b", "indexes unfit disconnected", ""),
        ("a", "a", "", ""),
        ("a", "a", "unfit", "only voter"),
        ("abc", "a", "", "must transfer"),
    ],
)
def test_a_learner_replaces_a_voter_only_if_nothing_is_lost(node, monkeypatch, voters, leaving, conditions, waits_for) -> None:
    replica, given = node.lead(1, voters, "d"), conditions.split()
    node.changes.has_files = lambda *_: "no-files" not in given
    node.changes.can_take_over = lambda *_: "unfit" not in given
    node.changes.replaces(1, "d" if "replacing" in given else "e", 0)
    node.unheard = {"b"} if "unheard" in given else set()
    node.connected -= {"b"} if "disconnected" in given else set()
    replica.stored.expects_history, replica.health.damaged = "expects-history" in given, "damaged" in given
    replica.cache.indexer.has_indexes = "indexes" in given
    if "heir" in conditions:
        replica.stored.leaving = SimpleNamespace(heir=SimpleNamespace(shard=2 if "heir" in given else NO_HEIR))
    if "split" in conditions:
        node.decide(shard_map=SimpleNamespace(splits=[Split(1 if "split" in given else 2, 5, 3)]))
    monkeypatch.setattr(confchange, "is_unconfirmed", lambda replica: "confirmed" not in given)

    step = node.changes.ordered_move(1, leaving, "d", None, 0)
    assert (step.action, len(replica.events)) == ((Action.WAIT, 0) if waits_for else (Action.CHANGE, 1))
    assert waits_for in step.why


def test_a_learner_is_added_without_waiting_for_history(node) -> None:
    node.lead(1).stored.expects_history = True
    assert node.changes.move_step(1, "b", "d", 0).places == ((4, "d"),)


@pytest.mark.parametrize("unfit", ["avoided", "building", "unheard", "disconnected", None])
def test_a_manual_move_hands_leadership_to_a_voter_that_can_use_it(node, unfit) -> None:
    replica = node.lead(1, learners="d")
    node.changes.builds.note_build("b", 1 if unfit == "building" else 2, 0)
    node.unheard = {"b"} if unfit == "unheard" else set()
    node.connected -= {"b"} if unfit == "disconnected" else set()
    node.changes.move_step(1, "a", "d", 0, avoided=["b"] if unfit == "avoided" else [])
    assert replica.events == [Transfer(3 if unfit else 2)]


def test_a_refused_step_waits_and_a_faulty_one_halts_only_its_replica(node) -> None:
    replica = node.lead(1)
    node.turn.batch.operations = ["an earlier write"]
    replica.refusal = ChangePending("another change is pending")
    assert node.changes.move_step(1, "b", "d", 0) == Step(Action.WAIT, "another change is pending")
    assert (list(node.schedule.ready), node.changed, node.turn.complete) == ([1], [1], 1)

    replica.error = InvalidRequest("no such voter")
    with pytest.raises(InvalidRequest):
        node.changes.transfer(1, "a", 0)
    assert node.halted == []

    replica.error = ZeroDivisionError()
    with pytest.raises(Unavailable, match="halted"):
        node.changes.transfer(1, "b", 0)
    assert node.halted == [(1, replica.error)]


def test_a_step_is_taken_only_on_the_configuration_and_nodes_for_which_it_was_computed(node) -> None:
    replica = node.lead(1)
    status, step = status_of(replica), Step(Action.CHANGE, "", ADD_D.voters, ADD_D.learners, ADD_D.places)
    node.changes.take_step(replica, status, step, 0)

    replica.configure("abc", index=8)
    with pytest.raises(StaleConfiguration):
        node.changes.take_step(replica, status, step, 0)
    with pytest.raises(InvalidRequest, match="no node x"):
        node.changes.change(1, 8, (1, 2, 3), (4,), ((4, "x"),), 0)
    with pytest.raises(StaleRoute) as refused:
        node.changes.transfer(2, "b", 0)
    assert (replica.events, refused.value.details["leader"]) == ([ADD_D], "b")


def test_a_follower_reports_its_leader_and_no_lag(node) -> None:
    replica = node.lead(1)
    replica.raft.progress = {1: LAST_INDEX, 2: LAST_INDEX - 3}
    assert [member.lag for member in node.changes.status(1).members] == [0, 3, LAST_INDEX]

    replica.follow("c")
    assert (node.changes.status(1).leader, [member.lag for member in node.changes.status(1).members]) == ("c", [0, 0, 0])


@pytest.mark.parametrize("reason", ["urgent", "full", "building too", "finished", None])
def test_leadership_goes_to_a_replica_that_builds_an_index_only_if_it_cannot_wait(node, reason) -> None:
    replica, now_ms = node.lead(1), 10 + KNOWN_MS - (reason != "finished")
    replica.health.no_room, replica.cache.indexer.is_build_long = reason == "full", reason == "building too"
    node.changes.builds.note_build("b", 2, 0)
    node.changes.builds.note_build("b", 1, 10)
    assert node.changes.builds.builders(None, now_ms) == (set() if reason == "finished" else {"b"})

    with nullcontext() if reason else pytest.raises(Unavailable, match="building"):
        node.changes.transfer(1, "b", now_ms, **{"is_urgent": True} if reason == "urgent" else {})
    assert replica.events == [Transfer(2)] * bool(reason)


@pytest.mark.parametrize(("is_long", "spaces", "announced"), [(True, ("s",), 1), (False, ("s",), 0), (True, (), 0)])
def test_a_long_build_is_announced_to_the_connected_members(node, is_long, spaces, announced) -> None:
    replica = node.lead(1)
    replica.cache.indexer.is_build_long, replica.cache.indexer.building = is_long, spaces
    node.connected.remove("c")
    node.agent.look_at(replica, 0)
    assert node.sent == [("b", FilesQuery(1, spaces))] * announced


@pytest.mark.parametrize("obstacle", [None, "short", "behind", "unfit", "clock", "draining", "maintenance", "gone", "shard"])
def test_a_leader_in_a_long_build_hands_over_to_a_voter_that_is_ready(node, obstacle) -> None:
    replica = node.lead(1)
    replica.cache.indexer.is_build_long = obstacle != "short"
    node.clocks.worse = lambda replica: [2 if obstacle == "clock" else 3]
    node.register("b" if obstacle == "draining" else "c", standing=MembershipState.DRAINING)
    node.decide(placement=PlacementSettings(maintenance="b", maintenance_until_ms=1_000_000 + (obstacle == "maintenance")))
    node.connected -= {"b"} if obstacle == "gone" else set()

    healthy_at = None if obstacle == "unfit" else LAST_INDEX - BEHIND_ENTRIES + (obstacle != "behind")
    node.changes.offer_successor("b", FilesReply(2 if obstacle == "shard" else 1, healthy_at), 0)
    assert replica.events == ([] if obstacle else [Transfer(2)])


def test_a_distant_voter_is_ready_although_the_leader_has_applied_much_since_it_asked(node) -> None:
    replica = node.lead(1)
    replica.cache.indexer.is_build_long = True
    replica.cache.indexer.building = ("notes",)
    node.changes.builds.announce(replica, 0)
    replica.applied += 2 * BEHIND_ENTRIES
    node.changes.offer_successor("b", FilesReply(1, LAST_INDEX), 0)
    assert replica.events == [Transfer(2)]


@pytest.mark.parametrize("case", ["moved", "follower", "initial", "joint", "learner", "unknown"])
def test_a_leader_proposes_only_committed_new_voters_for_the_map(node, case) -> None:
    replica = node.lead(9 if case == "unknown" else 1)
    replica.configure("abd", outgoing="abc" * (case == "joint"), index=0 if case == "initial" else 8)
    if case == "follower":
        replica.follow("b")
    if case == "learner":
        replica.configure("abc", "d", index=8)
    node.routing.map = {1: node.routing.map.shard(0)}

    assert node.agent.look_at(replica, 0) == (case == "moved")
    expected = {"shard": 1, "configured": 8, "replicas": [[1, "a"], [2, "b"], [4, "d"]]}
    assert [msgspec.json.decode(each.payload) for each in node.proposed] == [expected] * (case == "moved")
    assert node.streams == len(node.proposed)


@pytest.mark.parametrize("recovered", [False, True])
def test_a_reused_index_is_proposed_only_after_a_recovery(node, recovered):
    replica = node.lead(1, "abd")
    replica.replica += IDS_SKIPPED * recovered
    node.routing.map = {1: msgspec.structs.replace(node.routing.map.shard(0), configured=7)}
    assert (node.agent.look_at(replica, 0), len(node.proposed)) == (recovered, int(recovered))
