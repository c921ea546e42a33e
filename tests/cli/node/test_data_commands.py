"""Tests the commands that work on the data directory of a node that is not running, without a storage engine."""

import os

import pytest

from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

INIT = ("node", "init", "--node-id", "n1", "--data-dir", "data")


@pytest.fixture
def initialized(monkeypatch):
    """The directories in which a cluster was created. The commands begin with a permissive umask."""
    directories = []

    def initialize(configuration):
        directories.append(configuration.data_dir)
        return b"\xab", configuration.init == "secure"

    monkeypatch.setattr("cluster.node.membership.bootstrap.initialize", initialize)
    before = os.umask(0o022)
    yield directories
    os.umask(before)


def test_init_creates_a_private_cluster_and_names_the_next_step(initialized, tmp_path):
    done = called(*INIT, "--processes", "off", cwd=tmp_path)
    assert (done.out, initialized) == ("created the plain cluster ab in data\n", ["data"])
    assert "moot node start" in done.err
    assert os.umask(0) == 0o077


def test_init_of_a_machine_creates_the_cluster_in_its_first_process(initialized, tmp_path):
    done = called(*INIT, "--processes", "2", "--secure", "--json", cwd=tmp_path)
    assert done.json == {"cluster_id": "ab", "data_dir": "data", "secure": True}
    assert [each.endswith("data/process-1") for each in initialized] == [True]


def test_init_rejects_a_node_that_joins_a_cluster(initialized, tmp_path):
    assert (called(*INIT, "--join", "127.0.0.1:1", cwd=tmp_path).code, initialized) == (Exit.USAGE, [])


def test_an_unsupported_python_is_rejected_first(initialized, tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.foundation.python_support.VERSIONS", ((3, 1), (3, 2)))
    assert "UNSUPPORTED_PYTHON" in called(*INIT, cwd=tmp_path).err
