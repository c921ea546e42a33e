"""Tests for node credentials in a secure cluster: how nodes obtain secrets, and which nodes may join.

The cluster is one real node in this process. Of most nodes that join it, only `bootstrap` runs.
"""

from __future__ import annotations

import asyncio
import itertools
import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from cluster.client import HandshakeFailed, connect
from cluster.errors import (
    ConfigurationInvalid,
    IdentityFenced,
    InvalidRequest,
    InvitationInvalid,
    NodeRemoved,
    StorageDamaged,
    Unauthenticated,
    WrongCluster,
)
from cluster.foundation.access import Access, CurrentSecrets
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.foundation.security.certificates import key_fingerprint
from cluster.foundation.security.invitation import Invitation
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.foundation.security.tls import newcomer_context
from cluster.foundation.security.tokens import TokenSigner
from cluster.gossip.messages import State
from cluster.ids import NodeId
from cluster.node.admin.access import create_invitation
from cluster.node.membership.credentials import load_credentials, newest_credentials, read_invitation
from cluster.node.membership.data_directory import SECRETS
from cluster.node.membership.join_client import JoinCredentials, JoinResponse, introduce_to
from cluster.node.membership.join_server import wall_ms
from cluster.node.membership.start_check import most_agreed
from cluster.node.node import Node
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.tools.local.ports import choose_ports
from cluster.tools.rpc.calls import ClusterAccess, ask_one
from cluster.v1 import admin_pb2, admin_pb2_grpc
from tests.listening import TIMEOUT_S
from tests.node.membership.founding import STEADY, a_cluster, boot, comes, configured, invite, known, no_room, secrets_of

pytestmark = pytest.mark.slow


async def introduce_at(address: str, config: NodeConfig, store: bytes, **more: Any) -> JoinResponse:
    host, port = address.split(":")
    return await introduce_to(host, int(port), config, b"", store, **more)


async def test_an_invited_node_gets_the_secrets_and_is_known_by_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        invitation = await invite(n1)
        ports = choose_ports(1, 3)[0]
        n2 = Node(configured(tmp_path / "d", "n2", ports, join=(address,), invitation=invitation))
        await n2.start()
        try:
            await comes(lambda: n1.node in n2.core.connected and n2.node in n1.core.connected)
            await comes(lambda: all(each.state is State.ALIVE for each in n1.network.members.node_statuses()))
        finally:
            await n2.stop()
        ours, theirs = load_credentials(tmp_path / "n1"), load_credentials(tmp_path / "d")
        assert ours is not None
        assert theirs is not None
        assert ours.secrets.encode() == theirs.secrets.encode()
        access = n1.core.metadata.current.access
        assert {each.node: each.key for each in access.nodes} == {
            "n1": key_fingerprint(ours.key),
            "n2": key_fingerprint(theirs.key),
        }
        (used,) = access.invitations
        assert used.used_by == known(n1, "n2").directory

        await boot(configured(tmp_path / "d", join=(address,)))
        decided: list[str] = []
        send = n1.network.system_document.send
        monkeypatch.setattr(
            n1.network.system_document, "send", lambda channel, body: decided.append(channel) or send(channel, body)
        )
        with pytest.raises(InvitationInvalid):
            await boot(configured(tmp_path / "other", "n3", join=(address,), invitation=invitation))
        assert "join" not in decided, "whoever finds a used invitation cannot fill the log with it"
        tls, secret = newcomer_context(ours.secrets.authority.certificate_pem), Invitation.parse(invitation).secret.hex()
        thief = configured(tmp_path / "thief", "n3")
        for key, starting in itertools.product(("", "ab" * 32), (False, True)):
            with pytest.raises(InvitationInvalid):
                await introduce_at(address, thief, bytes(16), shown=JoinCredentials(tls, key, secret), starting=starting)
        (tmp_path / "d" / SECRETS / "node.pem").unlink()
        with pytest.raises(IdentityFenced, match="different key"):
            await boot(configured(tmp_path / "d"))


async def test_an_invitation_lasts_no_longer_because_a_clock_was_ahead(tmp_path: Path) -> None:
    """The cluster's time stays ahead after the clocks are corrected."""
    async with a_cluster(tmp_path, init="secure", placement="off") as (n1, address):
        cluster_time, minute_ms, began_ms = n1.core.context.cluster_time, 60_000, wall_ms()
        cluster_time.raise_to(began_ms + 365 * 86_400_000, n1.core.now_ms)
        context: Any = SimpleNamespace(
            core=n1.core, security=n1._security.admin, system_document=n1.network.system_document, nodes=list, versions=dict
        )
        made = await create_invitation(context, {"duration_ms": minute_ms})
        assert began_ms <= made["expires_at_ms"] <= wall_ms() + 2 * minute_ms, "its end is shown by the clocks"
        cluster_time.raise_to(cluster_time.read(n1.core.now_ms) + minute_ms + 1, n1.core.now_ms)
        with pytest.raises(InvitationInvalid):
            await boot(configured(tmp_path / "d", "n2", join=(address,), invitation=made["invitation"]))


@pytest.mark.parametrize("name", ["n4.txt", "moot-invitation-n4.txt"])
def test_an_invitation_is_given_as_text_or_as_a_file_of_any_name(tmp_path: Path, name: str) -> None:
    invitation = Invitation.create(bytes(32))
    (tmp_path / name).write_text(f"moot node start --invitation {invitation.text}\n")
    assert read_invitation(str(tmp_path / name)) == read_invitation(invitation.text) == invitation
    for missing in (tmp_path / "none" / name, tmp_path):
        with pytest.raises(ConfigurationInvalid):
            read_invitation(str(missing))


async def test_a_join_that_was_interrupted_may_use_its_invitation_again(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, address):
        config = configured(tmp_path / "d", join=(address,), invitation=await invite(n1))
        await boot(config)
        identity = (tmp_path / "d" / "IDENTITY").read_text().replace('"boot_generation": 1', '"boot_generation": 0')
        key = (tmp_path / "d" / SECRETS / "node.pem").read_bytes()
        (tmp_path / "again" / SECRETS).mkdir(parents=True)
        (tmp_path / "again" / "IDENTITY").write_text(identity)
        (tmp_path / "again" / SECRETS / "node.pem").write_bytes(key)
        await boot(configured(tmp_path / "again", join=(address,), invitation=config.invitation))
        assert [each.node for each in n1.core.metadata.current.nodes] == ["n1", "n2"]


@pytest.mark.extended
async def test_unauthenticated_nodes_and_late_or_foreign_invitations_change_nothing(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, address):
        late, foreign = await invite(n1, 1), Invitation.create(bytes(32)).text
        unknown = Invitation.create(Invitation.parse(late).authority).text
        stolen = await invite(n1, made_with=bytes(32))
        version = n1.core.metadata.current.version
        for given in ("", late, foreign, unknown, stolen):
            with pytest.raises(InvitationInvalid):
                await boot(configured(tmp_path / "d", join=(address,), invitation=given))
        assert n1.core.metadata.current.version == version
        assert load_credentials(tmp_path / "d") is None


@pytest.mark.extended
async def test_all_nodes_of_a_list_get_the_same_secrets_from_a_file_and_one_may_join_later(tmp_path: Path) -> None:
    file = tmp_path / "moot.secrets"
    file.write_bytes(b"\xef\xbb\xbf" + Secrets.create().encode().replace("\n", "\r\n").encode())
    places = dict(zip(("n1", "n2"), choose_ports(2, 3), strict=True))
    listed = tuple(InitialNode(NodeId(name), "127.0.0.1", *ports) for name, ports in places.items())
    settings: dict[str, Any] = {"secrets_file": str(file), "initial_nodes": listed, "replication_factor": 1}
    nodes = [Node(configured(tmp_path / name, name, ports, **settings)) for name, ports in places.items()]
    await asyncio.gather(*(node.start() for node in nodes))
    try:
        await comes(lambda: all(len(node.core.metadata.current.access.nodes) == 2 for node in nodes))
        joins = {"join": (f"127.0.0.1:{places['n2'][1]}",)}
        await boot(configured(tmp_path / "n3", "n3", secrets_file=str(file), **joins))
        assert nodes[1].core.metadata.current.access.node("n3") is not None
        with pytest.raises(InvitationInvalid):
            await boot(configured(tmp_path / "n4", "n4", **joins))
    finally:
        await asyncio.gather(*(node.stop() for node in nodes))


async def test_a_directory_of_another_secure_cluster_is_refused_where_it_is_told_to_join(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, address):
        await boot(configured(tmp_path / "d", init="secure"))
        with pytest.raises(WrongCluster, match="not issued by this cluster"):
            await boot(configured(tmp_path / "d", join=(address,), invitation=await invite(n1)))
        own = load_credentials(tmp_path / "d")
        assert own is not None
        SecretsDirectory(tmp_path / "d").store(own.secrets.successor(1, 0))
        await boot(configured(tmp_path / "d", join=(address,)))  # the other node may only have missed the new secrets


async def test_a_node_that_was_refused_for_old_secrets_joins_with_new_ones_or_an_invitation(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, address):
        own, file = secrets_of(n1), tmp_path / "moot.secrets"
        file.write_text(own.text)
        made = own.make_next(CurrentSecrets(), int(time.time()), stolen=False)
        wanted = {"number": made.number, "fingerprint": made.fingerprint, "made_by": made.made_by}
        await n1.network.system_document.send("access", {"do": "replace_secrets", **wanted})
        await comes(lambda: own.number == 1)
        n2, n3 = ({"join": (address,), "secrets_file": str(file)} for _ in range(2))
        for name, settings in (("n2", n2), ("n3", n3)):
            with pytest.raises(InvitationInvalid, match="secrets were rotated before"):
                await boot(configured(tmp_path / name, name, **settings))
        await boot(configured(tmp_path / "n3", "n3", invitation=await invite(n1), **n3))
        file.write_text(own.text)
        await boot(configured(tmp_path / "n2", "n2", **n2))
        for name in ("n2", "n3"):
            found = load_credentials(tmp_path / name)
            assert found is not None
            assert found.secrets.encode() == own.text


async def test_a_node_with_the_cluster_secrets_joins_despite_an_invalid_invitation(
    tmp_path: Path,
) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, address):
        file = tmp_path / "moot.secrets"
        file.write_text(secrets_of(n1).text)
        for name, invitation in (("n2", await invite(n1, 1)), ("n3", str(tmp_path / "deleted"))):
            await boot(configured(tmp_path / name, name, join=(address,), secrets_file=str(file), invitation=invitation))
            assert n1.core.metadata.current.access.node(name) is not None


class Three:
    """The nodes of a secure cluster. old: the secrets with which it began."""

    def __init__(self, folder: Path) -> None:
        self.old = Secrets.create()
        self.places = dict(zip(("n1", "n2", "n3"), choose_ports(3, 3), strict=True))
        self.running: list[Node] = []
        self._folder = folder
        (folder / "moot.secrets").write_text(self.old.encode())
        listed = tuple(InitialNode(NodeId(name), "127.0.0.1", *ports) for name, ports in self.places.items())
        self._settings: dict[str, Any] = {"secrets_file": str(folder / "moot.secrets"), "initial_nodes": listed, **STEADY}

    async def start(self, name: str) -> Node:
        node = Node(configured(self._folder / name, name, self.places[name], **self._settings))
        await node.start()
        self.running.append(node)
        return node

    async def stop(self, node: Node) -> None:
        self.running.remove(node)
        await node.stop()

    def way(self, name: str) -> ClusterAccess:
        """To one of them, as a client that knows only the old secrets."""
        cluster_id = self.running[0].storage.cluster_id.hex()
        token = TokenSigner(self.old.token_key, cluster_id).create("n1@node", 600, int(time.time()))
        proof = {"token": token, "ca": self.old.authority.certificate_pem.decode()}
        return ClusterAccess([f"127.0.0.1:{self.places[name][0]}"], lambda who: proof)


@pytest.fixture(name="three")
async def three_nodes(tmp_path: Path) -> AsyncIterator[Three]:
    three = Three(tmp_path)
    await asyncio.gather(*map(three.start, three.places))
    three.running.sort(key=lambda node: node.node)
    try:
        await comes(lambda: all(len(node.core.metadata.current.access.nodes) == 3 for node in three.running))
        yield three
    finally:
        await asyncio.gather(*(node.stop() for node in three.running))


async def test_secrets_are_rotated_online_without_stranding_a_node(tmp_path: Path, three: Three) -> None:
    n1, n2, n3 = three.running
    await three.stop(n3)
    answer = await ask_one(three.way("n2").routes[0], "RotateSecrets", timeout_s=20, reason="a year has passed")
    assert (answer.number, list(answer.nodes_lacking)) == (1, ["n3"])
    assert 29 < (answer.clients_until_ms / 1000 - time.time()) / 86_400 <= 30
    for name in ("n1", "n2"):
        status = (await ask_one(three.way(name).routes[0], "GetStatus", timeout_s=20)).secrets
        assert (status.number, status.wanted, status.made_by) == (1, 1, "n2"), "and old files still do"
    late = configured(
        tmp_path / "n4", "n4", secrets_file=str(tmp_path / "moot.secrets"), join=(f"127.0.0.1:{n1.config.peer_port}",)
    )
    with pytest.raises(InvitationInvalid, match="secrets were rotated before"):
        await boot(late)
    again = await three.start("n3")
    assert secrets_of(again).number == 1, "before it gossips"
    await comes(lambda: again.core.connected == {"n1", "n2"} and again.node in n1.core.connected & n2.core.connected)
    await comes(lambda: all(each.state is State.ALIVE for each in again.network.members.node_statuses()))
    assert len({secrets_of(node).text for node in three.running}) == 1


async def test_a_stolen_node_is_fenced_with_all_its_credentials(tmp_path: Path, three: Three) -> None:
    n1, n2, n3 = three.running
    invitation, thief = await invite(n1), tmp_path / "thief"
    shutil.copytree(tmp_path / "n3" / SECRETS, thief / SECRETS)
    credentials, before = load_credentials(thief), n2.core.metadata.current
    assert credentials is not None
    with pytest.raises(InvalidRequest, match="itself"):
        await ask_one(three.way("n3").routes[0], "DistrustNode", timeout_s=20, node_id="n3")
    async with connect(*three.way("n2").addresses, **three.way("n2").proof("")):
        assert secrets_of(n2).identity.streams
        answer = await ask_one(three.way("n1").routes[0], "DistrustNode", timeout_s=20, node_id="n3", reason="a laptop")
        assert (answer.changed, list(answer.nodes_lacking)) == (True, [])
        assert "distrusted n3, and replaced the secrets" in [each.what for each in answer.recent]
        await comes(lambda: not secrets_of(n2).identity.streams)
    with pytest.raises(NodeRemoved, match="trusted"):
        await n3.wait()
    await comes(lambda: not {"n3"} & (n1.core.connected | n2.core.connected))

    old_token = three.way("n1").proof("") | {"ca": secrets_of(n1).admin.client_authority}
    with pytest.raises(Unauthenticated):
        await ask_one(ClusterAccess(three.way("n1").addresses, lambda who: old_token).routes[0], "GetStatus", timeout_s=20)
    with pytest.raises(HandshakeFailed):
        await ask_one(three.way("n1").routes[0], "GetStatus", timeout_s=20)

    peer, store = f"127.0.0.1:{n1.config.peer_port}", known(n1, "n3").directory
    shown = credentials.for_introduction(n1.storage.cluster_id, "n3")
    for starting in (False, True):
        with pytest.raises(NodeRemoved, match="compromised"):
            await introduce_at(peer, configured(thief, "n3"), store, shown=shown, starting=starting)
    with pytest.raises(InvitationInvalid, match="secrets were rotated before"):
        await introduce_at(
            peer, configured(thief, "n9"), bytes(16), shown=credentials.for_introduction(n1.storage.cluster_id, "n9")
        )
    with pytest.raises(InvitationInvalid):
        await boot(configured(tmp_path / "n9", "n9", join=(peer,), invitation=invitation))
    assert [each.node for each in n1.core.metadata.current.nodes] == ["n1", "n2", "n3"]

    # As after a crash between keeping the new secrets and the decision about them. No decisions are newer than this version.
    n2.core.metadata.current = replace(before, version=1 << 40)
    peer = f"127.0.0.1:{n2.config.peer_port}"
    answer = await introduce_at(peer, configured(thief, "n3"), store, shown=shown, starting=True)
    assert (answer.metadata.access.distrusted, answer.secrets) == (frozenset(), "")


async def test_a_stolen_node_is_dead_as_soon_as_that_is_committed(three: Three) -> None:
    """It helps no majority when the next one is distrusted or removed, although gossip has heard it just now."""
    n1 = three.running[0]

    def alive() -> list[str]:
        return [each.node for each in n1.network.members.node_statuses() if each.state is State.ALIVE]

    await comes(lambda: alive() == ["n1", "n2", "n3"])
    before = n1.core.metadata.current
    nodes = tuple(replace(each, distrusted=each.node == "n3") for each in before.access.nodes)
    n1.core.metadata.current = replace(before, access=replace(before.access, nodes=nodes))
    assert alive() == ["n1", "n2"]
    n1.core.metadata.current = before


async def test_secrets_that_no_node_has_are_replaced(tmp_path: Path) -> None:
    """The node that made them is gone. Until then the stolen ones count, and clients do not go on with them."""
    async with a_cluster(tmp_path, init="secure") as (node, _):
        lost = {"number": 1, "fingerprint": "ab" * 8, "made_by": "n9", "stolen": True}
        await node.network.system_document.send("access", {"do": "replace_secrets", **lost})
        secrets = secrets_of(node)
        token = secrets.admin.signer.create("n1@node", 600, int(time.time()))
        proof = {"token": token, "ca": secrets.admin.client_authority}
        (place,) = ClusterAccess([f"127.0.0.1:{node.config.client_port}"], lambda who: proof).routes
        told = (await ask_one(place, "GetStatus", timeout_s=20)).secrets
        assert (told.number, told.wanted, told.made_by, told.stolen) == (0, 1, "n9", True)
        answer = await ask_one(place, "RotateSecrets", timeout_s=20)
        assert (answer.number, answer.clients_until_ms) == (2, 0)


async def test_a_node_that_generates_secrets_concurrently_uses_the_committed_ones(tmp_path: Path) -> None:
    """Two operators replace them in the same moment."""
    async with a_cluster(tmp_path, init="secure") as (node, _):
        own = secrets_of(node)
        first, _second = (own.make_next(CurrentSecrets(), 0, stolen=True) for _ in range(2))
        own.take_own(first)
        assert (own.number, Secrets.decode(own.text, "").fingerprint) == (1, first.fingerprint)


async def replace_at_full_disk(node: Node, monkeypatch: pytest.MonkeyPatch, writing: str, *, stolen: bool) -> None:
    """Have new secrets decided that the node has made while it had room."""
    made = secrets_of(node).make_next(CurrentSecrets(), int(time.time()), stolen=stolen)
    monkeypatch.setattr(writing, no_room)
    wanted = {"number": made.number, "fingerprint": made.fingerprint, "made_by": made.made_by, "stolen": stolen}
    await node.network.system_document.send("access", {"do": "replace_secrets", **wanted})


@pytest.mark.parametrize("writing", ["cluster.foundation.security.secrets.replace_file", "tempfile.NamedTemporaryFile"])
async def test_a_node_with_a_full_disk_adopts_new_secrets_once_space_is_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, writing: str
) -> None:
    async with a_cluster(tmp_path, init="secure") as (node, _):
        own, ended = secrets_of(node), node._ended
        assert ended is not None
        await replace_at_full_disk(node, monkeypatch, writing, stolen=False)
        await comes(lambda: "No space left" in caplog.text)
        assert (ended.done(), own.number) == (False, 0)
        monkeypatch.undo()
        await comes(lambda: own.number == 1)
        assert SecretsDirectory(tmp_path / "n1").load().encode() == own.text  # type: ignore[union-attr]
        assert own.proof.authority_pem == own.admin.client_authority


async def test_a_node_whose_disk_is_full_does_not_continue_with_stolen_secrets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with a_cluster(tmp_path, init="secure") as (node, _):
        await replace_at_full_disk(node, monkeypatch, "cluster.foundation.security.secrets.replace_file", stolen=True)
        with pytest.raises(OSError, match="No space left"):
            await asyncio.wait_for(node.wait(), TIMEOUT_S)


def test_a_node_that_was_away_takes_the_newer_secrets_of_its_file(tmp_path: Path) -> None:
    """So it never has to believe somebody who may have stolen its own."""
    own, data, file = Secrets.create(), tmp_path / "n2", tmp_path / "moot.secrets"
    config = configured(data, "n2", secrets_file=str(file))
    SecretsDirectory(data).store(own)
    planned = own.successor(1, 1_000)
    newest = planned.successor(2, 2_000, stolen=True)
    others = Secrets.create().successor(1, 1_000).successor(2, 2_000)
    for given, taken in ((others, own), (own, own), (newest, newest), (planned, newest)):
        file.write_text(given.encode())
        found = newest_credentials(config, data)
        assert found is not None
        assert found.secrets.encode() == taken.encode()
        stored = load_credentials(data)
        assert stored is not None
        assert stored.secrets.encode() == taken.encode()
    file.unlink()
    assert newest_credentials(config, data) is not None, "whoever has secrets needs no file"


def test_the_majority_of_nodes_decides_which_secrets_are_current() -> None:
    def answer(number: int, fingerprint: str, *, gives: bool = True) -> JoinResponse:
        access = Access(secrets=CurrentSecrets(number, fingerprint, "n1", number))
        return JoinResponse(b"", ClusterMetadata(access=access), b"", fingerprint if gives else "")

    ours, thief, nothing_new = answer(1, "ours"), answer(9, "false"), answer(0, "", gives=False)
    assert most_agreed([thief, ours, ours]) == (ours, 2)
    assert most_agreed([nothing_new, answer(1, "ours", gives=False), ours]) == (ours, 2)
    assert most_agreed([nothing_new, ours])[0] is ours


async def test_clients_of_a_secure_cluster_need_tls_and_a_token(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (n1, _):
        found = load_credentials(tmp_path / "n1")
        assert found is not None
        trusted = grpc.ssl_channel_credentials(found.secrets.authority.certificate_pem)
        token = TokenSigner(found.secrets.token_key, n1.storage.cluster_id.hex()).create("n1@node", 60, int(time.time()))
        async with grpc.aio.secure_channel(f"127.0.0.1:{n1.config.client_port}", trusted) as channel:
            ask = admin_pb2_grpc.AdminServiceStub(channel).GetStatus
            status = await ask(admin_pb2.GetStatusRequest(), metadata=(("authorization", f"Bearer {token}"),))
            assert status.node_id == "n1"
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await ask(admin_pb2.GetStatusRequest(), metadata=(("moot-principal", "alice@acme"),))
            assert refused.value.code() is grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.parametrize("missing", [SECRETS, f"{SECRETS}/cluster.json"])
async def test_a_node_of_a_secure_cluster_does_not_start_without_its_secrets(tmp_path: Path, missing: str) -> None:
    """As after a restored backup that lacks them. A plain node would ask nobody for a token."""
    async with a_cluster(tmp_path, init="secure"):
        pass
    (tmp_path / "moot.secrets").write_bytes((tmp_path / "n1" / SECRETS / "cluster.json").read_bytes())
    (tmp_path / "n1" / missing).rename(tmp_path / "away")
    for settings in ({}, {"init": "secure"}, {"advertise": "n1.example"}, {"secrets_file": str(tmp_path / "moot.secrets")}):
        with pytest.raises(StorageDamaged, match="secrets are missing"):
            await boot(configured(tmp_path / "n1", "n1", **settings))
    (tmp_path / "away").rename(tmp_path / "n1" / missing)
    assert (await boot(configured(tmp_path / "n1", "n1"))).credentials is not None


@pytest.mark.parametrize(
    ("settings", "secure"),
    [
        ({"init": "on"}, False),
        ({"init": "secure"}, True),
        ({"init": "on", "host": "0.0.0.0"}, True),
        ({"init": "on", "advertise": "10.0.0.1"}, True),
        ({"init": "on", "host": "0.0.0.0", "insecure": "on"}, False),
    ],
)
async def test_a_new_cluster_that_other_machines_reach_is_secure(
    tmp_path: Path, settings: dict[str, Any], secure: bool
) -> None:
    first = await boot(configured(tmp_path / "d", **settings))
    assert (first.credentials is not None) is secure
    again = await boot(configured(tmp_path / "d"))
    assert (again.credentials is not None) is secure


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"init": "on", "secrets_file": "missing"}, "secrets_file"),
        ({"join": ("127.0.0.1:9",), "invitation": "missing"}, "invitation"),
        ({"join": ("127.0.0.1:9",), "invitation": "moot-invitation-abc"}, "invitation"),
    ],
)
async def test_secrets_that_cannot_be_read_are_named_and_no_cluster_begins(
    tmp_path: Path, settings: dict[str, Any], field: str
) -> None:
    with pytest.raises(ConfigurationInvalid) as refused:
        await boot(configured(tmp_path / "d", **settings))
    assert refused.value.details["field"] == field
    assert SecretsDirectory(tmp_path / "d").load() is None
    assert "abc" not in str(refused.value)
