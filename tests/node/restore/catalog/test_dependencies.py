"""Tests that a plan reads the packs, code and large files that it needs, and rejects only steps that would worsen a loss."""

from __future__ import annotations

from itertools import count

import pytest

from chaos.sim.bare_admin import run_command
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.runtime import RESTORE_CHANNEL
from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Kind
from cluster.node.archive.base_checks import BaseVerifier
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.apply.imports import ImportOrder
from cluster.shard.archive.bases import encode_code
from cluster.shard.archive.names import CODE, DAY_MS, FILES, PACKS, code_name, pack_name
from cluster.shard.archive.packs import Pack, decode_pack, encode_pack
from cluster.shard.model.document import STUB_FORMAT, decode_head
from cluster.shard.recovery.plan import Origin, RecoveryPlan
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.storage.engine import Batch, Family
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted
from tests.node.core.archiving import large_files
from tests.node.core.archiving.archived_cluster import COLD, is_cold
from tests.node.core.archiving.store import Store, add, ask, shard_of, started
from tests.node.core.files import album
from tests.node.core.recoveries import command, recover
from tests.node.restore.archives import forget_deployments
from tests.node.restore.restored import record, restored

pytestmark = pytest.mark.slow

LOST = ("n2", "n3")


def damage(store: Store, prefix: str) -> list[str]:
    names = store.names(prefix)
    assert names
    store.objects.update({name: store.objects[name][:-5] for name in names})
    return names


def lose_majority(store: Store) -> None:
    for name in LOST:
        store.world.nodes[name].crash()
    store.world.run(500)


def drop_replica(store: Store) -> None:
    """n1 has no replica of tally/a."""
    core, shard = store.world.nodes["n1"].core, shard_of(store.world)
    core.replica_set.custody.retire(shard, core.replicas[shard].raft.term, "a test")
    core.replica_set.custody.give_up(shard)


def planned(store: Store, **options: bool) -> tuple[Recovery, RecoveryPlan]:
    work = command(store.world, *LOST, store=store)
    return work, run_command(work.plan(**options), store.world.run)


@pytest.fixture
def offloaded(monkeypatch: pytest.MonkeyPatch) -> Store:
    """The majority has offloaded tally/a while n1 was cut off."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, store, client = started(COLD)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 5}).failure is None
    store.run(200)
    world.cut_off("n1")
    for _ in range(200):
        store.run(100)
        if {decode_head(each).format for each in world.records("a")[1:]} == {STUB_FORMAT}:
            store.run(300)
            return store
    raise AssertionError("it was never offloaded")


def test_a_recovery_does_not_trade_the_last_copy_of_a_document_for_an_unreadable_pack(offloaded: Store) -> None:
    lose_majority(offloaded)
    assert not any(each.caution for each in planned(offloaded)[1].shards)
    (pack,) = damage(offloaded, PACKS)
    with pytest.raises(ArchiveDamaged, match=r"tally/a.*--without-archive") as refused:
        planned(offloaded)
    assert refused.value.details["object"] == pack
    del offloaded.objects[pack]
    with pytest.raises(ArchiveDamaged, match="tally/a"):
        planned(offloaded)
    work, plan = planned(offloaded, skip_unreadable=True)
    assert list(work.problems) == [pack]
    assert ["tally/a" in each.caution for each in plan.shards].count(True) == 1
    recover(offloaded.world, *LOST)
    assert b"5" in offloaded.world.client("n1").insist(Kind.READ, "a").payload


def test_a_pack_without_a_digest_counts_only_if_it_has_the_records_of_its_stubs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    monkeypatch.setattr("cluster.node.core.archiving.packing.pack_name", lambda *parts: pack_name(*parts).rpartition("-")[0])
    world, store, client = started(COLD)
    earlier = world.records("a")[0]
    assert client.insist(Kind.SEND, "a", "add", {"amount": 5}).failure is None
    store.run(5_000)
    assert is_cold(world, "a")
    archive = Archive(store, "")
    base = plan_restore(archive).sources[shard_of(world)].base
    assert base is not None
    (name,) = base.end.packs
    assert not any(damage for _, damage in BaseVerifier(archive).read(*base))
    ((stored, _),) = decode_pack(name, store.objects[name], "").records
    store.objects[name] = encode_pack("", 2, name, Pack([(stored, earlier)], []))
    assert [each for each, damage in BaseVerifier(archive).read(*base) if damage] == [name]
    plan = plan_restore(archive)
    assert "different history" in plan.catalog.problems[name]
    assert plan.sources[shard_of(world)].base != base


def test_a_later_round_of_a_recovery_checks_what_the_agreed_plan_did_not_load(offloaded: Store) -> None:
    """The first plan is made without the archive's histories, so only a later one loads the SHELVE."""
    lose_majority(offloaded)
    damage(offloaded, PACKS)
    work = command(offloaded.world, *LOST, store=offloaded)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Recovery, "_build_plan", lambda work, surveys, timeline: plan_recovery(surveys, work._lost))
        agreed = run_command(work.plan(), offloaded.world.run)
    with pytest.raises(RecoveryInterrupted, match="tally/a"):
        run_command(work.carry_out(agreed, "a test", lambda step: None), offloaded.world.run)
    assert decode_head(offloaded.world.records("a")[0]).format != STUB_FORMAT


def test_a_recovery_falls_back_from_a_damaged_base() -> None:
    world, store, _ = started(ArchiveConfig(every_ms=100, base_commands=5))
    store.run(500)
    world.cut_off("n1")
    store.run(2_500)
    client = world.client("n2")
    add(client, store, 7)
    store.run(1_500)
    before, shard = record(world, "a"), shard_of(world)
    name = store.bases(shard)[-1][0].records(0)
    damage(store, name)
    lose_majority(store)
    drop_replica(store)
    work, plan = planned(store)
    assert (list(work.problems), [each.origin for each in plan.shards if each.shard == shard]) == ([name], [Origin.ARCHIVE])
    run_command(work.carry_out(plan, "a test", lambda step: None), world.run)
    assert record(world, "a") == before


def test_a_recovery_needs_no_pack_of_a_document_that_was_rehydrated(offloaded: Store) -> None:
    assert ask(offloaded, offloaded.world.client("n2"), Kind.SEND, "a", "add", {"amount": 1}).failure is None
    offloaded.run(300)
    before = record(offloaded.world, "a")
    lose_majority(offloaded)
    damage(offloaded, PACKS)
    recover(offloaded.world, *LOST, store=offloaded)
    assert record(offloaded.world, "a") == before


def test_a_lost_pack_is_only_reported_if_no_replica_survives(offloaded: Store) -> None:
    offloaded.run(1_000)
    lose_majority(offloaded)
    (pack,) = damage(offloaded, PACKS)
    drop_replica(offloaded)
    work, plan = planned(offloaded)
    assert [each.origin for each in plan.shards if "tally/a" in each.caution] == [Origin.ARCHIVE]
    assert list(work.problems) == [pack]


def test_a_recovery_needs_damaged_code_only_if_no_survivor_has_it() -> None:
    world, store, _ = started()
    store.run(500)
    world.cut_off("n1")
    store.run(2_500)
    assert world.client("n2").insist(Kind.CREATE, "later").failure is None
    store.run(300)
    lose_majority(store)
    (name,) = damage(store, CODE)
    assert list(planned(store)[0].problems) == [name]
    batch = Batch()
    batch.delete(Family.BUNDLES, bytes.fromhex(name.removeprefix(CODE)))
    world.nodes["n1"].engine.write(batch)
    with pytest.raises(ArchiveDamaged, match=r"no survivor has this code.*--without-archive"):
        planned(store, skip_unreadable=True)


def test_the_plan_of_a_restore_refuses_damaged_code_only_if_it_is_needed() -> None:
    world, store, client = started()
    add(client, store, 3)
    store.run(1_000)
    unused = code_name(bundle_hash(b"unused"))
    store.objects[unused] = encode_code("", b"unused")[:-5]
    assert list(plan_restore(Archive(store, "")).catalog.problems) == [unused]
    assert record(restored(store), "a") == record(world, "a")
    del store.objects[unused]
    (name,) = damage(store, CODE)
    assert record(restored(store), "a") == record(world, "a")  # the log has the deployment
    forget_deployments(store)
    with pytest.raises(ArchiveDamaged, match=f"{name}.*from a copy"):
        plan_restore(Archive(store, ""))


def test_code_that_arrives_during_planning_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    world, store, client = started()
    add(client, store, 3)
    store.run(1_000)
    forget_deployments(store)
    archive, listings = Archive(store, ""), count()
    monkeypatch.setattr(archive, "names", lambda prefix: [] if prefix == CODE and not next(listings) else store.names(prefix))
    plan = plan_restore(archive)
    assert not plan.catalog.problems
    monkeypatch.setattr("tests.node.restore.restored.plan_restore", lambda *arguments, **options: plan)
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.parametrize("base_every_ms", [500.0, DAY_MS], ids=["in a base", "in the log"])
def test_plans_report_a_damaged_large_file(base_every_ms: float) -> None:
    world, store, _ = large_files.archived(base_every_ms=base_every_ms)
    store.run(500)
    world.cut_off("n1")
    store.run(2_500)
    large_files.hung(world.client("n2"))
    store.run(1_500)
    lose_majority(store)
    (name,) = damage(store, FILES)
    catalog, (work, _) = plan_restore(Archive(store, large_files.CLUSTER.hex())).catalog, planned(store)
    in_log = base_every_ms == DAY_MS
    assert (set(catalog.problems), catalog.files_unarchived) == (({name}, 1) if in_log else ({name, FILES}, 0))
    assert (set(work.problems), work.files_unarchived) == ({name}, 1)


def test_a_plan_that_only_lists_large_files_notices_a_missing_one_but_reads_none() -> None:
    world, store, _ = large_files.archived()
    large_files.hung(world.client())
    store.run(1_500)
    (name,) = damage(store, FILES)
    catalog = plan_restore(Archive(store, large_files.CLUSTER.hex()), read_files=False).catalog
    assert (catalog.problems, catalog.files_unarchived) == ({}, 0)
    del store.objects[name]
    assert set(plan_restore(Archive(store, large_files.CLUSTER.hex()), read_files=False).catalog.problems) == {FILES}


@pytest.mark.parametrize("kind", [Kind.IMPORT, Kind.FORK, Kind.REPAIR], ids=["import", "fork", "restore"])
def test_a_plan_reports_a_missing_file_of_a_copied_state(kind: Kind) -> None:
    origin, client = album.opened()
    hash, data = large_files.hung(client)
    original = record(origin, "wall", "album")
    _, store, client = large_files.archived(base_every_ms=DAY_MS)
    store.run(1_000)
    uploads, code = {hash: album.uploaded(client, "wall", data)["upload"]}, original.code_hash.hex()
    if kind is not Kind.REPAIR:
        client.result(Kind.DELETE, "wall", space="album")
    order = {
        Kind.IMPORT: ImportOrder(original.index, code, original.state, uploads=uploads),
        Kind.FORK: ForkOrder("album/wall", (1, original.index), "", code, original.state),
        Kind.REPAIR: RepairOrder([], "undo", state=WholeState(code, original.state, ())),
    }[kind]
    client.result(kind, "wall", RESTORE_CHANNEL if kind is Kind.REPAIR else "", order, space="album")
    store.run(1_500)
    assert plan_restore(Archive(store, large_files.CLUSTER.hex())).catalog.files_unarchived == 0
    (name,) = large_files.names(store)
    del store.objects[name]
    plan = plan_restore(Archive(store, large_files.CLUSTER.hex()))
    assert (plan.catalog.files_unarchived, plan.files) == (1, True)
