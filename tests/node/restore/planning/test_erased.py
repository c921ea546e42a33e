"""Tests that a restore to any point in time brings back everything except erased data."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.cli.backup.plan import cut_fields, say_cut
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.replayed import Erasure
from cluster.node.restore.catalog.source import Base, LogLineages, LogSegment, RestoreSource
from cluster.node.restore.planning.erased import erased_later
from cluster.node.restore.planning.layout import Layout
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.verify import verify, verify_with_plan
from cluster.raft.lineage import Lineage
from cluster.shard.archive.erasure_markers import ErasureMarkerName, encode_erased
from cluster.shard.archive.names import BASES, ERASED, LOGS
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import MapState, Shard
from cluster.shard.recovery.surveys import ArchivedHistory
from tests.node.core.archiving.identity.archive_checks import findings
from tests.node.core.archiving.store import Store, add, started
from tests.node.core.tally import session_id
from tests.node.core.world import Client, World
from tests.node.restore.archives import recover_from_the_first
from tests.node.restore.catalog.buckets import CLUSTER, Bucket
from tests.node.restore.restored import NODE, record, restored

ORDER = {"reason": "she asked for it", "history": False}
WHOLE = Shard(ShardId(1), 0, HASH_SPACE, 1, ())


def layout_of(source: RestoreSource) -> Layout:
    """One shard that is restored from its own source."""
    history = ArchivedHistory(WHOLE.shard, WHOLE.start, WHOLE.end, source.lineage.timeline, 1, 1, source.last, 0, True)
    return Layout(MapState(version=1, next_replica=1, shards=(WHOLE,)), {WHOLE.shard: source}, {WHOLE.shard: history})


def told(config: ArchiveConfig) -> tuple[World, Store, Client]:
    """Two documents that were changed in the same entries."""
    world, store, client = started(config)
    assert client.insist(Kind.CREATE, "b").failure is None
    for sequence in range(1, 9):
        both = [
            client.operation(Kind.SEND, key, "add", {"amount": sequence}, session=session_id(1), sequence=sequence)
            for key in "ab"
        ]
        client.submit_all(*both)
        world.run_until(lambda both=both: all(each.id in client.replies for each in both))
        store.run(150)
    return world, store, client


@pytest.fixture(autouse=True)
def _no_older_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)


def total(world: World, key: str) -> object:
    reply = world.client().insist(Kind.SEND, key, "add", {"amount": 0})
    return reply.payload if reply.failure is None else reply.failure.reason


@pytest.mark.slow
@pytest.mark.parametrize("base_commands", [5, 1_000_000])
def test_an_earlier_time_is_restored_without_data_erased_since(base_commands: int) -> None:
    world, store, client = told(ArchiveConfig(every_ms=100, base_commands=base_commands))
    before_ms, b = world.wall_ms, record(world, "b")
    store.run(1_000)
    assert client.insist(Kind.ERASE, "a", "", ORDER).failure is None
    assert client.insist(Kind.CREATE, "a").failure is None
    assert client.insist(Kind.SEND, "a", "add", {"amount": 5}).payload == b"5"
    store.run(1_000)
    assert len(store.names(ERASED)) == 1
    assert verify(Archive(store, "")).problems == {}
    earlier = restored(store, at_ms=before_ms)
    assert record(earlier, "b") == b
    assert (total(earlier, "a"), total(earlier, "b")) == ("UNKNOWN_DOCUMENT", b"36")
    now = restored(store)
    assert (total(now, "a"), total(now, "b")) == (b"5", b"36")


def test_a_refused_erasure_leaves_no_note() -> None:
    """Else every restore would leave out a document that nobody has erased."""
    world, store, client = told(ArchiveConfig(every_ms=100))
    for node in world.nodes.values():
        node.core.replicas[node.core.routing.shard_of("tally", "a")].cache.get("tally", "a").frozen = "divergence"
    refused = client.insist(Kind.ERASE, "a", "", ORDER)
    assert refused.failure is not None
    assert refused.failure.reason == "DOCUMENT_FROZEN"
    store.run(1_000)
    assert store.names(ERASED) == []


@pytest.mark.parametrize(("ends", "is_left_out"), [((0, 4), True), ((0, 5), False), ((1, 7), False)])
def test_what_was_erased_before_a_recovery_can_be_used_again(ends: tuple[int, int], *, is_left_out: bool) -> None:
    """The survivor ships again what it does not know to be archived, so the erasure is an entry of the new timeline, too."""
    timeline, last = ends
    bucket, a = Bucket(), DocumentId("tally", "a")
    bucket.objects[str(ErasureMarkerName(ShardId(1), 0, LogIndex(5), 0))] = encode_erased(CLUSTER, a)
    entries = [
        LogSegment(LogIndex(1), LogIndex(3), "", ShardId(1), 0),
        LogSegment(LogIndex(4), LogIndex(last), "", ShardId(1), timeline),
    ]
    source = RestoreSource(None, entries, Lineage((LogIndex(6),) * timeline), LogIndex(last))
    assert (a in erased_later(Archive(bucket, CLUSTER), LogLineages(), layout_of(source))) == is_left_out


def test_entries_that_were_shipped_again_do_not_count_as_a_later_erasure() -> None:
    bucket, a = Bucket(), DocumentId("tally", "a")
    bucket.objects[str(ErasureMarkerName(ShardId(1), 0, LogIndex(5), 0))] = encode_erased(CLUSTER, a)
    source = RestoreSource(None, [LogSegment(LogIndex(1), LogIndex(3), "", ShardId(1), 1)], Lineage(), LogIndex(3))
    assert a in erased_later(Archive(bucket, CLUSTER), LogLineages(), layout_of(source))


@pytest.mark.slow
def test_an_erasure_that_a_survivor_ships_again_does_not_count_as_later() -> None:
    """The erasure has a note in each timeline. The restored moment lies between the erasure and the recovery."""
    world, store, client = told(ArchiveConfig(every_ms=100))
    assert client.insist(Kind.ERASE, "a", "", {**ORDER, "history": True}).failure is None
    world.run(50)
    client = world.go_on_without(world.nodes[NODE])
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).payload == b"37"
    store.run(500)
    at_ms = world.wall_ms
    recover_from_the_first(world, store)
    assert len(store.names(ERASED)) == 2
    assert total(restored(store, at_ms=at_ms), "a") == b"37"


@pytest.mark.parametrize(("first_logged", "is_left_out"), [(1, True), (6, False)])
def test_the_earlier_log_decides_about_an_erasure_that_a_survivor_could_not_confirm(first_logged, is_left_out) -> None:
    """If that log has another entry 5, only the recovery has committed the erasure."""
    document, timelines = DocumentId("tally", "a"), LogLineages()
    earlier = LogSegment(first_logged, 9, "", ShardId(1), 0)
    timelines.add(ShardId(1), Lineage()).segments.append(earlier)
    again = LogSegment(1, 7, "", ShardId(1), 1, erasures=(Erasure(5, 0, document, history=True),))
    timelines.add(ShardId(1), Lineage((7,))).segments.append(again)
    assert timelines[1, 1].has_unconfirmed_erasure
    erased = erased_later(Archive(Bucket(), CLUSTER), timelines, layout_of(RestoreSource(None, [earlier], Lineage(), 9)))
    assert (document in erased) == is_left_out


@pytest.mark.parametrize("stranded", [False, True])
@pytest.mark.parametrize(
    ("point", "first_logged", "forks", "is_left_out"),
    [(8, 6, (), False), (4, 6, (), True), (8, 1, (), True), (8, 6, (5,), True)],
    ids=["in the base", "after the base", "another entry in the log", "another timeline"],
)
def test_the_source_of_a_document_decides_about_an_erasure_that_a_child_ships_again(
    point, first_logged, forks, is_left_out, stranded
) -> None:
    document, timelines, bucket, parent, child = DocumentId("tally", "a"), LogLineages(), Bucket(), ShardId(1), ShardId(2)
    timelines.add(parent, Lineage()).segments.append(LogSegment(first_logged, 9, "", parent, 0))
    again = timelines.add(child, Lineage((7,), (20,)))
    segment = LogSegment(1, 6, "", child, 20, erasures=(Erasure(5, 0, document, history=True),))
    (again.stranded if stranded else again.segments).append(segment)
    bucket.objects[str(ErasureMarkerName(child, 20, LogIndex(5), 0))] = encode_erased(CLUSTER, document)
    lineage = Lineage(forks)
    name = SimpleNamespace(shard=parent, timeline=lineage.timeline, point=point)
    base = Base(name, SimpleNamespace(start=0, end=HASH_SPACE, lineage=lineage))
    erased = erased_later(Archive(bucket, CLUSTER), timelines, layout_of(RestoreSource(base, [], lineage, point)))
    assert (document in erased) == is_left_out


@pytest.mark.slow
def test_a_plan_names_only_the_omitted_documents_that_still_exist() -> None:
    world, store, client = told(ArchiveConfig(every_ms=100))
    for key in "cdefg":
        assert client.insist(Kind.CREATE, key).failure is None
    store.run(500)
    before_ms = world.wall_ms
    store.run(500)
    for key in "abcdefg":
        assert client.insist(Kind.ERASE, key, "", {**ORDER, "history": True}).failure is None
    assert client.insist(Kind.ERASE, "a", "", ORDER).failure is None
    store.run(500)
    row, shown = cut_fields(plan_restore(Archive(store, ""), before_ms)), []
    say_cut(row, show=lambda text, style: shown.append(text))
    names = [str(DocumentId("tally", key)) for key in "bcdefg"]
    assert (row["erased"], row["erased_history_documents"]) == (7, names)
    assert f"  {', '.join(names[:5])} and 1 more (--json lists all)" in shown


def test_another_erasure_at_the_same_index_of_a_later_timeline_counts() -> None:
    bucket, documents = Bucket(), [DocumentId("tally", key) for key in "ab"]
    for timeline, document in enumerate(documents):
        bucket.objects[str(ErasureMarkerName(ShardId(1), timeline, LogIndex(5), 0))] = encode_erased(CLUSTER, document)
    source = RestoreSource(None, [LogSegment(LogIndex(1), LogIndex(9), "", ShardId(1), 0)], Lineage(), LogIndex(9))
    erased = erased_later(Archive(bucket, CLUSTER), LogLineages(), layout_of(source))
    assert [document in erased for document in documents] == [False, True]


def test_verify_reads_the_notes_that_only_earlier_moments_need() -> None:
    _, store, client = started()
    assert client.insist(Kind.ERASE, "a", "", ORDER).failure is None
    store.run(500)
    (note,) = store.names(ERASED)
    store.objects[note] = store.objects[note][:-1]
    assert list(verify(Archive(store, "")).problems) == [note]


@pytest.mark.slow
@pytest.mark.parametrize("lost", [ERASED, LOGS])
def test_the_note_or_the_entry_of_an_erasure_is_enough(lost: str) -> None:
    world, store, client = told(ArchiveConfig(every_ms=100))
    before_ms, before = world.wall_ms, set(store.objects)
    store.run(500)
    assert client.insist(Kind.ERASE, "a", "", ORDER).failure is None
    store.run(500)
    for name in set(store.names(lost)) - before:
        del store.objects[name]
    plan = plan_restore(Archive(store, ""), before_ms)
    assert [plan.omits(DocumentId("tally", key)) for key in "ab"] == [True, False]


def test_a_stray_object_among_the_notes_is_reported_and_stops_no_restore() -> None:
    _, store, _ = started()
    store.run(500)
    store.objects[f"{ERASED}.DS_Store"] = b""
    catalog, plan = verify_with_plan(Archive(store, ""))
    assert list(catalog.problems) == [f"{ERASED}.DS_Store"]
    assert plan is not None


@pytest.mark.slow
def test_status_reports_a_gap_after_a_rollback_that_the_log_cannot_repair() -> None:
    world, store, client = started()
    store.run(500)
    backup = dict(store.objects)
    add(client, store, 40)
    store.run(500)
    store.objects, store.refuses = backup, lambda name: name.startswith(BASES)
    store.run(5_000)
    assert any("the log was truncated" in text for text in findings(world))
