"""Tests that `moot bench pauses` finds the longest turns, and that its load does not wait for the server."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from chaos.bench.measuring import RunFailed
from chaos.bench.pauses.probe import TURNS_KEPT, TurnRecorder
from chaos.bench.pauses.workloads import offer
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

MS = 1_000_000


def test_the_longest_turn_is_reported_once_with_the_stack_that_used_most_of_its_time() -> None:
    recorder = TurnRecorder(0)
    for at_ms, function in (5, "apply"), (10, "apply"), (70, "collect"):
        recorder.sample(at_ms * MS, (function,))
    for at_ms in range(72, 200):
        recorder.tick(at_ms * MS)
    assert recorder.take() == [{"cpu_ms": 72, "stack": ("collect",)}] + [{"cpu_ms": 1, "stack": ()}] * (TURNS_KEPT - 1)
    assert recorder.take() == []


async def test_writes_are_sent_while_earlier_ones_are_unanswered() -> None:
    all_sent = asyncio.Barrier(20)
    assert len(await offer(lambda _: all_sent.wait(), size=5, rate=2000, seconds=0.01)) == 20


async def test_a_failed_write_fails_the_run() -> None:
    async def write(_: int) -> None:
        raise ConnectionError("reset")

    with pytest.raises(RunFailed, match="a write failed: reset"):
        await offer(write, size=5, rate=2000, seconds=0.01)


def test_an_unknown_workload_is_refused(tmp_path: Path) -> None:
    refused = called("bench", "pauses", "--workloads=rows,tables", cwd=tmp_path)
    assert (refused.code, "'tables' is not one of" in refused.err) == (Exit.USAGE, True)


@pytest.mark.extended
@pytest.mark.skipif(not (shutil.which("node") and shutil.which("etcd")), reason="Node.js or etcd is not installed")
def test_every_workload_runs_on_real_servers(tmp_path: Path) -> None:
    shown = called("bench", "pauses", "--sizes=3", "--rate=50", "--seconds=0.2", "--folder=.", "--json", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    runs = {run["workload"]: (run["samples"], "longest_turn_ms" in run, "restart_s" in run) for run in shown.json["runs"]}
    assert runs == {
        "documents": (10, True, False),
        "etcd": (10, False, False),
        "rows": (10, True, True),
        "rooms": (10, True, False),
    }
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_every_operation_runs_on_real_nodes(tmp_path: Path) -> None:
    shown = called("bench", "operations", "--documents=20", "--folder=.", "--json", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    assert [each["step"] for each in shown.json["steps"]] == ["failover", "deployment", "split", "history"]
    assert list(tmp_path.iterdir()) == []
