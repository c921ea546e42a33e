"""Tests the verdict of `moot chaos soak` with synthetic samples."""

import json
import math
from collections.abc import Callable
from pathlib import Path

import pytest

from chaos.live.processes import NotReached
from chaos.live.soak.library import Layout, check_book, shelves
from chaos.live.soak.records import FinalRecord, InjectedFault, Plan, Record, Sample, StoredBytes, Usage, append
from chaos.live.soak.verdict import judge
from chaos.live.soak.workload import check_tally
from cluster.node.sizing import disk_bytes_max, memory_bytes_max
from tests.cli.terminal import called

Shape = Callable[[float], float]
LEVELS = {"memory": 100, "files": 60, "disk": 10, "latency": 10, "tail": 30, "reads": 10, "errors": 0, "pid": 1, "load": 1}


def run(minutes: int = 60, **shapes: Shape) -> list[Record]:
    """Return the records of a run. A shape maps the minute to a series' distance from its usual level."""
    records: list[Record] = [Plan({"read": 1.0}, ["n1"])]
    for at_s in range(10, minutes * 60 + 1, 10):
        now = LEVELS | {name: LEVELS[name] + shape(at_s / 60) for name, shape in shapes.items()}
        usage = Usage(int(now["pid"]), int(now["memory"] * 2**20), int(now["files"]), 0.0)
        reads = [now["tail"], *[now["latency"]] * int(now["reads"] - 1)]
        disks = {"n2": int(now["disk"] * 2**20)}
        records.append(Sample(at_s, {"n1": usage}, disks, {"read": reads}, ["timeout"] * int(now["errors"]), now["load"]))
        if at_s % 60 == 0:
            records.append(InjectedFault(at_s, "n2 killed"))
    return [*records, FinalRecord(verified=1)]


@pytest.mark.parametrize("teeth", [0, 1])
@pytest.mark.parametrize(
    ("series", "per_hour", "named"),
    [
        ("memory", 10, "n1: memory"),
        ("files", 25, "n1: file descriptors"),
        ("disk", 10, "n2: disk"),
        ("latency", 40, "read: p50"),
        ("tail", 150, "read: p95"),
    ],
)
def test_steady_growth_fails(series: str, per_hour: int, named: str, teeth: int) -> None:
    verdict = judge(run(**{series: lambda minute: per_hour * minute / 60 + teeth * (minute % 4)}))
    assert verdict.outcome == "failed"
    assert verdict.reasons[0].startswith(named)


@pytest.mark.parametrize("series", ["memory", "files", "disk", "latency"])
@pytest.mark.parametrize(
    "shape",
    [
        pytest.param(lambda minute: 5 * (minute % 4), id="sawtooth"),
        pytest.param(lambda minute: 50 * (1 - math.exp(-minute / 6)), id="warm-up"),
        pytest.param(lambda minute: 500 * (50 < minute < 56), id="burst"),
    ],
)
def test_bounded_usage_passes(series: str, shape: Shape) -> None:
    assert judge(run(**{series: shape})).outcome == "passed"


def test_a_run_without_evidence_is_inconclusive() -> None:
    for reason, records in [
        ("too short", run(0)),
        ("too short", run(29, memory=lambda minute: minute)),
        ("not finished", run()[:-1]),
        ("n1 exited", run(pid=lambda minute: minute > 40)),
        ("too few read operations", run(reads=lambda minute: -5 * (minute > 40))),
        ("no fault", [each for each in run() if not isinstance(each, InjectedFault)]),
        ("too few samples", [each for each in run() if not (isinstance(each, Sample) and 1000 < each.at_s < 2500)]),
    ]:
        verdict = judge(records)
        assert verdict.outcome == "inconclusive"
        assert reason in verdict.reasons[0]


@pytest.mark.parametrize(("series", "outcome"), [("latency", "inconclusive"), ("memory", "failed")])
def test_a_busier_machine_explains_only_latency(series: str, outcome: str) -> None:
    assert judge(run(load=lambda minute: minute / 10, **{series: lambda minute: minute})).outcome == outcome


def test_only_frequent_transient_errors_fail() -> None:
    assert judge(run(errors=lambda minute: minute % 5 == 0)).outcome == "passed"
    assert judge(run(errors=lambda minute: 1)).outcome == "failed"


@pytest.mark.parametrize(("last", "wrong"), [({}, []), ({"a": 4}, []), ({"a": 5}, ["a sent 3 where 2 was next"])])
def test_a_lost_message_is_detected(last: dict[str, int], wrong: list[str]) -> None:
    with pytest.raises(NotReached):
        check_tally("a", {"last": last, "wrong": wrong}, 5)


@pytest.mark.parametrize(("memory", "disk", "reasons"), [(0, 0, []), (1, 0, ["n1: memory"]), (0, 1, ["n2: disk"])])
def test_at_real_size_usage_may_grow_but_no_sample_may_exceed_a_formula(memory: int, disk: int, reasons: list[str]) -> None:
    plan, *records = run(30, memory=lambda minute: minute, disk=lambda minute: minute)
    plan.cache_bytes_max = 1 << 28
    samples = [each for each in records if isinstance(each, Sample)]
    for each in samples:
        each.stored = StoredBytes(1 << 30, int(each.at_s) << 20, 5)
    samples[0].processes["n1"].peak_bytes = memory_bytes_max(1 << 28) + memory
    samples[0].disk_bytes["n2"] = disk_bytes_max(state_bytes=1 << 30, history_bytes=10 << 20, file_bytes=5) + disk
    verdict = judge([plan, *records])
    assert [reason.partition(" (")[0] for reason in verdict.reasons] == reasons
    assert verdict.outcome == ("failed" if reasons else "passed")


def test_the_library_is_ten_times_the_cache() -> None:
    sizes = [layout.pages * layout.page_bytes for shelf in shelves(256 << 20) for layout in shelf]
    assert 10 <= sum(sizes) / (256 << 20) < 10.1
    assert (min(sizes), round(max(sizes) / 2**20)) == (1000, 8)


def test_a_lost_or_changed_page_is_detected() -> None:
    layout = Layout("a", 1, 8)
    check_book(layout, {"pages": {"0": {"revision": 6, "text": layout.text(0, 6)}}}, [5])
    for pages in ({}, {"0": {"revision": 4, "text": layout.text(0, 4)}}, {"0": {"revision": 5, "text": layout.text(0, 4)}}):
        with pytest.raises(NotReached):
            check_book(layout, {"pages": pages}, [5])


def test_the_command_judges_saved_samples(tmp_path: Path) -> None:
    cases = [("passed", 0, run(30)), ("inconclusive", 5, run(1)), ("failed", 1, [*run(1)[:-1], FinalRecord(failure="lost")])]
    for outcome, code, records in cases:
        path = tmp_path / outcome
        for record in records:
            append(path, record)
        path.write_bytes(path.read_bytes() + b'{"type":"sam')
        done = called("chaos", "soak", "--judge", str(path), "--json", cwd=tmp_path)
        assert (done.code, json.loads(done.out)["outcome"]) == (code, outcome)


@pytest.mark.parametrize("content", ["", "words\n", '{"type":"ending"}\n'])
@pytest.mark.parametrize("flag", ["--judge", "--output"])
def test_the_command_rejects_other_files(tmp_path: Path, flag: str, content: str) -> None:
    (path := tmp_path / "other").write_text(content)
    assert called("chaos", "soak", flag, str(path), cwd=tmp_path).code == 2
    assert path.read_text() == content
