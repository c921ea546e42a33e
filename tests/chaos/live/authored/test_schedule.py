"""Tests for the fault schedule of a live chaos run: generation, serialization, and the locations of parse errors."""

from __future__ import annotations

import re

import pytest

from chaos.live.authored.schedule import PlannedFault, ScheduleInvalid, draw, read
from tests.chaos.authored.guide_code import GUIDE

WRITTEN = """\
seconds = 60
nodes = 3
faults = [
  { at = 5, for = 3, pause = "leader" },
  { at = 40.5, for = 2, kill = "all" },
  { at = 50, for = 1, cut = "n1 > leader" },
  { at = 50, for = 1, delay = "n1", ms = 20 },
]
"""


def test_a_schedule_round_trips() -> None:
    schedule = read(WRITTEN.encode())
    assert schedule.faults == [
        PlannedFault(at_s=5, for_s=3, pause="leader"),
        PlannedFault(at_s=40.5, for_s=2, kill="all"),
        PlannedFault(at_s=50, for_s=1, cut="n1 > leader"),
        PlannedFault(at_s=50, for_s=1, delay="n1", ms=20),
    ]
    assert schedule.to_toml() == WRITTEN
    for encoding in ("utf-8-sig", "utf-16"):
        assert read(WRITTEN.replace("\n", "\r\n").encode(encoding)) == schedule


def test_a_seed_always_generates_the_same_valid_schedule() -> None:
    for seed in range(50):
        schedule = draw(seed, 20)
        assert schedule.faults
        assert schedule == draw(seed, 20) == read(schedule.to_toml().encode())
    assert draw(1, 20) != draw(2, 20)


def test_faults_in_an_existing_cluster_target_its_own_nodes() -> None:
    nodes = [f"berlin-{number}" for number in range(1, 10)]
    hit: set[str] = set()
    for seed in range(50):
        schedule = draw(seed, 20, nodes=nodes, together=False)
        assert read(schedule.to_toml().encode(), nodes) == schedule
        hit |= {end for fault in schedule.faults for end in fault.ends}
    assert hit == {*nodes, "leader"}
    with pytest.raises(ScheduleInvalid, match="line 5, kill: 'n2' is not one of berlin-1, berlin-2,"):
        read(WRITTEN.replace('"all"', '"n2"').encode(), nodes)


@pytest.mark.parametrize(
    ("right", "wrong", "told"),
    [
        ("seconds = 60", 'seconds = "60"', "line 1, seconds: expected a number, got a string"),
        ("nodes = 3", "node = 3", "line 2, node: unknown field"),
        ("nodes = 3", "nodes = 8", "line 2, nodes: a local cluster can have at most 7"),
        ("seconds = 60\n", "", "line 1, seconds: missing"),
        ("for = 3", "for = -3", "line 4, for: expected a number >= 0.0"),
        ("for = 3", "lasts = 3", "line 4, lasts: unknown field"),
        ("at = 40.5, ", "", "line 5, at: missing"),
        ("40.5", "60", "line 5, at: must be before the end of the run at 60"),
        ('"all"', '"n4"', "line 5, kill: 'n4' is not one of n1, n2, n3, leader, all"),
        (', pause = "leader"', "", "line 4: a fault must have exactly one of kill, pause, wipe, cut,"),
        ('"all" }', '"all", pause = "all" }', "line 5: a fault must have exactly one of kill, pause, wipe, cut,"),
        ("n1 > leader", "n1 > n5", "line 6, cut: 'n5' is not one of n1, n2, n3, leader, all"),
        ("n1 > leader", "n1 > n2 > n3", "line 6, cut: 'n1 > n2 > n3' names too many nodes"),
        ('"all"', '"n1 > n2"', "line 5, kill: 'n1 > n2' names too many nodes"),
        ('kill = "all"', 'wipe = "all"', "line 5, wipe: a run can wipe only one node, and needs at least 3"),
        ('40.5, for = 2, kill = "all"', '9, wipe = "n1" }, { at = 9, wipe = "n2"', "line 5, wipe: a run can wipe only one"),
        (", ms = 20", "", "line 7, ms: required for delay"),
        ("ms = 20", "ms = 20, kib = 3", "line 7, kib: not allowed for delay"),
        ("ms = 20", "ms = 0", "line 7, ms: expected a number >= 1.0"),
        ("ms = 20", "ms = 1e12", "line 7, ms: expected a number <= 60000.0"),
    ],
)
def test_an_error_is_reported_with_its_line_and_field(right: str, wrong: str, told: str) -> None:
    with pytest.raises(ScheduleInvalid) as refused:
        read(WRITTEN.replace(right, wrong, 1).encode())
    assert str(refused.value).startswith(told)


def test_invalid_toml_is_reported_with_its_line() -> None:
    with pytest.raises(ScheduleInvalid, match=r"invalid TOML: .* line 4"):
        read(WRITTEN.replace("for = 3", "for = ").encode())
    with pytest.raises(ScheduleInvalid, match="line 2: the file is not valid UTF-8 or UTF-16"):
        read(b"seconds = 3\n# caf\xe9\n")


def test_faults_may_be_separate_toml_tables() -> None:
    text = 'seconds = 9\n# { no fault }\n[[faults]]\nat = 1\nkill = "n1"\n\n[[faults]]\nat = 2\nkill = "n9"\n'
    with pytest.raises(ScheduleInvalid, match="line 9, kill: 'n9' is not one of"):
        read(text.encode())


def test_the_schedule_of_the_guide_is_legal() -> None:
    (printed,) = re.findall(r"^```toml\n(.*?)^```", GUIDE.read_text(), flags=re.MULTILINE | re.DOTALL)
    assert read(printed.encode()).to_toml() == printed
