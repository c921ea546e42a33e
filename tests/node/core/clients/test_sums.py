"""Tests for how a gateway coalesces increments into sums, against a scripted document."""

import msgspec
import pytest

from cluster.documents.handlers.increments import NOT_ASKED
from cluster.documents.state.values.tally import ADDED_MAX
from cluster.foundation.session.operations import Kind, Reply
from cluster.node.core.clients import tallies
from cluster.shard.messages.ready import ForwardItem
from cluster.shard.model.entries import ADDERS
from tests.node.core.lone_node import LoneNode, refuse, summarize


class Gateway(LoneNode):
    def __init__(self):
        super().__init__()
        self.task, self.stream, self.added = self.find_task(tallies.TallyCoalescer), self.streams.open(), 0

    def add(self, *increments):
        for who, amount in increments:
            self.added += 1
            payload = msgspec.json.encode({"by": amount})
            self.submit(self.stream, self.build(self.added, Kind.ADD, principal=who, channel="likes", payload=payload))
        return self.wait()

    def wait(self, duration_ms=0):
        """Returns the sums that the document receives."""
        self.run(self.task, after_ms=duration_ms)
        sent = [(item.stream, each) for _, item in self.take_sent(ForwardItem) for each in item.operations]
        self.last = sent[-1] if sent else self.last
        assert all(each.principal == ADDERS and each.session for _, each in sent)
        return [msgspec.json.decode(each.payload)["by"] for _, each in sent]

    def answer(self, failure=None, **denied):
        stream, operation = self.last
        self.respond("n1", stream, Reply(operation.id, 1, 2, msgspec.json.encode({"value": 7, "denied": denied}), failure))
        return self.wait()


def test_increments_join_the_next_sum_up_to_its_limits(monkeypatch):
    monkeypatch.setattr(tallies, "ADDERS_MAX", 2)
    node = Gateway()
    assert node.add(("a", 1), ("a", ADDED_MAX - 1), ("a", 1)) == [{"a": ADDED_MAX}]
    assert node.add(("b", 2), ("a", 3), ("c", ADDED_MAX)) == []
    assert [node.answer() for _ in range(3)] == [[{"a": 4, "b": 2}], [{"c": ADDED_MAX}], []]
    assert node.take_events(node.stream) == [Reply(number, 1, 2, b"7") for number in range(1, 7)]

    assert node.add(("a", 1), ("b", 1), ("c", 1)) == [{"a": 1, "b": 1}]


def test_tallies_do_not_wait_for_each_other():
    node = Gateway()
    node.add(("a", 1))
    stream, first = node.last
    node.submit(node.stream, node.build(9, Kind.ADD, channel="views", payload=b"{}"))
    assert list(node.wait()[0].values()) == [1]

    node.respond("n1", stream, Reply(first.id, payload=b'{"value":1,"denied":{}}'))
    assert summarize(node.take_events(node.stream)) == [(1, None)]


def test_each_client_gets_its_own_verdict_and_one_that_was_not_judged_is_sent_again():
    node = Gateway()
    node.add(("a", 1), ("b", 2), ("c", 3))
    assert node.answer(a={}, b=NOT_ASKED) == [{"b": 2}]
    assert node.answer(refuse("TOO_LARGE", retryable=False)) == []

    events = node.take_events(node.stream)
    assert summarize(events) == [(1, "PERMISSION_DENIED"), (3, None), (2, "TOO_LARGE")]
    assert [event.payload for event in events] == [b"", b"7", b""]


@pytest.mark.parametrize("reason", ["UNAVAILABLE", "NOT_LEADER"])
def test_a_sum_is_retried_with_its_place_in_the_session(reason):
    node = Gateway()
    node.add(("a", 1))
    first = node.last[1].session, node.last[1].sequence
    assert node.answer(refuse(reason)) + node.wait(1_000) == [{"a": 1}]
    assert ((node.last[1].session, node.last[1].sequence), node.take_events(node.stream)) == (first, [])
