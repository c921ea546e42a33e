"""Tests for what an operator is told, and has to do, when nodes disagree on a setting."""

import json

import pytest

from cluster.errors import ConfigurationInvalid, SettingsMismatch, WrongCluster
from cluster.foundation.config import MUST_AGREE, InitialNode, settings
from cluster.foundation.security.secrets import Secrets
from cluster.node.membership import start_check
from cluster.node.membership.bootstrap import initialize
from cluster.node.membership.cluster_file import CLUSTER_FILE, load_cluster_file, store_cluster_file
from cluster.node.membership.data_directory import holds_node, reset_if_unshared
from cluster.node.membership.new_cluster import new_cluster
from cluster.node.transport.initial_settings import InitialSettings
from cluster.tools.status.verdict import diagnose
from tests.node.membership.founding import boot, comes, configured
from tests.node.membership.starts import NAMES, Machines, Start
from tests.tools.status.facts import cluster_of

THREE = tuple(InitialNode(name, "127.0.0.1", 10 * at + 1, 10 * at + 2, 10 * at + 3) for at, name in enumerate(NAMES))


def listed(name):
    return Start(name, "own", "initial_nodes")


def test_every_setting_on_which_nodes_must_agree_is_compared(tmp_path):
    compared = new_cluster(configured(tmp_path, "n1", initial_nodes=THREE)).settings.values
    by_tls = {"secrets_file"}
    assert {each.name for each in settings() if each.agreement == MUST_AGREE} == compared.keys() | by_tls


@pytest.mark.parametrize(("own", "other", "excludes"), [(True, True, True), (True, False, True), (False, False, False)])
def test_a_difference_excludes_a_peer_unless_an_older_release_created_both_directories(own, other, excludes):
    one, two = InitialSettings({"shard_count": "3"}, own), InitialSettings({"shard_count": "6", "newer": "x"}, other)
    assert one.excludes(two) == two.excludes(one) == excludes
    assert one.describe_differences("n1", two, "n2") == "shard_count is 3 on n1, but 6 on n2"
    assert not one.excludes(one)
    assert not one.excludes(None)


def test_the_file_of_an_older_release_has_settings_that_are_not_enforced(tmp_path):
    created = new_cluster(configured(tmp_path, "n1", initial_nodes=THREE))
    store_cluster_file(tmp_path, created)
    assert load_cluster_file(tmp_path) == created

    stored = json.loads((tmp_path / CLUSTER_FILE).read_text())
    del stored["settings"], stored["origin"]
    (tmp_path / CLUSTER_FILE).write_text(json.dumps(stored))
    assert load_cluster_file(tmp_path).settings == InitialSettings(created.settings.values, enforced=False)


@pytest.mark.slow
@pytest.mark.parametrize("setting", [{"shard_count": 2}, {"replication_factor": 1}])
async def test_an_initial_node_that_disagrees_stops_and_joins_once_it_is_corrected(tmp_path, caplog, setting):
    ((name, value),) = setting.items()
    async with Machines(tmp_path, "plain") as machines:
        await machines.start(listed("n1"), **setting)
        await comes(lambda: "n1" in machines.running)
        await machines.start(listed("n2"))
        await comes(lambda: "n2" in machines.running and machines.running["n2"].transport.refusals)
        usual = getattr(machines.running["n2"].config, name)
        assert f"{name} is {usual} on n2, but {value} on n1" in machines.running["n2"].transport.refusals["n1"]
        assert not machines.running["n1"].core.connected
        assert not machines.ready

        await machines.start(listed("n3"))
        await comes(lambda: machines.errors and set(machines.ready) == {"n2", "n3"})
        assert isinstance(machines.errors["n1"], SettingsMismatch)
        assert f"but {value} on n1" in machines.errors["n1"].message

        await machines.stop("n1")
        await machines.start(listed("n1"))
        await comes(lambda: len(machines.ready) == 3 or machines.errors)
        assert not machines.errors
        assert "no effect" not in caplog.text

        cluster_id = machines.running["n1"].storage.cluster_id
        await machines.stop("n1")
        assert not reset_if_unshared(tmp_path / "own" / "n1", "n1", cluster_id), "its peers now depend on its votes"


@pytest.mark.slow
async def test_a_node_that_joined_rejects_a_late_initial_node_that_disagrees(tmp_path, monkeypatch):
    monkeypatch.setattr(start_check, "CHECK_S", 20.0)
    async with Machines(tmp_path, "secrets_file") as machines:
        for name in ("n1", "n2"):
            await machines.start(listed(name))
        await comes(lambda: len(machines.ready) == 2)
        member = machines.running["n1"]
        secrets = {"secrets_file": member.config.secrets_file}
        joined = await boot(configured(tmp_path / "n4", "n4", join=(f"127.0.0.1:{member.config.peer_port}",), **secrets))
        assert joined.cluster_file.settings == member.storage.cluster_file.settings

        await machines.start(listed("n3"), shard_count=2)
        await comes(lambda: machines.errors)
        assert isinstance(machines.errors["n3"], SettingsMismatch)
        assert not holds_node(tmp_path / "own" / "n3")


@pytest.mark.slow
async def test_an_initial_node_with_another_list_names_both_lists(tmp_path, monkeypatch):
    monkeypatch.setattr(start_check, "CHECK_S", 20.0)
    async with Machines(tmp_path, "plain") as machines:
        await machines.start(listed("n1"))
        await comes(lambda: "n1" in machines.running)
        whole = machines.running["n1"].config.initial_nodes
        await machines.start(listed("n2"), initial_nodes=whole[:2], replication_factor=1)
        await comes(lambda: machines.errors)
        assert isinstance(machines.errors["n2"], WrongCluster)
        texts = [",".join(map(str, each)) for each in (whole, whole[:2])]
        assert f"initial_nodes is {texts[0]} on n1, but {texts[1]} on n2" in machines.errors["n2"].message


@pytest.mark.parametrize(
    ("changed", "warning"),
    [
        (
            {"replication_factor": 5},
            "replication_factor = 5 has no effect: the cluster has a replication factor of 1; to raise it",
        ),
        ({"shard_count": 8}, "shard_count = 8 has no effect: the cluster was created with 2"),
        ({"shard_count": 2, "replication_factor": 1}, ""),
        ({}, ""),
    ],
)
async def test_a_setting_without_effect_gets_a_warning(tmp_path, caplog, changed, warning):
    initialize(configured(tmp_path, shard_count=2, replication_factor=1))
    await boot(configured(tmp_path, **changed))
    assert warning in caplog.text
    assert bool(warning) == ("no effect" in caplog.text)


@pytest.mark.usefixtures("no_peers")
async def test_a_factor_above_the_number_of_initial_nodes_stops_only_a_new_cluster(tmp_path, caplog):
    with pytest.raises(ConfigurationInvalid, match="at most the number of initial nodes"):
        await boot(configured(tmp_path, "n1", initial_nodes=THREE, replication_factor=5))
    await boot(configured(tmp_path, "n1", initial_nodes=THREE))
    await boot(configured(tmp_path, "n1", initial_nodes=THREE, replication_factor=5))
    assert "moot shards replicate 5" in caplog.text


async def test_a_secrets_file_that_the_initialization_lacked_gets_a_warning(tmp_path, caplog):
    initialize(configured(tmp_path / "data", init="secure"))
    (tmp_path / "moot.secrets").write_text(Secrets.create().encode())
    await boot(configured(tmp_path / "data", secrets_file=str(tmp_path / "moot.secrets")))
    assert "secrets_file has no effect" in caplog.text


@pytest.mark.usefixtures("no_peers")
@pytest.mark.parametrize(("peer_host", "warns"), [("10.0.0.2", True), ("127.0.0.2", False)])
async def test_a_node_on_loopback_warns_that_other_machines_cannot_reach_it(tmp_path, caplog, peer_host, warns):
    nodes = (THREE[0], InitialNode("n2", peer_host, 11, 12, 13))
    await boot(configured(tmp_path, "n1", initial_nodes=nodes, replication_factor=1))
    assert ("advertises the loopback address" in caplog.text) == warns


@pytest.mark.parametrize(("others", "is_named"), [("10.0.0.1", True), ("127.0.0.1", False)])
def test_the_status_names_a_loopback_address_as_the_cause_of_an_absence(others, is_named):
    data = cluster_of()
    first = data["nodes"][0] | {"peer_address": f"{others}:7401"}
    data["nodes"] = [first, first | {"node_id": "n2", "state": "dead", "peer_address": "127.0.0.1:7401"}]
    assert ("loopback" in diagnose(data, 0, whole=False)["findings"][0]["text"]) == is_named


def test_different_shard_maps_are_the_first_error_of_the_status():
    data = cluster_of() | {"shard_map_conflicts": {"n1": ["shard_count is 6 on n1, but 3 on n2"]}}
    status = diagnose(data, 0, whole=True)
    assert (status["state"], status["findings"][0]["severity"]) == ("degraded", "error")
    assert "shard_count is 6 on n1, but 3 on n2" in status["findings"][0]["text"]


def test_a_mismatch_of_settings_precedes_the_absence_that_it_causes():
    data = cluster_of()
    data["nodes"].append(data["nodes"][0] | {"node_id": "n2", "state": "dead"})
    data["peer_problems"] = [{"node_id": "n1", "peer": "n2", "why": "(settings_differ: shard_count is 3 on n1, but 5 on n2)"}]
    texts = [each["text"] for each in diagnose(data, 0, whole=False)["findings"]]
    assert ["shard_count" in text for text in texts[:2]] == [True, False]
    assert sum("shard_count" in text for text in texts) == 1
