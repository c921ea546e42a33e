"""Tests for offloading: a leader offloads only idle documents, and only after reading their pack back from its archive."""

import math
from types import SimpleNamespace

import pytest

from cluster.node.core.archiving import packing
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.packing import Packer
from cluster.shard.apply.cold_storage import ShelveOrder, offload_order
from cluster.shard.archive.identity import bind_to_address, encode_identity
from cluster.shard.archive.names import IDENTITY, PACKS
from cluster.shard.archive.packs import decode_pack
from tests.node.core.archiving.stub_node import CHAIN, CLUSTER, START_MS, Node, make_checkpoint, make_row, name_checkpoint

COLD_MS = 16_000
SIZE = len(make_checkpoint())
OBSTACLES = {
    "deposed": lambda node, replica: setattr(replica, "serves", False),
    "unhealthy": lambda node, replica: setattr(replica.health, "may_propose", False),
    "catching up": lambda node, replica: setattr(replica.request_tracker, "led_term", None),
    "divergence": lambda node, replica: replica.cache.doubts.documents.update(a=None),
    "peer with another archive": lambda node, replica: node.sharing.remove("n3"),
    "in use": lambda node, replica: replica.cache.held.update({("s", "a"): None}),
}


def start(*shards, keys="a", **config):
    """Return a node whose shards have been idle since entry 5 for exactly COLD_MS, its last replica, and the packer."""
    node = Node(*shards or [1])
    node.sharing, node.queried = {"n2", "n3"}, []
    node.store.objects[IDENTITY] = encode_identity(CLUSTER, bytes(16))
    for replica in node.replicas.values():
        marks = ((START_MS - COLD_MS, 5), (START_MS - COLD_MS + 1, 9))
        replica.set_progress(marks=marks, archive=bind_to_address(bytes(16), "bucket"))
        for key in keys:
            replica.put(key)
    config = ArchiveConfig(**{"cold_after_ms": COLD_MS, "cold_bytes_min": SIZE, "address": "bucket"} | config)
    packer = Packer(node, config, 7, node.uploads, node.downloads, node.sharing.__contains__, node.queried.extend)
    return node, replica, node.drive(packer)


def list_offloaded(replica):
    return "".join(command.key for command in replica.cold.commands)


def test_only_idle_live_documents_of_a_suitable_size_are_offloaded(monkeypatch):
    monkeypatch.setattr(packing, "RECORD_BYTES_MAX", SIZE + 10)
    node, replica, _ = start()
    replica.put("b", applied_through=5, state=bytes(10))
    replica.put("c")
    replica.cache["c"] = SimpleNamespace(touched_ms=-COLD_MS, first_unsaved=0)
    unsuitable = [{"applied_through": 6}, {"state": bytes(11)}, {"chain": CHAIN[1:]}, {"alive": False}, {"frozen": "x"}]
    for key, fields in zip("defghijk", [*unsuitable, {"pack": "p"}, {"erased_ms": 1}, {}], strict=True):
        replica.put(key, **fields)
    replica.cache["k"] = SimpleNamespace(touched_ms=1 - COLD_MS, first_unsaved=0)
    node.run()

    (name,) = node.store.names(PACKS)
    assert [key for key, _ in decode_pack(name, node.store.read(name), CLUSTER).records] == [*map(name_checkpoint, "abc")]
    assert list_offloaded(replica) == "abc"
    assert 1 in node.schedule.ready
    assert offload_order(replica.cold.commands[0]) == ShelveOrder(CHAIN, name, node.cluster_id)


@pytest.mark.parametrize(("room", "is_corrupt", "is_packed"), [(0, False, True), (-1, False, False), (0, True, False)])
def test_the_last_row_is_packed_if_it_is_readable_and_fits_into_one_command(monkeypatch, room, is_corrupt, is_packed):
    monkeypatch.setattr(packing, "RECORD_BYTES_MAX", SIZE + len(make_row()) + room)
    node, replica, _ = start()
    node.put_row(replica, "a", (2, 3), make_row(), count=4)
    if is_corrupt:
        node.corrupt_history()
    node.run()

    order = offload_order(*replica.cold.commands)
    rows = decode_pack(order.pack, node.store.read(order.pack), CLUSTER).rows
    assert (order.last_row, rows) == (((2, 3), [(name_checkpoint("a"), 2, 3, 4, make_row())]) if is_packed else (None, []))


def test_a_pack_is_full_at_its_target_size_including_rows(monkeypatch):
    monkeypatch.setattr(packing, "PACK_BYTES", 2 * (SIZE + len(make_row())))
    node, replica, _ = start(keys="abcde")
    for key in "abcde":
        node.put_row(replica, key, (1, 1), make_row())
    node.run()

    names = node.store.names(PACKS)
    assert [[*map(len, decode_pack(name, node.store.read(name), CLUSTER))] for name in names] == [[2, 2], [2, 2], [1, 1]]
    assert [int(name.split("-")[-2]) for name in names] == [1, 2, 3]
    assert list_offloaded(replica) == "abcde"


def test_checkpoints_are_read_at_the_rate_of_bases(monkeypatch):
    monkeypatch.setattr(packing, "READ_BYTES", 1)
    node, replica, _ = start(keys="abc", base_bytes_per_second=SIZE)
    node.run(2_990)
    assert not node.asked

    node.run(20)
    assert list_offloaded(replica) == "abc"


@pytest.mark.parametrize("is_late", [False, True])
def test_a_shard_is_scanned_again_only_when_more_of_its_log_has_become_old(is_late):
    node, replica, packer = start(1, 0, 2)
    node.is_late = is_late
    node.run(999)
    assert [list_offloaded(each) for each in node.replicas.values()] == ["a", "", "a"], "the system shard stays on disk"

    replica.put("b", applied_through=9)
    node.run(1)
    assert list_offloaded(replica) == "aab"
    node.run(5_000)
    assert list_offloaded(replica) == "aab"
    assert packer.deadline_ms == 7_000


def test_the_pause_between_passes_is_at_most_an_hour_and_offloading_can_be_off():
    node, _, packer = start(cold_after_ms=1e9)
    node.run()
    assert packer.deadline_ms == 3_600_000
    assert start(cold_after_ms=0)[2].deadline_ms == math.inf


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_nothing_is_uploaded_while_a_document_cannot_be_offloaded(obstacle):
    node, replica, _ = start()
    OBSTACLES[obstacle](node, replica)
    node.run()

    assert not node.asked
    assert node.queried == [replica] * (obstacle == "peer with another archive")


@pytest.mark.parametrize("event", [*OBSTACLES, "split", "elected", "start over"])
def test_nothing_is_offloaded_if_an_obstacle_appears_during_the_upload(event):
    node, replica, packer = start()
    node.hang(PACKS)
    node.run()
    events = OBSTACLES | {
        "split": lambda *_: setattr(replica.cache, "interval", (0, 1)),
        "elected": lambda *_: replica.elect(),
        "start over": lambda *_: packer.start_over(node.now_ms),
    }
    events[event](node, replica)
    node.hang()
    node.run()

    assert node.store.names(PACKS)
    assert not replica.cold.commands


def test_a_scan_ends_with_its_leadership():
    node, replica, _ = start()
    node.tick()
    replica.serves = False
    node.run()

    assert not node.asked


@pytest.mark.parametrize("wrong_read", [0, 1, 2])
def test_a_pack_counts_only_if_it_is_intact_and_the_archive_has_the_same_id_before_and_after(monkeypatch, wrong_read):
    node, replica, _ = start()
    read, reads = node.store.read, iter(range(100))
    other = encode_identity(CLUSTER, b"x" * 16)
    monkeypatch.setattr(node.store, "read", lambda name: other if next(reads) == wrong_read else read(name))
    node.run(999)
    assert node.store.names(PACKS)
    assert not replica.cold.commands

    node.run(1)
    assert list_offloaded(replica) == "a"


def test_an_upload_is_abandoned_after_three_hours():
    node, replica, _ = start()
    replica.set_progress(marks=replica.progress.marks[:1])
    node.hang("-0000000001-")
    node.run(3 * 3_600_000 - 1)
    assert len(node.asked) == 1

    node.run(1)
    node.hang()
    node.run()
    assert "-0000000002-" in offload_order(*replica.cold.commands).pack
    assert sum("-0000000001-" in name for name in node.asked) == 1, "the late pack is not read back"


def test_a_corrupt_checkpoint_ends_the_scan_and_is_reported_to_the_replica():
    node, replica, _ = start()
    replica.stored.damaged = {"checkpoints"}
    node.run()

    assert len(replica.faults) == 1
    assert node.changed == [1]
    assert not node.asked
