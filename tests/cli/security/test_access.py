"""Tests for `moot authority`, `token`, `access` and `node invite`: their requests, output and files."""

from __future__ import annotations

import json
import stat
from pathlib import Path

import pytest

from cluster.client.context_file import Context
from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import Exit
from cluster.foundation.security.certificates import CertificateAuthority
from tests.cli.scripted import ScriptedNode, typed
from tests.foundation.security.providers import ec_key, jwk

CERTIFICATE = CertificateAuthority.create().certificate_pem.decode()
TOKEN = {
    "token": "aaa.bbb.ccc",
    "expires_at_ms": 1_800_000_000_000,
    "gateway_addresses": ["10.0.0.1:7400", "10.0.0.2:7400"],
    "authority": CERTIFICATE,
}
ISSUED = {"issuer": "https://login.example", "audience": "shop", "spaces": ["cards"]}
LISTED = {
    "authorities": [
        {"name": "staff", "by": "n1@node", "since_ms": 1_800_000_000_000},
        {"name": "acme", "by": "n1@node", "since_ms": 1_800_000_000_000, **ISSUED},
    ],
    "grants": [
        {"principal": "olga@staff", "role": "ROLE_OPERATOR"},
        {"principal": "[red]owen@staff", "role": "ROLE_OWNER", "space": "chat"},
    ],
    "invitations": [{"by": "olga@staff", "expires_at_ms": 1_800_000_000_000}],
    "changes": [{"at_ms": 1_800_000_000_000, "by": "n1@node", "what": "authority staff", "reason": "people"}],
}


async def test_an_authority_specifies_its_token_signer(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["AddAuthority"] = [{"changed": True}, {"changed": False}]
    assert (await typed(node, tmp_path, "authority", "add", "staff")).code == Exit.USAGE
    assert node.asked("AddAuthority") == []
    done = await typed(node, tmp_path, "authority", "add", "staff", "--cluster", "--reason", "people")
    assert (done.code, "moot token create" in done.out) == (Exit.DONE, True)
    (asked,) = node.asked("AddAuthority")
    assert {name: value for name, value in asked.items() if value} == {"name": "staff", "reason": "people"}
    assert "already" in (await typed(node, tmp_path, "authority", "add", "staff", "--cluster")).out


async def test_pages_may_be_public(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["AddAuthority"] = [{"changed": True}]
    add = ("authority", "add", "public", "--anonymous")
    for wrong in (("--cluster",), ("--issuer", "https://a.example", "--audience", "b"), ("--audience", "b")):
        assert (await typed(node, tmp_path, *add, *wrong)).code == Exit.USAGE, wrong
    assert "need a token" in (await typed(node, tmp_path, *add)).out
    assert "anyone@public" in (await typed(node, tmp_path, *add, "--spaces", "chat,cards")).out
    asked = [(each["anonymous"], each["spaces"]) for each in node.asked("AddAuthority")]
    assert asked == [(True, []), (True, ["chat", "cards"])]


async def test_users_may_log_in_at_a_provider(node: ScriptedNode, tmp_path: Path) -> None:
    """Files are as people save them."""
    keys = json.dumps({"keys": [jwk(ec_key(), "one", "ES256")]})
    (tmp_path / "keys.json").write_bytes(keys.encode("utf-16"))
    (tmp_path / "wrong.json").write_text("[]")
    (tmp_path / "ca.pem").write_bytes(CERTIFICATE.replace("\n", "\r\n").encode("utf-8-sig"))
    node.answers["AddAuthority"] = [{"changed": True}]
    add = ("authority", "add", "acme")
    for wrong in (
        ("--issuer", "https://login.example"),
        ("--audience", "chat"),
        ("--cluster", "--spaces", "chat"),
        ("--cluster", "--client-id", "chat-web"),
        ("--cluster", "--issuer", "https://login.example", "--audience", "chat"),
        ("--issuer", "https://login.example", "--audience", "chat", "--keys", "nowhere.json"),
        ("--issuer", "https://login.example", "--audience", "chat", "--keys", "wrong.json"),
        ("--issuer", "https://login.example", "--audience", "chat", "--spaces", "Chat"),
    ):
        told = await typed(node, tmp_path, *add, *wrong)
        assert (told.code, wrong[-1] in told.err or "--keys" not in wrong) == (Exit.USAGE, True), wrong
    assert node.asked("AddAuthority") == []
    asked = (*add, "--issuer", "https://login.example", "--spaces", "chat,cards", "--keys", "keys.json", "--ca", "ca.pem")
    pages = ("--client-id", "chat-web", "--pages-reach", "https://a.example,https://b.example")
    done = await typed(node, tmp_path, *asked, "--audience", "chat", *pages)
    assert (done.code, "login.example" in done.out, done.err) == (Exit.DONE, True, "")
    request = node.asked("AddAuthority")[0]
    assert (request["issuer"], request["audience"]) == ("https://login.example", "chat")
    assert (request["client_id"], request["reach"]) == ("chat-web", ["https://a.example", "https://b.example"])
    assert (request["spaces"], request["keys"]) == (["chat", "cards"], keys.encode())
    assert request["ca"].split() == CERTIFICATE.split()


async def test_an_operator_selects_claims(node: ScriptedNode, tmp_path: Path) -> None:
    add = ("authority", "add", "acme", "--issuer", "https://login.example", "--audience", "chat")
    for wrong in ((*add, "--groups", "*"), (*add, "--groups-claim", "roles"), (*add[:3], "--cluster", "--email-if", "hd")):
        assert (await typed(node, tmp_path, *wrong)).code == Exit.USAGE, wrong

    options = ("--email-if", "email_verified,hd", "--groups-claim", "roles", "--groups", "leads, desk-*")
    selection = {"email_if": ["email_verified", "hd"], "groups_claim": "roles", "groups": ["leads", "desk-*"]}
    acme = {"name": "acme", "issuer": "https://login.example"}
    node.answers["AddAuthority"] = [{"changed": True}]
    node.answers["ListAccess"] = [{"authorities": [acme | selection]}]
    assert (await typed(node, tmp_path, *add, *options)).code == Exit.DONE
    assert selection.items() <= node.asked("AddAuthority")[-1].items()
    assert "leads, desk-*" in (await typed(node, tmp_path, "access", "list")).out
    assert selection.items() <= (await typed(node, tmp_path, "access", "list", "--json")).json["authorities"][0].items()


async def test_no_value_of_an_authority_is_lost_silently(node: ScriptedNode, tmp_path: Path) -> None:
    add = ("authority", "add", "acme", "--issuer", "https://login.example", "--audience", "web")
    for option in ("--issuer", "--moved-from", "--keys", "--ca", "--client-id", "--groups-claim"):
        assert f"only one {option}" in (await typed(node, tmp_path, *add, option, "a", option, "b")).err
    split = await typed(node, tmp_path, *add, "--groups-claim", "roles", "--groups", "cn=a,ou=b")
    assert ("use --group cn=a,ou=b" in split.err, node.asked("AddAuthority")) == (True, [])

    acme = {"name": "acme", "issuer": "https://login.example", "audience": "web", "groups": ["cn=a,ou=b"]}
    removed = [{"name": "email_if", "value": "hd"}, {"name": "groups", "value": "x y,z"}, {"name": "keys"}]
    node.answers["AddAuthority"] = [{"changed": True, "removed": removed}]
    node.answers["ListAccess"] = [{"authorities": [acme | {"other_audiences": ["app"]}]}]

    add = (*add, "--audience", "app", "--moved-from", "https://old.example", "--groups-claim", "roles")
    done = await typed(node, tmp_path, *add, "--groups", "a,b", "--group", "cn=a,ou=b")
    sent = {
        "audience": "web",
        "other_audiences": ["app"],
        "moved_from": "https://old.example",
        "groups": ["a", "b", "cn=a,ou=b"],
    }
    assert sent.items() <= node.asked("AddAuthority")[-1].items()
    assert done.out.splitlines()[:3] == ["removed: --email-if hd", "removed: --group 'x y,z'", "removed: --keys"]
    assert done.err == ""
    listed = (await typed(node, tmp_path, "access", "list")).out
    assert ("web, app" in listed, '"cn=a,ou=b"' in listed) == (True, True)


async def test_a_script_can_take_the_token_from_stdout(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["CreateToken"] = [TOKEN]
    done = await typed(node, tmp_path, "token", "create", "alice@staff", "--ttl", "7d")
    assert (done.code, done.out) == (Exit.DONE, "aaa.bbb.ccc\n")
    assert "valid until 2027-01-15" in done.err
    assert node.asked("CreateToken") == [{"principal": "alice@staff", "duration_ms": 7 * 86_400_000, "spaces": []}]
    told = await typed(node, tmp_path, "token", "create", "alice@staff", "--ttl", "1h", "--json")
    row = {"principal": "alice@staff", "spaces": [], "token": "aaa.bbb.ccc", "expires_at_ms": 1_800_000_000_000}
    assert told.json == row
    assert (await typed(node, tmp_path, "token", "create", "alice@staff", "--ttl", "soon")).code == Exit.USAGE


async def test_a_token_may_be_for_some_spaces_only(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["CreateToken"] = [TOKEN]
    asked = ("token", "create", "alice@staff", "--ttl", "1h", "--space")
    assert (await typed(node, tmp_path, *asked, "chat", "--space", "cards")).code == Exit.DONE
    assert node.asked("CreateToken")[0]["spaces"] == ["chat", "cards"]
    assert (await typed(node, tmp_path, *asked, "Chat")).code == Exit.USAGE


async def test_revoking_reports_where_the_user_can_get_new_tokens(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["RevokeTokens"] = [{"issuer": ""}, {"issuer": "https://login.example"}]
    revoke = ("token", "revoke", "alice@staff", "--reason", "left")
    assert (await typed(node, tmp_path, *revoke)).out == "all existing tokens of alice@staff are revoked\n"
    assert "lock the account at https://login.example" in (await typed(node, tmp_path, *revoke)).out
    assert node.asked("RevokeTokens")[0] == {"principal": "alice@staff", "reason": "left"}


async def test_a_context_has_all_that_a_user_needs(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["CreateToken"] = [TOKEN]
    asked = ("token", "create", "alice@staff", "--ttl", "1h", "--context")
    done = await typed(node, tmp_path, *asked, "alice.toml")
    assert (done.code, "aaa.bbb.ccc" in done.out + done.err) == (Exit.DONE, False)
    path = tmp_path / "alice.toml"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    made = Context.load(path)
    assert (made.addresses, made.token) == (("10.0.0.1:7400", "10.0.0.2:7400"), "aaa.bbb.ccc")
    assert made.ca.strip() == CERTIFICATE.strip()
    mistaken = await typed(node, tmp_path, *asked, "prod")
    assert (mistaken.code, "moot --context prod" in mistaken.err) == (Exit.USAGE, True), "elsewhere it names a cluster"
    assert len(node.asked("CreateToken")) == 1
    failed = await typed(node, tmp_path, *asked, "nowhere/alice.toml")
    assert (failed.code, "nowhere/alice.toml" in failed.err) == (Exit.USAGE, True)


async def test_a_context_can_name_a_load_balancer(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["CreateToken"] = [TOKEN]
    asked = ("token", "create", "alice@staff", "--ttl", "1h", "--gateway")
    assert (await typed(node, tmp_path, *asked, "moot.example:443")).code == Exit.USAGE
    assert (await typed(node, tmp_path, *asked, "https://moot.example/", "--context", "alice.toml")).code == Exit.USAGE
    assert not node.asked("CreateToken")
    assert (await typed(node, tmp_path, *asked, "moot.example:443", "--context", "alice.toml")).code == Exit.DONE
    assert Context.load(tmp_path / "alice.toml").addresses == ("moot.example:443",)


async def test_trust_in_a_site_needs_a_context_and_a_known_root(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["CreateToken"] = [TOKEN]
    asked = ("token", "create", "alice@staff", "--ttl", "1h", "--trust", "site")
    assert (await typed(node, tmp_path, *asked)).code == Exit.USAGE
    assert "--trust system" in (await typed(node, tmp_path, *asked, "--context", "alice.toml")).err
    assert not (tmp_path / "alice.toml").exists()


async def test_roles_are_entered_as_they_are_listed(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["GrantRole"] = node.answers["RevokeRole"] = [{"changed": True}]
    for role in ("operator", "owner:chat", "delegate:acme"):
        assert (await typed(node, tmp_path, "access", "grant", "[red]owen@staff", role, "--reason", "r")).code == Exit.DONE
    revoked = await typed(node, tmp_path, "access", "revoke", "[red]owen@staff", "owner:chat")
    assert revoked.out == "[red]owen@staff no longer has the role owner:chat\n"
    usual = {"principal": "[red]owen@staff", "reason": "r", "space": None, "authority": ""}
    assert node.asked("GrantRole") == [
        usual | {"role": "ROLE_OPERATOR"},
        usual | {"role": "ROLE_OWNER", "space": "chat"},
        usual | {"role": "ROLE_DELEGATE", "authority": "acme"},
    ]
    for wrong in ("owner", "delegate", "operator:chat", "root", "owner:Chat"):
        assert (await typed(node, tmp_path, "access", "grant", "owen@staff", wrong)).code == Exit.USAGE
    assert len(node.asked("GrantRole")) == 3


async def test_lists_are_printed_as_tables_and_as_json(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ListAccess"] = [LISTED]
    text = (await typed(node, tmp_path, "access", "list")).out
    for part in (
        "staff",
        "olga@staff",
        "operator",
        "[red]owen@staff",
        "owner:chat",
        "2027-01-15 08:00",
        "login.example",
        "cards",
    ):
        assert part in text
    listed = (await typed(node, tmp_path, "access", "list", "--json")).json
    assert listed["authorities"] == LISTED["authorities"]
    assert listed["roles"][1] == {"principal": "[red]owen@staff", "role": "owner:chat"}
    assert "people" in (await typed(node, tmp_path, "access", "changes")).out
    changes = (await typed(node, tmp_path, "access", "changes", "--json")).json["changes"]
    assert changes == LISTED["changes"]
    node.answers["ListAccess"] = [{}]
    assert "moot authority add" in (await typed(node, tmp_path, "access", "list")).out
    assert (await typed(node, tmp_path, "access", "changes")).out == "no access changes are recorded\n"


async def test_an_invitation_is_the_whole_command_for_the_new_node(node: ScriptedNode, tmp_path: Path) -> None:
    answer = {"invitation": "moot-invitation-x", "expires_at_ms": 1_800_000_000_000, "peer_addresses": ["a:7401", "b:7401"]}
    node.answers["CreateInvitation"] = [answer]
    done = await typed(node, tmp_path, "node", "invite")
    assert done.out == (
        "echo moot-invitation-x | moot node start --node-id NAME --data-dir DIR --host ADDRESS --join a:7401 --join b:7401 "
        "--invitation -\n"
    )
    assert node.asked("CreateInvitation") == [{"duration_ms": 3_600_000}]
    assert (await typed(node, tmp_path, "node", "invite", "--json")).json["join"] == ["a:7401", "b:7401"]


@pytest.mark.parametrize("command", [("access", "list"), ("node", "invite"), ("token", "create", "a@b", "--ttl", "1h")])
async def test_rejections_by_the_cluster_are_reported(node: ScriptedNode, tmp_path: Path, command: tuple[str, ...]) -> None:
    for method in ("ListAccess", "CreateInvitation", "CreateToken"):
        node.answers[method] = [InvalidRequest("this cluster is plain")]
    refused = await typed(node, tmp_path, *command)
    assert (refused.code, "this cluster is plain" in refused.err) == (Exit.REFUSED, True)
