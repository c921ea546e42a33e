"""Tests for the settings that the processes of a machine derive from one configuration."""

import pytest

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig, load
from cluster.node.membership.new_cluster import cluster_id_of, new_cluster
from cluster.tools.supervisor.layout import lay_out

MACHINES = ",".join(f"{name}={name}.example:7400:7401:7402" for name in "abc")


def machine(processes: object, **flags: object) -> NodeConfig:
    return load(None, {}, {"node_id": "a", "data_dir": "/data", "processes": processes, **flags})


def test_a_number_determines_name_directory_and_ports() -> None:
    first, second = lay_out(machine(2, labels="zone=z", advertise_clients="a.example:443"), 1, (), ()).values()
    assert (first.node_id, first.data_dir, first.client_port, first.peer_port) == ("a", "/data/process-1", 7410, 7401)
    assert (second.node_id, second.data_dir, second.client_port, second.peer_port) == ("a.2", "/data/process-2", 7420, 7411)
    assert (second.shared_client_port, second.advertise_clients, second.http_port) == (7400, "a.example:463", 0)
    assert first.labels == second.labels == {"host": "a", "zone": "z"}


def test_settings_reach_a_process_unchanged() -> None:
    given = machine(2, initial_nodes=MACHINES, labels="host=h,zone=z", client_names="x,y", invitation="secret")
    for process in lay_out(given, 1, (), ()).values():
        assert load(None, process.to_environment()) == process


@pytest.mark.parametrize(("cores", "present", "count"), [(0.5, (), 1), (4, (), 3), (16, (), 12), (256, (), 64), (2, (1, 2), 2)])
def test_auto_follows_the_cores_but_leaves_no_data_behind(cores: float, present: tuple[int, ...], count: int) -> None:
    assert len(lay_out(machine("auto"), cores, present, present)) == count


def test_a_process_whose_directory_was_deleted_is_replaced_under_a_new_name() -> None:
    assert list(lay_out(machine(3), 1, present=(2, 3), used=(1, 2, 3))) == [2, 3, 4]


@pytest.mark.parametrize(
    ("processes", "flags", "message"),
    [
        (1, {}, "holds the data of 2 processes"),
        (0, {}, "not valid"),
        ("many", {}, "not valid"),
        (3, {"metrics_port": 7421}, "would use port 7421"),
        (3, {"client_port": 65_510}, "process 3: client_port"),
        (2, {"node_id": "a" * 63}, "process 2: node_id"),
        (2, {"host": "0.0.0.0"}, "set `advertise`"),
        (2, {"shared_client_port": 80}, "remove shared_client_port"),
    ],
)
def test_an_impossible_layout_is_refused(processes: object, flags: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigurationInvalid, match=message):
        lay_out(machine(processes, **flags), 1, (1, 2), (1, 2))


def test_machines_form_one_cluster_only_if_they_derive_the_same_number_of_shards() -> None:
    def created(name: str, cores: int, **flags: object) -> tuple[bytes, int]:
        first = lay_out(machine("auto", node_id=name, initial_nodes=MACHINES, **flags), cores, (), ())[1]
        cluster = new_cluster(load(None, first.to_environment()))
        return cluster.cluster_id, cluster.shard_count

    cluster_id, shards = created("a", 16)
    assert shards == 36
    assert created("b", 16) == (cluster_id, shards)
    assert created("c", 8)[0] != cluster_id
    usual = cluster_id_of(machine("off", initial_nodes=MACHINES).initial_nodes)
    assert created("a", 16, shard_count=3) == created("c", 8, shard_count=3) == (usual, 3)
