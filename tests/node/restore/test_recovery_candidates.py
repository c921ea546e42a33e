"""Tests for what the archive offers to a recovery, and for what it says about each offer."""

from dataclasses import dataclass, replace
from types import SimpleNamespace

import pytest

from cluster.ids import DocumentId
from cluster.node.restore import survivors
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.replayed import Heal
from cluster.node.restore.recovery_checks import add_warnings
from cluster.node.restore.survivors import ArchiveSource, record_portions
from cluster.shard.recovery.planner import plan_without_survivors
from cluster.shard.recovery.surveys import DocumentEntry
from tests.node.restore.catalog.buckets import CLUSTER, DAY_MS, NOON_MS, RECORD, Bucket

STORED = DocumentId("space", "a")
"""The document in every base. Its epoch is 0."""


@dataclass
class Plan:
    shards: tuple


def source_of(bucket):
    return ArchiveSource(Archive(bucket, CLUSTER), {1: 0})


def test_a_log_is_offered_with_the_time_of_its_last_entry_and_only_for_a_known_shard():
    bucket = Bucket()
    bucket.log(5, 6)
    bucket.log(7, 9, day=1)
    bucket.log(5, 6, shard=2, day=1)
    offered = [(each.shard, each.first_index, each.last_index, each.time_ms) for each in source_of(bucket).histories]
    assert offered == [(1, 5, 9, NOON_MS + DAY_MS)]


@pytest.mark.parametrize(
    ("heal", "is_unhealed"),
    [
        (Heal(5, STORED, 1), True),
        (Heal(6, STORED, 1), False),
        (Heal(5, STORED, 0), False),
        (Heal(5, DocumentId("space", "b"), 1), False),
    ],
)
def test_a_base_is_unhealed_if_it_includes_a_heal_but_lacks_its_epoch(monkeypatch, heal, is_unhealed):
    bucket = Bucket()
    bucket.base(5, 5)
    bucket.log(1, 9)
    catalog = replace(bucket.catalog(), heals={(1, 0): {heal}})
    monkeypatch.setattr(survivors, "read_catalog", lambda archive, whole: catalog)
    (based,) = (each for each in source_of(bucket).histories if each.point)
    assert based.unhealed == ((DocumentEntry(str(STORED), 5),) if is_unhealed else ())


@pytest.mark.parametrize("has_base", [True, False])
def test_a_shard_is_loaded_with_the_checkpoints_of_its_base(has_base):
    bucket = Bucket()
    bucket.log(1, 9)
    if has_base:
        bucket.base(5, 5)
    source = source_of(bucket)
    (order,) = plan_without_survivors({1: 0}, source.histories)
    assert list(record_portions(source.archive, bucket.source(), order)) == ([[(b"space\0a", RECORD)]] if has_base else [])


def test_an_unreadable_base_beyond_a_plan_is_reported():
    bucket = Bucket()
    bucket.base(5, 5)
    corrupt = bucket.base(9, 9).end
    bucket.objects[corrupt] = bucket.objects[corrupt][:-5]
    source = source_of(bucket)
    plan = Plan(plan_without_survivors({1: 0}, source.histories))
    assert [each.name for each in source.hidden_entries(plan)] == [corrupt]


@pytest.mark.parametrize("through", [5, 7])
def test_a_plan_warns_of_a_base_whose_later_entries_are_missing(through):
    bucket = Bucket()
    bucket.base(5, through)
    plan = Plan(plan_without_survivors({1: 0}, source_of(bucket).histories))
    loads = [SimpleNamespace(shard=1, source=bucket.source())]
    (order,) = add_warnings(plan, loads, SimpleNamespace(stubs=())).shards
    assert ("its documents may disagree" in order.caution) == (through > 5)
