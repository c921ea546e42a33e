"""Tests that strangers cannot use up the permits, and that a removal costs what it changes."""

import sys

import pytest

from cluster.foundation.session.operations import Kind
from cluster.shard.model.link_freshness import GRACE_MS
from cluster.shard.reads import permit_table, subscribers
from cluster.shard.reads.viewers import WatchGroupLimits
from tests.node.core.roles.help_desk import ADMIN, AGENT, CUSTOMER, ORGS, SOURCE, TICKETS, HelpDesk, reason_of

DENIED = "PERMISSION_DENIED"
OTHER = "bo@acme"
LARGE = (
    SOURCE.replace("agents: list[Principal] = field", "agents: dict[Principal, bool] = field")
    .replace("self.agents = agents", "self.agents.update({who: True for who in agents})")
    .replace(
        "class Ticket(",
        """    @on.message
    def dismiss(self, ctx: Command, who: Principal) -> None:
        del self.agents[who]

class Ticket(""",
    )
)


def holders(desk):
    return {str(question.who) for question in desk.replica.access_checks.remote_policies._permits}


def test_a_full_shard_evicts_denied_permits_then_unused_ones_and_never_watched_ones(monkeypatch):
    desk = HelpDesk(nodes=1)
    desk.employ(AGENT, OTHER, "third@acme")
    watch = desk.watch(AGENT)
    desk.read(OTHER)
    monkeypatch.setattr(permit_table, "PERMITS_MAX", 4)
    assert (desk.read("stranger@acme"), desk.read("late@acme")) == (DENIED, DENIED)
    for number in range(3):
        desk.world.run(2 * GRACE_MS)
        assert desk.read(f"stranger{number}@acme") == DENIED
    desk.world.run(2 * GRACE_MS)
    assert "notes" in desk.read("third@acme")
    assert holders(desk) == {CUSTOMER, AGENT, OTHER, "third@acme"}

    for who in ("one@acme", "two@acme", "three@acme"):
        desk.world.run(GRACE_MS)
        desk.employ(AGENT, OTHER, "third@acme", "one@acme", "two@acme", "three@acme")
        assert "notes" in desk.read(who)
    assert holders(desk) == {AGENT, "one@acme", "two@acme", "three@acme"}
    assert len(desk.deltas(watch)) == 1
    desk.employ()
    assert desk.read(OTHER) == DENIED, "the ticket has not kept the evicted verdict"


def test_a_full_source_evicts_denied_permits(monkeypatch):
    desk = HelpDesk(nodes=1)
    monkeypatch.setattr(subscribers, "SUBSCRIBERS_MAX", 2 * 3)
    for number in range(4):
        assert desk.read(f"stranger{number}@acme") == DENIED
        desk.world.run(GRACE_MS)
    watch = desk.watch(AGENT)
    desk.world.run(3 * GRACE_MS)
    assert holders(desk) == {CUSTOMER, AGENT, "stranger3@acme"}
    assert len(desk.deltas(watch)) == 1


def test_a_watch_group_outlives_the_removal_of_the_agent_who_began_it():
    desk = HelpDesk(watch_group_limits=WatchGroupLimits(1, 1))
    agents = [AGENT, OTHER, "third@acme"]
    desk.employ(*agents)
    first, *others = [desk.watch(who) for who in agents]
    (group,) = desk.replica.fanout._watched[TICKETS, desk.ticket].watch_groups.values()
    assert (str(group.who), group.size) == (AGENT, 3)

    desk.employ(*agents[1:])
    assert (str(group.who), group.size) == (agents[2], 2)
    desk.send(OTHER, "note", text="secret")
    assert desk.deltas(first)[1:] == [DENIED]
    assert ["secret" in str(desk.deltas(watch)[1:]) for watch in others] == [True, True]


def crowded(watches, tickets):
    """A help desk in which AGENT and this many other agents each have a watch, on this many tickets."""
    desk = HelpDesk(LARGE, nodes=1)
    agents = [f"agent{number}@acme" for number in range(watches)]
    desk.employ(*agents)
    keys = [desk.ticket, *(f"ticket{number}" for number in range(1, tickets))]
    for key in keys[1:]:
        desk.open(CUSTOMER, key)
    desk.watch(AGENT)
    for number, who in enumerate(agents):
        assert reason_of(desk.client.call(Kind.WATCH, keys[number % tickets], space=TICKETS, principal=who, index=-1)) == ""
    desk.employ(AGENT)
    return desk


def remove_agent(desk):
    received = len(desk.client.deltas)
    desk.client.submit(Kind.SEND, desk.org, "dismiss", {"who": AGENT}, space=ORGS, principal=ADMIN)
    desk.world.run_until(lambda: len(desk.client.deltas) > received)
    assert [reason_of(delta) for delta in desk.client.deltas[received:]] == [DENIED]


def lines_of_removal(desk):
    count = 0

    def trace(frame, event, argument):
        nonlocal count
        count += 1
        return trace

    logs = [replica.raft for replica in desk.client.node.core.replicas.values()]
    entries = sum(log.last_index for log in logs)
    before = sys.gettrace()
    sys.settrace(trace)
    try:
        remove_agent(desk)
    finally:
        sys.settrace(before)
    assert sum(log.last_index for log in logs) == entries + 1, "only the organization logs the removal"
    return count


@pytest.mark.parametrize("tickets", [1, 10])
def test_a_removal_costs_the_same_with_many_watches(tickets):
    assert lines_of_removal(crowded(300, tickets**2)) < 1.1 * lines_of_removal(crowded(10, tickets))
