"""Tests that a real node confirms a removal only once its archive has it, and that a repetition erases nothing else."""

from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest

from cluster.client import connect
from cluster.errors import Applied, ClusterError, InvalidRequest, Unavailable
from cluster.node.admin.spaces import archived_removals
from cluster.node.core.archiving import uploads
from cluster.node.core.archiving.confirmations import Confirmations
from cluster.node.telemetry.metrics import _archive
from cluster.tools.rpc.consent import consenting
from tests.node.membership.founding import a_cluster, comes, operator_of

pytestmark = pytest.mark.slow
SOURCE = b"from cluster import Document, anyone\n\nclass Note(Document):\n    gate = anyone\n"


@asynccontextmanager
async def archived(tmp_path, monkeypatch, *, is_secure=False):
    """Yield a node with the document note/a. Its upload interval never ends during a test."""
    folder = tmp_path / "archive"
    folder.mkdir()
    monkeypatch.setattr(archived_removals, "ARCHIVE_WAIT_S", 50.0)
    monkeypatch.setattr(uploads, "RETRY_MS", 20.0)

    @contextmanager
    def outage():
        folder.rename(tmp_path / "away")
        with monkeypatch.context() as patched:
            patched.setattr(archived_removals, "ARCHIVE_WAIT_S", 0.1)
            yield
        (tmp_path / "away").rename(folder)

    def client_of(node):
        if is_secure:
            return operator_of(node, call_timeout_ms=60_000)
        return connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000)

    settings = {"placement": "off", "shard_count": 1, "archive": str(folder), "archive_every_ms": 600_000}
    async with a_cluster(tmp_path, init="secure" if is_secure else "on", **settings) as (node, _), client_of(node) as client:

        async def erase(reason="asked", history=False):
            return await client.admin("EraseDocument", document={"space": "note", "key": "a"}, reason=reason, history=history)

        await client.admin("DeploySpace", space="note", files=[{"path": "note.py", "content": SOURCE}])
        await client.create("note", "a")
        await comes(lambda: node.core.archiver.identity.id)
        yield SimpleNamespace(
            node=node, client=client, erase=erase, outage=outage, markers=lambda: [*folder.glob("*/erased/*")]
        )


async def unconfirmed(call):
    with pytest.raises(Unavailable, match="but not yet archived") as raised:
        await call
    assert raised.value.applied is Applied.YES


async def test_a_repetition_waits_for_the_first_erasure_and_only_a_confirmed_one_is_followed_by_another(tmp_path, monkeypatch):
    async with archived(tmp_path, monkeypatch) as site:
        with site.outage():
            await unconfirmed(site.erase())
            await unconfirmed(site.erase())
            await site.client.create("note", "a")
            site.node.core.archiver.confirmations = Confirmations()  # as under a new leader
            await unconfirmed(site.erase())
        await comes(site.markers)

        repeated = await site.erase()
        assert (repeated.position.epoch, repeated.changed_since, len(site.markers())) == (1, True, 1)
        await site.client.read("note", "a")

        second = await site.erase()
        assert (second.position.epoch, second.changed_since, len(site.markers())) == (2, False, 2)
        with pytest.raises(ClusterError):
            await site.client.read("note", "a")


async def test_a_leader_that_cannot_tell_a_repetition_from_a_new_request_erases_no_reused_key(tmp_path, monkeypatch):
    async with archived(tmp_path, monkeypatch) as site:
        await site.erase()
        await site.client.create("note", "a")
        site.node.core.archiver.confirmations = Confirmations()
        with pytest.raises(InvalidRequest, match=r"already erased for this reason at 1\.\d+.*give a different reason"):
            await site.erase()
        await site.client.read("note", "a")
        await site.erase("asked again", history=True)
        assert len(site.markers()) == 2


async def test_the_deletion_of_a_space_waits_for_the_archive(tmp_path, monkeypatch):
    async with archived(tmp_path, monkeypatch) as site:
        with site.outage():
            await unconfirmed(consenting(site.client.admin, "DeleteSpace", space="note"))
            await unconfirmed(site.client.admin("DeleteSpace", space="note"))
            deleted_at = site.node.core.replicas[0].applied
        assert (await site.client.admin("DeleteSpace", space="note")).archive_clear_ms
        assert site.node.core.replicas[0].archive.archived.through >= deleted_at


async def test_a_revocation_waits_for_the_archive_and_a_grant_does_not(tmp_path, monkeypatch):
    async with archived(tmp_path, monkeypatch, is_secure=True) as site:
        admin = site.client.admin
        system = site.node.core.replicas[0]
        role = {"principal": "ann@staff", "role": "ROLE_OPERATOR"}
        public = {"name": "public", "anonymous": True}
        revocations = {
            "RevokeRole": role,
            "RevokeTokens": {"principal": "ann@staff"},
            "AddAuthority": public | {"spaces": ["a"]},
            "RemoveAuthority": {"name": "staff"},
        }
        with site.outage():
            await admin("AddAuthority", name="staff")
            await admin("AddAuthority", **public, spaces=["a", "b"])
            await admin("GrantRole", **role)

        for method, fields in revocations.items():
            with site.outage():
                await unconfirmed(admin(method, **fields))
                revoked_at = system.applied
            await admin(method, **fields)
            assert system.archive.archived.through >= revoked_at

        with site.outage():  # a client would lose its connection along with its token
            await unconfirmed(site.node.gateways.backend.admin("RotateSecrets", {"stolen": True, "reason": ""}, "n1@node"))


async def test_no_date_is_promised_while_deletions_fail(tmp_path, monkeypatch):
    async with archived(tmp_path, monkeypatch) as site:
        for trouble in ("probe_trouble", "retention_trouble"):
            assert (await site.erase()).archive_clear_ms
            with monkeypatch.context() as patched:
                patched.setattr(site.node.core.archiver.deletions, trouble, "403 Forbidden")
                erased = await site.erase()
                assert (erased.archive_clear_ms, erased.archive_clear_unknown) == (0, True)
                assert getattr((await site.client.admin("GetStatus")).archive, trouble) == "403 Forbidden"
                assert _archive(site.node.core)["moot_archive_deletion_failing"]
