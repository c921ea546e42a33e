"""Tests that secret rotation takes effect and locks out no node despite a crash, a recovery or an offline node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.foundation.access import CurrentSecrets
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.node.admin import secrets as admin
from cluster.node.core import node_metadata
from cluster.node.core.deploy.metadata import read_metadata
from cluster.node.membership import bootstrap
from cluster.node.membership.credentials import newest_credentials
from cluster.node.node import Node
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import a_cluster, boot, comes, configured, context_of, invite, no_room, rotate, secrets_of

pytestmark = pytest.mark.slow


async def test_the_rotation_is_durable_before_the_new_secrets_are(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, after a power cut between the two, the node would accept only secrets that no peer has."""
    async with a_cluster(tmp_path, init="secure") as (node, _):
        own, engine, now = secrets_of(node), node.storage.engine, node.core.metadata.current
        sync, store, steps = type(engine).sync, SecretsDirectory.store, list[str]()

        def noted_sync(self: Any) -> None:
            steps.append(f"decision {read_metadata(node_metadata.directory(engine) or b'').access.secrets.number}")
            sync(self)

        def noted_store(self: SecretsDirectory, secrets: Secrets) -> None:
            steps.append(f"secrets {secrets.number}")
            store(self, secrets)

        monkeypatch.setattr(type(engine), "sync", noted_sync)
        monkeypatch.setattr(SecretsDirectory, "store", noted_store)
        made = own.make_next(CurrentSecrets(), 0, stolen=True)
        node.core.metadata_sync.take(replace(now, version=now.version + 1, access=replace(now.access, secrets=made)))
        own.take_own(made)
        assert steps[-2:] == ["decision 1", "secrets 1"]


async def test_a_node_that_knows_of_a_theft_only_from_its_secrets_accepts_peers_with_later_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No peer answers while the node starts."""
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        config = configured(tmp_path / "n2", "n2", choose_ports(1, 3)[0], join=(address,), invitation=await invite(n1))
        await boot(config)
        await rotate(n1, stolen=True)
        SecretsDirectory(tmp_path / "n2").store(Secrets.decode(secrets_of(n1).text, ""))  # as from its `secrets_file`
        await rotate(n1, stolen=False)

        async def unanswered(*_: object, **__: object) -> None:
            raise Unavailable("the network is not there yet")

        monkeypatch.setattr(bootstrap, "introduce_to", unanswered)
        n2 = Node(config)
        await n2.start()
        try:
            await n2._introduce_to("127.0.0.1", n1.config.peer_port)
            await comes(lambda: secrets_of(n2).number == 2)
        finally:
            await n2.stop()


async def test_a_node_that_knows_of_a_theft_only_from_its_secrets_queries_no_peer_with_stolen_ones(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        config = configured(tmp_path / "n2", "n2", choose_ports(1, 3)[0], join=(address,), invitation=await invite(n1))
        await boot(config)
        SecretsDirectory(tmp_path / "n2").store(Secrets.decode(secrets_of(n1).text, "").successor(1, 0, stolen=True))
        n2 = Node(config)
        await n2.start()
        try:
            with pytest.raises(Unavailable):
                await n2._introduce_to("127.0.0.1", n1.config.peer_port)
        finally:
            await n2.stop()


def test_a_node_whose_secrets_no_peer_received_adopts_the_newer_ones_from_its_file(tmp_path: Path) -> None:
    """The node stops after generating its secrets, so the others derive theirs from the previous ones."""
    first, data, file = Secrets.create(), tmp_path / "n2", tmp_path / "moot.secrets"
    SecretsDirectory(data).store(first.successor(1, 1_000))
    file.write_text(first.successor(2, 2_000, stolen=True).encode())
    found = newest_credentials(configured(data, "n2", secrets_file=str(file)), data)
    assert found is not None
    assert found.secrets.number == 2


async def test_distrusting_a_node_again_replaces_secrets_that_no_node_received(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admin, "NEWEST_S", 0.0)
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        await boot(configured(tmp_path / "n2", "n2", join=(address,), invitation=await invite(n1)))
        lost = {"number": 1, "fingerprint": "ab" * 8, "made_by": "n9", "stolen": True, "distrusted": "n2"}
        await n1.network.system_document.decide("access", {"do": "replace_secrets", **lost})
        for changed in (True, False):
            answer = await admin.distrust_node(context_of(n1), {"node_id": "n2", "reason": "a laptop"})
            assert (secrets_of(n1).number, answer["changed"], answer["nodes_lacking"]) == (2, changed, [])


async def test_secrets_are_replaced_after_a_recovery_has_lost_the_decision_about_the_present_ones(tmp_path: Path) -> None:
    """No node would adopt new secrets that had the number of the present ones."""
    async with a_cluster(tmp_path, init="secure") as (node, _):
        own = secrets_of(node)
        own.take_own(own.make_next(CurrentSecrets(), 0, stolen=False))  # as if the survivor's log ended before the decision
        stolen = own.text
        number = await rotate(node, stolen=True)
        assert own.text != stolen
        assert node.core.metadata.current.access.secrets.safe_from == number == own.number


@pytest.mark.parametrize("stolen", [False, True])
async def test_a_node_that_comes_back_with_a_full_disk_starts_with_its_old_secrets_unless_they_were_stolen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, stolen: bool
) -> None:
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        config = configured(tmp_path / "n2", "n2", join=(address,), invitation=await invite(n1))
        await boot(config)
        await rotate(n1, stolen=stolen)
        monkeypatch.setattr("cluster.foundation.security.secrets.replace_file", no_room)
        if stolen:
            with pytest.raises(OSError, match="No space left"):
                await boot(config)
        else:
            await boot(config)
