"""Tests for the pace and the conditions of a split's background steps, with stand-ins for the parent and the child."""

import math
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from cluster.errors import StorageDamaged
from cluster.node.core.replicas import splits
from cluster.node.core.replicas.lifecycle import Vacancy
from cluster.node.core.replicas.splits import INHERITS_MS, PAUSE_MS, REPORT_AGAIN_MS, SplitExecutor
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.map.map import Split
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.persistence.snapshot import MissingHistory
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild
from tests.shard.stand_ins import with_real

SPLIT, HEIR = Split(1, 50, 2), SplitChild(2, 100, 8)
DAMAGED = WELL.after(HealthEvent.STATE_UNREADABLE, "corrupt")


class Node:
    """A node with a parent shard and its child, which began at entry 9."""

    def __init__(self):
        self.parent, self.child = (
            Mock(id=shard, health=WELL, split_staging=None, leads=False, cache=Mock(interval=(0, 50))) for shard in (1, 2)
        )
        with_real(self.parent, "stage_split")
        self.child.shard.configured, self.child.raft.configuration.places = 9, ["n1", "n2"]
        for each in (self.parent, self.child):
            each.stored.configure_mock(leaving=None, lacking=None, has_stale_history=False, clears=False, inherits_until_ms=0)
        self.context = Mock(replicas={1: self.parent, 2: self.child}, turn=ReadyBuilder(), work_for=lambda _: nullcontext())
        self.context.metadata.current = ClusterMetadata()
        self.held, self.guard = Mock(records={}, erased_at={}), Mock()
        self.vacate = Mock(return_value=Vacancy.FREE)
        self.executor = SplitExecutor(self.context, self.held, self.guard, Mock(), Mock(), Mock(), self.vacate)

    def hand_over(self, **fields):
        self.parent.stored.leaving = Mock(**{"heir": HEIR, "waits": False, "damaged": False, "given": False, **fields})
        self.executor.look_at(self.parent)

    def stage(self, **fields):
        self.parent.split_staging = Mock(**{"split": SPLIT, "ready": False, "awaited": True, "superseded": False, **fields})
        self.executor.look_at(self.parent)
        return self.parent.split_staging


def test_erasure_pauses_between_slices_and_retries_rarely_while_it_is_blocked():
    node = Node()
    executor, stored = node.executor, node.parent.stored
    node.hand_over()
    for now_ms in (0, PAUSE_MS - 1):
        executor.tick(now_ms)
    assert (stored.clear_away.call_count, executor.deadline_ms, node.child.stored.inherits_until_ms) == (
        1,
        PAUSE_MS,
        INHERITS_MS,
    )

    stored.leaving.waits = True
    executor.tick(PAUSE_MS)
    executor.look_at(node.parent)
    assert (executor.deadline_ms, node.child.stored.inherits_until_ms) == (REPORT_AGAIN_MS, INHERITS_MS)
    executor.tick(REPORT_AGAIN_MS)
    assert (stored.clear_away.call_count, executor.deadline_ms) == (3, 2 * REPORT_AGAIN_MS)

    node.hand_over()
    assert executor.deadline_ms == REPORT_AGAIN_MS + PAUSE_MS, "the next split is not blocked"
    stored.leaving = None
    executor.tick(executor.deadline_ms)
    assert executor.deadline_ms == math.inf


@pytest.mark.parametrize("obstacle", ["a corrupt parent", "a failed child", "stale history"])
def test_erasure_waits_for_an_obstacle(obstacle):
    node = Node()
    node.parent.health = DAMAGED if obstacle == "a corrupt parent" else WELL
    node.child.health = WELL.after(HealthEvent.EXCEPTION_RAISED, "a bug") if obstacle == "a failed child" else WELL
    is_stale = node.parent.stored.has_stale_history = obstacle == "stale history"
    node.hand_over()
    node.executor.tick(0)

    assert (node.parent.stored.clear_away.called, node.parent.stored.erase_stale_history.called) == (False, is_stale)
    assert node.executor.deadline_ms == (PAUSE_MS if is_stale else REPORT_AGAIN_MS)


@pytest.mark.parametrize("step", ["copy", "erase"])
def test_corruption_that_a_slice_finds_marks_the_parent(step):
    node = Node()
    if step == "copy":
        node.stage().step.side_effect = StorageDamaged("a bad checksum")
    else:
        node.hand_over()
        node.parent.stored.clear_away.side_effect = StorageDamaged("a bad checksum")
    node.executor.tick(0)

    node.parent.found_unreadable.assert_called_once_with("a bad checksum", node.context.turn)
    node.context.replica_changed.assert_called_once_with(node.parent, 0)
    assert not (node.context.contain.called)
    assert not (node.child.stored.inherits_until_ms)


@pytest.mark.parametrize(
    ("gap", "leaving", "members", "expected"),
    [
        ((0, 9), {}, 2, []),
        ((0, 9), {"given": True}, 2, ["history_complete"]),
        ((3, 9), {"given": True}, 2, []),
        ((0, 9), {"given": True, "damaged": True}, 2, ["lack_next"]),
        ((0, 9), {"given": True, "damaged": True}, 1, ["history_complete"]),
        ((0, 10), {"given": True, "gaps_through": 4}, 2, ["lack_only"]),
        ((0, 10), {"given": True, "gaps_through": 0}, 2, []),
        ((0, 10), {"given": True, "gaps_through": 4, "damaged": True}, 2, []),
        ((0, 10), {"gaps_through": 4}, 2, []),
        ((0, 11), {"given": True, "gaps_through": 4}, 2, []),
    ],
)
def test_a_child_records_which_history_its_parent_could_not_hand_over(gap, leaving, members, expected):
    node = Node()
    node.child.stored.lacking, node.child.raft.configuration.places = MissingHistory(*gap, b""), range(members)
    node.hand_over(**leaving)
    node.executor.tick(0)

    assert [name for name, *_ in node.child.stored.method_calls] == expected


@pytest.mark.parametrize(("replica", "end", "start"), [(7, 100, 100), (7, 70, 70), (0, 100, 50)])
def test_history_that_no_local_child_inherits_is_deleted_only_with_permission(replica, end, start):
    node = Node()
    node.held.records[2] = Mock(replica=replica, shard=Mock(end=end))
    node.guard.may_drop.return_value = False
    node.hand_over()
    node.executor.tick(0)

    _, may_delete = node.parent.stored.clear_away.call_args.args
    assert not may_delete()
    node.guard.may_drop.assert_called_once_with(node.parent, start)


def test_a_snapshot_that_skips_a_split_discards_the_staged_documents():
    node = Node()
    node.context.routing.map.starting_in = lambda start, end: [Mock(shard=2)] * ((start, end) == (50, 100))
    node.hand_over()
    assert not node.held.erase_staged.called

    node.hand_over(heir=SplitChild(NO_HEIR, 100))
    node.executor.tick(0)
    node.held.erase_staged.assert_called_once_with([2])
    assert node.parent.stored.clear_away.call_args.args[1]()
    assert not node.guard.may_drop.called


STAGED = {
    "free keys": ({}, "copies"),
    "a corrupt parent": ({"health": DAMAGED}, None),
    "a stopped copy that is moving": ({"vacancy": Vacancy.PENDING}, None),
    "a stopped copy that stays": ({"vacancy": Vacancy.TAKEN}, "releases"),
    "no permission to drop the range": ({"vacancy": Vacancy.TAKEN, "may_drop": False}, None),
    "a split that apply has not reached": ({"vacancy": Vacancy.TAKEN, "awaited": False}, None),
    "a learner": ({"awaits_release": True}, "releases"),
    "a loaded child": ({"child": "loaded"}, "releases"),
    "an empty child": ({"child": "empty"}, "removes"),
    "an empty child before the split": ({"child": "empty", "awaited": False}, None),
    "an empty child on a learner": ({"child": "empty", "awaits_release": True}, "releases"),
}


@pytest.mark.parametrize(("case", "expected"), STAGED.values(), ids=STAGED)
def test_a_split_copies_documents_only_into_free_keys(case, expected, monkeypatch):
    monkeypatch.setattr(splits, "awaits_release", lambda replica: case.get("awaits_release", False))
    monkeypatch.setattr(splits, "is_empty", lambda replica: case["child"] == "empty")
    node = Node()
    node.parent.health, node.held.records[2] = case.get("health", WELL), Mock(replica="child" in case)
    node.vacate.return_value, node.guard.may_drop.return_value = case.get("vacancy", Vacancy.FREE), case.get("may_drop", True)
    staging = node.stage(awaited=case.get("awaited", True))
    node.executor.tick(0)

    done = {"copies": staging.step.called, "releases": staging.superseded, "removes": node.held.remove_empty.called}
    assert [step for step in done if done[step]] == ([expected] if expected else [])
    assert node.context.replica_changed.called == (expected in ("copies", "releases"))
    assert node.executor.deadline_ms == (PAUSE_MS if expected == "copies" else REPORT_AGAIN_MS)


@pytest.mark.parametrize("is_erased", [False, True])
def test_copying_starts_over_after_an_earlier_child_is_erased(is_erased):
    node = Node()
    node.held.erased_at[2], node.held.is_erased.return_value = 3, is_erased
    staging = node.stage()
    node.executor.tick(0)

    assert (staging.step.called, node.parent.split_staging is not staging, not node.held.erased_at) == (
        False,
        is_erased,
        is_erased,
    )
