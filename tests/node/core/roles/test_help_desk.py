"""Tests that a document follows another document's policy, and fails closed without its verdict."""

import json
import re

import pytest

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.fibers import FIBERS
from cluster.errors import InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.ids import Principal
from cluster.replay.verify import replay
from cluster.shard.proposals.remote_policies.task import IDLE_MS
from cluster.shard.reads import paused_reads
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, ORGS, SOURCE, STRANGER, TICKETS, HelpDesk, code_of, reason_of

DENIED, UNAVAILABLE = "PERMISSION_DENIED", "UNAVAILABLE"
OWN_VIEW = """
    @read.view
    def badge(self, who: Principal) -> str:
        return "staff" if self.is_agent(who) else "visitor"
"""


def test_only_members_open_tickets():
    desk = HelpDesk()
    assert reason_of(desk.open(STRANGER, desk.unused_keys[0])) == "HANDLER_REFUSED"
    assert reason_of(desk.open(CUSTOMER, desk.unused_keys[0])) == ""


def test_only_agents_read_and_write_notes():
    desk = HelpDesk()
    assert [reason_of(desk.send(who, "note", text=who)) for who in (AGENT, CUSTOMER, STRANGER)] == ["", DENIED, DENIED]
    assert desk.read(AGENT)["notes"] == AGENT
    assert desk.read(CUSTOMER) == {"org": desk.org, "customer": CUSTOMER, "said": "Help"}
    assert desk.read(STRANGER) == DENIED


def test_a_removal_ends_only_that_watch_and_logs_nothing():
    desk = HelpDesk()
    agent, customer = desk.watch(AGENT), desk.watch(CUSTOMER)
    desk.send(AGENT, "note", text="secret")
    assert "secret" in json.dumps(desk.deltas(agent))
    history = desk.history()

    desk.employ()
    assert desk.deltas(agent)[-1] == DENIED
    assert desk.deltas(customer)[1:] == [[]]
    assert desk.history() == history
    assert reason_of(desk.send(AGENT, "say", text="x")) == DENIED


def test_a_changed_verdict_restarts_the_watch_with_a_full_view():
    desk = HelpDesk(SOURCE + OWN_VIEW)
    watch = desk.watch(CUSTOMER)
    desk.employ(CUSTOMER)
    desk.employ()
    assert [(view["badge"], "notes" in view) for view in desk.deltas(watch)] == [
        ("visitor", False),
        ("staff", True),
        ("visitor", False),
    ]


def test_a_watch_obtains_verdicts_when_an_upgrade_adds_the_first_role():
    local = r"@read.policy\n    def \1(self, who: Principal) -> bool:\n        return who == self.customer"
    desk = HelpDesk(re.sub(r"(\w+) = read.policy_of.*", local, SOURCE).replace("visible(is_agent,", "private("), nodes=1)
    desk.employ(CUSTOMER)
    watch = desk.watch(CUSTOMER)
    assert desk.replica.access_checks.remote_policies is None
    desk.client.deploy(TICKETS, code_of("Ticket", SOURCE))
    desk.world.run(500)
    assert ["notes" in view for view in desk.deltas(watch)] == [False, True]


def test_an_upgrade_that_removes_the_last_role_sends_a_full_view():
    desk = HelpDesk(nodes=1)
    desk.employ(CUSTOMER)
    watch = desk.watch(CUSTOMER)
    local = r"@read.policy\n    def \1(self, who: Principal) -> bool:\n        return False"
    desk.client.deploy(TICKETS, code_of("Ticket", re.sub(r"(\w+) = read.policy_of.*", local, SOURCE)))
    desk.world.run(500)
    assert desk.deltas(watch)[1:] == [{"org": desk.org, "customer": CUSTOMER, "said": "Help"}]


def test_code_gets_no_verdict_for_a_shared_result_or_a_third_party():
    members = """
    @read.view
    def staffed(self) -> bool:
        return self.is_agent(Principal("al", "acme"))

    @on.message
    def probe(self, ctx: Command, who: Principal) -> bool:
        return self.is_agent(who)
"""
    desk = HelpDesk(SOURCE + members)
    assert list(desk.read(AGENT)["-errors"]) == ["staffed"]
    assert desk.send(AGENT, "probe", who=AGENT).payload == b"true"
    assert reason_of(desk.send(CUSTOMER, "probe", who=AGENT)) == "HANDLER_FAILED"


def test_the_policy_of_an_export_gets_no_verdict_that_the_reader_has_as_a_sender():
    members = """
    @read.export(to=is_agent)
    def summary(self) -> str:
        return self.notes
"""
    desk = HelpDesk(SOURCE + members, nodes=1)
    instance = desk.replica.cache.get(TICKETS, desk.ticket).instance
    reader = Principal("document:bots/triage", "moot")
    instance.remote_policies.set_verdict(reader, f"orgs.is_agent/{desk.org}", True)
    assert instance.admits(reader)
    assert instance.exported("summary", reader) is None


def test_a_connect_handler_has_the_verdicts_of_its_viewer():
    members = """
    @on.connect
    def arrive(self, ctx: Command) -> None:
        self.said += f" {self.is_agent(ctx.sender)}"
"""
    desk = HelpDesk(SOURCE + members)
    desk.watch(AGENT)
    desk.watch(CUSTOMER)
    assert desk.read(CUSTOMER)["said"] == "Help True False"


def test_a_policy_that_is_shared_with_another_space_denies():
    desk = HelpDesk(SOURCE.replace('shared_with="tickets"', 'shared_with="invoices"', 1))
    assert desk.read(AGENT) == DENIED


def test_an_abstention_denies_at_once_but_only_those_who_depend_on_it():
    asking = """
    @on.message
    def ask(self, ctx: Command) -> bool:
        return self.is_agent(ctx.sender)
"""
    source = SOURCE.replace("who == self.customer or self.is_agent(who)", "self.is_agent(who) or who == self.customer") + asking
    desk = HelpDesk(source.replace('shared_with="tickets"', 'shared_with="invoices"', 1))
    assert reason_of(desk.send(CUSTOMER, "say", text="!")) == ""
    assert desk.read(CUSTOMER)["said"] == "Help!"
    failure = desk.send(CUSTOMER, "ask").failure
    assert (failure.reason, failure.retryable, failure.details["by"]) == (DENIED, False, "verdict")
    assert replay(desk.history()).chain == "verified"


def test_a_policy_says_no_even_to_a_principal_whom_its_gate_denies():
    gate = "@read.gate\n    def enter(self, who: Principal) -> bool:\n        return who.agent != 'sam'"
    desk = HelpDesk(SOURCE.replace("gate = anyone", gate), nodes=1)
    assert reason_of(desk.open(STRANGER, desk.unused_keys[0])) == "HANDLER_REFUSED"
    desk.client.result(Kind.SEND, desk.org, "employ", {"agents": [], "members": [STRANGER]}, space=ORGS)
    desk.world.run(50)
    assert reason_of(desk.open(STRANGER, desk.unused_keys[0])) == DENIED


def test_an_outage_of_the_organization_fails_closed():
    desk = HelpDesk.with_separate_replicas()
    assert "notes" in desk.read(AGENT)
    desk.lose_organization()
    assert desk.read(AGENT) == UNAVAILABLE
    assert reason_of(desk.send(AGENT, "note", text="x")) == UNAVAILABLE
    assert reason_of(desk.send(CUSTOMER, "say", text="!")) == ""
    assert desk.read(CUSTOMER)["said"] == "Help!"


def test_unused_permits_are_closed():
    desk = HelpDesk(nodes=1)
    desk.read(AGENT)
    desk.world.run(2 * IDLE_MS + 1_000)
    assert desk.replica.access_checks.remote_policies.at_rest


@pytest.mark.parametrize(("kind", "function"), [(Kind.READ, "_show"), (Kind.WATCH, "_project")])
def test_a_paused_read_does_not_outlive_its_verdict(kind, function, monkeypatch):
    desk = HelpDesk(SOURCE + OWN_VIEW, nodes=1)
    desk.employ(AGENT, CUSTOMER)
    agent = desk.watch(AGENT)
    holding = {function}
    read_only = paused_reads.read_only

    def read_and_hold(called, arguments):
        result = read_only(called, arguments)
        while called.__name__ in holding and not FIBERS.current.cancelled:
            FIBERS.pause()
        return result

    monkeypatch.setattr(FIBERS, "enabled", True)
    monkeypatch.setattr(paused_reads, "read_only", read_and_hold)
    number = desk.submit(CUSTOMER, kind, index=-1)
    desk.world.run(100)
    desk.employ()
    assert (TICKETS, desk.ticket) in desk.replica.cache.unready.busy
    assert not desk.replica.fanout.documents, "the agent's watch ends while the document is still busy"

    holding.clear()
    reply = desk.client.reply_to(number)
    shown = desk.deltas(number) if kind == Kind.WATCH else [json.loads(reply.payload)]
    assert [(view["badge"], "notes" in view) for view in [*shown, desk.read(CUSTOMER)]] == [("visitor", False)] * 2
    assert desk.deltas(agent)[-1] == DENIED


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (SOURCE.replace('(shared_with="tickets")', ""), "is not shared"),
        (SOURCE.replace('key="org"', 'key="customer"'), "not a field that holds a string"),
    ],
    ids=["not shared", "bad key"],
)
def test_deployment_rejects_an_unusable_policy(source, message):
    with pytest.raises(InvalidBundle, match=message):
        BundleLoader().load(code_of("Ticket", source))


def test_an_inherited_policy_belongs_to_the_class_that_names_it():
    heirs = """class Team(Organization, space="teams"):
    pass

class Ticket(Document, space="tickets"):
    in_team = read.policy_of(Team.is_agent, key="org")
"""
    program = BundleLoader().load(code_of("Ticket", SOURCE.replace('class Ticket(Document, space="tickets"):\n', heirs)))
    assert [role.prefix for role in program.declaration.remote_policies] == [
        "teams.is_agent",
        "orgs.is_member",
        "orgs.is_agent",
    ]
