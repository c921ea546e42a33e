"""Tests that a service with the role `delegate` can act only as the users of one authority."""

from __future__ import annotations

import json
import logging
import time

import jwt
import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, InvalidName, InvalidRequest, PermissionDenied, Unauthenticated
from cluster.foundation.access import Access, Authority, Grant, Issuer, Revocation, Role
from cluster.router.auth.identity import Caller
from cluster.router.auth.stream_token import StreamToken
from cluster.v1 import admin_pb2
from tests.router.secure import SIGNER, identity, serving_securely, token_of
from tests.router.serving import ADMIN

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

    def issue(self, user="ann@acme", life_s=30, spaces=("chat",), *, by=None):
        """Return the metadata with which a page presents a token from the delegate."""
        token, _ = self.identity.delegated_token(PEER, by or bearer(token_of("shop@acme")), user, life_s, spaces)
        return bearer(token)


def bearer(token):
    return [("authorization", f"Bearer {token}")]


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


def test_a_delegate_issues_a_token_that_is_limited_to_its_spaces_and_its_own_lifetime():
    node, now_s = Node(), int(time.time())
    own = bearer(SIGNER.create("shop@acme", 60, now_s, ("chat", "text")))
    token, expires_s = node.identity.delegated_token(PEER, own, "ann@acme", 3_600, ["chat"])
    caller, proof = node.identity.examine(PEER, bearer(token))
    assert caller == Caller("ann@acme", frozenset({"chat"}), delegate="shop@acme")
    assert proof.token.expires_s == expires_s == now_s + 60
    with pytest.raises(PermissionDenied, match="not for the space 'cards'"):
        node.issue(spaces=("chat", "cards"), by=own)


@pytest.mark.parametrize(
    ("wanted", "error", "told"),
    [
        ({"user": "ben@beta"}, PermissionDenied, "may not act for"),
        ({"user": "olga@staff"}, PermissionDenied, "may not act for"),
        ({"user": "n1@node"}, PermissionDenied, "may not act for"),
        ({"user": "boss@acme"}, PermissionDenied, "has a role"),
        ({"user": "shop@acme"}, PermissionDenied, "has a role"),
        ({"user": ""}, InvalidName, "agent@authority"),
        ({"spaces": ()}, InvalidRequest, "restricted to `spaces`"),
        ({"spaces": ("",)}, InvalidName, "space"),
        ({"life_s": 0}, InvalidRequest, "1 hour"),
        ({"life_s": 3_601}, InvalidRequest, "1 hour"),
    ],
)
def test_a_delegate_cannot_issue_other_tokens(wanted, error, told):
    with pytest.raises(error, match=told):
        Node().issue(**wanted)


def test_a_delegated_token_cannot_issue_tokens_or_name_another_user():
    node = Node()
    page = node.issue()
    with pytest.raises(Unauthenticated, match="only delegates"):
        node.issue("ben@acme", by=page)
    with pytest.raises(Unauthenticated, match="only delegates"):
        node.identity.authenticate(PEER, [*page, ("moot-principal", "ben@acme")])
    with pytest.raises(PermissionDenied, match="cannot get a token"):
        node.identity.page_token(PEER, page, "chat")


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ({"grants": ()}, "no longer a delegate"),
        ({"grants": (Grant("shop@acme", Role.DELEGATE, "beta"),)}, "may not act for"),
        ({"grants": (*ACCESS.grants, Grant("ann@acme", Role.OPERATOR))}, "has a role"),
        ({"revocations": (Revocation("ann@acme", 2**40),)}, "ann@acme were revoked"),
        ({"revocations": (Revocation("shop@acme", 2_000),)}, "shop@acme were revoked"),  # before the page's token was issued
        ({"authorities": ACCESS.authorities[:1]}, "no authority 'acme'"),
    ],
)
async def test_a_delegated_token_and_its_streams_end_with_the_right_to_act(change, told):
    node, ended = Node(), []
    page = node.issue(by=bearer(SIGNER.create("shop@acme", 2**40, 1_000)))
    stream = StreamToken(node.identity, PEER, page, ended.append)
    try:
        node.access = replace(ACCESS, **change)
        with pytest.raises((Unauthenticated, PermissionDenied), match=told):
            node.identity.authenticate(PEER, page)
        node.identity.revalidate_streams()
        assert [told in why.message for why in ended] == [True]
    finally:
        stream.close()


def test_a_user_whose_tokens_were_revoked_gets_a_new_one():
    node = Node()
    node.access = replace(ACCESS, revocations=(Revocation("ann@acme", int(time.time()) + 5),))
    assert node.identity.authenticate(PEER, node.issue()).principal == "ann@acme"


def test_releases_that_ignore_the_delegate_claim_see_a_foreign_audience():
    ((_, delegated),) = Node().issue()
    audiences = [jwt.decode(token, options={"verify_signature": False})["aud"] for token in (delegated[7:], token_of("a@acme"))]
    assert audiences[0] != audiences[1]


async def test_create_token_serves_delegates_and_is_audited(caplog):
    async with serving_securely(identity=Node().identity, access=lambda: ACCESS) as caller:
        request = admin_pb2.CreateTokenRequest(principal="ann@acme", duration_ms=30_000, spaces=["chat"])
        with caplog.at_level(logging.INFO, "cluster.audit"):
            made = await caller.unary(
                "CreateToken", request, admin_pb2.CreateTokenResponse, metadata=bearer(token_of("shop@acme")), service=ADMIN
            )
        line = json.loads(caplog.records[-1].getMessage())
        assert (line["who"], line["method"], line["target"]) == ("shop@acme", "CreateToken", "ann@acme chat")
        for metadata in (bearer(made.token), bearer(token_of("ann@acme")), shown("shop@acme", "ann@acme")):
            error = await caller.refusal("CreateToken", request, metadata=metadata, service=ADMIN)
            assert error.code().name == "PERMISSION_DENIED"
        assert caller.backend.admin_calls == []


def test_a_delegate_has_no_claims_for_its_users() -> None:
    node = Node()
    for metadata in (shown("shop@acme", "ann@acme"), node.issue()):
        with pytest.raises(PermissionDenied, match="own token"):
            node.identity.claims_of(node.identity.examine(PEER, metadata)[1], "ann@acme")


async def test_a_stream_cannot_borrow_claims_by_renewing_with_another_users_token() -> None:
    stream = StreamToken(Node().identity, PEER, bearer(token_of("ann@acme")), lambda why: None)
    try:
        assert json.loads(stream.claims())["groups"] == []
        with pytest.raises(Unauthenticated):
            stream.renew(token_of("ben@acme"))
        with pytest.raises(PermissionDenied):
            stream.claims()
    finally:
        stream.close()
