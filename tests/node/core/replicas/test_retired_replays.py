"""Tests for when the replay of a retired copy runs, stalls and ends, and for the labels that it leaves."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import ApplyHalted, CodeMissing, StorageDamaged
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.labels import labels_after_replay, within
from cluster.node.core.replicas.retired_replays import STALLS_MAX, RetiredReplays
from cluster.node.core.snapshot.retired_history import ReplayStatus
from cluster.raft.messages import Configuration
from cluster.shard.faults.salvage import Salvage, Unsalvageable
from cluster.shard.map.map import Shard
from cluster.shard.messages.copies import Label

SHARD, LABEL = Shard(1, 0, 100, 1, ()), Label(0, 100, 0, 0, 9, 2, 5, (0, 0), True)
RUNNING, STALLED, ENDED = ReplayStatus.RUNNING, ReplayStatus.STALLED, ReplayStatus.ENDED


class Copy:
    """A retired copy that has applied 5 of its 8 committed entries. It stands in for its store and its replay."""

    def __init__(self, error=None, halted_at=0):
        self.record = ReplicaRecord(SHARD, 0, 3, Configuration(()), reserve=True, halted_at=halted_at, labels=(LABEL,))
        self.error, self.applied, self.last, self.opened = error, 5, 8, 0
        self.salvage = Mock(spec=Salvage)
        self.aside = Mock(retired_copies=lambda: [(1, self.record)], lacks_room=False, is_moving=lambda storage_id: False)
        self.aside.update = lambda storage_id, record: setattr(self, "record", record)
        self.replays = RetiredReplays(Mock(), self.aside, lambda *_: self.salvage, self.open)

    def open(self, *_):
        self.opened += 1
        return self

    def apply_next(self, now_ms, turn):
        if self.error is not None and self.applied == 6:
            raise self.error("a test")
        self.applied += 1

    def step(self):
        return self.replays.step(1, None, 0)


@pytest.mark.parametrize(
    ("options", "through", "stalls"),
    [
        ({}, 8, 0),
        ({"halted_at": 8}, 7, 0),
        ({"error": ApplyHalted}, 6, 0),
        ({"error": StorageDamaged}, 6, 0),
        ({"error": CodeMissing}, 6, STALLS_MAX - 1),
    ],
)
def test_a_replay_applies_one_entry_per_step_and_then_updates_the_labels(options, through, stalls):
    copy, expected = Copy(**options), [RUNNING] * (through - 5) + [STALLED] * stalls + [ENDED]

    assert [copy.step() for _ in expected] == expected
    assert (copy.record.labels, copy.opened) == ((replace(LABEL, history_through=through),), 1 + stalls)


@pytest.mark.parametrize("obstacle", [{"lacks_room": True}, {"is_moving": lambda storage_id: True}])
def test_a_replay_waits_a_limited_time_for_the_disk(obstacle):
    copy = Copy()
    copy.aside.configure_mock(**obstacle)

    assert [copy.step() for _ in range(STALLS_MAX + 1)] == [STALLED] * (STALLS_MAX - 1) + [ENDED, STALLED]
    assert (copy.record.labels, copy.opened) == ((LABEL,), 0)


def test_a_corrupt_copy_is_not_replayed():
    copy = Copy()
    copy.salvage = Unsalvageable("a bad checksum", 0, 9, log_unreadable=False)

    assert (copy.step(), copy.opened) == (ENDED, 0)


def test_a_replay_belongs_to_one_copy_although_its_storage_id_is_reused():
    copy = Copy()
    copy.last = 20
    copy.step()
    copy.replays.forget_destroyed()
    assert (copy.step(), copy.opened) == (RUNNING, 1)

    copy.record = replace(copy.record, labels=(replace(LABEL, index=30),))
    assert (copy.step(), copy.opened) == (RUNNING, 2)

    copy.aside.retired_copies = Mock(side_effect=[[(2, copy.record)], [(1, copy.record)]])
    copy.replays.forget_destroyed()
    assert (copy.step(), copy.opened) == (RUNNING, 3)


@pytest.mark.parametrize(("applied", "expected"), [(4, [5, 5, 5]), (6, [6, 6, 5]), (7, [7, 9, 5]), (12, [12, 9, 5])])
def test_a_replay_extends_the_history_of_a_range_up_to_its_split(applied, expected):
    labels = replace(LABEL, end=50, index=12), replace(LABEL, start=50, index=8), replace(LABEL, start=100, end=200)

    assert [each.history_through for each in labels_after_replay(labels, SHARD, applied)] == expected


@pytest.mark.parametrize(
    ("start", "end", "parts"),
    [(0, 10, []), (0, 11, [(10, 11)]), (20, 60, [(20, 50), (50, 60)]), (50, 200, [(50, 90)]), (90, 200, [])],
)
def test_labels_are_cut_to_a_range_and_those_outside_it_are_dropped(start, end, parts):
    labels = replace(LABEL, start=10, end=50), replace(LABEL, start=50, end=90)

    assert within(labels, start, end) == [replace(LABEL, start=low, end=high) for low, high in parts]
