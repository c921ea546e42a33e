"""Tests for `moot node init`."""

import pytest

from cluster.foundation.command_errors import Exit
from cluster.node.membership.cluster_file import load_cluster_file
from tests.cli.terminal import called
from tests.node.membership.founding import comes, prepared

pytestmark = pytest.mark.slow


def initialize(folder, *flags):
    return called("node", "init", "--node-id", "n1", "--data-dir", "data", "--disk-free-bytes-min", "0", *flags, cwd=folder)


@pytest.fixture
def created(tmp_path):
    return initialize(tmp_path, "--secure", "--json").json


async def test_an_initialized_node_starts_without_a_cluster_setting(tmp_path, created):
    node = prepared(tmp_path / "data", "n1")
    try:
        await node.start()
        await comes(lambda: node.rotation.check() and node.core.metadata.current.access.secure)
        assert node.storage.cluster_id.hex() == created["cluster_id"]
    finally:
        await node.stop()


def test_the_same_command_creates_a_cluster_with_another_id(tmp_path, created):
    (tmp_path / "data").rename(tmp_path / "lost")
    assert initialize(tmp_path, "--secure", "--json").json["cluster_id"] != created["cluster_id"]


@pytest.mark.parametrize(
    ("flags", "secure"), [("", False), ("--host 10.0.0.1", True), ("--host 10.0.0.1 --insecure on", False)]
)
def test_the_cluster_is_secure_if_other_machines_can_reach_it(tmp_path, flags, secure):
    assert initialize(tmp_path, "--json", *flags.split()).json["secure"] is secure
    assert (tmp_path / "data" / "secrets").exists() is secure


@pytest.mark.parametrize(("processes", "directory"), [("off", "data"), ("2", "data/process-1")])
def test_a_directory_is_initialized_only_once(tmp_path, processes, directory):
    assert initialize(tmp_path, "--processes", processes).code == Exit.DONE
    before = load_cluster_file(tmp_path / directory)
    for again in ("off", "2"):
        repeated = initialize(tmp_path, "--processes", again)
        assert (repeated.code, "already holds a node" in repeated.err) == (Exit.USAGE, True)
    assert load_cluster_file(tmp_path / directory) == before is not None


@pytest.mark.parametrize(
    "flags", ["--join h:7401", "--initial-nodes n1=h:7400:7401:7402 --replication-factor 1", "--invitation x"]
)
def test_a_node_that_has_another_source_for_its_cluster_is_rejected(tmp_path, flags):
    rejected = initialize(tmp_path, *flags.split())
    assert (rejected.code, "needs no initialization" in rejected.err) == (Exit.USAGE, True)
    assert not (tmp_path / "data").exists()
