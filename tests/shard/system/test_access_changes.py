"""Tests for the effects, limits and audit records of each access control request."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import InvalidName, InvalidPayload, InvalidRequest
from cluster.foundation.access import REVOKED_AHEAD_S, AccessChange, ClaimSelection, Role, SigningKey
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system import access
from cluster.shard.system.access import (
    AddAnonymous,
    AddAuthority,
    AddIssuer,
    GrantRole,
    Invite,
    RemoveAuthority,
    ReplaceKeys,
    ReplaceSecrets,
    RestrictCode,
    RevokeRole,
    RevokeTokens,
)
from tests.shard.system.access_cluster import Cluster

KEYS, NEW_KEYS = (SigningKey("1", "EdDSA", b"old"),), (SigningKey("2", "EdDSA", b"new"),)
OWN, OPEN, IDP = AddAuthority("own"), AddAnonymous("open", ("s",)), AddIssuer("idp", "https://idp.example", "moot", KEYS)
OTHER_IDP = replace(IDP, name="other", audience="other")
MOVED = replace(IDP, url="https://new.example", moved_from=IDP.url)
CLAIMS = {"email_if": ("verified",), "groups_claim": "groups", "groups": ("team-*",)}


def apply(*requests, to=None, now_ms=1_000):
    metadata = to or ClusterMetadata()
    for request in requests:
        access.check(request)
        metadata = access.change(request, metadata, "root@staff", now_ms)
    return metadata


@pytest.mark.parametrize(
    ("request_", "recorded", "protocol"),
    [
        (AddAuthority("new"), "authority new", 0),
        (replace(OPEN, spaces=()), "in no space", 0),
        (replace(OPEN, spaces=("s", "t")), "in s, t", 0),
        (OTHER_IDP, "for other, in all spaces", 0),
        (replace(IDP, spaces=("s",)), "for moot, in s", 0),
        (replace(IDP, client_id="web"), "log in as web, and reach only the issuer", 3),
        (replace(IDP, reach=("https://api.example",)), "log in as no client, and reach https://api.example", 3),
        (replace(IDP, email_if=("verified",)), "the email if verified, and no groups", 7),
        (replace(IDP, groups_claim="in", groups=("x",)), "no email, and the groups in in that match x", 7),
        (replace(IDP, other_audiences=("app",)), "for moot, app, in all spaces", 8),
        (MOVED, "moved from https://idp.example to https://new.example", 8),
        (GrantRole("x@own", Role.OWNER, "s"), "granted owner:s x@own", 0),
        (GrantRole("x@own", Role.DELEGATE, authority="idp"), "granted delegate:idp x@own", 3),
        (RevokeRole("x@own", Role.OBSERVER), "revoked observer x@own", 0),
        (RestrictCode("s", True), "code of s: WebAssembly only", 3),
    ],
)
def test_a_change_is_audited_once_and_requires_the_protocol_version_that_supports_it(request_, recorded, protocol) -> None:
    before = apply(OWN, OPEN, IDP, GrantRole("x@own", Role.OBSERVER))
    after = apply(replace(request_, reason="ticket 7"), to=before, now_ms=2_000)

    (change,) = after.access.changes[len(before.access.changes) :]
    assert change == AccessChange(2_000, "root@staff", change.what, "ticket 7")
    assert recorded in change.what
    assert (after.protocol, apply(request_, to=replace(before, protocol=8)).protocol) == (protocol, 8)
    assert apply(request_, to=after) is after


@pytest.mark.parametrize("removed", [False, True])
@pytest.mark.parametrize("first", [OWN, OPEN, IDP])
@pytest.mark.parametrize("second", [OWN, OPEN, IDP, replace(IDP, url="https://elsewhere.example")])
def test_the_name_of_an_authority_never_goes_to_another_signer(first, second, removed) -> None:
    before = apply(first, *[RemoveAuthority(first.name)] * removed)
    if first is second:
        assert apply(second, to=before).access.authority(first.name) is not None
    else:
        with pytest.raises(InvalidRequest, match="never goes to another issuer"):
            apply(replace(second, name=first.name), to=before)
        assert apply(replace(second, name="new", **{"audience": "new"} if second is IDP else {}), to=before) != before


@pytest.mark.parametrize("history", [[IDP], [IDP, RemoveAuthority("idp")], [IDP, RemoveAuthority("idp"), IDP]])
def test_a_moved_authority_is_bound_to_its_new_issuer(history) -> None:
    moved = apply(*history, MOVED)
    settled = replace(MOVED, moved_from="")
    assert apply(settled, to=moved) is moved
    for metadata in (moved, apply(RemoveAuthority("idp"), to=moved)):
        assert apply(settled, to=metadata).access.authority("idp").issuer.url == MOVED.url
        with pytest.raises(InvalidRequest, match="never goes to another issuer"):
            apply(IDP, to=metadata)


def test_a_move_keeps_roles_and_cannot_take_the_tokens_of_another_authority() -> None:
    before = apply(IDP, GrantRole("x@idp", Role.OBSERVER))
    assert apply(MOVED, to=before).access.grants == before.access.grants
    with pytest.raises(InvalidRequest, match="authority other already"):
        apply(replace(OTHER_IDP, url=MOVED.url, other_audiences=(IDP.audience,)), MOVED, to=before)


@pytest.mark.parametrize(("others", "fields"), [((), 6), (("app",), 7)])
def test_other_audiences_are_encoded_only_if_there_are_any(others, fields) -> None:
    request = replace(IDP, other_audiences=others)
    metadata = apply(request, RemoveAuthority("idp"), request)
    raw = dict(zip(ClusterMetadata.__struct_fields__, msgspec.msgpack.decode(metadata.encode()), strict=False))
    assert [len(authority[3]) for authority in (*raw["access"][1], *raw["removed_authorities"])] == [fields, fields]
    assert msgspec.msgpack.decode(metadata.encode(), type=ClusterMetadata) == metadata
    assert (b"other_audiences" in access.encode(request), b"moved_from" in access.encode(request)) == (bool(others), False)


def test_a_removed_authority_takes_only_its_own_roles_logins_and_claims_with_it() -> None:
    issuers = [replace(issuer, client_id="web", **CLAIMS) for issuer in (IDP, OTHER_IDP)]
    kept = [GrantRole("x@other", Role.OWNER, "idp"), GrantRole("x@other", Role.DELEGATE, authority="other")]
    lost = [GrantRole("x@idp", Role.OPERATOR), GrantRole("x@other", Role.DELEGATE, authority="idp")]
    after = apply(OWN, RemoveAuthority("own"), *issuers, *kept, *lost, RemoveAuthority("idp"))

    assert [each.name for each in after.access.authorities] == [each.authority for each in after.logins] == ["other"]
    assert after.claims == (ClaimSelection("other", **CLAIMS),)
    assert [str(grant) for grant in after.access.grants] == ["owner:idp", "delegate:other"]
    assert (after.protocol, after.access.changes[-1].what) == (7, "removed the authority idp")

    again = apply(IDP, RemoveAuthority("idp"), to=after)
    assert [each.name for each in again.removed_authorities] == ["own", "idp"]
    assert apply(OWN, RemoveAuthority("own")).protocol == 3


def test_updating_one_issuer_leaves_the_others_unchanged() -> None:
    before = apply(*[replace(issuer, client_id="web", **CLAIMS) for issuer in (OTHER_IDP, IDP)])
    after = apply(IDP, ReplaceKeys("idp", IDP.url, NEW_KEYS), to=before)

    assert (after.logins, after.claims) == (before.logins[:1], (before.claims[0], ClaimSelection("idp")))
    assert [each.issuer.keys for each in after.access.authorities] == [KEYS, NEW_KEYS]


@pytest.mark.parametrize(
    "request_",
    [
        ReplaceKeys("idp", IDP.url, KEYS),
        ReplaceKeys("idp", "https://elsewhere.example", NEW_KEYS),
        ReplaceKeys("own", IDP.url, NEW_KEYS),
        ReplaceKeys("unknown", IDP.url, NEW_KEYS),
        RevokeRole("x@unknown", Role.OPERATOR),
        RestrictCode("s", False),
    ],
)
def test_a_request_that_does_not_apply_changes_nothing(request_) -> None:
    before = apply(OWN, IDP)
    assert apply(request_, to=before) is before


def test_spaces_are_restricted_to_webassembly_one_by_one() -> None:
    after = apply(*[RestrictCode(space, True) for space in "cba"], RestrictCode("b", False))
    assert (after.wasm_only, after.access.changes[-1].what) == (("a", "c"), "code of b: any")


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (RemoveAuthority("unknown"), InvalidRequest),
        (replace(IDP, name="twin"), InvalidRequest),
        (replace(OTHER_IDP, other_audiences=(IDP.audience,)), InvalidRequest),
        (replace(MOVED, moved_from="https://elsewhere.example"), InvalidRequest),
        *[(replace(MOVED, name=name), InvalidRequest) for name in ("unknown", "own", "open")],
        (replace(MOVED, name="own", moved_from="the cluster itself"), InvalidRequest),
        (replace(OPEN, name="twin"), InvalidRequest),
        (GrantRole("x@unknown", Role.OBSERVER), InvalidRequest),
        (GrantRole("x@open", Role.OBSERVER), InvalidRequest),
        (GrantRole("x@own", Role.DELEGATE, authority="unknown"), InvalidRequest),
        (RevokeTokens("x@unknown"), InvalidRequest),
        (ReplaceSecrets(2, "ab" * 8, "n1"), InvalidRequest),
        (RemoveAuthority("node"), InvalidPayload),
        (RevokeTokens("n1@node"), InvalidPayload),
        (GrantRole("x@own", Role.DELEGATE), InvalidPayload),
        (GrantRole("x@own", Role.OBSERVER, authority="own"), InvalidPayload),
        (GrantRole("x@own", Role.DELEGATE, authority="staff"), InvalidPayload),
        (replace(IDP, reach=("https://api.example/path",)), InvalidPayload),
        (replace(OTHER_IDP, url="idp", client_id="web"), InvalidPayload),
        (ReplaceKeys("idp", IDP.url, (SigningKey("1", "RS256", bytes(access.KEY_BYTES_MAX + 1)),)), InvalidPayload),
        (GrantRole("x@own", Role.OWNER, "No Space"), InvalidName),
        (RestrictCode("No Space", True), InvalidName),
        (replace(OPEN, spaces=("No Space",)), InvalidName),
    ],
)
def test_an_invalid_request_is_refused(request_, error) -> None:
    before = apply(OWN, OPEN, replace(IDP, keys=(SigningKey("1", "RS256", bytes(access.KEY_BYTES_MAX)),)))
    with pytest.raises(error):
        apply(request_, to=before)


@pytest.mark.parametrize(
    ("limit", "fitting", "excess"),
    [
        ("AUTHORITIES_MAX", [OWN], AddAuthority("new")),
        ("AUTHORITIES_MAX", [IDP, replace(IDP, spaces=("s",))], OPEN),
        ("AUTHORITIES_MAX", [OPEN, replace(OPEN, spaces=())], IDP),
        (
            "GRANTS_MAX",
            [OWN, *[kind("x@own", Role.OBSERVER) for kind in (GrantRole, RevokeRole, GrantRole)]],
            GrantRole("y@own", 1),
        ),
        ("REVOCATIONS_MAX", [OWN, RevokeTokens("x@own"), RevokeTokens("x@own")], RevokeTokens("y@own")),
        ("RESTRICTED_SPACES_MAX", [RestrictCode("a", wasm_only) for wasm_only in (True, False, True)], RestrictCode("b", True)),
        ("INVITATIONS_MAX", [Invite("aa" * 32, 1_000), Invite("bb" * 32, 1_001)], Invite("cc" * 32, 9_000)),
        ("INVITATIONS_MAX", [Invite("aa" * 32, 5_000), Invite("bb" * 32, 9_000, 5_000)], Invite("cc" * 32, 9_000, 8_999)),
    ],
)
def test_every_list_is_bounded(monkeypatch, limit, fitting, excess) -> None:
    monkeypatch.setattr(access, limit, 1)
    full = apply(*fitting)
    with pytest.raises(InvalidRequest, match="at most 1 "):
        apply(excess, to=full)


def test_the_audit_log_keeps_the_latest_changes(monkeypatch) -> None:
    monkeypatch.setattr(access, "CHANGES_KEPT_MAX", 3)
    after = apply(OWN, RevokeTokens("x@own"), Invite("aa" * 32, 5_000), ReplaceSecrets(1, "ab" * 8, "n1"), now_ms=7_999)
    assert [change.what for change in after.access.changes] == [
        "revoked the tokens of x@own",
        "invited a node",
        "replaced the secrets",
    ]
    assert (after.access.revoked_until_s("x@own"), after.protocol) == (7 + REVOKED_AHEAD_S, 0)
    assert apply(Invite("aa" * 32, 5_000, cluster_ms=1)).protocol == 3


def test_the_membership_epoch_rises_only_when_the_registry_changes() -> None:
    cluster = Cluster()
    distrust = {"do": "replace_secrets", "fingerprint": "ab" * 8, "made_by": "n1", "distrusted": "n2"}
    for command, versions, epochs in (
        (lambda: cluster.join("n2"), 1, 1),
        (lambda: cluster.join("n2"), 0, 0),
        (lambda: cluster.join("n2", client_address="n2.example:1"), 1, 0),
        (lambda: cluster.run("access", number=1, **distrust), 1, 1),
        (lambda: cluster.run("access", number=2, **distrust), 1, 0),
    ):
        before = cluster.instance.metadata
        command()
        after = cluster.instance.metadata
        assert (after.version - before.version, after.members_epoch - before.members_epoch) == (versions, epochs)
