"""Tests for when a leader proposes the commands of alarms and of expiring documents."""

from __future__ import annotations

import math
import random
from collections import Counter
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgspec
import pytest

from cluster.documents.runtime import ALARM_CHANNEL
from cluster.errors import CodeMissing, StorageDamaged
from cluster.shard.apply import endings
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import HeldAlarms
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.model.failed_commands import NO_FAILURES
from cluster.shard.model.lifetime import SETTLING_MS, UNLOGGED_MS, Lifetime
from cluster.shard.proposals import alarms, expiry
from cluster.shard.proposals.alarms import BACKLOG_MAX, LATER_MS, PAUSED_MS, Alarms
from cluster.shard.proposals.expiry import OVERDUE_MS, Expiry
from tests.seeds import seeds
from tests.shard.proposals.documents import Documents

ANY_CODE = MagicMock(**{"__contains__.return_value": True})


class Leader:
    """A leader that steps its task only when the task asks for it."""

    def __init__(self):
        self.documents, self.closed, self.backlog, self.reporting = Documents(), set(), Counter(), set()
        self.fanout = SimpleNamespace(visited={}, documents=set())
        self.space = SimpleNamespace(code_hash=b"code", deployments=2, lists=lambda code_hash: code_hash == b"listed")
        self.current = SimpleNamespace(held_alarms=HeldAlarms(), closed=(), shard_map=SimpleNamespace(shards=range(3)))
        self.metadata = SimpleNamespace(
            current=self.current, find_space=lambda name: self.space, unlisted=None, suspends=lambda program: False
        )
        self.metadata.standing = ANY_CODE
        self.elect()

    def elect(self):
        usage = SimpleNamespace(closed=self.closed.__contains__)
        upgrades = SimpleNamespace(awaits_reports=lambda live: live.id in self.reporting)
        self.task = Alarms(
            self.documents, self.documents.damage, self.metadata, None, usage, self.fanout, upgrades, self.backlog.__getitem__
        )

    def add(self, key, *times, space="shop", **fields):
        """Add a document with alarms. The task is not told."""

        def list_due(now_ms, limit):
            return [SimpleNamespace(channel=ALARM_CHANNEL, payload=b"%d" % at) for at in times if at <= now_ms][:limit]

        live = self.documents.add(key, space, pending=SimpleNamespace(due=list_due), due_ms=min(times, default=None), **fields)
        live.failed = NO_FAILURES
        self.documents.evicted.discard(live.id)
        return live

    def arm(self, key, *times, saved=False, **fields):
        live = self.add(key, *times, saved=saved, **fields)
        self.task.on_change(live)
        return live

    def run(self, time_ms):
        commands = []
        for _ in range(200):
            if not self.task.urgent and self.task.due_ms > time_ms:
                return commands
            assert not self.task.at_rest or self.task.may_be_due(time_ms), "the shortcut skips no work"
            taken = self.task.take(0.0, time_ms)
            assert len(taken) <= alarms.PREPARED_AT_ONCE
            commands += taken
        raise AssertionError("the task never comes to rest")

    def fire(self, time_ms):
        return [command.key for command in self.run(time_ms)]

    def conclude(self, *commands):
        self.task.on_concluded(list(commands), [], ReadyBuilder())


@pytest.mark.parametrize("heap_max", [2, 12])
@pytest.mark.parametrize("seed", seeds(range(4)))
def test_every_due_document_has_exactly_one_command_in_flight(seed, heap_max, monkeypatch):
    monkeypatch.setattr(alarms, "HEAP_MAX", heap_max)
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 2)
    rng, leader, time_ms, flying, resumes_ms = random.Random(seed), Leader(), 1_000, {}, 0
    documents = leader.documents

    for _ in range(600):
        space, key, action = rng.choice(["shop", "poor"]), rng.choice("abcdef"), rng.random()
        if action < 0.4:
            leader.arm(key, *[time_ms + rng.randrange(-300, 2_000, 100)][: rng.randrange(5)], space=space)
        elif action < 0.6 and (live := documents.all.get((space, key))):
            documents.save(live)
            if rng.random() < 0.5:
                documents.evicted.add(live.id)
        elif action < 0.85 and flying:
            command = flying.pop(rng.choice(list(flying)))
            if rng.random() < 0.7:
                leader.arm(command.key, space=command.space)
            leader.conclude(command)
        elif action > 0.98:
            leader.elect()
            flying.clear()
        elif action > 0.95:
            leader.closed ^= {"poor"}
            resumes_ms = math.inf if leader.closed else time_ms + PAUSED_MS
        else:
            time_ms += rng.choice([100, 500])

        due = {name for name, live in documents.all.items() if live.due_ms is not None and live.due_ms <= time_ms}
        for command in leader.run(time_ms):
            assert (command.space, command.key) in due - flying.keys()
            assert command.space not in leader.closed
            flying[command.space, command.key] = command
        assert {name for name in due if name.space == "shop" or time_ms >= resumes_ms} <= flying.keys()


def test_stored_and_new_alarms_fire_in_time_order_and_in_bounded_steps(monkeypatch):
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 2)
    leader = Leader()
    for key, due_ms in (("a", 10), ("b", 20), ("f", 60)):
        leader.add(key, due_ms)
    for key, due_ms in (("c", 30), ("d", 40), ("e", 50)):
        leader.arm(key, due_ms)
    assert (leader.task.urgent, leader.task.at_rest, leader.task.due_ms) == (True, False, 30)

    assert leader.fire(9) == []
    assert (leader.task.due_ms, leader.task.deadline_ms, leader.task.at_rest) == (10, math.inf, True)
    assert not leader.task.may_be_due(9)

    assert [[command.key for command in leader.task.take(0.0, 60)] for _ in range(3)] == [["a", "b"], ["c", "d"], ["e", "f"]]
    assert leader.documents.used == list("abcdef"), "each is checked for newer code"
    assert (leader.task.due_ms, leader.task.may_be_due(1e9)) == (math.inf, False)


def test_a_rescheduled_or_cancelled_alarm_does_not_wake_the_leader():
    leader = Leader()
    leader.run(1)
    leader.arm("a", 10)
    leader.arm("a", 20)
    assert leader.task.due_ms == 20

    leader.arm("a")
    assert leader.task.due_ms == math.inf


def test_a_document_is_examined_again_only_after_the_last_of_its_commands(monkeypatch):
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 3)
    leader = Leader()
    leader.arm("a", 5)
    leader.arm("b", 10, 11, 12)
    _, first, second = leader.run(20)
    assert first == LogCommand(CommandKind.ALARM, "shop", "b", ALARM_CHANNEL, b"10", TIME_PRINCIPAL, b"", 0, 0, b"code")

    leader.arm("b", 12)
    leader.conclude(msgspec.structs.replace(second, principal="ann@acme"), first)
    assert leader.fire(20) == []

    leader.conclude(second)
    assert leader.fire(20) == ["b"]


@pytest.mark.parametrize("obstacle", ["code", "held", "reports"])
def test_a_document_that_cannot_run_now_is_retried_later(obstacle):
    leader = Leader()
    name = leader.arm("a", 10).id
    obstacles = {"code": leader.documents.errors, "held": leader.documents.held, "reports": leader.reporting}[obstacle]
    obstacles.update({name: CodeMissing("it is being fetched")})
    assert (leader.fire(10), leader.task.due_ms) == ([], 10 + LATER_MS)

    obstacles.clear()
    assert leader.fire(10 + LATER_MS) == ["a"]


@pytest.mark.parametrize("damaged", [("shop", "a"), "index"])
def test_damaged_storage_is_reported(damaged):
    leader = Leader()
    leader.add("a", 10)
    leader.documents.errors[damaged] = StorageDamaged("bad checksum")
    assert (leader.task.take(0.0, 10), leader.documents.damage.unreadable) == ([], "bad checksum")


def test_a_space_pauses_at_a_full_backlog_and_resumes_at_half():
    leader = Leader()
    leader.backlog.update(shop=BACKLOG_MAX, other=BACKLOG_MAX - 1, late=BACKLOG_MAX)
    leader.add("saved", 10)
    leader.arm("unsaved", 10)
    leader.arm("free", 10, space="other")
    leader.arm("late", 20, space="late")
    assert (leader.fire(10), leader.fire(20)) == (["free"], [])
    assert (leader.task.due_ms, leader.task.at_rest) == (10 + PAUSED_MS, False)

    leader.backlog["shop"] = BACKLOG_MAX // 2 + 1
    assert (leader.fire(10 + PAUSED_MS), leader.task.due_ms) == ([], 10 + 2 * PAUSED_MS)

    leader.backlog["shop"] = leader.backlog["late"] = BACKLOG_MAX // 2
    assert leader.fire(10 + 2 * PAUSED_MS) == ["saved", "unsaved", "late"]
    assert (leader.task.due_ms, leader.task.at_rest) == (math.inf, True)


@pytest.mark.parametrize(("per_second", "shards", "batch", "pause_ms"), [(40, 3, 2, 100), (20, 2, 2, 100), (4, 3, 1, 500)])
def test_missed_alarms_wait_for_an_operator_and_then_share_the_rate_between_shards(per_second, shards, batch, pause_ms):
    leader = Leader()
    leader.current.held_alarms, leader.current.shard_map.shards = HeldAlarms(500), range(shards)
    for number in range(2 * batch):
        leader.add(str(number), 10 + number)
    leader.add("on time", 500)
    assert (leader.fire(1_000), leader.task.due_ms) == ([], math.inf)

    leader.current.held_alarms = HeldAlarms(500, per_second)
    assert leader.fire(1_000) == list("01"[:batch])
    assert leader.task.due_ms == 1_000 + pause_ms
    assert leader.fire(1_000 + pause_ms)[batch:] == ["on time"]


def test_the_heap_drops_saved_documents_only_beyond_its_bound(monkeypatch):
    monkeypatch.setattr(alarms, "HEAP_MAX", 4)
    leader = Leader()
    leader.run(1)
    for due_ms in range(10, 20):
        leader.arm("ab"[due_ms % 2], due_ms, saved=True)
    assert not leader.task.unread, "dropping the stale entries is enough"

    leader.elect()
    leader.run(1)
    for key in "abcde":
        assert not leader.task.unread
        leader.arm(key, 30, saved=True)
    assert (leader.task.unread, leader.task.due_ms) == (True, math.inf)
    assert leader.fire(30) == list("abcde")


# -- expiry ------------------------------------------------------------------------------------------------------------


def test_the_first_and_the_last_viewer_are_logged_and_a_viewer_withdraws_a_queued_deletion():
    leader = Leader()
    leader.run(1)
    live = leader.arm("a", lifetime=Lifetime(100, 1))
    (deletion,) = leader.run(101)
    assert (deletion, leader.task.is_stale(deletion)) == (endings.expiry(live), False)

    leader.fanout.documents, leader.fanout.visited = {live.id}, {live.id: False, ("shop", "elsewhere"): False}
    assert (leader.task.deadline_ms, leader.task.at_rest) == (-math.inf, False)
    assert (leader.run(102), leader.task.is_stale(deletion)) == ([], True)

    leader.conclude(deletion)
    (arrival,) = leader.run(103)
    assert (arrival, leader.task.is_stale(arrival)) == (endings.renewal(live, 103, watched=True), False)
    live.lifetime = Lifetime(100, 103, watched=True)
    leader.conclude(arrival)
    assert leader.task.due_ms == math.inf

    leader.fanout.documents, leader.fanout.visited = set(), {live.id: False}
    assert (leader.run(500), leader.task.is_stale(deletion)) == ([endings.renewal(live, 500)], True)
    live.lifetime = Lifetime(100, 500)
    leader.conclude(arrival)
    assert (leader.task.due_ms, leader.task.is_stale(deletion)) == (600, False)


def test_a_debt_delays_expiry_and_a_frozen_document_does_not_expire():
    leader = Leader()
    leader.run(1)
    leader.arm("frozen", lifetime=Lifetime(100, 1), frozen="diverged")
    live = leader.arm("a", lifetime=Lifetime(100, 1))
    live.instance.has_debts = True
    assert (leader.run(101), leader.task.due_ms) == ([], 101 + LATER_MS)

    live.instance.has_debts = False
    assert (leader.run(101 + LATER_MS), leader.task.due_ms) == ([endings.expiry(live)], math.inf)


@pytest.mark.parametrize(
    ("lifetime", "late_ms", "fields", "outcome"),
    [
        (Lifetime(100, 50), -1, {}, "nothing"),
        (Lifetime(100, 50), OVERDUE_MS, {}, "expires"),
        (Lifetime(100, 50), OVERDUE_MS + 1, {}, "restarts now"),
        (Lifetime(100, 50, watched=True), 0, {}, "restarts at the election"),
        (Lifetime(SETTLING_MS, 49), 0, {}, "restarts at the election"),
        (Lifetime(SETTLING_MS + 1, 49), UNLOGGED_MS - 1, {}, "nothing"),
        (Lifetime(SETTLING_MS + 1, 49), UNLOGGED_MS, {}, "expires"),
        (Lifetime(100, 50), 0, {"code_hash": b"upgradable"}, "nothing"),
        (Lifetime(100, 50), 0, {"code_hash": b"listed", "upgrade_failed": 1}, "expires"),
        (Lifetime(100, 50), 0, {"code_hash": b"listed", "upgrade_failed": 2}, "restarts now"),
        (Lifetime(100, 50), 0, {"code_hash": b"unlisted", "upgrade_failed": 0}, "restarts now"),
        (Lifetime(100, 50), 0, {"space": "unknown"}, "restarts now"),
    ],
)
def test_in_doubt_the_period_restarts(lifetime, late_ms, fields, outcome, monkeypatch):
    monkeypatch.setattr(expiry, "next_code", lambda space, key, live, *_: b"new" if live.code_hash == b"upgradable" else None)
    leader, time_ms = Leader(), lifetime.ends_ms + late_ms
    leader.metadata.find_space = {"shop": leader.space}.get
    live, task = leader.add("a", lifetime=lifetime, **fields), Expiry(leader.fanout, leader.metadata, None)
    task.take_visits(50)
    task.take_visits(time_ms)

    commands = {
        "nothing": None,
        "expires": endings.expiry(live),
        "restarts now": endings.renewal(live, time_ms),
        "restarts at the election": endings.renewal(live, 50),
    }
    assert task.command(live, time_ms) == commands[outcome]


@pytest.mark.parametrize(("state", "fired"), [("evicted", ["a"]), ("busy", [])])
def test_an_alarm_that_outlasts_its_command_fires_again_unless_its_document_is_still_running(state, fired):
    leader = Leader()
    live = leader.add("a", 10)
    (command,) = leader.run(10)
    getattr(leader.documents, state).add(live.id)
    leader.conclude(command)
    assert leader.fire(11) == fired


def test_the_index_is_read_no_faster_than_alarms_fire(monkeypatch):
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 2)
    leader = Leader()
    for key in "abcdefgh":
        leader.add(key, 10, 10)
    read = set()
    list_due = leader.documents.due

    def due(after, until_ms, limit):
        page = list_due(after, until_ms, limit)
        read.update(page if until_ms == 10 else ())  # the others only look up the next due time
        return page

    leader.documents.due = due
    for count in 2, 4, 4, 6, 6, 8:
        assert len(leader.task.take(0.0, 10)) == 2
        assert len(read) == count


@pytest.mark.parametrize("obstacle", [None, "code", "balance"])
def test_a_leader_catches_up_once_its_missed_alarms_are_applied_or_hopeless(obstacle):
    leader = Leader()
    leader.current.held_alarms, leader.current.closed = HeldAlarms(500, 1_000), ((0, 1),)
    live = leader.add("a", 100)
    if obstacle == "code":
        leader.reporting.add(live.id)
    elif obstacle == "balance":
        leader.closed.add("shop")
    assert not leader.task.has_caught_up

    commands = leader.run(1_000)
    assert (len(commands), leader.task.has_caught_up) == (obstacle is None, obstacle == "balance")
    if obstacle is None:
        leader.add("a")
        leader.conclude(*commands)
    else:
        assert leader.run(1_000 + alarms.PATIENCE_MS) == []
    assert leader.task.has_caught_up


def test_a_leader_catches_up_only_after_the_alarms_that_queued_behind_the_missed_ones():
    leader = Leader()
    leader.current.held_alarms, leader.current.closed = HeldAlarms(500, 1), ((0, 1),)
    leader.add("missed", 100)
    leader.add("queued", 700)
    for key, is_last in [("missed", False), ("queued", True)]:
        (command,) = leader.task.take(0.0, 1_000)
        leader.add(key)
        leader.conclude(command)
        assert (command.key, leader.task.has_caught_up) == (key, is_last)
