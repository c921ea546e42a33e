"""Tests for what the scheduler learns from runs, and for the commands and reads that it then lets run."""

from __future__ import annotations

import math
import random
from types import SimpleNamespace

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.meter import METER
from cluster.documents.runtime import Code, Outcome
from cluster.errors import Overloaded
from cluster.ids import DocumentId
from cluster.shard.accounting.fair_shares import Account, payer_of
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.model.usage import MESSAGE_STEPS
from cluster.shard.scheduling.backoff import RESET_MS
from cluster.shard.scheduling.busy import BusyCommand, BusyRead
from cluster.shard.scheduling.clearances import NEXT_ENTRY, PRECEDENCE_MS, SLOW_LANE, Clearances, MustWait, Wait
from cluster.shard.scheduling.fair_queue import FairQueue, Flow
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS, IDLE_MS, HandlerCost
from cluster.shard.scheduling.read_scheduler import DIRECT_MS, EXPORTS, REST_MS, TURN_MS, VIEWS, ReadScheduler
from cluster.shard.scheduling.scheduler import NOTABLE_MS, Claimant, Scheduler, handler_of
from cluster.shard.scheduling.slow_lane import COMMIT_MS, PAUSE, PAUSE_MS_MIN, SHARE
from tests.seeds import seeds

A, B, ANN = ("shop", "a"), ("shop", "b"), "ann@acme"
SEND, ALARM = CommandKind.SEND, CommandKind.ALARM


class Node:
    """A scheduler with a clock that only runs advance, and the clearances and reads of shard 1."""

    def __init__(self, cpu_ms=math.inf):
        self.now_ms, self.views, self.served = 1_000.0, {}, []
        self.scheduler = Scheduler(clock=lambda: self.now_ms, turn_cpu_ms=lambda: cpu_ms)
        self.clearances = Clearances(self.scheduler, 1, self.views.get, obstacles=lambda: [self.views])
        self.reads = ReadScheduler(self.scheduler, 1)

    def cost(self, kind=SEND, channel="add"):
        return self.scheduler.cost_of(handler_of("shop", kind, channel, ANN))

    def apply(self, took_ms, *runs, code=Code.OK, leads=True):
        """Record an entry for one document. Each run is a command, with its weight or with None if it was rejected."""
        ran = {at: Outcome(code, b"", steps=(weight - 1) * MESSAGE_STEPS) for at, (_, weight) in enumerate(runs) if weight}
        rows = [(None, SimpleNamespace(offsets=list(ran), outcomes=list(ran.values())))]
        self.scheduler.record_entry([command for command, _ in runs], rows, {("shop", runs[0][0].key): took_ms}, leads=leads)

    def check(self, name=A, who=ANN, kind=SEND, *, begin=True, **options):
        """Return what a command must wait for, or None."""
        if begin:
            self.grant = self.clearances.begin(self.now_ms)
        try:
            return self.clearances.check(name, who, kind, "add", **options)
        except MustWait as error:
            return error.wait

    def read(self, document, took_ms, what=VIEWS):
        if may_run := self.reads.start(document, what):
            self.now_ms += took_ms
            self.reads.stop(document, ANN, what)
        return may_run

    def defer(self, document, took_ms, runs=1):
        def serve(document, turn):
            nonlocal runs
            assert self.read(document, took_ms)
            self.served.append(document[1])
            runs -= 1
            return runs > 0

        self.reads.defer(document, serve)

    def run(self):
        self.served = []
        self.reads.wake()
        self.reads.run(None, caught_up=True)
        return self.served


def make_command(kind=SEND, key="a", channel="add"):
    return LogCommand(kind, "shop", key, channel, b"", ANN, b"", 0, 0, b"")


# -- learning ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "principal", "background", "bursts"),
    [
        (SEND, TIME_PRINCIPAL, False, False),
        (CommandKind.ANSWER, ANN, False, False),
        (CommandKind.ANSWER, TIME_PRINCIPAL, True, True),
        (CommandKind.CREATE, TIME_PRINCIPAL, False, False),
        (CommandKind.DELIVER, ANN, True, False),
    ],
)
def test_handlers_are_classified_by_what_starts_them(kind, principal, background, bursts):
    cost = Scheduler().cost_of(handler_of("shop", kind, "timeout", principal))
    assert (cost.background, cost.bursts) == (background, bursts)


@pytest.mark.parametrize(("cpu_ms", "expected_ms"), [(math.inf, 90), (50, 45), (40, 0)])
def test_the_cpu_time_of_an_entry_is_divided_by_steps(cpu_ms, expected_ms):
    node = Node(cpu_ms)
    node.apply(100.0, (make_command(), 9), (make_command(channel="look"), None))
    assert (node.cost().expected_ms("a", ANN), node.cost(channel="look").known) == (expected_ms, {})


def test_only_a_cheap_run_or_new_code_clears_an_expensive_handler():
    node = Node()
    cost, other = node.cost(), node.scheduler.cost_of(("other", SEND, "add"))
    node.apply(EXPENSIVE_MS, (make_command(), 1))
    assert node.scheduler.lane.opens_ms == node.now_ms + PAUSE_MS_MIN

    node.apply(1.0, (make_command(), None))
    assert (cost.expected_ms("a"), node.scheduler.lane.opens_ms) == (EXPENSIVE_MS, node.now_ms + PAUSE * EXPENSIVE_MS)

    node.apply(0.0, (make_command(), 1))
    assert cost.expected_ms("a") == EXPENSIVE_MS / 2

    node.scheduler.forget_costs("shop")
    assert (cost.expected_ms("a"), list(node.scheduler.handlers.values())) == (0, [other])


@pytest.mark.parametrize(
    ("kind", "code", "leads", "causes"),
    [
        (ALARM, Code.BUDGET, True, ["alarm"]),
        (ALARM, Code.BUDGET, False, []),
        (ALARM, Code.FAILED, True, []),
        (SEND, Code.BUDGET, True, []),
        (CommandKind.UPGRADE, Code.BUDGET, True, []),
    ],
)
def test_background_commands_that_exhaust_their_budget_back_off_until_a_deployment(kind, code, leads, causes):
    node = Node()
    for _ in range(3):
        node.apply(50.0, (make_command(kind), 1), code=code, leads=leads)
    assert [each.cause for each in node.scheduler.backoffs.current(node.now_ms)] == causes
    assert (node.check(kind=CommandKind.LINK, job=True) == Wait((A, ANN), node.now_ms + 100)) == bool(causes)

    node.scheduler.forget_costs("shop")
    assert node.check(job=True) is None


def test_an_entry_of_medium_background_commands_limits_their_window():
    node = Node()
    node.apply(4 * EXPENSIVE_MS, *[(make_command(ALARM), 1)] * 8)
    node.cost(ALARM).finish(node.now_ms, 8, applied=True)
    assert node.cost(ALARM).window == 4


def test_an_unknown_document_is_predicted_by_the_second_highest_of_the_last_first_runs():
    cost, predicted = HandlerCost(), []
    for key, took_ms in (("a", 90), ("b", 80), ("c", 3), ("c", 5), ("d", 2), ("e", 1), ("f", 1), ("g", 1)):
        cost.record(key, "", 0.0, took_ms)
        predicted.append(cost.expected_ms("unknown"))
    assert predicted == [0, 80, 80, 80, 80, 3, 2, 1]

    cost.window = 8
    cost.record("h", "", 0.0, EXPENSIVE_MS)
    assert cost.window == 1


def test_a_streak_of_failures_ends_on_time_even_behind_a_longer_one():
    backoffs = Scheduler().backoffs
    for document, took_ms in ((A, 10_000.0), (B, 50.0)):
        for _ in range(3):
            backoffs.record_exhaustion(document, ANN, VIEWS, 0.0, took_ms)
    assert [len(backoffs.current(RESET_MS + passed_ms)) for passed_ms in (100, 101)] == [2, 1]

    backoffs.record_exhaustion(B, ANN, VIEWS, RESET_MS + 151, 50.0)
    assert backoffs.until_ms(B, ANN) == RESET_MS + 151, "the first failure of a new streak causes no delay"


@pytest.mark.parametrize("deploys", [False, True])
def test_inline_gates_are_rejected_while_their_space_exceeds_its_share(deploys):
    node = Node(cpu_ms=EXPENSIVE_MS)
    for took_ms in (10 * EXPENSIVE_MS, 1_000):  # a stall is not charged, and an idle time earns nothing
        with node.scheduler.inline("shop"):
            node.now_ms += took_ms
    for took_ms in (20, 20, 20, 10):
        with node.scheduler.inline("shop"):
            node.now_ms += took_ms
    with pytest.raises(Overloaded) as raised, node.scheduler.inline("shop"):
        pass
    assert raised.value.retry_after_ms == 70 / SHARE - 70 - EXPENSIVE_MS / SHARE

    if deploys:
        node.scheduler.forget_costs("shop")
    else:
        node.now_ms += raised.value.retry_after_ms
    with node.scheduler.inline("shop"):
        pass


# -- commands ----------------------------------------------------------------------------------------------------------


def test_the_commands_of_clients_wait_behind_background_commands_for_a_limited_time():
    node, alarm = Node(), make_command(ALARM)
    for passed_ms in (0, 100):
        node.clearances.note_queued(alarm, node.now_ms + passed_ms)
    node.clearances.note_dequeued(alarm)
    node.now_ms += PRECEDENCE_MS - 1
    assert (node.check(), node.check(B), node.check(job=True)) == (Wait(NEXT_ENTRY, node.now_ms + IDLE_MS), None, None)

    node.now_ms += 1
    assert (node.check(), node.clearances.backlog) == (None, {"shop": 1})
    node.clearances.note_dequeued(alarm)
    assert (node.clearances.jobs, dict(node.clearances.backlog)) == ({}, {})


def test_only_urgent_commands_pass_lagging_viewers_and_none_overtakes_its_sender():
    node = Node()
    node.views[A] = Wait(A)
    assert (node.check(), node.check(urgent=True, begin=False)) == (Wait(A), Wait(A))
    assert (node.check(who="bob@acme", urgent=True, begin=False), node.check(urgent=True)) == (None, None)


@pytest.mark.parametrize(("applied", "window"), [(True, 4), (False, 2)])
def test_a_full_window_reopens_with_its_entry_and_wakes_the_other_shards(applied, window):
    node = Node()
    cost = node.cost()
    cost.finish(node.now_ms, 1, applied=True)
    assert (node.check(), node.clearances.start(make_command())) == (None, cost)
    node.clearances.repeat(cost, 1)
    assert node.check(B, begin=False) == Wait(cost, cost=cost)

    cost.waiting = {1: None, 2: None}
    node.clearances.finish(node.grant, applied=applied)
    assert (cost.room(node.now_ms), list(node.scheduler.notified)) == (window, [2])


@pytest.mark.parametrize("applied", [True, False])
def test_an_expensive_command_holds_the_slow_lane_until_it_is_concluded(applied):
    node = Node()
    lane = node.scheduler.lane
    node.apply(EXPENSIVE_MS, (make_command(), 1))
    assert node.check() == Wait(SLOW_LANE, cost=node.cost())

    node.now_ms += PAUSE_MS_MIN
    assert (node.check(), node.clearances.start(make_command())) == (None, None)
    assert lane.due_ms(Claimant(2, reads=True), node.now_ms) == node.now_ms + EXPENSIVE_MS + COMMIT_MS
    assert node.check(B, kind=ALARM, begin=False) is None
    assert node.clearances.start(make_command(ALARM, "b")) is node.cost(ALARM)

    node.clearances.finish(node.grant, applied=applied)
    assert (lane.opens_ms, list(node.scheduler.notified)) == (node.now_ms, [2] if applied else [])


@pytest.mark.parametrize("activity", ["proposed", "applied", "read"])
def test_any_cheap_run_makes_expensive_runs_pause(activity):
    node = Node()
    if activity == "proposed":
        node.check()
        node.clearances.start(make_command())
    elif activity == "applied":
        node.apply(1.0, (make_command(), 1))
    else:
        node.read(A, 1.0)
    node.read(B, EXPENSIVE_MS)
    assert node.scheduler.lane.opens_ms == node.now_ms + PAUSE * EXPENSIVE_MS


# -- reads -------------------------------------------------------------------------------------------------------------


def test_reads_run_directly_for_one_slice_and_then_in_fair_turns():
    node = Node()
    assert [node.read(A, took_ms) for took_ms in (DIRECT_MS - 1, 1, 0)] == [True, True, False]
    node.reads.run(None, caught_up=False)
    assert (node.reads.saturated, node.reads.at_rest, node.reads.runnable) == (True, True, False)

    node.defer(A, TURN_MS / 2, runs=2)
    node.defer(B, TURN_MS / 2, runs=3)
    assert (list(node.scheduler.notified), node.reads.runnable, node.reads.deadline_ms) == ([1], True, math.inf)
    assert node.run() == ["b", "b"]
    assert (node.read(A, 0), node.read(A, 0, EXPORTS)) == (False, True), "no read overtakes the queue of its document"
    assert (node.run(), node.run(), node.reads.at_rest) == (["b", "a"], ["a"], True)


@pytest.mark.parametrize("took_ms", [NOTABLE_MS / 2, NOTABLE_MS])
def test_a_document_pays_for_its_notable_reads(took_ms):
    node = Node()
    node.read(A, took_ms)
    space = node.scheduler.shares.space("shop", 0)
    assert space.level_ms == space.principal(payer_of("a"), 0).level_ms == (node.now_ms if took_ms == NOTABLE_MS else -math.inf)


def test_an_expensive_read_waits_for_the_slow_lane_and_then_wakes_the_next_in_line():
    node = Node()
    node.read(A, EXPENSIVE_MS)
    assert (node.run(), node.read(A, 0)) == ([], False)
    node.defer(A, 1.0)
    assert (node.run(), node.reads.runnable, node.reads.deadline_ms) == ([], False, node.now_ms + PAUSE_MS_MIN)

    node.scheduler.lane.due_ms(Claimant(2, reads=False), node.now_ms)
    node.now_ms += PAUSE_MS_MIN
    assert (node.run(), list(node.scheduler.notified)) == (["a"], [1, 2])
    assert node.read(A, 0), "it has become cheap"


@pytest.mark.parametrize(
    ("took_ms", "exhausted", "what", "backoff_ms"),
    [(EXPENSIVE_MS, 1, VIEWS, 80), (EXPENSIVE_MS - 1, 1, VIEWS, 0), (EXPENSIVE_MS, 0, VIEWS, 0), (EXPENSIVE_MS, 1, EXPORTS, 0)],
)
def test_only_expensive_views_that_exhaust_their_budget_back_off(took_ms, exhausted, what, backoff_ms, monkeypatch):
    node = Node()

    def serve(document, turn):
        node.reads.start(document, what)
        node.now_ms += took_ms
        monkeypatch.setattr(METER, "exhaustions", METER.exhaustions + exhausted)
        node.reads.stop(document, ANN, what)

    for _ in range(3):
        node.now_ms += 1_000
        node.reads.defer(A, serve, what)
        node.run()
    assert (node.reads.backoff_ms(A, ANN), node.reads.backoff_ms(A, "bob@acme")) == (backoff_ms, 0)


@pytest.mark.parametrize("ending", ["time", "deployment", "stop"])
def test_a_retry_runs_when_its_backoff_ends(ending):
    node = Node()
    assert not node.reads.end_backoffs()
    node.reads.retry(A, lambda document, turn: node.served.append("retried"), 100)
    assert (node.run(), node.reads.deadline_ms) == ([], node.now_ms + 100)

    if ending == "deployment":
        assert node.reads.end_backoffs()
    else:
        node.now_ms += 100
    if ending == "stop":
        node.reads.clear()
    assert node.run() == ([] if ending == "stop" else ["retried"])


# -- paused runs -------------------------------------------------------------------------------------------------------


def end_pause(node, spent_ms=0.0, document=A):
    node.reads.end_pause(BusyRead(SimpleNamespace(id=DocumentId(*document)), None, 1, spent_ms, ANN, None), None)


@pytest.mark.parametrize(("spent_ms", "expected_ms"), [(EXPENSIVE_MS - 1, 0), (EXPENSIVE_MS, EXPENSIVE_MS)])
def test_a_command_is_expensive_as_soon_as_it_pauses_and_until_a_cheap_run(spent_ms, expected_ms):
    node = Node()
    node.scheduler.note_pause(BusyCommand(None, None, 1, spent_ms, SimpleNamespace(command=make_command())))
    assert node.cost().expected_ms("a", ANN) == expected_ms

    node.apply(0.0, (make_command(), 1))
    assert node.cost().expected_ms("a", ANN) == expected_ms / 2


def test_cheap_upgrades_are_measured_only_on_request_and_without_stalls():
    node, costs = Node(cpu_ms=8.0), []
    upgrade = (LogCommand(CommandKind.UPGRADE, *A, "", b"", "", b"", 0, 0, b""), 1)
    for change, took_ms in (str, 2.0), (node.scheduler.start_measuring, 30.0), (str, 2.0), (node.scheduler.stop_measuring, 6.0):
        change("shop")
        node.apply(took_ms, upgrade, upgrade)
        costs.append(node.scheduler.upgrade_ms("shop"))
    assert costs == [None, 4.0, 2.0, 2.0]


def test_a_paused_command_is_charged_for_all_of_its_slices():
    node = Node(cpu_ms=1.0)
    node.scheduler.record_entry([make_command()], [], {A: 1.0}, leads=True, paused_ms=99.0)
    assert node.cost().expected_ms("a", ANN) == 100


def test_a_paused_read_is_recorded_once_and_its_document_then_rests():
    node = Node()
    node.defer(A, 4 * EXPENSIVE_MS)
    node.defer(A, 0.0)
    end_pause(node, 1.0)
    assert (node.served, node.reads.saturated, node.scheduler.expected_read_ms(A, VIEWS)) == (["a"], False, 0)
    assert node.reads.deadline_ms == node.now_ms + REST_MS

    node.now_ms += REST_MS
    assert node.run() == ["a"]
    node.read(A, EXPENSIVE_MS)
    assert node.scheduler.expected_read_ms(A, VIEWS) == EXPENSIVE_MS, "later reads are recorded again"


def test_a_paused_read_is_recorded_although_its_task_is_gone():
    node = Node()
    node.defer(B, 0.0)
    end_pause(node, EXPENSIVE_MS)
    assert (node.served, node.scheduler.expected_read_ms(A, VIEWS)) == ([], EXPENSIVE_MS)


def test_the_first_slice_of_a_read_that_pauses_is_not_recorded():
    node = Node()
    node.reads.start(A)
    node.now_ms += EXPENSIVE_MS
    node.reads.block(A)
    node.reads.stop(A)
    assert (node.reads.saturated, node.scheduler.expected_read_ms(A, VIEWS)) == (False, 0)


@pytest.mark.parametrize(("has_fibers", "has_paused"), [(True, False), (False, True)])
def test_a_read_that_is_unlikely_to_pause_does_not_wait_for_commands(has_fibers, has_paused, monkeypatch):
    monkeypatch.setattr(FIBERS, "enabled", has_fibers)
    node = Node()
    node.defer(A, 0.0, runs=2)
    if has_paused:
        end_pause(node)
        node.now_ms += REST_MS
        node.reads.wake()
    node.reads.run(None, caught_up=True, has_commands=lambda name: True)
    assert node.served == ["a", "a"]


@pytest.mark.parametrize("ending", ["applied", "timeout"])
def test_the_read_after_a_pause_waits_for_the_commands_of_its_document(ending, monkeypatch):
    monkeypatch.setattr(FIBERS, "enabled", True)
    node = Node()
    node.defer(A, 0.0, runs=2)
    end_pause(node)
    node.now_ms += REST_MS
    node.reads.wake()
    node.reads.run(None, caught_up=True, has_commands=lambda name: True)
    assert (node.served, node.reads.deadline_ms) == (["a"], node.now_ms + IDLE_MS)

    assert [each in node.reads.awaiting_commands for each in (A, B)] == [True, False]
    node.reads.block(B)
    node.defer(B, 0.0)
    assert B not in node.reads.awaiting_commands

    if ending == "applied":
        node.reads.note_applied()
    else:
        node.now_ms += IDLE_MS
    assert (node.run(), A in node.reads.awaiting_commands) == (["a"], False)


def test_a_read_stops_holding_back_commands_while_another_still_waits(monkeypatch):
    monkeypatch.setattr(FIBERS, "enabled", True)
    node = Node()
    for document in A, B:
        node.defer(document, 0.0, runs=2)
        end_pause(node, document=document)
    node.now_ms += REST_MS
    node.reads.wake()
    node.reads.run(None, caught_up=True, has_commands=lambda name: True)

    node.reads.note_applied()
    node.reads.block(A)
    node.reads.run(None, caught_up=True, has_commands=lambda name: True)
    assert [each in node.reads.awaiting_commands for each in (A, B)] == [False, True]


def test_a_client_waits_for_the_queued_alarm_of_its_document_but_not_for_its_queued_upgrade():
    clearances = Clearances(Scheduler(), 1, lambda name: None)
    clearances.note_queued(LogCommand(CommandKind.UPGRADE, *A, "", b"", "", b"", 0, 0, b""), 0.0)
    clearances.begin(0.0)
    clearances.check(A, "ann@acme", CommandKind.SEND, "add")

    clearances.note_queued(LogCommand(CommandKind.ALARM, *A, "", b"", "", b"", 0, 0, b""), 1_000.0)
    clearances.begin(1_000.0)
    with pytest.raises(MustWait):
        clearances.check(A, "ann@acme", CommandKind.SEND, "add")


# -- the fair queue ----------------------------------------------------------------------------------------------------


class Work(Flow):
    expected_ms = EXPENSIVE_MS


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_the_first_flow_has_the_least_usage_in_the_runnable_space_with_the_least_usage(seed):
    rng, scheduler = random.Random(seed), Scheduler()
    queue, shares, flows, suspended = FairQueue(scheduler, Claimant(1, reads=False)), scheduler.shares, {}, {}

    for now_ms in range(600):
        space, payer, reason, action = rng.choice("xy"), rng.choice("abc"), rng.choice("rs"), rng.random()
        flow, waiting = flows.get((space, payer)), suspended.setdefault(reason, [])
        assert queue.find(space, payer) is flow
        if flow is None:
            flows[space, payer] = queue.add(Work(space, payer, shares.space(space, now_ms).principal(payer, now_ms)), now_ms)
        elif action < 0.3:
            shares.charge_one(space, payer, now_ms, rng.uniform(1, 1_000))
        elif action < 0.6:
            queue.suspend(flow, reason)
            waiting += [flow] * all(flow not in each for each in suspended.values())
        elif action < 0.8:
            queue.resume(reason, most := rng.randrange(3))
            del waiting[:most]
            assert queue.waits(reason) or not waiting
        else:
            queue.remove(flows.pop((space, payer)))
            suspended = {reason: [each for each in waiting if each is not flow] for reason, waiting in suspended.items()}

        runnable = [flow for flow in flows.values() if all(flow not in each for each in suspended.values())]
        first = queue.first()
        assert first in runnable if runnable else first is None
        if first is not None:
            assert shares.space(first.space, 0).level_ms == min(shares.space(flow.space, 0).level_ms for flow in runnable)
            assert first.account.level_ms == min(flow.account.level_ms for flow in runnable if flow.space == first.space)
        assert (bool(queue), queue.deadline_ms) == (bool(flows), math.inf)


@pytest.mark.parametrize("waits_for", ["lane", "window"])
def test_a_background_flow_proceeds_only_once_the_flows_of_clients_have_used_their_turns(waits_for):
    queue, cost, order = FairQueue(Scheduler(), Claimant(1, reads=False)), HandlerCost(), []
    for key in ("background 1", "client 1", "background 2", "client 2", "background 3"):
        cost.record(key, "", 0.0, EXPENSIVE_MS)
        flow = queue.add(Work("shop", key, Account(), is_background="background" in key), 0.0)
        if waits_for == "lane":
            queue.await_lane(flow, cost, key)
        else:
            queue.suspend(flow, cost)

    for wakes in (3, 1, 1, 1):  # a shard can wake its queue several times before it proposes
        for _ in range(wakes):
            queue.wake(0.0)
            queue.resume(cost, 1)
        order.append([])
        while flow := queue.first():
            order[-1].append(flow.name)
            queue.remove(flow)
    assert order == [["client 1", "client 2"], ["background 1"], ["background 2"], ["background 3"]]


def test_the_slow_lane_serves_the_newest_presumed_documents_first_and_then_the_known_ones_in_order():
    queue, cost, order = FairQueue(Scheduler(), Claimant(1, reads=False)), HandlerCost(), []
    for key in ("known 1", "known 2"):
        cost.record(key, "", 0.0, EXPENSIVE_MS)
    for key in ("known 1", "old", "known 2", "new"):
        flow = queue.add(Work("shop", key, Account()), 0.0)
        queue.await_lane(flow, cost, key)
        queue.await_lane(flow, cost, key)
    assert (queue.first(), queue.deadline_ms) == (None, -math.inf)

    for _ in range(4):
        queue.wake(0.0)
        order.append(queue.first().name)
        queue.remove(queue.first())
        assert queue.first() is None
    assert (order, queue.deadline_ms) == (["new", "old", "known 1", "known 2"], math.inf)


@pytest.mark.parametrize(("cpu_ms", "charged_ms"), [([4.0, 4.5], 0.5), ([math.inf], 30.0)])
def test_an_entry_is_not_charged_for_a_stall_if_there_is_a_cpu_clock(cpu_ms, charged_ms):
    scheduler = Scheduler(clock=iter([100.0, 130.0]).__next__, turn_cpu_ms=iter(cpu_ms).__next__)
    scheduler.begin_entry()
    assert scheduler.entry_ms() == charged_ms


@pytest.mark.parametrize("neighbour", [None, "document", "reader", "paused work"])
def test_a_node_serves_only_one_document_while_nothing_else_needs_it(neighbour, monkeypatch):
    node = Node()
    scheduler = node.scheduler
    spent_ms = {A: 1.0}
    if neighbour == "document":
        spent_ms[B] = 1.0
    elif neighbour == "reader":
        scheduler.note_read("shop", ANN, node.now_ms)
        scheduler.note_read("shop", "bob@acme", node.now_ms)
    elif neighbour == "paused work":
        monkeypatch.setattr(FIBERS, "paused", {object(): None})
    scheduler.record_entry([make_command()], [], spent_ms, leads=False)
    assert scheduler.serves_only(A) == (neighbour is None)
    assert not scheduler.serves_only(B)
