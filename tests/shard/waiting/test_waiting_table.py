"""Tests which errors make an operation wait, and that the table of waiting operations loses and reorders none."""

from collections import defaultdict

import pytest

from cluster.errors import CodeMissing, Unavailable
from cluster.errors.not_ready import DocumentBusy, DocumentCold, DocumentLoading, DocumentParked
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.model.link_freshness import Unconfirmed, Undecided
from cluster.shard.reads.paused_reads import ReadPaused
from cluster.shard.waiting import table as table_module
from cluster.shard.waiting.set_aside import awaited_by_command, awaited_by_read
from cluster.shard.waiting.table import WaitingTable
from tests.seeds import chance
from tests.shard.parts import STREAM

OWN, OTHER = ("tally", "a"), ("tally", "b")


@pytest.mark.parametrize(
    ("error", "seen", "command", "read"),
    [
        (CodeMissing(), CodeMissing, None, None),
        (Unavailable(), Unavailable, None, None),
        (DocumentParked(), Unavailable, None, None),
        (DocumentCold(), CodeMissing, Obstacle.COLD, Obstacle.COLD),
        (Unconfirmed(), Unavailable, Obstacle.LINKS, Obstacle.LINKS),
        (Undecided(), Unavailable, Obstacle.VERDICTS, Obstacle.VERDICTS),
        (ReadPaused(OWN), Unavailable, None, Obstacle.OWN_RUN),
        (DocumentBusy(OWN), Unavailable, None, Obstacle.TURN),
        (DocumentLoading(OWN), Unavailable, None, Obstacle.TURN),
        (DocumentBusy(OTHER), Unavailable, None, None),
    ],
)
def test_an_error_decides_what_an_operation_waits_for_and_what_a_client_sees(error, seen, command, read):
    assert awaited_by_command(error) is command
    assert awaited_by_read(error, Operation(1, Kind.READ, *OWN, "alice@acme")) is read
    assert (type(error_of(failure_of(error))), error.retryable) == (seen, True)
    assert isinstance(error, CodeMissing) == (type(error) is CodeMissing)


def test_the_table_releases_each_operation_once_and_in_order_unless_it_is_cancelled(monkeypatch):
    monkeypatch.setattr(table_module, "WAITING_BYTES_MAX", 4)
    source, table, model, cancelled = chance(), WaitingTable(), defaultdict(list), set()
    for number in range(1, 1000):
        obstacle, name = source.choice((Obstacle.COLD, Obstacle.TURN)), source.choice((OWN, OTHER))
        row, queue = table.row(obstacle), model[obstacle, name]
        wanted = [(STREAM, each) for each in queue if each.id not in cancelled]
        match source.choice(["add"] * 4 + ["cancel", "next", "release"]):
            case "add":
                operation = Operation(number, source.choice((Kind.SEND, Kind.WATCH)), *name, "alice@acme", "", b"1")
                first = source.random() < 0.3
                row.add(STREAM, operation, first=first)
                queue.insert(0 if first else len(queue), operation)
            case "cancel" if wanted and (watch := source.choice(wanted)[1]).stays:
                assert table.watches.cancel(STREAM, watch.id) is watch
                cancelled.add(watch.id)
            case "next":
                assert row.release_next(name) == wanted[:1]
                del queue[: queue.index(wanted[0][1]) + 1 if wanted else len(queue)]
            case "release":
                assert row.release([name]) == wanted
                queue.clear()

        count = len(model[obstacle, OWN]) + len(model[obstacle, OTHER])
        assert (len(row), row.count_of(name), name in row) == (count, len(queue), bool(queue))
        assert (row.is_full(3), row.is_full(100)) == (count >= 3, count >= 4)
