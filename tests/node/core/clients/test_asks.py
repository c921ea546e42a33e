"""Tests that each ask is dispatched to the workers that it addresses, one worker at a time, until it is answered."""

from __future__ import annotations

import pytest

from cluster.errors import CodeMissing
from cluster.ids import ShardId
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.persistence import slice_budget
from cluster.shard.proposals import asks
from tests.node.core.alarm_cluster import SOURCE, Worker, answer, clocks, leader_of, make, send, view, with_clock
from tests.node.core.clients.calls import asked
from tests.node.core.tally import session_id
from tests.node.core.world import World, failure_of


def test_an_ask_is_leased_to_one_worker_at_a_time_and_again_after_expiry() -> None:
    world, client = with_clock(shards=1)
    asked(world, client, "a")
    one, other = Worker(world, client), Worker(world, world.client("n2"))
    assert one.take(5) == [("a", "why", 1)]
    assert other.take(5) == []
    waits = other.order(wait=True)
    world.run(800)
    assert waits not in other.client.replies
    world.run(300)
    assert waits in other.client.replies
    assert other.take(5) == [("a", "why", 2)]


def test_a_released_ask_goes_to_a_waiting_worker_immediately() -> None:
    world, client = with_clock(shards=1)
    ask = asked(world, client, "a")
    one, other = Worker(world, client), Worker(world, world.client("n2"))
    one.take(1, lease_ms=60_000)
    waits = other.order(wait=True)
    world.run(100)
    one.order(release=[("a", ask)])
    world.run(50)
    assert waits in other.client.replies
    assert other.take(1) == [("a", "why", 2)]


def test_a_postponed_ask_is_not_leased_until_due_and_uses_no_slot() -> None:
    """Or questions that always fail keep a worker from all others."""
    world, client = with_clock(shards=1)
    first = asked(world, client, "a", "first")
    asked(world, client, "a", "second")
    one, other = Worker(world, client), Worker(world, world.client("n2"))
    assert one.take(1, lease_ms=60_000) == [("a", "first", 1)]
    one.reply(one.order(postpone=[("a", first, 2_000)]))
    assert other.take(5, lease_ms=60_000) == [("a", "second", 1)]
    waits = other.order(wait=True)
    world.run(1_800)
    assert waits not in other.client.replies
    world.run(400)
    assert waits in other.client.replies
    assert other.take(5, lease_ms=60_000) == [("a", "first", 2)]
    one.reply(one.order(release=[("a", first)]))
    assert one.take(5) == [], "only who has an ask can give it back"


def test_only_addressed_workers_are_notified_of_a_new_ask() -> None:
    world, client = with_clock(shards=1)
    bob, eve = Worker(world, client), Worker(world, world.client("n2"), "eve")
    waits, watches = bob.order(wait=True), eve.order(wait=True)
    world.run(50)
    asked(world, client, "a")
    world.run(50)
    assert waits in bob.client.replies
    assert watches not in eve.client.replies
    assert eve.take(9) == []
    assert bob.take(9) == [("a", "why", 1)]


@pytest.mark.slow
def test_answered_asks_are_not_dispatched_and_asks_of_evicted_documents_are() -> None:
    world, client = clocks(shards=1, cache_bytes_max=1)
    for number in range(70):
        make(client, f"d{number:02}")
        asked(world, client, f"d{number:02}", str(number))
    world.run(7_000)
    worker = Worker(world, client)
    replica = leader_of(world, "a").core.replicas[ShardId(worker.shard)]
    assert len(replica.cache) == 0
    found = worker.take(50, lease_ms=60_000) + worker.take(50, lease_ms=60_000)
    assert [(key, request) for key, request, _ in found] == [(f"d{number:02}", str(number)) for number in range(70)]
    assert worker.take(50) == []
    (ask,) = view(client, "d07")["asked"]
    assert answer(client, "d07", ask, "seven", "bob").failure is None
    assert worker.take(50, release=[("d07", ask)]) == []
    assert view(client, "d07")["answers"] == ["bob:seven"]


def test_a_worker_gets_the_asks_of_large_documents_on_disk_in_several_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """To load thousands of documents at once would hold up the shard."""
    monkeypatch.setattr(slice_budget, "BYTES_MAX", 1)
    world, client = clocks(shards=1, cache_bytes_max=1)
    for key in "abc":
        make(client, key)
        asked(world, client, key)
    world.run(7_000)
    worker = Worker(world, client)
    assert [worker.take(50, lease_ms=60_000) for _ in "abcd"] == [[(key, "why", 1)] for key in "abc"] + [[]]
    monkeypatch.setattr(asks, "QUEUES_MAX", 1)
    assert Worker(world, client, "eve").take(1) == []  # what is known of bob is forgotten
    world.run(2_000)
    assert worker.reply(worker.order(wait=True)).payload == b'{"work":[],"more":true}', "not all of them were looked at"
    assert [worker.take(50) for _ in "bc"] == [[], []]
    waits = worker.order(wait=True)
    world.run(50)
    assert waits not in worker.client.replies, "all of them are leased"


def test_after_a_leader_change_an_ask_is_redispatched_and_completed_once() -> None:
    world, client = with_clock(shards=1)
    ask = asked(world, client, "a")
    worker = Worker(world, world.client("n2"))
    assert worker.take(1, lease_ms=60_000) == [("a", "why", 1)]
    dying = leader_of(world, "a")
    waits = worker.order(wait=True) if dying is not worker.client.node else None
    again = Worker(world, world.go_on_without(dying))
    if waits is not None and worker.client.node.up:
        assert worker.reply(waits).failure is not None
    assert again.take(1, lease_ms=60_000) == [("a", "why", 1)]
    assert answer(again.client, "a", ask, "because", "bob").failure is None
    assert failure_of(answer(again.client, "a", ask, "too late", "bob")).reason == "ASK_CLOSED"
    assert view(again.client, "a")["answers"] == ["bob:because"]


def test_a_retried_answer_is_recognized_in_an_encoding_that_needs_its_open_ask() -> None:
    """The leader encodes the first answer by the ask's type, which is unavailable once the ask is closed."""
    source = SOURCE.replace("import timedelta", "import datetime, timedelta").replace("Maybe[str]", "Maybe[datetime]")
    world, client = with_clock(source=source.replace('value.value == "unfit"', "False"))
    asks = [asked(world, client, "a") for _ in range(2)]
    first, again, other = (
        answer(client, "a", ask, "2026-01-31 12:00:00+0100", "bob", session=session_id(1)) for ask in (asks[0], *asks)
    )
    assert (first.failure, again.failure, again.index) == (None, None, first.index)
    assert failure_of(other).reason == "KEY_REUSED"


def test_an_invalid_work_request_is_rejected() -> None:
    world, client = clocks(shards=1)
    worker = Worker(world, client)
    for order in ({"take": -1}, {"take": 1_001}, {"take": 1, "lease_ms": 10}, {"take": "x"}, {"what": 1}):
        assert failure_of(worker.reply(worker.order(**order))).reason == "INVALID_REQUEST"


def test_leases_are_bounded_and_expired_ones_free_their_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asks, "LEASES_MAX", 4)
    world, client = with_clock(shards=1)
    for number in range(6):
        asked(world, client, "a", str(number))
    worker = Worker(world, client)
    assert len(worker.take(4)) == 4
    refused = failure_of(worker.reply(worker.order(take=1)))
    assert (refused.reason, refused.details) == ("OVERLOADED", {"bound": "leases_max"})
    world.run(1_100)
    assert [attempt for _, _, attempt in worker.take(4)] == [1, 1, 1, 1]


@pytest.mark.parametrize(("bound", "names"), [("QUEUES_MAX", ["bob", "eve", "ann"]), ("WAITING_MAX", ["bob", "bob", "bob"])])
def test_a_worker_over_capacity_is_asked_to_retry(bound: str, names: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asks, bound, 2)
    world, _ = clocks(shards=1)
    leader = leader_of(world, "a").name
    workers = [Worker(world, world.client(leader), name) for name in names]
    waits = [worker.order(wait=True) for worker in workers]
    failure = failure_of(workers[0].reply(waits[0]))
    assert (failure.retryable, failure.details) == (True, {"bound": "workers_waiting_max"})
    assert not any(number in worker.client.replies for worker, number in zip(workers[1:], waits[1:], strict=True))


def test_asks_are_dispatched_when_more_documents_have_asks_than_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    """They ask soon after each other, so their records are not written when the list is used up."""
    monkeypatch.setattr(asks, "LISTED_MAX", 4)
    world, client = clocks(shards=1)
    worker = Worker(world, client)
    keys = [f"d{number}" for number in range(9)]
    for key in keys:
        make(client, key)
    assert worker.take(1) == []
    for key in keys:
        asked(world, client, key)
    found = [key for _ in keys for key, _, _ in worker.take(3, lease_ms=60_000)]
    assert sorted(found) == keys


def test_operators_see_how_long_workers_have_lagged() -> None:
    world, client = clocks(shards=1)
    for key in "ab":
        make(client, key)
    worker = Worker(world, client)
    replica = leader_of(world, "a").core.replicas[ShardId(worker.shard)]
    assert worker.take(1) == []
    world.run(5_000)
    assert replica.leader_tasks.find(asks.Asks).progress(replica.time_ms) == {}
    for key in "ab":
        asked(world, client, key)
    assert len(worker.take(1, lease_ms=50_000)) == 1
    now_ms = replica.time_ms + 100
    (progress,) = replica.leader_tasks.find(asks.Asks).progress(now_ms + 20_000).values()
    assert (progress.in_work, progress.documents_waiting) == (1, 1)
    assert 20_000 <= progress.oldest_ms <= progress.behind_ms < 21_000, "the time without questions does not count"
    assert replica.leader_tasks.find(asks.Asks).progress(now_ms + asks.GONE_MS + 1_000) == {}, "the worker is gone"
    assert len(worker.take(1, lease_ms=50_000)) == 1
    (progress,) = replica.leader_tasks.find(asks.Asks).progress(now_ms + 20_000).values()
    assert (progress.in_work, progress.documents_waiting, progress.behind_ms) == (2, 0, 0)


def test_the_first_worker_gets_an_ask_although_a_snapshot_begins_in_the_same_turn() -> None:
    """For a moment, the record is neither among the unsaved ones nor on disk."""
    world, client = with_clock(shards=1)
    asked(world, client, "a")
    leader, shard = leader_of(world, "a"), world.shard_of("a", "clock")
    damaged = world.others(leader)[0]
    worker = Worker(world, world.client(leader.name))
    damaged.core.replicas[shard].found_unreadable("it is rotten", damaged.core._turn)
    damaged.core.replica_changed(damaged.core.replicas[shard], world.now_ms)
    on_item, replica = leader.core.replica_set.transfers.on_item, leader.core.replicas[shard]
    waits: list[int] = []

    def with_a_worker(*arguments) -> None:
        if not waits:
            assert replica.cache.unsaved
            waits.append(worker.order(wait=True))
        on_item(*arguments)

    leader.core.replica_set.transfers.on_item = with_a_worker
    world.run_until(lambda: bool(waits))
    world.run(5_000)
    assert worker.take(5) == [("a", "why", 1)]


def test_the_first_worker_gets_an_ask_despite_a_checkpoint_in_the_same_turn() -> None:
    world, client = with_clock(shards=1)
    asked(world, client, "a")
    leader = leader_of(world, "a")
    worker = Worker(world, world.client(leader.name))
    leader.core.replica_set.save_records(None)
    worker.order(wait=True)
    world.run(5_000)
    assert worker.take(5) == [("a", "why", 1)]


def test_a_waiting_worker_is_notified_of_an_ask_once_its_documents_code_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(programs: ProgramCache, code_hash: bytes) -> None:
        raise CodeMissing("it is being fetched")

    world, client = with_clock(nodes=1, shards=1, cache_bytes_max=1)
    asked(world, client, "a")
    world.run(7_000)
    worker = Worker(world, client)
    with monkeypatch.context() as patch:
        patch.setattr(ProgramCache, "get", missing)
        waits = worker.order(wait=True)
        world.run(1_500)
    assert waits not in client.replies
    world.run(1_500)
    assert waits in client.replies
    assert worker.take(1) == [("a", "why", 1)]


@pytest.mark.parametrize("postpones", [False, True])
def test_an_ask_can_be_released_while_the_disk_is_full(postpones: bool) -> None:
    """Gateways release an ask only once, and its lease may last an hour."""
    world, client = with_clock(nodes=1, shards=1)
    ask = asked(world, client, "a")
    worker = Worker(world, client)
    worker.take(1, lease_ms=60_000)
    client.node.core.disk.set_room("full", world.now_ms)
    worker.reply(worker.order(postpone=[("a", ask, 10)]) if postpones else worker.order(release=[("a", ask)]))
    world.run(50)
    assert failure_of(worker.reply(worker.order(take=1))).reason == "STORAGE_FULL"
    client.node.core.disk.set_room("", world.now_ms)
    assert worker.take(1) == [("a", "why", 2)]


def stalled(world: World, after_ms: float = 0.0) -> list[tuple[str, str, int]]:
    """The key, principal and attempts of each ask that the leader would report after some more time."""
    replicas = leader_of(world, "a").core.replicas.values()
    tasks = [(one.leader_tasks.find(asks.Asks), one.time_ms) for one in replicas]
    found = [each for task, time_ms in tasks if task for each in task.find_stalled(time_ms + after_ms)]
    return [(each.document[1], each.principal, each.attempts) for each in found]


@pytest.mark.parametrize(("authority", "expected"), [("service", [("a", "bob@service", 0)]), ("acme", [])])
def test_an_ask_without_a_worker_is_reported_unless_a_person_may_answer_it(authority: str, expected: list[object]) -> None:
    world, client = clocks(SOURCE.replace('"acme"', f'"{authority}"'), shards=1)
    make(client, "a")
    ask = asked(world, client, "a")
    assert (stalled(world), stalled(world, asks.GONE_MS)) == ([], expected)
    send(client, "a", "disarm", name=ask)
    assert stalled(world, asks.GONE_MS) == []


def test_lost_attempts_are_counted_and_only_the_ask_that_keeps_losing_them_is_reported() -> None:
    world, client = with_clock(shards=1)
    make(client, "b")
    fatal, beside, worker = ("a", asked(world, client, "a")), ("b", asked(world, client, "b")), Worker(world, client)

    def history(**order: object) -> list[tuple[int, bool]]:
        return [(work["lost"], work["interrupted"]) for work in sorted(worker.taken(2, **order), key=lambda work: work["key"])]

    assert history() == history(release=[fatal, beside]) == [(0, False), (0, False)]
    assert history(lost=[fatal, beside]) == [(1, True), (1, True)]
    assert history(lost=[fatal, beside, fatal], release=[fatal]) == [(2, True), (2, True)]
    assert history(lost=[fatal], release=[beside]) == [(3, True), (2, True)]
    assert stalled(world) == [("a", "bob@acme", 5)]
    assert history(postpone=[(*fatal, 1)]) == []
    world.run(200)
    assert history() == [(3, False)], "the crash was answered with a backoff"
    assert stalled(world) == [("a", "bob@acme", 6)]


def test_an_ask_that_keeps_failing_is_reported_until_it_is_answered() -> None:
    world, client = with_clock(shards=1)
    ask, worker = asked(world, client, "a"), Worker(world, client)
    for _ in range(asks.FAILING_ATTEMPTS):
        assert stalled(world) == []
        worker.take(1, release=[("a", ask)])
    assert stalled(world) == [("a", "bob@acme", asks.FAILING_ATTEMPTS)]
    answer(client, "a", ask, "because", "bob")
    assert stalled(world) == []
