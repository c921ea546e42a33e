"""Tests that the recipient of an ask, each sender of an increment and an adopted guest get their own verdicts."""

import pytest

from cluster.documents.runtime import ADOPT_CHANNEL
from cluster.foundation.session.operations import Kind
from cluster.replay.verify import replay
from cluster.shard.proposals.remote_policies.task import IDLE_MS
from tests.node.core.alarm_cluster import Worker
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, SOURCE, STRANGER, TICKETS, HelpDesk, reason_of

DENIED = "PERMISSION_DENIED"
GUEST = f"~{'a' * 32}@guest"
ASKING = (
    SOURCE.replace("from moot import", "from datetime import timedelta\nfrom moot import Maybe,")
    + """
    @on.message
    def by_handler(self, ctx: Command, who: Principal) -> None:
        ctx.ask(who, "approve?", then=self.told, within=timedelta(hours=1))

    @on.answer
    def told(self, ctx: Command, value: Maybe[str]) -> None:
        self.said += value.get("")

    @on.message
    def by_flow(self, ctx: Command, who: Principal) -> None:
        ctx.start(self.approve, who)

    async def approve(self, ctx: Command, who: Principal) -> None:
        value = await ctx.ask(who, "approve?", str, within=timedelta(hours=1))
        self.said += value.get("")
"""
)


def asked(channel="by_handler", source=ASKING, **options):
    """A help desk whose ticket has an ask to AGENT, and a worker of AGENT."""
    desk = HelpDesk(source, **options)
    assert reason_of(desk.send(CUSTOMER, channel, who=AGENT)) == ""
    worker = Worker(desk.world, desk.client, "al", TICKETS)
    worker.shard = 1
    return desk, worker


def lease(worker):
    assert worker.reply(worker.order(wait=True)).failure is None
    (work,) = worker.taken(1)
    return work["ask"]


def answer(desk, ask, **outcome):
    return reason_of(desk.client.reply_to(desk.submit(AGENT, Kind.ANSWER, "", {"ask": ask, **outcome})))


@pytest.mark.parametrize("channel", ["by_handler", "by_flow"])
def test_a_removed_agent_loses_an_ask_until_she_returns(channel):
    desk, worker = asked(channel)
    began_ms = desk.world.now_ms
    ask = lease(worker)
    assert desk.world.now_ms - began_ms < 500, "the verdict wakes the worker"

    desk.employ()
    assert [answer(desk, ask, value="!"), answer(desk, ask, refused="no")] == [DENIED] * 2
    waiting = worker.order(wait=True)
    desk.world.run(2_000)
    assert waiting not in desk.client.replies
    assert worker.take(1) == []

    waiting = worker.order(wait=True)
    desk.employ(AGENT)
    assert waiting in desk.client.replies
    assert (lease(worker), answer(desk, ask, value="!")) == (ask, "")
    assert desk.read(CUSTOMER)["said"] == "Help!"
    assert replay(desk.history()).chain == "verified"


def test_a_waiting_worker_learns_of_its_admission_after_the_idle_check():
    desk, worker = asked(nodes=1)
    desk.employ()
    waiting = worker.order(wait=True)
    desk.world.run(100)
    assert waiting not in desk.client.replies
    desk.world.run(3 * IDLE_MS)
    desk.employ(AGENT)
    assert lease(worker)


def test_an_ask_is_withheld_during_an_outage_of_the_organization():
    desk, worker = asked(nodes=5, shards=3, registry=True)
    ask = lease(worker)
    desk.lose_organization()
    assert (worker.take(1), answer(desk, ask, value="!")) == ([], "UNAVAILABLE")


def test_a_worker_that_the_gate_denies_without_a_role_keeps_its_ask():
    desk, worker = asked(source=ASKING.replace("or self.is_agent(who)", 'or (who.agent != "al" and self.is_agent(who))'))
    desk.employ()
    assert answer(desk, lease(worker), value="!") == ""


def test_each_increment_has_the_verdicts_of_its_sender():
    source = SOURCE.replace("from moot import", "from moot import Tally,") + "\n    votes: Tally = field.public(add=is_agent)\n"
    desk = HelpDesk(source)
    numbers = [desk.submit(who, Kind.ADD, "votes", {"by": 2}) for who in (AGENT, CUSTOMER, STRANGER, AGENT)]
    assert [reason_of(desk.client.reply_to(number)) for number in numbers] == ["", DENIED, DENIED, ""]
    assert desk.read(CUSTOMER)["votes"] == 4


def test_an_adopted_guest_has_its_own_verdicts():
    members = """
    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        self.said = f"{self.is_agent(ctx.sender)} {self.is_agent(guest)}"
"""
    desk = HelpDesk(
        SOURCE.replace('space="orgs"', 'space="orgs", guests=True').replace('space="tickets"', 'space="tickets", guests=True')
        + members
    )
    assert reason_of(desk.send(STRANGER, ADOPT_CHANNEL, guest=GUEST)) == DENIED
    desk.employ(GUEST)
    assert reason_of(desk.send(STRANGER, ADOPT_CHANNEL, guest=GUEST)) == ""
    assert (desk.read(CUSTOMER)["said"], desk.read(STRANGER)) == ("False True", DENIED)
    assert replay(desk.history()).chain == "verified"
