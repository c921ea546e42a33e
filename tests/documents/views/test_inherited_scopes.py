"""Tests that the policy of a scoped index belongs to the class through which it is named."""

from __future__ import annotations

import base64
import json
import sys
from pathlib import Path

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import deployable
from cluster.documents.views.indexes import Scope
from cluster.errors import InvalidBundle, PermissionDenied
from cluster.foundation.session.operations import Kind, Operation
from cluster.simulate import load
from tests.stored_bundles import lift_suspension

STORED = json.loads(Path(__file__).with_name("inherited_scopes_0.7.0.json").read_text())
"""Bundles of `desk`, by the argument of `allow=`, as release 0.7.0 encoded them."""
OWNER, CUSTOMER, STRANGER = "ann@acme", "cleo@acme", "eve@rival"
SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

class Row(Record):
    team: str

class Owned(Document):
    gate = anyone
    owner: Principal = field.private()

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    @read.export
    def row(self) -> Row:
        return Row("acme")

class Team(Owned, space="teams"):
    pass

class Ticket(Owned, space="tickets"):
    @on.message(allow=Owned.is_owner)
    def compare(self, ctx: Command) -> bool:
        return Team.is_owner == Owned.is_owner

class Tickets(Aggregate, source=Ticket.row):
    gate = anyone
    queue = measure.index(scope="team", allow=ALLOW)
"""
TEAM = 'class Team(Owned, space="teams"):\n    pass'
LONE_TICKET = [(TEAM, "Team = Owned")]
TICKET_IS_A_TEAM = [("Ticket(Owned", "Ticket(Team")]
SPACELESS_TEAM = [(', space="teams"', "")]
ALIASED = """class Team(Owned, space="teams"):
    is_lead = Owned.is_owner

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return True"""


def desk(allow, edits=()):
    source = SOURCE.replace("ALLOW", allow)
    for old, new in edits:
        assert old in source
        source = source.replace(old, new)
    return source


def before_the_index(statements):
    return [("class Tickets(", f"{statements}\n\nclass Tickets(")]


@pytest.fixture
def deployed(tmp_path):
    """A function that returns the declaration of `Ticket`, after the checks of a new deployment."""

    def check(source):
        (file := tmp_path / "desk.py").write_text(source)
        files = bundle.from_path(file, entry="desk:Ticket")
        return deployable(BundleLoader().load(files.encode())).declaration

    return check


@pytest.mark.parametrize(
    ("allow", "edits", "space"),
    [
        ("Team.is_owner", [], "teams"),
        ("Ticket.is_owner", [], ""),
        ("Team.is_owner", [("source=Ticket", "source=Owned")], "teams"),
        ("Club.is_owner", before_the_index('class Club(Team, space="clubs"):\n    pass'), "clubs"),
        ("Team.is_owner", before_the_index('class Club(Team, space="clubs"):\n    pass\nOTHER = Club.is_owner'), "teams"),
        ("Club.is_owner", before_the_index('class Club(Document, space="clubs"):\n    is_owner = Owned.is_owner'), "clubs"),
        ("ALIAS", [("(allow=Owned.is_owner)", ""), *before_the_index("ALIAS = Team.is_owner")], "teams"),
        ("Owned.is_owner", LONE_TICKET, ""),
        ("Owned.is_owner", [*LONE_TICKET, ("Owned(Document)", 'Owned(Document, space="tickets")')], ""),
        ("Owned.is_owner", [("source=Ticket", "source=Owned")], ""),
        ("Ticket.is_owner", before_the_index('class Urgent(Ticket, space="urgent"):\n    pass'), ""),
    ],
)
def test_the_named_class_decides(deployed, allow, edits, space):
    declaration = deployed(desk(allow, edits))
    assert declaration.aggregates["Tickets"].indexes["queue"].scope == Scope(space, "is_owner")


def test_an_alias_does_not_ask_the_override_of_its_original(deployed):
    declaration = deployed(desk("Team.is_lead", [(TEAM, ALIASED)]))
    assert declaration.aggregates["Tickets"].indexes["queue"].scope == Scope("teams", "is_lead")


@pytest.mark.parametrize(
    ("allow", "edits", "message"),
    [
        ("Owned.is_owner", [], "write allow=Team.is_owner or allow=Ticket.is_owner"),
        ("Team.is_owner", TICKET_IS_A_TEAM, "could ask the space of Team or that of Ticket"),
        ("ALIAS", before_the_index("ALIAS = Team.is_owner"), "could mean Owned.is_owner or Team.is_owner"),
        ("Équipe.is_owner", before_the_index("class Équipe(Owned):\n    pass"), "has no space"),
    ],
)
def test_an_ambiguous_policy_is_rejected(deployed, allow, edits, message):
    with pytest.raises(InvalidBundle, match=rf"desk\.py:\d+.*Tickets\.queue: .*{message}"):
        deployed(desk(allow, edits))


def test_a_policy_of_a_mixin_stays_invalid_because_older_nodes_could_not_load_it(deployed):
    mixin = "class Open:\n    @read.policy\n    def is_open(self, who: Principal) -> bool:\n        return True\n"
    with pytest.raises(InvalidBundle, match="not defined in a document class"):
        deployed(desk("Club.is_open", before_the_index(f"{mixin}class Club(Open, Owned):\n    pass")))


@pytest.mark.parametrize(
    ("allow", "role"), [("Team.is_owner", ""), ("Ticket.is_owner", "    leads = read.policy_of(Team.is_owner, key='unit')\n")]
)
def test_a_default_space_is_rejected_if_a_base_declares_another(deployed, allow, role):
    edits = [*SPACELESS_TEAM, ("Owned(Document)", 'Owned(Document, space="teams")')]
    if role:
        edits += [
            ("    @on.message", f"{role}    unit: str = ''\n    @on.message"),
            ("@read.policy\n", '@read.policy(shared_with="tickets")\n'),
        ]
    with pytest.raises(InvalidBundle, match=r"wrong-space: .*asks the space team, and not that of Owned"):
        deployed(desk(allow, edits))


def test_a_link_through_a_base_with_another_space_is_rejected(deployed):
    def linking(named):
        linked = f'    parent = link({named}.row, key=lambda self: "acme")\n\n    @on.message'
        return desk("Ticket.is_owner", [*TICKET_IS_A_TEAM, ("    @on.message", linked)])

    with pytest.raises(InvalidBundle, match="wrong-space: parent reads the document's own space, and not teams"):
        deployed(linking("Team"))
    assert deployed(linking("Owned")).links


@pytest.fixture
def team(tmp_path):
    """The team `acme`, on a node without tickets."""
    (file := tmp_path / "desk.py").write_text(desk("Team.is_owner"))
    return load(f"{file}:Team").simulate(by=OWNER, key="acme")


def readers(ticket):
    """Return those who find the rows of the team `acme`."""

    def finds(who):
        try:
            return bool(ticket.find("Tickets.queue", {"team": "acme"}, by=who).rows)
        except PermissionDenied:
            return False

    return list(filter(finds, (OWNER, CUSTOMER, STRANGER)))


def test_a_ticket_with_the_key_of_a_team_does_not_decide(team, tmp_path):
    code = sys.modules[load(f"{tmp_path}/desk.py:Ticket").__module__]
    assert readers(team.beside(code.Ticket, by=STRANGER, key="acme")) == [OWNER]


@pytest.mark.parametrize(("allow", "expected"), [("Team.is_owner", [OWNER]), ("Owned.is_owner", [])])
def test_deployed_code_stops_disclosing_and_keeps_its_results(team, allow, expected, monkeypatch):
    lift_suspension(monkeypatch)
    stored = base64.b64decode(STORED[allow])
    team.node.deploy("tickets", stored)
    for kind, channel in ((Kind.CREATE, ""), (Kind.SEND, "compare")):
        reply = team.node.exchange(Operation(1, kind, "tickets", "acme", STRANGER, channel, b"{}"))
        assert reply.failure is None
    assert reply.payload == b"true", "an inherited policy is still the function of its base"

    question = b'{"where":{"team":"acme"}}'
    queries = [Operation(1, Kind.QUERY, "tickets", "", who, "Tickets.queue", question) for who in (OWNER, STRANGER)]
    failures = {each.principal: team.node.exchange(each).failure for each in queries}
    assert [who for who, failure in failures.items() if failure is None] == expected
    assert {failure.reason for failure in failures.values() if failure} == {"PERMISSION_DENIED"}


def test_the_status_reports_an_index_that_admits_nobody():
    fixed, closed = (base64.b64decode(STORED[allow]) for allow in ("Team.is_owner", "Owned.is_owner"))
    assert "the index admits nobody" in BundleLoader().load(closed).declaration.exposures[0]
    assert not BundleLoader().load(fixed).declaration.exposures
