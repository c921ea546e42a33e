"""Tests for @on.identify, from the leader inward."""

from __future__ import annotations

from datetime import timedelta

import msgspec
import pytest

from cluster.documents.handlers import identities
from cluster.documents.runtime import DELIVER_CHANNEL
from cluster.errors import InvalidBundle, InvalidPayload, PermissionDenied, TooLarge, UnknownChannel, UnknownDocument
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, Principal
from cluster.replay.audit import audit
from cluster.simulate.importing import load
from cluster.simulate.kit import TestKit

SOURCE = """from moot import Command, Document, Identity, OrderedSet, Principal, Refused, field, on, read

class NotInvited(Refused):
    pass

class Team(Document, guests=True):
    invited: OrderedSet[str] = field.private()
    members: dict[Principal, list[str]] = field.public()
    runs: int = field.public(0)

    @read.gate
    def is_member(self, who: Principal) -> bool:
        return who.agent == "boss" or who in self.members

    @on.message
    def invite(self, ctx: Command, email: str) -> None:
        self.invited.add(email)

    @on.message
    def dismiss(self, ctx: Command, who: Principal) -> None:
        del self.members[who]

    @on.alarm
    def demote(self, ctx: Command, who: Principal) -> None:
        self.members[who] = []

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        self.runs += 1
        assert user.email != "fails", f"a bug with {user}"
        while user.email == "loops":
            sum(range(100_000))
        if ctx.sender not in self.members and user.email not in self.invited:
            raise NotInvited(sorted(self.invited))
        self.invited.discard(user.email)
        self.members[ctx.sender] = list(user.groups)
        ctx.at(user.expires, self.demote, ctx.sender, id=str(ctx.sender))
"""
ANN, BOSS, EMAIL = "ann@acme", "boss@acme", "ann@example.com"
HOUR = timedelta(hours=1)
FOREVER_MS = 2**60


def team_class(folder, old="", new=""):
    folder.mkdir(exist_ok=True)
    (folder / "team.py").write_text(SOURCE.replace(old, new))
    return load(folder / "team.py")


@pytest.fixture
def team(tmp_path):
    team = team_class(tmp_path).simulate(by=BOSS)
    team.visitor(BOSS).invite(email=EMAIL)
    return team


def live(team):
    return team.node.document(DocumentId(team.space, team.key))


def reply_to(team, channel, payload, who=ANN, kind=Kind.SEND):
    return team.node.exchange(Operation(1, kind, team.space, team.key, who, channel, payload))


@pytest.mark.parametrize("groups", [["leads"], [f"group-{number:03}" for number in range(160)]])
def test_an_invited_user_joins_and_has_roles_until_the_token_expires(team, groups):
    ann = team.visitor(ANN)
    ann.identify(email=EMAIL.upper(), groups=groups[::-1] * 2)
    assert ann.view()["members"] == {ANN: groups}
    team.advance(HOUR)
    assert ann.view()["members"] == {ANN: []}
    assert team.replay().equal


def test_too_many_groups_are_an_error(team):
    with pytest.raises(TooLarge, match="fewer groups"):
        team.visitor(ANN).identify(email=EMAIL, groups=[f"group-{number}" for number in range(300)])


@pytest.mark.parametrize(("email", "expires_ms"), [("", FOREVER_MS), ("fails", FOREVER_MS), ("loops", FOREVER_MS), (EMAIL, 1)])
def test_claims_that_are_not_accepted_look_like_a_denial_and_leave_no_state(team, email, expires_ms):
    state, denial = live(team).instance.dump(), reply_to(team, "invite", b'{"email":""}')
    reply = reply_to(team, IDENTIFY_CHANNEL, encode_claims(email, [], 0, expires_ms))
    assert (reply.failure, reply.payload) == (denial.failure, denial.payload)
    assert live(team).instance.dump() == state
    assert team.replay().equal


def test_the_author_sees_the_traceback_of_a_failure(team):
    with pytest.raises(PermissionDenied, match=r"a bug with Identity\(email='fails'"):
        team.visitor(ANN).identify(email="fails")


def test_only_members_learn_that_the_handler_was_removed(team, tmp_path):
    team.visitor(ANN).identify(email=EMAIL)
    team.deploy(team_class(tmp_path / "without", "@on.identify"))
    with pytest.raises(UnknownChannel):
        team.visitor(ANN).identify(email=EMAIL)
    with pytest.raises(PermissionDenied):
        team.visitor("eve@acme").identify()
    team.deploy(team_class(tmp_path / "again"))
    team.visitor(ANN).identify(email=EMAIL)
    assert team.state["runs"] == 2


def test_identifying_creates_no_document(tmp_path):
    team = team_class(tmp_path, "guests=True", 'on_missing="create"').simulate(by=None)
    with pytest.raises(UnknownDocument):
        team.visitor(BOSS).identify()


def test_an_unchanged_or_older_token_logs_nothing(team):
    ann, claims = team.visitor(ANN), {"email": EMAIL, "issued": team.now, "expires": team.now + HOUR}
    ann.identify(**claims)
    position = ann.position
    team.restart()
    ann.identify(**claims)
    ann.identify(groups=["leads"], issued=team.now - HOUR)
    assert live(team).position == ann.position == position

    ann.identify(groups=["leads"], **claims)
    assert ann.view()["members"] == {ANN: ["leads"]}
    team.advance(HOUR)
    with pytest.raises(PermissionDenied):
        ann.identify(groups=["leads"], **claims)


def test_repeated_claims_with_a_sequence_number_consume_it_without_running_the_handler(team):
    claims, index = msgspec.json.decode(encode_claims(EMAIL, [], 0, FOREVER_MS)), live(team).index
    for _ in range(2):
        team.visitor(ANN).send(IDENTIFY_CHANNEL, claims)
    assert (team.state["runs"], live(team).index) == (1, index + 2)


def test_a_refused_or_dismissed_user_joins_with_the_same_token_once_invited(team):
    bob, boss = team.visitor("bob@acme"), team.visitor(BOSS)
    for _ in range(2):
        with pytest.raises(PermissionDenied):
            bob.identify(email="bob@example.com")
        boss.invite(email="bob@example.com")
        bob.identify(email="bob@example.com")
        assert bob.who in bob.view()["members"]
        boss.dismiss(who=bob.who)


def test_the_record_of_claims_is_bounded_and_names_nobody(team, monkeypatch):
    def record():
        return live(team).instance.state()[identities.IDENTITIES_FIELD]

    monkeypatch.setattr(identities, "IDENTITIES_MAX", 3)
    for number in range(5):
        team.visitor(BOSS).invite(email=EMAIL)
        team.visitor(f"user{number}@acme").identify(email=EMAIL)
    assert len(record()) == 3
    assert "@" not in str(record())
    team.advance(HOUR)
    team.visitor("user0@acme").identify()
    assert len(record()) == 1


def test_an_audit_varies_the_claims_and_an_erasure_removes_them(team):
    team.visitor(ANN).identify(email=EMAIL, groups=["leads"])
    found = audit(team.node.history(team.document), Principal.parse(BOSS), live(team).index, None)
    assert not found.hidden, "with another address, Ann would not have joined"

    assert EMAIL in str(team.node.history(team.document))
    team.node.operator(Kind.ERASE, team.document, BOSS, {"reason": "a request", "history": True})
    assert EMAIL not in str(team.node.history(team.document))


def test_neither_guests_nor_documents_have_claims(team):
    claims, document = encode_claims(EMAIL, [], 0, FOREVER_MS), "document:other/one@moot"
    for who in (team.guest("ann").who, document):
        assert reply_to(team, IDENTIFY_CHANNEL, claims, who).failure.reason == PermissionDenied.reason
    delivery = b'{"item":[1,1,0],"fence":[1,0],"channel":"-identify","payload":%b}' % claims
    assert b"UNKNOWN_CHANNEL" in reply_to(team, DELIVER_CHANNEL, delivery, document, Kind.DELIVER).payload
    assert team.state["members"] == {}


@pytest.mark.parametrize("payload", [b"", b"[]", b'{"email":1}', b'{"email":"","expires_ms":-1,"groups":[],"issued_ms":0}'])
def test_malformed_claims_are_not_logged(team, payload):
    index = live(team).index
    assert reply_to(team, IDENTIFY_CHANNEL, payload, BOSS).failure.reason == InvalidPayload.reason
    assert live(team).index == index


@pytest.mark.parametrize(
    ("old", "new", "complaint"),
    [
        ("@on.identify", "@on.alarm\n    @on.identify", "forge claims"),
        ("@on.identify", "@on.message", "Identity"),
        ("@on.alarm", "@on.identify", "two @on.identify"),
        ("user: Identity", "user: str", "the signature must be"),
        ("def identified", "async def identified", "is a flow"),
    ],
)
def test_a_wrong_declaration_is_rejected(tmp_path, old, new, complaint):
    with pytest.raises(InvalidBundle, match=complaint):
        team_class(tmp_path, old, new).simulate()


def test_a_single_name_is_not_taken_for_a_list_of_groups(team):
    with pytest.raises(TypeError, match=r"groups=\['leads'\]"):
        team.visitor(ANN).identify(email=EMAIL, groups="leads")


def test_the_kit_passes_claims_and_their_times(tmp_path):
    kit = TestKit(team_class(tmp_path))

    def ask(do, **request):
        return msgspec.json.decode(kit.answer(msgspec.json.encode({"do": do, **request})))

    ask("simulate", who=BOSS)
    ask("send", who=BOSS, name="invite", args={"email": EMAIL})
    claims = {"email": EMAIL, "groups": ["leads"], "expires": "2999-01-01T00:00:00+00:00"}
    assert ask("identify", who=ANN, args=claims) == {"ok": None}
    assert ask("view", who=ANN)["ok"]["members"] == {ANN: ["leads"]}
