"""Tests for the comparisons between stored copies, archived histories and the sources of a recovery."""

from dataclasses import replace

import pytest

from cluster.shard.recovery.surveys import (
    ArchivedHistory,
    Continuation,
    Continuations,
    DocumentEntry,
    Extent,
    LoggedSplit,
    StoredCopy,
    SurvivingReplica,
    UnsafeIsolation,
)

REPLICA = SurvivingReplica(1, 3, 3, 20, 10, ("a",), (), 3, "", 0, 100, applied=10)
SOURCE = Continuation(1, 0, 100, 0, Extent(0, 3, 20), ())
HISTORY = ArchivedHistory(1, 0, 100, 0, 15, 3, 30, 0, False)
CHILD = {"shard": 2, "start": 50, "log_start": 50}
LATER = {"extent": Extent(1, 3, 20)}
CORRUPT = {"stopped": True, "unwell": "corrupt"}
COMMAND = DocumentEntry("tally/a", 12)


def copy(start=0, **fields):
    return StoredCopy("a", start, replace(REPLICA, **fields))


EXCEEDS = {
    "the same log": ({}, {}, False),
    "a longer log": ({"last_index": 21}, {}, True),
    "a later term": ({"last_term": 4, "last_index": 15}, {}, True),
    "a stale tail": ({"last_term": 2, "last_index": 25, "commit_index": 20}, {}, False),
    "a later checkpoint": ({"last_index": 15, "saved": 21}, {}, True),
    "an abandoned timeline": ({"last_index": 25}, LATER, False),
    "an empty replica": ({"last_index": 0, "timeline": 1}, {}, False),
    "a corrupt copy that may be in the later timeline": ({**CORRUPT, "last_index": 25}, LATER, True),
    "a shorter corrupt copy": ({**CORRUPT, "last_index": 15}, LATER, False),
    "an unreadable log": ({**CORRUPT, "last_index": 15, "log_unreadable": True}, LATER, True),
    "a corrupt running replica": ({"unwell": "corrupt", "last_index": 25}, LATER, False),
    "a parent with the child's entries": ({}, CHILD, False),
    "a parent with more entries": ({"last_index": 21}, CHILD, True),
    "a parent with a stale tail": ({"last_term": 2, "last_index": 25, "commit_index": 20}, CHILD, False),
    "a parent that has committed more": ({"last_term": 2, "last_index": 25, "commit_index": 21}, CHILD, True),
    "a parent in a later term": ({"last_term": 4}, CHILD, True),
    "a parent that has logged the split": ({"last_term": 4, "last_index": 25, "splits": (LoggedSplit(50, 20),)}, CHILD, False),
    "a recovered parent": ({"timeline": 1, "last_index": 5}, CHILD, True),
    "a child": ({"shard": 2, "start": 50, "last_index": 5}, {}, True),
    "a child that was loaded from the source": ({"shard": 2, "start": 50, "loaded": True}, {}, False),
    "a ceded range": ({"timeline": 1, "splits": (LoggedSplit(50, 20, 0),)}, {"shard": 2, "start": 50}, False),
    "a range that was ceded later": (
        {"timeline": 1, "last_index": 25, "splits": (LoggedSplit(50, 21, 0),)},
        {"start": 50},
        True,
    ),
}


@pytest.mark.parametrize(("stored", "source", "expected"), EXCEEDS.values(), ids=EXCEEDS)
def test_a_copy_exceeds_a_source_if_it_may_have_another_committed_command(stored, source, expected):
    assert copy(**stored).exceeds(replace(SOURCE, **source)) == expected


@pytest.mark.parametrize(
    ("stored", "source", "expected"),
    [
        ({}, {}, True),
        ({"last_index": 19}, {}, False),
        ({"last_index": 5, "timeline": 1}, {}, True),
        ({"last_index": 5, "start": 50}, {"start": 50}, True),
        ({"last_index": 25}, CHILD, False),
        ({"timeline": 1}, CHILD, True),
        ({"timeline": 1, "splits": (LoggedSplit(50, 20, 0),)}, CHILD, False),
    ],
)
def test_a_copy_reaches_a_source_that_it_includes_or_has_superseded(stored, source, expected):
    assert copy(**stored).reaches(replace(SOURCE, **source)) == expected


def test_a_copy_has_history_for_a_source_if_it_has_applied_an_entry_in_the_gap():
    gaps = [(0, 0), *[(after, last) for last in range(5) for after in range(last)]]
    for missing in gaps:
        source = replace(SOURCE, history_gap=missing)
        for own in gaps:
            for applied in range(5):
                has = set(range(applied)) - set(range(*own))
                expected = not has.isdisjoint(range(*missing))
                assert copy(applied=applied, history_gap=own).has_history_for(source) == expected, (missing, own, applied)
                assert copy(applied=0, saved=applied, history_gap=own).has_history_for(source) == expected
        assert not copy(loaded=True).has_history_for(source)


def test_a_copy_is_matched_with_its_shard_and_the_ranges_that_it_overlaps():
    bounds = {3: (60, 90), 0: (0, 0), 1: (10, 30), 2: (30, 50)}
    sources = Continuations([replace(SOURCE, shard=shard, start=start, end=end) for shard, (start, end) in bounds.items()])
    for shard in (0, 2, 9):
        for start in range(0, 100, 10):
            for end in range(start + 10, 101, 10):
                expected = [
                    each for each, (low, high) in sorted(bounds.items()) if each == shard or (low < end and start < high)
                ]
                assert sorted(each.shard for each in sources.matching(shard, start, end)) == expected
                assert sources.concern(shard, start, end) == bool(expected)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"last_index": 11}, False),
        ({"last_index": 12}, True),
        ({"halted_at": 12}, False),
        ({"halted_at": 13}, True),
        ({"applied": 14}, True),
        ({"applied": 15}, False),
    ],
)
def test_a_replica_may_have_run_an_isolated_command_until_it_applies_the_isolation(fields, expected):
    assert replace(REPLICA, **fields).may_have_run(UnsafeIsolation(COMMAND, 7, logged_at=15)) == expected


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"isolations": (UnsafeIsolation(COMMAND, 7, 30),)}, True),
        ({"isolations": (UnsafeIsolation(COMMAND, 7, 31),)}, False),
        ({"isolations": (UnsafeIsolation(replace(COMMAND, index=11), 7, 30),)}, False),
        ({"heals": (COMMAND,), "point": 12}, True),
        ({"heals": (COMMAND, replace(COMMAND, index=13)), "point": 12}, False),
        ({"heals": (replace(COMMAND, index=11),), "point": 12}, False),
        ({"heals": (DocumentEntry("tally/b", 12),), "point": 12}, False),
    ],
)
def test_the_archive_repairs_a_document_by_its_isolation_or_by_a_base_after_its_heal(fields, expected):
    assert replace(HISTORY, **fields).repairs(COMMAND) == expected


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"first_index": 11}, True),
        ({"first_index": 12}, False),
        ({"first_index": 11, "timeline": 1}, False),
        ({"terms": ((3, 20, 20),)}, True),
        ({"terms": ((4, 20, 20),)}, False),
        ({"terms": ((3, 15, 19), (3, 21, 30))}, False),
        ({"terms": ((3, 1, 30),), "first_index": 21}, False),
    ],
)
def test_the_archive_continues_a_log_only_from_an_entry_that_both_have(fields, expected):
    assert replace(HISTORY, **fields).continues(REPLICA) == expected


@pytest.mark.parametrize(
    ("fields", "is_doubted"),
    [
        ({}, True),
        ({"recovered": 18}, False),
        ({"recovered": 0, "last_index": 1}, False),
        ({"detached": False}, False),
        ({"loaded": True}, False),
        ({"end": 40}, False),
    ],
)
def test_a_log_that_ends_among_its_possible_cessions_is_presumed_to_cede_the_later_shards(fields, is_doubted):
    replica = replace(REPLICA, **{"detached": True, "recovered": 19, **fields})

    assert replica.with_hidden_cessions([0, 10, 40, 70], 10).splits == ((LoggedSplit(40, 18, 0),) if is_doubted else ())
    assert replica.with_hidden_cessions([0, 10], 10) == replica
