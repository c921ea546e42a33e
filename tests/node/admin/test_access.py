"""Tests for access management in a secure cluster: the node submits each change to the system document and signs the result."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster.documents.runtime import Code
from cluster.errors import (
    InvalidName,
    InvalidPayload,
    InvalidRequest,
    PermissionDenied,
    TooLarge,
    Unauthenticated,
)
from cluster.foundation.security.invitation import Invitation
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.node.admin import access
from cluster.node.admin.context import Row
from cluster.router.auth.token_identity import TokenIdentity
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.system.access import INVITATIONS_MAX
from tests.node.admin.admin_node import FINGERPRINT, KEY, Node
from tests.node.admin.full_requests import full_request

DAY_MS = 86_400_000


def grant(who: str, role: str, space: str = "", authority: str = "") -> Row:
    return {"principal": who, "role": role, "space": space, "authority": authority, "reason": "on call"}


async def test_a_new_token_is_valid_right_after_the_old_ones_were_revoked(monkeypatch) -> None:
    node = Node()
    # The fake cluster's clock stands still, so a token that was stamped by the real clock could postdate its revocation.
    monkeypatch.setattr(access, "time", SimpleNamespace(time=lambda: node.cluster.now_ms / 1000))
    await node.add()
    identity = TokenIdentity(
        TokenVerifier([KEY.public_key()], "c1"), lambda: node.cluster.access, signer=TokenSigner(KEY, "c1")
    )

    def shown(token: str) -> list[tuple[str, str]]:
        return [("authorization", f"Bearer {token}")]

    old = (await node.token("alice@staff"))["token"]
    identity.authenticate("", shown(old))
    assert await access.revoke_tokens(node.context, {"principal": "alice@staff", "reason": "lost"}) == {"issuer": ""}
    with pytest.raises(Unauthenticated) as raised:
        identity.authenticate("", shown(old))
    assert raised.value.details["cause"] == "revoked"
    new = (await node.token("alice@staff"))["token"]
    for token in (new, identity.page_token("", shown(new), "chat"), (await node.token("bob@staff"))["token"]):
        assert identity.authenticate("", shown(token))


async def test_a_token_of_a_known_authority_and_what_its_user_needs() -> None:
    node = Node()
    assert await node.add() == {"changed": True}
    assert await node.add() == {"changed": False}
    made = await node.token("alice@staff")
    now_s = time.time()
    proven = TokenVerifier([KEY.public_key()], "c1").verify(made["token"], "", now_s)
    assert (str(proven.principal), proven.expires_s * 1000) == ("alice@staff", made["expires_at_ms"])
    assert 50 < proven.expires_s - now_s <= 60
    assert made["gateway_addresses"] == ["10.0.0.1:7400", "10.0.0.0:7400"], "who answered first, nobody who is dead"
    assert made["authority"] == "PEM"


async def test_a_caller_without_a_token_is_the_only_user_of_an_anonymous_authority() -> None:
    node = Node()
    public = full_request("AddAuthority", name="public", anonymous=True, spaces=["chat"])
    assert await node.add_authority(public) == {"changed": True}
    shown = (await access.list_access(node.context, {}))["authorities"][0]
    assert (shown["anonymous"], shown["spaces"]) == (True, ["chat"])
    with pytest.raises(InvalidRequest, match="anyone@public"):
        await node.token("alice@public")
    with pytest.raises(InvalidRequest, match="issuer"):
        await node.add_authority(public | {"issuer": "https://login.example"})


async def test_a_token_may_be_for_some_spaces_only() -> None:
    node = Node()
    await node.add()
    made = await node.token("alice@staff", 60_000, "chat", "cards")
    proven = TokenVerifier([KEY.public_key()], "c1").verify(made["token"], "", time.time())
    assert proven.spaces == {"chat", "cards"}
    with pytest.raises(InvalidName, match="Chat"):
        await node.token("alice@staff", 60_000, "Chat")
    with pytest.raises(TooLarge, match="100 spaces"):
        await node.token("alice@staff", 60_000, *(f"space-{number:050}" for number in range(100)))


@pytest.mark.parametrize("who", ["alice@acme", "operator@moot", "n1@node"])
async def test_no_other_principal_gets_a_token(who: str) -> None:
    node = Node()
    await node.add()
    with pytest.raises(InvalidRequest, match="authority"):
        await node.token(who)


@pytest.mark.parametrize("duration_ms", [0, 999, 366 * DAY_MS])
async def test_a_token_expires(duration_ms: int) -> None:
    node = Node()
    await node.add()
    with pytest.raises(InvalidRequest, match="365 days"):
        await node.token("alice@staff", duration_ms)
    with pytest.raises(InvalidName):
        await node.token("alice")


async def test_roles_are_granted_and_revoked() -> None:
    node = Node()
    await node.add()
    given = grant("alice@staff", "ROLE_OWNER", "chat")
    assert await access.grant_role(node.context, given) == {"changed": True}
    assert await access.grant_role(node.context, given) == {"changed": False}
    listed = await access.list_access(node.context, {})
    assert listed["grants"] == [{"principal": "alice@staff", "role": "ROLE_OWNER", "space": "chat"}]
    assert await access.revoke_role(node.context, given) == {"changed": True}
    listed = await access.list_access(node.context, {})
    assert listed["grants"] == []
    assert [each["name"] for each in listed["authorities"]] == ["staff"]
    assert [(each["by"], each["what"], each["reason"]) for each in listed["changes"]] == [
        ("n1@node", "authority staff", "people"),
        ("n1@node", "granted owner:chat alice@staff", "on call"),
        ("n1@node", "revoked owner:chat alice@staff", "on call"),
    ]


async def test_the_first_delegate_raises_the_log_version_permanently() -> None:
    node = Node()
    await node.add()
    await node.add("acme")
    given = grant("shop@staff", "ROLE_DELEGATE", authority="acme")
    assert node.current.semantics == 2
    assert await access.grant_role(node.context, given) == {"changed": True}
    listed = await access.list_access(node.context, {})
    assert listed["grants"] == [{"principal": "shop@staff", "role": "ROLE_DELEGATE", "authority": "acme"}]
    assert await access.revoke_role(node.context, given) == {"changed": True}
    assert (node.current.protocol, node.current.semantics) == (3, 3)


async def test_a_removed_authority_keeps_its_name_reserved_and_loses_its_roles() -> None:
    node = Node()
    for name in ("staff", "acme"):
        await node.add(name)
    await access.grant_role(node.context, grant("olga@acme", "ROLE_OPERATOR"))
    await access.grant_role(node.context, grant("shop@staff", "ROLE_DELEGATE", authority="acme"))
    await access.grant_role(node.context, grant("olga@staff", "ROLE_OPERATOR"))
    removal = {"name": "acme", "reason": ""}
    await access.remove_authority(node.context, removal)
    listed = await access.list_access(node.context, {})
    assert [each["name"] for each in listed["authorities"]] == ["staff"]
    assert listed["grants"] == [{"principal": "olga@staff", "role": "ROLE_OPERATOR", "space": ""}]
    with pytest.raises(InvalidRequest, match="signed by the cluster itself, and a name never goes to another issuer"):
        await access.decide(node.context, {"do": "add_anonymous", "name": "acme", "spaces": ["chat"]})
    await node.add_authority(full_request("AddAuthority", name="acme"), consents=True)
    await access.remove_authority(node.context, removal)
    assert [each.name for each in node.current.removed_authorities] == ["acme"]
    with pytest.raises(InvalidPayload, match="the cluster's own"):
        await access.remove_authority(node.context, {"name": "node", "reason": ""})


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (grant("alice@staff", "ROLE_UNSPECIFIED"), InvalidRequest),
        (grant("alice@staff", "7"), InvalidRequest),
        (grant("alice@staff", "ROLE_OWNER"), InvalidPayload),
        (grant("alice@staff", "ROLE_OPERATOR", "chat"), InvalidPayload),
        (grant("alice@acme", "ROLE_OPERATOR"), InvalidRequest),
        (grant("operator@moot", "ROLE_OPERATOR"), InvalidPayload),
        (grant("alice", "ROLE_OPERATOR"), InvalidName),
        (grant("shop@staff", "ROLE_DELEGATE"), InvalidPayload),
        (grant("shop@staff", "ROLE_DELEGATE", authority="staff"), InvalidPayload),
        (grant("shop@staff", "ROLE_DELEGATE", authority="node"), InvalidPayload),
        (grant("shop@staff", "ROLE_DELEGATE", authority="nobody"), InvalidRequest),
        (grant("shop@staff", "ROLE_OPERATOR", authority="acme"), InvalidPayload),
    ],
)
async def test_a_wrong_role_changes_nothing(request_: Row, error: type[Exception]) -> None:
    node = Node()
    await node.add()
    before = node.cluster.access
    with pytest.raises(error):
        await access.grant_role(node.context, request_)
    assert node.cluster.access is before


async def test_an_invitation_is_known_by_its_digest_alone() -> None:
    node = Node()
    made = await access.create_invitation(node.context, {"duration_ms": 3_600_000})
    invitation = Invitation.parse(made["invitation"])
    assert invitation.authority == FINGERPRINT
    assert made["peer_addresses"] == ["10.0.0.1:7401", "10.0.0.0:7401"]
    assert invitation.secret not in node.cluster.instance.dump()
    listed = await access.list_access(node.context, {})
    assert listed["invitations"] == [{"by": "n1@node", "expires_at_ms": made["expires_at_ms"]}]
    assert made["invitation"] not in str(listed)
    assert node.cluster.join("n3", invitation=invitation.digest).code is Code.OK
    assert (await access.list_access(node.context, {}))["invitations"] == []
    with pytest.raises(InvalidRequest, match="7 days"):
        await access.create_invitation(node.context, {"duration_ms": 8 * DAY_MS})


async def test_an_invitation_can_be_used_while_documents_are_ahead_of_the_clocks() -> None:
    node = Node()
    node.cluster.now_ms += 7_200_000
    await access.create_invitation(node.context, {"duration_ms": 60_000})
    node.cluster.now_ms += 60_000
    assert (await access.list_access(node.context, {}))["invitations"] == [], "it has expired"
    made = await access.create_invitation(node.context, {"duration_ms": 3_600_000})
    assert node.cluster.join("n3", invitation=Invitation.parse(made["invitation"]).digest).code is Code.OK


async def test_the_system_document_checks_the_role_again() -> None:
    """The gateway of a node that is cut off may not know that a role was taken away."""
    node = Node("alice@staff")
    with pytest.raises(PermissionDenied, match="alice@staff"):
        await node.add()


async def test_owners_get_the_code_of_their_spaces() -> None:
    node = Node()
    await node.add()
    await access.grant_role(node.context, grant("owen@staff", "ROLE_OWNER", "text"))
    node.spaces = tuple(
        Space(name, new, 2, "", 0, (Deployment(old, 1, "", 0), Deployment(new, 2, "", 0)))
        for name, old, new in (("chat", b"1", b"2"), ("text", b"3", b"4"))
    )
    for code, who in ((b"3", "owen@staff"), (b"4", "owen@staff"), (b"1", "n1@node")):
        assert await access.get_bundle(node.context, {"code_hash": code}, who) == {"bundle": b"code"}
    for code in (b"1", b"2", b"unknown"):
        with pytest.raises(PermissionDenied):
            await access.get_bundle(node.context, {"code_hash": code}, "owen@staff")


async def test_a_plain_cluster_explains_how_to_create_a_secure_one() -> None:
    node = Node(secure=False)
    assert await access.get_bundle(node.context, {"code_hash": b"1"}, "alice@acme") == {"bundle": b"code"}
    calls = [
        node.add(),
        node.token("alice@staff"),
        access.grant_role(node.context, grant("alice@staff", "ROLE_OPERATOR")),
        access.revoke_role(node.context, grant("alice@staff", "ROLE_OPERATOR")),
        access.create_invitation(node.context, {"duration_ms": 3_600_000}),
        access.list_access(node.context, {}),
    ]
    for call in calls:
        with pytest.raises(InvalidRequest, match="moot up --secure"):
            await call


async def test_expired_invitations_free_capacity_after_a_clock_was_far_ahead() -> None:
    """They expire by the cluster's time, which stays ahead of the system document's."""
    node, ahead_ms = Node(), 365 * DAY_MS
    context = cast(Any, node.context)
    context.core.context.cluster_time = SimpleNamespace(read=lambda _: node.cluster.now_ms + ahead_ms, ahead_ms=ahead_ms)
    for _ in range(INVITATIONS_MAX):
        await access.create_invitation(context, {"duration_ms": DAY_MS})
    with pytest.raises(InvalidRequest, match="at most 100 invitations"):
        await access.create_invitation(context, {"duration_ms": DAY_MS})
    node.cluster.now_ms += DAY_MS
    assert node.current.protocol == 0
    await access.create_invitation(context, {"duration_ms": DAY_MS})
    assert (len(node.current.access.invitations), node.current.protocol) == (1, 3)


async def test_a_token_that_was_made_between_two_revocations_of_one_second_is_revoked(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    await node.add()

    async def sleep(seconds: float) -> None:
        node.cluster.now_ms += round(1000 * seconds)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    identity = TokenIdentity(
        TokenVerifier([KEY.public_key()], "c1"), lambda: node.cluster.access, signer=TokenSigner(KEY, "c1")
    )
    for _ in range(3):
        shown = [("authorization", f"Bearer {(await node.token('alice@staff'))['token']}")]
        identity.authenticate("", shown)
        await access.revoke_tokens(node.context, {"principal": "alice@staff", "reason": "lost"})
        with pytest.raises(Unauthenticated, match="revoked"):
            identity.authenticate("", shown)
