"""Tests for `moot context`, and for the options with which commands locate a secure cluster and authenticate."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import stat
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.cli.target_cluster import resolve_cluster
from cluster.cli.target_options import Target
from cluster.client.context_file import Context
from cluster.client.contexts import Contexts
from cluster.foundation.command_errors import Exit
from cluster.foundation.config import InitialNode
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.ids import NodeId
from cluster.node.membership.cluster_file import ClusterFile, store_cluster_file
from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.printed_rows import rows_in
from tests.cli.scripted import ScriptedNode, scripted
from tests.cli.terminal import Finished, called
from tests.client.secure_gateway import CLUSTER, SecureGateway, secure_gateway

OLGA = "olga@staff"


async def typed(folder: Path, *arguments: str, **variables: str) -> Finished:
    return await asyncio.to_thread(called, *arguments, cwd=folder, **variables)


@asynccontextmanager
async def cluster(secrets: Secrets | None = None) -> AsyncIterator[SecureGateway]:
    """A secure cluster of one node, which tells who asked."""
    node = ScriptedNode("n1")
    async with secure_gateway(backend=node, secrets=secrets) as gateway:
        listed = {"node_id": "n1", "gateway_address": gateway.address, "state": "NODE_STATE_ALIVE"}
        node.answers["GetStatus"] = [{"node_id": "n1", "nodes_alive": 1, "nodes_total": 1, "healthy": True}]
        node.answers["ListNodes"] = [{"nodes": [listed]}]
        node.answers["ListHalted"] = [{}]
        node.answers["ExplainPlacement"] = [{"node_id": "n1", "automatic": True, "nodes": [{"node_id": "n1"}]}]
        yield gateway


def context_file(gateway: SecureGateway, folder: Path, principal: str = OLGA, ttl_s: int = 600) -> Path:
    path = folder / "olga.toml"
    Context((gateway.address,), gateway.ca, gateway.token(principal, ttl_s)).save(path)
    return path


async def test_a_context_is_saved_used_listed_and_removed(tmp_path: Path) -> None:
    async with cluster() as gateway:
        file = context_file(gateway, tmp_path)
        added = await typed(tmp_path, "context", "add", "prod", "--from", str(file))
        assert (added.code, "no longer needed" in added.out) == (Exit.DONE, True)
        (saved,) = (tmp_path / ".config" / "moot" / "contexts").iterdir()
        assert (stat.S_IMODE(saved.stat().st_mode), stat.S_IMODE(saved.parent.stat().st_mode)) == (0o600, 0o700)
        assert (await typed(tmp_path, "nodes")).code == Exit.UNREACHABLE
        assert (await typed(tmp_path, "context", "use", "prod")).code == Exit.DONE
        assert (await typed(tmp_path, "nodes", "--json")).json["nodes"][0]["node_id"] == "n1"
        shown = await typed(tmp_path, "context", "list", "--json")
        (row,) = shown.json["contexts"]
        assert (row["name"], row["used"], row["principal"], row["expired"]) == ("prod", True, OLGA, False)
        assert gateway.token(OLGA)[:40] not in shown.out
        assert (await typed(tmp_path, "context", "remove", "prod")).code == Exit.DONE
        assert (await typed(tmp_path, "context", "list", "--json")).json == {"contexts": []}
        assert (await typed(tmp_path, "nodes")).code == Exit.UNREACHABLE


@pytest.mark.slow
async def test_every_way_to_name_a_secure_cluster_works(tmp_path: Path) -> None:
    async with cluster() as gateway, scripted("other") as (other,):
        file = str(context_file(gateway, tmp_path))
        await typed(tmp_path, "context", "add", "prod", "--from", file)
        (tmp_path / "ca.pem").write_text(gateway.ca)
        printing = shlex.join([sys.executable, "-c", f"print({gateway.token(OLGA)!r})"])
        by_hand = ("--address", gateway.address, "--ca", "ca.pem", "--token-command", printing)
        for arguments, variables in (
            (("nodes", "--context", "prod"), {}),
            (("nodes", "--context", file), {}),
            (("--context", "prod", "nodes"), {}),
            (("nodes",), {"MOOT_CONTEXT": "prod"}),
            (("nodes", "--context", "prod"), {"MOOT_ADDRESS": other.address}),
            (("nodes", "--context", "prod", "--address", gateway.address), {}),
            (("nodes", *by_hand), {}),
            ((*by_hand, "nodes"), {"MOOT_ADDRESS": other.address}),
        ):
            told = await typed(tmp_path, *arguments, "--json", **variables)
            assert told.code == Exit.DONE, (arguments, told.out)
            assert [each["node_id"] for each in told.json["nodes"]] == ["n1"], arguments
        other.answers["ListHalted"] = [{}]
        assert (await typed(tmp_path, "nodes", "--json", "--address", other.address)).json["nodes"][0]["node_id"] == "other"


def test_a_local_cluster_in_the_working_directory_overrides_the_current_context(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who tries something at home must not reach production, because of a command of last week."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / ".config"))
    monkeypatch.delenv("MOOT_CONTEXT", raising=False)
    monkeypatch.chdir(tmp_path)
    saved = Contexts.of_user(os.environ)
    saved.save("prod", Context(("prod.example:7400",), principal="ann@acme"))
    saved.save("test", Context(("test.example:7400",), principal="ann@acme"))
    saved.use("prod")

    def found() -> str:
        return resolve_cluster(Target()).addresses[0].partition(":")[0]

    assert found() == "prod.example"
    LocalCluster.create(tmp_path / ".moot", 1)
    assert found() == "127.0.0.1"
    monkeypatch.setenv("MOOT_CONTEXT", "test")
    assert found() == "test.example"


@pytest.mark.slow
async def test_a_rejection_is_not_reported_as_unreachable(tmp_path: Path) -> None:
    async with cluster() as gateway:
        expired = context_file(gateway, tmp_path, ttl_s=-60)
        for arguments, reason, told in (
            (("--address", gateway.address), "UNAUTHENTICATED", "TLS"),
            (("--context", str(expired)), "UNAUTHENTICATED", "expired"),
        ):
            shown = await typed(tmp_path, "status", *arguments, "--json")
            assert (shown.code, shown.json["state"], shown.json["reason"]) == (Exit.REFUSED, "refused", reason)
            text = await typed(tmp_path, "status", *arguments)
            assert (text.code, text.out, told in text.err) == (Exit.REFUSED, "", True), text
        guest = context_file(gateway, tmp_path, "gast@staff")
        assert (await typed(tmp_path, "status", "--context", str(guest), "--json")).json["reason"] == "PERMISSION_DENIED"


async def test_read_access_to_a_nodes_secrets_authenticates_as_that_node(tmp_path: Path) -> None:
    secrets, data = Secrets.create(), tmp_path / "data"
    async with cluster(secrets) as gateway:
        SecretsDirectory(data).store(secrets)
        host, port = gateway.address.split(":")
        peers = (InitialNode(NodeId("n1"), host, int(port), 1, 1),)
        store_cluster_file(data, ClusterFile(bytes.fromhex(CLUSTER), peers, 1, 1, peers))
        identity = {"cluster_id": CLUSTER, "node_id": "n1", "store": "00", "boot_generation": 1}
        (data / "IDENTITY").write_text(json.dumps(identity))
        for arguments in (("--node-data", str(data), "nodes"), ("nodes", "--node-data", str(data))):
            told = await typed(tmp_path, *arguments, "--json")
            assert told.json["nodes"][0]["node_id"] == "n1"
        refused = await typed(tmp_path, "nodes", "--node-data", str(tmp_path), "--json")
        assert (refused.code, refused.json["error"]["reason"]) == (Exit.USAGE, "USAGE")


async def test_the_token_determines_the_principal(tmp_path: Path) -> None:
    async with cluster() as gateway:
        file = str(context_file(gateway, tmp_path))
        refused = await typed(tmp_path, "doc", "list", "text", "--context", file, "--as", "bob@acme", "--json")
        assert (refused.code, "token determines" in refused.json["error"]["message"]) == (Exit.USAGE, True)


@pytest.mark.parametrize(
    ("in_file", "options", "saved"),
    [
        ({"principal": OLGA}, (), (OLGA, "")),
        ({"principal": OLGA}, ("--as", "ann@acme"), ("ann@acme", "")),
        ({"principal": OLGA}, ("--token-command", "login"), ("", "")),
        ({"token": "old"}, ("--token-command", "login"), ("", "")),
    ],
)
def test_an_option_replaces_the_identity_in_a_context_file(tmp_path, in_file, options, saved):
    Context(("127.0.0.1:1",), **in_file).save(tmp_path / "a.toml")
    assert called("context", "add", "prod", "--from", "a.toml", *options, cwd=tmp_path).code == Exit.DONE
    context = Contexts(tmp_path / ".config" / "moot").load("prod")
    assert (context.principal, context.token) == saved


async def test_only_a_renewed_token_replaces_a_context_without_force(tmp_path: Path) -> None:
    saved = Contexts(tmp_path / ".config" / "moot")
    add = ("context", "add", "prod", "--from", "olga.toml")
    async with cluster() as gateway:
        for ttl_s in (600, 1200):
            renewed = Context.load(context_file(gateway, tmp_path, ttl_s=ttl_s))
            assert (await typed(tmp_path, *add)).code == Exit.DONE
            assert saved.load("prod") == renewed

        assert (await typed(tmp_path, *add, "--address", "127.0.0.1:1")).code == Exit.USAGE
        other = Context.load(context_file(gateway, tmp_path, "ann@staff"))
        refused = await typed(tmp_path, *add)
        assert (refused.code, "--force" in refused.err, saved.load("prod")) == (Exit.USAGE, True, renewed)

        assert (await typed(tmp_path, *add, "--force")).code == Exit.DONE
        assert saved.load("prod") == other


def test_an_unreadable_context_is_listed_beside_the_others(tmp_path):
    saved = Contexts(tmp_path / ".config" / "moot")
    for name in ("bad", "good"):
        saved.save(name, Context(("127.0.0.1:1",), principal=OLGA))
    next(tmp_path.rglob("bad*")).write_text("[")
    _, bad, *_, good = rows_in(called("context", "list", cwd=tmp_path).out)
    assert (bad.startswith("bad | cannot be read | "), good) == (True, f"good | {OLGA} | 127.0.0.1:1")
