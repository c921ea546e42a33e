"""Tests for whom a gateway asks about a leader that it cannot reach, and where it then sends its clients."""

import math

import pytest

from cluster.foundation.session.operations import Kind, Reply
from cluster.node.core.clients.unreachable_leaders import NAMED_MAX
from cluster.shard.messages.ready import ReachReply, ReachRequest
from tests.node.core.lone_node import LoneNode, summarize

TIMEOUT_MS = 1_000


class Gateway(LoneNode):
    """A gateway that has just lost its connection to n1, which leads shard 1."""

    def __init__(self, nodes=5):
        super().__init__(nodes=nodes)
        self.task = self.core.clients.routes.unreachable_leaders
        self.core.connected.remove("n1")
        self.responsive = sorted(self.core.connected)

    def wait(self, duration_ms=0):
        """Returns the peers that are asked."""
        self.now_ms += duration_ms
        self.acknowledge(*self.responsive)
        self.run(self.task)
        return [peer for peer, _ in self.take_sent(ReachRequest)]

    def report(self, peer, leader="n1", term=1, unheard=0):
        self.receive_items(peer, ReachReply([(1, term, leader)], unheard))

    def list_redirects(self, count=1):
        return [failure and failure.details["nodes"] for failure in map(self.task.failure, [1] * count)]


def test_peers_are_asked_every_half_timeout_until_the_leader_is_reached():
    node = Gateway()
    node.task.want(1)
    assert node.wait() == node.responsive
    node.task.want(1)
    assert (node.wait(TIMEOUT_MS / 2 - 1), node.wait(1)) == ([], node.responsive)

    node.core.connected.add("n1")
    assert (node.wait(TIMEOUT_MS / 2), node.task.deadline_ms) == ([], math.inf)


def test_after_a_timeout_clients_are_spread_over_the_best_connected_witnesses_while_their_reports_are_recent():
    node = Gateway()
    node.task.want(1)
    node.wait()
    node.wait(TIMEOUT_MS - 1)
    node.report("n2", term=2, unheard=1)
    assert (node.list_redirects(), node.task.sends_away) == ([None], False)

    node.wait(1)
    for peer, term in [("n3", 2), ("n4", 2), ("n5", 1), ("n1", 2)]:
        node.report(peer, term=term)
    assert sorted(node.list_redirects(2)) == ["n3,n4,n2,n1", "n4,n3,n2,n1"]
    assert node.task.sends_away

    node.wait(1.5 * TIMEOUT_MS)
    assert sorted(node.list_redirects(2)) == ["n3,n4,n1", "n4,n3,n1"]
    node.wait(TIMEOUT_MS / 2)
    assert node.list_redirects() == [None]


def test_a_redirect_answers_every_operation_and_ends_every_watch_of_the_shard():
    node = Gateway()
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.WATCH))
    node.respond(node.take_forwarded()[0][0], stream, Reply(1))
    node.take_events(stream)
    node.wait()
    node.wait(TIMEOUT_MS)
    node.report("n2")

    node.submit(stream, node.build(2, Kind.ARGUMENTS, watch=1), node.build(3, Kind.WATCH), node.build(4, Kind.SEND))
    assert summarize(node.take_events(stream)) == [(number, "LEADER_OUT_OF_REACH") for number in (1, 2, 3, 4)]


@pytest.mark.parametrize(("leader", "hint", "redirected"), [("n3", "n3", False), ("n0", None, True)])
def test_a_report_of_a_reachable_leader_ends_the_redirects(leader, hint, redirected):
    node = Gateway()
    node.task.want(1)
    node.wait()
    node.wait(TIMEOUT_MS)
    node.report("n2")
    node.report("n4", leader, term=2)
    assert (node.core.routing.hint_for(1), node.task.sends_away) == (hint, redirected)


@pytest.mark.parametrize(("nodes", "heard", "named"), [(4, 2, None), (4, 1, {"n1", "n3", "n4"}), (3, 1, {"n1", "n3"})])
def test_a_gateway_without_a_majority_names_the_nodes_that_it_cannot_reach(nodes, heard, named):
    node = Gateway(nodes)
    del node.responsive[heard:]
    node.task.want(1)
    node.wait()
    node.wait(TIMEOUT_MS / 2)
    assert node.list_redirects() == [None]

    node.wait(TIMEOUT_MS / 2)
    (redirect,) = node.list_redirects()
    assert (redirect and set(redirect.split(","))) == named


@pytest.mark.parametrize(("silence_ms", "led", "unheard"), [(500, [(2, 1, "n2"), (7, 3, "n0")], 1), (501, [(7, 3, "n0")], 5)])
def test_a_witness_vouches_only_for_itself_and_for_leaders_that_it_has_just_heard(silence_ms, led, unheard):
    node = Gateway()
    node.wait()
    node.core.liveness.lead(7, 3)
    node.now_ms += silence_ms
    node.receive_items("n3", ReachRequest([1, 2, 7, 8]))
    assert node.take_sent() == [("n3", ReachReply(led, unheard))]
    assert node.context.pacer.wanted == {leader for *_, leader in led}


def test_a_large_cluster_asks_the_replicas_and_a_few_others_unless_one_of_them_does_not_reply():
    node = Gateway(nodes=12)
    replicas = {each.node for each in node.core.routing.map.shard(1).replicas} - {"n1"}
    node.task.want(1)
    witnesses = node.wait()
    assert set(witnesses) == replicas.union(sorted(set(node.responsive) - replicas)[:NAMED_MAX]) == node.context.pacer.wanted

    for silent, asked in [(0, witnesses), (1, node.responsive), (0, witnesses)]:
        for peer in [peer for peer in node.responsive if peer not in witnesses[:silent]]:
            node.receive_items(peer, ReachReply([], 0))
        assert node.wait(TIMEOUT_MS / 2) == asked


def test_a_peer_that_does_not_acknowledge_this_node_is_not_vouched_for():
    node = Gateway()
    node.receive_items("n3", ReachRequest([2]))
    assert node.take_sent() == [("n3", ReachReply([], 5))]


@pytest.mark.parametrize(("own_term", "led"), [(1, (2, 1, "n2")), (2, (2, 2, "n0"))])
def test_a_witness_that_leads_the_shard_names_itself_only_with_the_higher_term(own_term, led):
    node = Gateway()
    node.wait()
    node.core.liveness.lead(2, own_term)
    node.receive_items("n3", ReachRequest([2]))
    assert node.take_sent() == [("n3", ReachReply([led], 1))]


@pytest.mark.parametrize(("shard", "heard_again", "redirected"), [(1, False, True), (1, True, False), (0, False, True)])
def test_the_timeout_counts_from_the_last_heartbeat_of_the_leader(shard, heard_again, redirected):
    node = Gateway()
    node.now_ms += TIMEOUT_MS
    if heard_again:
        node.hear("n1")
    node.task.want(shard)
    node.wait()
    node.receive_items("n2", ReachReply([(shard, 1, "n1")], 0))
    assert (node.task.failure(shard) is not None, node.task.sends_away) == (redirected, redirected and shard != 0)
