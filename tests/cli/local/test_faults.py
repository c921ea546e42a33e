"""Tests what `moot cut` and `moot heal` accept and record. No process is started."""

from unittest.mock import AsyncMock, Mock

import pytest

from cluster.cli.local import faults
from cluster.cli.local.relay import put_behind_relay
from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.terminal import called


@pytest.fixture
def states(monkeypatch):
    """The states of the nodes that are not running."""
    states = {}
    monkeypatch.setattr(LocalCluster, "state", lambda _, node: states.get(node.node_id, "running"))
    monkeypatch.setattr(LocalCluster, "process", lambda local, node: None if local.state(node) == "stopped" else Mock())
    monkeypatch.setattr(faults, "update_relay", Mock())
    monkeypatch.setattr(faults, "wait_until_back", AsyncMock())
    return states


@pytest.fixture
def local(tmp_path, states):
    local = LocalCluster.create(tmp_path / ".moot", 4, regions="30,70,140")
    put_behind_relay(local)
    return local


def test_commands_prefer_the_nodes_that_are_not_cut_off(local, tmp_path):
    assert called("cut", "A", "--json", cwd=tmp_path).json == {"cut": "a", "nodes": ["n1", "n4"]}
    local.refresh()
    assert local.addresses == [local.find(name).address for name in "2314"]
    assert [local.process_row(name)["cut"] for name in ("n1", "n2")] == ["a", None]


def test_cuts_heal_one_by_one_or_together(local, tmp_path):
    for name in ("a", "2", "n4"):
        assert called("cut", name, cwd=tmp_path).code == Exit.DONE
    assert "no cut named n1, only a, n2, n4" in called("heal", "n1", cwd=tmp_path).err
    assert called("heal", "2", "--json", cwd=tmp_path).json == {"healed": ["n2"]}
    assert called("heal", "--json", cwd=tmp_path).json == {"healed": ["a", "n4"]}
    assert "nothing is cut off" in called("heal", cwd=tmp_path).err


@pytest.mark.parametrize(
    ("before", "stopped", "why"),
    [
        (["n2"], [], "it is already cut off"),
        (["a", "c"], [], "it is already cut off"),
        ([], ["n2"], "it is not running"),
        ([], ["n1", "n3", "n4"], "no other node is running"),
    ],
)
def test_a_cut_that_would_affect_no_link_is_an_error(local, states, tmp_path, before, stopped, why):
    for name in before:
        called("cut", name, cwd=tmp_path)
    states.update(dict.fromkeys(stopped, "stopped"))
    done = called("cut", "b", cwd=tmp_path)
    local.refresh()
    assert (done.code, list(local.network.cuts)) == (Exit.NO, before)
    assert why in done.err


def test_an_unknown_target_is_reported_with_the_known_ones(local, tmp_path):
    done = called("cut", "d", cwd=tmp_path)
    assert (done.code, "there are n1, n2, n3, n4, a, b, c" in done.err) == (Exit.USAGE, True)


def test_a_cluster_is_not_resized_while_a_part_is_cut_off(local, tmp_path):
    called("cut", "a", cwd=tmp_path)
    done = called("up", "--nodes", "3", cwd=tmp_path)
    assert (done.code, "moot heal" in done.err) == (Exit.REFUSED, True)


def test_the_first_cut_does_not_restart_a_paused_node(states, tmp_path):
    LocalCluster.create(tmp_path / ".moot", 3)
    states["n3"] = "paused"
    done = called("cut", "n1", cwd=tmp_path)
    assert (done.code, "moot restart n3" in done.err) == (Exit.REFUSED, True)
