"""Tests that `moot bench editors` runs every kind of system, and summarizes its rounds correctly."""

import pytest

from chaos.bench.editors.rounds import cells, summarize
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called
from tests.documents.typescript.project import needs_node


def run(system, number, server_cpu_us, backend_cpu_us=0, lag_p99_ms=1):
    figures = {"server_cpu_us": server_cpu_us, "backend_cpu_us": backend_cpu_us, "lag_p99_ms": lag_p99_ms}
    return {"system": system, "round": number, "p50_ms": 1, "p99_ms": 2, "overloaded": False, **figures}


def test_ratios_include_the_backend_and_are_taken_within_each_round():
    stock = [run("y-websocket", 1, 100), run("y-websocket", 2, 200, lag_p99_ms=500)]
    summary = summarize([*stock, run("provider1", 2, 700, 100), run("provider1", 1, 100, 100)])
    assert [*cells(summary)][1] == ("provider1", "1.0", "2.0", "400 (100 to 700)", "100", "3.0 (2.0 to 4.0)")
    assert [warning.partition(":")[0] for warning in summary["warnings"]] == ["y-websocket"]


def test_an_unknown_system_is_refused(tmp_path):
    refused = called("bench", "editors", "--systems=provider2", cwd=tmp_path)
    assert (refused.code, "provider3" in refused.err) == (Exit.USAGE, True)


@needs_node
@pytest.mark.extended
def test_one_short_round(tmp_path):
    systems, short = ["y-websocket", "provider3", "endpoint1"], ("--rounds=1", "--rooms=2", "--seconds=0.5")
    shown = called("bench", "editors", f"--systems={','.join(systems)}", *short, "--programs=programs", "--json", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    assert [row["system"] for row in shown.json["rows"]] == systems
    assert "interpreter" in shown.json
