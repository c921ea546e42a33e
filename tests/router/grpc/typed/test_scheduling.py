"""Generated tests of the order, the bound and the pace of translation."""

from __future__ import annotations

import heapq
import random
from collections import Counter
from contextlib import ExitStack

import pytest

from cluster.errors import Overloaded
from cluster.router.grpc.typed.scheduling import QUEUE_BYTES_MAX, WATCH_BYTES_PER_S, FairQueue, WatchPacer
from tests.seeds import seeds


@pytest.mark.parametrize("seed", seeds(range(3)))
def test_the_queue_is_bounded_and_nobody_is_passed_twice_by_the_same_rival(seed):
    chance, queue, jobs, rejected = random.Random(seed), FairQueue(), {}, 0
    passed = {}  # by waiting space or document: the rivals that were served since its last turn

    for number in range(2000):
        first = queue.first
        assert (first is None) == (not jobs)
        if not jobs or chance.random() < (0.7 if number % 200 < 100 else 0.3):
            space, key, size = chance.choice("aaaabc"), chance.choice("xxxyz"), chance.randrange(4) * QUEUE_BYTES_MAX // 32
            try:
                queue.add(space, key, number, size)
                jobs[number] = space, key, size
            except Overloaded:
                assert size, "a job without a size is always accepted"
                rejected += 1
        else:
            job = chance.choice([first, first, chance.choice(list(jobs))])
            space, key, _ = jobs.pop(job)
            queue.remove(space, key, job)
            for served in ((space,), (space, key)) if job == first else ():
                for rival in (each for each in passed if each[:-1] == served[:-1]):
                    assert served not in passed[rival]
                    passed[rival].add(served)
                passed[served].clear()

        passed = {job[:depth]: passed.get(job[:depth], set()) for job in jobs.values() for depth in (1, 2)}
        held = [sum(size for space, _, size in jobs.values() if space == each) for each in "abc"]
        assert max(sum(held), 2 * max(held)) <= QUEUE_BYTES_MAX
        assert first not in jobs or queue.first == first, "a running job keeps its turn"

    for job, (space, key, _) in jobs.items():
        queue.remove(space, key, job)
    assert rejected
    assert not any(vars(queue).values()), "an empty queue retains nothing"


@pytest.mark.parametrize("seed", seeds(range(3)))
def test_busy_spaces_get_equal_shares_whatever_their_watches(seed):
    chance, pacer, sent, seconds = random.Random(seed), WatchPacer(), Counter(), 300
    watches = [(space, chance.randrange(50_000, 200_000), ExitStack()) for space in "abc" for _ in range(chance.randint(1, 20))]
    due = [(0.0, number) for number in range(len(watches))]

    while due:
        now, number = heapq.heappop(due)
        space, size, pause = watches[number]
        pause.close()
        if now < seconds:
            sent[space] += size
            heapq.heappush(due, (now + pause.enter_context(pacer.pause(space, size)), number))

    assert list(sent.values()) == pytest.approx([seconds * WATCH_BYTES_PER_S / 3] * 3, rel=0.05)
    assert not any(vars(pacer).values()), "an idle pacer retains nothing"


def test_a_space_may_fill_exactly_half_of_the_queue_and_a_job_without_a_size_always_fits():
    queue = FairQueue()
    queue.add("a", "key", "half", QUEUE_BYTES_MAX // 2)
    with pytest.raises(Overloaded):
        queue.add("a", "key", "more", 1)

    queue.add("b", "key", "quarter", QUEUE_BYTES_MAX // 4)
    queue.add("a", "key", "free", 0)
    queue.remove("a", "key", "half")
    queue.remove("b", "key", "quarter")
    assert queue.first == "free"
