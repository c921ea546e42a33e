"""Tests that an entry with paused commands has the effects of one that ran at once, and that its time is accounted for."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.meter import Fault
from cluster.documents.runaways import Runaway
from cluster.documents.runtime import DELETE_CHANNEL, CodeFailure
from cluster.errors import ApplyHalted, StorageDamaged
from cluster.errors.not_ready import DocumentBusy
from cluster.foundation.session.trace_context import CONTEXT_BYTES
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.apply.applier import Applier, ApplierDependencies
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.entries import SEMANTICS, Abort, CommandKind, Entry, Isolation, encode_entry
from cluster.shard.model.parked import CommandLocation, ParkedState
from cluster.shard.persistence import slicing
from cluster.shard.persistence.housekeeping import IDLE_MS, housekeep
from cluster.shard.persistence.space_scan import SpaceScan
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.scheduling.slow_lane import ACTIVE_MS
from cluster.shard.storage.engine import Batch
from tests.documents.pauses import pausing
from tests.node.core.tally import TallyInstance, TallyLoader, TallyProgram
from tests.node.core.world import Marker
from tests.shard.lone_replica import raising
from tests.shard.parts import SHARD, STREAM
from tests.shard.persistence.disk import Disk, name
from tests.shard.storage.rows import all_rows

SLICE_MS = 250.0
SLOW = ("tally", CommandKind.SEND, "halt")


@pytest.fixture(autouse=True)
def _fibers():
    with pausing(lambda: False):
        yield


class Slow(Disk):
    """A replica on which the channel `halt` takes three slices of virtual time, and then raises the next of `errors`."""

    def __init__(self, *, pauses=True):
        self.errors = []
        self.clock_ms = 1_000.0
        super().__init__(loader=TallyLoader(self._spin))
        self.traces.clock = lambda: self.clock_ms
        self.work = RecentWork(lambda: self.clock_ms / 1_000)
        self.scheduler = Scheduler(clock=self.traces.clock)
        shared = (self.metadata, self.programs, self.usage, self.work, self.scheduler, self.traces, Marker(), b"", {})
        self.applier = Applier(
            SHARD, self.cache, self.history, ApplierDependencies(*shared), self.failures.append, AppliedDigest(0)
        )
        self.apply(*map(self.create, "abc"))
        if pauses:
            self.applier.pauses = True

    def _spin(self):
        for number in range(3):
            if number and FIBERS.current is not None:
                FIBERS.pause()
            self.spend_slice()
        if self.errors:
            raise self.errors.pop()
        return False

    def spend_slice(self):
        self.clock_ms += SLICE_MS

    def slow(self, key):
        return self.command(CommandKind.SEND, key, "halt")

    def start(self, *commands, semantics=SEMANTICS, traces=None, **decisions):
        """Apply an entry until its slow commands pause, and return its replies so far."""
        self.index += 1
        payload = encode_entry(Entry(semantics, self.now_ms, bytes(32), list(commands), traces=traces))
        with self.turn() as turn:
            self.applier.apply(self.index, payload, [(STREAM, at) for at in range(len(commands))], turn, 0.0, **decisions)
        return turn.replies.get(STREAM, [])

    def finish(self, key):
        with self.turn() as turn:
            assert [self.applier.resume(self.cache.unready.busy[name(key)], turn, 1) for _ in range(2)] == [False, True]
        return turn.replies.get(STREAM, [])


def runaway():
    return Runaway("time", "tally.py:7", "while True:")


def test_a_paused_entry_has_the_replies_history_checkpoints_and_digest_of_one_that_ran_at_once():
    results = []
    for shard in Slow(pauses=False), Slow():
        replies = shard.start(shard.create("new"), shard.add("a", 1), shard.slow("a"), shard.add("b", 2), shard.slow("c"))
        assert [busy.id.key for busy in shard.applier.paused] == (["a", "c"] if shard.applier.pauses else [])
        shard.change("b")
        assert not shard.applier.paused
        for _, key in reversed(shard.cache.unready.busy):
            replies += shard.finish(key)
        shard.save_all()
        replies.sort(key=lambda reply: reply.id)
        records = list(shard.records.walk(0, b""))
        results.append((replies, all_rows(shard.history), records, shard.applier.digest.total, shard.applier.commands_run))
    assert results[0] == results[1]


def test_the_digest_includes_an_entry_whose_only_command_has_paused():
    plain = Slow(pauses=False)
    paused = Slow()
    for shard in plain, paused:
        shard.start(shard.slow("a"))
    assert not plain.cache.unready.busy
    paused.finish("a")
    assert paused.applier.digest.total == plain.applier.digest.total


@pytest.mark.parametrize(
    "options",
    [{"semantics": 3}, {"undecided": {1: Abort("time", "")}}, {"isolated": {1: Isolation(2, 1, "tally", "b", "", (1, 1), 0)}}],
)
def test_no_command_pauses_in_an_old_entry_or_beside_one_that_must_not_run(options):
    shard = Slow()
    replies = shard.start(shard.slow("a"), shard.add("b", 1), **options)
    assert (replies[0].id, replies[0].failure, len(shard.cache.unready.busy)) == (0, None, 0)


def test_a_paused_command_is_charged_and_traced_for_its_own_slices():
    shard = Slow()
    shard.traces.spans = []
    shard.start(shard.add("b", 1), shard.slow("a"), traces=[(at, bytes(CONTEXT_BYTES)) for at in range(2)])
    shard.clock_ms += 2_000
    shard.finish("a")

    summary = shard.work.summary()
    assert (summary.parts, summary.pauses) == ({(name("a"), "alice@acme", False): 0.75}, {(name("a"), "halt"): 2})
    assert [(span.about["key"], span.ended_ms - span.began_ms) for span in shard.traces.spans] == [("b", 250), ("a", 750)]
    assert shard.scheduler.cost_of(SLOW).expected_ms("a", "alice@acme") == 3 * SLICE_MS


def test_the_documents_of_an_entry_share_a_fiber_but_no_time_slice(monkeypatch):
    shard = Slow()
    seen = []
    run = TallyInstance.run
    monkeypatch.setattr(TallyInstance, "run", lambda *given: seen.append((FIBERS.current, FIBERS.slices)) or run(*given))
    switches = []
    switch = FIBERS.run
    monkeypatch.setattr(FIBERS, "run", lambda *given: switches.append(None) or switch(*given))
    shard.start(*[shard.add(key, 1) for key in "abc"])
    assert (len(switches), len({slices for _, slices in seen}), all(fiber for fiber, _ in seen)) == (1, 3, True)


def test_a_run_that_survives_its_cancellation_does_not_go_on_to_later_documents(monkeypatch):
    shard = Slow()
    pausing_one, faulty, later = map(shard.live, "abc")
    run = TallyInstance.run

    def run_with_faults(instance, invocation):
        if instance is faulty.instance:
            raise ApplyHalted("a fault")
        if instance is pausing_one.instance:
            with suppress(Fault):
                FIBERS.pause()
        return run(instance, invocation)

    monkeypatch.setattr(TallyInstance, "run", run_with_faults)
    with pytest.raises(ApplyHalted):
        shard.start(*[shard.add(key, 1) for key in "abc"])
    assert (pausing_one.index, later.index) == (2, 1)


def test_the_sender_of_an_interrupted_command_is_blamed_once_and_its_neighbour_still_counts():
    shard = Slow()
    shard.errors.append(runaway())
    shard.cache.unready.held = {name("a"): None}  # which keeps it from pausing
    shard.start(shard.slow("a"), shard.slow("b"))
    assert [(live.id.key, ran.offsets) for live, ran in shard.scheduler.shares.ran] == [("a", [0])]
    assert [each.document.key for each in shard.applier.interrupted] == ["a"]

    shard.finish("b")
    assert [(live.id.key, ran.offsets) for live, ran in shard.scheduler.shares.ran] == [("b", [1])]
    assert (len(shard.applier.interrupted), shard.scheduler.cost_of(SLOW).expected_ms("b", "alice@acme")) == (0, 3 * SLICE_MS)


def test_a_leader_backs_off_from_background_work_that_has_run_away():
    shard = Slow(pauses=False)
    shard.errors.append(runaway())
    shard.scheduler.cost_of(SLOW).background = True
    shard.start(shard.slow("a"))
    assert list(shard.scheduler.backoffs.streaks) == [name("a")]


@pytest.mark.parametrize(("keys", "parts"), [("a", {(name("a"), "alice@acme", False): 0.25}), ("ab", {})])
def test_the_time_of_a_load_is_attributed_only_if_the_entry_has_one_document(keys, parts, monkeypatch):
    shard = Slow()
    shard.cache.discard()
    load = TallyProgram.load
    monkeypatch.setattr(TallyProgram, "load", lambda *arguments: shard.spend_slice() or load(*arguments))
    shard.start(*[shard.add(key, 1) for key in keys])
    assert shard.work.summary().parts == parts


def test_the_exports_of_a_checkpoint_count_toward_the_cost_of_its_command(monkeypatch):
    shard = Slow()
    monkeypatch.setattr(TallyInstance, "exports", SimpleNamespace(shown=lambda: shard.spend_slice() or b""))
    shard.start(shard.create("new"))
    assert shard.scheduler.cost_of(("tally", CommandKind.CREATE, "")).expected_ms("new", "alice@acme") == SLICE_MS


def test_a_run_returns_its_document_to_a_cache_that_housekeeping_has_emptied():
    shard = Slow()
    shard.change("a")
    shard.start(shard.slow("a"))
    for rounds in range(1, 4):
        shard.housekeep(10 * IDLE_MS * rounds)
    shard.finish("a")
    assert (shard.live("a").index, shard.list_unsaved()) == (3, ["a"])


@pytest.mark.parametrize("error", [ApplyHalted, StorageDamaged])
def test_a_fault_after_a_pause_discards_the_cache_and_the_other_runs(error):
    shard = Slow()
    shard.change("b")
    shard.start(shard.slow("a"), shard.slow("b"))
    shard.errors.append(error("a fault"))
    with pytest.raises(error):
        shard.finish("a")
    assert (shard.applier.within_entry, len(shard.cache), len(shard.cache.unready.busy), shard.list_unsaved()) == (
        True,
        0,
        0,
        [],
    )


def test_a_fault_while_saving_takes_the_rows_of_the_entry_out_of_the_batch(monkeypatch):
    shard = Slow()
    turn = ReadyBuilder()
    monkeypatch.setattr(TallyInstance, "dump", raising(StorageDamaged("a fault")))
    with pytest.raises(StorageDamaged):
        shard.commit([shard.create("new")], turn)
    assert turn.batch.operations == []


def test_failures_of_read_only_code_in_a_paused_command_are_reported_when_it_ends(monkeypatch):
    shard = Slow()
    shard.start(shard.slow("a"))
    monkeypatch.setattr(TallyInstance, "read_failures", lambda _: [CodeFailure("policy", "1f", "it failed")])
    shard.finish("a")
    assert len(shard.failures) == 1


def test_only_an_entry_for_a_parked_document_is_put_off_and_restarts_the_digest():
    shard = Slow()
    shard.cache.unready.parked = {name("a"): ParkedState(name("a"), CommandLocation(1, 0), Abort("time", ""), 1)}
    shard.change("b")
    assert shard.applier.digest.origin == 0
    (reply,) = shard.apply(shard.add("a", 1))
    assert (reply.failure.reason, shard.applier.digest.origin) == ("UNAVAILABLE", 3)


def test_a_document_that_a_paused_run_has_created_again_is_saved_at_once(monkeypatch):
    shard = Slow()
    monkeypatch.setattr(slicing, "postpone", lambda *_: True)
    shard.start(shard.slow("a"), shard.command(CommandKind.DELETE, "a", DELETE_CHANNEL), shard.create("a"))
    shard.finish("a")
    assert shard.cache.read_checkpoint(name("a")) == shard.live("a").record()


def test_a_busy_document_holds_the_log_and_can_be_neither_copied_nor_replaced_nor_searched():
    shard = Slow()
    body = shard.live("a").record()
    for key in "ab":
        shard.start(shard.slow(key))
    assert shard.cache.unready.oldest_lacked() == 2

    class Scan(SpaceScan):
        def _examine(self, cache, document, body):
            return frozenset()

    with pytest.raises(DocumentBusy):
        shard.cache.record(name("a"))
    with pytest.raises(DocumentBusy):
        shard.cache.adopt(name("a"), body, Batch())
    with pytest.raises(DocumentBusy):
        Scan("tally", frozenset("x")).advance(shard.cache)


@pytest.mark.parametrize(("through", "must_save"), [(1, False), (2, True)])
@pytest.mark.parametrize(
    "save",
    [
        lambda cache, through: cache.save_some(through, Batch()),
        lambda cache, through: housekeep(cache, 0.0, 2, Batch(), set(), through, lambda: False),
    ],
    ids=["snapshot", "housekeeping"],
)
def test_a_busy_document_must_be_saved_only_if_it_lacks_a_wanted_entry(save, through, must_save):
    shard = Slow()
    shard.start(shard.slow("a"))
    save(shard.cache, through)
    assert shard.cache.unready.busy[name("a")].must_save == must_save


def test_a_pause_interrupts_a_sliced_checkpoint_which_stays_due():
    shard = Slow()
    shard.change("a")
    shard.cache.slicing = {name("a"): shard.live("a")}
    shard.start(shard.slow("a"), shard.add("b", 1))
    assert (shard.cache.unready.busy[name("a")].must_save, len(shard.cache.slicing)) == (True, 0)
    shard.finish("a")
    assert shard.list_unsaved() == ["a", "b"]


def test_cancelled_runs_leave_no_half_changed_document_in_the_cache():
    shard = Slow()
    shard.change("a")
    shard.start(shard.add("a", 5), shard.slow("a"))
    shard.cache.cancel_runs()
    assert (shard.cache.peek("tally", "a"), shard.list_unsaved()) == (None, [])


def test_a_withdrawn_verdict_is_dropped_at_once_but_not_during_a_run(monkeypatch):
    shard = Slow()
    dropped = []
    roles = {
        shard.live(key).instance: SimpleNamespace(set_verdict=lambda *verdict, key=key: dropped.append((key, *verdict)))
        for key in "ab"
    }
    monkeypatch.setattr(TallyInstance, "remote_policies", property(roles.get))
    shard.start(shard.slow("a"))
    for key in "a", "b", "c", "uncached":
        shard.cache.withdraw_verdict(name(key), "ann", "source")
    assert dropped == [("b", "ann", "source", None)]
    shard.finish("a")
    assert dropped[1:] == [("a", "ann", "source", None)]


@pytest.mark.parametrize(
    ("keys", "idle_ms", "is_lone"),
    [("aa", ACTIVE_MS + 1, True), ("aa", 0, False), ("a", ACTIVE_MS + 1, False), ("baa", ACTIVE_MS + 1, False)],
)
def test_a_lone_burst_is_a_whole_entry_of_several_commands_for_the_only_document_in_use(keys, idle_ms, is_lone):
    shard = Slow()
    shard.clock_ms += idle_ms
    shard.start(*[shard.add(key, 1) for key in keys])
    assert (FIBERS.lone_burst == FIBERS.slices) == is_lone
