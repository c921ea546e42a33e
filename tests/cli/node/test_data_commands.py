"""Tests the commands that work on the data directory of a node that is not running, without a storage engine."""

import os
from unittest.mock import Mock

import pytest

from cluster.foundation.command_errors import Exit
from cluster.node.membership.data_directory import STORE
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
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


def test_drop_indexes_rejects_a_directory_without_a_store(tmp_path):
    done = called("node", "drop-indexes", ".", cwd=tmp_path)
    assert (done.code, "holds no node's data" in done.err, list(tmp_path.iterdir())) == (Exit.USAGE, True, [])


@pytest.mark.parametrize(("options", "shown"), [((), "deleted the indexes in ."), (("--json",), f'{{"stores": ["{STORE}"]}}')])
def test_drop_indexes_deletes_only_the_indexes_and_scrubs_their_files(tmp_path, monkeypatch, options, shown):
    index = keys.waits_indexes(1, 1)
    other = index[:-1] + bytes([index[-1] - 1])
    batch = Batch()
    for key in (index + b"word", other):
        batch.put(Family.WAITS, key, b"")
    engine = MemoryEngine()
    engine.write(batch)
    opened = Mock(wraps=engine, close=Mock(), scrub_now=Mock())
    monkeypatch.setattr("cluster.shard.storage.rocks.RocksEngine.open", lambda store: opened)
    (tmp_path / STORE).mkdir()
    (tmp_path / STORE / "CURRENT").touch()

    assert called("node", "drop-indexes", ".", *options, cwd=tmp_path).out.strip() == shown
    assert [key for key, _ in engine.scan(Family.WAITS, b"", keys.WAITS_END)] == [other]
    assert opened.scrub_now.called
    assert opened.close.call_count == 2, "only a second opening replaces the MANIFEST, which has keys of deleted files"


@pytest.mark.parametrize("command", [INIT, ("node", "drop-indexes", ".")], ids=["init", "drop-indexes"])
def test_an_unsupported_python_is_rejected_first(initialized, tmp_path, monkeypatch, command):
    monkeypatch.setattr("cluster.foundation.python_support.VERSIONS", ((3, 1), (3, 2)))
    assert "UNSUPPORTED_PYTHON" in called(*command, cwd=tmp_path).err
