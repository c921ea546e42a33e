"""Tests the schedule's queues and timers against a model, with replicas that are only the fields that it reads."""

import math
import random
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest

from cluster.node.core import schedule as scheduling
from cluster.node.core.schedule import APPLY_BATCH_MS, Schedule
from cluster.raft.effects import Role
from tests.node.core.lone_node import count_entries
from tests.seeds import seeds
from tests.shard.stand_ins import with_real


class Replica(SimpleNamespace):
    def __init__(self, shard, deadline_ms=math.inf, **raft):
        flags = dict.fromkeys(["apply_waits", "answers_wait", "reads_await_confirmation", "has_stored_work", "is_used"], False)
        super().__init__(id=shard, due_ms=math.inf, applied=10, leads=False, **flags)
        with_real(self, "wake")
        raft = {"leader": 1, "role": Role.FOLLOWER, "commit_index": 10, "last_index": 99, "deadline_ms": deadline_ms} | raft
        self.raft = SimpleNamespace(config=SimpleNamespace(notice_after_ms=20), **raft)
        self.request_tracker = Mock(watched=False, has_connection_news=False, needs_step=False)
        self.fanout, self.leader_tasks = SimpleNamespace(unserved=False, visited=False), SimpleNamespace(alarms=None)

    deadline_ms = wakes_ms = property(lambda self: self.raft.deadline_ms)


def enlist(schedule, *replicas):
    for replica in replicas:
        schedule.look_at(replica)
    return {replica.id: replica for replica in replicas}


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_a_replica_becomes_ready_exactly_when_its_timer_or_its_documents_are_due(seed):
    chance, schedule, replicas = random.Random(seed), Schedule(lambda replica, time_ms: time_ms + 100), {}
    for now_ms in range(600):
        shard = chance.randrange(4)
        if chance.random() < 0.1:
            schedule.forget(shard)
            replicas.pop(shard, None)
            assert shard not in schedule.awake
        else:
            replica = replicas.get(shard) or replicas.setdefault(shard, Replica(shard))
            replica.raft.deadline_ms, replica.due_ms = (now_ms + chance.choice([0, 1, 3, 9, math.inf]) for _ in range(2))
            replica.request_tracker.watched, replica.reads_await_confirmation = chance.choices([False, True], k=2)
            schedule.look_at(replica)
        assert set(schedule.watched) == {shard for shard, each in replicas.items() if each.request_tracker.watched}
        assert set(schedule.reading) == {shard for shard, each in replicas.items() if each.reads_await_confirmation}
        assert all(schedule.deadline_ms <= each.wakes_ms and schedule.due_ms <= each.due_ms + 100 for each in replicas.values())

        schedule.ring(replicas, now_ms, now_ms + 100)
        due = {shard for shard, each in replicas.items() if min(each.wakes_ms, each.due_ms) <= now_ms}
        assert (schedule.busy, set(schedule.take_ready())) == (bool(due), due)
        assert schedule.deadline_ms > now_ms < schedule.due_ms - 100
        for shard in due:
            replicas[shard].raft.deadline_ms = replicas[shard].due_ms = math.inf
            schedule.look_at(replicas[shard])

    for shard, replica in replicas.items():
        replica.has_stored_work = replica.answers_wait = True
        schedule.look_at(replica)
        schedule.size_next_batch(replica, 1, 1, 0)
        assert shard in schedule.moved.keys() & schedule.to_apply
        schedule.forget(shard)
    schedule.ring({}, 1_000, 1_000)
    assert count_entries(schedule) == 0


def test_a_turn_fires_a_bounded_number_of_timers_and_leftover_work_goes_first(monkeypatch):
    monkeypatch.setattr(scheduling, "TIMERS_PER_TURN", 2)
    schedule = Schedule()
    replicas = enlist(schedule, *[Replica(shard, 10 - shard) for shard in range(4)])
    schedule.ring(replicas, 10, 0)
    assert list(schedule.take_ready()) == [3, 2]

    schedule.ring(replicas, 10, 0)
    schedule.put_back(schedule.ready, [2, 0])
    assert list(schedule.take_ready()) == [2, 0, 1]


def test_elections_take_turns_for_their_slots(monkeypatch):
    monkeypatch.setattr(scheduling, "STANDING_MAX", 1)
    schedule = Schedule()
    replicas = enlist(schedule, *[Replica(shard, shard, leader=None) for shard in range(4)])

    def ring(now_ms):
        schedule.ring(replicas, now_ms, 0)
        return list(schedule.take_ready())

    assert (ring(5), ring(5), schedule.busy, replicas[0].resting) == ([0], [], False, False)

    replicas[0].raft.role, replicas[0].raft.deadline_ms = Role.CANDIDATE, 6
    schedule.look_at(replicas[0])
    schedule.tasks_due = False
    assert (ring(5), ring(6), schedule.busy, schedule.tasks_due) == ([], [], True, True)

    replicas[1].raft.deadline_ms = 9
    schedule.forget(2)
    assert ring(6) == [3]
    schedule.forget(3)
    assert ring(6) == [0]
    replicas[0].raft.deadline_ms = math.inf
    schedule.look_at(replicas[0])
    assert (ring(8), ring(9)) == ([], [1])


def test_a_jump_of_the_wall_clock_moves_the_deadlines_of_documents():
    expect = Mock(return_value=50)
    schedule, replica = Schedule(expect), Replica(1)
    replica.due_ms = 1
    replicas = enlist(schedule, replica)
    expect.return_value = 20
    schedule.wall_clock_set(replicas)
    assert schedule.due_ms == 20


@pytest.mark.parametrize(
    ("now_ms", "raft", "is_used", "applies"),
    [
        (119, {"commit_index": 13}, False, False),
        (120, {"commit_index": 13}, False, True),
        (120, {}, False, False),
        (100, {"commit_index": 14}, False, True),
        (100, {"commit_index": 11}, True, True),
        (100, {"commit_index": 11, "leader": None}, False, True),
        (100, {"commit_index": 11, "last_index": 11}, False, True),
    ],
)
def test_a_follower_collects_entries_until_its_batch_is_full_or_old_or_somebody_waits(now_ms, raft, is_used, applies):
    schedule, replica = Schedule(), Replica(1, **raft)
    schedule.size_next_batch(Replica(1), 8, 2 * APPLY_BATCH_MS, 100)
    replica.is_used = is_used
    schedule.look_at_resting(replica, now_ms)
    assert bool(schedule.take_to_apply()) == applies

    schedule.size_next_batch(Replica(1, commit_index=11), 8, 0, 100)
    schedule.look_at_resting(Replica(1, commit_index=11), 100)
    assert schedule.busy, "a follower that is behind has no batch"


@pytest.mark.parametrize(("leads", "deadline_ms", "wakes_ms"), [(False, 5, 5), (False, 20, 10), (True, 20, 20)])
def test_a_resting_replica_advances_its_timer_and_only_a_leader_postpones_it(leads, deadline_ms, wakes_ms):
    schedule, replica = Schedule(), Replica(1, 10)
    schedule.look_at(replica)
    replica.leads, replica.raft.deadline_ms = leads, deadline_ms
    schedule.look_at_resting(replica, 0)
    assert schedule.deadline_ms == wakes_ms


def test_the_end_of_a_stream_or_gateway_reaches_only_the_replicas_that_may_serve_it():
    schedule, replicas = Schedule(), [Replica(shard) for shard in range(4)]
    replicas[0].fanout.unserved = replicas[1].fanout.visited = replicas[2].request_tracker.has_connection_news = True
    for replica in replicas[:3]:
        replica.request_tracker.watched = True
    local = enlist(schedule, *replicas)
    streams = [("n2", 1), ("n2", 2), ("n3", 1)]
    for stream in streams:
        for shard in (0, 1, 2, 9):
            schedule.watches(shard, stream)

    for end, expected in [
        (lambda: schedule.close_node(local, "n2", 2), [call.close_node("n2", 2)]),
        (lambda: [schedule.close_stream(local, each) for each in streams * 2], list(map(call.close_stream, streams[1:]))),
        (lambda: schedule.node_silent(local, "n2", None), [call.node_silent("n2", None)]),
    ]:
        end()
        assert [each.request_tracker.method_calls for each in replicas] == [expected] * 3 + [[]]
        assert (list(schedule.take_to_apply()), list(schedule.take_ready())) == ([0], [1, 2])
        for replica in replicas:
            replica.request_tracker.reset_mock()
