"""Tests that a service with the role `delegate` can act only as the users of one authority."""

from __future__ import annotations

import json
import logging
import time

import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, PermissionDenied, Unauthenticated
from cluster.foundation.access import Access, Authority, Grant, Issuer, Role
from cluster.router.auth.identity import Caller
from cluster.router.auth.stream_token import StreamToken
from tests.router.secure import SIGNER, identity, token_of

PEER = "ipv4:10.0.0.8:4711"
ACCESS = Access(
    authorities=tuple(Authority(name, "n1@node", 0) for name in ("staff", "acme", "beta")),
    grants=(
        Grant("shop@acme", Role.DELEGATE, "acme"),
        Grant("olga@staff", Role.OPERATOR),
        Grant("boss@acme", Role.OBSERVER),
    ),
)


class Node:
    """What a node knows of access."""

    def __init__(self) -> None:
        self.access = ACCESS
        self.identity = identity(lambda: self.access)

    def caller(self, who: str, user: str, **token: object) -> Caller:
        return self.identity.authenticate(PEER, shown(who, user, **token))


def shown(who: str, user: str, *, spaces: tuple[str, ...] = ()) -> list[tuple[str, str]]:
    token = SIGNER.create(who, 60, int(time.time()), spaces)
    return [("authorization", f"Bearer {token}"), ("moot-principal", user)]


def test_a_delegate_acts_as_the_user_it_names() -> None:
    assert Node().caller("shop@acme", "ann@acme") == Caller("ann@acme", delegate="shop@acme")
    assert Node().caller("shop@acme", "ann@acme", spaces=("chat",)).spaces == {"chat"}


@pytest.mark.parametrize(
    ("who", "user", "error", "told"),
    [
        ("shop@acme", "ben@beta", PermissionDenied, "moot access grant shop@acme delegate:beta"),
        ("shop@acme", "olga@staff", PermissionDenied, "may not act for olga@staff"),
        ("shop@acme", "boss@acme", PermissionDenied, "has a role in this cluster"),
        ("shop@acme", "shop@acme", PermissionDenied, "has a role in this cluster"),
        ("shop@acme", "n1@node", PermissionDenied, "may not act for n1@node"),
        ("shop@acme", "chat/lobby@moot", Unauthenticated, "reserved"),
        ("shop@acme", "ann", Unauthenticated, "agent@authority"),
        ("shop@acme", "", Unauthenticated, "agent@authority"),
        ("ann@acme", "ben@acme", Unauthenticated, "only delegates"),
        ("olga@staff", "ann@acme", Unauthenticated, "only delegates"),
    ],
)
def test_other_principals_cannot_be_impersonated(who: str, user: str, error: type[ClusterError], told: str) -> None:
    with pytest.raises(error, match=told):
        Node().caller(who, user)


def test_a_delegate_names_one_user() -> None:
    with pytest.raises(Unauthenticated, match="several users"):
        Node().identity.authenticate(PEER, [*shown("shop@acme", "ann@acme"), ("moot-principal", "ben@acme")])


def test_delegated_users_are_limited_to_the_spaces_of_their_authority() -> None:
    node = Node()
    acme = Authority("acme", "n1@node", 0, Issuer("https://login.example/", "chat", (), spaces=("chat", "cards")))
    node.access = replace(
        ACCESS, authorities=(ACCESS.authorities[0], acme), grants=(Grant("shop@staff", Role.DELEGATE, "acme"),)
    )
    assert node.caller("shop@staff", "ann@acme").spaces == {"chat", "cards"}
    assert node.caller("shop@staff", "ann@acme", spaces=("chat", "text")).spaces == {"chat"}
    with pytest.raises(PermissionDenied, match=r"spaces: cards, chat$"):
        node.caller("shop@staff", "ann@acme", spaces=("text",))


def test_the_audit_log_has_both_names_once(caplog: pytest.LogCaptureFixture) -> None:
    node = Node()
    with caplog.at_level(logging.INFO, "cluster.audit"):
        for user in ("ann@acme", "ann@acme", "ben@acme"):
            node.caller("shop@acme", user)
        with pytest.raises(PermissionDenied):
            node.caller("shop@acme", "olga@staff")
    assert [json.loads(record.getMessage()) for record in caplog.records] == [
        {"who": "shop@acme", "address": "10.0.0.8", "method": "act", "target": user, "outcome": outcome}
        for user, outcome in (("ann@acme", "ok"), ("ben@acme", "ok"), ("olga@staff", "PERMISSION_DENIED"))
    ]


def test_a_delegate_gets_no_tokens_of_its_users() -> None:
    with pytest.raises(PermissionDenied, match="cannot get a token"):
        Node().identity.page_token(PEER, shown("shop@acme", "ann@acme"), "chat")


async def test_a_stream_lives_as_long_as_the_role_and_is_renewed_for_the_same_user() -> None:
    node, ended = Node(), list[ClusterError]()
    stream = StreamToken(node.identity, PEER, shown("shop@acme", "ann@acme"), ended.append)
    try:
        stream.renew(token_of("shop@acme"))
        assert stream.caller.principal == "ann@acme"
        with pytest.raises(Unauthenticated, match="only delegates"):
            stream.renew(token_of("ann@acme"))
        node.access = replace(ACCESS, grants=())
        node.identity.learn()
        node.identity.revalidate_streams()
        assert [type(why) for why in ended] == [Unauthenticated]
    finally:
        stream.close()
