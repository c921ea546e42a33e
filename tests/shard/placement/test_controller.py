"""Tests for each rule of the placement controller, on small clusters."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

import msgspec
import pytest

from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.raft.configuration import next_configuration
from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.placement import balance
from cluster.shard.placement.controller import Controller
from cluster.shard.placement.plan import Cause, Move, State, Transfer
from cluster.shard.placement.view import Liveness
from tests.shard.placement.executor import RULES, Executor, made, nodes

DEAD_STEPS = int(RULES.dead_after_ms / 1000) + 2


def three_of_four() -> Executor:
    return Executor(nodes("abcd"), {1: list("abc"), 2: list("bcd"), 3: list("cda"), 4: list("dab")})


def test_a_balanced_cluster_is_left_alone() -> None:
    cluster = Executor(nodes("abc"), {1: list("abc"), 2: list("bca"), 3: list("cab")})
    cluster.settle()
    assert not cluster.moves
    assert cluster.plan.settled


def test_nothing_is_ordered_until_most_shards_have_reported() -> None:
    """After an election, a shard that has not reported yet looks like one without replicas."""
    cluster = three_of_four()
    cluster.elect_controller()
    cluster.silent = {ShardId(1), ShardId(2)}
    cluster.change("d", standing=MembershipState.DECOMMISSIONING)
    cluster.run(5)
    assert "2 of 4 shards have reported" in cluster.plan.standstill
    assert not cluster.moves
    cluster.silent.clear()
    cluster.run(1)
    assert not cluster.plan.standstill


def test_after_an_election_orders_wait_a_bounded_time_for_silent_shards() -> None:
    cluster = three_of_four()
    cluster.elect_controller()
    cluster.silent = {ShardId(1), ShardId(2)}
    cluster.change("d", standing=MembershipState.DECOMMISSIONING)
    cluster.run(int(RULES.warm_up_ms / 1000) + 1)
    assert not cluster.plan.standstill
    cluster.elect_controller()
    cluster.run(1)
    assert cluster.plan.standstill, "another controller waits again"


def test_a_shard_that_has_not_reported_is_unknown_and_not_empty() -> None:
    """A shard without a report may be under-replicated; oxidecomputer/omicron#8445."""
    cluster = three_of_four()
    cluster.silent = {ShardId(1)}
    cluster.run(60)
    assert cluster.plan.shards[ShardId(1)].state is State.UNKNOWN
    assert not cluster.plan.settled
    assert not cluster.moves, "counts without it would be wrong, so nothing moves for balance"


def test_a_dead_node_is_replaced_after_its_time_and_not_before() -> None:
    cluster = three_of_four()
    cluster.run(1)
    cluster.kill("c")
    cluster.run(int(RULES.dead_after_ms / 1000) - 1)
    assert not cluster.moves["moves"]
    assert "rebuilt in" in cluster.why(1)
    cluster.settle()
    assert all("c" not in shard.nodes and len(shard.voters) == 3 for shard in cluster.shards.values())


def test_no_rebuild_is_promised_if_no_node_can_take_the_replicas() -> None:
    cluster = Executor(nodes("abc"), {1: list("abc")})
    cluster.run(1)
    cluster.kill("c")
    cluster.run(int(RULES.dead_after_ms / 1000) - 1)
    assert cluster.why(1) == "waiting: c appears dead, and no other node can take its replicas"


def test_a_dead_node_that_is_decommissioned_is_replaced_at_once() -> None:
    cluster = three_of_four()
    cluster.run(1)
    cluster.kill("c")
    cluster.change("c", standing=MembershipState.DECOMMISSIONING)
    cluster.run(int(RULES.dead_after_ms / 1000) - 5)
    assert all("c" not in shard.nodes and len(shard.voters) == 3 for shard in cluster.shards.values())


def test_a_node_that_comes_back_in_time_costs_no_move() -> None:
    cluster = three_of_four()
    cluster.kill("c")
    cluster.run(5)
    cluster.change("c", liveness=Liveness.ALIVE)
    cluster.run(DEAD_STEPS)
    assert cluster.moves["moves"] == 0


def test_one_observer_is_not_enough_to_rebuild_replicas() -> None:
    """Gossip says that the node is dead, but the leader of the shard still hears it."""
    cluster = three_of_four()
    cluster.deaf = {NodeId("a"), NodeId("b"), NodeId("d")}
    cluster.kill("c")
    cluster.run(3 * DEAD_STEPS)
    assert not cluster.moves["moves"]
    assert "can still reach it" in cluster.why(1)


def test_an_isolated_leader_is_not_enough_to_rebuild_replicas() -> None:
    cluster = three_of_four()
    cluster.run(1)
    view = cluster.view()
    unheard = {observer: {NodeId("c"): -1e9} for observer in view.nodes}
    plan = made(cluster.controller.plan(replace(view, unheard=unheard), cluster.now_ms))
    assert not plan.orders


def test_leaders_leave_a_suspect_node_at_once() -> None:
    cluster = three_of_four()
    cluster.change("a", liveness=Liveness.SUSPECT)
    cluster.run(1)
    assert cluster.leads()[NodeId("a")] == 0
    assert not cluster.moves["moves"], "its replicas stay"


def test_leaders_leave_a_node_with_a_full_disk_and_return_when_it_has_free_space() -> None:
    cluster = three_of_four()
    cluster.fill("a")
    cluster.run(1)
    assert cluster.leads()[NodeId("a")] == 0
    cluster.settle()
    assert not cluster.moves["moves"], "its replicas stay"
    cluster.fill("a", full=False)
    cluster.settle()
    assert cluster.leads()[NodeId("a")] == 1


def test_a_node_with_a_wrong_clock_gets_no_leadership_until_it_is_right() -> None:
    cluster = three_of_four()
    cluster.set_clocks(a=7_200_000.0)
    cluster.shards[ShardId(1)].leader = NodeId("b")  # as its leader does that sees its own clock
    cluster.settle()
    assert cluster.leads()[NodeId("a")] == 0
    assert cluster.moves["transfers"] <= 1, "the others may even out what they lead"
    assert "its clock is wrong" in cluster.plan.nodes[NodeId("a")].why
    cluster.set_clocks()
    cluster.settle()
    assert cluster.leads()[NodeId("a")] == 1


def test_evicted_leaders_do_not_move_to_a_node_with_a_wrong_clock() -> None:
    cluster = Executor(nodes("abc"), {1: list("abc"), 2: list("abc")})
    cluster.set_clocks(b=-60_000.0)
    cluster.change("a", standing=MembershipState.DRAINING)
    cluster.run(2)
    assert cluster.leads()[NodeId("c")] == 2


def test_a_wrong_clock_is_better_than_a_full_disk() -> None:
    cluster = Executor(nodes("abc"), {1: list("abc")})
    cluster.set_clocks(b=900.0, c=7_200_000.0)
    cluster.fill("a", "b")
    cluster.run(1)
    assert cluster.leads()[NodeId("c")] == 1


def test_clocks_are_judged_by_the_voters_of_the_shard() -> None:
    """The leader of a shard does so too. If others judged by all nodes, they would give back what it hands over."""
    cluster = Executor(nodes("abcde"), {1: list("ade"), 2: list("dbc"), 3: list("bca"), 4: list("cab"), 5: list("eab")})
    cluster.set_clocks(d=7_200_000.0, e=7_200_000.0)
    for shard, leader in ((1, "d"), (2, "b"), (5, "a")):
        cluster.shards[ShardId(shard)].leader = NodeId(leader)
    cluster.run(60)
    assert cluster.shards[ShardId(1)].leader in ("d", "e")
    assert all(cluster.shards[ShardId(shard)].leader in ("a", "b", "c") for shard in (2, 3, 4, 5))


def test_leaders_stay_when_all_disks_are_full() -> None:
    cluster = three_of_four()
    cluster.run(1)
    before = cluster.leads(), cluster.moves.copy()
    cluster.fill(*"abcd")
    cluster.run(100)
    assert (cluster.leads(), cluster.moves) == before
    assert "its disk is full, and no other voter is available" in cluster.why(1)


def test_nothing_is_ordered_while_more_than_a_third_of_the_nodes_look_dead() -> None:
    cluster = Executor(nodes("abcde"), {1: list("abc"), 2: list("bcd"), 3: list("cde")})
    cluster.settle()
    before = cluster.moves.copy()
    cluster.kill("d", "e")
    cluster.run(3 * DEAD_STEPS)
    assert cluster.moves == before
    assert "2 of 5 nodes appear dead (d, e)" in cluster.plan.standstill
    cluster.change("e", liveness=Liveness.ALIVE)
    cluster.settle()
    assert all("d" not in shard.nodes for shard in cluster.shards.values())


def test_removing_dead_nodes_lets_repairs_resume_when_too_many_look_dead() -> None:
    cluster = Executor(nodes("abcde"), {1: list("abc"), 2: list("bcd"), 3: list("cde")})
    cluster.kill("a", "d")
    cluster.run(3 * DEAD_STEPS)
    assert "2 of 5 nodes appear dead (a, d)" in cluster.plan.standstill
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert all(set(shard.nodes) == set("bce") for shard in cluster.shards.values())


def test_a_dead_node_that_is_decommissioned_counts_neither_as_dead_nor_as_alive() -> None:
    cluster = Executor(nodes("abcdefg"), {1: list("abc")})
    cluster.kill("d", "e", "f", "g")
    cluster.change("d", standing=MembershipState.DECOMMISSIONING)
    cluster.change("e", standing=MembershipState.DECOMMISSIONING)
    cluster.run(1)
    assert "2 of 5 nodes appear dead (f, g)" in cluster.plan.standstill


def test_a_shard_without_a_majority_is_not_touched() -> None:
    cluster = Executor(nodes("abcdefg"), {1: list("abc"), 2: list("cde"), 3: list("efg")})
    cluster.settle()
    cluster.kill("a", "b")
    cluster.run(3 * DEAD_STEPS)
    assert cluster.voters(1) == {"a", "b", "c"}
    assert cluster.plan.shards[ShardId(1)].state is State.UNKNOWN


def test_unsafe_shards_come_before_those_that_lost_less() -> None:
    placements = {number: list("acdef") for number in range(1, 6)} | {9: list("abcde")}
    cluster = Executor(nodes("abcdefgh"), placements, replication_factor=5)
    cluster.controller = Controller(replace(RULES, balance_after_ms=1e9))
    cluster.run(1)
    cluster.kill("a", "b")
    cluster.run(int(RULES.dead_after_ms / 1000))
    first = cluster.step().orders
    assert {order.cause for order in first if isinstance(order, Move)} == {Cause.UNSAFE, Cause.DEAD}
    assert [order.shard for order in first if isinstance(order, Move) and order.cause is Cause.UNSAFE] == [9]
    cluster.run(60)
    assert all(not shard.voters.count(NodeId("a")) for shard in cluster.shards.values())


def test_a_node_under_maintenance_leads_nothing_and_nothing_is_rebuilt_for_it() -> None:
    cluster = three_of_four()
    cluster.run(1)
    cluster.settings = replace_settings(cluster, maintenance="c", maintenance_until_ms=1_000_000 + 100_000)
    cluster.run(2)
    assert cluster.leads()[NodeId("c")] == 0
    cluster.kill("c")
    cluster.run(2 * DEAD_STEPS)
    assert not cluster.moves["moves"]
    assert "c is under maintenance" in cluster.why(1)
    cluster.settle()
    assert cluster.now_ms > 100_000, "it ends by itself"
    assert all("c" not in shard.nodes for shard in cluster.shards.values())


def test_the_maintenance_of_a_host_covers_all_its_nodes() -> None:
    placed = {1: list("ace"), 2: list("bdf")}
    cluster = Executor(nodes("abcdef", hosts="xxyyzz"), placed, maintenance="host x", maintenance_until_ms=1 << 50)
    cluster.run(2)
    assert cluster.leads()[NodeId("a")] == cluster.leads()[NodeId("b")] == 0
    cluster.kill("a", "b")
    cluster.run(2 * DEAD_STEPS)
    assert not cluster.moves["moves"]


def replace_settings(cluster: Executor, **changes: object) -> PlacementSettings:
    return msgspec.structs.replace(cluster.settings, **changes)


def test_replicas_leave_a_zone_that_they_share_without_need() -> None:
    cluster = Executor(nodes("abcd", zones="xxyz"), {1: list("abc"), 2: list("acd")})
    cluster.settle()
    for shard in cluster.shards.values():
        assert len({cluster.nodes[node].zone for node in shard.voters}) == 3


def test_replicas_leave_a_host_that_they_share_without_need() -> None:
    cluster = Executor(nodes("abcd", hosts="ppqr"), {1: list("abc")})
    cluster.settle()
    assert len({cluster.nodes[node].host for node in cluster.shards[ShardId(1)].voters}) == 3


def test_three_voters_in_two_zones_are_split_two_and_one() -> None:
    cluster = Executor(nodes("abcde", zones="xxxyy"), {1: list("abc")})
    cluster.settle()
    assert sorted(cluster.nodes[node].zone for node in cluster.shards[ShardId(1)].voters) in (["x", "x", "y"], ["x", "y", "y"])
    assert cluster.moves["moves"] == 1


def test_a_draining_node_leads_nothing_and_keeps_its_replicas() -> None:
    cluster = three_of_four()
    cluster.change("a", standing=MembershipState.DRAINING)
    cluster.settle()
    assert cluster.leads()[NodeId("a")] == 0
    assert cluster.counts()[NodeId("a")] == 3
    assert cluster.plan.nodes[NodeId("a")].why == "no leaderships left"


def test_a_draining_node_gets_no_new_replicas() -> None:
    cluster = Executor(nodes("abcde"), {number: list("abc") for number in range(1, 7)})
    cluster.change("e", standing=MembershipState.DRAINING)
    cluster.settle()
    assert cluster.counts()[NodeId("e")] == 0
    assert cluster.counts()[NodeId("d")] > 0


def test_a_decommissioned_node_is_fully_evacuated() -> None:
    cluster = three_of_four()
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert cluster.counts()[NodeId("a")] == 0
    assert all(len(shard.voters) == 3 and "a" not in shard.nodes for shard in cluster.shards.values())
    assert cluster.plan.nodes[NodeId("a")].why == "no replicas left"


def test_decommission_blockers_are_reported_per_shard() -> None:
    """cockroach#76249 and cockroachdb/docs#4435: stuck, and nobody says on what."""
    cluster = Executor(nodes("abc"), {1: list("abc"), 2: list("bca")})
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert cluster.counts()[NodeId("a")] == 2
    assert cluster.why(1).startswith("blocked: a is decommissioned, and no other node can take a replica")
    assert cluster.why(1).endswith("(b, c)")
    assert cluster.plan.nodes[NodeId("a")].why == "2 replicas left"


def test_a_node_receives_and_sends_no_more_than_two_replicas_at_a_time() -> None:
    cluster = Executor(nodes("abcd"), {number: list("abc") for number in range(1, 20)})
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.run(2)
    learning = [shard for shard in cluster.shards.values() if shard.now.learners]
    assert 1 <= len(learning) <= RULES.moves_in_max
    assert any("limit of incoming moves" in each.why for each in cluster.plan.shards.values())
    cluster.settle()
    assert cluster.counts()[NodeId("a")] == 0


def test_a_shard_grows_to_the_replication_factor_when_nodes_come() -> None:
    cluster = Executor(nodes("a"), {1: ["a"], 2: ["a"]})
    cluster.settle()
    assert cluster.plan.settled, "with one node there is nothing to wish for"
    for name in "bc":
        cluster.nodes[NodeId(name)] = nodes(name)[name]
    cluster.settle()
    assert cluster.voters(1) == cluster.voters(2) == {"a", "b", "c"}


def test_a_shard_shrinks_when_the_replication_factor_does() -> None:
    cluster = Executor(nodes("abcde"), {1: list("abcde"), 2: list("abcde")}, replication_factor=3)
    cluster.settle()
    assert all(len(shard.voters) == 3 for shard in cluster.shards.values())


def test_a_frozen_cluster_or_shard_gets_no_moves_and_reports_it() -> None:
    cluster = three_of_four()
    cluster.settings = replace_settings(cluster, frozen=True)
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.run(30)
    assert not cluster.moves
    assert "frozen" in cluster.plan.standstill
    cluster.settings = replace_settings(cluster, frozen=False, frozen_shards=(ShardId(3),))
    cluster.settle()
    assert "a" in cluster.voters(3)
    assert "a" not in cluster.voters(1)
    assert "frozen" in cluster.why(3)


def test_a_manually_moved_shard_is_left_alone() -> None:
    cluster = three_of_four()
    cluster.shards[ShardId(1)].held = "somebody moves it by hand"
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert cluster.voters(1) == {"a", "b", "c"}
    assert cluster.why(1) == "waiting: somebody moves it by hand"


def test_a_cluster_is_not_settled_while_replicas_wait_to_be_balanced() -> None:
    """`moot status` waits for it: the new node would otherwise be empty when everything is said to be done."""
    cluster = Executor(nodes("abcd"), {1: list("abc"), 2: list("abc")})
    plan = cluster.step()
    assert not plan.orders
    assert not plan.shards
    assert not plan.settled
    cluster.settle()
    assert cluster.plan.settled
    assert cluster.voters(1) | cluster.voters(2) == {"a", "b", "c", "d"}


def test_uneven_replicas_that_must_stay_where_they_are_do_not_keep_a_cluster_from_settling() -> None:
    cluster = Executor(nodes("abcd", "1233"), {1: list("abc"), 2: list("abd"), 3: list("abc"), 4: list("abd")})
    assert cluster.step().settled


def test_the_leader_of_the_system_shard_leads_a_data_shard_too() -> None:
    cluster = Executor(nodes("abc"), {0: list("cab"), 1: list("abc"), 2: list("abc"), 3: list("bac")})
    cluster.settle()
    assert cluster.leads() == {"a": 1, "b": 1, "c": 1}


def test_leaders_are_balanced_one_at_a_time() -> None:
    cluster = Executor(nodes("abc"), {number: list("abc") for number in range(1, 10)})
    handed = 0
    for _ in range(60):
        plan = cluster.step()
        transfers = [order for order in plan.orders if isinstance(order, Transfer)]
        assert len(transfers) <= 1
        handed += len(transfers)
    assert set(cluster.leads().values()) == {3}
    assert handed == 6


@pytest.mark.slow
def test_hundreds_of_leaders_are_balanced_in_batches() -> None:
    """Each plan covers all shards, so one plan per transfer would be too expensive."""
    cluster = Executor(nodes("abc"), {number: list("abc") for number in range(1, 601)})
    busy = 0
    for _ in range(100):
        before = cluster.leads()
        plan = cluster.step()
        assert len(plan.orders) <= max(1, (max(before.values()) - min(before[NodeId("b")], before[NodeId("c")])) / 8)
        busy += bool(plan.orders)
    assert set(cluster.leads().values()) == {200}
    assert 10 < busy < 50


def test_leaders_are_balanced_through_others_where_no_shard_is_shared() -> None:
    cluster = Executor(
        nodes("abc"), {1: ["a", "b"], 2: ["a", "b"], 3: ["a", "b"], 4: ["b", "c"], 5: ["b", "c"]}, replication_factor=2
    )
    cluster.settle()
    assert max(cluster.leads().values()) - min(cluster.leads().values()) <= 1


def test_a_lagging_replica_does_not_get_leadership() -> None:
    cluster = Executor(nodes("abc"), {number: list("abc") for number in range(1, 4)})
    cluster.run(10)
    view = cluster.view()
    lagging = {}
    for shard, report in view.shards.items():
        assert report is not None
        members = tuple([replace(member, lag=5_000 if member.node != "a" else 0) for member in report.status.members])
        lagging[shard] = replace(report, status=replace(report.status, members=members, leader=NodeId("a")))
    suspect = dict(view.nodes) | {NodeId("a"): replace(view.nodes[NodeId("a")], liveness=Liveness.SUSPECT)}
    plan = made(cluster.controller.plan(replace(view, shards=lagging, nodes=suspect), cluster.now_ms))
    assert not plan.orders
    assert {each.state for each in plan.shards.values()} == {State.WAITING}


def test_a_replica_that_failed_to_take_over_is_tried_last() -> None:
    """A node with a hung disk is heard, and never becomes leader."""
    cluster = Executor(nodes("abc"), {1: list("abc"), 2: list("abc"), 3: list("abc")})
    cluster.run(1)
    cluster.shards[ShardId(2)].leader = NodeId("b")
    cluster.change("a", standing=MembershipState.DRAINING)
    asked: list[NodeId] = []
    view = cluster.view()
    for second in range(12):
        plan = made(cluster.controller.plan(view, cluster.now_ms + second * 1_000))
        asked.extend(order.to for order in plan.orders if isinstance(order, Transfer) and order.shard == 1)
        assert plan.again_ms > cluster.now_ms + second * 1_000
    first, last = asked[0], asked[-1]
    assert asked == [first] * 6 + [last] * 6
    assert first != last


def test_a_useless_learner_does_not_hold_the_slot_that_its_shard_waits_for() -> None:
    cluster = Executor(nodes("abcde"), {1: list("abc"), 2: list("abc")})
    cluster.run(1)
    for number in (1, 2):
        shard = cluster.shards[ShardId(number)]
        shard.now = next_configuration(shard.now, shard.now.voters, (ReplicaId(9),), ((ReplicaId(9), NodeId("e")),))
        shard.leader = NodeId("a")
    cluster.kill("e")
    cluster.change("c", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert all(set(shard.nodes) == {"a", "b", "d"} for shard in cluster.shards.values())


def test_a_learner_that_no_move_needs_is_removed() -> None:
    cluster = three_of_four()
    cluster.settle()
    cluster.nodes[NodeId("e")] = nodes("e")["e"]
    cluster.settings = replace_settings(cluster, frozen=True)
    cluster.run(1)
    shard = cluster.shards[ShardId(1)]
    shard.now = next_configuration(shard.now, shard.now.voters, (ReplicaId(9),), ((ReplicaId(9), NodeId("e")),))
    cluster.change("e", standing=MembershipState.DRAINING)
    cluster.settings = replace_settings(cluster, frozen=False)
    cluster.settle()
    assert "e" not in shard.nodes


@pytest.mark.slow
def test_a_new_controller_continues_the_moves_of_its_predecessor() -> None:
    cluster = three_of_four()
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    for _ in range(400):
        cluster.elect_controller()
        cluster.step()
    assert all("a" not in shard.nodes and len(shard.voters) == 3 for shard in cluster.shards.values())
    assert cluster.moves["moves"] == 3, "nothing was begun twice"


def test_a_plan_says_in_which_term_it_was_made() -> None:
    cluster = three_of_four()
    cluster.elect_controller()
    assert cluster.step().term == cluster.term


def test_the_system_shard_is_kept_at_three_to_five_voters_over_zones() -> None:
    cluster = Executor(nodes("abcdefg", zones="xxxyyzz"), {0: list("abcdefg"), 1: list("abc")})
    cluster.settle()
    assert len(cluster.voters(0)) == 5
    assert sorted(cluster.nodes[NodeId(name)].zone for name in cluster.voters(0)) in (
        ["x", "x", "y", "y", "z"],
        ["x", "x", "y", "z", "z"],
        ["x", "y", "y", "z", "z"],
    )
    small = Executor(nodes("abcd", zones="xxyz"), {0: list("ab")}, replication_factor=1)
    small.settle()
    assert {small.nodes[NodeId(name)].zone for name in small.voters(0)} == {"x", "y", "z"}
    four = Executor(nodes("abcd"), {0: list("abcd"), 1: list("abc")})
    four.settle()
    assert len(four.voters(0)) == 4, "nothing is gained by taking one away"


def test_the_system_shard_leaves_a_dead_node_and_a_decommissioned_one() -> None:
    cluster = Executor(nodes("abcde"), {0: list("abcd"), 1: list("abc")})
    cluster.change("a", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert "a" not in cluster.shards[ShardId(0)].nodes
    cluster.kill("b")
    cluster.settle()
    assert "b" not in cluster.shards[ShardId(0)].nodes
    assert len(cluster.voters(0)) >= 3


@pytest.mark.parametrize(("names", "factor", "left"), [("ab", 1, "a"), ("abc", 1, "ab"), ("abc", 3, "abc")])
def test_the_system_shard_shrinks_with_the_cluster_down_to_the_replication_factor(names: str, factor: int, left: str) -> None:
    """It should have three voters. But with a lower factor a decommission may leave fewer nodes, and has to end."""
    cluster = Executor(nodes(names), {0: list(names)}, replication_factor=factor)
    cluster.change(names[-1], standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert cluster.voters(0) == set(left), cluster.why(0)


def test_a_shared_zone_costs_the_voter_that_must_not_lead_and_not_the_leader() -> None:
    """Without either voter the others would stand equally far apart. The leader could not have gone: nobody could take over."""
    cluster = Executor(nodes("abc", "yzz"), {1: list("bc")})
    cluster.change("c", standing=MembershipState.DECOMMISSIONING)
    cluster.settle()
    assert cluster.voters(1) == {"a", "b"}, cluster.why(1)


@pytest.mark.parametrize("what", ["at rest", "its leader has to go", "a voter is dead"])
def test_a_plan_pauses_after_each_shard(what: str) -> None:
    """A node that planned for thousands of shards at once would be silent for too long."""
    cluster = Executor(nodes("abcd"), {number: list("abc") for number in range(1, 501)})
    cluster.run(1)
    if what == "its leader has to go":
        cluster.change("a", standing=MembershipState.DRAINING)
    elif what == "a voter is dead":
        cluster.change("c", liveness=Liveness.DEAD, standing=MembershipState.DECOMMISSIONING)
    pauses = sum(1 for _ in cluster.controller.plan(cluster.view(), cluster.now_ms))
    assert pauses >= len(cluster.shards) * (1 if what == "at rest" else 3)


@pytest.mark.slow
def test_shards_with_the_same_placement_are_compared_once() -> None:
    """Zones of different sizes can never have even counts, so each plan looks for moves that would help."""
    cluster = Executor(nodes("abcde", "xxyyz"), {number: ["ab"[number % 2], "cd"[number % 2], "e"] for number in range(1, 501)})
    cluster.settle()
    with patch.object(balance, "_keeps_distance", side_effect=balance._keeps_distance) as compared:
        cluster.run(1)
    assert not cluster.plan.orders
    assert 0 < compared.call_count < 50


@pytest.mark.slow
def test_many_leaderships_leave_a_node_at_a_time_and_each_goes_to_one_successor() -> None:
    """The shards have different voters, so the least busy one is not the same for every successor."""
    placements = {number: ["a", *("cd", "bc")[number % 2]] for number in range(1, 101)}
    cluster = Executor(nodes("abcd"), placements)
    cluster.settle()
    assert max(cluster.leads().values()) - min(cluster.leads().values()) <= 1
