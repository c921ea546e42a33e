"""Tests for how a leader leases asks to workers. tests/node/core/clients/test_asks.py covers whole clusters."""

from __future__ import annotations

import math
import random
from types import SimpleNamespace

import msgspec
import pytest

from cluster.errors import CodeMissing, StorageDamaged, Unavailable
from cluster.errors.not_ready import DocumentCold, DocumentParked
from cluster.shard.model.cluster_metadata import HeldAlarms
from cluster.shard.persistence import slice_budget
from cluster.shard.proposals import ask_leases, asks
from cluster.shard.proposals.ask_leases import AskLeases
from cluster.shard.proposals.asks import CODE_WAIT_MS, GONE_MS, LATER_MS, LEASE_MS_MAX, LEASE_MS_MIN, TAKEN_MAX, Asks, Progress
from tests.seeds import seeds
from tests.shard.proposals.asks_leader import MAILER, PRINTER, A, Leader, OpenAsks, read_reply
from tests.shard.proposals.documents import ONE, THREE, TWO


@pytest.mark.parametrize("listed_max", [2, 100])
@pytest.mark.parametrize("seed", seeds(range(4)))
def test_an_ask_has_one_worker_at_a_time_and_no_worker_waits_while_one_is_available(seed, listed_max, monkeypatch):
    monkeypatch.setattr(asks, "LISTED_MAX", listed_max)
    monkeypatch.setattr(asks, "READ_KEYS", 2)
    monkeypatch.setattr(ask_leases, "_STALE_MAX", 0)
    rng, leader, model, waiting = random.Random(seed), Leader(), {}, set()
    roles = {ONE: MAILER, TWO: MAILER, THREE: PRINTER}

    def list_available(who):
        return {ask for ask, lease in model.items() if lease.who == who and lease.until_ms <= leader.now_ms}

    for number in range(500):
        stream, action = rng.choice(list(roles)), rng.random()
        who, mine = roles[stream], [ask for ask, lease in model.items() if lease.stream == stream]
        if action < 0.2:
            ask = f"{rng.choice('abcdef')}{number}"
            leader.ask(ask, who=who, saved=rng.random() < 0.5).instance.pending.serial += rng.random() < 0.2
            model[ask] = SimpleNamespace(who=who, stream=None, until_ms=0, attempt=0, since_ms=0, lost=0, interrupted=False)
        elif action < 0.3:
            leader.now_ms += 500
        elif stream in waiting:
            continue
        elif action < 0.65:
            available, take, lease_ms = list_available(who), rng.choice([1, 2, 50]), rng.choice([1_000, 3_000])
            leased = leader.send(stream, who=who, take=take, lease_ms=lease_ms)
            assert len({work.ask for work in leased.work} & available) == len(leased.work) == min(take, len(available))
            assert leased.more or len(available) <= take
            for work in leased.work:
                lease = model[work.ask]
                lease.stream, lease.until_ms, lease.attempt = stream, leader.now_ms + lease_ms, lease.attempt + 1
                lease.since_ms = lease.since_ms or leader.now_ms
                history = (lease.attempt, leader.now_ms - lease.since_ms, "", lease.lost, lease.interrupted)
                assert work == asks.Work(work.ask[0], work.ask, "mail", msgspec.Raw(b"{}"), 99, *history)
        elif action < 0.9 and mine:
            ask, ending = rng.choice(mine), rng.choice(["answer", "answer", "release", "lost", "postpone"])
            lease, named = model[ask], (ask[0], ask, 1_500) if ending == "postpone" else (ask[0], ask)
            if ending == "answer":
                leader.answer(ask)
                del model[ask]
            assert leader.send(stream, who=who, **{ending.replace("answer", "release"): [named]}) == asks.LeasedWork()
            if lease.until_ms > leader.now_ms:
                lease.stream, lease.until_ms = None, leader.now_ms + 1_500 if ending == "postpone" else 0
                lease.lost += ending == "lost"
                lease.interrupted = {"lost": True, "postpone": False}.get(ending, lease.interrupted)
        elif not list_available(who) and number > 20:
            leader.wait(stream, who=who)
            waiting.add(stream)
            assert leader.task.due_ms <= min([each.until_ms for each in model.values() if each.who == who], default=math.inf)

        # An overflowing list is refilled from the index, which waits for the next request.
        if listed_max == 2:
            leader.send(("n2", 1), who=who)
            waiting -= leader.advance().keys()
            continue
        assert leader.advance() == {stream: "more" for stream in waiting if list_available(roles[stream])}
        waiting = {stream for stream in waiting if not list_available(roles[stream])}
        assert waiting or leader.task.due_ms == math.inf


@pytest.mark.parametrize(
    ("order", "is_valid"),
    [
        ({"take": TAKEN_MAX, "lease_ms": LEASE_MS_MAX}, True),
        ({"take": TAKEN_MAX + 1}, False),
        ({"take": -1}, False),
        ({"lease_ms": LEASE_MS_MIN - 1}, False),
        ({"lease_ms": LEASE_MS_MAX + 1}, False),
        ({"unknown": 1}, False),
    ],
)
def test_a_request_is_validated(order, is_valid):
    response = Leader().send(**order)
    assert response == asks.LeasedWork() if is_valid else response.reason == "INVALID_REQUEST"


def test_a_new_leader_finds_saved_and_unsaved_asks_of_the_workers_space_in_slices(monkeypatch):
    monkeypatch.setattr(asks, "READ_KEYS", 2)
    monkeypatch.setattr(slice_budget, "ROWS_MAX", 3)
    leader = Leader()
    leader.ask("a1", "b1", "c1", announced=False)
    leader.ask("d1", saved=False, announced=False)
    leader.ask("e1", saved=False, announced=False, who=PRINTER)
    leader.ask("f1", saved=False, announced=False, space="other")

    first, second = leader.send(take=9), leader.send(take=9)
    assert ([work.ask for work in first.work], first.more) == (["d1", "a1", "b1"], True)
    assert ([work.ask for work in second.work], second.more) == (["c1"], False)


@pytest.mark.parametrize("ids", [("a1", "a2", "a3"), ("a1", "b1", "c1")])
@pytest.mark.parametrize(("bytes_max", "sizes"), [(8, [2, 1, 0]), (7, [1, 1, 1]), (3, [1, 1, 1])])
def test_a_reply_is_bounded_in_bytes_but_has_at_least_one_ask(ids, bytes_max, sizes, monkeypatch):
    monkeypatch.setattr(asks, "TAKEN_BYTES_MAX", bytes_max)
    leader = Leader()
    leader.ask(*ids, request=b"null")
    assert [len(leader.take()) for _ in sizes] == sizes


def test_at_the_limit_expired_leases_are_dropped_and_then_workers_are_rejected(monkeypatch):
    monkeypatch.setattr(asks, "LEASES_MAX", 2)
    leader = Leader()
    leader.ask("a1", "b1")
    assert leader.take(take=2) == ["a1", "b1"]
    refusal = leader.send(take=1)
    assert (refusal.reason, refusal.retry_after_ms) == ("OVERLOADED", 1_000)

    leader.documents.all["shop", "b"].instance = None
    leader.now_ms += LEASE_MS_MIN
    assert [(work.ask, work.attempt) for work in leader.send(take=2).work] == [("a1", 1)]
    assert [work.attempt for work in leader.send(take=1, release=[("a", "a1")]).work] == [2], "there is room for one more"


def test_the_lease_of_a_closed_ask_or_a_deleted_document_is_not_stored():
    leases, pending = AskLeases(), OpenAsks()
    for ask in "1234":
        pending.add(ask)
        leases.take(A, pending, ask, MAILER, ONE, 0, 10 * int(ask))
    assert (leases.next(A, pending, MAILER), leases.count, leases.end_ms) == (None, 4, 10)
    assert not leases.give_back(A, "1", TWO, closed=False), "only the holder can release a lease"
    assert not leases.give_back(A, "4", ONE, closed=True)
    assert not leases.give_back(A, "4", ONE, closed=False)

    del pending.open["1"]
    assert (leases.expire(9), leases.expire(10)) == ([], [(A, "1", MAILER)])
    assert (leases.next(A, pending, MAILER), leases.count) == (None, 2)
    assert [lease.until_ms for _, lease in leases.active_leases(20)] == [30]

    leases.forget(("shop", "other"))
    leases.forget(A)
    assert (leases.count, leases.expire(99), leases.end_ms) == (0, [], math.inf)


@pytest.mark.parametrize(("asked_ms", "granted_ms"), [(0, 1), (LEASE_MS_MAX + 1, LEASE_MS_MAX)])
def test_a_postponement_is_bounded(asked_ms, granted_ms):
    leader = Leader()
    leader.ask("a1")
    leader.take()
    leader.wait(postpone=[("a", "a1", asked_ms)])
    assert (leader.advance(granted_ms - 1), leader.advance(1)) == ({}, {ONE: "more"})


def test_the_releases_of_a_rejected_request_take_effect():
    leader = Leader()
    leader.ask("a1")
    leader.take()
    leader.wait(TWO)
    for order in ({"unknown": 1}, {"who": PRINTER}, {}):
        assert leader.advance() == {}
        leader.task.run_releases(ONE, leader.build(release=[("a", "a1")], **order), leader.now_ms, leader.turn)
    assert leader.advance() == {TWO: "more"}


@pytest.mark.parametrize(("limit", "third"), [("WAITING_MAX", MAILER), ("QUEUES_MAX", "third@service")])
def test_beyond_a_limit_the_longest_waiting_worker_must_retry(limit, third, monkeypatch):
    monkeypatch.setattr(asks, limit, 2)
    leader, second = Leader(), MAILER if third == MAILER else PRINTER
    leader.ask("a1")
    leader.take(lease_ms=LEASE_MS_MAX)
    for stream, who in ((ONE, MAILER), (TWO, second), (ONE, MAILER)):
        leader.wait(stream, who=who)
    assert leader.advance() == {}

    leader.wait(THREE, who=third)
    assert leader.advance() == {TWO: "OVERLOADED"}

    leader.ask("b1")
    assert (leader.task.due_ms == math.inf) == (third == MAILER), "the lease matters only while a worker waits"
    leader.ask("c1", who=third)
    assert (leader.advance(), leader.task.due_ms) == ({ONE: "more", THREE: "more"}, math.inf)


def test_waiting_workers_fail_when_leadership_ends():
    leader = Leader()
    leader.wait(ONE)
    leader.wait(TWO, who=PRINTER)
    assert leader.task.end(Unavailable("deposed"), "", leader.turn) == []
    assert leader.advance() == {ONE: "UNAVAILABLE", TWO: "UNAVAILABLE"}


def test_held_asks_are_dispatched_as_soon_as_an_operator_releases_them():
    leader = Leader()
    leader.current.held_alarms = HeldAlarms(5)
    leader.ask("a1")
    assert leader.take() == []
    leader.wait()
    leader.wait(TWO, who=PRINTER)
    assert leader.task.due_ms == math.inf

    leader.current.held_alarms = HeldAlarms(5, 1)
    assert (leader.advance(), leader.task.due_ms) == ({ONE: "more"}, math.inf)


@pytest.mark.parametrize("obstacle", ["balance", "gate", CodeMissing("fetching"), DocumentCold("cold"), DocumentParked("bad")])
def test_a_waiting_worker_is_told_once_a_poll_finds_the_obstacle_gone(obstacle):
    leader = Leader()
    leader.ask("a1").instance.pending.gated = True
    leader.closed.update(["shop"] if obstacle == "balance" else [])
    leader.admitted = None if obstacle == "gate" else True
    leader.documents.errors = {} if isinstance(obstacle, str) else {A: obstacle}
    assert leader.send(take=1) == asks.LeasedWork()
    leader.wait()
    leader.wait(TWO, who=PRINTER)
    assert (leader.advance(), leader.task.due_ms) == ({}, leader.now_ms + LATER_MS)

    leader.closed.clear()
    leader.admitted, leader.documents.errors = True, {}
    leader.documents.checks.get_freshness().asking.add(A)
    assert (leader.advance(LATER_MS - 1), leader.advance(1), leader.task.due_ms) == ({}, {ONE: "more"}, math.inf)
    assert obstacle != "gate" or not leader.documents.checks.freshness.asking
    assert leader.take() == ["a1"]


def test_a_queue_waits_for_missing_code_and_then_serves_the_other_documents():
    leader = Leader()
    leader.ask("a1", "b1")
    leader.documents.errors[A] = CodeMissing("it is being fetched")
    assert leader.take() == []
    leader.now_ms += CODE_WAIT_MS - 1
    assert leader.take() == []
    leader.now_ms += 1
    assert leader.take() == ["b1"]

    leader.documents.errors = {("shop", "c"): CodeMissing("it is being fetched")}
    assert leader.take() == ["a1"]
    leader.ask("c1", "d1")
    assert leader.take() == [], "the next missing code is awaited again"


@pytest.mark.parametrize("order", [{"take": 1}, {"wait": True}])
def test_workers_do_not_spin_on_more_undecided_documents_than_fit_into_a_slice(order, monkeypatch):
    monkeypatch.setattr(slice_budget, "ROWS_MAX", 2)
    leader = Leader()
    leader.admitted = None
    for ask in ("a1", "b1", "c1"):
        leader.ask(ask).instance.pending.gated = True
    responses = [leader.send(**order) for _ in range(6)]
    assert responses[0].more
    assert responses[-1] in (None, asks.LeasedWork())


@pytest.mark.parametrize("why", ["frozen", "denied"])
def test_a_withheld_ask_is_offered_when_its_document_changes(why):
    leader = Leader()
    live = leader.ask("a1")
    live.instance.pending.new.clear()
    live.instance.pending.gated, live.frozen, leader.admitted = True, "diverged" if why == "frozen" else "", why == "frozen"
    leader.wait()
    leader.task.on_change(live, leader.turn)
    assert (leader.advance(), leader.task.due_ms) == ({}, math.inf)

    live.frozen, leader.admitted = "", True
    leader.task.on_change(live, leader.turn)
    assert leader.advance() == {ONE: "more"}


@pytest.mark.parametrize("where", [A, "index", "archive"])
def test_damaged_and_archived_documents_are_not_polled(where):
    leader = Leader()
    leader.ask("a1", announced=False)
    leader.documents.cold.add(A)
    leader.documents.errors = {A: DocumentCold("cold")} if where == "archive" else {where: StorageDamaged("bad checksum")}
    assert (leader.take(), leader.documents.damage.unreadable) == ([], "" if where == "archive" else "bad checksum")
    if where != "index":
        leader.wait(TWO)
    assert leader.task.due_ms == math.inf


def test_progress_reports_the_leases_and_the_backlog_of_workers_that_are_present():
    leader = Leader()
    leader.wait()
    leader.now_ms += 5
    leader.ask("a1", "b1", "c1", "d1")
    for _ in range(2):
        leader.now_ms += 10
        leader.take(take=1, lease_ms=2 * GONE_MS)
    assert leader.task.progress(leader.now_ms + GONE_MS) == {("shop", MAILER): Progress(2, GONE_MS + 10, 2, GONE_MS + 20)}

    leader.answer("a1")
    leader.answer("b1")
    leader.send(release=[(key, f"{key}1") for key in "abcd"])
    assert leader.task.progress(leader.now_ms + GONE_MS - 1) == {("shop", MAILER): Progress(0, 0, 2, GONE_MS + 19)}
    assert leader.task.progress(leader.now_ms + GONE_MS) == {}


def test_the_progress_of_shards_adds_up():
    progress = Progress(1, 20, 3, 40)
    progress.add(Progress(2, 10, 4, 50))
    progress.add(Progress(0, 30, 0, 10))
    assert progress == Progress(3, 30, 7, 50)


def test_asks_for_a_service_that_never_started_are_reported_for_a_bounded_number_of_services(monkeypatch):
    monkeypatch.setattr(asks, "UNSERVED_QUEUES_MAX", 1)
    leader = Leader()
    assert not Asks.concerns(leader.ask("p1", who="ann@acme", announced=False))
    leader.ask("p2", who="ann@acme")
    live = leader.ask("a1", announced=False)
    assert Asks.concerns(live)
    leader.task.on_change(live, leader.turn)
    leader.ask("b1", "c1")
    leader.answer("b1")
    leader.ask("d1", who=PRINTER)
    leader.documents.evicted.add(("shop", "c"))
    leader.send(who="ann@acme")
    leader.ask("p3", who="ann@acme")

    assert list(leader.task.find_stalled(leader.now_ms + GONE_MS - 1)) == []
    assert list(leader.task.find_stalled(leader.now_ms + GONE_MS)) == [asks.StalledAsk(A, MAILER, GONE_MS, 0)]


def test_an_open_ask_is_reported_after_three_failures_that_were_its_own():
    leader = Leader()
    leader.ask("a1", "b1")
    for attempt in range(1, 4):
        assert list(leader.task.find_stalled(leader.now_ms)) == []
        leader.take(lease_ms=LEASE_MS_MAX)
        if attempt < 3:
            leader.send(release=[("a", "a1")], lost=[("b", "b1")])
    leader.ask("c1")
    assert list(leader.task.find_stalled(leader.now_ms + GONE_MS)) == [asks.StalledAsk(A, MAILER, GONE_MS, 3)]

    leader.answer("a1")
    leader.send(lost=[("b", "b1")])
    assert [stalled.document for stalled in leader.task.find_stalled(leader.now_ms)] == [("shop", "b")]


def test_the_gate_is_not_consulted_for_an_ungated_ask():
    leader = Leader()
    leader.admitted = False
    leader.ask("a1")
    assert leader.take() == ["a1"]


@pytest.mark.parametrize("returns_by", ["release", "rejected release", "expiry"])
def test_a_backlog_starts_when_an_ask_returns_to_an_empty_queue(returns_by):
    leader = Leader()
    leader.ask("a1")
    leader.take()
    if returns_by == "expiry":
        leader.wait(TWO)
    leader.advance(LEASE_MS_MIN if returns_by == "expiry" else 5)
    if returns_by == "release":
        leader.send(release=[("a", "a1")])
    elif returns_by == "rejected release":
        leader.task.run_releases(ONE, leader.build(release=[("a", "a1")]), leader.now_ms, leader.turn)
    assert leader.task.progress(leader.now_ms + 7) == {("shop", MAILER): Progress(0, 0, 1, 7)}


def with_undecided_gate():
    """Return a leader that has twice found the gate of the ask `a1` undecided."""
    leader = Leader()
    leader.ask("a1").instance.pending.gated = True
    leader.admitted = None
    assert [leader.take(), leader.take()] == [[], []]
    return leader


def test_each_request_retries_an_undecided_gate():
    leader = with_undecided_gate()
    leader.admitted = True
    assert leader.take() == ["a1"]


@pytest.mark.parametrize(("passed_ms", "taken"), [(LATER_MS - 1, []), (LATER_MS, ["a1"])])
def test_after_a_slice_without_an_ask_requests_retry_no_gate_for_one_interval(passed_ms, taken, monkeypatch):
    leader = with_undecided_gate()
    with monkeypatch.context() as patch:
        patch.setattr(slice_budget.SliceBudget, "take_row", lambda budget: False)
        assert leader.send(take=1) == asks.LeasedWork(more=True)
    assert leader.take() == []

    leader.now_ms += passed_ms
    assert leader.take() == []
    leader.admitted = True
    assert leader.take() == taken


def test_a_waiting_worker_is_told_of_other_asks_only_when_the_wait_for_code_is_over():
    leader = Leader()
    leader.ask("a1")
    leader.documents.errors[A] = CodeMissing("it is being fetched")
    leader.wait()
    leader.ask("b1")
    assert leader.advance() == {}
    assert leader.advance(CODE_WAIT_MS + LATER_MS) == {ONE: "more"}


def test_a_queue_waits_again_for_the_code_of_each_document():
    leader = Leader()
    for key in "ab":
        leader.ask(f"{key}1")
        leader.documents.errors = {("shop", key): CodeMissing("it is being fetched")}
        if key == "b":
            leader.ask("c1")
        assert leader.take() == []
        leader.documents.errors = {}
        assert leader.take(take=1, lease_ms=LEASE_MS_MAX) == [f"{key}1"]
        leader.now_ms += CODE_WAIT_MS


def test_a_new_leader_finds_the_asks_of_a_busy_document_that_the_index_lacks():
    leader = Leader()
    leader.ask("a1", announced=False)
    leader.documents.asking = lambda *_: []
    leader.documents.busy = {A}
    assert leader.take() == ["a1"]


def test_a_rejected_request_offers_its_released_ask_once_the_wait_for_code_is_over():
    leader = Leader()
    leader.ask("b1")
    assert leader.take(TWO, lease_ms=LEASE_MS_MAX) == ["b1"]
    leader.ask("a1")
    leader.documents.errors[A] = CodeMissing("it is being fetched")
    leader.wait()
    leader.task.run_releases(TWO, leader.build(release=[("b", "b1")]), leader.now_ms + CODE_WAIT_MS, leader.turn)
    assert [read_reply(reply) for reply in leader.turn.replies[ONE]] == [asks.LeasedWork(more=True)]


def test_an_ask_behind_the_cursor_is_found_although_the_list_was_full(monkeypatch):
    monkeypatch.setattr(asks, "LISTED_MAX", 1)
    monkeypatch.setattr(asks, "READ_KEYS", 2)
    leader = Leader()
    leader.ask("b1", "c1", "d1", announced=False)
    assert leader.take(take=1) == ["b1"]
    leader.ask("a1")
    assert leader.take() == ["c1", "d1", "a1"]
