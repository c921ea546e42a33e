"""Tests that a restore reports every lost document if a split is missing from the archive, or was lost or repeated."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from chaos.sim.bare_admin import run_command
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.survivors import ArchiveSource
from cluster.shard import apply_loop
from cluster.shard.archive.bases import encode_end
from cluster.shard.archive.names import BASES, ERASED, LOGS
from cluster.shard.map.hashing import key_hash
from cluster.shard.recovery.plan import Origin
from tests.node.core.moving import move
from tests.node.core.recoveries import command, recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, PARENT
from tests.node.restore.archives import forget_bases, lose
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
    child_on_lost_nodes,
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("splits", [1, 2])
def test_a_split_that_the_archive_lacks_is_kept_if_a_history_was_erased_after_it(splits: int) -> None:
    cluster = Cluster()
    before = cluster.last()
    cluster.split()
    if splits == 2:
        cluster.split(CHILD, key_hash("tally", HIGH))
    cluster.erase(HIGH)
    cluster.lose_after(PARENT, before)
    assert cluster.restored() == [[7], [7]]
    assert cluster.plan().unverified[0].startswith("the split that created shard 2 is not archived, but the shard is kept")


def test_a_document_that_is_omitted_for_the_erasure_of_its_history_is_reported() -> None:
    cluster = Cluster()
    at_ms = cluster.world.wall_ms
    cluster.store.run(100)
    cluster.erase(LOW, history=False)
    cluster.erase(HIGH)
    erased = cluster.plan(at_ms=at_ms).erased
    assert (len(erased), len(erased.histories)) == (2, 1)


def test_a_recovered_child_is_restored_although_its_parent_was_recovered_from_before_the_split() -> None:
    cluster = Cluster()
    cluster.isolate("n1")
    unsplit = cluster.last(SYSTEM_SHARD)
    before = cluster.last()
    cluster.add(5, LOW)
    gap_end = cluster.last()
    cluster.split()
    cluster.add(8, HIGH)
    lose_nodes(cluster.world, "n2", "n3")
    cluster.drop(lambda part: part.shard == PARENT and before < part.last <= gap_end)
    recover(cluster.world, "n2", "n3", store=cluster.store, dated=True)
    cluster.store.run(2_000)
    cluster.add(9, HIGH, at="n1")
    cluster.lose_after(SYSTEM_SHARD, unsplit)
    cluster.drop(lambda part: part.shard == SYSTEM_SHARD and part.timeline)
    assert cluster.restored(latest=True, before_gaps=True) == [[7], [7, 8, 9]]
    assert cluster.restored() == [[7], [7, 8, 9]]


def test_an_erasure_in_an_abandoned_child_costs_no_document() -> None:
    cluster = Cluster()
    store = cluster.store
    cluster.isolate("n1")
    cluster.split()
    cluster.erase(HIGH)
    forget_bases(store, CHILD)
    lose_nodes(cluster.world, "n2", "n3")
    recover(cluster.world, "n2", "n3")
    store.run(2_000)
    cluster.add(8, HIGH, at="n1")
    cluster.drop(lambda part: (part.shard, part.timeline) == (PARENT, 0))  # as retention does, once the new timeline has bases
    assert (cluster.restored(), len(cluster.plan().erased), cluster.plan().left_out) == ([[7], [7, 8]], 0, [])


@pytest.mark.parametrize("latest", [False, True])
def test_a_plan_that_wrongly_drops_a_child_reports_its_commands(monkeypatch: pytest.MonkeyPatch, *, latest: bool) -> None:
    cluster = Cluster()
    before = cluster.last()
    cluster.split()
    cluster.add(8, HIGH, HIGH)
    cluster.lose_after(PARENT, before)
    monkeypatch.setattr("cluster.node.restore.restore.superseded_shards", lambda *_: {CHILD})
    monkeypatch.setattr("cluster.node.restore.planning.consistency._unusable", lambda *_: ())
    assert [(row.shard, row.commands) for row in cluster.plan(latest=latest).left_out] == [(CHILD, 2)]


def test_a_plan_that_revives_an_abandoned_child_reports_the_later_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    cluster.isolate("n1")
    cluster.split()
    lose_nodes(cluster.world, "n2", "n3")
    cluster.store.refuses = lambda name: name.startswith(BASES)
    recover(cluster.world, "n2", "n3", dated=True)
    cluster.add(8, LOW, HIGH, at="n1")
    cluster.store.run(2_000)
    cluster.drop(lambda part: part.shard == SYSTEM_SHARD and part.timeline)
    assert PARENT not in [row.shard for row in cluster.plan().left_out]
    monkeypatch.setattr("cluster.node.restore.restore.superseded_shards", lambda *_: set())
    assert [(row.shard, row.commands) for row in cluster.plan().left_out] == [(PARENT, 1)]


@pytest.mark.parametrize("later", [[], [8]])
def test_an_erasure_that_a_recovered_child_ships_again_does_not_count_as_later(later: list[int]) -> None:
    """A split has no time. Without a later command it belongs to the moment, and the child has no base of that moment."""
    cluster = Cluster(nodes=5)
    for key in (LOW, HIGH):
        cluster.erase(key)
    at_ms, before = cluster.world.wall_ms, cluster.last()
    cluster.store.run(100)
    for amount in later:
        cluster.add(amount, LOW)
    child_on_lost_nodes(cluster)
    forget_bases(cluster.store, PARENT, before)
    recover(cluster.world, "n3", "n4", "n5", store=cluster.store)
    cluster.store.run(2_000)
    assert len(cluster.store.names(ERASED)) == 4
    assert (cluster.restored(at_ms=at_ms), cluster.restored()) == ([[7], [7]], [[7, *later], [7]])


@pytest.mark.parametrize("latest", [False, True])
def test_the_commands_of_a_shard_that_no_archived_log_announces_are_reported(*, latest: bool) -> None:
    cluster = Cluster()
    ends = {shard: cluster.last(shard) for shard in (SYSTEM_SHARD, PARENT)}
    cluster.split()
    cluster.add(8, HIGH, HIGH)
    for shard, last in ends.items():
        cluster.lose_after(shard, last)
    forget_bases(cluster.store, CHILD)
    assert cluster.restored(latest=latest) == [[7], [7]]
    assert [(row.shard, row.commands, row.in_latest) for row in cluster.plan(latest=latest).left_out] == [(CHILD, 2, False)]


def test_a_shard_that_only_its_base_announces_is_kept_if_it_has_erased_a_history() -> None:
    cluster = Cluster()
    ends = {shard: cluster.last(shard) for shard in (SYSTEM_SHARD, PARENT)}
    cluster.split()
    cluster.add(8, HIGH)
    cluster.erase(HIGH)
    for shard, last in ends.items():
        cluster.lose_after(shard, last)
    assert (cluster.restored(), len(cluster.plan().erased)) == ([[7], [7, 8]], 0)


def test_a_restore_keeps_the_child_of_a_parent_that_was_recovered_without_its_range() -> None:
    """Until its next base, the archive shows the parent with the range that it had before the split."""
    cluster = Cluster(nodes=4)
    world, store = cluster.world, cluster.store
    move(world, "n1", "n4")
    store.run(500)
    before = cluster.last()
    cluster.split()
    cluster.add(8, HIGH)
    lose_nodes(world, "n2", "n3", "n4")
    cluster.lose_after(PARENT, before)
    store.refuses = lambda name: name.startswith(f"{BASES}{PARENT:05d}")
    plan = recover(world, "n2", "n3", "n4", store=store)
    assert [each.origin for each in plan.shards[1:]] == [Origin.ARCHIVE, Origin.ARCHIVE]
    cluster.add(9, LOW, HIGH, at="n1")
    store.run(5_000)
    assert (cluster.restored(), cluster.plan().left_out) == ([[7, 9], [7, 8, 9]], [])


def test_a_base_from_after_a_split_counts_only_with_latest_while_it_is_all_that_its_timeline_has() -> None:
    cluster = Cluster(base_commands=4)
    lose_nodes(cluster.world, "n1", "n3")
    cluster.store.refuses = lambda name: name.startswith(LOGS)
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.split()
    cluster.add(8, *[LOW] * 4)
    cluster.store.run(2_000)
    bases = [
        base
        for timeline in read_catalog(Archive(cluster.store, "")).timelines.values()
        for base in timeline.bases
        if base.name.timeline
    ]
    after_split = [base for base in bases if base.name.shard == PARENT and base.end.end == AT]
    assert after_split
    for base in set(bases).difference(after_split):
        del cluster.store.objects[base.name.end]
    assert cluster.restored(latest=True) == [[7, 8, 8, 8, 8], [7]]
    assert cluster.restored() == [[7], [7]]
    assert list(plan_restore(Archive(cluster.store, ""), latest=True).catalog.before_gaps) == [CHILD], "the plan says so"


def test_a_child_comes_from_the_log_of_a_parent_without_a_base() -> None:
    cluster = Cluster(nodes=5)
    before = cluster.last()
    child_on_lost_nodes(cluster)
    lose(cluster.store, PARENT, before)
    forget_bases(cluster.store, PARENT, -1)
    cluster.store.away = True
    assert recover(cluster.world, "n3", "n4", "n5", store=cluster.store).dead == ()
    assert cluster.world.client("n1").insist(Kind.READ, HIGH).payload == b'{"numbers":[0,7]}'


@pytest.mark.parametrize("split_in", ["the archive", "the survivor's log"])
def test_a_child_keeps_the_entries_of_its_parent_only_up_to_the_split(split_in: str, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    world, survivor = cluster.world, cluster.world.nodes["n1"]
    if split_in == "the archive":
        cluster.isolate("n1")
    else:
        if world.leader_of(PARENT) is survivor:
            survivor.core.replica_set.changes.transfer(PARENT, "n2", world.now_ms)
            world.run(500)
        apply_some = apply_loop._apply_some
        stopped = survivor.core.replicas[PARENT]
        monkeypatch.setattr(apply_loop, "_apply_some", lambda self, *rest: self is not stopped and apply_some(self, *rest))
    cluster.split()
    (division,) = cluster.plan().catalog.divisions[CHILD]
    cluster.add(8, HIGH, LOW, LOW, LOW)
    lose_nodes(world, "n2", "n3")
    cluster.lose_after(CHILD, 0)
    forget_bases(cluster.store, PARENT, -1)  # the archive can only continue the survivor's log
    cluster.drop(lambda part: part.first == 1)
    work = command(world, "n2", "n3", store=cluster.store if split_in == "the archive" else None)
    _, parent, child = run_command(work.plan(), world.run).shards
    assert (child.origin, child.kept) == (Origin.PARENT, (0, division.at))
    assert parent.kept > child.kept


def test_a_recovery_warns_of_the_erasures_that_it_loses() -> None:
    cluster = Cluster()
    cluster.erase(LOW, history=False)
    cluster.isolate("n1")
    before = cluster.last()
    cluster.erase(HIGH, history=False)
    lose_nodes(cluster.world, "n2", "n3")

    def lost() -> list[ShardId]:
        work = command(cluster.world, "n2", "n3", store=cluster.store)
        run_command(work.plan(), cluster.world.run)
        return [each.shard for each in work.lost_erasures]

    assert lost() == []
    cluster.lose_after(PARENT, before)
    assert lost() == [PARENT]


def with_erasure_after_a_gap() -> Cluster:
    cluster = Cluster()
    cluster.erase(LOW)
    cluster.isolate("n1")
    before = cluster.last()
    cluster.add(8, LOW)
    gap = cluster.last()
    cluster.erase(HIGH, history=False)
    lose_nodes(cluster.world, "n2", "n3")
    cluster.drop(lambda part: part.shard == PARENT and before < part.last <= gap)
    return cluster


def test_a_recovery_repeats_the_erasures_that_follow_a_gap_in_the_archive() -> None:
    cluster = with_erasure_after_a_gap()
    work = command(cluster.world, "n2", "n3", store=cluster.store)
    run_command(work.plan(), cluster.world.run)
    assert [each.subject for each in work.pending_erasures] == [f"tally/{HIGH}"]


@pytest.mark.parametrize("is_reused", [False, True])
def test_a_resumed_recovery_repeats_the_erasures_once_and_spares_a_new_document(monkeypatch, is_reused) -> None:
    cluster = with_erasure_after_a_gap()
    world = cluster.world
    recover(world, "n2", "n3", store=cluster.store)  # it ends before the erasures
    world.restart_all()
    world.run(3_000)
    if is_reused:
        client = world.client("n1")
        assert client.insist(Kind.DELETE, HIGH).failure is None
        assert client.insist(Kind.CREATE, HIGH).failure is None

    monkeypatch.setattr("cluster.tools.admin.recovery.repeat_erasure", erase := AsyncMock())
    steps = []
    for _ in range(2):
        work = command(world, "n2", "n3")
        assert run_command(work.plan(), world.run).done
        run_command(work.repeat_erasures(steps.append), world.run)
    assert [call.args[1].subject for call in erase.call_args_list] == ([] if is_reused else [f"tally/{HIGH}"])
    assert ["its key has a new document" in step for step in steps] == [is_reused]


def test_a_recovery_finishes_its_erasures_although_their_space_is_deleted() -> None:
    cluster = with_erasure_after_a_gap()
    world = cluster.world
    recover(world, "n2", "n3", store=cluster.store)
    world.run(1_000)
    world.tell_system_at("n1", "delete_space", {"space": "tally"})
    world.run(500)
    work = command(world, "n2", "n3")
    run_command(work.plan(), world.run)
    steps = []
    run_command(work.repeat_erasures(steps.append), world.run)
    assert (steps, work.pending_erasures) == ([f"tally/{HIGH} is deleted with its space"], [])


def test_a_recovery_names_an_erasure_that_it_can_neither_keep_nor_repeat(monkeypatch) -> None:
    cluster = with_erasure_after_a_gap()
    monkeypatch.setattr(ArchiveSource, "repeatable_erasures", lambda *_: {})  # as for a halted source
    work = command(cluster.world, "n2", "n3", store=cluster.store)
    run_command(work.plan(), cluster.world.run)
    assert [each.subject for each in work.unrepeatable_erasures] == [f"tally/{HIGH}"]


def test_a_recovery_warns_of_a_base_whose_entries_the_archive_lacks() -> None:
    cluster = Cluster(nodes=4)
    lost = [name for name, node in cluster.world.nodes.items() if PARENT in node.core.replicas]
    lose_nodes(cluster.world, *lost)
    base, end, _ = cluster.store.bases(PARENT)[-1]
    for ahead in (0, 1):
        cluster.store.objects[base.end] = encode_end("", 1, base, replace(end, through=cluster.last() + ahead))
        plan = run_command(command(cluster.world, *lost, store=cluster.store).plan(), cluster.world.run)
        assert [each.shard for each in plan.shards if "while commands ran" in each.caution] == [PARENT] * ahead


def test_a_marker_alone_keeps_a_document_out_of_an_abandoned_child_in_the_map() -> None:
    cluster = Cluster(base_commands=8)
    cluster.isolate("n2")
    cluster.world.tell_system_at("n1", "split", {"shard": PARENT, "at": AT})
    cluster.store.run(2_000)
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    cluster.erase(LOW)
    cluster.erase(HIGH, history=False)
    cluster.split()
    cluster.add(8, *[LOW] * 8)
    cluster.store.run(1_500)
    for shard in cluster.plan().catalog.mapped:
        for base, end, _ in cluster.store.bases(shard):
            if base.timeline and (shard, end.end) != (PARENT, AT):
                del cluster.store.objects[base.end]
    cluster.drop(lambda part: part.timeline)
    assert cluster.plan(latest=True).catalog.mapped == [SYSTEM_SHARD, PARENT, CHILD]
    low, high = cluster.restored(latest=True)
    assert (low[:2], high) == ([7, 8], "UNKNOWN_DOCUMENT")
