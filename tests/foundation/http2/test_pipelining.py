"""Tests for the window of a client's file transfer, against a leader that accepts chunks only in order."""

import asyncio
import contextlib
import math
import random

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import Overloaded, PermissionDenied, Unavailable, UploadLost
from cluster.foundation.http2.pipelining import each_of, loop_ms, pipelined
from cluster.foundation.window import WINDOW_BYTES_MAX
from tests.seeds import seeds

CHUNK_BYTES = 256 * 1024
ROUND_TRIP_MS = 100


def run(coroutine):
    """Run a coroutine in virtual time."""
    return run_command(coroutine, lambda passed_ms: None)


class Leader:
    """A leader behind a link. before: awaited for each chunk, and may delay or reject it."""

    def __init__(self, bytes_per_ms=math.inf):
        self.bytes_per_ms, self.free_ms = bytes_per_ms, 0
        self.stored = self.sent = self.flying = self.flying_max = 0

    async def before(self, number):
        pass

    async def take(self, number):
        self.sent += 1
        self.flying += 1
        self.flying_max = max(self.flying_max, self.flying)
        try:
            self.free_ms = max(self.free_ms, loop_ms()) + CHUNK_BYTES / self.bytes_per_ms
            await asyncio.sleep((self.free_ms - loop_ms() + ROUND_TRIP_MS) / 1000)
            await self.before(number)
            if number > self.stored:
                raise UploadLost
            self.stored = max(self.stored, number + 1)
            return number
        finally:
            self.flying -= 1

    async def upload(self, count, **options):
        """Return the number of round trips."""
        calls = pipelined(self.take, each_of(range(count)), CHUNK_BYTES, ROUND_TRIP_MS, **options)
        began_ms = loop_ms()
        async with contextlib.aclosing(calls):
            assert [number async for number in calls] == list(range(count))
        return round((loop_ms() - began_ms) / ROUND_TRIP_MS)


def test_the_window_opens_in_a_few_round_trips_and_is_bounded():
    leader = Leader()
    assert run(Leader().upload(32)) == 4
    run(leader.upload(200))
    assert (leader.sent, leader.flying_max) == (200, WINDOW_BYTES_MAX // CHUNK_BYTES)


def test_a_thin_link_or_a_limit_of_zero_allows_one_chunk_at_a_time():
    thin, limited = Leader(300), Leader()
    run(thin.upload(8))
    run(limited.upload(8, bytes_max=lambda: 0))
    assert (thin.flying_max, limited.flying_max) == (1, 1)


@pytest.mark.parametrize("seed", seeds(range(8)))
def test_chunks_that_overtake_each_other_or_compete_for_a_limit_are_stored_in_order(seed):
    leader, source = Leader(), random.Random(seed)

    async def before(number):
        if source.random() < 0.2:
            await asyncio.sleep(source.random())
        if leader.flying > 1 and source.random() < 0.1:
            raise Overloaded("too many bytes")

    leader.before = before
    run(leader.upload(100))
    assert leader.stored == 100 < leader.sent <= 100 + 2 * WINDOW_BYTES_MAX // CHUNK_BYTES + 8


def test_a_timeout_behind_chunks_that_progress_does_not_count():
    leader, failures = Leader(), [Unavailable("timed out")]

    async def before(number):
        if number == 2 and failures:
            await asyncio.sleep(29)
        if number == 3 and failures:
            await asyncio.sleep(30)
            raise failures.pop()

    leader.before = before
    run(leader.upload(4))
    assert not failures


@pytest.mark.parametrize(
    ("error", "attempts"), [(UploadLost, 2), (Overloaded, 2), (Unavailable, 1), (PermissionDenied, 1)], ids=str
)
def test_a_lasting_error_is_raised_and_leaves_no_call(error, attempts):
    leader, failed = Leader(), []

    async def before(number):
        if number >= 5:
            await asyncio.sleep(30)
            failed.append(number)
            raise error("no")

    async def fail():
        with pytest.raises(error):
            await leader.upload(32)
        return asyncio.all_tasks() - {asyncio.current_task()}

    leader.before = before
    assert (run(fail()), failed.count(5)) == (set(), attempts)


def test_cancellation_leaves_no_call():
    leader = Leader()

    async def cancel():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(leader.upload(32), 2.5 * ROUND_TRIP_MS / 1000)
        return leader.flying

    assert (run(cancel()), leader.flying_max) == (0, 9)


def test_cancellation_does_not_wait_for_the_calls_in_flight():
    leader = Leader()

    async def before(number):
        if number:
            await asyncio.sleep(60)

    async def cancel():
        began_ms = loop_ms()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(leader.upload(32), 1)
        return round(loop_ms() - began_ms)

    leader.before = before
    assert (run(cancel()), leader.stored) == (1000, 1)


def test_a_rejected_chunk_is_repeated_after_the_later_ones_that_competed_with_it_have_ended():
    leader = Leader()
    failures = [Overloaded("too many bytes")]
    ended = []

    async def before(number):
        if number == 1 and failures:
            raise failures.pop()
        await asyncio.sleep(number / 1000)
        ended.append(number)

    leader.before = before
    run(leader.upload(3))
    assert ended == [0, 2, 1, 2]


def test_a_transfer_that_does_not_know_its_round_trip_measures_it():
    async def peak(round_trip_ms):
        await asyncio.sleep(1000)
        leader = Leader(300)
        async for _ in pipelined(leader.take, each_of(range(8)), CHUNK_BYTES, round_trip_ms):
            pass
        return leader.flying_max

    leader_ms = ROUND_TRIP_MS + CHUNK_BYTES / 300
    assert run(peak(math.inf)) == run(peak(leader_ms)) > 1


def test_a_timeout_counts_if_most_of_it_passed_after_the_earlier_chunks():
    leader = Leader()
    failures = [Unavailable("timed out")]

    async def before(number):
        if number == 2 and failures:
            await asyncio.sleep(30)
            raise failures.pop()

    async def upload():
        await asyncio.sleep(1000)
        await leader.upload(3)

    leader.before = before
    with pytest.raises(Unavailable):
        run(upload())
