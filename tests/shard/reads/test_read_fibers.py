"""Tests when a read may pause, what its slices are charged, and who receives its result."""

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.meter import METER
from cluster.documents.paused_work import PAUSED_WORK
from cluster.ids import Principal
from cluster.shard.apply.applier import Applier
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence import unready
from cluster.shard.reads import paused_reads
from cluster.shard.reads.paused_reads import ReadPaused
from tests.documents.pauses import pausing
from tests.shard.lone_replica import HIGH, LOW, NEAR, open_lone_replica

ANN, BOB = Principal("ann", "acme"), Principal("bob", "acme")


class Reads:
    """A replica with a read that takes three slices of 2 ms, if it may pause."""

    def __init__(self, monkeypatch):
        self.replica = open_lone_replica()
        self.paused = self.replica.fanout.paused_reads
        self.live = self.replica.cache.get("tally", LOW)
        self.now_ms = 1_000.0
        self.runs = 0
        monkeypatch.setattr(self.replica.services.scheduler, "clock", lambda: self.now_ms)
        monkeypatch.setattr(self.replica.fanout.work, "clock", lambda: self.now_ms / 1_000)
        monkeypatch.setattr(paused_reads, "LARGE_BYTES", self.live.weighed_bytes)

    def count_runs(self):
        self.runs += 1
        for _ in range(2):
            self.now_ms += 2
            if FIBERS.current is not None and not FIBERS.current.cancelled:
                FIBERS.pause()
        self.now_ms += 2
        return self.runs

    def run(self, live=None):
        """Return the result of the read, or None if it pauses."""
        try:
            return self.paused.run(live or self.live, ANN, self.count_runs)
        except ReadPaused:
            return None

    def pause(self):
        assert self.run() is None
        return self.replica.cache.unready.busy[self.live.id]

    def finish(self, busy, calls=0):
        """End a paused read, and return the results of a task that repeats it this many times."""

        def repeat(name, turn):
            with PAUSED_WORK.finishing():
                results.extend(self.run() for _ in range(calls))
            return False

        results = []
        self.replica.fanout.reads.defer_first(busy.id, repeat)
        assert self.paused.resume(busy, 9)
        self.paused.finish(busy, ReadyBuilder())
        return results


@pytest.fixture
def reads(monkeypatch):
    reads = Reads(monkeypatch)
    with pausing(lambda: False):
        yield reads


@pytest.mark.parametrize("exhaustions", [0, 1])
def test_every_slice_of_a_read_is_charged_and_every_pause_counted(reads, exhaustions, monkeypatch):
    def exhaust():
        FIBERS.pause()
        monkeypatch.setattr(METER, "exhaustions", METER.exhaustions + exhaustions)
        reads.count_runs()

    work = reads.replica.fanout.work
    charged = []
    monkeypatch.setattr(type(work), "read", lambda work, began_s, *reader: charged.append((began_s, *reader)))
    with pytest.raises(ReadPaused):
        reads.paused.run(reads.live, ANN, exhaust)
    busy = reads.replica.cache.unready.busy[reads.live.id]
    assert [reads.paused.resume(busy, 1) for _ in range(3)] == [False, False, True]
    assert (busy.spent_ms, busy.exhausted, work.pauses) == (6, bool(exhaustions), 2)
    assert charged == [(began_s, busy.id, "ann@acme") for began_s in (1.0, 1.002, 1.004)]


@pytest.mark.parametrize(("withdrawn", "results"), [([], [1, 2]), ([BOB], [1, 2]), ([BOB, ANN], [2, 3])])
def test_a_result_is_used_once_and_not_after_its_viewer_has_lost_a_verdict(reads, withdrawn, results):
    busy = reads.pause()
    for who in withdrawn:
        reads.replica.cache.withdraw_verdict(busy.id, who, "org.is_agent/x")
    assert reads.finish(busy, calls=2) == results


def test_a_result_that_its_task_does_not_take_is_dropped(reads):
    busy = reads.pause()
    reads.finish(busy)
    with PAUSED_WORK.finishing():
        assert (busy.fiber.result, reads.run()) == (None, 2)


def test_the_failures_of_a_paused_read_are_reported_for_its_viewer(reads, monkeypatch):
    reported = []
    monkeypatch.setattr(Applier, "report_read_failures", lambda applier, *read: reported.append(read))
    reads.finish(reads.pause())
    assert reported == [(reads.live, ANN)]


def test_reads_pause_again_after_the_node_has_finished_some_runs(reads):
    with PAUSED_WORK.finishing():
        assert reads.run() == 1
    assert reads.pause().spent_ms == 2


@pytest.mark.parametrize("cause", ["apply waits", "too many are busy"])
def test_a_read_runs_to_its_end_if_no_further_document_may_become_busy(reads, cause, monkeypatch):
    other = reads.replica.cache.get("tally", HIGH)
    monkeypatch.setattr(paused_reads, "LARGE_BYTES", 0)
    busy = reads.pause()
    if cause == "apply waits":
        busy.blocks_apply = True
    else:
        monkeypatch.setattr(unready, "BUSY_MAX", 1)
    assert reads.run(other) == 2


def test_a_round_that_has_begun_is_deferred_when_a_read_of_its_document_pauses(reads, monkeypatch):
    monkeypatch.setattr("cluster.shard.reads.fanout.VIEWERS_AT_ONCE", 1)
    monkeypatch.setattr("cluster.shard.reads.fanout.ROOM_VIEWERS_MAX", 1)
    fanout = reads.replica.fanout
    for watch in range(2):
        with PAUSED_WORK.finishing():
            fanout.open(reads.live, NEAR, watch, ANN, None, 0, ReadyBuilder())
    fanout.note_change(reads.live)
    fanout.flush(ReadyBuilder(), lambda: True)
    assert fanout.unfinished

    reads.pause()
    assert (fanout.unfinished, list(fanout.deferred)) == (False, [reads.live.id])
