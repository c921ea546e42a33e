"""Tests for `read.policy_of`: which declarations are accepted, and which verdicts the code then receives."""

import json
from textwrap import indent

import pytest

from cluster.documents.api.remote_policies import REMOTE_POLICIES_MAX
from cluster.documents.deploy.version_check import check_remote_policies_shared, policies_withdrawn
from cluster.documents.runtime import Code, Invocation
from cluster.documents.verdicts import Caller
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import deployed, loaded

ANN = Principal("ann", "acme")
BOB = Principal("bob", "acme")
SOURCE = """from moot import Command, Document, Principal, anyone, field, on, read
class Org(Document, space="orgs"):
    gate = anyone
    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return True
    def helper(self, who: Principal) -> bool:
        return True
class Ticket(Document, space="tickets"):
    gate = anyone
    org: str = field.public("acme")
"""
ROLE = "is_staff = read.policy_of(Org.is_agent, key='org')\n"
CHECK = """@on.message
def check(self, ctx: Command, org: str, who: Principal) -> bool:
    self.org = org
    return self.is_staff(who)
@on.message
def skip(self, ctx: Command, org: str, who: Principal) -> bool:
    self.org = org
    return self.helper(who)
@read.policy
def may_close(self, who: Principal) -> bool:
    return not self.is_staff(who)
@read.policy
def may_read(self, who: Principal) -> bool:
    return True
@read.policy
def sees_row(self, row: int, who: Principal) -> bool:
    return True
def helper(self, who: Principal) -> bool:
    return True
"""
FIRST_LINE = SOURCE.count("\n") + 1


def tickets(members, source=SOURCE):
    return loaded(source + indent(members, "    "), entry="document:Ticket")


@pytest.fixture
def ticket():
    made = tickets(ROLE + CHECK).new(DocumentId("tickets", "one"))
    assert made.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    return made


def check(ticket, org, who):
    payload = json.dumps({"org": org, "who": str(who)}).encode()
    caller = Caller(ANN, {"orgs.is_agent/acme": True, "orgs.is_agent/other": False})
    return ticket.run(Invocation("check", payload, ANN, 0, bytes(32), 2, caller=caller))


def test_a_role_has_the_senders_verdict_and_abstains_without_a_valid_key(ticket):
    answers = {org: json.loads(check(ticket, org, ANN).answer) for org in ("acme", "other", "", "x" * 5000)}
    assert list(answers.values()) == [True, False, {"by": "verdict"}, {"by": "verdict"}]


@pytest.mark.parametrize(("org", "who"), [("acme", BOB), ("third", ANN)])
def test_a_missing_verdict_fails_the_command(ticket, org, who):
    assert f"NoVerdict: is_agent is another document's policy, and its result for {who}" in check(ticket, org, who).error


def test_a_document_names_the_sources_of_its_roles(ticket):
    assert ticket.remote_policies.named(ticket.remote_policies.uses.of_request("check", b"{}")) == [
        ("is_staff", "orgs.is_agent/acme")
    ]


def test_other_documents_can_ask_only_the_viewer_policies_that_need_no_role(ticket):
    names = ("may_read", "may_close", "is_staff", "sees_row", "helper")
    assert [name for name in names if ticket.permits(name, ANN)] == ["may_read"]


def test_a_role_can_be_the_gate():
    program = tickets("gate = read.gate(read.policy_of(Org.is_agent, key='org'))")
    assert program.remote_policy_uses.gate == {"orgs.is_agent"}


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ("a = read.policy_of('is_agent', key='org')", "a @read.policy of a document"),
        ("a = read.policy_of(Org.is_agent, key=5)", "the name of a field with a key"),
        ("a = read.policy_of(Org.helper, key='org')", "a: Org.helper is not a document's @read.policy"),
        (ROLE + "a = read.policy_of(is_staff, key='org')", "a: is_agent is itself another document's policy"),
        ("@read.policy(shared_with=['orgs'])\ndef a(self, who: Principal) -> bool: ...", "or a tuple of names"),
        ("@read.policy(shared_with=('orgs', 5))\ndef a(self, who: Principal) -> bool: ...", "or a tuple of names"),
    ],
)
def test_an_invalid_role_is_rejected(members, reason):
    with pytest.raises(InvalidBundle, match=reason):
        tickets(members)


def test_a_class_has_a_limited_number_of_roles():
    roles = [ROLE.replace("is_staff", f"role{number}") for number in range(REMOTE_POLICIES_MAX + 1)]
    assert len(tickets("".join(roles[1:])).declaration.remote_policies) == REMOTE_POLICIES_MAX
    with pytest.raises(InvalidBundle, match=f"more than {REMOTE_POLICIES_MAX} policies of other documents"):
        tickets("".join(roles))


def test_an_inherited_policy_belongs_to_the_class_through_which_it_is_named():
    source = SOURCE.replace("class Ticket", "class Team(Org, space='teams'):\n    pass\nPOLICY = Org.is_agent\nclass Ticket")
    program = tickets(ROLE + "is_member = read.policy_of(Team.is_agent, key='org')", source)
    assert [role.prefix for role in program.declaration.remote_policies] == ["orgs.is_agent", "teams.is_agent"]
    with pytest.raises(InvalidBundle, match="a: is_agent could belong to several spaces"):
        tickets("a = read.policy_of(POLICY, key='org')\nb = read.policy_of(Team.is_agent, key='org')", source)


def test_a_deployment_rejects_a_role_that_is_not_shared_with_its_space():
    program = tickets(ROLE)
    check_remote_policies_shared(program, "tickets")
    check_remote_policies_shared(program, "orgs")
    with pytest.raises(InvalidBundle) as raised:
        check_remote_policies_shared(program, "notes")
    assert raised.value.message.splitlines() == [
        f"document.py:{FIRST_LINE}: policy-of: orgs.is_agent is shared only with tickets, so it admits nobody in notes; "
        'add "notes" to its shared_with'
    ]


def test_a_deployment_reports_a_policy_that_is_no_longer_shared():
    before, after = (loaded(each, entry="document:Org") for each in (SOURCE, SOURCE.replace('with="tickets"', 'with="notes"')))
    (warning,) = policies_withdrawn(before, after)
    assert "is_agent is no longer shared with tickets" in warning
    assert policies_withdrawn(before, before) == policies_withdrawn(object(), after) == []


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ("        return True\n    def helper", "        return self.is_boss(who)\n    def helper", "is_agent -> is_head"),
        (
            "gate = anyone",
            "@read.policy\n    @read.gate\n    def enter(self, who: Principal) -> bool: return self.is_boss(who)",
            "enter",
        ),
    ],
)
def test_the_policy_and_gate_that_a_role_asks_cannot_use_a_role(old, new, path):
    head = """class Firm(Document, space="firms"):
    gate = anyone
    @read.policy(shared_with="orgs")
    def is_head(self, who: Principal) -> bool: ...
"""
    org = SOURCE.replace(old, new, 1).replace(
        "class Ticket", "    firm: str = ''\n    is_boss = read.policy_of(Firm.is_head, key='firm')\nclass Ticket"
    )
    with pytest.raises(InvalidBundle, match=f"role: .* needs it here: {path}"):
        deployed(org.replace("class Org", head + "class Org") + indent(ROLE, "    "), "document:Ticket")


def test_a_role_that_decides_on_an_export_is_reported_at_its_own_line():
    export = "@read.export(to=is_staff)\ndef size(self) -> int: ...\n"
    with pytest.raises(InvalidBundle, match=f"^document.py:{FIRST_LINE}: role: the to= policy"):
        deployed(SOURCE + indent(ROLE + export, "    "), "document:Ticket")


def test_asking_for_a_verdict_costs_steps(ticket):
    check(ticket, "", ANN)
    payload = b'{"org":"","who":"ann@acme"}'
    asking, skipping = (
        ticket.run(Invocation(name, payload, ANN, 0, bytes(32), 2)).steps
        for name in (
            "check",
            "skip",
        )
    )
    assert asking > skipping


def test_the_senders_verdicts_end_with_the_command(ticket):
    assert check(ticket, "acme", ANN).answer == b"true"
    with pytest.raises(LookupError):
        ticket.document.is_staff(ANN)


def test_a_role_that_only_the_asked_class_declares_is_found_through_a_scope():
    org = SOURCE.replace(
        "gate = anyone", "@read.gate\n    def enter(self, who: Principal) -> bool: return self.is_boss(who)", 1
    )
    org = org.replace("class Ticket", "    firm: str = ''\n    is_boss = read.policy_of(is_agent, key='firm')\nclass Ticket")
    scope = """    @read.export
    def row(self) -> Row: ...
class Rows(Aggregate, source=Ticket.row):
    gate = anyone
    some = measure.count(scope="org", allow=Org.is_agent)
"""
    head = "from moot import Aggregate, Record, measure\nclass Row(Record):\n    org: str\n"
    with pytest.raises(InvalidBundle, match=r"role: .* needs it here: enter"):
        deployed(head + org + scope, "document:Ticket")
