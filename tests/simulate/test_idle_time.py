"""Tests that idle time wakes a node no more often when clients and documents wait for something."""

from __future__ import annotations

from datetime import timedelta

import msgspec
import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.proposals.remote_policies.task import IDLE_MS, RemotePolicyTask

ANN = "ann@acme"
WAKES_PER_DAY = 1
"""The daily scan for expired history."""
SOURCE = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Maybe, Principal, Record, anyone, field, link, measure, on, read

class Org(Document, space="orgs"):
    gate = anyone

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who.authority == "acme"

    @read.export
    def motto(self) -> str:
        return "soon"

class Row(Record):
    org: str
    age: int

class Ticket(Document, space="tickets"):
    gate = anyone
    is_agent = read.policy_of(Org.is_agent, key="org")
    motto = link(Org.motto, key=lambda self: self.org)
    org: str = field.public("acme")
    notes: str = field.visible(is_agent, "")

    @on.construct
    def begin(self, ctx: Command) -> None:
        ctx.after(timedelta(days=100), self.escalate)
        ctx.ask(Principal("bob", "acme"), "when?", then=self.answered, within=timedelta(days=20))
        ctx.start(self.doze)

    @on.alarm
    def escalate(self, ctx: Command) -> None:
        pass

    @on.answer
    def answered(self, ctx: Command, when: Maybe[str]) -> None:
        pass

    async def doze(self, ctx: Command) -> None:
        await ctx.sleep(timedelta(days=100))

    @read.view
    def footer(self) -> str:
        return self.motto.get("")

    @read.export
    def row(self) -> Row:
        return Row(self.org, 0)

class Queue(Aggregate, source=Ticket.row):
    gate = anyone
    total = measure.count()
    by_age = measure.index("age", scope="org", allow=Org.is_agent)
"""


@pytest.fixture
def ticket(define):
    module = define(SOURCE)
    return module.Org.simulate(key="acme").beside(module.Ticket)


def wakes_in(simulation, duration):
    node, wakes = simulation.node, -1  # the end of the period is no wake
    until_ms = node.now_ms + duration // timedelta(milliseconds=1)
    while node.now_ms < until_ms and wakes < 100:
        node.pass_time(until_ms)
        simulation.settle()
        wakes += 1
    return wakes


def has_permits(simulation):
    tasks = [replica.leader_tasks.find(RemotePolicyTask) for replica in simulation.node.core.replicas.values()]
    return any(task is not None and not task.at_rest for task in tasks)


def test_watches_links_verdicts_queries_polls_and_far_deadlines_wake_no_idle_node(ticket):
    node, events = ticket.node, []
    screen = ticket.visitor(ANN).watch()
    stream = node.open_stream(events.extend)
    page = msgspec.json.encode({"where": {"org": "acme"}})
    after = msgspec.json.encode(ticket.feed("Queue")[-1].after)
    queries = [
        Operation(1, Kind.WATCH, "tickets", "", ANN, "Queue", credit=1 << 20),
        Operation(2, Kind.WATCH, "tickets", "", ANN, "Queue.by_age", page, credit=1 << 20),
        Operation(3, Kind.QUERY, "tickets", "", ANN, "Queue", after),
    ]
    node.submit(stream, queries, [])
    poll = Operation(4, Kind.WORK, *ticket.document, ANN, payload=b'{"wait":true}')
    poll.waits = 1
    node.submit_to(stream, node.core.routing.shard_of(*ticket.document), poll)
    ticket.advance(timedelta(days=2))  # sessions and idempotency keys expire

    assert wakes_in(ticket, timedelta(days=10)) <= 10 * WAKES_PER_DAY
    assert (screen.ended, screen.view["notes"], screen.view["footer"]) == (None, "", "soon")
    assert [event.failure for event in events if event.failure is not None] == []
    assert {getattr(event, "watch", None) for event in events} >= {1, 2}


@pytest.mark.parametrize("leave", ["close", "drop"])
def test_a_verdict_is_released_after_its_last_watch_has_ended(ticket, leave):
    visitor = ticket.visitor(ANN)
    screen = visitor.watch()
    ticket.advance(timedelta(hours=1))
    assert has_permits(ticket)
    {"close": screen.close, "drop": visitor.drop}[leave]()
    ticket.settle()
    ticket.advance(timedelta(milliseconds=IDLE_MS))
    assert not has_permits(ticket)
