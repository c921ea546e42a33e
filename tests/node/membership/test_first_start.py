"""Tests for what the first start fixes in a data directory, and for what a later start may still correct."""

import shutil
import socket
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from cluster.errors import ConfigurationInvalid, IdentityFenced, StorageDamaged, WrongCluster
from cluster.foundation.config import InitialNode
from cluster.node.core import node_metadata
from cluster.node.membership import bootstrap, data_directory
from cluster.node.membership.bootstrap import check_initializable, initialize
from cluster.node.membership.cluster_file import CLUSTER_FILE, load_cluster_file, store_cluster_file
from cluster.node.membership.credentials import first_credentials
from cluster.node.membership.data_directory import (
    DAMAGED,
    FENCED_FILE,
    IDENTITY_FILE,
    PROCESSES_FILE,
    RESTORING_FILE,
    STORE,
    mark_fenced,
    note_failure,
    reset_if_unshared,
)
from cluster.node.membership.new_cluster import new_cluster
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import MapState, Placement, Shard
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.format import NodeIdentity, load_identity, store_identity
from cluster.shard.storage.memory import MemoryEngine
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import configured
from tests.node.membership.registries import OTHER
from tests.skipped_time import run

pytestmark = pytest.mark.usefixtures("no_peers")

THREE = tuple(InitialNode(f"n{at + 1}", "127.0.0.1", 10 * at + 1, 10 * at + 2, 10 * at + 3) for at in range(3))
STRANGERS = (THREE[0], replace(THREE[1], node_id="m2"), replace(THREE[2], node_id="m3"))


class Store(MemoryEngine):
    """An engine that can be opened again."""

    def close(self):
        pass


class Directory:
    """The data directory of n1, whose store is in memory."""

    def __init__(self, path):
        self.path = path
        self.store = None

    def open_store(self, path, settings):
        if not (path / STORE / "CURRENT").exists():
            (path / STORE).mkdir(exist_ok=True)
            (path / STORE / "CURRENT").touch()
            self.store = Store()
        return self.store

    def config(self, **settings):
        return configured(self.path, "n1", **{"initial_nodes": THREE, "shard_count": 2, **settings})

    def start(self, **settings):
        return run(bootstrap.bootstrap(self.config(**settings)))

    def write(self, change, *arguments):
        batch = Batch()
        change(batch, *arguments)
        self.store.write(batch)

    def meet_peer(self):
        self.write(node_metadata.remember_store, "n2", b"s" * 16)

    def change_cluster_file(self, **changes):
        store_cluster_file(self.path, replace(load_cluster_file(self.path), **changes))


@pytest.fixture
def directory(tmp_path, monkeypatch):
    directory = Directory(tmp_path / "data")
    monkeypatch.setattr(data_directory, "_open_engine", directory.open_store)
    monkeypatch.setattr("os.fsync", lambda descriptor: None)
    return directory


@pytest.mark.parametrize(
    ("name", "value"), [("initial_nodes", THREE), ("join", ("127.0.0.1:9",)), ("invitation", "invitation.txt")]
)
def test_a_node_that_is_told_its_cluster_is_not_initialized(tmp_path, name, value):
    with pytest.raises(ConfigurationInvalid, match="needs no initialization") as raised:
        check_initializable(configured(tmp_path, "n1", **{name: value}))
    assert raised.value.details == {"field": name}


@pytest.mark.parametrize("name", [CLUSTER_FILE, IDENTITY_FILE, PROCESSES_FILE, STORE, f"process-2/{STORE}", RESTORING_FILE])
def test_a_directory_with_any_part_of_a_node_is_not_initialized(tmp_path, name):
    check_initializable(configured(tmp_path))
    (tmp_path / name).mkdir(parents=True)
    with pytest.raises(ConfigurationInvalid, match="unfinished restore" if name == RESTORING_FILE else "already holds a node"):
        check_initializable(configured(tmp_path))


@pytest.mark.parametrize(("init", "is_secure"), [("off", False), ("secure", True)])
def test_an_initialization_creates_the_directory_and_reports_its_cluster(directory, init, is_secure):
    reported = initialize(directory.config(initial_nodes=(), init=init))
    assert reported == (load_cluster_file(directory.path).cluster_id, is_secure)


def test_a_fenced_directory_starts_only_once_its_marker_is_deleted(directory):
    directory.start()
    mark_fenced(directory.path, IdentityFenced("n2 has another n1"))
    with pytest.raises(IdentityFenced, match=f"^n2 has another n1; to run it anyway, .* delete the file .*{FENCED_FILE}$"):
        directory.start()
    (directory.path / FENCED_FILE).unlink()
    assert directory.start().identity.boot_generation == 2


def test_a_directory_rejects_a_list_of_strangers(directory):
    directory.start()
    with pytest.raises(WrongCluster, match="not created with these initial_nodes"):
        directory.start(initial_nodes=STRANGERS)


@pytest.mark.parametrize(
    ("listed", "changes", "is_adopted"),
    [
        (THREE, {"shard_count": 4}, True),
        (THREE, {"replication_factor": 3}, True),
        (THREE[:2], {"shard_count": 4}, True),
        (THREE, {}, False),
        (THREE, {"replication_factor": 5}, False),
        (THREE, {"shard_count": 4, "initial_nodes": THREE[:2]}, False),
        (THREE[:1], {"shard_count": 4}, False),
    ],
)
def test_an_initial_node_that_has_met_no_peer_begins_again_with_corrected_settings(directory, listed, changes, is_adopted):
    settings = {"initial_nodes": listed, "replication_factor": 1}
    before = directory.start(**settings).cluster_file
    directory.write(Batch.put, Family.RECORDS, b"key", b"value")

    started = directory.start(**settings | changes)
    corrected = replace(new_cluster(started.config), origin=before.origin)
    assert started.cluster_file == load_cluster_file(directory.path) == (corrected if is_adopted else before)
    assert (directory.store.get(Family.RECORDS, b"key") is None) == is_adopted
    assert started.identity.boot_generation == 2


def test_settings_are_final_once_a_peer_may_depend_on_the_node(directory):
    before = directory.start().cluster_file
    directory.meet_peer()
    assert directory.start(shard_count=4).cluster_file == before


def test_a_store_whose_cluster_file_was_lost_has_unknown_settings(directory):
    assert directory.start().cluster_file.settings is not None
    (directory.path / CLUSTER_FILE).unlink()
    (directory.path / IDENTITY_FILE).unlink()
    assert directory.start().cluster_file.settings is None
    assert directory.start(shard_count=4).cluster_file.settings is None


def test_a_reset_store_belongs_to_the_new_cluster_and_keeps_its_boot_generation(directory):
    directory.start()
    assert reset_if_unshared(directory.path, "n1", OTHER)
    assert load_identity(directory.store) == NodeIdentity(OTHER, "n1", 1)


@pytest.mark.parametrize("doubt", ["another node", "an older store", "no identity", "no store"])
def test_a_store_that_may_not_be_the_latest_of_this_node_is_not_reset(directory, doubt):
    first = directory.start().identity
    directory.start()
    if doubt == "an older store":
        store_identity(directory.store, first)
    elif doubt == "no identity":
        (directory.path / IDENTITY_FILE).unlink()
    elif doubt == "no store":
        shutil.rmtree(directory.path / STORE)

    assert not reset_if_unshared(directory.path, "n2" if doubt == "another node" else "n1", OTHER)
    assert load_identity(directory.store).cluster_id == first.cluster_id
    assert (directory.path / STORE).exists() == (doubt != "no store")


def test_the_origin_stays_the_address_of_the_first_start(directory):
    directory.start()
    assert load_cluster_file(directory.path).origin == "127.0.0.1:2"
    assert directory.start(initial_nodes=(), ports=(1, 9, 3)).cluster_file.origin == "127.0.0.1:2"


@pytest.mark.parametrize(
    ("changes", "has_met_peer", "origin"),
    [({}, False, "127.0.0.1:9"), ({}, True, "127.0.0.1:2"), ({"peers": ()}, True, "127.0.0.1:9")],
    ids=["never ran", "older release", "restored"],
)
def test_a_missing_origin_is_the_listed_address_unless_the_cluster_begins_now(directory, changes, has_met_peer, origin):
    directory.start()
    directory.change_cluster_file(origin="", **changes)
    if has_met_peer:
        directory.meet_peer()
    assert directory.start(initial_nodes=(), ports=(1, 9, 3)).cluster_file.origin == origin


def test_a_node_that_joined_has_no_origin(directory):
    directory.start()
    directory.change_cluster_file(origin="", first=())
    node_metadata.keep_directory(directory.store, ClusterMetadata(version=1).encode())
    assert directory.start(initial_nodes=()).cluster_file.origin == ""


def test_corrected_settings_are_durable_before_a_peer_is_asked(directory, monkeypatch):
    directory.start()
    monkeypatch.setattr(bootstrap, "ask_to_start", AsyncMock(side_effect=IdentityFenced()))
    with pytest.raises(IdentityFenced):
        directory.start(shard_count=4)
    assert load_cluster_file(directory.path).shard_count == 4


@pytest.mark.parametrize(("alone", "is_replaced"), [("n1", False), ("n2", True)])
def test_a_corrupt_store_is_kept_if_it_has_the_only_copy_of_any_shard(directory, alone, is_replaced):
    directory.start()
    shards = (Shard(0, 0, 0, 1, (Placement(1, "n1"), Placement(2, "n2"))), Shard(1, 0, HASH_SPACE, 1, (Placement(1, alone),)))
    node_metadata.keep_directory(directory.store, ClusterMetadata(1, MapState(1, 3, shards)).encode())
    note_failure(directory.path, StorageDamaged("a block is corrupt", engine="rocksdb"))
    directory.start()
    assert (directory.path / DAMAGED).exists() == is_replaced


@pytest.mark.parametrize("setting", ["http_port", "metrics_port"])
async def test_a_new_node_notices_that_an_optional_port_is_in_use(tmp_path, setting):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        config = configured(tmp_path, ports=choose_ports(1, 3)[0], **{setting: taken.getsockname()[1]})
        with pytest.raises(OSError, match="ddress already in use"):
            await bootstrap.check_addresses(config)


def test_an_interrupted_first_start_keeps_its_secrets_if_the_file_is_gone(directory):
    config = directory.config(secrets_file=str(directory.path / "gone"))
    with pytest.raises(ConfigurationInvalid):
        first_credentials(config, directory.path)
    directory.path.mkdir(exist_ok=True)
    created = first_credentials(directory.config(), directory.path)
    assert first_credentials(config, directory.path).secrets.fingerprint == created.secrets.fingerprint
