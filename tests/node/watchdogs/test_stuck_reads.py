"""Tests that a read that was running when a stuck process was killed is rejected after the restart."""

import pytest

from cluster.documents.quarantine import QUARANTINE, ReadAborted
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stuck_reads import PAUSE_S, StuckReads

BEST = ("code", "room/a", "view best")


@pytest.fixture
def start(tmp_path):
    started = []

    def start(*, was_stuck=True, wall_s=0.0):
        started.append(StuckReads(tmp_path, RunawayGuard(1_000, 1 << 30, 1_000), was_stuck=was_stuck, wall_s=lambda: wall_s))
        started[-1].attach()
        return started[-1]

    yield start
    for each in started:
        each.close()


def is_refused(read):
    try:
        QUARANTINE.run(read, lambda: None)
    except ReadAborted as aborted:
        return aborted.limit == "crash"
    return False


def test_the_read_is_refused_in_its_document_and_code_for_a_pause_that_doubles(start, caplog):
    start().begin(BEST)
    start()
    others = [("new code", "room/a", "view best"), ("code", "room/b", "view best"), ("code", "room/a", "view other")]
    assert (is_refused(BEST), any(map(is_refused, others))) == (True, False)
    assert "view best of room/a is quarantined for 3600 s" in caplog.text
    start(was_stuck=False, wall_s=PAUSE_S - 60)
    assert is_refused(BEST)
    reads = start(was_stuck=False, wall_s=PAUSE_S)
    assert not is_refused(BEST)
    reads.begin(BEST)
    start(wall_s=PAUSE_S)
    assert "quarantined for 7200 s" in caplog.text


def test_a_wiped_page_has_no_key_and_still_records_the_next_read(start, tmp_path):
    reads = start()
    reads.begin(("code", "room/a-long-key-that-ends-with-zoe", "view best"))
    reads.begin(BEST)
    reads.end()
    assert b"zoe" in (tmp_path / "reading.page").read_bytes()
    reads.wipe_page()
    assert not any((tmp_path / "reading.page").read_bytes())
    reads.begin(BEST)
    start()
    assert is_refused(BEST)


def test_after_a_second_document_it_is_refused_in_all(start):
    start().begin(BEST)
    start().begin(("code", "room/b", "view best"))
    start()
    assert is_refused(("code", "room/c", "view best"))


def test_a_read_that_had_ended_or_was_killed_from_outside_is_not_blamed(start, tmp_path):
    (tmp_path / "stuck_reads.json").write_text("{garbage")
    start().begin(BEST)
    start(was_stuck=False)
    assert not is_refused(BEST)
    start()
    assert not is_refused(BEST)
