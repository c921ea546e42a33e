"""Tests for authorization on a real node of a secure cluster, and that its secrets do not leak."""

from __future__ import annotations

import asyncio
import base64
import logging
import ssl
import time
import urllib.request
from pathlib import Path

import pytest

from cluster.client import Client, connect
from cluster.errors import ConsentRequired, InvalidBundle, InvalidRequest, InvalidSetting, PermissionDenied, Unauthenticated
from cluster.foundation.security.invitation import Invitation
from cluster.foundation.security.tokens import TokenSigner
from cluster.node.membership.credentials import load_credentials
from cluster.node.membership.data_directory import SECRETS
from cluster.tools.local.examples import example
from cluster.tools.rpc.consent import consenting
from tests.node.membership.founding import a_cluster

pytestmark = pytest.mark.slow


def metrics(address: str, token: str, ca: str) -> bytes:
    """What Prometheus gets."""
    request = urllib.request.Request(f"https://{address}/-/metrics", headers={"authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request, timeout=20, context=ssl.create_default_context(cadata=ca)) as answer:
        shown: bytes = answer.read()
        return shown


async def check_python_can_be_forbidden(operator: Client, owner: Client, files: list[dict[str, object]]) -> None:
    """By operators alone, and also before a space has any code."""
    only = {"settings": {"code": '"wasm"'}}
    with pytest.raises(PermissionDenied):
        await owner.admin("ConfigureSpace", space="counter", **only)
    for space in ("counter", "later"):
        assert (await operator.admin("ConfigureSpace", space=space, **only)).changed
        with pytest.raises(InvalidBundle, match="only WebAssembly"):
            await operator.admin("DeploySpace", space=space, files=files)
    known = await owner.admin("GetSpaceSettings", space="counter")
    assert {each.name: each.value for each in known.settings}["code"] == '"wasm"'
    with pytest.raises(ConsentRequired, match="can deploy Python"):
        await operator.admin("ConfigureSpace", space="counter", settings={"code": "null"})
    assert (await consenting(operator.admin, "ConfigureSpace", space="counter", settings={"code": "null"})).changed
    assert not (await owner.admin("DeploySpace", space="counter", files=files)).changed


async def check_a_removed_authority_lets_nobody_in(operator: Client, address: str, ca: str) -> None:
    """Also those who are there already."""
    await operator.admin("GrantRole", principal="ann@staff", role="ROLE_OPERATOR")
    token = (await operator.admin("CreateToken", principal="ann@staff", duration_ms=60_000)).token
    async with connect(address, token=token, ca=ca) as ann:
        watch = ann.watch("counter", "a")
        await anext(watch)
        assert (await operator.admin("RemoveAuthority", name="staff", reason="stolen")).changed
        with pytest.raises(Unauthenticated, match="has removed the authority 'staff'"):
            await asyncio.wait_for(anext(watch), 20)
    assert not (await operator.admin("RemoveAuthority", name="staff")).changed
    with pytest.raises(InvalidRequest, match="no authority 'stuff'"):
        await operator.admin("RemoveAuthority", name="stuff")
    listed = await operator.admin("ListAccess")
    assert (list(listed.authorities), list(listed.grants), listed.changes[-1].reason) == ([], [], "stolen")
    with pytest.raises(InvalidRequest, match="cannot be reassigned to another issuer"):
        await operator.admin("AddAuthority", name="staff", anonymous=True, spaces=["counter"])


async def test_roles_apply_once_committed_and_secrets_are_not_exposed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    async with a_cluster(tmp_path, init="secure") as (node, _):
        found = load_credentials(tmp_path / "n1")
        assert found is not None
        secrets, address = found.secrets, f"127.0.0.1:{node.config.client_port}"
        ca = secrets.authority.certificate_pem.decode()
        local = TokenSigner(secrets.token_key, node.storage.cluster_id.hex()).create("n1@node", 60, int(time.time()))
        async with connect(address, token=local, ca=ca) as operator:
            assert (await operator.admin("AddAuthority", name="staff")).changed
            made = await operator.admin("CreateToken", principal="owen@staff", duration_ms=60_000)
            assert (list(made.gateway_addresses), made.authority) == ([address], ca)
            owned = {"principal": "owen@staff", "role": "ROLE_OWNER", "space": "counter"}
            await operator.admin("GrantRole", **owned)
            assert b"moot_nodes_alive 1.0" in await asyncio.to_thread(metrics, address, local, ca)
            invitation = (await operator.admin("CreateInvitation", duration_ms=60_000)).invitation
            async with connect(address, token=made.token, ca=ca) as owner:
                files = [{"path": "counter.py", "content": example("counter").read_bytes()}]
                assert (await owner.admin("DeploySpace", space="counter", files=files)).changed
                await owner.create("counter", "a")
                history = await owner.admin("ReadHistory", document={"space": "counter", "key": "a"})
                assert history.commands[0].sender == "owen@staff"
                code = history.commands[0].code_hash
                assert (await owner.admin("GetBundle", code_hash=code)).bundle
                assert (await owner.admin("ConfigureSpace", space="counter", settings={"steps_max": "5000"})).changed
                known = await owner.admin("GetSpaceSettings", space="counter")
                assert (known.settings[0].value, known.changes[0].by) == ("5000", "owen@staff")
                with pytest.raises(InvalidSetting, match=r"steps_max = 5 is not valid; allowed values: 1000\.\.2000000"):
                    await owner.admin("ConfigureSpace", space="counter", settings={"history_days": "5", "steps_max": "5"})
                others = [{"path": "chat.py", "content": example("chat").read_bytes()}]
                foreign = (await operator.admin("DeploySpace", space="chat", files=others)).space.code_hash
                for method, fields in (
                    ("GetBundle", {"code_hash": foreign}),
                    ("DeploySpace", {"space": "chat", "files": files}),
                    ("ReadHistory", {"document": {"space": "chat", "key": "a"}}),
                    ("ConfigureSpace", {"space": "chat", "settings": {"steps_max": "5000"}}),
                    ("GetSpaceSettings", {"space": "chat"}),
                    ("GetUsage", {"space": "chat"}),
                    ("FundSpace", {"space": "counter", "steps": 1}),
                    ("CreateToken", {"principal": "olga@staff", "duration_ms": 1_000}),
                    ("GrantRole", owned | {"space": "chat"}),
                ):
                    with pytest.raises(PermissionDenied):
                        await owner.admin(method, **fields)
                await check_python_can_be_forbidden(operator, owner, files)
                await operator.admin("RevokeRole", **owned)
                with pytest.raises(PermissionDenied):
                    await owner.admin("RollbackSpace", space="counter")
                assert (await owner.read("counter", "a")).position.index == 1, "using documents needs no role"
                watch = owner.watch("counter", "a")
                await anext(watch)
                await operator.admin("RevokeTokens", principal="owen@staff")
                with pytest.raises(Unauthenticated, match="revoked"):
                    await asyncio.wait_for(anext(watch), 20)
            await check_a_removed_authority_lets_nobody_in(operator, address, ca)
        shown = await asyncio.to_thread(metrics, address, local, ca)
        with pytest.raises(Unauthenticated):
            async with connect(address, token=made.token[:-8], ca=ca):
                pass
    secret = Invitation.parse(invitation).secret
    planted = [
        made.token,
        local,
        invitation,
        secret.hex(),
        base64.b64encode(secrets.gossip_key).decode(),
        secrets.gossip_key.hex(),
    ]
    stored = b"".join(
        path.read_bytes() for path in (tmp_path / "n1").rglob("*") if path.is_file() and SECRETS not in path.parts
    )
    assert b"owen@staff" in stored, "the log of the system document is there, and can be read"
    for text in planted:
        assert text not in caplog.text
        assert text.encode() not in stored + shown
    assert secret not in stored
    assert secrets.gossip_key not in stored


async def test_status_shows_lost_code_only_to_observers_and_operators(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Any owner may call GetStatus, but must not learn the names of other spaces."""
    async with a_cluster(tmp_path, init="secure") as (node, _):
        found = load_credentials(tmp_path / "n1")
        assert found is not None
        address, ca = f"127.0.0.1:{node.config.client_port}", found.secrets.authority.certificate_pem.decode()
        local = TokenSigner(found.secrets.token_key, node.storage.cluster_id.hex()).create("n1@node", 600, int(time.time()))
        async with connect(address, token=local, ca=ca) as operator:
            await operator.admin("AddAuthority", name="staff")
            files = [{"path": "counter.py", "content": example("counter").read_bytes()}]
            code = (await operator.admin("DeploySpace", space="counter", files=files)).space.code_hash
            monkeypatch.setattr(type(node.core.code), "find_lost", lambda _: [code])

            async def shown_to(principal: str, role: str, **scope: str) -> list[tuple[bytes, list[str]]]:
                await operator.admin("GrantRole", principal=principal, role=role, **scope)
                token = (await operator.admin("CreateToken", principal=principal, duration_ms=600_000)).token
                async with connect(address, token=token, ca=ca) as caller:
                    return [(each.code_hash, list(each.spaces)) for each in (await caller.admin("GetStatus")).code_lost]

            assert await shown_to("olga@staff", "ROLE_OPERATOR") == [(code, ["counter"])]
            assert await shown_to("oscar@staff", "ROLE_OBSERVER") == [(code, ["counter"])]
            assert await shown_to("owen@staff", "ROLE_OWNER", space="counter") == []
            assert await shown_to("otto@staff", "ROLE_OWNER", space="chat") == []
