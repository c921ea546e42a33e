"""Tests for the output and argument validation of `moot bench`. tests/end_to_end/test_benchmarks.py runs the benchmarks."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from chaos.bench import overload, steps
from chaos.bench.interpreter import describe_interpreter
from cluster.cli.bench.commands import _show_send
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

SENT: dict[str, Any] = {
    "acked_per_s": 1500,
    "p50_ms": 1.0,
    "p99_ms": 9.0,
    "cpu_us_per_message": {"client": 11.0, "n1": 22.0, "n2": 33.0},
    "cpu_us_per_message_all": 66.0,
}
LOADED: dict[str, Any] = {"acked_per_s": 900, "p50_ms": 2.0, "p99_ms": 8.0}
RUN = {"nodes": 2, "payload_bytes": 100, "documents": 1, "repeat": 1, "seconds": 1, "cores": 2, "machine": "m", "python": "3"}


def test_each_send_mode_has_a_row_with_ratios_under_their_headings(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    level = {
        "in_flight": 256,
        "session": {**SENT, "ratio": 1.25},
        "session_tls": {**SENT, "cpu_ratio": 1.75},
        "calls": {**LOADED, "ratio": 0.5},
        "etcd": {**LOADED, "servers_cpu_us_per_message": 44.0},
    }
    _show_send({**RUN, "levels": [level], "etcd_version": "3.5"})
    head, *rows = [line.rstrip() for line in capsys.readouterr().out.splitlines()[:5]]
    assert [row.split() for row in rows] == [
        ["256", "session", "1,500", "1.00", "9.00", "66", "11", "22", "33", "1.25"],
        ["256", "session", "tls", "1,500", "1.00", "9.00", "66", "11", "22", "33", "1.75"],
        ["256", "calls", "900", "2.00", "8.00", "0.50"],
        ["256", "etcd", "900", "2.00", "8.00", "44"],
    ]
    etcd, plain = (head.index(name) + len(name) for name in ("x etcd", "x plain"))
    assert [len(row) for row in rows[:3]] == [etcd, plain, etcd]


def test_text_and_json_name_the_interpreter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setattr(steps, "bench_steps", Mock(return_value={"operations": []}))
    monkeypatch.setattr(overload, "bench_overload", AsyncMock(return_value=[]))
    interpreter = describe_interpreter()
    assert called("bench", "steps", cwd=tmp_path).out.startswith(f"{interpreter}\n\n")
    assert called("bench", "steps", "--json", cwd=tmp_path).json == {"operations": [], "interpreter": interpreter}
    listed = called("bench", "crowd", "--overload", "--json", cwd=tmp_path)
    assert (listed.json, listed.err.strip()) == ([], interpreter)


@pytest.mark.slow
def test_a_folder_that_does_not_exist_is_refused(tmp_path: Path) -> None:
    refused = called("bench", "recover", "--folder", "nowhere", cwd=tmp_path)
    assert (refused.code, "nowhere" in refused.err) == (Exit.USAGE, True)
