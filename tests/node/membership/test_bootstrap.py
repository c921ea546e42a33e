"""Tests for how a node finds its cluster at startup, and keeps its identity after an interrupted start.

The cluster is one real node in this process. Of the nodes that join it, only `bootstrap` runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
import socket
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from cluster.errors import (
    ClockSkewed,
    ConfigurationInvalid,
    IdentityFenced,
    NodeRemoved,
    ReleaseMismatch,
    Unavailable,
    WrongCluster,
)
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.foundation.session.failures import error_of
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership import join_client, start_check
from cluster.node.membership.bootstrap import bootstrap, save_peers
from cluster.node.membership.cluster_file import CLUSTER_FILE, ClusterFile, load_cluster_file
from cluster.node.membership.data_directory import IDENTITY_FILE, STORE, claim, identity_for_joining, load_directory_identity
from cluster.node.membership.join_client import check_answer, introduce_to
from cluster.node.membership.join_server import wall_ms
from cluster.node.membership.new_cluster import cluster_id_of
from cluster.node.node import Node
from cluster.node.transport.introduction import IntroductionResponse, introduce
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MIN, Introduction
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import PORTS, STEADY, a_cluster, boot, comes, configured, known
from tests.seeds import thinned

pytestmark = pytest.mark.slow


async def standing(node: Node, name: str, *wanted: MembershipState) -> None:
    for each in wanted:
        await node.network.system_document.send("node", {"do": "standing", "node": name, "standing": each})
    await comes(lambda: known(node, name).standing is wanted[-1])


async def test_an_empty_directory_without_a_bootstrap_option_explains_what_to_do(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationInvalid, match=r"--join HOST:PEER_PORT.*moot node init"):
        await bootstrap(configured(tmp_path / "d"))
    assert not (tmp_path / "d" / STORE).exists()


async def test_bootstrap_options_are_mutually_exclusive(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationInvalid, match="cannot be combined"):
        await bootstrap(configured(tmp_path / "d", join=("127.0.0.1:9",), init="on"))
    listed = (InitialNode(NodeId("n2"), "127.0.0.1", *PORTS),)
    with pytest.raises(ConfigurationInvalid, match="cannot be combined"):
        await bootstrap(configured(tmp_path / "d", join=("127.0.0.1:9",), initial_nodes=listed, replication_factor=1))


@pytest.mark.usefixtures("no_peers")
async def test_a_list_with_too_many_nodes_leaves_the_directory_empty_for_a_shorter_one(tmp_path: Path) -> None:
    listed = tuple(InitialNode(NodeId(f"n{number}"), f"10.0.0.{number}", *PORTS) for number in range(1, 9))
    with pytest.raises(ConfigurationInvalid, match="at most 7 nodes, not 8"):
        await bootstrap(configured(tmp_path / "d", initial_nodes=listed))
    assert not list((tmp_path / "d").iterdir())
    found = await boot(configured(tmp_path / "d", initial_nodes=listed[:7]))
    assert found.cluster_file.first == listed[:7]


async def test_a_directory_that_knows_its_cluster_needs_nothing_more(tmp_path: Path) -> None:
    first = await boot(configured(tmp_path / "d", init="on"))
    again = await boot(configured(tmp_path / "d"))
    assert again.cluster_file == first.cluster_file
    assert again.identity.boot_generation == first.identity.boot_generation + 1


@pytest.mark.usefixtures("no_peers")
async def test_a_changed_list_is_ignored_unless_it_has_no_known_peer(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def listed(*names: str, port: int) -> tuple[InitialNode, ...]:
        places = [(port + 10 * place, name) for place, name in enumerate(names)]
        return tuple(InitialNode(NodeId(name), "127.0.0.1", at, at + 1, at + 2) for at, name in places)

    before = listed("n1", "n2", "n3", port=7000)
    first = await boot(configured(tmp_path / "d", ports=(7010, 7011, 7012), initial_nodes=before))
    moved = listed("n1", "n2", "n3", port=8000)
    again = await boot(configured(tmp_path / "d", ports=(8010, 8011, 8012), initial_nodes=moved))
    assert again.cluster_file.cluster_id == first.cluster_file.cluster_id

    grown = listed("n1", "n2", "n4", port=7000)
    await boot(configured(tmp_path / "d", ports=(7010, 7011, 7012), initial_nodes=grown))
    assert "initial_nodes = n1,n2,n4 has no effect: the cluster was created by n1, n2, n3" in caplog.text

    other = listed("n5", "n2", "n4", port=7000)
    with pytest.raises(WrongCluster):
        await bootstrap(configured(tmp_path / "d", ports=(7010, 7011, 7012), initial_nodes=other))


@pytest.mark.parametrize(
    ("place", "kind"),
    [(0, socket.SOCK_STREAM), (1, socket.SOCK_STREAM), (2, socket.SOCK_STREAM), (2, socket.SOCK_DGRAM)],
    ids=["client", "peer", "gossip TCP", "gossip UDP"],
)
async def test_a_first_start_on_a_port_in_use_does_not_fix_the_cluster_id(
    tmp_path: Path, place: int, kind: socket.SocketKind
) -> None:
    ports, others = choose_ports(2, 3)

    def listed(ports: tuple[int, ...]) -> NodeConfig:
        nodes = (InitialNode(NodeId("n2"), "127.0.0.1", *ports),)
        return configured(tmp_path / "d", ports=ports, initial_nodes=nodes, replication_factor=1)

    with socket.socket(socket.AF_INET, kind) as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)  # old connections linger
        taken.bind(("127.0.0.1", ports[place]))
        if kind is socket.SOCK_STREAM:
            taken.listen()
        with pytest.raises(OSError, match="ddress already in use"):
            await Node(listed(ports)).start()
    assert not (tmp_path / "d").exists()
    corrected = listed(others)
    assert (await boot(corrected)).cluster_file.cluster_id == cluster_id_of(corrected.initial_nodes)


async def test_a_joining_node_is_registered_and_starts_with_the_metadata_and_no_replica(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        config = configured(tmp_path / "d", join=(address,), labels={"zone": "z9"})
        found = await asyncio.wait_for(bootstrap(config), 20)
        held = [one for one in node_metadata.read_held(found.engine, NodeId("n2"), n1.core.routing.map).values() if one.replica]
        store = node_metadata.own_store(found.engine, lambda size: b"?" * size)
        assert node_metadata.directory(found.engine) == n1.core.metadata.encode()
        assert not node_metadata.is_blank(found.engine)
        found.engine.close()
        assert held == []
        assert found.cluster_file.cluster_id == n1.storage.cluster_id
        assert [each.node_id for each in found.cluster_file.peers] == ["n1", "n2"]
        own = known(n1, "n2")
        assert (own.directory, own.zone, own.peer_port) == (store, "z9", PORTS[1])


async def test_a_crash_after_the_join_request_creates_no_second_node(tmp_path: Path) -> None:
    """The identity is durable before it is shown to anybody."""
    async with a_cluster(tmp_path) as (n1, address):
        config = configured(tmp_path / "d", join=(address,))
        host, port = address.split(":")
        identity = identity_for_joining(tmp_path / "d", NodeId("n2"))
        await introduce_to(host, int(port), config, b"", identity.store)
        epoch = n1.core.metadata.current.members_epoch
        assert load_cluster_file(tmp_path / "d") is None
        await boot(config)
        assert n1.core.metadata.current.members_epoch == epoch
        assert known(n1, "n2").directory == identity.store


async def test_a_join_resumes_without_seeds_after_a_crash_before_the_store_was_created(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (_, address):
        path, identity = tmp_path / "d", identity_for_joining(tmp_path / "d", NodeId("n2"))
        await boot(configured(path, join=(address,)))
        origin = (path / CLUSTER_FILE).read_text()
        for child in (path / STORE).iterdir():
            child.unlink()
        (path / STORE).rmdir()
        claim(path, identity, (await cluster_file_of(path)).cluster_id)
        assert (path / CLUSTER_FILE).read_text() == origin
        again = await boot(configured(path))
        assert again.identity.boot_generation == 1
        later = load_directory_identity(path)
        assert later is not None
        assert later.store == identity.store


async def cluster_file_of(path: Path) -> ClusterFile:
    found = load_cluster_file(path)
    assert found is not None
    return found


async def test_a_joining_node_waits_for_an_unresponsive_cluster_and_reports_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ports = choose_ports(1, 3)[0]
    with caplog.at_level(logging.WARNING):
        waiting = asyncio.ensure_future(bootstrap(configured(tmp_path / "d", join=(f"127.0.0.1:{ports[1]}",))))
        await comes(lambda: "cannot join the cluster yet" in caplog.text)
        node = Node(configured(tmp_path / "n1", "n1", ports, init="on"))
        await node.start()
        try:
            (await asyncio.wait_for(waiting, 30)).engine.close()
            assert known(node, "n2").standing is MembershipState.ACTIVE
        finally:
            await node.stop()


async def test_joining_at_a_gateway_port_fails_and_names_the_right_port(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, _):
        with pytest.raises(Unavailable, match="peer_port"):
            await introduce_to("127.0.0.1", n1.config.client_port, configured(tmp_path / "d"), b"", b"\7" * 16)


async def test_a_wiped_disk_is_rejected_under_its_old_name_and_accepted_under_a_new_one(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        await boot(configured(tmp_path / "old", join=(address,)))
        epoch = n1.core.metadata.current.members_epoch
        with pytest.raises(IdentityFenced, match="moot node decommission n2"):
            await bootstrap(configured(tmp_path / "wiped", join=(address,)))
        assert not list((tmp_path / "wiped").iterdir())
        assert n1.core.metadata.current.members_epoch == epoch
        await boot(configured(tmp_path / "wiped", "n3", (4, 5, 6), join=(address,)))


async def test_a_wiped_initial_node_is_refused_before_it_stores_anything(tmp_path: Path) -> None:
    ports = dict(zip(("n1", "n2"), choose_ports(2, 3), strict=True))
    listed = tuple(InitialNode(NodeId(name), "127.0.0.1", *own) for name, own in ports.items())
    settings: dict[str, Any] = {"initial_nodes": listed, "replication_factor": 1, **STEADY}
    n1, n2 = (Node(configured(tmp_path / name, name, own, **settings)) for name, own in ports.items())
    async with contextlib.AsyncExitStack() as running:
        running.enter_context(patch.object(start_check, "CHECK_S", 20.0))
        for node in (n1, n2):
            await node.start()
            running.push_async_callback(node.stop)
        await comes(lambda: bool(n1.core.metadata.current.nodes) and bool(known(n1, "n2").directory))
        (tmp_path / "wiped" / "lost+found").mkdir(parents=True)
        with pytest.raises(IdentityFenced, match="moot node decommission n2"):
            await boot(configured(tmp_path / "wiped", "n2", ports["n2"], **settings))
        assert [each.name for each in (tmp_path / "wiped").iterdir()] == ["lost+found"]


async def test_a_removed_node_is_notified_when_it_returns(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        await boot(configured(tmp_path / "d", join=(address,)))
        await standing(n1, "n2", MembershipState.DECOMMISSIONING, MembershipState.REMOVED)
        with pytest.raises(NodeRemoved):
            await bootstrap(configured(tmp_path / "d", join=(address,)))
        with pytest.raises(NodeRemoved):
            await bootstrap(configured(tmp_path / "other", join=(address,)))


async def test_a_directory_of_another_cluster_is_refused_and_nothing_changes_on_either_side(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        first = await boot(configured(tmp_path / "d", init="on"))
        epoch = n1.core.metadata.current.members_epoch
        with pytest.raises(WrongCluster):
            await bootstrap(configured(tmp_path / "d", join=(address,)))
        assert n1.core.metadata.current.members_epoch == epoch
        again = await boot(configured(tmp_path / "d"))
        assert again.cluster_file == first.cluster_file
        assert again.identity.boot_generation == 2, "the refused start was no boot"


async def test_join_of_a_directory_that_has_joined_is_ignored(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        await boot(configured(tmp_path / "d", join=(address,)))
        epoch = n1.core.metadata.current.members_epoch
        again = await boot(configured(tmp_path / "d", join=(address,)))
        assert again.identity.boot_generation == 2
        assert n1.core.metadata.current.members_epoch == epoch


async def test_clock_skew_blocks_a_join(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        now_ms = wall_ms()  # both clocks stand still, or the time that a question takes would count too
        monkeypatch.setattr(n1.network.join_server, "_clock_ms", lambda: now_ms)
        monkeypatch.setattr(join_client, "wall_ms", lambda: now_ms + 2_500)
        with pytest.raises(ClockSkewed, match=r"2\.5 s ahead of"):
            await bootstrap(configured(tmp_path / "d", join=(address,)))
        assert registry.find(n1.core.metadata.current.nodes, "n2") is None
        monkeypatch.setattr(join_client, "wall_ms", lambda: now_ms - 1_500)
        await boot(configured(tmp_path / "d", join=(address,)))


async def test_a_release_without_a_common_protocol_is_refused_and_the_numbers_are_named(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        host, port = address.split(":")
        future = Introduction(97, 99, "9.0", "", "n2", "ab" * 16, "127.0.0.1", 1, 2, 3, "", "", wall_ms())
        answer, _ = await introduce(host, int(port), future)
        assert answer.failure is not None
        error = error_of(answer.failure)
        assert isinstance(error, ReleaseMismatch)
        assert "97 to 99" in error.message
        assert registry.find(n1.core.metadata.current.nodes, "n2") is None


@pytest.mark.parametrize(
    "fields",
    thinned(
        [
            {"directory": "xy"},
            {"directory": ""},
            {"node": "N 2"},
            {"peer_port": 0},
            {"host": ""},
        ],
        3,
    ),
)
async def test_an_invalid_introduction_changes_nothing(tmp_path: Path, fields: dict[str, Any]) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        host, port = address.split(":")
        whole = {
            "version_min": 1,
            "version_max": PROTOCOL_VERSION_MIN,
            "release": "1",
            "cluster_id": "",
            "node": "n2",
            "directory": "ab" * 16,
            "host": "127.0.0.1",
            "peer_port": 1,
            "gossip_port": 2,
            "client_port": 3,
            "host_label": "",
            "zone": "",
            "wall_ms": wall_ms(),
        }
        answer, _ = await introduce(host, int(port), Introduction(**{**whole, **fields}))
        assert answer.failure is not None
        assert not answer.failure.retryable
        assert [each.node for each in n1.core.metadata.current.nodes] == ["n1"]


@pytest.mark.parametrize("named", [False, True], ids=["alone", "with --join"])
async def test_a_joined_node_falls_back_to_its_store_if_its_identity_is_unreadable(tmp_path: Path, named: bool) -> None:
    """As a node does with which the cluster began."""
    async with a_cluster(tmp_path) as (n1, address):
        first = await boot(configured(tmp_path / "d", join=(address,)))
        (tmp_path / "d" / IDENTITY_FILE).write_bytes(b"")
        again = await boot(configured(tmp_path / "d", join=(address,) if named else ()))
        assert again.cluster_file == first.cluster_file == load_cluster_file(tmp_path / "d")
        assert again.identity.boot_generation == first.identity.boot_generation + 1
        identity = load_directory_identity(tmp_path / "d")
        assert identity is not None
        assert identity.store == known(n1, "n2").directory


async def test_a_directory_without_its_identity_and_its_store_is_no_member_any_more(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (_, address):
        await boot(configured(tmp_path / "d", join=(address,)))
        (tmp_path / "d" / IDENTITY_FILE).unlink()
        shutil.rmtree(tmp_path / "d" / STORE)
        with pytest.raises(IdentityFenced):
            await bootstrap(configured(tmp_path / "d", join=(address,)))


def test_a_response_without_a_cluster_id_is_invalid() -> None:
    with pytest.raises(Unavailable, match="cannot decode"):
        check_answer(IntroductionResponse("no id", b"", 0, "1"), 1, "127.0.0.1:1", b"")


@pytest.mark.parametrize(("host", "kept"), [("127.0.0.1", "127.0.0.1"), ("0.0.0.0", "10.0.0.1")])
def test_a_directory_has_the_address_of_its_node_before_the_cluster_knows_it(tmp_path: Path, host: str, kept: str) -> None:
    """Otherwise `moot --node-data` would ask whoever listens at the old address now, right after a start elsewhere."""
    n1, n2 = (RegisteredNode(NodeId(name), MembershipState.ACTIVE, b"", "10.0.0.1", 7401, 7402, 7400) for name in ("n1", "n2"))
    save_peers(tmp_path, ClusterFile(b"c", (), 1, 1, ()), (n1, n2), InitialNode(NodeId("n1"), host, 7500, 7501, 7502))
    found = load_cluster_file(tmp_path)
    assert found is not None
    assert [str(each) for each in found.peers] == [f"n1={kept}:7500:7501:7502", "n2=10.0.0.1:7400:7401:7402"]
