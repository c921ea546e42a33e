"""Tests of the verdict on a path, which a sender draws from its peer's receipts."""

import random

import pytest

from cluster.node.core.peers.delivery import PADDING_BYTES, RECEIPTS_MIN, REPLACE_WAITS, Delivery
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.receipts import NO_COUNTS, Count

WAIT_MS = 1_000
ROUND_MS = 100
each_lane = pytest.mark.parametrize("lane", list(Lane))


class Path:
    """Three connections, and the sender's verdict on them."""

    def __init__(self):
        self.delivery = Delivery()
        self.now_ms = 0
        self.connection = 0
        self.redial()

    def redial(self):
        self.connection += 1
        self.sent = [0] * len(Lane)
        self.frames = [0] * len(Lane)
        self.size = [0] * len(Lane)

    def deliver(self, lane, size):
        self.sent[lane] += 1
        self.frames[lane] += 1
        self.size[lane] += size

    def receipt(self, after_ms=ROUND_MS):
        self.now_ms += after_ms
        sent = [Count(self.connection, frames) for frames in self.sent]
        received = [Count(self.connection, *each) for each in zip(self.frames, self.size, strict=True)]
        self.delivery.on_receipt(sent, received, WAIT_MS, self.now_ms)

    def lose(self, lane):
        """Lose a frame, and wait for just as long as it takes to notice."""
        self.sent[lane] += 1
        for _ in range(WAIT_MS // ROUND_MS):
            self.receipt()
            assert not self.delivery.stalled
        self.receipt()
        assert self.delivery.stalled


@each_lane
def test_a_new_connection_that_carries_padding_ends_the_suspicion(lane):
    path = Path()
    path.lose(lane)
    assert not path.delivery.blocked
    path.redial()
    path.receipt()
    assert path.delivery.needs_padding
    path.deliver(Lane.BULK, PADDING_BYTES)
    path.receipt()
    assert not path.delivery.needs_padding
    path.lose(lane)
    assert not path.delivery.blocked, "a firewall may forget connections more than once"


@each_lane
def test_a_path_that_stalls_again_stays_blocked_until_it_carries_large_packets(lane):
    path = Path()
    path.deliver(Lane.BULK, PADDING_BYTES)
    path.lose(lane)
    path.redial()
    path.lose(Lane.BULK)
    path.redial()
    for _ in range(200):
        path.deliver(Lane.LIVENESS, 200)
        path.deliver(Lane.RAFT, 200)
        path.receipt()
        assert path.delivery.blocked
    path.deliver(Lane.BULK, PADDING_BYTES)
    path.receipt()
    assert not path.delivery.blocked


def test_a_connection_that_cannot_be_replaced_blocks_the_path():
    path = Path()
    path.lose(Lane.RAFT)
    for _ in range((REPLACE_WAITS - 1) * WAIT_MS // ROUND_MS):
        assert not path.delivery.blocked
        path.receipt()
    assert path.delivery.blocked


@pytest.mark.parametrize("seed", range(5))
def test_neither_pauses_nor_a_frame_that_trickles_in_look_like_a_stall(seed):
    source = random.Random(seed)
    path = Path()
    path.sent[Lane.RAFT] += 1
    for _ in range(200):
        path.size[Lane.RAFT] += 1
        for _ in range(source.randint(1, RECEIPTS_MIN)):
            path.receipt(source.choice((0, ROUND_MS, 60 * WAIT_MS)))
            assert not path.delivery.suspect


def test_only_data_that_arrives_after_a_stall_tests_a_connection_that_has_recovered():
    path = Path()
    path.deliver(Lane.BULK, PADDING_BYTES)
    path.lose(Lane.RAFT)
    path.frames[Lane.RAFT] += 1
    for size, verdict in [(PADDING_BYTES - 1, None), (1, False)]:
        path.deliver(Lane.BULK, size)
        path.receipt()
        assert path.delivery.verdict is verdict


def test_no_padding_is_sent_without_a_connection():
    delivery = Delivery(suspect=True)
    delivery.on_receipt(NO_COUNTS, NO_COUNTS, WAIT_MS, 0)
    assert not delivery.needs_padding
