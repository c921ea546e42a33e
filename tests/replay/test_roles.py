"""Tests for replays of a ticket that uses the policies of its organization."""

from functools import cache

import pytest

from cluster.documents.deploy.loader import BundleLoader
from cluster.ids import DocumentId, Principal
from cluster.replay.roles import AssumedRoles
from cluster.replay.shadow import PastCommand, shadow
from cluster.replay.timeline import views_of
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, SOURCE, HelpDesk, code_of
from tests.simulate.roles_desk import Ticket

TICKET = DocumentId("tickets", "t")
IS_AGENT = "orgs.is_agent/north"
IS_MEMBER = "orgs.is_member/north"
OPEN = ("create", "", b'{"org":"north","text":"Help"}', CUSTOMER, {IS_MEMBER: True})
NOTE = ("send", "note", b'{"text":"secret"}', AGENT, {IS_AGENT: True})
SAY = ("send", "say", b'{"text":"?"}', CUSTOMER, {})


@cache
def program(old="", new=""):
    assert old in SOURCE
    return BundleLoader().load(code_of("Ticket", SOURCE.replace(old, new)))


def compare(after, *commands):
    before = program()
    history = [
        PastCommand(
            kind, channel, payload, Principal.parse(who), 0, bytes(32), 1, index, "OK", before.code_hash, verdicts=verdicts
        )
        for index, (kind, channel, payload, who, verdicts) in enumerate(commands, 1)
    ]
    return shadow(TICKET, history, {before.code_hash: before}, after)


def test_commands_run_with_their_logged_verdicts():
    found = compare(program(), OPEN, NOTE, SAY)
    assert (found.commands, found.differences, found.undecided) == (3, [], 0)


def test_a_difference_between_views_names_the_verdict_that_it_needs():
    after = program("who == self.customer or self.is_agent(who)", "self.is_agent(who)")
    found = compare(after, OPEN)
    assert {each.where for each in found.differences if each.what == "view"} == {
        f"{name} for {CUSTOMER} if admitted by no other document" for name in ("org", "customer", "said")
    }


def test_a_policy_that_admits_others_is_found_under_each_assumption():
    found = compare(program("field.visible(is_agent", "field.visible(is_member"), OPEN, NOTE)
    assert [(each.where, each.before, each.after) for each in found.differences if CUSTOMER in each.where] == [
        (f"notes for {CUSTOMER} if admitted by {IS_AGENT}", '"secret"', ""),
        (f"notes for {CUSTOMER} if admitted by {IS_MEMBER}", "", '"secret"'),
    ]


@pytest.mark.parametrize(("notes", "undecided"), [(1, 1), (2, 3)])
def test_a_command_that_needs_an_unlogged_verdict_is_undecided_and_so_are_later_ones_that_depend_on_it(
    monkeypatch, notes, undecided
):
    monkeypatch.setattr("cluster.replay.shadow.JOINS_MAX", 1)
    found = compare(program("allow=is_agent", "allow=is_member"), OPEN, *[NOTE] * notes, SAY)
    assert (found.unlogged, found.undecided, found.differences) == ({IS_MEMBER}, undecided, [])


def test_a_past_view_follows_the_assumed_roles_and_names_those_that_are_unknown():
    ticket = Ticket.simulate()
    agent = Principal.parse(AGENT)
    for given, notes, unknown in (({"is_agent": True}, [""], set()), ({}, [None], {"is_agent"})):
        roles = AssumedRoles(given)
        assert [view.get("notes") for view in views_of(ticket.history(), agent, roles).values()] == notes
        assert roles.unknown == unknown


def test_a_viewer_whom_the_gate_denies_has_no_past_view():
    desk = HelpDesk()
    history = desk.history()
    for is_agent in (True, False):
        views = views_of(history, Principal.parse(AGENT), AssumedRoles({"is_agent": is_agent}))
        assert [view is not None for view in views.values()] == [is_agent]


def test_an_unknown_role_denies_even_where_a_policy_negates_it():
    policy = "\n    @read.policy\n    def is_outsider(self, who: Principal) -> bool:\n        return not self.is_agent(who)\n"
    history = HelpDesk(SOURCE + policy + '    hint: str = field.visible(is_outsider, "Wait")\n', nodes=1).history()
    for given, hint in (({"is_agent": False}, "Wait"), ({}, None)):
        (view,) = views_of(history, Principal.parse(CUSTOMER), AssumedRoles(given)).values()
        assert view.get("hint") == hint
