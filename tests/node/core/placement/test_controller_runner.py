"""Tests for how the leader of the system shard collects reports, decides when to plan, and distributes orders."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from cluster.ids import SHARD_ID_MAX
from cluster.node.admin.leader_messages import ExplainPlacementRequest
from cluster.node.admin.shards.placement import explain_placement_as_leader
from cluster.node.core.placement.controller import SPLIT_AGAIN_MS
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.nodes import MembershipState
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem, ReportItem, ShardState, Weight
from cluster.shard.placement.view import Liveness, NodeView
from tests.node.core.placement.stand_ins import RULES, Node, Replica


def state(shard, voters="abc", learners="", term=1, weight=None):
    now = Replica(shard, voters, learners).raft.configuration
    return ShardState(shard, term, 7, True, now.voters, now.learners, (), 5, now.places, (0,) * len(now.places), 9, "", weight)


def receive(node, sender, *led, base=0, version=1, lost=(), unheard=(), now_ms=100):
    node.agent.on_item(sender, ReportItem(base, version, list(led), list(lost), list(unheard)), now_ms)


def decide(node, now_ms=100):
    """Run a round, and return what is sent to each peer."""
    list(node.agent.controller.decide(now_ms))
    return dict(node.take_sent())


def leaders(node):
    decide(node)
    return {shard: report.status.leader for shard, report in node.agent.controller.view.shards.items() if report}


@pytest.fixture
def node():
    """The leader of the system shard, after its first round."""
    node = Node()
    node.lead(0)
    assert decide(node, 50) == dict.fromkeys("bcde", OrderItem(1, 0, [])), "it requests full reports"
    return node


def test_each_report_is_confirmed_once_and_a_gap_requests_a_full_report(node) -> None:
    for base, version, confirmed in ((0, 3, 3), (3, 5, 5), (3, 6, 0), (5, 7, 0)):
        receive(node, "b", state(1 if confirmed else 2), base=base, version=version)
        assert decide(node) == {"b": OrderItem(1, confirmed, [])}
        assert decide(node) == {}
    assert leaders(node) == {1: "b"}


def test_a_shard_belongs_to_the_reporter_with_the_highest_term(node) -> None:
    receive(node, "b", state(1), state(2), state(SHARD_ID_MAX + 1))
    receive(node, "c", state(1, term=2))
    receive(node, "b", state(1), base=1)
    assert leaders(node) == {1: "c", 2: "b"}

    receive(node, "b", lost=[1, 9], base=1)
    assert leaders(node) == {1: "c", 2: "b"}

    receive(node, "c", lost=[1], base=1)
    assert leaders(node) == {2: "b"}

    receive(node, "b")
    assert leaders(node) == {}, "a full report replaces the earlier ones"


@pytest.mark.parametrize("change", ["term", "follower", "removed", "no registry"])
def test_nothing_is_kept_from_an_earlier_leadership(node, change) -> None:
    runner, system, registry = node.agent.controller, node.replicas[0], node.metadata.current.nodes
    receive(node, "b", state(1, learners="d", term=5), unheard=[("e", 0)])
    decide(node)
    assert (runner.view.led_since_ms, runner.move_times.begun_ms) == (50, {1: 100})

    if change == "term":
        system.raft.term += 1
    else:
        system.serves = change != "follower"
        node.decide(nodes=() if change == "no registry" else registry)
        if change == "removed":
            del node.replicas[0]
        receive(node, "c", state(2))
        assert (decide(node), runner.plan, runner.view) == ({}, None, None)
        node.replicas[0], system.serves = system, True
        node.decide(nodes=registry)

    assert decide(node, 200) == dict.fromkeys("bcde", OrderItem(system.raft.term, 0, []))
    assert (leaders(node), runner.view.unheard, runner.view.led_since_ms, runner.move_times.finished) == ({}, {}, 200, 0)
    receive(node, "c", state(1))
    assert leaders(node) == {1: "c"}


@pytest.mark.parametrize("serves", [True, False])
def test_a_plan_is_discarded_if_its_term_ends_while_it_is_computed(node, serves) -> None:
    receive(node, "b", state(1, learners="d"))
    steps = node.agent.controller.decide(100)
    next(steps)

    node.replicas[0].raft.term += 1
    node.replicas[0].serves = serves
    list(steps)
    assert (node.agent.controller.plan, node.sent) == (None, [])


@pytest.mark.parametrize(
    ("change", "replans"),
    [
        (lambda node: receive(node, "b", base=1, unheard=[("e", 50)]), False),
        (lambda node: receive(node, "b", unheard=[("e", 0)]), True),
        (lambda node: receive(node, "b", state(1), base=1, unheard=[("e", 0)]), True),
        (lambda node: receive(node, "b", base=1, lost=[1], unheard=[("e", 0)]), True),
        (lambda node: receive(node, "b", base=1), True),
        (lambda node: node.decide(), True),
        (lambda node: setattr(node.agent.controller, "full_nodes", lambda: ["c"]), True),
    ],
)
def test_a_new_plan_is_made_only_after_a_change(node, change, replans) -> None:
    receive(node, "b", unheard=[("e", 0)])
    receive(node, "c")
    decide(node)
    before = node.agent.controller.plan

    change(node)
    decide(node)
    assert (node.agent.controller.plan is not before) == replans


def test_a_dead_voter_is_replaced_when_the_timer_of_the_plan_expires(node) -> None:
    receive(node, "b", state(1), unheard=[("c", 30)])
    due_ms = 70 + RULES.dead_after_ms
    assert decide(node, due_ms - 1)["b"].orders == []
    assert decide(node, due_ms)["b"].orders == [OrderedMove(1, "c", "d", None)]


@pytest.mark.parametrize(
    ("reported", "order"),
    [
        (state(1, "acd"), None),
        (state(1, "acd", "e"), OrderedMove(1, "e", "", 7)),
        (state(1, "ac"), OrderedMove(1, "", "d", None)),
    ],
)
def test_orders_are_repeated_to_the_leader_and_withdrawn_once(node, reported, order) -> None:
    node.register("b", standing=MembershipState.DRAINING)
    leader = "c" if order else "b"
    receive(node, leader, reported if order else state(1), version=4)
    assert [decide(node), decide(node)] == [{leader: OrderItem(1, 4, [order or OrderedTransfer(1, "a")])}] * 2

    receive(node, "d", state(1, "acd", term=2))
    assert decide(node) == {leader: OrderItem(1, 4, []), "d": OrderItem(1, 1, [])}
    assert decide(node) == {}


def test_the_controller_executes_its_own_orders_without_a_message(node) -> None:
    receive(node, "a", state(1, learners="d"))
    assert decide(node) == {}
    assert node.agent.orders.moves == {1: OrderedMove(1, "d", "", 7)}


def test_a_split_is_requested_until_it_is_planned_unless_the_weight_predates_a_split(node) -> None:
    heavy = Weight(HASH_SPACE, documents=2 * RULES.split_documents, at=77)
    receive(node, "c")
    receive(node, "b", state(1, weight=heavy))
    decide(node, 99)
    assert node.proposed == []

    receive(node, "b", state(1, weight=msgspec.structs.replace(heavy, end=HASH_SPACE // 2)))
    for now_ms, requests in ((100, 1), (99 + SPLIT_AGAIN_MS, 1), (100 + SPLIT_AGAIN_MS, 2)):
        decide(node, now_ms)
        assert [(each.channel, each.payload) for each in node.proposed] == [("split", b'{"shard":1,"at":77}')] * requests
    assert (node.streams, [each.id for each in node.proposed]) == (1, [1, 2])
    assert [each.shard for each in node.agent.controller.view.ranges] == [1, 2]


@pytest.mark.parametrize(
    ("silences_ms", "expected"),
    [
        ({}, (Liveness.UNKNOWN, 50)),
        ({"e": None}, (Liveness.UNKNOWN, 50)),
        ({"a": 10}, (Liveness.DEAD, 90)),
        ({"a": 10, "b": None}, (Liveness.ALIVE, 50)),
        ({"a": 10, "d": None}, (Liveness.DEAD, 90)),
        ({"a": 10, "b": None, "c": 30}, (Liveness.DEAD, 90)),
        ({"a": 10, "b": 20, "c": 30}, (Liveness.DEAD, 80)),
    ],
)
def test_without_gossip_a_node_is_dead_since_most_reachable_reporters_lost_it(node, silences_ms, expected) -> None:
    node.unheard = {"d"}
    for sender, silence_ms in silences_ms.items():
        receive(node, sender, unheard=[("e", silence_ms)] if silence_ms else [])
    decide(node)

    view = node.agent.controller.view.nodes["e"]
    assert (view.liveness, view.since_ms) == expected


@pytest.mark.parametrize("clocks_differ", [False, True])
def test_the_view_of_the_nodes_combines_the_registry_gossip_disks_and_clocks(node, clocks_differ) -> None:
    runner = node.agent.controller
    runner.gossip_liveness = lambda: {"a": (Liveness.DEAD, 5), "b": (Liveness.SUSPECT, 6)}
    runner.full_nodes = lambda: ["b"]
    node.clocks.off, node.clocks.peers_ahead_ms = clocks_differ, lambda: {"b": 900.0}
    node.register("b", directory=b"", zone="z", host_label="h", standing=MembershipState.DRAINING)
    node.register("c", directory=b"")
    node.register("e", standing=MembershipState.REMOVED)
    decide(node)

    own_ms, other_ms = (0.0, 900.0) if clocks_differ else (None, None)
    assert list(runner.view.nodes.values()) == [
        NodeView("a", MembershipState.ACTIVE, Liveness.ALIVE, 5, clock_ahead_ms=own_ms),
        NodeView("b", MembershipState.DRAINING, Liveness.SUSPECT, 6, "z", "h", True, other_ms),
        NodeView("c", MembershipState.ACTIVE, Liveness.UNKNOWN, 50, labels_known=False),
        NodeView("d", MembershipState.ACTIVE, Liveness.UNKNOWN, 50),
    ]


def test_the_controller_plans_with_the_round_trips_that_registered_nodes_report(node) -> None:
    for sender in ("b", "stranger"):
        node.agent.on_item(sender, ReportItem(0, 1, [], [], [], (("c", 30),)), 100)
    decide(node)
    assert node.agent.controller.view.round_trips_ms == {"b": {"c": 30}}


@pytest.mark.parametrize(("only", "shards"), [(None, [0, 2]), (1, []), (2, [2])])
async def test_the_plan_explains_all_unsettled_shards_or_one_shard_with_its_callers(node, only, shards) -> None:
    called = msgspec.structs.replace(state(1), callers=(("c", 20),))
    for sender, led in [("a", [called]), ("b", []), ("c", [])]:
        round_trips = tuple((other, 30) for other in "abc" if other != sender)
        node.agent.on_item(sender, ReportItem(0, 1, led, [], [], round_trips), 100)
    decide(node)
    node.replica_set = SimpleNamespace(placement=node.agent)
    context = SimpleNamespace(core=node, monotonic_ms=lambda: 100)
    explained = await explain_placement_as_leader(context, ExplainPlacementRequest(shard_id=only))
    assert ([each.shard_id for each in explained.shards], bool(explained.callers)) == (shards, only == 1)
