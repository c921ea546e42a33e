"""Tests for the reports of shard leaders to the placement controller, and for the agent that schedules them."""

from __future__ import annotations

import random

import pytest

from cluster.node.core.placement.agent import INTERVAL_MS, LOOK_AT_CLOCK_EVERY
from cluster.node.core.placement.confchange import status_of
from cluster.node.core.placement.load import WINDOW_MS
from cluster.node.core.placement.reports import IDLE_REPORT_MS, RESEND_MS
from cluster.shard.map.nodes import PlacementSettings
from cluster.shard.messages.placement import OrderedTransfer, OrderItem, ReportItem
from cluster.shard.placement.move import CATCH_UP_ENTRIES
from cluster.shard.placement.rules import PlacementRules
from tests.node.core.placement.stand_ins import Node
from tests.seeds import seeds


def report(node, now_ms, *, confirmed=True):
    """Return the report that is due, if any."""
    list(node.agent.reporter.report(now_ms))
    for controller, item in node.take_sent():
        assert controller == node.controller
        if confirmed:
            node.agent.on_item(controller, OrderItem(1, item.version, []), now_ms)
        return item
    return None


def shards_in(item):
    return sorted(state.shard for state in item.led), item.lost


@pytest.fixture
def node():
    """A node that leads two shards, and whose first report is confirmed."""
    node = Node()
    node.lead(1)
    node.lead(2, "acd")
    first = report(node, 0)
    assert (first.base, shards_in(first)) == (0, ([1, 2], []))
    return node


def test_an_idle_node_sends_only_an_occasional_empty_report(node) -> None:
    node.agent.look_at(node.replicas[1], 1)
    node.agent.leader_changed(9)
    assert report(node, IDLE_REPORT_MS - 1) is None

    item = report(node, IDLE_REPORT_MS)
    assert item == ReportItem(item.version, item.version, [], [], [])


def test_a_report_is_resent_with_all_changes_since_the_confirmed_version(node) -> None:
    node.replicas[1].raft.term += 1
    node.agent.look_at(node.replicas[1], 1)
    first = report(node, 100, confirmed=False)
    assert report(node, 99 + RESEND_MS) is None
    assert report(node, 100 + RESEND_MS, confirmed=False) == first

    del node.replicas[2]
    node.agent.leader_changed(2)
    second = report(node, 3_000, confirmed=False)
    assert (second.base, shards_in(second)) == (first.base, ([1], [2]))

    node.agent.on_item("e", OrderItem(1, first.version, []), 3_001)
    third = report(node, 3_000 + RESEND_MS)
    assert (third.base, shards_in(third)) == (first.version, ([], [2]))


@pytest.mark.parametrize(
    ("sender", "term", "version", "full"), [("e", 1, 0, True), ("e", 1, 99, True), ("d", 1, 0, False), ("e", 0, 0, False)]
)
def test_only_the_current_controller_can_request_a_full_report(node, sender, term, version, full) -> None:
    node.agent.on_item(sender, OrderItem(term, version, []), 1)
    item = report(node, 2)
    assert (item and (item.base, shards_in(item))) == ((0, ([1, 2], [])) if full else None)


def test_a_new_controller_gets_a_full_report_at_once(node) -> None:
    node.controller = None
    assert report(node, 1) is None

    node.controller = "d"
    item = report(node, 2)
    assert (item.base, shards_in(item)) == (0, ([1, 2], []))


def test_unreachable_peers_are_reported_with_the_length_of_their_silence(node) -> None:
    node.unheard = {"b"}
    assert report(node, 100).unheard == [("b", 0)]
    assert report(node, 200) is None

    node.unheard = {"b", "c"}
    assert report(node, 500).unheard == [("b", 400), ("c", 0)]

    node.unheard = {"c"}
    node.peers.remove("c")
    assert report(node, 600).unheard == []


@pytest.mark.parametrize("change", ["learner", "joint", "uncommitted", "held", "lag", "transfer", "ordered", None])
def test_a_shard_in_the_middle_of_a_change_is_checked_before_every_report(node, change) -> None:
    replica = node.replicas[1]
    replica.configure("abc", "d" * (change == "learner"), "abd" * (change == "joint"), index=8)
    replica.raft.committed_configured_index -= change == "uncommitted"
    replica.raft.transferring_to = 2 if change == "transfer" else None
    replica.lag("b", CATCH_UP_ENTRIES + (change == "lag"))
    if change == "held":
        node.changes.replaces(1, "b", 0)
    node.agent.reporter.look_at(1)
    assert bool(report(node, 1).led[0].held) == (change == "held")

    if change == "ordered":
        node.agent.reporter.watch(1)
    replica.configure("abc", index=9)
    replica.raft.transferring_to = None
    assert (report(node, 2_000) is not None) == (change is not None)

    replica.configure("abc", index=10)
    assert report(node, 2_001) is None, "a shard at rest costs nothing until it is active again"


def test_every_step_of_a_learner_is_reported_but_of_a_voter_only_that_it_is_behind(node) -> None:
    replica = node.lead(1, "abc", "d")
    steps = [("d", 2, True), ("d", 1, True), ("d", 0, True), ("b", CATCH_UP_ENTRIES, False), ("b", 2_000, True)]
    for now_ms, (name, lag, reported) in enumerate([*steps, ("b", CATCH_UP_ENTRIES + 1, False), ("b", 5, True)], 1):
        replica.lag(name, lag)
        item = report(node, now_ms)
        assert (item and item.led[0].lags["abcd".index(name)]) == (lag if reported else None)


def test_a_shard_that_waits_for_an_unreachable_node_is_checked_when_it_returns(node) -> None:
    node.unheard = {"b"}
    node.replicas[1].lag("b", 2_000)
    node.agent.reporter.look_at(1)
    assert shards_in(report(node, 1)) == ([1], [])

    for replica in node.replicas.values():
        replica.raft.term += 1
    assert report(node, 2) is None

    node.unheard = set()
    assert shards_in(report(node, 3)) == ([1], []), "b has no replica of the other shard"


def test_a_long_round_continues_in_the_next_slices_and_rounds_keep_their_interval() -> None:
    node = Node()
    node.slice_expired = True
    for shard in range(1, LOOK_AT_CLOCK_EVERY + 1):
        node.lead(shard)

    for now_ms in (0, INTERVAL_MS):
        node.agent.tick(now_ms)
        assert (node.agent.busy, node.sent) == (True, [])
    node.agent.tick(INTERVAL_MS)
    assert not node.agent.busy
    assert len(node.take_sent()[0][1].led) == LOOK_AT_CLOCK_EVERY

    node.slice_expired = False
    for now_ms, reports in ((INTERVAL_MS, 1), (2 * INTERVAL_MS - 1, 0), (2 * INTERVAL_MS, 1)):
        node.lead(100 + int(now_ms))
        node.agent.tick(now_ms)
        assert len(node.take_sent()) == reports


def test_the_load_of_a_shard_is_reported_until_its_leader_changes() -> None:
    node = Node(rules=PlacementRules(split_load_after_ms=WINDOW_MS))
    node.lead(1).raft.entries = lambda *_: []
    node.agent.look_at(node.replicas[1], 0)
    node.agent.ran(1, WINDOW_MS / 2)
    assert report(node, 0).led[0].weight is None

    node.agent.tick(WINDOW_MS)
    assert node.take_sent()[0][1].led[0].weight.load_permille == 500

    node.agent.leader_changed(1)
    assert report(node, WINDOW_MS + 2).led[0].weight is None


def test_with_manual_placement_a_node_reports_nothing_and_ignores_orders() -> None:
    node = Node(rules=None)
    replica = node.lead(1)
    node.agent.look_at(replica, 0)
    node.agent.on_item("e", OrderItem(1, 0, [OrderedTransfer(1, "b")]), 0)
    node.agent.tick(0)
    assert (node.sent, node.agent.orders.term) == ([], 0)
    assert report(node, 1).led == []


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_the_controller_learns_the_state_of_every_shard_despite_losses_and_elections(seed) -> None:
    source, nodes = random.Random(seed), {name: Node(name, shards=3) for name in "abc"}
    leaders, clock = {}, iter(range(100, 1_000))
    for node in nodes.values():
        node.decide(placement=PlacementSettings(frozen=True))

    def elect(shard):
        leaders[shard] = source.choice(list(nodes.values()))
        for node in nodes.values():
            if shard in node.replicas:
                node.replicas[shard].follow(leaders[shard].node)
            node.agent.leader_changed(shard)
            node.controller = leaders[0].node
        leaders[shard].lead(shard).raft.term = next(clock)

    def exchange(loss):
        now_ms = next(clock) * INTERVAL_MS
        for node in nodes.values():
            node.agent.tick(now_ms)
            for receiver, item in node.take_sent():
                assert receiver != node.node
                if receiver in nodes and source.random() >= loss:
                    nodes[receiver].agent.on_item(node.node, item, now_ms)

    for shard in range(4):
        elect(shard)
    for _ in range(5):
        for _ in range(8):
            shard = source.randrange(4)
            if source.random() < 0.5:
                elect(shard)
            else:
                leaders[shard].replicas[shard].configure("abc", source.choice(("", "d")), index=next(clock))
                leaders[shard].replicas[shard].lag("b", source.choice((0, 2_000)))
                leaders[shard].agent.reporter.look_at(shard)
            exchange(loss=0.3)

        for _ in range(15):
            exchange(loss=0)
        view = leaders[0].agent.controller.view
        assert {shard: known.status for shard, known in view.shards.items()} == {
            shard: status_of(node.replicas[shard]) for shard, node in leaders.items()
        }
        assert view.wall_ms > 1_000_000
        assert [node for node in nodes.values() if node.agent.controller.plan] == [leaders[0]]
