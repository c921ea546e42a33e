"""Tests that `moot bench features` checks the results of its operations, and compares the right cells."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from chaos.bench.features import runs
from chaos.bench.features.inputs import SIZES
from chaos.bench.features.interfaces import AsyncClient, Step
from chaos.bench.features.runs import INTERFACES, PEER, compare, run_checked, worst_gaps
from chaos.bench.features.stage import LANGUAGES
from chaos.bench.features.trials import FEATURES
from chaos.bench.measuring import RunFailed
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called
from tests.documents.typescript.project import needs_node, with_packages


def cell(feature: str, interface: str, ms: float, language: str = "python") -> dict[str, Any]:
    figures = {"ms": ms, "nodes_cpu_ms": 2 * ms, "client_cpu_ms": 1}
    return {"feature": feature, "size": "small", "language": language, "interface": interface, **figures}


def test_a_cell_is_compared_with_its_peer_or_else_with_the_fastest_of_its_row() -> None:
    cells = [
        cell("read", "async", 1),
        cell("read", PEER, 2, ""),
        cell("ask", "async", 12, "typescript"),
        cell("ask", "http", 2),
    ]
    compare([*cells, {"feature": "ask", "size": "small", "language": "python", "interface": "typed"}])
    assert [(each["baseline"], each["ratio"], each["cpu_ratio"]) for each in cells] == [
        ("etcd", 0.5, 0.6),
        ("etcd", 1, 1),
        ("python http", 6, 5),
        ("python http", 1, 1),
    ]


def test_one_interface_does_not_fill_the_list_of_gaps() -> None:
    cells = [cell(feature, "cli", ms) for feature, ms in (("read", 700), ("read", 900), ("ask", 800), ("query", 600))]
    cells += [cell("read", "http", 3), *(cell(feature, "async", 1) for feature in ("read", "ask", "query"))]
    compare(cells)
    assert [gap["ratio"] for gap in worst_gaps(cells)] == [900, 800, 3]


async def test_a_wrong_result_fails_the_run(tmp_path: Path) -> None:
    class Stale(AsyncClient):
        async def see(self) -> int:
            return 1

    with pytest.raises(RunFailed, match="see returned 1 instead of 2"):
        await run_checked(Stale("", tmp_path), [Step("see", (), 1), Step("see", (), 2)])


@needs_node
def test_the_clients_run_the_features_that_they_offer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SIZES, "small", replace(SIZES["small"], operations=1, documents=2))
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setattr(runs, "SETTLE_S", 0)
    monkeypatch.setattr(runs, "IDLE_S", 0.01)
    options = ("--features", "watch,query,ask", "--interfaces", "async,blocking,javascript,typed,http")
    shown = called("bench", "features", *options, "--languages", "python", "--sizes", "small", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    assert shown.out.count("(1.0x)") >= 6
    assert "The worst gaps" in shown.out


@pytest.mark.extended
@needs_node
def test_the_whole_table_has_every_feature_in_both_languages_and_sizes(tmp_path: Path) -> None:
    shown = called("bench", "features", "--json", cwd=with_packages(tmp_path))
    assert shown.code == Exit.DONE, shown.err
    measured = [each for each in shown.json["cells"] if "ms" in each]
    assert {each["interface"] for each in measured} == set(INTERFACES)
    rows = {(each["feature"], each["size"], each["language"]) for each in measured if each["interface"] != PEER}
    assert len(rows) == len(FEATURES) * len(SIZES) * len(LANGUAGES)
