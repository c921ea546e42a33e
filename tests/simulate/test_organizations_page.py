"""Tests that the help desk of docs/authoring/organizations.md is safe to copy."""

import sys
from datetime import timedelta

import pytest

from cluster import Refused
from cluster.errors import PermissionDenied
from cluster.simulate import load
from tests.simulate.guide_documents import GUIDE, files_of

pytestmark = pytest.mark.slow

ADMIN, ANN, CLEO = "admin@staff", "ann@acme", "cleo@acme"
SETTINGS = {"authority": "acme", "lead_group": "leads"}
MINUTE = timedelta(minutes=1)


@pytest.fixture(scope="module")
def desk(tmp_path_factory):
    (file,) = files_of(GUIDE / "organizations.md", tmp_path_factory.mktemp("desk"))
    return sys.modules[load(f"{file}:Organization").__module__]


@pytest.fixture
def org(desk):
    org = desk.Organization.simulate(by=ADMIN, key="acme", **SETTINGS)
    admit(org, ANN, agent=True)
    admit(org, CLEO, agent=False)
    return org


@pytest.fixture
def ticket(desk, org):
    return org.beside(desk.Ticket, key="1", by=CLEO, org="acme", text="printer")


def admit(org, who, agent):
    org.visitor(ADMIN).invite(email=f"{who}.Example", agent=agent)
    org.visitor(who).identify(email=f"{who}.example")


def is_lead(org, who):
    return "members" in org.visitor(who).view()


def finds(ticket, who, word="printer"):
    return bool(ticket.find("Agents.team", {"org": "acme", "text": word}, by=who).rows)


@pytest.mark.parametrize(
    ("who", "email"),
    [
        pytest.param("kim@other", "kim@acme.example", id="another authority"),
        pytest.param("eve@acme", "", id="unverified"),
        pytest.param("eve@acme", "\N{KELVIN SIGN}im@acme.example", id="lookalike"),
        pytest.param("eve@acme", "ann@acme.example", id="used"),
        pytest.param("eve@acme", "eve@acme.example", id="withdrawn"),
    ],
)
def test_an_invitation_admits_nobody_else(org, who, email):
    for invited in ("kim@acme.example", "eve@acme.example", ""):
        org.visitor(ADMIN).invite(email=invited)
    org.visitor(ADMIN).uninvite(email="eve@acme.example")
    with pytest.raises(PermissionDenied):
        org.visitor(who).identify(email=email, groups=["leads"])


@pytest.mark.parametrize("changed", [False, True])
def test_a_promotion_takes_effect_at_once_and_a_removal_holds(org, ticket, changed):
    email = "cleo@new.example" if changed else "cleo@acme.example"
    cleo = org.visitor(CLEO)
    cleo.identify(email=email)
    org.visitor(ADMIN).invite(email=email, agent=True)
    assert finds(ticket, CLEO)

    org.visitor(ADMIN).remove(who=CLEO)
    with pytest.raises(PermissionDenied):
        cleo.identify(email=email)


def test_only_the_ascii_letters_of_an_invitation_are_folded(org):
    org.visitor(ADMIN).invite(email="Éva@Example.com")
    org.visitor(ADMIN).invite(email="\N{KELVIN SIGN}im@example.com")
    org.visitor("eva@acme").identify(email="Éva@example.com")
    with pytest.raises(PermissionDenied):
        org.visitor("kim@acme").identify(email="kim@example.com")


def test_a_role_lasts_as_long_as_the_newest_token(org):
    for _ in range(2):
        org.visitor(ANN).identify(groups=["leads"], expires=org.now + 3 * MINUTE)
        org.advance(2 * MINUTE)
        assert is_lead(org, ANN)
    org.advance(MINUTE)
    assert not is_lead(org, ANN)


def test_an_older_tab_cannot_restore_a_role(org):
    org.visitor(ANN).identify(groups=["leads"])
    org.advance(2 * MINUTE)
    org.visitor(ANN).identify(groups=[], expires=org.now + MINUTE)
    org.advance(MINUTE)
    org.visitor(ANN).identify(groups=["leads"], issued=org.now - 2 * MINUTE)
    assert not is_lead(org, ANN)


def test_users_create_no_organizations_and_strangers_no_tickets(desk, org):
    with pytest.raises(Refused):
        org.beside(desk.Organization, key="other", by=ANN, **SETTINGS)
    for who, key, error in (("eve@acme", "acme", Refused), (CLEO, "missing", PermissionDenied)):
        with pytest.raises(error):
            org.beside(desk.Ticket, key="spam", by=who, org=key, text="spam")


def test_only_its_own_agents_read_and_write_the_notes_of_a_ticket(desk, org, ticket):
    other = org.beside(desk.Organization, key="other", by=ADMIN, **SETTINGS)
    admit(other, CLEO, agent=True)
    ticket.visitor(ANN).note(text="arson")

    assert ticket.visitor(ANN).view()["notes"] == "arson\n"
    assert finds(ticket, ANN, "arson")
    assert "arson" not in str(ticket.visitor(CLEO).view())
    with pytest.raises(PermissionDenied):
        finds(ticket, CLEO)
    with pytest.raises(PermissionDenied):
        ticket.visitor(CLEO).note(text="forged")


def test_a_long_ticket_stays_in_the_index(ticket):
    ticket.visitor(ANN).note(text="\x01" * 8_000)
    ticket.visitor(ANN).say(text="\x01" * 8_000)
    ticket.visitor(CLEO).say(text="hello")
    assert finds(ticket, ANN, "hello")


def test_removing_an_agent_logs_no_command_in_a_ticket(org, ticket):
    assert finds(ticket, ANN)
    assert "notes" in ticket.visitor(ANN).view()
    commands = ticket.history()["commands"]

    org.visitor(ADMIN).remove(who=ANN)
    org.advance(MINUTE)

    with pytest.raises(PermissionDenied):
        org.visitor(ANN).identify(email="ann@acme.example", groups=["leads"])
    with pytest.raises(PermissionDenied):
        finds(ticket, ANN)
    with pytest.raises(PermissionDenied):
        ticket.visitor(ANN).view()
    assert ticket.history()["commands"] == commands
