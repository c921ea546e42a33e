"""Tests for when a gateway forwards the presence of a watch that is opening, has lost its leader, or has ended."""

import math

import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.clients.presence import PRESENT_INTERVAL_MS, PresenceForwarder
from cluster.node.core.clients.watches import Watch


class Connection:
    """Watch 1 of stream 7, which has just forwarded a value at time 0."""

    def __init__(self):
        self.sent = []
        self.forwarder = PresenceForwarder(lambda node, shard, stream, operations: self.sent.extend(operations))
        self.watch = Watch(Operation(1, Kind.WATCH, "a", "a", ""), 1, 0, 0, 0, 0, 0, "n1")
        assert self.show(b"0", 0)

    def show(self, value, now_ms):
        """Return whether the value is forwarded at once."""
        operation, groups = Operation(2, Kind.PRESENT, "a", "a", ""), {}
        operation.watch, operation.shown = 1, value
        replies = self.forwarder.route(7, {1: self.watch}, operation, groups, now_ms)
        assert [reply.id for reply in replies] == ([] if groups else [2]), "either the leader or the gateway responds"
        return bool(groups)

    def wait(self, now_ms):
        self.sent.clear()
        self.forwarder.send_due(now_ms)
        return [(operation.id, operation.watch, operation.shown) for operation in self.sent]


@pytest.mark.parametrize(("at_ms", "forwarded"), [(PRESENT_INTERVAL_MS - 1, False), (PRESENT_INTERVAL_MS, True)])
def test_a_value_is_forwarded_at_once_when_the_interval_has_passed(at_ms, forwarded):
    assert Connection().show(b"1", at_ms) == forwarded


def test_a_value_joins_the_one_that_is_pending_and_sending_it_starts_the_next_interval():
    connection = Connection()
    assert (connection.show(b"1", 1), connection.show(b"2", 100)) == (False, False)
    assert (connection.forwarder.deadline_ms, connection.wait(100)) == (PRESENT_INTERVAL_MS, [(0, 1, b"2")])
    assert (connection.forwarder.deadline_ms, connection.show(b"3", 101)) == (math.inf, False)


def test_a_value_waits_until_its_watch_is_open():
    connection = Connection()
    connection.watch.opening = True
    assert (connection.show(b"1", 100), connection.forwarder.deadline_ms, connection.wait(100)) == (False, 100, [])

    connection.watch.opening = False
    assert (connection.wait(99 + PRESENT_INTERVAL_MS), connection.wait(100 + PRESENT_INTERVAL_MS)) == ([], [(0, 1, b"1")])


def test_a_watch_without_a_leader_keeps_its_value_for_when_it_is_reopened():
    connection = Connection()
    connection.show(b"1", 1)
    connection.watch.node = None
    assert (connection.wait(100), connection.show(b"2", 100), connection.forwarder.deadline_ms) == ([], False, math.inf)
    assert connection.watch.resubscription().presence == "2"


def test_the_timer_of_an_ended_watch_sends_nothing_for_its_successor():
    connection = Connection()
    connection.show(b"1", 1)
    connection.forwarder.drop(7, 1)
    connection.watch.presented_ms = 10
    connection.show(b"2", 11)
    assert (connection.wait(PRESENT_INTERVAL_MS), connection.wait(10 + PRESENT_INTERVAL_MS)) == ([], [(0, 1, b"2")])
