"""Tests for node keys, roles and invitations in the system document."""

from __future__ import annotations

import base64
from hashlib import sha256

import msgspec
import pytest

from cluster.documents.runtime import Code, Outcome
from cluster.errors import InvalidName, InvalidPayload
from cluster.foundation.access import (
    NO_ACCESS,
    Authority,
    CurrentSecrets,
    Login,
    NodeAccess,
    Role,
    caller_of,
    on_behalf_of,
    represented_caller,
)
from cluster.ids import NodeId, Principal
from cluster.shard.map.nodes import MembershipState
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.access import TOKEN_S_MAX
from cluster.shard.system.program import OPERATOR
from tests.node.core.tally import BUNDLE
from tests.shard.system.access_cluster import KEY, Cluster

SECRET = sha256(b"a secret").hexdigest()
LOCAL = on_behalf_of("n1@node")


def test_metadata_without_access_settings_has_the_bytes_of_release_0_1() -> None:
    plain = Cluster(secure=False).instance.metadata
    assert plain.access == NO_ACCESS
    assert len(msgspec.msgpack.decode(plain.encode())) == 8
    secure = Cluster().instance.metadata
    for metadata in (plain, secure):
        assert msgspec.msgpack.decode(metadata.encode(), type=ClusterMetadata) == metadata


def test_the_first_key_under_a_name_is_kept() -> None:
    cluster = Cluster()
    assert cluster.refusal(cluster.join("n1", key="cd" * 32)) == "IdentityFenced"
    assert cluster.access.nodes == (NodeAccess(NodeId("n1"), bytes.fromhex(KEY)),)
    version = cluster.instance.metadata.version
    assert cluster.join("n1").code is Code.OK
    assert cluster.instance.metadata.version == version, "the same again changes nothing"
    assert cluster.join("n1", client_address="moot.example:443").code is Code.OK
    assert cluster.access.nodes[0].client_address == "moot.example:443"


def test_an_invitation_lets_one_node_join() -> None:
    cluster = Cluster()
    assert cluster.run("access", LOCAL, do="invite", secret=SECRET, expires_ms=5_000).code is Code.OK
    assert cluster.join("n2", invitation=SECRET).code is Code.OK
    assert cluster.join("n2", invitation=SECRET).code is Code.OK, "its first answer may have been lost"
    assert cluster.refusal(cluster.join("n3", invitation=SECRET)) == "InvitationInvalid"
    assert [each.node for each in cluster.instance.metadata.nodes] == ["n1", "n2"]


@pytest.mark.parametrize(("secret", "at_ms"), [(SECRET, 5_000), (sha256(b"another").hexdigest(), 1_000)])
def test_a_late_or_unknown_invitation_registers_nobody(secret: str, at_ms: int) -> None:
    cluster = Cluster()
    cluster.run("access", LOCAL, do="invite", secret=SECRET, expires_ms=5_000)
    cluster.now_ms = at_ms
    before = cluster.instance.metadata
    assert cluster.refusal(cluster.join("n2", invitation=secret)) == "InvitationInvalid"
    assert cluster.instance.metadata is before


def test_roles_are_checked_in_the_system_document() -> None:
    cluster = Cluster()
    alice, bob = on_behalf_of("alice@staff"), on_behalf_of("bob@staff")
    deployed = {"space": "chat", "bundle": base64.b64encode(BUNDLE).decode()}
    assert cluster.refusal(cluster.run("deploy", alice, **deployed)) == "PermissionDenied"
    assert cluster.refusal(cluster.run("access", LOCAL, do="grant", principal="alice@staff", role=2)) == "InvalidRequest"
    assert cluster.run("access", LOCAL, do="add_authority", name="staff").code is Code.OK
    assert cluster.run("access", LOCAL, do="grant", principal="alice@staff", role=2, reason="on call").code is Code.OK
    assert cluster.run("access", alice, do="grant", principal="bob@staff", role=3, space="chat").code is Code.OK
    assert cluster.run("deploy", bob, **deployed).code is Code.OK
    assert cluster.refusal(cluster.run("deploy", bob, **{**deployed, "space": "other"})) == "PermissionDenied"
    assert cluster.run("configure", bob, space="chat", steps_max=5_000, reason="open to all").code is Code.OK
    assert cluster.refusal(cluster.run("configure", bob, space="other", steps_max=5_000)) == "PermissionDenied"
    assert cluster.refusal(cluster.run("access", bob, do="add_authority", name="mine")) == "PermissionDenied"
    assert cluster.run("access", LOCAL, do="revoke", principal="alice@staff", role=2).code is Code.OK
    assert cluster.refusal(cluster.run("access", alice, do="add_authority", name="mine")) == "PermissionDenied"
    assert [(each.by, each.what, each.reason) for each in cluster.access.changes] == [
        ("n1@node", "authority staff", ""),
        ("n1@node", "granted operator alice@staff", "on call"),
        ("alice@staff", "granted owner:chat bob@staff", ""),
        ("bob@staff", "settings of chat: steps_max = 5000", "open to all"),
        ("n1@node", "revoked operator alice@staff", ""),
    ]


def test_keys_that_an_operator_has_given_are_not_replaced_by_fetched_ones() -> None:
    cluster = Cluster()
    about = {"name": "acme", "url": "https://login.example"}

    def keys() -> list[str]:
        authority = cluster.access.authority("acme")
        return [key.id for key in authority.issuer.keys] if authority is not None and authority.issuer is not None else []

    for fetched, after in ((True, ["new"]), (False, ["old"])):
        cluster.run("access", LOCAL, do="add_issuer", audience="chat", keys=[["old", "RS256", ""]], fetched=fetched, **about)
        cluster.run("access", do="replace_keys", keys=[["new", "RS256", ""]], **about)
        assert keys() == after
    version = cluster.instance.metadata.version
    cluster.run("access", do="replace_keys", name="acme", url="https://other.example", keys=[["new", "RS256", ""]])
    assert (keys(), cluster.instance.metadata.version) == (["old"], version)


def test_pages_log_in_as_the_client_that_was_named_last() -> None:
    cluster = Cluster()

    def add(**login: object) -> Outcome:
        issuer = {"url": "https://login.example/x", "audience": "chat", "keys": [["one", "RS256", ""]]}
        return cluster.run("access", LOCAL, do="add_issuer", name="acme", **issuer, **login)

    assert add().code is Code.OK
    assert (cluster.instance.metadata.logins, cluster.instance.metadata.protocol) == ((), 0)
    for _ in range(2):
        assert add(client_id="web", reach=["https://*.login.example"]).code is Code.OK
        assert cluster.instance.metadata.logins == (Login("acme", "web", ("https://*.login.example",)),)
        assert cluster.instance.metadata.protocol == 3, "older releases do not know it"
    assert len(cluster.access.changes) == 2, "the same again changes nothing"
    for wrong in ("https://login.example/path", "https://a.example; script-src *", "login.example"):
        with pytest.raises(InvalidPayload, match="is no origin"):
            add(reach=[wrong])
    assert cluster.run("access", LOCAL, do="remove_authority", name="acme").code is Code.OK
    assert cluster.instance.metadata.logins == ()


def test_an_authority_is_anonymous_from_the_start_or_never() -> None:
    """Gates that admit its users would admit everybody else."""
    cluster = Cluster()

    def refused(**fields: object) -> bool:
        return cluster.refusal(cluster.run("access", LOCAL, **fields)) == "InvalidRequest"

    cluster.run("access", LOCAL, do="add_authority", name="staff")
    assert refused(do="add_anonymous", name="staff", spaces=["chat"])
    for spaces in (["chat"], ["chat", "cards"], []):
        assert cluster.run("access", LOCAL, do="add_anonymous", name="public", spaces=spaces).code is Code.OK
        assert cluster.access.authority("public") == Authority("public", "n1@node", 1_000, None, tuple(spaces))
    assert cluster.access.changes[-1].what == "authority public: all who have no token, in no space"
    assert refused(do="add_authority", name="public")
    assert refused(do="add_anonymous", name="other", spaces=["chat"])
    assert refused(do="grant", principal="anyone@public", role=Role.OPERATOR)


def test_revoked_tokens_are_remembered_for_as_long_as_one_can_be_valid() -> None:
    cluster = Cluster()
    cluster.run("access", LOCAL, do="add_authority", name="staff")
    assert cluster.refusal(cluster.run("access", LOCAL, do="revoke_tokens", principal="eve@acme")) == "InvalidRequest"
    for at_s, who in ((10, "eve@staff"), (20, "bob@staff"), (30, "eve@staff")):
        cluster.now_ms = at_s * 1_000
        assert cluster.run("access", LOCAL, do="revoke_tokens", principal=who, reason="left").code is Code.OK
    assert [cluster.access.revoked_until_s(f"{name}@staff") for name in ("eve", "bob", "ann")] == [35, 25, 0]
    assert cluster.access.changes[-1].what == "revoked the tokens of eve@staff"
    cluster.now_ms = (25 + TOKEN_S_MAX) * 1_000
    cluster.run("access", LOCAL, do="revoke_tokens", principal="ann@staff")
    assert [each.principal for each in cluster.access.revocations] == ["eve@staff", "ann@staff"]


def test_in_a_plain_cluster_every_caller_may_change_metadata() -> None:
    cluster = Cluster(secure=False)
    assert cluster.run("access", on_behalf_of("root@local"), do="add_authority", name="staff").code is Code.OK


@pytest.mark.parametrize(
    "fields",
    [
        {"do": "add_authority", "name": "moot"},
        {"do": "add_authority", "name": "node"},
        {"do": "add_authority", "name": "a b"},
        {"do": "add_anonymous", "name": "node", "spaces": ["chat"]},
        {"do": "add_anonymous", "name": "public", "spaces": ["Chat"]},
        {"do": "grant", "principal": "n1@node", "role": 2},
        {"do": "grant", "principal": "alice@staff", "role": 3},
        {"do": "grant", "principal": "alice@staff", "role": 2, "space": "chat"},
        {"do": "grant", "principal": "alice@staff", "role": 9},
        {"do": "grant", "principal": "alice", "role": 2},
        {"do": "invite", "secret": "short", "expires_ms": 1},
        {"do": "revoke_tokens", "principal": "n1@node"},
        {"do": "add_issuer", "name": "moot", "url": "https://a", "audience": "b", "keys": [["1", "RS256", ""]]},
        {"do": "add_issuer", "name": "acme", "url": "https://a", "audience": "b", "keys": []},
        {"do": "add_issuer", "name": "acme", "url": "https://a", "audience": "b", "keys": [["1", "RS256", "AAAA" * 700]]},
    ],
)
def test_bad_requests_are_not_logged(fields: dict[str, object]) -> None:
    with pytest.raises((InvalidPayload, InvalidName)):
        Cluster().program.check("access", msgspec.json.encode(fields))


def test_an_observer_is_no_operator() -> None:
    cluster = Cluster()
    cluster.run("access", LOCAL, do="add_authority", name="staff")
    cluster.run("access", LOCAL, do="grant", principal="eve@staff", role=1)
    eve = Principal("eve", "staff")
    assert cluster.access.allows(eve, Role.OBSERVER)
    assert not cluster.access.allows(eve, Role.OPERATOR)
    assert not cluster.access.allows(eve, Role.OWNER, "chat")


def test_a_caller_keeps_its_identity_when_the_cluster_acts_on_its_behalf() -> None:
    sender = Principal.parse(str(on_behalf_of("alice@staff")))
    assert str(represented_caller(sender)) == "alice@staff"
    assert caller_of(str(sender)) == "alice@staff"
    assert represented_caller(OPERATOR) is None
    assert caller_of(str(OPERATOR)) == "operator@moot"


def test_secrets_are_replaced_by_one_node_at_a_time() -> None:
    cluster = Cluster()

    def replace(number: int, made_by: str, **more: object) -> Outcome:
        wanted = {"number": number, "fingerprint": f"{number:016}", "made_by": made_by}
        return cluster.run("access", LOCAL, do="replace_secrets", **wanted, **more)

    assert replace(1, "n1").code is Code.OK
    assert cluster.refusal(replace(1, "n2")) == "InvalidRequest"
    assert cluster.refusal(replace(3, "n2")) == "InvalidRequest"
    assert cluster.access.secrets == CurrentSecrets(1, "0" * 15 + "1", "n1")
    assert replace(2, "n2", stolen=True, reason="a laptop").code is Code.OK
    assert replace(3, "n1").code is Code.OK
    assert cluster.access.secrets == CurrentSecrets(3, "0" * 15 + "3", "n1", 2)
    assert [(each.by, each.what, each.reason) for each in cluster.access.changes][1] == (
        "n1@node",
        "replaced the secrets",
        "a laptop",
    )


STOLEN = {"do": "replace_secrets", "number": 1, "fingerprint": "0" * 16, "made_by": "n1", "stolen": True, "distrusted": "n2"}


def test_a_stolen_node_is_fenced_by_the_command_that_rotates_the_secrets() -> None:
    cluster = Cluster()
    assert cluster.join("n2").code is Code.OK
    before = cluster.instance.metadata
    assert cluster.refusal(cluster.run("access", LOCAL, **STOLEN | {"distrusted": "n7"})) == "UnknownNode"
    assert cluster.instance.metadata is before
    assert cluster.run("access", LOCAL, **STOLEN, reason="a laptop").code is Code.OK
    after = cluster.instance.metadata
    assert (after.access.distrusted, after.access.secrets.safe_from) == ({"n2"}, 1)
    assert (after.version, after.members_epoch) == (before.version + 1, before.members_epoch + 1)
    assert [each.standing for each in after.nodes] == [MembershipState.ACTIVE, MembershipState.DECOMMISSIONING]
    assert after.access.changes[-1].what == "distrusted n2, and replaced the secrets"
    assert cluster.refusal(cluster.join("n2", secrets=1)) == "NodeRemoved"
    undone = cluster.run("node", LOCAL, do="standing", node="n2", standing=MembershipState.ACTIVE)
    assert cluster.refusal(undone) == "NodeRemoved"


def test_a_node_with_stolen_secrets_admits_no_node() -> None:
    """It may not know of the theft yet, and take a new node of the thief for one of the cluster."""
    cluster = Cluster()
    assert cluster.join("n2").code is Code.OK
    assert cluster.run("access", LOCAL, **STOLEN).code is Code.OK
    assert cluster.refusal(cluster.join("n3")) == "InvalidRequest"
    assert cluster.join("n3", secrets=1).code is Code.OK
    assert cluster.join("n1", client_address="moot.example:443").code is Code.OK, "who is known may have a new address"


@pytest.mark.parametrize(
    "fields",
    [
        {"do": "grant", "principal": "alice@staff", "role": 3, "space": "chat"},
        {"do": "revoke", "principal": "alice@staff", "role": 2},
        {"do": "add_issuer", "name": "acme", "url": "https://a", "audience": "b", "keys": [["1", "RS256", ""]], "spaces": []},
        {"do": "invite", "secret": SECRET, "expires_ms": 1},
    ],
)
def test_a_leader_adds_no_field_that_release_0_2_refuses(fields: dict[str, object]) -> None:
    """Older replicas refuse a command with a new field, even if the field has its default value."""
    logged = msgspec.json.decode(Cluster().program.check("access", msgspec.json.encode(fields)))
    assert logged.keys() <= {*fields, "space", "reason", "fetched", "ca"}


@pytest.mark.parametrize(("protocol", "code"), [(4, Code.REFUSED), (5, Code.OK)])
def test_a_guest_can_be_revoked_from_log_version_5_on(protocol: int, code: Code) -> None:
    cluster, guest = Cluster(), f"{'a' * 32}@guest"
    cluster.instance.metadata = msgspec.structs.replace(cluster.instance.metadata, protocol=protocol)
    assert cluster.run("access", LOCAL, do="revoke_tokens", principal=guest).code is code
    assert bool(cluster.access.revoked_until_s(guest)) == (code is Code.OK)
