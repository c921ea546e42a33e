"""Tests for the output and argument validation of `moot bench`. tests/end_to_end/test_benchmarks.py runs the benchmarks."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from chaos.bench import overload, steps
from chaos.bench.interpreter import describe_interpreter
from chaos.bench.send import summarize
from cluster.cli.bench.commands import _show_send
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called


def test_send_has_a_row_for_each_system_with_the_median_ratios_of_its_rounds(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def runs(*rates: int) -> list[dict[str, Any]]:
        latencies = {"p50_ms": 1, "p99_ms": 9, "max_ms": 20}
        return [
            {"per_s": rate, "cpu_us_per_message": {"client": 5, "a": 600 / rate, "b": 600 / rate}, **latencies}
            for rate in rates
        ]

    monkeypatch.setenv("COLUMNS", "200")
    systems = summarize({"etcd": runs(10, 60, 30), "moot": runs(20, 120, 10), "moot_tls": runs(10, 60, 10)})
    row = {"workload": "spread", "documents": 1000, "in_flight": 256, **systems}
    _show_send({"workloads": [row], "nodes": 2, "payload_bytes": 100, "repeat": 3, "seconds": 1, "cores": 2, "machine": "m"})
    assert [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()[1:4]] == [
        "spread 1,000 256 moot 20 1.00 9.00 60 5 2.00 0.50 etcd",
        "spread 1,000 256 moot_tls 10 1.00 9.00 120 5 0.50 2.00 moot",
        "spread 1,000 256 etcd 30 1.00 9.00 40 5",
    ]


def test_an_unknown_workload_is_refused_with_the_known_ones(tmp_path: Path) -> None:
    refused = called("bench", "send", "--workloads", "spread,sprad", cwd=tmp_path)
    assert refused.code == Exit.USAGE
    assert "'sprad': choose from session, calls" in refused.err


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
