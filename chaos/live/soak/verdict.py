"""The verdict of a soak test, as a pure function of its records.

The first third of a run is warm-up. Each series is compared between the first and the last third of the remainder, by its lower
quartile: garbage, pending compactions, faults and other programs on the machine raise the peaks, but a leak raises the floor.

At real size, history accumulates and nothing levels off. Instead, every sample must be within the formulas of the manual.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from msgspec.structs import asdict

from chaos.live.soak.records import FinalRecord, InjectedFault, Plan, Record, Sample
from cluster.node.sizing import disk_bytes_max, memory_bytes_max

SAMPLE_S: Final = 10.0
RUN_S_MIN: Final = 30 * 60.0
"""The shortest run whose windows each span a whole cycle of faults and of compactions."""
SHARE_MIN: Final = 0.8
"""The share of the planned samples, and of the planned operations of each kind, that each window must contain."""
ERROR_SHARE_MAX: Final = 0.01
LOAD_RISE_MAX: Final = 1.0
"""The rise in the load average above which other programs may explain higher latency."""
ALLOWED: Final = {
    "memory (MiB)": (0.03, 0.0),
    "file descriptors": (0.0, 8.0),
    "disk (MiB)": (0.1, 2.0),
    "p50 (ms)": (0.5, 2.0),
    "p95 (ms)": (0.5, 10.0),
}
"""The allowed growth of each measure: a share of its early level, plus a constant."""

Outcome = Literal["passed", "failed", "inconclusive"]


@dataclass(frozen=True, slots=True)
class Level:
    """The early and late level of one measure of a node or a kind of operation, and the highest late level that passes."""

    subject: str
    measure: str
    early: float
    late: float
    limit: float


@dataclass(frozen=True, slots=True)
class Peak:
    """One measure of a process at the sample in which it came closest to its formula, and that formula's value."""

    subject: str
    measure: str
    peak: float
    limit: float


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a run. `reasons` says why it did not pass, and `errors` counts transient errors."""

    outcome: Outcome
    reasons: list[str]
    levels: list[Level]
    seconds: float
    operations: int
    errors: int
    faults: int
    verified: int
    peaks: list[Peak]


def judge(records: Sequence[Record]) -> Verdict:
    """Return the verdict of a run, which need not have finished."""
    plan, ending = records[0], records[-1]
    assert isinstance(plan, Plan)
    samples = [each for each in records if isinstance(each, Sample)]
    faults = [each for each in records if isinstance(each, InjectedFault)]
    seconds = samples[-1].at_s if samples else 0.0
    operations = sum(len(latencies) for each in samples for latencies in each.latencies_ms.values())
    errors = [error for each in samples for error in each.errors]
    windows = [(seconds * 3 / 9, seconds * 5 / 9), (seconds * 7 / 9, seconds)]
    early, late = ([each for each in samples if start < each.at_s <= end] for start, end in windows)
    levels = [] if plan.cache_bytes_max else list(_levels(_series(plan, early), _series(plan, late)))
    peaks = _peaks(plan, samples)

    failures = [
        f"{each.subject}: {each.measure} reached {each.peak:.0f}, but the formula allows {each.limit:.0f}"
        for each in peaks
        if each.peak > each.limit
    ]
    doubts = list(_restarts(plan, samples))
    if not isinstance(ending, FinalRecord):
        doubts.append("the run has not finished, so its writes are not verified")
        ending = FinalRecord()
    if ending.failure:
        failures.append(ending.failure)
    if seconds < RUN_S_MIN:
        doubts.append(f"the run is too short to judge growth, which takes {RUN_S_MIN / 60:.0f} minutes")
    else:
        for window, (start, end) in zip((early, late), windows, strict=True):
            doubts += _gaps(plan, window, faults, start, end)
        busier = _load_average(late) > _load_average(early) + LOAD_RISE_MAX
        for level in levels:
            if level.late > level.limit:
                growth = f"{level.subject}: {level.measure} grew from {level.early:.1f} to {level.late:.1f}"
                if busier and level.subject in plan.rates:
                    doubts.append(f"{growth}, but the machine became busier")
                else:
                    failures.append(growth)
        if len(errors) > ERROR_SHARE_MAX * operations:
            failures.append(f"{len(errors)} operations failed; the last was {errors[-1]}")
    outcome: Outcome = "failed" if failures else "inconclusive" if doubts else "passed"
    return Verdict(outcome, failures + doubts, levels, seconds, operations, len(errors), len(faults), ending.verified, peaks)


def _peaks(plan: Plan, samples: list[Sample]) -> list[Peak]:
    found: dict[tuple[str, str], list[tuple[int, int]]] = defaultdict(list)
    for sample in samples:
        if sample.stored is not None:
            for name, used in sample.processes.items():
                found["memory (MiB)", name].append(
                    (max(used.memory_bytes, used.peak_bytes), memory_bytes_max(plan.cache_bytes_max))
                )
            for name, size in sample.disk_bytes.items():
                found["disk (MiB)", name].append((size, disk_bytes_max(**asdict(sample.stored))))
    closest = {key: max(values, key=lambda pair: pair[0] / pair[1]) for key, values in sorted(found.items())}
    return [Peak(name, measure, peak / 2**20, limit / 2**20) for (measure, name), (peak, limit) in closest.items()]


def _load_average(window: list[Sample]) -> float:
    return _quantile([each.load_average for each in window], 0.25) if window else 0.0


def _restarts(plan: Plan, samples: list[Sample]) -> Iterator[str]:
    for name in plan.survivors:
        pids = {each.processes[name].pid if name in each.processes else None for each in samples}
        if None in pids or len(pids) > 1:
            yield f"{name} exited during the run"


def _gaps(plan: Plan, window: list[Sample], faults: list[InjectedFault], start_s: float, end_s: float) -> Iterator[str]:
    """Yield what a window lacks to count as evidence. An idle cluster would also be level."""
    when = f"between minutes {start_s / 60:.0f} and {end_s / 60:.0f}"
    required_s = SHARE_MIN * (end_s - start_s)
    if len(window) * SAMPLE_S < required_s:
        yield f"too few samples {when}"
    if not any(start_s < each.at_s <= end_s for each in faults):
        yield f"no fault {when}"
    for kind, rate in plan.rates.items():
        if sum(len(each.latencies_ms.get(kind, ())) for each in window) < rate * required_s:
            yield f"too few {kind} operations {when}"


_Series = dict[tuple[str, str], list[float]]
"""The values in a window, by subject and measure."""


def _series(plan: Plan, window: list[Sample]) -> _Series:
    series: _Series = defaultdict(list)
    for sample in window:
        for name in sample.processes.keys() & plan.survivors:
            series[name, "memory (MiB)"].append(sample.processes[name].memory_bytes / 2**20)
            series[name, "file descriptors"].append(sample.processes[name].files)
        for name, size in sample.disk_bytes.items():
            series[name, "disk (MiB)"].append(size / 2**20)
        for kind, latencies in sample.latencies_ms.items():
            if latencies:
                series[kind, "p50 (ms)"].append(_quantile(latencies, 0.5))
                series[kind, "p95 (ms)"].append(_quantile(latencies, 0.95))
    return series


def _levels(early: _Series, late: _Series) -> Iterator[Level]:
    for measure, (share, constant) in ALLOWED.items():
        for key in sorted(key for key in early.keys() & late.keys() if key[1] == measure):
            first, last = _quantile(early[key], 0.25), _quantile(late[key], 0.25)
            yield Level(*key, first, last, first * (1 + share) + constant)


def _quantile(values: list[float], share: float) -> float:
    return sorted(values)[int(share * len(values))]
