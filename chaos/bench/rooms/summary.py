"""Summarizes the rounds of `moot bench rooms` as medians, ranges, sustained rates, peaks and ratios to workerd."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from chaos.bench.peers.summary import spread, spread_text
from chaos.bench.rooms.generator import P99_MS_MAX, Step
from chaos.bench.rooms.systems import WORKERD

COLUMNS: Final = {"delivered_per_s": 0, "p50_ms": 1, "p99_ms": 1, "cpu_us": 0}
"""The metrics of each rate, and the number of decimals shown for each."""
PEAK_COLUMNS: Final = ("delivered_per_s", "cpu_us")
RATE_HEADS: Final = ("system", ">offered/s", ">rounds", ">delivered/s", ">p50 ms", ">p99 ms", ">CPU us/msg")
SUSTAINED_HEADS: Final = ("system", f">delivered/s with p99 < {P99_MS_MAX} ms", ">rate x workerd")
PEAK_HEADS: Final = ("system", ">peak delivered/s", ">CPU us/msg", ">rate x workerd", ">CPU x workerd")
LAG_MS_MAX: Final = 50
"""A generator that falls further behind its schedule sends bursts, and may itself be the bottleneck."""


@dataclass(frozen=True, slots=True)
class Run:
    """The measurements of one system in one round.

    at_leader_percent: the share of the players that were connected to the leader of their room after the warm-up.
    """

    system: str
    round: int
    at_leader_percent: float
    steps: Sequence[Step]

    @property
    def sustained_per_s(self) -> float:
        """The highest delivered rate with a p99 latency under P99_MS_MAX, or 0 if there is none."""
        # A system that works off a backlog from the lead-in delivers more than it is offered.
        return max((min(step.delivered_per_s, step.offered_per_s) for step in self.steps if step.sustained), default=0.0)

    @property
    def peak(self) -> Step:
        """The step with the highest delivered rate."""
        return max(self.steps, key=lambda step: step.delivered_per_s)


def summarize(runs: Sequence[Run]) -> dict[str, Any]:
    """Return each system's sustained rate and peak, a row per system and rate, warnings, and the raw measurements."""
    systems: dict[str, list[Run]] = {}
    for run in runs:
        systems.setdefault(run.system, []).append(run)
    baselines = {name: {run.round: run for run in systems.get(WORKERD, ()) if name != WORKERD} for name in systems}
    return {
        "p99_ms_max": P99_MS_MAX,
        "sustained": [{"system": name, **_sustained(own, baselines[name])} for name, own in systems.items()],
        "rows": [{"system": name, **row} for name, own in systems.items() for row in _rows(own)],
        "peaks": [{"system": name, **_peak(own, baselines[name])} for name, own in systems.items()],
        "warnings": [f"{name}: {warning}" for name, own in systems.items() for warning in _warnings(own)],
        "runs": [asdict(run) for run in runs],
    }


def _rows(runs: Sequence[Run]) -> Iterator[dict[str, Any]]:
    rates: dict[int, list[Step]] = {}
    for run in runs:
        for step in run.steps:
            rates.setdefault(step.offered_per_s, []).append(step)
    for rate, steps in sorted(rates.items()):
        figures = {name: spread(getattr(step, name) for step in steps) for name in COLUMNS}
        yield {"offered_per_s": rate, "rounds": len(steps), **figures}


def _sustained(runs: Sequence[Run], baseline: Mapping[int, Run]) -> dict[str, Any]:
    comparable = baseline and all(run.sustained_per_s for run in baseline.values())
    ratios = (run.sustained_per_s / baseline[run.round].sustained_per_s for run in runs)
    return {
        "delivered_per_s": spread(run.sustained_per_s for run in runs),
        "to_workerd": spread(ratios) if comparable else None,
    }


def _peak(runs: Sequence[Run], baseline: Mapping[int, Run]) -> dict[str, Any]:
    def ratio(name: str) -> dict[str, float]:
        # Comparing within each round cancels slow drift in the machine's speed.
        return spread(getattr(run.peak, name) / getattr(baseline[run.round].peak, name) for run in runs)

    figures = {name: spread(getattr(run.peak, name) for run in runs) for name in PEAK_COLUMNS}
    return {**figures, "to_workerd": {name: ratio(name) for name in PEAK_COLUMNS} if baseline else None}


def _warnings(runs: Sequence[Run]) -> Iterator[str]:
    steps = [step for run in runs for step in run.steps]
    if not all(any(step.overloaded for step in run.steps) for run in runs):
        yield "it kept up with the highest rate, so its peak is a lower bound"
    if (lag_ms := max(step.lag_p99_ms for step in steps)) > LAG_MS_MAX:
        yield f"the load generator fell {lag_ms:,.0f} ms behind its schedule, so the machine may be too busy"
    if (percent := min(run.at_leader_percent for run in runs)) < 100:
        yield f"as few as {int(percent)}% of the players were connected to their room's leader"
    if any(step.redirects for step in steps):
        yield "players were redirected during a measurement"


def rate_cells(summary: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table rows for RATE_HEADS."""
    for row in summary["rows"]:
        figures = (spread_text(row[name], decimals) for name, decimals in COLUMNS.items())
        yield row["system"], f"{row['offered_per_s']:,}", str(row["rounds"]), *figures


def sustained_cells(summary: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table rows for SUSTAINED_HEADS."""
    for row in summary["sustained"]:
        ratio = spread_text(row["to_workerd"], 2) if row["to_workerd"] else ""
        yield row["system"], spread_text(row["delivered_per_s"], 0), ratio


def peak_cells(summary: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table rows for PEAK_HEADS."""
    for peak in summary["peaks"]:
        figures = (spread_text(peak[name], COLUMNS[name]) for name in PEAK_COLUMNS)
        ratios = (spread_text(peak["to_workerd"][name], 2) if peak["to_workerd"] else "" for name in PEAK_COLUMNS)
        yield peak["system"], *figures, *ratios
