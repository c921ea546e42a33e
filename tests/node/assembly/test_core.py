"""Tests for the settings that a node passes to its core."""

import pytest

from cluster.foundation.config import load
from cluster.node.assembly.core import placement_rules


@pytest.mark.parametrize(("setting", "follows"), [("on", True), ("off", False)])
def test_placement_follows_clients_only_if_the_operator_allows_it(tmp_path, setting, follows):
    config = load(None, {}, {"node_id": "n1", "data_dir": tmp_path, "placement_follow_clients": setting})
    assert placement_rules(config).follow_clients == follows
