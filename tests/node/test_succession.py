"""Tests that a new node takes over a data directory only when that is safe, and that its predecessor's files are kept."""

import json
from pathlib import Path

import pytest

from cluster.errors import ConfigurationInvalid, IdentityFenced, NodeRemoved
from cluster.foundation.config import load
from cluster.node import succession
from cluster.node.membership.data_directory import identity_for_joining, load_directory_identity
from cluster.node.safety_copies import KEEP_MS, ExpiringCopies
from cluster.node.succession import prepare_successor, record_instance, resolve_node

REMOVED = NodeRemoved("removed")
FENCED = IdentityFenced("fenced")
FILES = ("store/000001.sst", "secrets/key", "CLUSTER", "before-recovery/1/CLUSTER")


def instance(path, instance_id, node_id="moot-1", **more):
    listed = ",".join(f"moot-{number}=moot-{number}.moot:7400:7401:7402" for number in range(3))
    flags = {"node_id": node_id, "data_dir": path, "host": "0.0.0.0", "initial_nodes": listed, "instance_id": instance_id}
    return load(None, flags=flags | more)


@pytest.fixture
def used(tmp_path):
    """The directory of the node moot-1, which the instance `old` has run."""
    for name in FILES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    identity = {"cluster_id": "aa", "node_id": "moot-1", "store": "bb", "boot_generation": 4}
    (tmp_path / "IDENTITY").write_text(json.dumps(identity))
    record_instance(instance(tmp_path, "old"))
    return tmp_path


def contents(path):
    return {each.relative_to(path): each.read_bytes() for each in path.rglob("*") if each.is_file()}


def test_a_successor_has_a_new_identity_and_joins_through_the_other_initial_nodes(used):
    before = contents(used)
    assert prepare_successor(instance(used, "new"), REMOVED)

    (kept,) = (used / "predecessors").iterdir()
    assert contents(kept) == before
    successor = resolve_node(instance(used, "later"))
    identity = load_directory_identity(used)
    assert identity.node_id == successor.node_id != "moot-1"
    assert (identity.boot_generation, identity.cluster_id) == (0, b"")
    assert (successor.initial_nodes, successor.join) == ((), ("moot-0.moot:7401", "moot-2.moot:7401"))
    assert successor.advertised_host == "moot-1.moot"


@pytest.mark.parametrize(("instance_id", "refusal"), [("old", REMOVED), ("", REMOVED), ("new", FENCED)])
def test_a_directory_stays_unchanged_unless_a_new_instance_finds_its_node_removed(used, instance_id, refusal):
    before = contents(used)
    assert not prepare_successor(instance(used, instance_id), refusal)
    assert contents(used) == before


@pytest.mark.parametrize("refusal", [REMOVED, FENCED])
@pytest.mark.parametrize("was_joining", [False, True])
def test_an_instance_without_data_takes_one_new_name(tmp_path, refusal, was_joining):
    if was_joining:
        identity_for_joining(tmp_path, "moot-1")
    assert prepare_successor(instance(tmp_path, "new"), refusal)
    assert not prepare_successor(instance(tmp_path, "new"), refusal), "or it would restart in a loop"


@pytest.mark.parametrize("renames", range(6))
def test_the_next_start_finishes_an_interrupted_move(used, monkeypatch, renames):
    before = contents(used)
    allowed = [Path.rename] * renames
    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", lambda source, target: allowed.pop()(source, target))
        with pytest.raises(IndexError):
            prepare_successor(instance(used, "new"), REMOVED)

    resolve_node(instance(used, "new"))
    assert [each.name for each in used.iterdir()] == ["predecessors"]
    assert [contents(each) for each in (used / "predecessors").iterdir()] == [before]


@pytest.mark.parametrize("lost", ["store", "IDENTITY"])
def test_either_a_store_or_a_past_boot_keeps_a_fenced_node_from_being_replaced(used, lost):
    (used / lost).rename(used / "elsewhere")
    assert not prepare_successor(instance(used, "new"), FENCED)


def test_the_reserve_of_a_predecessor_is_freed(used):
    before = contents(used)
    (used / "store" / succession.RESERVE_FILE).write_bytes(b"reserved")
    prepare_successor(instance(used, "new"), REMOVED)
    assert [contents(each) for each in (used / "predecessors").iterdir()] == [before]


def test_the_files_of_a_predecessor_expire_unless_an_earlier_release_has_kept_them(used, monkeypatch):
    monkeypatch.setattr(succession, "wall_ms", lambda: 5_000)
    prepare_successor(instance(used, "new"), REMOVED)
    earlier = used / "predecessors" / "moot-1.k3_x9a2b"
    earlier.mkdir()
    copies = ExpiringCopies(used / "predecessors")
    assert copies.delete_expired(KEEP_MS) == 5_000
    copies.delete_expired(KEEP_MS + 5_000)
    assert list((used / "predecessors").iterdir()) == [earlier]


def test_each_stage_of_a_move_is_durable_before_the_next_begins(used, monkeypatch):
    def record_sync(directory):
        (target,) = (used / "predecessors").iterdir()
        stage = "marked" if (used / "store").exists() else "moved" if target.suffix == succession.UNFINISHED else "kept"
        synced.setdefault(stage, set()).add("target" if directory == target else str(directory.relative_to(used)))

    synced = {}
    monkeypatch.setattr(succession, "sync_directory", record_sync)
    prepare_successor(instance(used, "new"), REMOVED)
    assert synced == {"marked": {".", "predecessors"}, "moved": {".", "target"}, "kept": {"predecessors"}}


def test_only_listed_nodes_create_a_cluster(tmp_path):
    assert resolve_node(instance(tmp_path, "new")) == instance(tmp_path, "new")
    assert len(resolve_node(instance(tmp_path, "new", "moot-3", advertise="moot-3.moot")).join) == 3


def test_the_longest_name_has_a_successor(tmp_path):
    config = instance(tmp_path, "new", "n" * 63)
    assert prepare_successor(config, FENCED)
    assert resolve_node(config).node_id == load_directory_identity(tmp_path).node_id != config.node_id


@pytest.mark.parametrize("more", [{"processes": "2"}, {"init": "on"}])
def test_settings_that_rule_out_a_successor_are_rejected(tmp_path, more):
    with pytest.raises(ConfigurationInvalid, match="instance_id"):
        instance(tmp_path, "new", **more)
