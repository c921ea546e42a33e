"""Tests for the fault schedule of a live chaos run: generation, serialization, and the locations of parse errors."""

from __future__ import annotations

import re

import pytest

from chaos.live.authored.schedule import PlannedFault, draw
from chaos.live.authored.schedule_file import ScheduleInvalid, read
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


def written(faults: str, nodes: int = 3) -> bytes:
    """A schedule file with one fault per line from line 4. `faults` separates them by semicolons."""
    lines = "".join(f"{{ {fault} }},\n" for fault in faults.split(";"))
    return f"seconds = 9\nnodes = {nodes}\nfaults = [\n{lines}]".encode()


@pytest.mark.parametrize(
    ("faults", "line", "cause"),
    [
        *((f"at=1, {kind}='leader'", 4, "unless `for`") for kind in ("cut", "pause", "ms=1, delay", "kib=1, throttle")),
        *((f"at=1, for=0, percent=5, {kind}='n1'", 4, "unless `for`") for kind in ("lose", "double")),
        ("at=1, for=2, cut='n1 > n1'", 4, "no link between two nodes"),
        ("at=1, reset='leader > leader'", 4, "no link between two nodes"),
        ("at=1, for=3, kill='n1'; at=2, kill='n1'", 5, "masked by `kill n1` at 1 s"),
        ("at=1, for=3, pause='n1'; at=1, for=3, kill='n1'", 4, "masked by `kill n1`"),
        ("at=0, for=0.3, kill='n1'; at=0.1, for=0.2, pause='n1'", 5, "masked by `kill n1`"),
        ("at=1, for=3, kill='all'; at=2, for=1, pause='leader'", 5, "masked by `kill all`"),
        ("at=1, for=3, kill='n2'; at=2, for=5, reset='n1 > n2'", 5, "masked by `kill n2`"),
        ("at=1, for=3, pause='n2'; at=2, for=1, cut='n2'", 5, "masked by `pause n2`"),
        ("at=1, for=3, cut='n2'; at=2, for=1, delay='n1 > n2', ms=5", 5, "masked by `cut n2`"),
        ("at=1, for=3, throttle='n2', kib=9; at=1, for=3, throttle='all', kib=5", 4, "masked by `throttle all 5 kib`"),
        ("at=1, for=8, cut='n1'; at=2, for=60, cut='n1'", 5, "masked by `cut n1`"),
        ("at=1, for=2, cut='n1'; at=2, for=3, cut='n2'; at=2, for=1, cut='n3'", 6, "`cut n1` at 1 s and `cut n2` at 2 s"),
    ],
)
def test_a_fault_that_can_have_no_effect_is_rejected_with_the_cause(faults: str, line: int, cause: str) -> None:
    with pytest.raises(ScheduleInvalid, match=f"line {line}: `.*` can have no effect: .*{cause}"):
        read(written(faults))


@pytest.mark.parametrize(
    "faults",
    [
        "at=1, kill='n1'; at=2, wipe='n2'; at=3, reset='all'",
        "at=1, for=3, kill='n1'; at=2, for=3, pause='n1'",
        "at=1, for=3, kill='n1'; at=2, wipe='n1'",
        "at=1, for=3, pause='n1'; at=2, reset='n1'; at=3, kill='n1'",
        "at=1, for=5, kill='leader'; at=3, for=1, pause='leader'; at=3, for=1, cut='n1 > leader'",
        "at=1, for=3, delay='n1', ms=5; at=1, for=3, delay='n1', ms=5",
    ],
)
def test_faults_that_each_add_something_may_overlap(faults: str) -> None:
    assert len(read(written(faults)).faults) == faults.count(";") + 1


def test_a_single_node_has_no_link_to_cut() -> None:
    with pytest.raises(ScheduleInvalid, match="no link between two nodes"):
        read(written("at=1, for=1, cut='all'", nodes=1))


def test_faults_in_an_existing_cluster_follow_each_other_and_so_mask_nothing() -> None:
    assert read(written("at=1, for=3, kill='n1'; at=2, for=1, pause='n1'"), ["n1", "n2", "n3"]).faults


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
