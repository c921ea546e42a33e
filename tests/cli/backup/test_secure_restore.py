"""Tests for the restore of a secure cluster on real nodes: the secrets that it keeps, and whom it serves before its release."""

import asyncio
import json
import time
from dataclasses import replace

import pytest

from cluster.errors import InvalidRequest, Unauthenticated, Unavailable, WrongCluster
from cluster.foundation.access import Access, CurrentSecrets, NodeAccess
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.admin.secrets import replace_secrets
from cluster.node.membership.credentials import load_credentials
from cluster.node.membership.join_client import introduce_to
from cluster.node.membership.restored import check_secrets
from cluster.tools.local.examples import example
from tests.cli.terminal import called
from tests.node.membership.founding import a_cluster, client_of, comes, configured, context_of, operator_of

FIRST = Secrets.create()
SECOND = FIRST.successor(1, 0)


@pytest.mark.parametrize(
    ("archived", "given", "outcome"),
    [
        (CurrentSecrets(), FIRST, False),
        (CurrentSecrets(), SECOND, False),
        (CurrentSecrets(0, FIRST.fingerprint), FIRST, True),
        (CurrentSecrets(1, SECOND.fingerprint), SECOND, True),
        (CurrentSecrets(1, SECOND.fingerprint), FIRST, "were replaced"),
        (CurrentSecrets(1, SECOND.fingerprint), replace(FIRST, number=1), "not the secrets"),
        (None, FIRST, "is plain"),
    ],
)
def test_only_secrets_that_may_be_current_are_kept(archived, given, outcome):
    access = Access() if archived is None else Access((NodeAccess("n1", b"key"),), secrets=archived)
    if isinstance(outcome, bool):
        assert check_secrets(given, access) is outcome
    else:
        with pytest.raises(InvalidRequest, match=outcome):
            check_secrets(given, access)


@pytest.mark.parametrize("command", ["backup restore archive n1", "space restore chat --reason r"])
@pytest.mark.parametrize("at", ["2026-01-01 18:30", "2026-01-01"])
def test_a_time_needs_its_zone(command, at, tmp_path):
    refused = called("--address", "127.0.0.1:1", *command.split(), "--at", at, cwd=tmp_path)
    assert (refused.code, "has no time zone" in refused.err, ":00Z'" in refused.err) == (2, True, True)


async def await_archive(node):
    def is_archived():
        return all(each.archive.archived.through >= each.applied for each in node.core.replicas.values())

    await comes(is_archived)


async def read_as(node, principal):
    """Return the failure of one read through the gateway's backend. A client would retry it."""
    events = []
    stream = node.gateways.backend.open(events.extend)
    stream.submit([Operation(1, Kind.READ, "counter", "a", principal)])
    await comes(lambda: bool(events))
    stream.close()
    return events[0].failure


@pytest.mark.slow
async def test_clients_outlast_a_restore_with_the_secrets_but_revocations_hold(tmp_path):
    (archive := tmp_path / "archive").mkdir()
    settings = {"archive": str(archive), "archive_every_ms": 100, "shard_count": 1}

    async def restore(folder, *options):
        words = ("backup", "restore", str(archive), str(tmp_path / folder / "n1"), "--cluster", lost_id.hex(), "--json")
        return await asyncio.to_thread(called, *words, *options, cwd=tmp_path)

    async with a_cluster(tmp_path / "lost", init="secure", **settings) as (node, _), operator_of(node) as operator:
        lost_id = node.storage.cluster_id
        folder = SecretsDirectory(tmp_path / "lost" / "n1")
        first = folder.load()
        (tmp_path / "first.json").write_text(first.encode())
        await operator.admin("AddAuthority", name="staff")
        await operator.admin("GrantRole", principal="owen@staff", role="ROLE_OWNER", space="counter")
        files = [{"path": "counter.py", "content": example("counter").read_bytes()}]
        await operator.admin("DeploySpace", space="counter", files=files)
        await operator.create("counter", "a")
        ann, eve = [
            (await operator.admin("CreateToken", principal=f"{who}@staff", duration_ms=600_000)).token for who in ("ann", "eve")
        ]
        await operator.admin("RevokeTokens", principal="eve@staff")
        await replace_secrets(context_of(node), int(time.time()), {"stolen": False, "reason": ""})
        await comes(lambda: folder.load().number == 1)
        (tmp_path / "second.json").write_text(folder.load().encode())
        await await_archive(node)

    refused = await restore("refused", "--secrets", "first.json")
    assert (refused.code, "were replaced" in refused.out, (tmp_path / "refused").exists()) == (2, True, False)
    assert not json.loads((await restore("renewed")).out)["keeps_secrets"]
    assert SecretsDirectory(tmp_path / "renewed" / "n1").load().number == 2
    assert json.loads((await restore("kept", "--secrets", "second.json")).out)["keeps_secrets"]

    async with a_cluster(tmp_path / "kept", init="off") as (node, _), operator_of(node) as operator:
        await operator.read("counter", "a")
        assert await read_as(node, "owen@staff") is None
        assert (await read_as(node, "ann@staff")).reason == Unavailable.reason
        assert ((await operator.admin("GetStatus")).shards_closed, node.rotation.check()) == (1, False)

        await operator.admin("ReleaseAlarms", per_second=100)
        await comes(node.rotation.check)
        async with client_of(node, ann, first) as device:
            await device.read("counter", "a")
        with pytest.raises(Unauthenticated, match="revoked"):
            async with client_of(node, eve, first) as thief:
                await thief.read("counter", "a")

        shown = load_credentials(tmp_path / "lost" / "n1").for_introduction(lost_id, "n2")
        with pytest.raises(WrongCluster):
            await introduce_to("127.0.0.1", node.config.peer_port, configured(tmp_path), lost_id, bytes(16), shown=shown)
