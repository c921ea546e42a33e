"""Tests for `moot top` when it cannot redraw in place, and while the nodes are unreachable."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cluster.cli.status import top
from cluster.foundation.command_errors import Exit
from cluster.tools.rpc.next_steps import Unreached
from cluster.tools.status.load import added_up
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called


def test_a_pipe_gets_each_refresh_and_top_waits_for_unreachable_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = ["n1", Unreached("no node answered", ""), "n2", BrokenPipeError()]

    async def busy_data(places: object) -> dict[str, Any]:
        answer = answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return {**added_up([]), "silent": [answer]}

    monkeypatch.setattr(top, "busy_data", busy_data)
    monkeypatch.setattr(top, "REFRESH_S", 0)
    shown = called("top", "--address", "127.0.0.1:1", cwd=tmp_path)
    assert shown.code == Exit.DONE
    assert [line for line in shown.out.splitlines() if "answer" in line] == [
        "n1: no answer",
        "no node answered",
        "n2: no answer",
    ]


LOAD = {
    **added_up([]),
    "window_ms": 30_000,
    "silent": [],
    "nodes": [{"name": "n1", "busy": 0.5, "calls_per_second": 7, "p99_ms": 20, "sync_ms": 0.25, "resent": 0.01}],
}
SHARDS = {"shards": [{"name": "3", "busy": 0.4}]}
CLIENTS = {"clients": [{"name": "ann@acme", "streams": 1, "watches": 2}]}


def frame(monkeypatch, folder, load, columns):
    """Return the rows that `moot top --once` prints for this load."""
    monkeypatch.setattr(top, "busy_data", AsyncMock(return_value=LOAD | load))
    return rows_in(called("top", "--once", "--address", "127.0.0.1:1", cwd=folder, COLUMNS=str(columns)).out)


def test_each_kind_of_load_has_its_own_table(tmp_path, monkeypatch):
    worker = {"principal": "pay@acme", "space": "shop", "in_work": 4, "oldest_ms": 5000, "documents_waiting": 6, "behind_ms": 0}
    load = {
        "documents": [{"name": "chat/lobby", "busy": 0.3, "reads": True, "principal": ""}],
        "handlers": [{"name": "chat say_something", "busy": 0.2, "each_ms": 0.5}],
        "paused": [{"name": "chat/big", "handler": "(load)", "pauses": 9, "now_on": ["n1", "n2"]}],
        "workers": [worker],
    }
    assert frame(monkeypatch, tmp_path, load, 70) == [
        "the last 30.0 s",
        "node | busy | calls/s | p99 | disk sync | packets resent",
        "n1 | 50.0 % | 7 | 20 ms | 0.25 ms | 1.0 %",
        "document | busy | for",
        "chat/lobby | 30.0 % | reads of several",
        "handler | busy | each",
        "chat say_something | 20.0 % | 0.50 ms",
        "paused document | in handler | pauses | now on",
        "chat/big | (load) | 9 | n1, n2",
        "workers | of | in progress | oldest | documents waiting | behind for",
        "pay@acme | shop | 4 | 5.0 s | 6",
    ]


@pytest.mark.parametrize(
    ("columns", "rows"),
    [
        (43, ["shard | busy | client | streams | watches", "3 | 40.0 % | ann@acme | 1 | 2"]),
        (42, ["shard | busy", "3 | 40.0 %", "client | streams | watches", "ann@acme | 1 | 2"]),
    ],
)
def test_tables_share_a_line_only_if_they_fit(tmp_path, monkeypatch, columns, rows):
    assert frame(monkeypatch, tmp_path, SHARDS | CLIENTS | {"nodes": []}, columns)[-len(rows) :] == rows
