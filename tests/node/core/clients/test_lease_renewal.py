"""Tests for when a node asks the account of a space for more steps, against a scripted account."""

import math

import msgspec
import pytest

from cluster.foundation.session.operations import Reply
from cluster.node.core.clients.balances import NEW_DAY_MS, RETRY_MS, Balances
from cluster.shard.messages.ready import ForwardItem
from cluster.shard.model.usage import ACCOUNTS, Balance
from tests.node.core.lone_node import ANN, LoneNode, refuse


class Tenant(LoneNode):
    """A node that spends the balances of the spaces a, b and c."""

    def __init__(self, daily=0):
        super().__init__()
        self.usage, self.task, self.requests = self.context.usage, self.find_task(Balances), {}
        self.set_quota(daily)

    def set_quota(self, daily):
        self.usage.adopt_balances(Balance(space, 500, daily=daily) for space in "abc")

    def spend(self, steps, space="a"):
        self.usage.charge_read(space, "", ANN, steps)
        return self.wait()

    def wait(self, duration_ms=0):
        """Returns the requests that accounts receive, by space."""
        self.run(self.task, after_ms=duration_ms)
        sent = {each.key: (peer, item.stream, each) for peer, item in self.take_sent(ForwardItem) for each in item.operations}
        assert all((each.space, each.channel) == (ACCOUNTS, "draw") for *_, each in sent.values())
        self.requests |= sent
        return {space: msgspec.json.decode(each.payload) for space, (*_, each) in sent.items()}

    def grant(self, total, left=1, space="a", failure=None):
        peer, stream, request = self.requests.pop(space)
        self.respond(peer, stream, Reply(request.id, payload=msgspec.json.encode([total, left]), failure=failure))
        return self.wait()


def test_a_lease_is_renewed_once_half_of_the_last_grant_is_used():
    node = Tenant(daily=7)
    identity = {"node": node.core.liveness.store_id.hex(), "process": 1}
    assert node.spend(10) == {"a": identity | {"used": 10, "paid": 500, "daily": 7, "wanted": node.usage.lease_steps}}
    assert node.spend(10) == {}, "one request is in flight at a time"

    assert node.grant(120) == node.spend(49) == {}
    assert node.spend(1)["a"]["used"] == 70
    assert node.grant(160) == node.spend(69) == {}
    assert node.spend(1)["a"]["used"] == 140
    assert (node.streams.count, node.task.deadline_ms) == (1, math.inf)


def test_a_grant_that_does_not_cover_the_debt_is_followed_by_another_request_at_once():
    node = Tenant()
    node.spend(100)
    assert list(node.grant(1)) == ["a"]


@pytest.mark.parametrize("failure", [None, refuse("UNAVAILABLE")])
def test_each_account_that_grants_nothing_is_asked_again_after_a_pause(failure):
    node = Tenant()
    node.spend(1, "a")
    node.spend(1, "b")
    assert node.grant(0, failure=failure) == node.spend(1) == node.wait(10) == node.grant(0, space="b", failure=failure) == {}

    assert [list(node.wait(duration_ms)) for duration_ms in (RETRY_MS - 11, 1, 9, 1, RETRY_MS)] == [[], ["a"], [], ["b"], []]


def test_a_retry_does_not_delay_those_that_are_due_after_it():
    node = Tenant()
    for space in "abc":
        node.spend(1, space)
        assert node.grant(0, space=space) == node.wait(10) == {}

    assert [list(node.wait(duration_ms)) for duration_ms in (RETRY_MS - 30, 10, 10)] == [["a"], ["b"], ["c"]]


def test_a_late_response_takes_no_steps_back():
    node = Tenant()
    node.spend(1)
    node.grant(100)
    node.spend(60)
    node.grant(40)
    assert (node.usage.leases["a"].granted, node.usage.leases["a"].last) == (100, 0)


@pytest.mark.parametrize(("daily", "left", "asks"), [(0, 0, False), (7, 0, True), (7, 1, False)])
def test_an_empty_account_closes_its_space_and_is_asked_again_only_for_a_daily_quota(daily, left, asks):
    node = Tenant(daily)
    node.spend(10)
    node.grant(20, left)
    assert (node.wait(NEW_DAY_MS - 1), bool(node.wait(1))) == ({}, asks)

    node.spend(10)
    assert node.usage.closed("a") == (not left)


def test_an_account_that_was_empty_under_the_previous_quota_does_not_close_its_space():
    node = Tenant(daily=7)
    node.spend(10)
    node.set_quota(8)
    assert node.grant(10, left=0)["a"]["daily"] == 8
    assert not node.usage.closed("a")
