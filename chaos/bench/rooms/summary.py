"""Summarizes the rounds of `moot bench rooms` as medians, ranges, peaks and ratios to workerd."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from chaos.bench.peers.summary import spread, spread_text
from chaos.bench.rooms.generator import Step
from chaos.bench.rooms.systems import WORKERD

COLUMNS: Final = {"delivered_per_s": 0, "p50_ms": 1, "p99_ms": 1, "cpu_us": 0}
"""The metrics of each rate, and the number of decimals shown for each."""
PEAK_COLUMNS: Final = ("delivered_per_s", "cpu_us")
RATE_HEADS: Final = ("system", ">offered/s", ">rounds", ">delivered/s", ">p50 ms", ">p99 ms", ">CPU us/msg")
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
    def peak(self) -> Step:
        """The step with the highest delivered rate."""
        return max(self.steps, key=lambda step: step.delivered_per_s)


def summarize(runs: Sequence[Run]) -> dict[str, Any]:
    """Return a row per system and rate, a peak per system, warnings about the figures, and the raw measurements."""
    systems: dict[str, list[Run]] = {}
    for run in runs:
        systems.setdefault(run.system, []).append(run)
    baseline = {run.round: run.peak for run in systems.get(WORKERD, ())}
    return {
        "rows": [{"system": name, **row} for name, own in systems.items() for row in _rows(own)],
        "peaks": [{"system": name, **_peak(own, {} if name == WORKERD else baseline)} for name, own in systems.items()],
        "warnings": [f"{name}: {warning}" for name, own in systems.items() for warning in _warnings(own)],
        "runs": [asdict(run) for run in runs],
    }


def _rows(runs: Sequence[Run]) -> Iterator[dict[str, Any]]:
    rates: dict[int, list[Step]] = {}
    for run in runs:
        for step in run.steps:
            rates.setdefault(step.offered_per_s, []).append(step)
    for rate, steps in rates.items():
        figures = {name: spread(getattr(step, name) for step in steps) for name in COLUMNS}
        yield {"offered_per_s": rate, "rounds": len(steps), **figures}


def _peak(runs: Sequence[Run], baseline: Mapping[int, Step]) -> dict[str, Any]:
    def ratio(name: str) -> dict[str, float]:
        # Comparing within each round cancels slow drift in the machine's speed.
        return spread(getattr(run.peak, name) / getattr(baseline[run.round], name) for run in runs)

    figures = {name: spread(getattr(run.peak, name) for run in runs) for name in PEAK_COLUMNS}
    return {**figures, "to_workerd": {name: ratio(name) for name in PEAK_COLUMNS} if baseline else None}


def _warnings(runs: Sequence[Run]) -> Iterator[str]:
    steps = [step for run in runs for step in run.steps]
    if not all(run.steps[-1].overloaded for run in runs):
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


def peak_cells(summary: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table rows for PEAK_HEADS."""
    for peak in summary["peaks"]:
        figures = (spread_text(peak[name], COLUMNS[name]) for name in PEAK_COLUMNS)
        ratios = (spread_text(peak["to_workerd"][name], 2) if peak["to_workerd"] else "" for name in PEAK_COLUMNS)
        yield peak["system"], *figures, *ratios
