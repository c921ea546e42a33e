"""Tests the declaration of scoped indexes, and what their queries reveal."""

from __future__ import annotations

import sys
from datetime import timedelta
from itertools import count
from pathlib import Path

import pytest

import chaos.documents
from cluster.errors import InvalidBundle, InvalidRequest, PermissionDenied, Unavailable
from cluster.simulate import Leak, assert_hidden, load

SOURCE = Path(chaos.documents.__file__).with_name("helpdesk.py").read_text()
ANN, EVE = "ann@acme", "eve@acme"


@pytest.fixture
def variant(tmp_path):
    """A function that loads the help desk after replacements in its source."""
    numbers = count()

    def load_variant(*edits):
        file, source = tmp_path / f"desk{next(numbers)}.py", SOURCE
        for old, new in edits:
            assert old in source
            source = source.replace(old, new, 1)
        file.write_text(source)
        return sys.modules[load(f"{file}:Ticket").__module__]

    return load_variant


def first_ticket(code):
    ticket = code.Ticket.simulate(key="t1", team="acme")
    for key, agent in (("acme", ANN), ("rival", EVE)):
        ticket.beside(code.Team, key=key).visitor("lead@acme").appoint(agents=[agent])
    return ticket


def find(ticket, who=ANN, team="acme", **page):
    return ticket.find("Tickets.queue", {"team": team}, by=who, **page)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (", allow=Team.is_agent", "", "needs both"),
        ('scope="team", ', "", "needs both"),
        ("scope=", 'of="team", scope=', "cannot have `of`"),
        ('scope="team"', 'scope=""', "name of a field"),
        ('scope="team"', 'scope="number"', "holds a string"),
        ("scope=", 'words="team", disclose=True, scope=', "by its scope"),
        ("Team.is_agent", "Team.dissolve", "must be a @read.policy"),
        ("Team.is_agent", "anyone", "not defined in a document class"),
        ("Team.is_agent", "None", "a @read.policy of a document"),
    ],
)
def test_a_wrong_declaration_is_rejected(variant, old, new, message):
    with pytest.raises(InvalidBundle, match=message):
        variant((old, new))


@pytest.mark.parametrize("team", [None, "", 7, ["acme"], "acme\nrival", "x" * 513])
def test_a_query_names_exactly_one_key(variant, team):
    with pytest.raises(InvalidRequest, match="must set team"):
        find(first_ticket(variant()), team=team)


def test_a_row_belongs_to_at_most_one_scope(variant):
    code = variant()
    ticket = first_ticket(code)
    for number, team in enumerate(("", "acme\nrival", "acme2", "rival")):
        ticket.beside(code.Ticket, key=f"other{number}", team=team)
    assert find(ticket).rows == [{"document": "t1", "value": {"number": 0}}]


def test_a_token_is_no_permit_and_fits_no_other_scope(variant):
    code = variant()
    ticket = first_ticket(code).beside(code.Ticket, key="t2", team="acme")
    token = find(ticket, limit=1).next
    assert [row["document"] for row in find(ticket, after=token).rows] == ["t2"]
    with pytest.raises(PermissionDenied):
        find(ticket, EVE, after=token)
    with pytest.raises(InvalidRequest, match="not a token for this query"):
        find(ticket, EVE, "rival", after=token)


def test_the_gate_of_the_scope_decides_too(variant):
    gate = '@read.gate\n    def enter(self, who: Principal) -> bool:\n        return who.agent != "ann"'
    with pytest.raises(PermissionDenied):
        find(first_ticket(variant(("gate = anyone", gate))))


def test_a_stale_link_fails_closed_and_tells_a_stranger_nothing(variant):
    linked = """@read.export
    def staff(self) -> list[Principal]:
        return self.agents

    parent = link(staff, key=lambda self: "parent")

    @read.policy"""
    code = variant(("field,", "field, link,"), ("@read.policy", linked), ("in self.agents", "in self.parent.get([])"))
    ticket = code.Ticket.simulate(team="acme")
    parent, team = (ticket.beside(code.Team, key=key) for key in ("parent", "acme"))
    parent.visitor(ANN).appoint(agents=[ANN])
    assert find(ticket).rows

    team.part(parent)
    team.advance(timedelta(seconds=2))
    with pytest.raises(Unavailable):
        find(ticket)
    with pytest.raises(PermissionDenied):
        find(ticket, EVE)


@pytest.mark.parametrize("edits", [[("is_agent", "is_lead")] * 2, [('"teams"', '"clubs"')]])
def test_rows_of_older_code_are_left_out_under_another_policy(variant, edits):
    cores = [code.Ticket.simulate(team="acme").node.core for code in (variant(), variant(*edits))]
    old, new = (core.programs.get(core.metadata.space("tickets").code_hash) for core in cores)
    assert not new.aggregates["Tickets"].includes(old.aggregates["Tickets"].outline, "queue")
    assert new.fingerprints.exports != old.fingerprints.exports, "the deployment upgrades idle documents"


def test_assert_hidden_reads_the_scopes_that_admit_the_viewer(variant):
    code = variant()

    def scenario(secret):
        ticket = first_ticket(code)
        for who in (ANN, EVE):
            ticket.visitor(who).view()
        ticket.visitor("lead@acme").put(number=secret)

    assert_hidden(scenario, secrets=[1, 2], viewer=EVE)
    with pytest.raises(Leak, match=r"Tickets\.queue"):
        assert_hidden(scenario, secrets=[1, 2], viewer=ANN)


def test_the_aggregate_hides_the_number_of_rows(variant):
    assert first_ticket(variant()).aggregate("Tickets", by=EVE).documents == 0
