"""Tests for the settings that a data directory stores, and for what a start reports about those that have changed."""

import json
import logging
from dataclasses import replace

import pytest

from cluster.foundation.config import InitialNode
from cluster.node.membership.cluster_file import (
    CLUSTER_FILE,
    ClusterFile,
    load_cluster_file,
    make_initial_settings,
    store_cluster_file,
    without_node_list,
)
from cluster.node.membership.stored_settings import report_settings
from cluster.node.transport.initial_settings import InitialSettings
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.membership.founding import configured
from tests.node.membership.registries import OWN, events_in

THREE = tuple(InitialNode(f"n{at + 1}", "127.0.0.1", 10 * at + 1, 10 * at + 2, 10 * at + 3) for at in range(3))
MOVED = (*THREE[:2], replace(THREE[2], peer_port=99))


@pytest.mark.parametrize(
    ("first", "listed", "events"),
    [
        (THREE, THREE, []),
        (THREE, (), []),
        ((), THREE, []),
        (THREE, MOVED, ["initial_nodes_moved"]),
        (THREE, THREE[:2], ["setting_ignored"]),
    ],
)
def test_a_start_reports_other_names_and_other_addresses_of_the_initial_nodes(tmp_path, caplog, first, listed, events):
    caplog.set_level(logging.INFO, "cluster.node.membership")
    config = configured(tmp_path, "n1", initial_nodes=listed, replication_factor=1)
    report_settings(config, ClusterFile(OWN, first, 1, 1, THREE), ClusterMetadata())
    assert events_in(caplog) == events


def test_unknown_settings_are_not_derived_from_the_rest_of_the_file(tmp_path):
    store_cluster_file(tmp_path, ClusterFile(OWN, THREE, 1, 3, THREE))
    assert load_cluster_file(tmp_path).settings is None

    joined_before_0_8 = json.loads((tmp_path / CLUSTER_FILE).read_text()) | {"first": []}
    del joined_before_0_8["settings"]
    (tmp_path / CLUSTER_FILE).write_text(json.dumps(joined_before_0_8))
    assert load_cluster_file(tmp_path).settings is None


def test_a_hello_has_all_settings_but_the_list_of_nodes():
    settings = make_initial_settings(THREE, 6, 3, enforced=True)
    assert without_node_list(settings) == InitialSettings({"shard_count": "6", "replication_factor": "3"}, enforced=True)
    assert without_node_list(None) is None
