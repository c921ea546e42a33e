"""Tests for remembered groups: their results, the work of each step, and their memory."""

import json
import random
from collections import Counter

import pytest

from cluster.documents.views import measures
from cluster.shard.indexes import groups
from cluster.shard.indexes.store import Cohort
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.persistence.eviction import GROUPS_SHARE, evict
from cluster.shard.reads import totals
from cluster.shard.storage.checkpoints import CheckpointStore
from tests.shard.indexes.stored import StoredIndex, declare
from tests.shard.reads.authored import COUNTER
from tests.shard.reads.leader import Leader

GROUPED = COUNTER + '    times = measure.group("number")\n    sums = measure.group("number", measure.sum("number"))\n'
NAMES = ["", "a", "a\0", "ab", "b", "c", "d", "é", "\uffff", "😀"]


@pytest.mark.parametrize("at_once", [1, 3, 99])
def test_groups_equal_a_recount_while_documents_change_between_steps(at_once, monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_AT_ONCE", at_once)
    monkeypatch.setattr(measures, "GROUPS_MAX", 7)
    source, model, overflows = random.Random(at_once), {}, set()
    shard = StoredIndex(declare("name: str; n: int", 'a = measure.group("name"); b = measure.group("name", measure.sum("n"))'))
    shard.indexer._split_at = HASH_SPACE // 2  # two cohorts

    def change():
        for key in source.choices("abcdefghijklmnop", k=3):
            model[key] = {"name": source.choice(NAMES), "n": source.randrange(-1, 3)} if source.random() < 0.8 else None
            shard.put(key, model[key])

    for _ in range(200):
        change()
        if source.random() < 0.3:
            shard.groups.forget()
        found = json.loads(shard.partial(change))[2]
        counts, sums = Counter(), Counter()
        for value in filter(None, model.values()):
            counts[value["name"]] += 1
            sums[value["name"]] += value["n"]
        overflows.add(len(counts) > 7)
        expected = [None if len(each) > 7 else sorted(each.items()) for each in (counts, sums)]
        assert [each and list(each.items()) for each in found] == expected
    assert (overflows, len(shard.store.census(HASH_SPACE).cohorts)) == ({False, True}, 2)


def grouped():
    leader = Leader("abc", GROUPED)
    for number, key in enumerate("abc"):
        leader.put(key, number)
    return leader


def times(leader):
    return json.loads(leader.ask(leader.make_query()))["merged"][2][1]


def remembered_bytes(leader):
    return leader.cache.size_bytes - sum(live.weighed_bytes for live in leader.cache.documents.values())


@pytest.mark.parametrize("is_remembered", [False, True])
@pytest.mark.parametrize("at_once", [1, 99])
def test_a_change_that_is_unwritten_during_a_query_reaches_the_next_one(is_remembered, at_once, monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_AT_ONCE", at_once)
    leader = grouped()
    times(leader)
    if not is_remembered:
        leader.totals.forget_groups()
    query = leader.make_query()
    query.last_change = totals.SOON
    leader.put("a", 2)
    with leader.batch() as batch:
        leader.cache.save_older_than(leader.index + 1, batch)
        leader.totals.answer(query)
    assert times(leader) == {"1": 1, "2": 2}


@pytest.mark.parametrize("cause", ["end", "deployment", "idleness", "pressure", "discard"])
def test_remembered_groups_count_toward_the_cache_until_they_are_dropped(cause, monkeypatch):
    leader = grouped()
    times(leader)
    size = remembered_bytes(leader)
    assert size > 6 * groups.GROUP_BYTES
    assert leader.cache.budget.used_bytes >= leader.cache.size_bytes
    leader.put("a", 7)
    leader.save_all()
    assert remembered_bytes(leader) > size, "the names of changed groups take memory too"
    times(leader)
    assert remembered_bytes(leader) == size

    if cause == "end":
        leader.totals.end()
    elif cause == "deployment":
        leader.deploy(GROUPED + "# A comment.\n")
        leader.totals.housekeep()
    elif cause == "idleness":
        monkeypatch.setattr(totals, "FORGOTTEN_AFTER", 0)
        leader.totals.housekeep()
    elif cause == "discard":
        leader.cache.discard()
        leader.totals.end()
    else:
        for kept_bytes in size, size // 2, 0:
            with leader.batch() as batch:
                evict(leader.cache, batch, (), lambda: False, kept_bytes / GROUPS_SHARE)
            assert remembered_bytes(leader) == kept_bytes
    assert remembered_bytes(leader) == 0


def test_eviction_cannot_starve_a_query(monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_AT_ONCE", 1)
    leader = grouped()
    times(leader)
    query = leader.make_query()
    assert any(leader.totals.forget_groups() or leader.totals.answer(query) for _ in range(9))


def with_names(names, measures='a = measure.group("name")'):
    """Return an index with one document for each name, in two cohorts."""
    shard = StoredIndex(declare("name: str; n: int", measures))
    shard.indexer.begin_split(HASH_SPACE // 2, CheckpointStore(shard.engine, 2), 0)
    for number, name in enumerate(names):
        shard.put(str(number), {"name": name, "n": 1})
    return shard


def test_a_group_that_appears_exactly_where_the_scan_continues_counts_once(monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_AT_ONCE", 1)
    shard = with_names("a" * 8 + "b" * 8)
    found = json.loads(shard.partial(lambda: shard.steps > 2 or shard.put("new", {"name": "a\0", "n": 1})))[2]
    assert found == [{"a": 8, "a\0": 1, "b": 8}]


def test_a_step_reads_about_its_allowance_whether_it_scans_or_reads_changes(monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_AT_ONCE", 8)
    shard = with_names(map(str, range(24)), 'a = measure.group("name"); b = measure.group("name", measure.sum("n"))')
    steps = [0]
    read_one = Cohort.group
    read_many = Cohort.groups

    def counted(found, count):
        steps[-1] += count
        return found

    monkeypatch.setattr(Cohort, "group", lambda *arguments: counted(read_one(*arguments), 1))
    monkeypatch.setattr(Cohort, "groups", lambda *arguments: counted(found := read_many(*arguments), len(found)))
    shard.partial(lambda: steps.append(0))
    assert 8 <= max(steps) <= 8 + 2, "each cohort may add one"

    shard.read = None
    for number in range(6):
        shard.put(f"new {number}", {"name": str(number), "n": 1})
    steps[:] = [0]

    def change_once():
        if len(steps) == 1:
            shard.put("during", {"name": "9", "n": 1})
        steps.append(0)

    shard.partial(change_once)
    assert steps == [8, 8 + 4, 8], "a change during the query is read once, beyond the allowance"


def test_concurrent_queries_leave_one_copy_of_their_groups_whose_memory_covers_names_and_sums():
    shard = with_names([letter * 100 for letter in "abc"])
    reads = [groups.GroupsRead(shard.groups, "Market", shard.aggregate.total().groups) for _ in range(2)]
    for read in reads:
        (encoded,) = read.advance(shard.store.census(HASH_SPACE).cohorts).values()
    assert shard.groups.size_bytes == groups.MEASURE_BYTES + 3 * groups.GROUP_BYTES + 2 * len(encoded)
