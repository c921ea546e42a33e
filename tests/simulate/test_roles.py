"""Tests the test kit with documents that use another document's policy."""

from datetime import timedelta

import pytest

from cluster.errors import PermissionDenied, Unavailable
from cluster.simulate import Leak, assert_hidden
from tests.simulate.roles_desk import Organization, Ticket

AGENT, CUSTOMER = "al@acme", "cy@acme"
ASKING = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, on, read

class Organization(Document, space="orgs"):
    gate = anyone
    agents: list[Principal] = field.private()

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

    @on.message
    def employ(self, ctx: Command, agents: list[Principal]) -> None:
        self.agents = agents

class Ticket(Document, space="tickets"):
    is_agent = read.policy_of(Organization.is_agent, key="org")
    org: str = field.public("acme")

    @read.gate
    def gate(self, who: Principal) -> bool:
        return who.agent != "al" or self.is_agent(who)

    @on.message
    def escalate(self, ctx: Command, to: Principal) -> None:
        ctx.ask(to, "Help", then=self.answered, within=timedelta(days=1))

    @on.answer
    def answered(self, ctx: Command, value: Maybe[str]) -> None:
        pass
"""


def help_desk(note="Reboot"):
    ticket = Ticket.simulate()
    org = ticket.beside(Organization, key="acme")
    org.visitor(AGENT).employ(agents=[AGENT])
    ticket.visitor(AGENT).note(text=note)
    return org, ticket


def test_a_ticket_denies_until_its_organization_exists():
    ticket = Ticket.simulate()
    agent = ticket.visitor(AGENT)
    with pytest.raises(PermissionDenied):
        agent.note(text="Reboot")
    ticket.beside(Organization, key="acme").visitor(AGENT).employ(agents=[AGENT])
    agent.note(text="Reboot")


def test_screens_follow_verdicts_while_the_clock_is_stopped():
    org, ticket = help_desk()
    began = ticket.now
    screen = ticket.visitor(AGENT).watch()
    position = screen.position
    org.visitor(AGENT).employ(agents=[])
    assert screen.view == {"org": "acme"}
    org.visitor(AGENT).employ(agents=[AGENT])
    assert screen.view["notes"] == "Reboot"
    assert (screen.position, ticket.now) == (position, began)

    ticket.restart()
    assert screen.view["notes"] == "Reboot"


def test_past_views_use_the_current_verdicts():
    org, ticket = help_desk()
    assert [view.get("notes") for view in ticket.seen_by(CUSTOMER)] == [None, None]
    org.visitor(AGENT).employ(agents=[CUSTOMER])
    assert [view.get("notes") for view in ticket.seen_by(CUSTOMER)] == ["", "Reboot"]
    assert [view.get("notes") for view in ticket.seen_by(AGENT)] == [None, None]


def test_a_leak_is_found_only_for_an_agent():
    def scenario(secret):
        _, ticket = help_desk(secret)
        for who in (AGENT, CUSTOMER):
            ticket.visitor(who).watch()

    assert_hidden(scenario, secrets=["a", "b"], viewer=CUSTOMER)
    with pytest.raises(Leak, match="/notes"):
        assert_hidden(scenario, secrets=["a", "b"], viewer=AGENT)


def test_a_partition_withdraws_a_verdict_that_another_ticket_requested():
    org, first = help_desk()
    second = first.beside(Ticket, key="second")
    agent = second.visitor(AGENT)
    screen = agent.watch()
    second.part(org)
    second.advance(timedelta(seconds=2))
    assert screen.view == second.visitor(CUSTOMER).watch().view == {"org": "acme"}
    with pytest.raises(Unavailable):
        agent.note(text="Unplug")

    second.join()
    assert screen.view == {"org": "acme", "notes": ""}


def test_a_verdict_that_a_partition_withholds_is_no_failure_of_the_gate(define):
    module = define(ASKING)
    ticket = module.Ticket.simulate()
    org = ticket.beside(module.Organization, key="acme")
    org.visitor(AGENT).employ(agents=[AGENT])
    ticket.visitor(AGENT).view()
    ticket.part(org)
    ticket.advance(timedelta(seconds=20))
    with pytest.raises(Unavailable):
        ticket.visitor(AGENT).view()
    ticket.visitor(CUSTOMER).view()
    assert ticket.errors == []


def test_the_asks_of_a_principal_whom_another_document_admits_are_listed(define):
    module = define(ASKING)
    ticket = module.Ticket.simulate()
    ticket.beside(module.Organization, key="acme").visitor(AGENT).employ(agents=[AGENT])
    ticket.visitor(CUSTOMER).escalate(to=AGENT)
    assert [ask.request for ask in ticket.visitor(AGENT).asks()] == ["Help"]


def test_an_ask_is_gated_although_the_role_has_no_key_yet(define):
    source = ASKING.replace('field.public("acme")', 'field.public("")').replace("or self.is_agent", "or not self.is_agent")
    ticket = define(source).Ticket.simulate()
    ticket.visitor(CUSTOMER).escalate(to=AGENT)
    assert ticket.visitor(AGENT).asks() == []


def test_an_alarm_that_reads_a_role_without_a_key_fails_once(define):
    members = """
    @on.message
    def arm(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        for check in [self.is_agent]:
            self.org = str(check(ctx.sender))
"""
    ticket = define(ASKING.replace('field.public("acme")', 'field.public("")') + members).Ticket.simulate()
    ticket.visitor(CUSTOMER).arm()
    ticket.advance(timedelta(seconds=5))
    assert ["it abstains" in error for error in ticket.errors] == [True]
