"""Tests for how a leader serves workers with a key, and silent workers."""

from __future__ import annotations

import math
import random
from types import SimpleNamespace

import pytest

from cluster.errors import CodeMissing, Unavailable
from cluster.shard.model.cluster_metadata import HeldAlarms
from cluster.shard.proposals import asks
from cluster.shard.proposals.asks import LATER_MS, LeasedWork
from tests.seeds import seeds
from tests.shard.proposals.asks_leader import MAILER, PRINTER, A, Leader, read_reply
from tests.shard.proposals.documents import ONE, THREE, TWO

ROLES = [(MAILER, ""), (MAILER, "a"), (MAILER, "a"), (MAILER, "b"), (PRINTER, "a"), (MAILER, "missing")]


@pytest.mark.parametrize("seed", seeds(range(6)))
def test_all_kinds_of_worker_share_the_leases_and_hear_of_every_ask_and_end_that_concerns_them(seed):
    rng, leader, model = random.Random(seed), Leader(), {}
    workers = [
        SimpleNamespace(stream=("n1", number), who=who, key=key, is_silent=rng.random() < 0.7, waits=0, polls={})
        for number, (who, key) in enumerate(ROLES)
    ]

    def list_available(worker):
        free = [ask for ask, lease in model.items() if lease.who == worker.who and lease.until_ms <= leader.now_ms]
        return {ask for ask in free if ask.startswith(worker.key)}

    def holds(worker, ask):
        return ask in model and model[ask].worker is worker and model[ask].until_ms > leader.now_ms

    def submit(worker, **order):
        operation = leader.build(worker.who, worker.key, **order)
        leader.task.run(worker.stream, operation, leader.now_ms, leader.turn, leader.documents.begin_slice())
        return operation.id

    def poll(worker, held):
        if held:
            worker.polls[submit(worker, holding=[(ask[0], ask) for ask in held])] = held

    def deliver():
        leader.task.step(0.0, leader.now_ms, leader.turn)
        while replies := leader.turn.take().replies:
            for worker in workers:
                for reply in replies.get(worker.stream, ()):
                    if reply.id == worker.waits:
                        worker.waits = 0
                    elif held := worker.polls.pop(reply.id, None):
                        ended = [ask for _, ask in read_reply(reply).ended]
                        assert ended
                        assert not [ask for ask in ended if holds(worker, ask)]
                        poll(worker, [ask for ask in held if ask not in ended])

    for number in range(400):
        worker, action = rng.choice(workers), rng.random()
        mine = [ask for ask in model if holds(worker, ask)]
        if action < 0.25:
            ask, who = f"{rng.choice('abc')}{number}", rng.choice((MAILER, MAILER, PRINTER))
            leader.ask(ask, who=who)
            model[ask] = SimpleNamespace(who=who, worker=None, until_ms=0)
        elif action < 0.3:
            leader.now_ms += 500
        elif action < 0.5 and model:
            ask = rng.choice(list(model))
            del model[ask]
            leader.answer(ask)
            leader.task.on_change(leader.documents.all["shop", ask[0]], leader.turn)
        elif action < 0.6 and mine:
            model[mine[0]].until_ms = 0
            submit(worker, release=[(mine[0][0], mine[0])])
        elif action < 0.8 and not worker.waits:
            available, take = list_available(worker), rng.choice((1, 3))
            taken = leader.take(worker.stream, take, who=worker.who, key=worker.key, is_silent=worker.is_silent)
            assert len(available.intersection(taken)) == len(taken) == min(take, len(available))
            for ask in taken:
                model[ask].worker, model[ask].until_ms = worker, leader.now_ms + 1_000
            poll(worker, taken if worker.is_silent else [])
        elif not worker.waits:
            worker.waits = submit(worker, wait=True)

        deliver()
        for each in workers:
            assert not (each.waits and list_available(each))
            assert all(holds(each, ask) for held in each.polls.values() for ask in held)


@pytest.mark.parametrize("shares_principal", [False, True])
def test_idle_devices_need_no_queue_scan_load_or_timer(shares_principal, monkeypatch):
    monkeypatch.setattr(asks, "QUEUES_MAX", 2)
    monkeypatch.setattr(asks, "WAITING_MAX", 2)
    leader, lookups = Leader(), []
    leader.ask("a1", who=PRINTER, announced=False)
    leader.documents.evicted.add(A)
    leader.documents.asking = leader.documents.find = None
    leader.documents.is_asking = lambda *subject: lookups.append(subject)
    for number, key in enumerate(["a", *map(str, range(999))]):
        leader.wait(("n2", number), key=key, who=MAILER if shares_principal else f"d{number}@device")
    assert (len(lookups), leader.task.due_ms, leader.advance(3_600_000)) == (1_000, math.inf, {})


@pytest.mark.parametrize("obstacle", ["code", "balance", "held", "gate", "busy"])
def test_a_device_gets_its_ask_once_an_obstacle_is_gone(obstacle):
    leader = Leader()
    leader.ask("a1").instance.pending.gated = True
    leader.admitted = None if obstacle == "gate" else True
    if obstacle in ("code", "busy"):
        leader.documents.errors[A] = CodeMissing("not yet")
        leader.documents.busy = {A} if obstacle == "busy" else set()
    elif obstacle == "balance":
        leader.closed.add("shop")
    elif obstacle == "held":
        leader.current.held_alarms = SimpleNamespace(unreleased=True)
    assert leader.take(key="a") == []
    leader.wait(key="a")
    leader.wait(TWO, key="b")

    leader.admitted, leader.current.held_alarms = True, HeldAlarms()
    for each in (leader.documents.errors, leader.documents.busy, leader.closed):
        each.clear()
    assert leader.advance(LATER_MS) == {ONE: "more"}
    assert leader.take(key="a") == ["a1"]
    assert leader.task.progress(leader.now_ms)["shop", MAILER].documents_waiting == 0


def test_a_wait_ends_with_its_stream_at_the_limit_or_with_the_leadership(monkeypatch):
    monkeypatch.setattr(asks, "KEYED_MAX", 2)
    leader = Leader()
    leader.wait(ONE, key="x")
    leader.wait(TWO, key="y")
    leader.task.close_stream(ONE)
    leader.wait(THREE, key="y")
    assert leader.advance() == {}
    leader.wait(ONE, key="z")
    assert leader.advance() == {TWO: "OVERLOADED"}

    leader.ask("a1")
    leader.take(TWO, is_silent=True)
    assert leader.send(TWO, holding=[("a", "a1")]) is None
    leader.task.end(Unavailable("deposed"), "", leader.turn)
    assert leader.advance() == dict.fromkeys((ONE, TWO, THREE), "UNAVAILABLE")


@pytest.mark.parametrize("how", ["answered", "deleted"])
def test_a_lease_that_ended_before_its_poll_is_reported_although_its_document_was_evicted(how):
    leader = Leader()
    live = leader.ask("a1")
    leader.take(key="a", is_silent=True)
    assert leader.send(TWO, holding=[("a", "a1")]) == LeasedWork(ended=[("a", "a1")]), "only its holder can wait for it"
    leader.answer("a1")
    if how == "deleted":
        live.instance = None
    leader.task.on_change(live, leader.turn)
    leader.documents.evicted.add(A)
    assert leader.send(holding=[("a", "a1")]) == LeasedWork(ended=[("a", "a1")])
    assert (leader.task.progress(leader.now_ms), leader.task.tracked) == ({}, ({},))


def test_an_expiry_wakes_the_leader_for_a_silent_worker_that_is_full():
    leader = Leader()
    leader.ask("a1")
    leader.take(key="a", is_silent=True, lease_ms=1_000)
    assert leader.send(holding=[("a", "a1")]) is None
    assert leader.task.due_ms == leader.now_ms + 1_000
