"""Tests when the retention tasks run, which replicas they choose, and where they continue in the next time slice."""

import math

import pytest

from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.retention import eviction, history, log_age, purger
from cluster.node.core.retention.history import ALONE_MS, EVERY_MS, FIRST_MS, PAUSE_MS, HistoryRetention
from cluster.node.core.retention.log_budget import RETRY_MS, LogBudget
from cluster.raft.log import ENTRY_OVERHEAD_BYTES
from cluster.shard.compaction import NOTHING_RETAINED, CompactionConfig
from cluster.shard.log_size import LogSize
from cluster.shard.map.recoveries import RESTORED_BY
from tests.node.core.snapshot.stubs import Stub, make_context, make_replica, raise_damage

BUDGET = CompactionConfig(bytes_max=8_000, cached_bytes_max=800)


def add_log(context, shard, entries, behind=None, sending=None, allowance_bytes=0):
    """Add a replica whose entries have 1,000 bytes each."""
    replica = context.replicas[shard] = make_replica(shard, log_size=LogSize(0, 1), floors=[], trims=[], is_saved=True)
    for index in range(1, entries + 1):
        replica.log_size.add(index, 1_000 - ENTRY_OVERHEAD_BYTES)
    replica.log_size.allowance_bytes = allowance_bytes
    replica.compactor.retention = NOTHING_RETAINED._replace(sending=sending or {})
    replica.raft.behind, replica.raft.tail_bytes = behind or {}, 100 * entries
    replica.raft.trim = lambda limit, unapplied: replica.trims.append((limit, unapplied))
    replica.compactor.shrink_log = lambda floor, now_ms, turn: replica.floors.append(floor) or replica.is_saved
    return replica


@pytest.mark.parametrize(
    ("log", "floors", "allowance_bytes"),
    [
        ({"entries": 7}, [], 0),
        ({"entries": 8}, [7], 0),
        ({"entries": 20, "behind": {2: 16}}, [16], 0),
        ({"entries": 20, "behind": {2: 3}}, [15], 0),
        ({"entries": 20, "sending": {2: 3}, "allowance_bytes": 4_000}, [11], 4_000),
        ({"entries": 20, "behind": {2: 11}, "allowance_bytes": 4_000}, [11], 4_000),
        ({"entries": 20, "sending": {2: 20}, "allowance_bytes": 4_000}, [19], 4_000),
        ({"entries": 20, "allowance_bytes": 4_000}, [19], 0),
    ],
)
def test_a_large_log_is_cut_to_its_share_or_to_what_followers_may_retain(log, floors, allowance_bytes):
    context = make_context()
    budget, small, large = LogBudget(context, BUDGET), add_log(context, 1, 1), add_log(context, 2, **log)
    context.turn.logged_bytes = BUDGET.review_bytes - 1
    budget.tick(0)
    assert (budget.busy, large.trims) == (False, [])

    context.turn.logged_bytes += 1
    assert budget.busy
    budget.tick(5)
    assert (small.floors, large.floors, large.log_size.allowance_bytes) == ([], floors, allowance_bytes)
    assert (budget.busy, budget.deadline_ms) == (False, 5 + RETRY_MS if floors else math.inf)
    assert (large.trims, context.changed) == ([(700 if floors else 800, True)], [2] * len(floors))


def test_truncation_continues_in_slices_with_its_first_plan_and_is_retried_while_the_logs_are_too_large():
    context = make_context()
    budget, logs = LogBudget(context, BUDGET), [add_log(context, shard, 10) for shard in (1, 2, 3)]
    context.turn.logged_bytes, context.expired, logs[0].is_saved = BUDGET.review_bytes, True, False
    budget.tick(0)
    assert (budget.busy, [log.floors for log in logs]) == (True, [[10], [], []])

    logs[0].is_saved, context.expired = True, False
    logs[0].log_size.add(11, 1_000)
    del context.replicas[2]
    budget.tick(RETRY_MS)
    assert ([log.floors for log in logs], budget.deadline_ms) == ([[10, 10], [], [10]], 2 * RETRY_MS)

    context.replicas.clear()
    budget.tick(2 * RETRY_MS)
    assert (budget.busy, budget.deadline_ms) == (False, math.inf)


DOCUMENTS = [DocumentId("chat", "a"), DocumentId("chat", "b"), DocumentId("forever", "c")]


class Scanner:
    """A node whose chat space keeps history for 1,000 ms. The earliest clock is 7 ms ahead of the monotonic one."""

    def __init__(self, shards=(1,), archive=None, *, cuts=True, packs=False):
        self.context, self.cuts, self.notes = make_context(), [], set()
        self.context.clocks = Stub(known=True, earliest_ms=7)
        kept_ms = {"chat": 1_000, "forever": math.inf}.get
        self.context.metadata = Stub(settings=Stub(cuts_history=cuts, kept_ms=kept_ms))
        for shard in shards:
            self.add_replica(shard, cuts)
        self.task = HistoryRetention(self.context, 0, archive, packs=packs)

    def add_replica(self, shard, cuts):
        def cut(document, before_ms, batch, may_go):
            self.cuts.append((shard, document.key, before_ms))
            self.may_go = may_go

        following = dict(zip([None, *DOCUMENTS], [*DOCUMENTS, None], strict=True))
        stored = Stub(lacking=None, history=Stub(next_document=following.get), old_history=Stub(cut=cut) if cuts else None)
        stored.note_cut = lambda batch: self.notes.add(shard)
        self.context.replicas[shard] = make_replica(shard, stored=stored, cache=None)

    def tick(self, now_ms):
        self.task.tick(now_ms)
        return self.task.deadline_ms - now_ms


def test_a_scan_of_the_history_waits_for_a_peers_clock_and_visits_each_document_once():
    node = Scanner((1, 2))
    node.context.clocks.known, node.context.expired = False, True
    assert (node.task.busy, node.tick(FIRST_MS - 1), node.tick(FIRST_MS), node.cuts) == (False, 1, ALONE_MS, [])

    node.context.peers.clear()
    assert [node.tick(now_ms) for now_ms in range(100_000, 108_000, 1_000)] == [PAUSE_MS] * 7 + [EVERY_MS]
    assert node.cuts == [(2, "a", 99_007), (2, "b", 100_007), (1, "a", 103_007), (1, "b", 104_007)]
    assert node.may_go is history.ANYTHING


def test_a_scan_skips_the_replicas_whose_history_must_not_or_cannot_be_cut():
    node = Scanner((SYSTEM_SHARD, 1, 2, 3, 4, 5, 6))
    replicas = node.context.replicas
    replicas[1].stored.lacking, replicas[2].health.damaged, replicas[3].health.failed = Stub(), "yes", "yes"
    replicas[4].stored.history.next_document, node.context.expired = raise_damage, True
    node.tick(FIRST_MS)

    del replicas[6]
    node.context.expired = False
    assert node.tick(2 * FIRST_MS) == EVERY_MS
    assert ([cut[:2] for cut in node.cuts], node.notes) == ([(6, "a"), (5, "a"), (5, "b")], {4, 5, 6})


@pytest.mark.parametrize(("cuts", "packs"), [(False, False), (False, True), (True, True)])
def test_the_history_of_cold_documents_is_dropped_even_without_a_retention_period(cuts, packs, monkeypatch):
    node, seen = Scanner(cuts=cuts, packs=packs), []
    monkeypatch.setattr(history, "drop_packed", lambda cache, store, each, batch: seen.append(each) or each.key == "a")
    assert node.tick(FIRST_MS) == EVERY_MS
    assert (seen, [cut[1] for cut in node.cuts], bool(node.notes)) == (DOCUMENTS * packs, ["b"] * cuts, cuts)


def test_a_scan_waits_for_the_archive_and_then_retries_the_same_document():
    archive = Stub(waits=True, has=lambda store, wall_ms, document: document.key)
    node = Scanner(archive=archive)
    assert (node.tick(FIRST_MS), node.may_go()) == (math.inf, "a")

    archive.waits = False
    archive.on_arrived(2 * FIRST_MS)
    assert (node.context.schedule.tasks_due, node.tick(2 * FIRST_MS)) == (True, EVERY_MS)
    assert [cut[1] for cut in node.cuts] == ["a", "a", "b"]


def start_purger(monkeypatch, job, deleted=("old",)):
    """Return a purger whose search for deleted spaces is `job`, and its context, with leaders of shards 0 to 2."""
    context = make_context()
    context.metadata, context.clocks = Stub(deleted=deleted, current=Stub(recoveries=())), None
    for shard in range(3):
        context.replicas[shard] = replica = make_replica(shard, request_tracker=Stub(led_term=5))
        replica.cache = Stub(purged=Stub(unswept=()))
    monkeypatch.setattr(purger, "Proposer", lambda replica, *_: Stub(purge_spaces=lambda spaces: job(replica.id)))
    return purger.Purger(context, math.inf, 0), context


@pytest.mark.parametrize("deleted", [(), ("old",)])
def test_a_leader_looks_for_deleted_spaces_once_per_term_and_deletion(deleted, monkeypatch):
    started = []
    task, context = start_purger(monkeypatch, lambda shard: started.append(shard) or iter(()), deleted)
    for term in (5, 5, 6, None, 6):
        for replica in context.replicas.values():
            replica.request_tracker.led_term = term
            task.look_at(replica)
    assert started == [1, 2] * 3 * len(deleted)

    started.clear()
    context.metadata.deleted = ("old", "new")
    task.tick(0)
    assert (started, task.deadline_ms) == ([1, 2], math.inf)


@pytest.mark.parametrize("fault", ["none", "stopped", "damaged", "failed", "unreadable"])
def test_purge_jobs_take_turns_and_end_with_their_replica(fault, monkeypatch):
    steps = []

    def run(shard):
        while fault != "unreadable" or shard == 2 or not steps:
            steps.append(shard)
            yield 0
        raise_damage()

    task, context = start_purger(monkeypatch, run)
    first, context.metadata.deleted, context.expired = context.replicas[1], ("new",), True
    task.tick(0)
    assert (steps, context.changed, task.deadline_ms) == ([1], [1], purger.PAUSE_MS)

    first.health.damaged, first.health.failed = fault == "damaged", fault == "failed"
    context.replicas[1] = None if fault == "stopped" else first
    task.tick(task.deadline_ms)
    task.tick(task.deadline_ms)
    assert (steps, bool(first.unreadable)) == ([1, 2, 1 if fault == "none" else 2], fault == "unreadable")
    assert context.changed.count(1) == 1 + (fault in ("none", "unreadable"))


def start_evictor(monkeypatch, sizes, watched=()):
    """Return an evictor with a limit of 100 bytes, a target of 90 and an overrun at 150. Watched caches cannot shrink."""
    context, budget = make_context(), Stub(bytes_max=100, target_bytes=90, overrun_bytes=150, newest="newest", passes=[])
    budget.used_bytes, budget.end_pass, budget.spared = sum(sizes), budget.passes.append, set()
    for shard, size in enumerate(sizes):
        cache = Stub(size_bytes=size)
        cache.peek_metadata = lambda space, key, size=size: Stub(weighed_bytes=size) if key == "a" else None
        fanout = Stub(documents=[("chat", "a"), ("chat", "unloaded")] * (shard in watched))
        context.replicas[shard] = make_replica(shard, cache=cache, fanout=fanout)

    def evict(cache, batch, pinned, expired, kept_bytes, spared, now_ms):
        freed = 0 if pinned else min(cache.size_bytes - kept_bytes, budget.used_bytes - budget.target_bytes)
        cache.size_bytes, budget.used_bytes = cache.size_bytes - freed, budget.used_bytes - freed
        budget.spared.add(spared)
        return True

    monkeypatch.setattr(eviction, "evict", evict)
    return eviction.Evictor(context, budget), context, budget


@pytest.mark.parametrize(
    ("sizes", "watched", "left", "visited", "pinned"),
    [
        ([60, 40], (), [60, 40], [], 0),
        ([61, 40, 0], (), [50, 40, 0], [0], 0),
        ([60, 70, 10], (), [50, 30, 10], [1, 0], 0),
        ([80, 30, 20], (0,), [80, 0, 10], [0, 0, 1, 2], 0),
        ([100, 20], (0,), [100, 0], [0, 0, 1], 0),
        ([101, 20], (0,), [101, 0], [0, 0, 1], 101),
    ],
)
def test_eviction_takes_first_from_caches_above_their_share_and_then_from_all(
    sizes, watched, left, visited, pinned, monkeypatch
):
    evictor, context, budget = start_evictor(monkeypatch, sizes, watched)
    evictor.tick(0, is_round=False)
    assert (evictor.busy, budget.passes) == (False, [])

    evictor.tick(0, is_round=True)
    assert [replica.cache.size_bytes for replica in context.replicas.values()] == left
    assert (context.changed, budget.passes, "newest" in budget.spared) == (visited, [pinned], False)


@pytest.mark.parametrize("fault", ["failed", "damaged"])
def test_an_overrun_starts_a_pass_in_slices_that_spares_the_newest_document_and_faulty_replicas(fault, monkeypatch):
    assert not start_evictor(monkeypatch, [150])[0].busy
    evictor, context, budget = start_evictor(monkeypatch, [50, 51, 50])
    context.expired = True
    setattr(context.replicas[2].health, fault, "a test")
    evictor.tick(0, is_round=False)
    assert (evictor.busy, context.changed, budget.passes) == (True, [1], [])

    context.expired = False
    evictor.tick(0, is_round=False)
    assert (evictor.busy, context.changed, budget.passes, budget.spared) == (False, [1, 0, 1], [0], {"newest"})


def add_aged_log(context, shard, times_ms=()):
    """Add a replica that retains entries with these timestamps for others. None is an empty entry."""
    replica = context.replicas[shard] = make_replica(shard, time_ms=9_000, cuts=[], log=Stub(first_index=1))
    replica.stored, replica.compactor.cut_old_log = Stub(replay_point=len(times_ms)), lambda now_ms, turn: shard % 2 == 0
    replica.raft.entries = lambda index, last, size: [Stub(payloads=[times_ms[index - 1] and (None, times_ms[index - 1])])]
    replica.compactor.compact = lambda now_ms, turn, index: replica.cuts.append(index)
    return replica


@pytest.mark.parametrize(("is_short", "period_ms"), [(False, 5_000), (True, log_age.SHORT_KEPT_MS)])
def test_a_round_of_truncation_by_age_visits_a_few_replicas_at_a_time(is_short, period_ms, monkeypatch):
    monkeypatch.setattr(log_age, "AT_ONCE", 2)
    context = make_context()
    for shard in range(5):
        add_aged_log(context, shard)
    retention = log_age.LogRetention(context, 5_000, lambda: is_short, 0)
    for now_ms, changed in [(period_ms - 1, []), (period_ms, [4]), (2 * period_ms, [2]), (0, [0]), (2 * period_ms - 1, [])]:
        retention.look(now_ms)
        assert context.changed == changed
        context.changed.clear()


def test_a_starting_node_truncates_retained_entries_by_their_timestamps(monkeypatch):
    monkeypatch.setattr(log_age, "entry_time_ms", lambda payload: payload[1])
    context = make_context()
    context.clocks, context.expired = Stub(wall_ms=lambda now_ms: 5_100), True
    times_ms = [[99, None, 99, None, 100], [100], [99, None], [99], [99], []]
    logs = [add_aged_log(context, shard, each) for shard, each in enumerate(times_ms)]
    logs[3].health.may_apply, logs[4].raft.entries = False, raise_damage
    retention = log_age.LogRetention(context, 5_000, bool, 0)
    retention.look(0)
    assert context.changed == [4]

    context.expired = False
    retention.look(0)
    assert ([log.cuts for log in logs], context.changed) == ([[3], [], [1], [], [1], []], [4, 2, 0])


def test_the_entries_from_a_restore_are_dropped_once_when_a_replica_has_applied_past_them(monkeypatch):
    context = make_context()
    restore = Stub(by=RESTORED_BY, shards=[Stub(shard=shard, last_index=10) for shard in (1, 2, 3)])
    context.metadata = Stub(deleted=(), current=Stub(recoveries=[restore]))
    for shard, truncated in [(1, 9), (2, 10)]:
        replica = make_replica(shard, request_tracker=Stub(led_term=None), log=Stub(snapshot=Stub(index=truncated)))
        replica.cache = Stub(purged=Stub(unswept=()))
        context.replicas[shard] = replica
    dropped = []

    def drop_replayed(replica):
        dropped.append((replica.id, replica.applied))
        return iter(())

    monkeypatch.setattr(purger, "Sweeper", lambda replica, *_: Stub(drop_replayed=lambda: drop_replayed(replica)))
    task = purger.Purger(context, math.inf, 0)
    for applied in (10, 11, 12):
        for replica in context.replicas.values():
            replica.applied = applied
            task.look_at(replica)
    assert dropped == [(1, 11)]
