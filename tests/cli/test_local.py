"""Tests for the on-disk state of local clusters: ports and files persist, and signals reach only the cluster's processes."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from cluster.errors import ConfigurationInvalid, InvalidRequest
from cluster.foundation import config
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX
from cluster.tools.local import ports
from cluster.tools.local.local_cluster import NODES_MAX, AddressTaken, ClusterExists, LocalCluster, NoCluster


def test_nodes_get_different_ports_and_legal_configurations(tmp_path: Path) -> None:
    local = LocalCluster.create(tmp_path / "a", 5)
    ports = [port for node in local.nodes for port in (node.client_port, node.peer_port, node.gossip_port)]
    assert len(set(ports)) == 15
    for node in local.nodes:
        loaded = config.load(local.directory(node) / "moot.toml")
        assert (loaded.node_id, loaded.client_port, loaded.replication_factor) == (node.node_id, node.client_port, 3)
        assert [str(each) for each in loaded.initial_nodes] == [str(each.initial()) for each in local.nodes]


def test_the_first_nodes_bootstrap_the_cluster_and_the_others_join(tmp_path: Path) -> None:
    local = LocalCluster.create(tmp_path / "a", NODES_MAX)
    for node in local.nodes:
        loaded = config.load(local.directory(node) / "moot.toml")
        first = [] if node.joined else [f"n{number}" for number in range(1, BOOTSTRAP_NODES_MAX + 1)]
        assert [each.node_id for each in loaded.initial_nodes] == first
        assert len(loaded.join) == (NODES_MAX - 1 if node.joined else 0)
    assert [node.number for node in local.nodes if not node.joined] == [*range(1, BOOTSTRAP_NODES_MAX + 1)]


def test_nodes_that_were_removed_do_not_count(tmp_path: Path) -> None:
    """The numbers of nodes are never used again. A cluster that replaced many could take no more."""
    local = LocalCluster.create(tmp_path / "a", 1)
    for _ in range(NODES_MAX + 1):
        local.forget(local.add())
    for _ in range(NODES_MAX - 1):
        local.add()
    with pytest.raises(InvalidRequest, match="1 to 15 nodes, not 16"):
        local.add()


def test_the_files_of_a_cluster_are_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: dict[int, int] = {}

    def fsync(descriptor: int) -> None:
        status = os.fstat(descriptor)
        synced[status.st_ino] = status.st_size

    monkeypatch.setattr(os, "fsync", fsync)
    LocalCluster.create(tmp_path / "a", 1)
    for file in ("cluster.json", "node-1/moot.toml"):
        status = (tmp_path / "a" / file).stat()
        assert synced[status.st_ino] == status.st_size


@pytest.mark.parametrize(("nodes", "factor"), [(1, 1), (2, 1), (3, 3), (4, 3), (6, 3)])
def test_replication_factor_is_the_largest_odd_number_up_to_three(tmp_path: Path, nodes: int, factor: int) -> None:
    local = LocalCluster.create(tmp_path / "a", nodes)
    assert config.load(local.directory(local.nodes[0]) / "moot.toml").replication_factor == factor


def test_cluster_is_the_same_when_it_is_opened_again(tmp_path: Path) -> None:
    made = LocalCluster.create(tmp_path / "a", 3, shards=5, settings={"checkpoints": "off"})
    opened = LocalCluster.open(tmp_path / "a")
    assert opened.nodes == made.nodes
    opened.configure(opened.nodes[0], log_level="debug")
    loaded = config.load(opened.directory(opened.nodes[0]) / "moot.toml")
    assert (loaded.shard_count, loaded.checkpoints, loaded.log_level) == (5, "off", "debug")


def test_impossible_clusters_are_refused(tmp_path: Path) -> None:
    with pytest.raises(NoCluster):
        LocalCluster.open(tmp_path)
    with pytest.raises(InvalidRequest):
        LocalCluster.create(tmp_path / "a", 0)
    with pytest.raises(ConfigurationInvalid):
        LocalCluster.create(tmp_path / "b", 3, settings={"fsync_mode": "never"})
    LocalCluster.create(tmp_path / "c", 1)
    with pytest.raises(InvalidRequest):
        LocalCluster.create(tmp_path / "c", 1)


@pytest.mark.parametrize("content", ["", "{}", '{"format": 99, "shards": 1, "settings": {}, "nodes": []}'])
def test_an_unreadable_cluster_file_is_reported(tmp_path: Path, content: str) -> None:
    (tmp_path / "cluster.json").write_text(content)
    with pytest.raises(NoCluster):
        LocalCluster.open(tmp_path)


@pytest.mark.parametrize(("folder", "later_s"), [(".", 0), ("a/node-1", 60)])
def test_a_process_id_that_was_reused_by_another_process_is_never_signalled(
    tmp_path: Path, folder: str, later_s: float
) -> None:
    """After a reboot an old cluster.json may have the id of a process that does not belong to the cluster."""
    LocalCluster.create(tmp_path / "a", 1)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE, cwd=tmp_path / folder) as stranger:
        try:
            path = tmp_path / "a" / "cluster.json"
            registry = json.loads(path.read_text())
            registry["nodes"][0] |= {"pid": stranger.pid, "created_s": psutil.Process(stranger.pid).create_time() - later_s}
            path.write_text(json.dumps(registry))
            local = LocalCluster.open(tmp_path / "a")
            (node,) = local.nodes
            assert local.state(node) == "stopped"
            assert (local.kill(node), local.pause(node), local.resume(node)) == (False, False, False)
            assert local.stop_all()
            assert stranger.poll() is None
        finally:
            stranger.kill()


def test_a_node_is_recognized_when_the_os_hides_process_start_times(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """So does a /proc that was mounted with `subset=pid`."""

    def hidden(process: psutil.Process) -> float:
        raise FileNotFoundError("/proc/stat")

    monkeypatch.setattr(psutil.Process, "create_time", hidden)
    started = LocalCluster.create(tmp_path / "a", 1)
    try:
        started.start(started.nodes[0])
        local = LocalCluster.open(tmp_path / "a")
        assert local.state(local.nodes[0]) == "running"
        assert local.kill(local.nodes[0])
    finally:
        started.kill_all()


def test_a_node_is_still_recognized_after_a_clock_change(tmp_path: Path) -> None:
    started = LocalCluster.create(tmp_path / "a", 1)
    started.start(started.nodes[0])
    try:
        path = tmp_path / "a" / "cluster.json"
        registry = json.loads(path.read_text())
        registry["nodes"][0]["created_s"] -= 3600
        path.write_text(json.dumps(registry))
        local = LocalCluster.open(tmp_path / "a")
        (node,) = local.nodes
        assert local.state(node) == "running"
        assert not local.start(node), "one process for each directory"
        assert local.kill(node)
        assert local.state(node) == "stopped"
    finally:
        started.kill_all()


def test_preferred_ports_are_taken_only_when_all_of_them_are_free(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        local = LocalCluster.create(tmp_path / "a", 1, near=port - 1)
        assert port not in (local.nodes[0].client_port, local.nodes[0].peer_port, local.nodes[0].gossip_port)


def test_a_new_node_takes_no_port_of_a_stopped_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = LocalCluster.create(tmp_path, 2)
    stopped = {port for node in cluster.nodes for port, _ in node.ports}
    monkeypatch.setattr(ports, "SEARCH_PORTS", [*stopped, *range(20_000, 20_010)])
    monkeypatch.setattr(ports, "_found_lately", [])  # as in a later command
    added = cluster.add()
    assert stopped.isdisjoint([port for port, _ in added.ports])
    cluster.readdress(added)
    assert stopped.isdisjoint([port for port, _ in added.ports])


def test_nodes_are_found_by_number_and_by_name(tmp_path: Path) -> None:
    local = LocalCluster.create(tmp_path / "a", 2)
    assert local.find("2") is local.find("n2") is local.nodes[1]
    with pytest.raises(InvalidRequest, match="n1, n2"):
        local.find("3")


@pytest.mark.slow
def test_nothing_starts_while_another_program_holds_a_port_of_the_cluster(tmp_path: Path) -> None:
    local = LocalCluster.create(tmp_path / "a", 2)
    second = local.nodes[1]
    for port, kind in second.ports:
        with socket.socket(type=kind) as taken:
            taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)  # old connections linger
            taken.bind(("127.0.0.1", port))
            if kind == socket.SOCK_STREAM:
                taken.listen()
            with pytest.raises(AddressTaken, match=rf"port {port} belongs to n2 .* \(process {os.getpid()}\)"):
                local.check_ports(*local.nodes)
            with pytest.raises(AddressTaken):
                local.start(second)
    local.check_ports(*local.nodes)
    assert [node.pid for node in local.nodes] == [0, 0]


def test_one_of_two_concurrent_cluster_creations_in_a_directory_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other one begins after the first has looked, and ends before the first writes."""
    chosen = ports.choose_ports
    made: list[LocalCluster] = []

    def meanwhile(*arguments: int) -> list[tuple[int, ...]]:
        monkeypatch.setattr("cluster.tools.local.local_cluster.choose_ports", chosen)
        made.append(LocalCluster.create(tmp_path, 3))
        return chosen(*arguments)

    monkeypatch.setattr("cluster.tools.local.local_cluster.choose_ports", meanwhile)
    with pytest.raises(ClusterExists):
        LocalCluster.create(tmp_path, 1)
    assert LocalCluster.open(tmp_path).nodes == made[0].nodes


def test_clusters_that_have_not_started_yet_get_other_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "SEARCH_PORTS", range(40))
    monkeypatch.setattr(ports, "is_free", lambda *_: True)
    chosen = [port for _ in range(3) for node in ports.choose_ports(3, 4) for port in node]
    assert len(set(chosen)) == 36
