"""Tests for assigning host names to spaces: ownership, roles, validation and certificates."""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
import time
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.errors import InvalidRequest, InvalidSetting, PermissionDenied
from cluster.foundation.access import on_behalf_of
from cluster.foundation.security.tokens import TokenSigner
from cluster.node.membership.credentials import load_credentials
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.hosts import AssignHosts, decide
from cluster.tools.rpc.consent import consenting
from tests.node.membership.founding import a_cluster
from tests.router.http.sites import QUIZ, SOURCE, site
from tests.shard.system.access_cluster import Cluster


@pytest.mark.parametrize(
    "name", ["", "localhost", "127.0.0.1", "a.b:80", "https://a.b", "*.a.b", "a.b.", "-a.b", "é.fr", "a.b\n", "a." * 127 + "b"]
)
def test_invalid_names_are_rejected(name: str) -> None:
    with pytest.raises(InvalidRequest, match="invalid host name"):
        decide(AssignHosts("quiz", (name,)), ClusterMetadata(), "", 0)


def test_the_system_document_checks_the_role_again() -> None:
    cluster = Cluster()
    assert cluster.refusal(cluster.run("hosts", on_behalf_of("owen@staff"), space="quiz", hosts=[QUIZ])) == "PermissionDenied"


async def page_at(host: str, port: int, ca: str) -> bytes:
    trusting = ssl.create_default_context(cadata=ca)
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting, server_hostname=host)
    with contextlib.closing(writer):
        writer.write(f"GET /room/AB HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n".encode())
        return (await asyncio.wait_for(reader.read(), 20)).partition(b"\r\n\r\n")[2]


@pytest.mark.slow
async def test_a_name_belongs_to_one_space_until_an_operator_releases_it(tmp_path: Path) -> None:
    quiz, shop = ({"space": name, "bundle": site(name).encode()} for name in ("quiz", "shop"))
    async with a_cluster(tmp_path, init="secure") as (node, _):
        secrets, port = load_credentials(tmp_path / "n1").secrets, node.config.client_port
        address, ca = f"127.0.0.1:{port}", secrets.authority.certificate_pem.decode()
        local = TokenSigner(secrets.token_key, node.storage.cluster_id.hex()).create("n1@node", 600, int(time.time()))
        async with connect(address, token=local, ca=ca) as operator:
            for name in (QUIZ.upper(), f"www.{QUIZ}"):
                await operator.admin("DeploySpace", **quiz, hosts=[name])
            assert await page_at(QUIZ, port, ca) == b"quiz index.html"
            with pytest.raises(InvalidRequest, match="belongs to space quiz"):
                await operator.admin("DeploySpace", **shop, hosts=[QUIZ])
            pageless = [{"path": "room.py", "content": SOURCE.replace('page="static/index.html", ', "").encode()}]
            with pytest.raises(InvalidRequest, match="add the option page="):
                await operator.admin("DeploySpace", space="shop", files=pageless, hosts=["shop.example"])
            with pytest.raises(InvalidSetting):
                await operator.admin("ConfigureSpace", space="quiz", settings={"hosts": "[1]"})

            await operator.admin("AddAuthority", name="staff")
            for space in ("quiz", "shop"):
                await operator.admin("GrantRole", principal="owen@staff", role="ROLE_OWNER", space=space)
            token = (await operator.admin("CreateToken", principal="owen@staff", duration_ms=600_000)).token
            async with connect(address, token=token, ca=ca) as owner:
                await owner.admin("DeploySpace", **quiz, hosts=[QUIZ])
                for name in (QUIZ, "shop.example"):
                    with pytest.raises(PermissionDenied, match="only an operator"):
                        await owner.admin("DeploySpace", **shop, hosts=[name])
                with pytest.raises(PermissionDenied, match="only an operator"):
                    await owner.admin("ConfigureSpace", space="quiz", settings={"hosts": "null"})
                shown = {each.name: each.value for each in (await owner.admin("GetSpaceSettings", space="quiz")).settings}
                assert json.loads(shown["hosts"]) == [QUIZ, f"www.{QUIZ}"]
            assert node.core.metadata.find_space("shop") is None, "a rejected name deploys nothing"

            await operator.admin("ConfigureSpace", space="quiz", settings={"hosts": "null"})
            with pytest.raises(ssl.SSLCertVerificationError):
                await page_at(QUIZ, port, ca)
            await operator.admin("DeploySpace", **shop, hosts=[QUIZ])
            assert await page_at(QUIZ, port, ca) == b"shop index.html"
            await operator.admin("RotateSecrets")
            rotated = load_credentials(tmp_path / "n1").secrets.authority.certificate_pem.decode()
            assert rotated != ca
            assert await page_at(QUIZ, port, rotated) == b"shop index.html"
            await consenting(operator.admin, "DeleteSpace", space="shop")
            assert node.core.metadata.hosts == {}
