"""Tests for standby followers, which receive entries in batches."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cluster.raft.events import ChangeConfiguration, Transfer
from cluster.raft.pacing import BATCH_BYTES
from tests.raft.network import TEST_CONFIG
from tests.raft.solo import accept, appends, leading

CONFIG = replace(TEST_CONFIG, notice_after_ms=40.0, standby_delay_ms=10.0)


def sent(effects, follower):
    return [payload for append in appends(effects, follower) for run in append.runs for payload in run.payloads]


def commit(solo, follower):
    solo.persist()
    solo.receive(follower, accept(1, solo.core.last_index, solo.core.commit_index))
    assert solo.core.commit_index == solo.core.last_index


@pytest.fixture
def solo():
    """A leader that holds the entry b"a" back from follower 3."""
    solo = leading(config=CONFIG)
    solo.propose(b"first")
    commit(solo, 2)
    effects = solo.propose(b"a")
    assert (sent(effects, 2), sent(effects, 3)) == ([b"a"], [])
    return solo


def test_a_standby_receives_its_batch_with_the_commit_notice(solo):
    began_ms = solo.now_ms
    commit(solo, 2)
    assert not sent(solo.propose(b"b"), 3)
    commit(solo, 2)
    assert sent(solo.at_deadline(), 3) == [b"a", b"b"]
    assert solo.now_ms == began_ms + CONFIG.notice_after_ms


def test_a_follower_that_stalls_delays_only_one_commit(solo):
    began_ms = solo.now_ms
    assert sent(solo.at_deadline(), 3) == [b"a"]
    assert solo.now_ms == began_ms + CONFIG.standby_delay_ms
    commit(solo, 3)
    assert sent(solo.propose(b"b"), 3) == [b"b"]


@pytest.mark.parametrize(("pause_ms", "size"), [(CONFIG.notice_after_ms / 2, 1), (0.0, BATCH_BYTES)])
def test_an_old_or_large_batch_goes_out_with_the_next_proposal(solo, pause_ms, size):
    commit(solo, 2)
    solo.now_ms += pause_ms
    assert sent(solo.propose(b"b" * size), 3) == [b"a", b"b" * size]


def test_a_standby_that_has_become_faster_joins_the_quorum(solo):
    commit(solo, 2)
    solo.at_deadline()
    effects = solo.propose(b"b")
    assert sent(effects, 2) == sent(effects, 3) == [b"b"]
    commit(solo, 3)
    effects = solo.propose(b"c")
    assert (sent(effects, 2), sent(effects, 3)) == ([], [b"c"])


def test_a_leadership_transfer_does_not_wait_for_the_batch(solo):
    assert sent(solo.step(Transfer(3)), 3) == [b"a"]


def test_without_a_delay_there_are_no_standbys():
    effects = leading(config=replace(CONFIG, standby_delay_ms=0.0)).propose(b"a")
    assert sent(effects, 2) == sent(effects, 3) == [b"a"]


def test_a_leader_that_removes_its_last_follower_keeps_no_expired_timer():
    solo = leading(voters=1, learners=1, config=CONFIG)
    solo.propose(b"a")
    solo.step(ChangeConfiguration((1,), ()))
    solo.at_deadline()
    assert solo.core.deadline_ms > solo.now_ms
