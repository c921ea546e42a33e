"""Tests that only packets sealed by a node of the cluster are accepted, and only once."""

from __future__ import annotations

import os
import random
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.security.gossip_encryption import (
    SILENT_PROCESSES_MIN,
    SKEW_US_MAX,
    TIMES_KEPT,
    DropReason,
    GossipCipher,
)

KEY = bytes(range(32))
SECOND = 1_000_000


class World:
    """Processes that share a clock, unless one is given an `ahead`."""

    def __init__(self) -> None:
        self.now_us = 1_800_000_000 * SECOND
        self.source = random.Random(1)

    def process(self, *, key: bytes = KEY, cluster: str = "c1", ahead_us: int = 0) -> GossipCipher:
        return GossipCipher(key, cluster, clock_us=lambda: self.now_us + ahead_us, entropy=self.source.randbytes)


@pytest.fixture
def world() -> World:
    return World()


def test_what_a_node_seals_the_others_open(world: World) -> None:
    n1, n2 = world.process(), world.process()
    for data in (b"", b"ping", bytes(1360)):
        sealed = n1.seal(data)
        assert len(sealed) == len(data) + GossipCipher.overhead
        assert n2.open(sealed) == data
    assert not n2.dropped


@given(at=st.integers(0, 10_000), bit=st.integers(0, 7))
def test_one_altered_bit_is_enough_to_be_dropped(at: int, bit: int) -> None:
    world = World()
    n1, n2 = world.process(), world.process()
    sealed = n1.seal(b"n3 is dead")
    altered = bytearray(sealed)
    altered[at % len(sealed)] ^= 1 << bit
    assert n2.open(bytes(altered)) is None
    assert n2.dropped.total() == 1
    assert n2.open(sealed) == b"n3 is dead", "the altered one has left no trace"


@given(garbage=st.binary(max_size=200))
def test_garbage_is_dropped_without_an_error(garbage: bytes) -> None:
    assert World().process().open(garbage) is None


def test_other_clusters_and_other_keys_are_distinguished(world: World) -> None:
    n1 = world.process()
    assert n1.open(world.process(cluster="c2").seal(b"x")) is None
    assert n1.open(world.process(key=os.urandom(32)).seal(b"x")) is None
    assert n1.open(b"\x93 a plain packet of gossip, which has no seal") is None
    assert n1.dropped == {DropReason.FORGED: 1, DropReason.OTHER_KEY: 2}


def test_a_replaced_key_opens_nothing_any_more(world: World) -> None:
    n1, n2 = world.process(), world.process()
    before, after = n1.seal(b"x"), os.urandom(32)
    n1.replace_key(after)
    n2.replace_key(after)
    assert n2.open(before) is None
    assert n2.dropped == {DropReason.FORMER_KEY: 1}
    assert not DropReason.FORMER_KEY.needs_attention
    assert n2.open(n1.seal(b"y")) == b"y"


def test_a_replay_is_dropped_whatever_came_between(world: World) -> None:
    n1, n2 = world.process(), world.process()
    recorded = [n1.seal(bytes([number % 256])) for number in range(2 * TIMES_KEPT)]
    assert None not in map(n2.open, recorded)
    assert set(map(n2.open, recorded)) == {None}
    assert n2.dropped == {DropReason.REPLAYED: len(recorded)}


def test_datagrams_may_overtake_each_other(world: World) -> None:
    """Also the first ones of a process: a stream takes longer to open than a datagram to arrive."""
    n1, n2 = world.process(), world.process()
    recorded = [n1.seal(bytes([number % 256])) for number in range(TIMES_KEPT)]
    world.source.shuffle(recorded)
    assert None not in map(n2.open, recorded)


def test_a_long_delayed_datagram_is_dropped(world: World) -> None:
    n1, n2 = world.process(), world.process()
    assert n2.open(n1.seal(b"known"))
    held_back = n1.seal(b"n3 is dead")
    world.now_us += SKEW_US_MAX + 2
    assert n2.open(n1.seal(b"n3 is alive"))
    assert n2.open(held_back) is None


@pytest.mark.parametrize("later_us", [1, SECOND, 2 * SKEW_US_MAX])
def test_a_restarted_node_drops_datagrams_recorded_earlier(world: World, later_us: int) -> None:
    n1, n2 = world.process(), world.process()
    recorded = n1.seal(b"x")
    assert n2.open(recorded)
    world.now_us += later_us
    again = world.process()
    assert again.open(recorded) is None
    assert again.dropped == {DropReason.REPLAYED if later_us < SKEW_US_MAX else DropReason.WRONG_TIME: 1}
    assert again.open(n1.seal(b"new")) == b"new"


def test_a_process_that_was_forgotten_is_not_replayed(world: World) -> None:
    n1, n2 = world.process(), world.process()
    recorded = n1.seal(b"x")
    assert n2.open(recorded)
    world.now_us += SKEW_US_MAX + 1
    for _ in range(2 * SILENT_PROCESSES_MIN):
        assert n2.open(world.process().seal(b"x"))
    assert len(n2._heard) <= 2 * SILENT_PROCESSES_MIN, "n1 and others were forgotten"
    assert n2.open(recorded) is None


@pytest.mark.parametrize("ahead_us", [-2 * SKEW_US_MAX, 2 * SKEW_US_MAX])
def test_a_skewed_clock_is_rejected_and_counted_until_a_reply_proves_the_process_is_live(world: World, ahead_us: int) -> None:
    n1, wrong = world.process(), world.process(ahead_us=ahead_us)
    assert n1.open(wrong.seal(b"x")) is None
    assert n1.dropped == {DropReason.WRONG_TIME: 1}
    question = n1.seal(b"who are you?")
    nonce = GossipCipher.nonce_of(question)
    assert n1.open(wrong.seal(b"I", nonce), nonce) == b"I"
    assert n1.open(wrong.seal(b"y")) == b"y"


def test_a_newly_started_node_accepts_replies_from_a_peer_whose_clock_is_behind(world: World) -> None:
    behind = world.process(ahead_us=-5 * SECOND)
    world.now_us += 3600 * SECOND
    began = world.process()
    early = behind.seal(b"x")
    assert began.open(early) is None
    assert began.dropped == {DropReason.REPLAYED: 1}, "it could have been recorded before"
    nonce = GossipCipher.nonce_of(began.seal(b"who are you?"))
    assert began.open(behind.seal(b"I", nonce), nonce) == b"I"
    assert began.open(behind.seal(b"y")) == b"y"
    assert began.open(early) is None


def test_a_reply_is_accepted_only_for_its_own_request(world: World) -> None:
    n1, n2 = world.process(), world.process()
    first, second = (GossipCipher.nonce_of(n1.seal(b"?")) for _ in range(2))
    answer = n2.seal(b"!", first)
    assert n1.open(answer, second) is None
    assert n1.open(answer) is None, "nor as a datagram"
    assert n1.open(n2.seal(b"a datagram"), first) is None
    assert n1.dropped == {DropReason.FORGED: 3}
    assert n1.open(answer, first) == b"!"


def test_no_nonce_repeats_while_the_clock_stalls_or_jumps() -> None:
    times = iter([5 * SKEW_US_MAX] * 100 + [4 * SKEW_US_MAX + 1] * 100 + [SECOND] * 100 + [7 * SKEW_US_MAX] * 100)
    source = random.Random(2)
    first = next(times)
    seal = GossipCipher(KEY, "c1", clock_us=clock([first, *times]), entropy=source.randbytes)
    nonces = [GossipCipher.nonce_of(seal.seal(b"")) for _ in range(399)]
    assert len(set(nonces)) == len(nonces)


def test_a_wrong_clock_at_startup_does_not_make_a_node_drop_all_datagrams(world: World) -> None:
    """Machines without a battery set their clock after the start."""
    ahead = [3600 * SECOND]
    n1 = GossipCipher(KEY, "c1", clock_us=lambda: world.now_us + ahead[0], entropy=world.source.randbytes)
    n1.seal(b"at the wrong time")
    ahead[0] = 0
    n2 = world.process()
    assert n1.open(n2.seal(b"x")) == b"x"
    assert n2.open(n1.seal(b"y")) == b"y", "nor mute"


def clock(times: list[int]) -> Callable[[], int]:
    left = iter(times)
    return lambda: next(left)
