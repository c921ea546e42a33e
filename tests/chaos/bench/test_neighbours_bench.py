"""Tests `moot bench runaways --workload`."""

from unittest.mock import AsyncMock, Mock

import pytest

from chaos.bench.measuring import RunFailed
from chaos.bench.neighbours import runs, upgrades
from chaos.bench.neighbours.runs import NAMES, Plan, select_workloads
from chaos.bench.neighbours.workloads import WORKLOADS
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects import compilers
from tests.cli.terminal import called
from tests.documents.typescript.project import needs_node, with_packages


def test_without_esbuild_typescript_is_omitted_from_all_and_refused_by_name(monkeypatch):
    monkeypatch.setattr(compilers, "_program_of_npm", lambda program, folder: None)
    told = []
    assert set(NAMES) - set(select_workloads(["all"], told.append)) == {"ts-search", "ts-report"}
    assert select_workloads(["search"], told.append) == ["search"]
    assert told == ["omitted, because a package is missing (npm install esbuild acorn): ts-search, ts-report"]
    with pytest.raises(WrongUsage, match="no compiler for TypeScript"):
        select_workloads(["ts-report"], told.append)


async def test_a_comparison_alternates_the_order_and_takes_ratios_within_rounds():
    order = []
    values = {"on": [1.0, 30.0, 20.0], "off": [2.0, 10.0, 40.0]}

    async def run(preemption):
        order.append(preemption)
        return {"ms": values[preemption].pop(0)}

    found = await runs._alternate(lambda text: None, "report", Plan(1, 1.0, 3, compare=True), run)
    assert order == ["on", "off", "off", "on", "on", "off"]
    assert (found["on"]["ms"], found["off"]["ms"], found["ratio"]["ms"]) == (20, 10, 0.5)


@needs_node
@pytest.mark.extended
@pytest.mark.parametrize("name", WORKLOADS)
def test_each_workload_runs_on_a_real_node(tmp_path, name):
    found = called("bench", "runaways", "--workload", name, "--seconds", "0.5", "--json", cwd=with_packages(tmp_path)).json
    (row,) = found["workloads"]
    assert row.keys() == {"workload", "on"}
    assert row["on"]["longest_turn_ms"] == row["on"]["runs"][0]["longest_turns"][0]["cpu_ms"] > 0


@pytest.mark.extended
def test_the_runs_of_a_background_upgrade_share_a_backlog_and_report_its_rate(tmp_path, monkeypatch):
    # A slow hook makes a small backlog outlast both runs, even if a busy machine stretches them.
    monkeypatch.setattr(upgrades, "DOCUMENTS", 4_000)
    monkeypatch.setattr(upgrades, "_HOOK", f"{upgrades._HOOK}        for _ in range(200_000):\n            pass\n")
    done = called("bench", "runaways", "--workload", "background-upgrade", "--compare", "--seconds", "1", cwd=tmp_path)
    assert done.code == 0, done.err
    assert (done.err.count("creating documents"), done.out.count("on/off")) == (1, 2)
    assert "upgrades/s" in done.out


@pytest.mark.parametrize(("is_complete", "told"), [(False, "no document was upgraded"), (True, "before the last run ended")])
async def test_a_period_without_a_running_upgrade_fails_the_benchmark(is_complete, told):
    client = Mock(aggregate=AsyncMock(return_value=Mock(complete=is_complete, value={"upgraded": 7})))
    with pytest.raises(RunFailed, match=told):
        await upgrades.measure_rate(client, 0)


@pytest.mark.extended
def test_preemption_is_compared_on_three_nodes(tmp_path):
    chosen = ["--workload", "search", "--workload", "ordinary", "--nodes", "3"]
    done = called("bench", "runaways", *chosen, "--compare", "--seconds", "0.5", cwd=tmp_path)
    assert done.code == 0, done.err
    assert done.out.count("on/off") == 3, "one ratio for the search, and one for each level of ordinary load"
