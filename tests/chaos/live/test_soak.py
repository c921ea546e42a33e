"""Tests for the analysis of soak runs: attributing pauses to faults, and detecting a node's resource growth."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.days_soak import Report
from chaos.live.pauses import AFTERMATH_S, Fault, Pause, explanation, merged
from chaos.live.usage import JUDGED_S, WARM_S, Sample, trends
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

KILLED = Fault("n2 killed", 100.0, 100.1)


def test_overlapping_waits_of_the_same_users_are_one_pause() -> None:
    waits = [Pause("writers", 4.0, 7.0), Pause("writers", 1.0, 5.0), Pause("viewers", 2.0, 3.0), Pause("writers", 8.0, 9.5)]
    assert merged(waits) == [Pause("writers", 1.0, 7.0, 2), Pause("viewers", 2.0, 3.0), Pause("writers", 8.0, 9.5)]


@pytest.mark.parametrize(
    ("began_s", "ended_s", "explained"),
    [
        (99.5, 101.0, True),
        (102.0, 104.0, True),
        (97.0, 99.9, False),
        (100.2 + AFTERMATH_S, 110.0, False),
    ],
    ids=["it was on", "just after it", "before it", "long after it"],
)
def test_a_fault_explains_only_what_comes_soon_after_it(began_s: float, ended_s: float, explained: bool) -> None:
    assert explanation(Pause("writers", began_s, ended_s), [KILLED]) == ("n2 killed" if explained else "")


def test_a_pause_is_not_blamed_on_the_cluster_if_the_observer_stalled() -> None:
    still = [Fault("the measuring process stalled", 10.0, 11.5)]
    assert explanation(Pause("viewers", 9.8, 12.0), [], still)
    assert not explanation(Pause("viewers", 9.8, 13.0), [], still), "more than a second remains"
    assert not explanation(Pause("viewers", 20.0, 22.0), [], still)


def life(node: str, pid: int, seconds: float, memory_per_s: float = 0.0, files_per_s: float = 0.0) -> list[Sample]:
    """Samples of a process that warms up quickly and then grows steadily."""
    return [
        Sample(node, pid, at, round(min(at, 60) * 1e6 + at * memory_per_s), round(40 + at * files_per_s), 0, at / 20)
        for at in range(0, round(seconds), 10)
    ]


def test_a_node_is_evaluated_on_its_usage_after_warm_up() -> None:
    long = WARM_S + JUDGED_S + 20
    samples = life("n1", 1, long) + life("n2", 2, long, memory_per_s=30e3) + life("n3", 3, long, files_per_s=0.1)
    found = trends(samples + life("n2", 4, WARM_S))
    assert [(trend.node, trend.flat) for trend in found] == [("n1", True), ("n2", False), ("n3", False)]


def test_a_soak_passes_only_if_every_pause_is_explained() -> None:
    report = Report(90.0, 1000, faults=[KILLED], pauses=[Pause("viewers", 100.0, 102.0, 333)])
    assert report.passed
    assert report.row()["pauses"] == [
        {"who": "viewers", "count": 333, "at_s": 10.0, "lasted_s": 2.0, "explained_by": "n2 killed"}
    ]
    report.pauses.append(Pause("writers", 130.0, 131.5))
    assert not report.passed
    assert report.row()["pauses"][1]["explained_by"] == ""


def test_a_duration_in_minutes_requires_real_nodes(tmp_path: Path) -> None:
    refused = called("chaos", "days", "--minutes", "5", cwd=tmp_path)
    assert refused.code == Exit.USAGE
    assert "add --live" in refused.err
