"""Tests for log lineages: their numbers are unique and ordered, and forks from older releases keep their meaning."""

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.raft.configuration import decode, encode, next_configuration, single_survivor
from cluster.raft.lineage import TIMELINE_MAX, UNFORKED, Lineage, next_timeline, restored_timeline
from cluster.raft.messages import Configuration
from cluster.shard.model.epochs import EPOCHS_SKIPPED

NOW = 1_780_000_000


def test_forks_without_timeline_numbers_are_numbered_consecutively() -> None:
    old = decode(b"\xc1" + msgspec.msgpack.encode([[1], [], [], 1, [], [10, 20]])).lineage
    assert (old.timeline, old.numbers, old) == (2, (1, 2), UNFORKED.with_fork(10).with_fork(20))
    mixed = old.with_fork(30, NOW).with_fork(40)
    assert mixed.numbers == (1, 2, NOW, NOW + 1)
    assert (mixed.parent.parent, mixed.until(29), mixed.until(30).timeline, mixed.until(9)) == (old, old, NOW, UNFORKED)


def test_a_history_includes_its_ancestors_only_before_their_forks() -> None:
    lineage = UNFORKED.with_fork(10, NOW)
    asked = [(0, 9), (0, 10), (NOW, 9), (NOW, 10), (NOW - 1, 9), (NOW + 1, 10)]
    assert [lineage.includes(*each) for each in asked] == [True, False, True, True, False, False]


def test_later_configurations_keep_the_lineage() -> None:
    alone = single_survivor(Configuration((1, 2, 3)), 9, "n1", 25, NOW)
    assert decode(encode(next_configuration(alone, (9,), (10,), ((10, "n4"),)))).lineage == Lineage((25,), (NOW,))


@pytest.mark.parametrize("timeline", [NOW, NOW - 1, TIMELINE_MAX + 1])
def test_a_new_timeline_is_later_and_bounded(timeline: int) -> None:
    with pytest.raises(InvalidRequest, match=f"not {timeline}"):
        UNFORKED.with_fork(10, NOW).with_fork(20, timeline)


@pytest.mark.parametrize(("forks", "timelines"), [((), (5,)), ((1, 2), (7, 7)), ((1,), (0,)), ((1,), (TIMELINE_MAX + 1,))])
def test_inconsistent_timeline_numbers_are_refused(forks: tuple[int, ...], timelines: tuple[int, ...]) -> None:
    with pytest.raises(InvalidRequest, match="timeline number"):
        decode(encode(Configuration((1,), recovered=forks, lines=timelines)))


def test_timelines_follow_the_clock_and_never_go_back() -> None:
    wall_ms = NOW * 1000 + 999
    assert (next_timeline(0, wall_ms), next_timeline(NOW + 50, wall_ms)) == (NOW, NOW + 51)
    assert [restored_timeline(0, wall_ms, number) for number in (1, 2)] == [NOW + 1, NOW + 2]
    assert (TIMELINE_MAX + 1) * EPOCHS_SKIPPED < 2**53
    with pytest.raises(InvalidRequest, match="check the clock"):
        next_timeline(0, wall_ms * 1000)
