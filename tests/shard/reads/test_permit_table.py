"""Tests for the table of one stream's permits: its limit per principal, its timers, and the end of a subscription."""

import math

import pytest

from cluster.errors import Overloaded
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.shard.reads import permit_table
from cluster.shard.reads.permit_table import PermitTable, Subscription
from cluster.shard.reads.subscribers import SubscribeOrder


def add_permit(table, caller="ann@acme"):
    permit = Subscription(("teams", "acme"), SubscribeOrder("tickets/", "is_agent", "", caller))
    table.add(permit)
    return permit


def test_a_removal_makes_room_for_exactly_one_permit_of_its_principal(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_OF_ONE_MAX", 2)
    table = PermitTable(100)
    first = add_permit(table)
    add_permit(table)
    assert [table.remove(first), table.remove(first)] == [True, False]

    add_permit(table)
    add_permit(table, "bob@acme")
    with pytest.raises(Overloaded):
        add_permit(table)


def test_a_removed_permit_does_not_time_out():
    table = PermitTable(100)
    permit = add_permit(table)
    table.wait(permit, 0)
    assert table.deadline_ms == 100

    table.remove(permit)
    assert (table.deadline_ms, list(table.advance(100, 9))) == (math.inf, [])


def test_a_failure_ends_a_subscription_until_it_is_added_again():
    table = PermitTable(100)
    permit = add_permit(table)
    failure = failure_of(Overloaded("busy"))
    table.arrived.append(Reply(permit.id, failure=failure))
    assert (list(table.advance(0, 9)), permit.has_ended, permit.failure) == ([permit], True, failure)

    table.remove(permit)
    table.add(permit)
    assert (permit.id, permit.has_ended) == (2, False)
