"""Tests for the bounded queue between a service and the reader of its output."""

import contextlib
import os
import sys

import pytest

from cluster.node.monitoring.queued_output import OutputQueue, for_crashes

WITHIN_S = 60


def dropped(caplog):
    return [record.args["lines"] for record in caplog.records if record.args["event"] == "output_dropped"]


@pytest.mark.parametrize("blocking", [True, False])
def test_lines_beyond_the_bound_are_dropped_and_counted_while_the_reader_is_stalled(caplog, blocking):
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    filled = 0
    with contextlib.suppress(BlockingIOError):
        while True:
            filled += os.write(writing, bytes(4096))
    os.set_blocking(writing, blocking)
    queue = OutputQueue("stderr", bytes_max=40)
    lines = [b"%03d\n" % number for number in range(100)]
    for line in lines:
        queue.put(writing, line)
    assert not queue.wait(0)
    with open(reading, "rb") as pipe:
        pipe.read(filled)
        assert queue.wait(WITHIN_S)
        queue.put(writing, b"again\n")
        assert queue.wait(WITHIN_S)
        os.close(writing)
        assert pipe.readlines() == [*lines[:10], b"again\n"]
    assert dropped(caplog) == [90]


def test_lines_that_cannot_be_written_are_counted_once_the_stream_works_again(caplog, tmp_path):
    with open(os.devnull, "rb") as broken, open(tmp_path / "log", "wb") as working:
        queue = OutputQueue("stderr")
        queue.put(broken.fileno(), b"one\ntwo\n")
        assert queue.wait(WITHIN_S)
        assert dropped(caplog) == []
        os.dup2(working.fileno(), broken.fileno())
        queue.put(broken.fileno(), b"three\n")
        assert queue.wait(WITHIN_S)
    assert ((tmp_path / "log").read_text(), dropped(caplog)) == ("three\n", [2])


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_the_stack_of_a_crash_does_not_wait_for_a_full_pipe():
    reading, writing = os.pipe()
    descriptor = for_crashes(writing)
    os.write(descriptor, b"stack")
    assert (os.read(reading, 5), os.get_blocking(descriptor), os.get_blocking(writing)) == (b"stack", False, True)
    for each in (reading, writing, descriptor):
        os.close(each)
