"""Tests for a document's record of accepted claims, and for the copies of a state that has roles."""

import pytest

from cluster.documents.execution.copied_state import LATE_MS_MAX, check_roles
from cluster.documents.handlers import identities
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.documents.stored_formats.rules import CLAIMS_PER_DEPLOYMENT
from cluster.errors import InvalidRequest
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ANN = Principal("ann", "acme")
BOB = Principal("bob", "acme")
CY = Principal("cy", "acme")
SOURCE = """
from moot import Command, Document, Identity, Principal, on, read
class Club(Document):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "cy"
    @on.identify
    def admit(self, ctx: Command, user: Identity) -> None:
        ctx.at(user.expires, self.expire, id="role")
    @on.alarm
    def expire(self, ctx: Command) -> None: ...
"""


def claims(issued_ms, expires_ms):
    return encode_claims("ann@example.com", [], issued_ms, expires_ms)


def identify(club, who, payload):
    club.index += 1
    outcome = club.instance.run(Invocation(IDENTIFY_CHANNEL, payload, who, 0, bytes(32), club.index))
    assert outcome.code is Code.OK, outcome.error
    return outcome


def test_older_claims_are_known_until_they_or_the_accepted_ones_expire(stage):
    club = stage(SOURCE)
    identify(club, ANN, claims(5, 100))
    for expires_ms, end_ms in ((50, 50), (200, 100)):
        known = [club.instance.knows_claims(ANN, claims(1, expires_ms), now_ms) for now_ms in (end_ms - 1, end_ms)]
        assert known == [True, False]


def test_a_full_record_evicts_the_user_who_was_identified_longest_ago(stage, monkeypatch):
    monkeypatch.setattr(identities, "IDENTITIES_MAX", 3)
    club = stage(SOURCE)
    users = [ANN, BOB, ANN, CY, Principal("dan", "acme")]
    for issued_ms, who in enumerate(users, 1):
        identify(club, who, claims(issued_ms, 100))
    assert [who for who in dict.fromkeys(users) if not club.instance.knows_claims(who, claims(0, 100), 0)] == [BOB]


def test_known_claims_of_a_user_whom_the_gate_denies_cost_the_gate_and_the_handler(stage):
    club = stage(SOURCE)
    identify(club, BOB, claims(1, 100))
    handler, both = (identify(club, CY, claims(1, 100)).steps for _ in range(2))
    assert both == handler + identify(club, BOB, claims(1, 100)).steps


@pytest.mark.parametrize(("format", "is_known"), [(CLAIMS_PER_DEPLOYMENT - 1, True), (CLAIMS_PER_DEPLOYMENT, False)])
def test_an_upgrade_forgets_the_accepted_claims(format, is_known):
    club = Stage(SOURCE, format=format)
    club.create()
    identify(club, ANN, claims(1, 100))
    upgrade = Invocation(UPGRADE_CHANNEL, b"{}", ANN, 0, bytes(32), 3)
    upgraded, _ = club.program.upgrade(DocumentId("stage", "one"), club.instance.dump(), club.program, upgrade)
    assert upgraded.knows_claims(ANN, claims(1, 100), 0) is is_known


def test_a_state_is_not_copied_once_the_alarm_of_a_role_is_overdue(stage):
    club = stage(SOURCE)
    identify(club, ANN, claims(1, 100))
    check_roles(club.program, club.instance.dump(), 100 + LATE_MS_MAX, with_alarms=True)
    with pytest.raises(InvalidRequest, match="the alarm role is overdue"):
        check_roles(club.program, club.instance.dump(), 101 + LATE_MS_MAX, with_alarms=True)


def test_the_schema_tells_clients_to_identify():
    assert loaded(SOURCE).schema()["identifies"] is True
