"""Tests that a command that races a creation or a change of key waits or is retried, and never has another source's verdict."""

import pytest

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.quarantine import QUARANTINE
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind
from cluster.node.router.core import NoCrashRecord
from cluster.replay.verify import replay
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, ORGS, SOURCE, STRANGER, TICKETS, HelpDesk, code_of, reason_of
from tests.node.core.tally import session_id

DENIED, UNAVAILABLE = "PERMISSION_DENIED", "UNAVAILABLE"
MOVABLE = (
    SOURCE
    + """
    @on.message
    def move(self, ctx: Command, org: str) -> None:
        self.org = org
"""
)
ON_FIRST_USE = (
    SOURCE[: SOURCE.index("class Ticket")]
    + """class Ticket(Document, space="tickets", on_missing="create"):
    is_agent = read.policy_of(Organization.is_agent, key="org")
    gate = read.gate(is_agent)
    org: str = field.public("acme")
    said: str = field.public("")

    @on.message
    def say(self, ctx: Command, text: str) -> None:
        self.said += text
"""
)


def together(desk, key, *commands, session=b""):
    """Submit commands, each (sender, channel, parameters), in one batch. Return the reasons of their replies."""
    operations = []
    for sequence, (who, channel, parameters) in enumerate(commands, 1):
        more = {"session": session, "sequence": sequence} if session else {}
        kind = Kind.SEND if channel else Kind.CREATE
        operations.append(desk.client.operation(kind, key, channel, parameters, space=TICKETS, principal=who, **more))
    desk.client.submit_all(*operations)
    return [reason_of(desk.client.reply_to(operation.id)) for operation in operations]


def add_organization(desk, key, *agents):
    desk.client.result(Kind.CREATE, key, space=ORGS)
    desk.client.result(Kind.SEND, key, "employ", {"agents": agents, "members": [CUSTOMER]}, space=ORGS)


def warmed_up(source):
    """A help desk with a second organization, which employs STRANGER, and whose ticket has seen both agents."""
    desk = HelpDesk(source, nodes=1)
    add_organization(desk, "other", STRANGER)
    for who in (AGENT, STRANGER):
        desk.send(who, "note", text="")
    desk.send(CUSTOMER, "move", org=desk.org)
    return desk


@pytest.mark.parametrize("had_key", [True, False])
def test_a_command_that_races_a_change_of_key_is_retried(had_key):
    desk = warmed_up(MOVABLE)
    if not had_key:
        desk.send(CUSTOMER, "move", org="")
    notes = [(who, "note", {"text": who[0]}) for who in (AGENT, STRANGER)]
    assert together(desk, desk.ticket, (CUSTOMER, "move", {"org": "other"}), *notes) == ["", UNAVAILABLE, UNAVAILABLE]
    assert together(desk, desk.ticket, *notes) == [DENIED, ""]
    assert desk.read(STRANGER)["notes"] == "s"
    assert replay(desk.history()).chain == "verified"


def test_a_session_continues_after_it_has_changed_the_key():
    desk = warmed_up(MOVABLE)
    add_organization(desk, "third", AGENT)
    session = session_id(1, desk.world.wall_ms)
    commands = [(AGENT, "move", {"org": "third"}), (AGENT, "note", {"text": "1"}), (AGENT, "note", {"text": "2"})]
    assert together(desk, desk.ticket, *commands, session=session) == ["", UNAVAILABLE, UNAVAILABLE]
    assert together(desk, desk.ticket, *commands, session=session) == ["", "", ""]
    assert desk.read(AGENT)["notes"] == "12"


def test_messages_behind_racing_creations_get_the_verdicts_of_the_winner():
    desk = warmed_up(MOVABLE)
    creations = [(CUSTOMER, "", {"org": org, "text": ""}) for org in ("other", desk.org)]
    together(desk, desk.unused_keys[0], creations[0])
    notes = [(who, "note", {"text": "x"}) for who in (AGENT, STRANGER)]
    assert together(desk, desk.unused_keys[1], *creations, *notes) == ["", "DOCUMENT_EXISTS", DENIED, ""]


@pytest.mark.parametrize("is_first_use", [True, False])
def test_a_message_waits_behind_a_creation_that_waits_for_its_verdict(is_first_use):
    desk = HelpDesk()
    add_organization(desk, "other")
    if is_first_use:
        desk.world.restart_all()
        desk.world.run_until(desk.world.settled)
        desk.world.run(500)
        desk.client = desk.world.client()
    commands = [(CUSTOMER, "", {"org": "other", "text": "1"}), (CUSTOMER, "say", {"text": "2"})]
    assert together(desk, desk.unused_keys[0], *commands, session=session_id(1, desk.world.wall_ms)) == ["", ""]


@pytest.mark.parametrize("kind", [Kind.SEND, Kind.READ, Kind.WATCH])
def test_only_an_admitted_first_use_creates_a_document(kind):
    desk = HelpDesk(nodes=1)
    add_organization(desk, "acme", AGENT)
    desk.client.deploy("rooms", code_of("Ticket", ON_FIRST_USE.replace('"tickets"', '"rooms"')))
    desk.client.deploy(ORGS, code_of("Organization", ON_FIRST_USE.replace('"tickets"', '"rooms"')))

    def use(who):
        request = ("say", {"text": "x"}) if kind == Kind.SEND else ()
        return reason_of(desk.client.call(kind, "a", *request, space="rooms", principal=who, index=-1))

    assert [use(STRANGER), use(AGENT), use(STRANGER)] == ["UNKNOWN_DOCUMENT" if kind == Kind.SEND else DENIED, "", DENIED]
    assert desk.client.result(Kind.READ, "a", space="rooms", principal=AGENT)["said"] == "x" * (kind == Kind.SEND)


def test_a_trial_constructor_is_marked_and_quarantined_like_a_read(monkeypatch):
    desk = HelpDesk(nodes=1)
    host = NoCrashRecord()
    marked = []

    def run_away(instance, invocation):
        raise Runaway("time")

    monkeypatch.setattr(host, "begin", marked.append)
    monkeypatch.setattr(QUARANTINE, "_host", host)
    monkeypatch.setattr(QUARANTINE, "_pauses", {})
    monkeypatch.setattr(DocumentInstance, "run", run_away)
    logged = desk.replica.raft.last_index
    creation = (CUSTOMER, "", {"org": desk.org, "text": ""})
    assert together(desk, desk.unused_keys[0], creation, creation) == [UNAVAILABLE] * 2
    assert [read[1:] for read in marked] == [(f"{TICKETS}/{desk.unused_keys[0]}", "constructor")]
    assert desk.replica.raft.last_index == logged
