"""Tests that a suspended document whose gate asks another document tells only strangers that it does not exist."""

import pytest

from cluster.foundation.session.operations import Kind
from tests.node.core.alarm_cluster import authored
from tests.node.core.roles.help_desk import code_of, reason_of
from tests.node.core.roles.teams import TEAM

FIRST = (
    TEAM.replace("        return True", '        return who.agent != "eve"', 1)
    + """
    pin: int = field.public(0)
    is_member = read.policy_of(Team.is_member, key="team")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.is_member(who)

    @on.message
    def touch(self, ctx: Command) -> None:
        pass
"""
)
BROKEN = (
    FIRST.replace("field.public(0)", "field.private(0)").replace('space="notes"', 'space="notes", version=2')
    + """
    @on.upgrade(since=1)
    def convert(self, ctx: Command) -> None:
        raise ValueError
"""
)


@pytest.mark.parametrize(("kind", "channel"), [(Kind.READ, ""), (Kind.WATCH, ""), (Kind.SEND, "touch"), (Kind.DELETE, "")])
def test_a_member_without_a_verdict_learns_of_the_suspension(kind, channel):
    _, client = authored("teams", code_of("Team", FIRST), nodes=1)
    client.deploy("notes", code_of("Note", FIRST))
    client.result(Kind.CREATE, "acme", space="teams")
    client.result(Kind.CREATE, "a", space="notes")
    client.deploy("notes", code_of("Note", BROKEN))
    client.insist(Kind.READ, "a", space="notes")

    reasons = [reason_of(client.insist(kind, "a", channel, space="notes", principal=f"{who}@acme")) for who in ("bob", "eve")]
    assert reasons == ["DOCUMENT_SUSPENDED", "PERMISSION_DENIED"]
