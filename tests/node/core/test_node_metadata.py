"""Tests that a node's own metadata survives a power failure, and that damage to it is reported or contained."""

from unittest.mock import Mock

import pytest

from cluster.errors import LogLost, StorageDamaged
from cluster.node.core import assembly
from cluster.node.core import node_metadata as metadata
from cluster.node.core.node_metadata import Phase, RelocatedCopyRecord
from cluster.shard.map.map import bootstrap
from cluster.shard.recovery.surveys import Continuation, Extent
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.lone_node import LoneNode

MAP = bootstrap(["n1", "n2", "n3"], 2, 3)
RECORD = metadata.read_held(MemoryEngine(), "n1", MAP)[1]
COPIES = [RelocatedCopyRecord(RECORD, Phase.ASIDE, place) for place in (keys.aside(1), 77)]
PLAN = [Continuation(1, 2, 3, 4, Extent(5, 6, 7), ("n2",), history_deleted=8)]


def write(engine, change, *arguments):
    batch = Batch()
    change(batch, *arguments)
    engine.write(batch)
    return batch


def load(engine):
    return metadata.load(engine, metadata.read_held(engine, "n1", MAP))


def test_a_new_directory_keeps_its_store_id_and_its_first_replicas():
    engine = MemoryEngine()
    store = metadata.own_store(engine, lambda size: b"a" * size)
    engine = engine.crash(0)
    assert metadata.own_store(engine, bytes) == store == b"a" * 16

    assert not load(engine).blank
    records = metadata.read_held(engine.crash(0), "n9", MAP)
    del records[0]
    assert (list(records), len(records), records[1].replica) == ([1, 2], 2, MAP.shard(1).replica_on("n1"))


@pytest.mark.parametrize("joined", [False, True])
def test_a_joined_or_replaced_directory_has_no_first_replicas(joined):
    engine = MemoryEngine()
    if joined:
        metadata.begin_joined(engine, b"store", b"directory")
    else:
        metadata.start_over(engine, b"store")
        engine = engine.crash(0)
        metadata.keep_directory(engine, b"directory")

    engine = engine.crash(0)
    assert (metadata.own_store(engine, bytes), metadata.directory(engine)) == (b"store", b"directory")
    assert (len(load(engine).records), load(engine).blank) == (0, not joined)


def test_records_keep_the_keys_of_earlier_releases():
    engine = MemoryEngine()
    assert not metadata.read_held(engine, "n9", MAP)
    write(engine, metadata.remember_held, RECORD)
    for copy in COPIES:
        write(engine, metadata.remember_aside, copy)

    for key in (b"\0held/\0\0\0\x01", b"\0aside/\0\0\0\x01", b"\0further-aside/\0\0\0\x4d"):
        assert engine.get(Family.META, key) is not None


def test_what_is_remembered_is_loaded_again():
    engine = MemoryEngine()
    for change, *arguments in [
        (metadata.remember_store, "n2", b"store"),
        (metadata.remember_barred, "n3"),
        (metadata.remember_agreed, PLAN),
        (metadata.remember_ended_timelines, {1: 2}),
        (metadata.remember_timeline_ceiling, 1 << 63),
        (metadata.remember_cluster_ahead, 1 << 62),
        *[(metadata.remember_aside, copy) for copy in COPIES],
    ]:
        write(engine, change, *arguments)

    stored = load(engine)
    assert (stored.peer_stores, stored.agreed, stored.ended_timelines) == ({"n2": b"store"}, PLAN, {1: 2})
    assert (stored.timeline_ceiling, metadata.cluster_ahead(engine), metadata.read_barred(engine)) == (1 << 63, 1 << 62, {"n3"})
    for count in (0, 1):
        assert metadata.aside(engine) == {copy.place: copy for copy in COPIES[count:]}
        write(engine, metadata.forget_aside, COPIES[count])
    assert metadata.aside(engine) == {}


@pytest.mark.parametrize("name", [b"agreed", b"ended-lines", b"divergences", b"held/1", b"aside/1", b"further-aside/1"])
def test_a_value_that_does_not_decode_or_has_a_wrong_checksum_is_reported_as_damage(name):
    engine, key = MemoryEngine(), b"\x00" + name
    write(engine, Batch.put, Family.META, key, keys.seal(Family.META, key, b"\x01"))
    metadata.verify(engine)
    with pytest.raises(StorageDamaged):
        load(engine)

    write(engine, Batch.put, Family.META, key, b"\x01" * 20)
    with pytest.raises(StorageDamaged):
        metadata.verify(engine)


@pytest.mark.parametrize("error", [StorageDamaged, LogLost])
def test_a_replica_that_cannot_be_opened_stays_lost_after_a_power_failure(monkeypatch, error):
    engine = MemoryEngine()
    with monkeypatch.context() as patch:
        patch.setattr(assembly, "open_replica", Mock(side_effect=error("rot")))
        node = LoneNode("n1", engine=engine)
    assert node.core.replica_set.registry.records[1].lost == RECORD.replica

    record = load(engine := engine.crash(0)).records[1]
    assert (record.replica, record.lost, record.why) == (0, RECORD.replica, "rot")
    assert not LoneNode("n1", engine=engine).core.replicas


@pytest.mark.parametrize(
    ("share", "is_unshared"),
    [
        (lambda engine: None, True),
        (lambda engine: write(engine, metadata.remember_store, "n2", b"store"), False),
        (lambda engine: metadata.begin_joined(engine, b"store", b"metadata"), False),
        (lambda engine: metadata.start_over(engine, b"store"), False),
    ],
    ids=["new", "met a peer", "joined", "replaced a lost one"],
)
def test_a_directory_is_unshared_only_until_another_node_may_depend_on_it(share, is_unshared):
    engine = MemoryEngine()
    share(engine)
    assert metadata.is_unshared(engine) == is_unshared


def test_an_unshared_directory_can_start_again_with_another_map_and_keeps_its_store_id():
    engine = MemoryEngine()
    store = metadata.own_store(engine, lambda size: b"a" * size)
    metadata.read_held(engine, "n1", MAP)
    write(engine, lambda batch: metadata.forget_first_replicas(engine, batch))

    other = bootstrap(["n1"], 1, 1)
    assert metadata.read_held(engine, "n1", other) == metadata.read_held(MemoryEngine(), "n1", other)
    assert metadata.own_store(engine, bytes) == store
